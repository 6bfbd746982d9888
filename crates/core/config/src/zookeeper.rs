//! Checks for a ZooKeeper-based configuration that gets a single-node quorum by default.
//!
//! Such brokers name each other only through ZooKeeper, so each would bootstrap its own cluster.

use crate::{ConfigError, Settings, Warning};

/// The setting that marks a ZooKeeper-based configuration.
pub const CONNECT: &str = "zookeeper.connect";

/// The settings for which a value above 1 shows that the cluster has several brokers.
pub const REPLICA_COUNTS: [&str; 7] = [
    "default.replication.factor",
    "min.insync.replicas",
    "offsets.topic.replication.factor",
    "share.coordinator.state.topic.min.isr",
    "share.coordinator.state.topic.replication.factor",
    "transaction.state.log.min.isr",
    "transaction.state.log.replication.factor",
];

/// Whether the user's settings, before any defaults, name ZooKeeper but no controller quorum.
#[must_use]
pub fn lacks_quorum(given: &Settings) -> bool {
    let has = |key: &str| {
        given.get(key).is_some_and(|list| list.split(',').any(|item| !item.trim().is_empty()))
    };
    has(CONNECT) && !has("controller.quorum.voters") && !has("controller.quorum.bootstrap.servers")
}

/// The settings that need several brokers, as `key=value`.
#[must_use]
pub fn replicated_settings(given: &Settings) -> Vec<String> {
    let replicated = |key: &str| {
        let count: i32 = given.get(key)?.trim().parse().ok()?;
        (count > 1).then(|| format!("{key}={count}"))
    };
    REPLICA_COUNTS.into_iter().filter_map(replicated).collect()
}

/// Checks that a node without a quorum may bootstrap a cluster. `remedy` says how to configure a quorum.
///
/// # Errors
/// `replicated`, the settings that need several brokers, is not empty.
pub fn check_new_cluster(replicated: &[String], remedy: &str) -> Result<(), ConfigError> {
    if replicated.is_empty() {
        return Ok(());
    }
    Err(ConfigError::Unsafe(format!(
        "the configuration expects several brokers ({}), but connects them only through ZooKeeper, \
         which Ottla does not use, so each would become a separate cluster. For a single broker, \
         lower those replica counts to 1. For several, {remedy}",
        replicated.join(", ")
    )))
}

/// The warning for every start without a quorum. `remedy` says how to configure one.
#[must_use]
pub fn warning(remedy: &str) -> Warning {
    Warning::new(format!(
        "Ottla does not use ZooKeeper and no controller quorum is configured, so this node is a \
         single-node cluster and shares no data with other brokers. To run several brokers as one \
         cluster, start with empty log directories and {remedy}"
    ))
}
