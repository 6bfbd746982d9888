//! Checks what the cluster metadata demands of a node: feature levels, dynamic settings and topics.

use std::path::Path;

use ottla_broker::log::check_not_tiered;
use ottla_broker::quorum::stored_image;
use ottla_config::{BrokerConfig, Settings, refuse_unsafe};
use ottla_metadata::{ConfigResource, Image, features};
use ottla_protocol::ids::BrokerId;

use crate::config::all_dirs;
use crate::env::disk::RealDisk;
use crate::error::StartError;

/// Why this release cannot run in a cluster that has finalized this feature level; `None` if it can.
#[must_use]
pub fn unsupported_feature(name: &str, level: i16) -> Option<String> {
    let supported = match features::find(name) {
        Some(feature) if (feature.min..=feature.max).contains(&level) => return None,
        Some(feature) => format!("{} to {}", feature.min, feature.max),
        None if level == 0 => return None,
        None => "none".to_owned(),
    };
    Some(format!("{name} is at level {level}; Ottla supports {supported}"))
}

/// Checks a node's static configuration against the metadata. The broker logs the warnings about dynamic
/// settings itself.
pub(crate) fn check_image(config: &BrokerConfig, image: &Image) -> Result<(), StartError> {
    if let Some(problem) =
        image.features().find_map(|(name, level)| unsupported_feature(name, level))
    {
        return Err(StartError::Format(format!(
            "{problem}. Upgrade Ottla, or run this node with Kafka"
        )));
    }
    let [cluster, broker] = dynamic_settings(config, image);
    check_safety(&config.with_dynamic(cluster, broker).0)?;
    if config.has_tiered_storage() {
        return Ok(());
    }
    let node_id = BrokerId(config.node_id());
    Ok(check_not_tiered(&RealDisk::default(), &all_dirs(config), image, node_id)?)
}

/// Checks the node's own copy of the metadata, and says what it holds.
pub(super) fn check_stored(config: &BrokerConfig) -> Result<String, StartError> {
    let image = stored_image(&RealDisk::default(), Path::new(config.metadata_log_dir()));
    let image = image.map_err(ottla_broker::StartError::from)?;
    check_image(config, &image)?;
    let [cluster, broker] = dynamic_settings(config, &image);
    check_dynamic(config, &cluster, &broker)?;
    Ok(match image.features().next() {
        None => "none is stored yet".to_owned(),
        Some(_) => format!(
            "metadata.version {}, {} topics, {} dynamic settings",
            image.metadata_version().name(),
            image.topic_count(),
            cluster.len() + broker.len()
        ),
    })
}

/// Adds the dynamic settings from the node's own copy of the metadata. [`check_stored`] reports an unreadable copy.
pub(super) fn with_stored_settings(config: &BrokerConfig) -> BrokerConfig {
    let image = stored_image(&RealDisk::default(), Path::new(config.metadata_log_dir()));
    let [cluster, broker] = image.map(|image| dynamic_settings(config, &image)).unwrap_or_default();
    config.with_dynamic(cluster, broker).0
}

/// Checks the dynamic settings of all brokers and of this one, and warns about those that have no effect.
pub(super) fn check_dynamic(
    config: &BrokerConfig,
    cluster: &Settings,
    broker: &Settings,
) -> Result<(), StartError> {
    let (effective, warnings) = config.with_dynamic(cluster.clone(), broker.clone());
    check_safety(&effective)?;
    for problem in
        cluster.keys().chain(broker.keys()).filter_map(|name| config.static_sasl_problem(name))
    {
        tracing::warn!("ignoring a dynamic setting: {problem}");
    }
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    Ok(())
}

fn check_safety(effective: &BrokerConfig) -> Result<(), StartError> {
    refuse_unsafe(effective).map_err(|error| StartError::config(None, error))
}

fn dynamic_settings(config: &BrokerConfig, image: &Image) -> [Settings; 2] {
    [ConfigResource::default_broker(), ConfigResource::broker(BrokerId(config.node_id()))]
        .map(|resource| image.config(&resource).cloned().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use ottla_metadata::Provenance;
    use ottla_metadata::snapshot::from_records;
    use ottla_protocol::MetadataRecord;
    use ottla_protocol::messages::{ConfigRecord, FeatureLevelRecord};

    use super::*;

    #[test]
    fn metadata_that_ottla_cannot_honour_rejects_the_start() {
        let feature = |name: &str, feature_level| {
            let record =
                FeatureLevelRecord { name: name.into(), feature_level, ..Default::default() };
            MetadataRecord::FeatureLevel(record)
        };
        let class = |node: &str| {
            MetadataRecord::Config(ConfigRecord {
                resource_type: ConfigResource::BROKER,
                resource_name: node.into(),
                name: "principal.builder.class".into(),
                value: Some("com.example.Mine".into()),
                ..Default::default()
            })
        };
        let (config, _) = BrokerConfig::load(None, &[]).unwrap();
        for (record, problem) in [
            (feature("share.version", 2), None),
            (feature("share.version", 3), Some("share.version is at level 3")),
            (feature("new.version", 1), Some("Ottla supports none")),
            (class("2"), None),
            (class("1"), Some("com.example.Mine")),
        ] {
            let at: Provenance = Image::default().provenance();
            let error = check_image(&config, &from_records(at, [&record]).unwrap()).err();
            let error = error.map(|error| error.to_string());
            assert_eq!(error.is_some(), problem.is_some(), "{record:?}: {error:?}");
            assert!(error.unwrap_or_default().contains(problem.unwrap_or_default()), "{record:?}");
        }
    }
}
