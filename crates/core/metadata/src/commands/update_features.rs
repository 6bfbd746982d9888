//! UpdateFeatures: changes finalized feature levels, like Kafka's `FeatureControlManager`.

use std::collections::BTreeSet;

use ottla_protocol::ErrorCode;
use ottla_protocol::ids::BrokerId;
use ottla_protocol::messages::update_features_request::FeatureUpdateKey;
use ottla_protocol::messages::update_features_response::UpdatableFeatureResult;
use ottla_protocol::messages::{FeatureLevelRecord, UpdateFeaturesRequest, UpdateFeaturesResponse};

use super::alter_configs::clear_elrs;
use super::{Env, Run, invalid};
use crate::command::CommandError;
use crate::features::{self, ELR_VERSION, KRAFT_VERSION, METADATA_VERSION, MetadataVersion};
use crate::image::ConfigResource;
use crate::image::convert::text;
use crate::record::VersionedRecord;

/// The values of the `UpgradeType` field in an UpdateFeatures request (KIP-778).
const UPGRADE: i8 = 1;
const SAFE_DOWNGRADE: i8 = 2;
const UNSAFE_DOWNGRADE: i8 = 3;

/// The metadata.version levels that changed the format of metadata records. A cluster that has
/// reached one of these levels cannot be downgraded below it.
const FORMAT_CHANGES: [i16; 10] = [8, 11, 13, 14, 15, 17, 23, 30, 32, 33];

/// The parameters that apply to all feature updates in one UpdateFeatures request.
#[derive(Clone, Copy)]
struct Proposal {
    /// The metadata.version that the cluster will have if the UpdateFeatures request succeeds.
    version: MetadataVersion,
    validate_only: bool,
}

impl Run for UpdateFeaturesRequest {
    type Response = UpdateFeaturesResponse;

    /// Applies all updates or none, and responds with the first error. Before version 2, a
    /// successful response also has a result for each feature.
    fn run(&self, env: &mut Env<'_, '_>) -> (Vec<VersionedRecord>, UpdateFeaturesResponse) {
        let mut names = BTreeSet::new();
        let mut records = Vec::new();
        // metadata.version goes first, because the other features depend on its new level.
        let mut updates: Vec<_> = self.feature_updates.iter().collect();
        updates.sort_by_key(|update| *update.feature != *METADATA_VERSION);
        let version = updates.first().filter(|update| *update.feature == *METADATA_VERSION);
        let version = version.map(|update| MetadataVersion(update.max_version_level));
        let proposal = Proposal {
            version: version.unwrap_or_else(|| env.image.metadata_version()),
            validate_only: self.validate_only,
        };
        let applied = updates.into_iter().try_for_each(|update| {
            let name = &*update.feature;
            if !names.insert(name) {
                return Err(invalid(format!(
                    "the request contains the feature {name:?} more than once"
                )));
            }
            apply(env, update, proposal).map(|applied| records.extend(applied))
        });
        let rejection = applied.err();
        if self.validate_only || rejection.is_some() {
            records.clear();
        }
        let result = |update: &FeatureUpdateKey| UpdatableFeatureResult {
            feature: update.feature.clone(),
            error_message: None,
            ..Default::default()
        };
        let results = if rejection.is_none() {
            self.feature_updates.iter().map(result).collect()
        } else {
            Vec::new()
        };
        let response = UpdateFeaturesResponse {
            error_code: rejection.as_ref().map_or(0, |error| error.code.code()),
            error_message: rejection.as_ref().and_then(CommandError::text),
            results,
            ..Default::default()
        };
        (records, response)
    }
}

fn apply(
    env: &Env<'_, '_>,
    update: &FeatureUpdateKey,
    proposal: Proposal,
) -> Result<Vec<VersionedRecord>, CommandError> {
    let invalid =
        |message: String| Err(CommandError::new(ErrorCode::InvalidUpdateVersion, message));
    let (name, level) = (&*update.feature, update.max_version_level);
    let upgrade_type = match (update.upgrade_type, update.allow_downgrade) {
        (0 | UPGRADE, true) => SAFE_DOWNGRADE, // Version 0 of the request has only the flag.
        (kind, _) => kind,
    };
    if !(UPGRADE..=UNSAFE_DOWNGRADE).contains(&upgrade_type) {
        return invalid(format!("unknown upgrade type {upgrade_type}"));
    }
    let Some(feature) = features::find(name) else {
        return invalid(format!("unknown feature {name:?}"));
    };
    let lowest = if name == METADATA_VERSION { feature.min } else { 0 };
    if level < lowest || level > feature.max {
        return invalid(format!(
            "{name} can be set to levels {lowest} to {}, not {level}",
            feature.max
        ));
    }
    let current = match name {
        KRAFT_VERSION => env.config.kraft_version,
        METADATA_VERSION => env.image.metadata_version().0,
        _ => env.image.feature(name),
    };
    if level == current {
        return Ok(Vec::new());
    }
    if name == KRAFT_VERSION && level < current {
        return invalid(format!("kraft.version is {current} and cannot be downgraded to {level}"));
    }
    if level < current && upgrade_type == UPGRADE {
        return invalid(format!(
            "{name} is {current}; {level} would be a downgrade, but the request is for an upgrade"
        ));
    }
    if level > current && upgrade_type != UPGRADE {
        return invalid(format!(
            "{name} is {current}; {level} would be an upgrade, but the request is for a downgrade"
        ));
    }
    let format_change = FORMAT_CHANGES.into_iter().rfind(|at| level < *at && *at <= current);
    if name == METADATA_VERSION
        && let Some(at) = format_change
    {
        return invalid(format!(
            "metadata.version {current} cannot be downgraded to {level}: metadata would be lost \
             below level {at}"
        ));
    }
    check_node_support(env, name, level)?;
    if name == KRAFT_VERSION {
        // Only validate a kraft.version upgrade here. The Raft layer applies the upgrade
        // afterwards, by writing control records.
        return if proposal.validate_only {
            Ok(Vec::new())
        } else {
            invalid(format!("the quorum has not raised kraft.version to {level}; retry"))
        };
    }
    if level > current {
        check_voters_registered(env)?;
    }
    let record =
        FeatureLevelRecord { name: text(name), feature_level: level, ..Default::default() };
    let mut records = vec![VersionedRecord::v0(record)];
    if name == ELR_VERSION && level > 0 {
        records.append(&mut enable_elr(env, proposal.version)?);
    }
    Ok(records)
}

/// Checks that every registered node supports the feature level. A node that does not list the
/// feature supports only level 0.
pub(super) fn check_node_support(
    env: &Env<'_, '_>,
    name: &str,
    level: i16,
) -> Result<(), CommandError> {
    let brokers = env.image.brokers().map(|broker| ("broker", broker.id, &broker.features));
    let controllers = env.image.controllers().map(|node| ("controller", node.id, &node.features));
    for (role, id, supported) in brokers.chain(controllers) {
        let (min, max) = supported.get(name).map_or((0, 0), |range| (range.min, range.max));
        if !(min..=max).contains(&level) && level > 0 {
            let message = format!("{role} {id} supports {name} from {min} to {max}, not {level}");
            return Err(CommandError::new(ErrorCode::InvalidUpdateVersion, message));
        }
    }
    Ok(())
}

/// Checks that every voter of a static quorum has registered the feature levels that it supports.
pub(super) fn check_voters_registered(env: &Env<'_, '_>) -> Result<(), CommandError> {
    if env.config.kraft_version > 0 || !env.image.metadata_version().has_controller_registration() {
        return Ok(());
    }
    let mut voters = env.config.broker.quorum_voters().into_iter().map(|voter| BrokerId(voter.id));
    let is_unknown =
        |id: &BrokerId| *id != env.config.node_id && env.image.controller(*id).is_none();
    let Some(id) = voters.find(is_unknown) else { return Ok(()) };
    let message = format!("controller {id} has not registered its supported levels; start it");
    Err(CommandError::new(ErrorCode::InvalidUpdateVersion, message))
}

/// Builds the config records that ELR requires (KIP-966): all nodes must agree on
/// min.insync.replicas, so the cluster-wide value is set and per-broker values are deleted.
fn enable_elr(
    env: &Env<'_, '_>,
    version: MetadataVersion,
) -> Result<Vec<VersionedRecord>, CommandError> {
    const KEY: &str = "min.insync.replicas";
    if !version.has_elr() {
        let message = format!(
            "{ELR_VERSION} requires metadata.version 23 (4.0-IV1), but metadata.version is {}",
            version.0
        );
        return Err(CommandError::new(ErrorCode::InvalidUpdateVersion, message));
    }
    let mut records = Vec::new();
    let cluster = ConfigResource::default_broker();
    if env.image.config_value(&cluster, KEY).is_none() {
        let value = env.config.min_insync_replicas.to_string();
        records.push(cluster.config_record(KEY, Some(&value)));
    }
    let of_one_broker = |resource: &&ConfigResource| {
        resource.kind == ConfigResource::BROKER && !resource.name.is_empty()
    };
    let with_value =
        env.image.configs().filter(|(_, map)| map.contains_key(KEY)).map(|(resource, _)| resource);
    records
        .extend(with_value.filter(of_one_broker).map(|resource| resource.config_record(KEY, None)));
    if !env.image.elr_enabled() {
        // While the feature was disabled, leaders may have committed under another min ISR.
        records.extend(env.image.topics().flat_map(|topic| clear_elrs(env, topic)));
    }
    Ok(records)
}
