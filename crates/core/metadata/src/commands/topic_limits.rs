//! Enforces the minimum replication factor and the maximum partition count of a topic. They take the place of
//! Kafka's `CreateTopicPolicy`.
//!
//! `config` is the controller's effective configuration.

use ottla_config::topic_limits::{PARTITIONS_MAX, REPLICATION_FACTOR_MIN};
use ottla_config::{BrokerConfig, keys};
use ottla_protocol::ErrorCode;

use crate::command::CommandError;
use crate::names::is_system_topic;

/// Checks the replication factor of a new topic. Added partitions have that of their topic, and are not checked.
pub(super) fn check_replication_factor(
    config: &BrokerConfig,
    topic: &str,
    factor: usize,
) -> Result<(), CommandError> {
    let min = config.get(keys::OTTLA_TOPIC_REPLICATION_FACTOR_MIN);
    match min.and_then(|min| usize::try_from(min).ok()) {
        Some(min) if factor < min && !is_system_topic(config, topic) => Err(violation(format!(
            "replication factor {factor} is below the cluster's limit \
             {REPLICATION_FACTOR_MIN}={min}"
        ))),
        _ => Ok(()),
    }
}

/// Checks the partition count that a topic would have.
pub(super) fn check_partitions(
    config: &BrokerConfig,
    topic: &str,
    count: usize,
) -> Result<(), CommandError> {
    let max = config.get(keys::OTTLA_TOPIC_PARTITIONS_MAX);
    match max.and_then(|max| usize::try_from(max).ok()) {
        Some(max) if count > max && !is_system_topic(config, topic) => Err(violation(format!(
            "partition count {count} is above the cluster's limit {PARTITIONS_MAX}={max}"
        ))),
        _ => Ok(()),
    }
}

fn violation(message: String) -> CommandError {
    CommandError::new(ErrorCode::PolicyViolation, message)
}
