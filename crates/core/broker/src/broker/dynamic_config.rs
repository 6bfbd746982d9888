//! Dynamic broker configuration (KIP-226): the settings that the metadata image holds for this node.

use ottla_config::BrokerConfig;
use ottla_metadata::{ConfigResource, Image};

/// Returns `config` with the image's dynamic settings applied. Invalid settings are skipped with a warning.
#[must_use]
pub(super) fn with_dynamic(config: &BrokerConfig, image: &Image) -> BrokerConfig {
    let settings = |resource| image.config(&resource).cloned().unwrap_or_default();
    let per_broker =
        settings(ConfigResource::new(ConfigResource::BROKER, &config.node_id().to_string()));
    let cluster = settings(ConfigResource::default_broker());
    let names = cluster.keys().chain(per_broker.keys());
    for problem in names.filter_map(|name| config.static_sasl_problem(name)) {
        tracing::warn!("ignoring a dynamic setting: {problem}");
    }
    let (config, warnings) = config.with_dynamic(cluster, per_broker);
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    config
}
