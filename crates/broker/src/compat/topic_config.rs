//! The functions of `log::topic_config` that return the released configuration types.

use std::sync::Arc;

use ottla_config::{BrokerConfig, TopicConfig, TopicSettings};
use ottla_metadata::Image;
use ottla_storage::{LogConfig, LogSettings};

/// Returns a topic's effective configuration. Unsupported settings are logged and left at their defaults.
#[must_use]
pub fn config(image: &Image, broker: &BrokerConfig, topic: &str) -> TopicConfig {
    TopicConfig::from_settings(&crate::log::topic_config::resolve(image, broker, topic))
}

/// Builds a log's configuration. `jitter` is a random number; the log uses it modulo `segment.jitter.ms`.
#[must_use]
pub fn log_config(topic: &TopicConfig, broker: &BrokerConfig, jitter: u64) -> LogConfig {
    let topic = Arc::new(topic.to_settings(&TopicSettings::default()));
    LogConfig::from_settings(&LogSettings::new(topic, broker, jitter))
}
