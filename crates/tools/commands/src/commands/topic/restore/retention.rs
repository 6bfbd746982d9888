//! Decides which retention a restored topic gets.

use ottla_config::Settings;
use ottla_metadata::SuspendedRetention;

use super::super::backup::manifest::RETENTION_KEYS;
use crate::client::Cluster;

const TIME: &str = SuspendedRetention::KEY;

/// The values of the [`RETENTION_KEYS`] that the destination's topics inherit, as far as they are known.
#[derive(Default)]
pub(super) struct Defaults(Settings);

impl Defaults {
    /// Reads the defaults of a broker. CreateTopics reports those of the controller, which may differ.
    pub(super) async fn read(cluster: &Cluster) -> Self {
        Self(cluster.topic_defaults(&RETENTION_KEYS).await)
    }

    /// Whether a topic is known to get this value without an override.
    pub(super) fn has(&self, key: &str, value: &str) -> bool {
        self.0.get(key).is_some_and(|default| default == value)
    }

    /// The limit on the age of the records of a topic with these overrides.
    pub(super) fn time_limit(&self, overrides: &Settings) -> TimeLimit {
        let effective = |key: &str| overrides.get(key).or(self.0.get(key));
        if effective("cleanup.policy").is_some_and(|policy| !policy.contains("delete")) {
            return TimeLimit::Unlimited;
        }
        match effective(TIME).and_then(|text| text.trim().parse::<i64>().ok()) {
            None => TimeLimit::Unknown,
            Some(..0) => TimeLimit::Unlimited,
            Some(ms) => TimeLimit::Millis(ms),
        }
    }
}

/// The age at which retention deletes a topic's records.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TimeLimit {
    Unlimited,
    Millis(i64),
    /// The topic inherits it, and the brokers' default is not known.
    Unknown,
}
