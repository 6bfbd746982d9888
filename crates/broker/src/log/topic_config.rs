//! Derives a topic's effective configuration and its log configuration from the metadata.

use bytestring::ByteString;
use ottla_config::{
    BrokerConfig, REMOTE_LOG_METADATA_TOPIC, Settings, TopicConfig, keys, may_be_tiered,
};
use ottla_metadata::{ConfigResource, Image};
use ottla_protocol::messages::create_topics_request::CreatableTopicConfig;
use ottla_storage::{LocalRetention, LogConfig};

/// Returns the topic's configuration overrides.
#[must_use]
pub fn overrides(image: &Image, topic: &str) -> Settings {
    image.config(&ConfigResource::topic(topic)).cloned().unwrap_or_default()
}

/// Returns a topic's effective configuration. Unsupported settings are logged and left at their defaults.
#[must_use]
pub fn config(image: &Image, broker: &BrokerConfig, topic: &str) -> TopicConfig {
    let overrides = overrides(image, topic);
    let (mut config, warnings) = TopicConfig::defaults(broker).with(&overrides);
    for warning in warnings {
        tracing::warn!(topic, "{warning}");
    }
    if !may_be_tiered(topic) || !broker.has_tiered_storage() {
        config.disable_tiering();
    }
    if topic == REMOTE_LOG_METADATA_TOPIC && !overrides.contains_key("flush.messages") {
        // Local segments are deleted once a record here confirms their copy, so a crash must not lose it.
        config.flush_messages = 1;
    }
    config
}

/// Builds a log's configuration. `jitter` is a random number; the log uses it modulo `segment.jitter.ms`.
#[must_use]
pub fn log_config(topic: &TopicConfig, broker: &BrokerConfig, jitter: u64) -> LogConfig {
    // The active segment is never compacted, so it must roll within `max.compaction.lag.ms` (KIP-354).
    let lag_ms = topic.max_compaction_lag_ms;
    let segment_ms =
        if topic.compact && lag_ms > 0 { topic.segment_ms.min(lag_ms) } else { topic.segment_ms };
    // A jitter above the interval would roll a segment for every batch.
    let jitter_ms = match u64::try_from(topic.segment_jitter_ms.min(segment_ms)) {
        Ok(bound @ 1..) => i64::try_from(jitter % bound).unwrap_or(0),
        _ => 0,
    };
    LogConfig {
        segment_bytes: u32::try_from(topic.segment_bytes).unwrap_or(1 << 30),
        segment_ms,
        segment_jitter_ms: jitter_ms,
        index_interval_bytes: u32::try_from(topic.index_interval_bytes).unwrap_or(4096),
        segment_index_bytes: u32::try_from(topic.segment_index_bytes).unwrap_or(10 << 20),
        retention_ms: topic.retention_ms,
        retention_bytes: topic.retention_bytes,
        max_message_bytes: u32::try_from(topic.max_message_bytes).unwrap_or(u32::MAX),
        cleanup_delete: topic.delete,
        cleanup_compact: topic.compact,
        flush_messages: topic.flush_messages,
        flush_ms: topic.flush_ms,
        file_delete_delay_ms: topic.file_delete_delay_ms,
        preallocate: topic.preallocate,
        producer_expiry_ms: i64::from(broker.get(keys::PRODUCER_ID_EXPIRATION_MS)),
        verify_transactions: broker.get(keys::TRANSACTION_PARTITION_VERIFICATION_ENABLE),
        local_retention: topic.tiering().map(|tiering| LocalRetention {
            ms: tiering.local_retention_ms,
            bytes: tiering.local_retention_bytes,
            is_copy_disabled: tiering.copy_disabled,
        }),
        ..LogConfig::default()
    }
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
