//! Builds the first metadata records of a new cluster, like Kafka's `BootstrapMetadata` and
//! `ActivationRecordsGenerator`.

use crate::replication_defaults;
use ottla_protocol::messages as m;

use crate::features::{
    ELR_VERSION, Feature, KRAFT_VERSION, METADATA_VERSION, MetadataVersion, SUPPORTED_FEATURES,
};
use crate::image::ConfigResource;
use crate::image::convert::text;
use crate::record::VersionedRecord;

/// The name of the metadata transaction that holds the bootstrap records.
const TRANSACTION: &str = "Bootstrap records";

/// Builds the feature records of the bootstrap snapshot that `storage format` writes. `levels`
/// overrides the default levels by feature name.
///
/// metadata.version comes first, and the other features follow in name order. Features at level 0
/// are omitted. kraft.version is also omitted, because a control record stores it.
#[must_use]
pub fn feature_records(levels: &[(&str, i16)]) -> Vec<VersionedRecord> {
    let level_of = |feature: &Feature| {
        let given = levels.iter().find(|(name, _)| *name == feature.name);
        given.map_or(feature.max, |(_, level)| *level)
    };
    let first = |feature: &&Feature| feature.name == METADATA_VERSION;
    let others = SUPPORTED_FEATURES
        .iter()
        .filter(|feature| !first(feature) && feature.name != KRAFT_VERSION);
    let ordered = SUPPORTED_FEATURES.iter().filter(first).chain(others);
    ordered
        .map(|feature| (feature.name, level_of(feature)))
        .filter(|(_, level)| *level > 0)
        .map(level)
        .collect()
}

/// Builds the records that the first active controller appends to an empty log. These are the
/// `bootstrap` records, wrapped in a metadata transaction if metadata.version supports that.
///
/// If ELR is enabled, an extra record makes the static `min_insync_replicas` the cluster-wide
/// default, so that all nodes use the same value. Without a static value, another record lets the third broker raise it.
#[must_use]
pub fn initial_records(
    bootstrap: &[VersionedRecord],
    min_insync_replicas: Option<i32>,
) -> Vec<VersionedRecord> {
    use ottla_protocol::MetadataRecord::FeatureLevel;
    let level_of = |name: &str| {
        bootstrap.iter().find_map(|record| match &record.record {
            FeatureLevel(feature) if *feature.name == *name => Some(feature.feature_level),
            _ => None,
        })
    };
    let version = level_of(METADATA_VERSION).map_or(MetadataVersion::MINIMUM, MetadataVersion);
    let mut records = bootstrap.to_vec();
    if level_of(ELR_VERSION).is_some_and(|level| level > 0) {
        let value = min_insync_replicas.unwrap_or(1).to_string();
        let default = ConfigResource::default_broker();
        records.push(default.config_record("min.insync.replicas", Some(&value)));
    }
    if min_insync_replicas.is_none() {
        records.push(replication_defaults::mark_pending());
    }
    if version.has_transactions() {
        let begin =
            m::BeginTransactionRecord { name: Some(text(TRANSACTION)), ..Default::default() };
        records.insert(0, VersionedRecord::v0(begin));
        records.push(VersionedRecord::v0(m::EndTransactionRecord::default()));
    }
    records
}

/// Builds the record that aborts the open metadata transaction.
#[must_use]
pub fn abort_transaction(reason: &str) -> VersionedRecord {
    VersionedRecord::v0(m::AbortTransactionRecord {
        reason: Some(text(reason)),
        ..Default::default()
    })
}

fn level((name, feature_level): (&str, i16)) -> VersionedRecord {
    VersionedRecord::v0(m::FeatureLevelRecord {
        name: text(name),
        feature_level,
        ..Default::default()
    })
}
