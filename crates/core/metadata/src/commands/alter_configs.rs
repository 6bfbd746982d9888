//! IncrementalAlterConfigs and AlterConfigs; the counterpart of Kafka's
//! `ConfigurationControlManager`. The changes to one resource succeed or fail together.

use std::collections::{BTreeMap, BTreeSet};

use crate::replication_defaults::{self, MIN_ISR};
use ottla_config::{
    BrokerConfig, BrokerLayer, Change, Kind, Operation, REMOTE_STORAGE_ID, SCHEMA_TOPICS_IN_USE,
    Settings, TopicSettings, enables_tiering,
};
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::BrokerId;
use ottla_protocol::messages::{
    self as m, AlterConfigsRequest, AlterConfigsResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse, alter_configs_response as replace_response,
    incremental_alter_configs_response as alter_response,
};
use ottla_protocol::mirror::MirrorCondition;
use ottla_security::jaas::Section;

use super::request_limits::ConfigRequestSize;
use super::{Env, Run, append_item, count, invalid, mirror_topics};
use crate::command::CommandError;
use crate::configs::{check_may_be_tiered, effective_broker, values};
use crate::healing::LEDGER_KEY;
use crate::image::{ConfigResource, TopicImage};
use crate::record::VersionedRecord;
use crate::{mirror, recovery_history, remote_tombstones};

/// The cluster-wide configs in which Ottla keeps its own state. AlterConfigs keeps them if a request omits them.
const STATE_KEYS: [&str; 6] = [
    replication_defaults::PENDING_KEY,
    LEDGER_KEY,
    recovery_history::KEY,
    remote_tombstones::KEY,
    REMOTE_STORAGE_ID,
    SCHEMA_TOPICS_IN_USE,
];

/// Config changes: each key with its new value, or `None` to delete it.
type Delta = Vec<(String, Option<String>)>;

impl Run for IncrementalAlterConfigsRequest {
    type Response = IncrementalAlterConfigsResponse;

    fn run(
        &self,
        env: &mut Env<'_, '_>,
    ) -> (Vec<VersionedRecord>, IncrementalAlterConfigsResponse) {
        let size_check = ConfigRequestSize::of_changes(self, env.image).check();
        let counts = count(self.resources.iter().map(|r| (r.resource_type, &*r.resource_name)));
        let mut records = Vec::new();
        let mut responses = Vec::new();
        let own = effective_broker(&env.config.broker, env.image, env.config.node_id);
        for requested in &self.resources {
            let key = (requested.resource_type, &*requested.resource_name);
            let changes = || -> Result<Vec<Change<'_>>, CommandError> {
                requested
                    .configs
                    .iter()
                    .map(|c| change(&c.name, c.config_operation, c.value.as_deref()))
                    .collect()
            };
            let fields = &requested.unknown_tagged_fields;
            let altered = size_check
                .clone()
                .and_then(|()| check_unique(&counts, &key))
                .and_then(|()| mirror_topics::check_condition(env.image, key, fields))
                .and_then(|condition| alter(env, &own, key, &changes()?, condition));
            let (error_code, error_message) = append_item(&mut records, altered);
            responses.push(alter_response::AlterConfigsResourceResponse {
                error_code,
                error_message,
                resource_type: requested.resource_type,
                resource_name: requested.resource_name.clone(),
                ..Default::default()
            });
        }
        remote_tombstones::append(env.image, &mut records, env.ctx.now.wall);
        if self.validate_only {
            records.clear();
        }
        (records, IncrementalAlterConfigsResponse { responses, ..Default::default() })
    }
}

impl Run for AlterConfigsRequest {
    type Response = AlterConfigsResponse;

    fn run(&self, env: &mut Env<'_, '_>) -> (Vec<VersionedRecord>, AlterConfigsResponse) {
        let size_check = ConfigRequestSize::of_replacement(self, env.image).check();
        let counts = count(self.resources.iter().map(|r| (r.resource_type, &*r.resource_name)));
        let mut records = Vec::new();
        let mut responses = Vec::new();
        let own = effective_broker(&env.config.broker, env.image, env.config.node_id);
        for requested in &self.resources {
            let key = (requested.resource_type, &*requested.resource_name);
            let settings: Vec<_> =
                requested.configs.iter().map(|c| (&*c.name, c.value.as_deref())).collect();
            let replaced = size_check
                .clone()
                .and_then(|()| check_unique(&counts, &key))
                .and_then(|()| replace(env, &own, key, &settings));
            let (error_code, error_message) = append_item(&mut records, replaced);
            responses.push(replace_response::AlterConfigsResourceResponse {
                error_code,
                error_message,
                resource_type: requested.resource_type,
                resource_name: requested.resource_name.clone(),
                ..Default::default()
            });
        }
        remote_tombstones::append(env.image, &mut records, env.ctx.now.wall);
        if self.validate_only {
            records.clear();
        }
        (records, AlterConfigsResponse { responses, ..Default::default() })
    }
}

fn check_unique(
    counts: &BTreeMap<(i8, &str), usize>,
    key: &(i8, &str),
) -> Result<(), CommandError> {
    if counts.get(key).is_some_and(|count| *count > 1) {
        return Err(invalid("the request contains the resource more than once"));
    }
    Ok(())
}

fn change<'a>(
    name: &'a str,
    operation: i8,
    value: Option<&'a str>,
) -> Result<Change<'a>, CommandError> {
    let operation = Operation::from_wire(operation)
        .ok_or_else(|| invalid(format!("unknown operation {operation}")))?;
    Ok(Change { name, operation, value })
}

/// A validated config resource, such as a topic or a broker, whose configs a request alters.
enum Target {
    Values(Kind, ConfigResource),
    Broker(BrokerLayer, ConfigResource, BrokerId),
}

fn target(env: &Env<'_, '_>, (kind, name): (i8, &str)) -> Result<Target, CommandError> {
    let resource = ConfigResource::new(kind, name);
    match kind {
        ConfigResource::TOPIC if env.image.topic(name).is_none() => {
            let message = format!("topic {name:?} does not exist");
            Err(CommandError::new(ErrorCode::UnknownTopicOrPartition, message))
        }
        ConfigResource::TOPIC => Ok(Target::Values(Kind::Topic, resource)),
        ConfigResource::GROUP | ConfigResource::CLIENT_METRICS if name.is_empty() => {
            Err(invalid("the resource name is empty"))
        }
        ConfigResource::GROUP => Ok(Target::Values(Kind::Group, resource)),
        ConfigResource::CLIENT_METRICS => Ok(Target::Values(Kind::ClientMetrics, resource)),
        ConfigResource::BROKER if name.is_empty() => {
            Ok(Target::Broker(BrokerLayer::AllBrokers, resource, env.config.node_id))
        }
        ConfigResource::BROKER => {
            let id = name
                .parse()
                .map(BrokerId)
                .map_err(|_| invalid(format!("{name:?} is not a valid broker ID")))?;
            let is_registered =
                env.image.broker(id).is_some() || env.image.controller(id).is_some();
            if id != env.config.node_id && !is_registered {
                return Err(invalid(format!("broker {id} is not registered")));
            }
            Ok(Target::Broker(BrokerLayer::OneBroker, ConfigResource::broker(id), id))
        }
        _ => {
            Err(invalid(format!("resources of type {kind} cannot be configured on the controller")))
        }
    }
}

/// `own` is the controller's effective configuration.
fn alter(
    env: &Env<'_, '_>,
    own: &BrokerConfig,
    key: (i8, &str),
    changes: &[Change<'_>],
    condition: Option<MirrorCondition>,
) -> Result<Vec<VersionedRecord>, CommandError> {
    match target(env, key)? {
        Target::Values(kind, resource) => {
            let existing = values(env.image, &resource);
            let delta = ottla_config::apply(kind, &existing, changes, own)?;
            mirror_topics::check_transition(&delta, condition)?;
            check_internal_topic(&resource, &delta)?;
            records(env, &resource, &delta)
        }
        Target::Broker(layer, resource, id) => {
            let broker = effective_broker(&env.config.broker, env.image, id);
            let delta = if id == env.config.node_id {
                ottla_config::apply_broker(layer, changes, &broker)?
            } else {
                ottla_config::apply_other_broker(changes, &broker)?
            };
            check_login_modules(&delta)?;
            check_store_id(env, &resource, &delta)?;
            check_default_policy(env, &resource, &delta)?;
            let mut records = records(env, &resource, &delta)?;
            if changes.iter().any(|change| change.name == MIN_ISR) {
                records.extend(replication_defaults::end_pending(env.image));
            }
            Ok(records)
        }
    }
}

/// Rejects a config change that enables tiered storage for an internal topic.
fn check_internal_topic(resource: &ConfigResource, delta: &Delta) -> Result<(), CommandError> {
    if resource.kind == ConfigResource::TOPIC && enables_tiering(&applied(Settings::new(), delta)) {
        check_may_be_tiered(&resource.name)?;
    }
    Ok(())
}

/// Rejects a second identity for the object store, so that only one of several brokers can establish it.
fn check_store_id(
    env: &Env<'_, '_>,
    resource: &ConfigResource,
    delta: &Delta,
) -> Result<(), CommandError> {
    let new = delta
        .iter()
        .find(|(key, _)| key == REMOTE_STORAGE_ID)
        .and_then(|(_, value)| value.as_deref());
    match env.image.config_value(resource, REMOTE_STORAGE_ID).zip(new) {
        Some((old, new)) if old != new => {
            let message = format!(
                "{REMOTE_STORAGE_ID} is already {old}; delete it to use another object store"
            );
            Err(CommandError::new(ErrorCode::InvalidConfig, message))
        }
        _ => Ok(()),
    }
}

/// Rejects a change of the brokers' default cleanup policy that would compact a tiered topic.
fn check_default_policy(
    env: &Env<'_, '_>,
    resource: &ConfigResource,
    delta: &Delta,
) -> Result<(), CommandError> {
    if !delta.iter().any(|(key, _)| key == "log.cleanup.policy") {
        return Ok(());
    }
    let after = applied(values(env.image, resource), delta);
    let (broker, _) = if resource.name.is_empty() {
        env.config.broker.with_dynamic(after, Settings::new())
    } else {
        let cluster = values(env.image, &ConfigResource::default_broker());
        env.config.broker.with_dynamic(cluster, after)
    };
    if !TopicSettings::defaults(&broker).cleanup_policy.compact {
        return Ok(());
    }
    let inheriting = env.image.configs().find(|(other, overrides)| {
        other.kind == ConfigResource::TOPIC
            && enables_tiering(overrides)
            && !overrides.contains_key("cleanup.policy")
    });
    let Some((topic, _)) = inheriting else { return Ok(()) };
    let message = format!(
        "log.cleanup.policy would compact the tiered topic {}; first set cleanup.policy=delete on \
         every topic with remote.storage.enable=true",
        topic.name
    );
    Err(CommandError::new(ErrorCode::InvalidConfig, message))
}

fn applied(mut settings: Settings, delta: &Delta) -> Settings {
    for (key, value) in delta {
        match value {
            Some(value) => settings.insert(key.clone(), value.clone()),
            None => settings.remove(key),
        };
    }
    settings
}

/// Rejects a `sasl.jaas.config` that is malformed or names a login module that Ottla does not implement.
fn check_login_modules(delta: &Delta) -> Result<(), CommandError> {
    for (key, value) in delta.iter().filter(|(key, _)| key.ends_with("sasl.jaas.config")) {
        if let Some(Err(error)) = value.as_deref().map(Section::parse) {
            return Err(invalid(format!("{key}: {error}")));
        }
    }
    Ok(())
}

fn replace(
    env: &Env<'_, '_>,
    own: &BrokerConfig,
    key: (i8, &str),
    settings: &[(&str, Option<&str>)],
) -> Result<Vec<VersionedRecord>, CommandError> {
    match target(env, key)? {
        Target::Values(kind, resource) => {
            let existing = values(env.image, &resource);
            let mut delta = ottla_config::replace(kind, &existing, settings, own)?;
            // A mirror topic keeps its state if the request omits it.
            delta.retain(|(key, value)| value.is_some() || !mirror::KEYS.contains(&key.as_str()));
            mirror_topics::check_transition(&delta, None)?;
            check_internal_topic(&resource, &delta)?;
            records(env, &resource, &delta)
        }
        Target::Broker(_, resource, _) => {
            let existing = values(env.image, &resource);
            let given: BTreeSet<&str> = settings.iter().map(|(name, _)| *name).collect();
            let omitted = existing.keys().filter(|name| !given.contains(name.as_str()));
            // Keep min.insync.replicas even if the request omits it, because ELR requires a
            // cluster-wide value.
            let omitted = omitted.filter(|name| !(env.image.elr_enabled() && *name == MIN_ISR));
            let omitted: Vec<String> =
                omitted.filter(|name| !STATE_KEYS.contains(&name.as_str())).cloned().collect();
            let mut changes: Vec<Change<'_>> = Vec::new();
            for name in &omitted {
                changes.push(Change { name, operation: Operation::Delete, value: None });
            }
            for (name, value) in settings {
                changes.push(Change { name, operation: Operation::Set, value: *value });
            }
            alter(env, own, key, &changes, None)
        }
    }
}

/// Builds the records for a resource's config changes.
///
/// If ELR (KIP-966) is enabled, min.insync.replicas cannot be set per broker. Changing it for a
/// topic or the cluster clears the affected ELRs, because they were computed from the old value.
fn records(
    env: &Env<'_, '_>,
    resource: &ConfigResource,
    delta: &Delta,
) -> Result<Vec<VersionedRecord>, CommandError> {
    let mut records: Vec<_> =
        delta.iter().map(|(key, value)| resource.config_record(key, value.as_deref())).collect();
    if let Some(((key, _), _)) = delta.iter().zip(&records).find(|(_, one)| !one.is_encodable()) {
        let message = format!("the value of {key} would exceed the limit of {} bytes", i16::MAX);
        return Err(CommandError::new(ErrorCode::InvalidConfig, message));
    }
    if !env.image.elr_enabled() {
        return Ok(records);
    }
    let Some((_, value)) = delta.iter().find(|(key, _)| key == MIN_ISR) else {
        return Ok(records);
    };
    let is_broker = resource.kind == ConfigResource::BROKER;
    if is_broker && !resource.name.is_empty() {
        let message = format!(
            "{MIN_ISR} cannot be set per broker while eligible leader replicas (ELR) are \
                 enabled"
        );
        return Err(CommandError::new(ErrorCode::InvalidConfig, message));
    }
    if is_broker && value.is_none() {
        let message = format!(
            "the cluster-wide {MIN_ISR} cannot be removed while eligible leader replicas (ELR) \
             are enabled"
        );
        return Err(CommandError::new(ErrorCode::InvalidConfig, message));
    }
    if is_broker {
        records.extend(env.image.topics().flat_map(|topic| clear_elrs(env, topic)));
    } else if resource.kind == ConfigResource::TOPIC
        && let Some(topic) = env.image.topic(&resource.name)
    {
        records.extend(clear_elrs(env, topic));
    }
    Ok(records)
}

/// Clears a topic's ELRs with one PartitionChangeRecord per partition. Kafka's ClearElrRecord is
/// avoided, because earlier Ottla releases replay it without bumping the partition epochs.
///
/// A leaderless partition commits nothing, so its ELR stays valid. Its next election applies the new
/// min ISR, and clears the ELR if the new leader can commit alone.
pub(super) fn clear_elrs(env: &Env<'_, '_>, topic: &TopicImage) -> Vec<VersionedRecord> {
    let version = env.image.metadata_version().partition_record();
    let with_elr = topic
        .partitions()
        .filter(|(_, state)| state.leader().is_some())
        .filter(|(_, state)| !state.elr.is_empty() || !state.last_known_elr.is_empty());
    let changes = with_elr.map(|(index, _)| m::PartitionChangeRecord {
        topic_id: topic.id,
        partition_id: index.0,
        eligible_leader_replicas: Some(Vec::new()),
        last_known_elr: Some(Vec::new()),
        ..Default::default()
    });
    changes.map(|change| VersionedRecord::new(change, version)).collect()
}
