//! Warnings about valid values that have no effect, or not the intended one.
//!
//! Kafka's `KafkaConfig` rejects most of these values, or loads a class for them. Ottla starts, and
//! says what applies instead. No warning shows a value, which may come from a config provider.

use crate::broker::{BrokerConfig, Source};
use crate::def::Support;
use crate::error::Warning;
use crate::group::assignor_name;
use crate::keys::{self, find_broker};
use crate::topic_limits;

/// The keys, besides those of TLS and SASL, that a `listener.name.NAME.` prefix can override.
const PER_LISTENER: [&str; 8] = [
    "connection.failed.authentication.delay.ms",
    "connections.max.idle.ms",
    "connections.max.reauth.ms",
    "max.connection.creation.rate",
    "max.connections",
    "principal.builder.class",
    "socket.receive.buffer.bytes",
    "socket.send.buffer.bytes",
];

/// Returns the warnings about a node's static configuration.
pub(crate) fn warnings(config: &BrokerConfig) -> Vec<Warning> {
    let file = config.layer(Source::StaticBroker).into_iter().flatten();
    let overrides = file.filter_map(|(name, _)| ignored_override(name));
    let limits = topic_limits::warnings(config);
    overrides.chain(assignors(config)).chain(values(config)).chain(limits).collect()
}

/// Warns about a setting with a listener prefix that no listener reads.
pub(crate) fn ignored_override(name: &str) -> Option<Warning> {
    let has_effect = |support| matches!(support, Support::Read | Support::Refused);
    let key = find_broker(name).filter(|row| row.name != name && has_effect(row.support))?.name;
    let is_per_listener = key.starts_with("ssl.")
        || (key.starts_with("sasl.") && !key.starts_with("sasl.mechanism."))
        || PER_LISTENER.contains(&key);
    if !is_per_listener {
        return Some(Warning::new(format!("{name} is ignored: {key} cannot be set per listener")));
    }
    let lower = name.to_ascii_lowercase();
    (lower != name).then(|| Warning::new(format!("{name} is ignored: write it as {lower}")))
}

fn assignors(config: &BrokerConfig) -> impl Iterator<Item = Warning> {
    let built_in: [(_, &[&str]); 3] = [
        (keys::GROUP_CONSUMER_ASSIGNORS, &["uniform", "range"]),
        (keys::GROUP_SHARE_ASSIGNORS, &["simple"]),
        (keys::GROUP_STREAMS_ASSIGNORS, &["sticky"]),
    ];
    built_in.into_iter().filter_map(|(key, names)| {
        config.get(key).iter().find(|entry| !names.contains(&assignor_name(entry)))?;
        Some(Warning::new(format!(
            "{} has an entry that is ignored: Java classes cannot be loaded; use {}",
            key.name(),
            names.join(" or ")
        )))
    })
}

fn values(config: &BrokerConfig) -> impl Iterator<Item = Warning> {
    let heartbeat_ms = i64::from(config.get(keys::BROKER_HEARTBEAT_INTERVAL_MS));
    let selector = config.get(keys::REPLICA_SELECTOR_CLASS).unwrap_or_default();
    let protocols = config.get(keys::GROUP_COORDINATOR_REBALANCE_PROTOCOLS);
    let controller = config.controller_listener_names().first();
    let rules = [
        (
            heartbeat_ms * 2 > i64::from(config.get(keys::BROKER_SESSION_TIMEOUT_MS)),
            "broker.heartbeat.interval.ms is more than half of broker.session.timeout.ms: if the \
             brokers and controllers use these values, one lost heartbeat fences a broker",
        ),
        (
            !selector.is_empty() && !selector.ends_with("RackAwareReplicaSelector"),
            "replica.selector.class is ignored, so consumers fetch from the leader: only \
             RackAwareReplicaSelector is implemented",
        ),
        (
            !protocols.iter().any(|protocol| protocol == "classic"),
            "group.coordinator.rebalance.protocols lacks classic, which cannot be disabled",
        ),
        (
            !(0..=4).contains(&config.get(keys::SHARE_COORDINATOR_STATE_TOPIC_COMPRESSION_CODEC)),
            "share.coordinator.state.topic.compression.codec is not between 0 and 4, so the topic \
             is not compressed",
        ),
        (
            controller.is_some_and(|name| config.protocol(name).is_none()),
            "listener.security.protocol.map lacks the first of controller.listener.names, so \
             connections to the controllers use PLAINTEXT",
        ),
    ];
    rules.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| Warning::new(text.to_owned()))
}
