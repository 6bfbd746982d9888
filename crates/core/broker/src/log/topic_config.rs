//! Derives a topic's effective settings from the metadata.

use bytestring::ByteString;
use ottla_config::{
    BrokerConfig, REMOTE_LOG_METADATA_TOPIC, Settings, TopicSettings, may_be_tiered,
};
use ottla_metadata::{ConfigResource, Image};
use ottla_protocol::messages::create_topics_request::CreatableTopicConfig;

/// Returns the topic's configuration overrides.
#[must_use]
pub fn overrides(image: &Image, topic: &str) -> Settings {
    image.config(&ConfigResource::topic(topic)).cloned().unwrap_or_default()
}

/// Returns a topic's effective configuration. Unsupported settings are logged and left at their defaults.
#[must_use]
pub fn resolve(image: &Image, broker: &BrokerConfig, topic: &str) -> TopicSettings {
    let overrides = overrides(image, topic);
    let (mut config, warnings) = TopicSettings::defaults(broker).with(&overrides);
    for warning in warnings {
        tracing::warn!(topic, "{warning}");
    }
    if !may_be_tiered(topic) || !broker.has_tiered_storage() {
        config.remote_storage_enable = false;
    }
    if topic == REMOTE_LOG_METADATA_TOPIC && !overrides.contains_key("flush.messages") {
        // Local segments are deleted once a record here confirms their copy, so a crash must not lose it.
        config.flush_messages = 1;
    }
    config
}

/// Builds one configuration entry of a CreateTopics request.
#[must_use]
pub fn setting(name: &str, value: &str) -> CreatableTopicConfig {
    CreatableTopicConfig {
        name: name.into(),
        value: Some(ByteString::from(value)),
        ..CreatableTopicConfig::default()
    }
}

/// Whether the topic is tiered and this broker has no tiered storage, so that it must not open the topic's logs.
pub(crate) fn is_unsupported_tiered(image: &Image, broker: &BrokerConfig, topic: &str) -> bool {
    is_tiered(image, topic) && !broker.has_tiered_storage()
}

/// Whether the topic may have segments in remote storage (KIP-405), whatever this broker's configuration.
pub(crate) fn is_tiered(image: &Image, topic: &str) -> bool {
    let settings = image.config(&ConfigResource::topic(topic));
    settings.is_some_and(ottla_config::enables_tiering) && may_be_tiered(topic)
}
