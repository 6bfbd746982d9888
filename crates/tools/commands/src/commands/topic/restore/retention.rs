//! Decides which retention a restored topic gets.

use ottla_config::{Kind, Settings};
use ottla_metadata::SuspendedRetention;
use ottla_security::Operation;

use super::super::backup::manifest::RETENTION_KEYS;
use crate::client::Cluster;
use crate::client::admin::configs::{ConfigEntry, ConfigResource};
use crate::shared::requests::probe;

const TIME: &str = SuspendedRetention::KEY;

/// The values of the [`RETENTION_KEYS`] that the destination's topics inherit, as far as they are known.
#[derive(Default)]
pub(super) struct Defaults(Settings);

impl Defaults {
    /// Reads the defaults of a broker. CreateTopics reports those of the controller, which may differ.
    pub(super) async fn read(cluster: &mut Cluster) -> Self {
        // A denied request would raise a health issue.
        if cluster.is_denied_on_cluster(Operation::DescribeConfigs).await.unwrap_or(true) {
            return Self::default();
        }
        for id in cluster.nodes.clone().into_keys() {
            let broker = ConfigResource::broker(id);
            let entries = probe(cluster, async |it| it.describe_config(&broker, false).await).await;
            if let Ok(Some(entries)) = entries {
                let value = |key: &str| Some((key.to_owned(), default_of(key, &entries)?));
                return Self(RETENTION_KEYS.into_iter().filter_map(value).collect());
            }
        }
        Self::default()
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

/// The default of a topic setting, from a broker's settings. The finest unit that has a value applies.
fn default_of(key: &str, broker: &[ConfigEntry]) -> Option<String> {
    let value = |name: &str| broker.iter().find(|entry| entry.name == name)?.value.clone();
    if key != TIME {
        return value(Kind::Topic.find(key)?.synonyms.first()?);
    }
    let units = [("ms", 1), ("minutes", 60_000), ("hours", 3_600_000)];
    units.into_iter().find_map(|(unit, unit_ms)| {
        let count: i64 = value(&format!("log.retention.{unit}"))?.trim().parse().ok()?;
        Some(count.saturating_mul(unit_ms).max(-1).to_string())
    })
}
