//! Finds the overrides whose removal lets the brokers delete records that they keep now.

use super::value_of;
use crate::Cluster;
use crate::admin::configs::{AlterConfigOp, ConfigEntry, ConfigResource, ConfigType};

/// The config sources of overrides. A higher number has a lower precedence.
const TOPIC_SOURCE: i8 = 1;
const BROKER_SOURCE: i8 = 2;
const CLUSTER_SOURCE: i8 = 3;

const TIME: &str = "retention.ms";
const SIZE: &str = "retention.bytes";
const POLICY: &str = "cleanup.policy";
const TIERING: &str = "remote.storage.enable";
/// The topic settings that decide which records stay. A broker's default has the prefix `log.`.
const KEYS: [&str; 3] = [TIME, SIZE, POLICY];

pub(super) async fn losses(
    cluster: &Cluster,
    resource: &ConfigResource,
    ops: &[AlterConfigOp],
) -> Vec<String> {
    match resource.kind {
        ConfigType::Topic => of_topic(cluster, &resource.name, ops).await,
        ConfigType::Broker => of_brokers(cluster, resource, ops).await,
        _ => Vec::new(),
    }
}

async fn of_topic(cluster: &Cluster, topic: &str, ops: &[AlterConfigOp]) -> Vec<String> {
    let mut removed = Vec::from_iter(KEYS.into_iter().chain([TIERING]));
    removed.retain(|key| removes(ops, key));
    if removed.is_empty() {
        return Vec::new();
    }
    let mut losses = match cluster.topic_settings(topic).await {
        Some(settings) => {
            let is_set = |entry: &ConfigEntry| entry.is_set(ConfigType::Topic);
            removed.retain(|key| settings.iter().any(|it| it.name == *key && is_set(it)));
            let brokers = cluster.broker_settings(cluster.nodes.keys().copied().collect()).await;
            let loss = |key: &&str| topic_loss(key, &settings, brokers.as_deref(), ops);
            removed.iter().filter_map(loss).collect()
        }
        None => Vec::from_iter(removed.iter().map(|key| unknown(key))),
    };
    if !losses.is_empty() && !cluster.may_have_records(topic).await {
        losses.clear();
    }
    losses.into_iter().map(|loss| format!("topic {topic}: {loss}")).collect()
}

fn topic_loss(
    key: &str,
    settings: &[ConfigEntry],
    broker: Option<&[ConfigEntry]>,
    ops: &[AlterConfigOp],
) -> Option<String> {
    let old = value_of(settings, key)?;
    if key == TIERING {
        let is_tiered = old.trim().eq_ignore_ascii_case("true");
        return is_tiered.then(|| format!("without {key}, the remote records are deleted"));
    }
    let keeps_policy = !ops.iter().any(|op| key_of(op) == POLICY);
    let never_deletes = value_of(settings, POLICY).is_some_and(|it| !it.contains("delete"));
    if key != POLICY && keeps_policy && never_deletes {
        return None;
    }
    match broker.and_then(|broker| inherited(broker, key, TOPIC_SOURCE)) {
        Some(new) => compare(key, old, &new),
        None => Some(unknown(key)),
    }
}

async fn of_brokers(
    cluster: &Cluster,
    resource: &ConfigResource,
    ops: &[AlterConfigOp],
) -> Vec<String> {
    let removed =
        Vec::from_iter(KEYS.into_iter().filter(|key| removes(ops, &format!("log.{key}"))));
    if removed.is_empty() {
        return Vec::new();
    }
    let (source, brokers) = match resource.name.parse() {
        Ok(id) => (BROKER_SOURCE, vec![id]),
        Err(_) => (CLUSTER_SOURCE, cluster.nodes.keys().copied().collect()),
    };
    let settings = cluster.broker_settings(brokers).await.unwrap_or_default();
    let loss = |key: &str| match (
        inherited(&settings, key, source - 1),
        inherited(&settings, key, source),
    ) {
        (Some(old), Some(new)) => compare(key, &old, &new),
        _ => Some(unknown(key)),
    };
    let losses = removed.into_iter().filter_map(loss);
    losses.map(|loss| format!("the topics that inherit from {resource}: {loss}")).collect()
}

/// The value of a topic setting that a broker's sources below `source` supply.
fn inherited(broker: &[ConfigEntry], key: &str, source: i8) -> Option<String> {
    let find = |name: &str| {
        let entry = broker.iter().find(|entry| entry.name == name)?;
        let mut synonyms = entry.synonyms.iter();
        synonyms.find(|(from, synonym, _)| *from > source && synonym == name)?.2.clone()
    };
    let in_millis = |name: &str, unit_ms: i64| {
        let count: i64 = find(name)?.trim().parse().ok()?;
        Some(count.saturating_mul(unit_ms).max(-1).to_string())
    };
    let own = find(&format!("log.{key}"));
    if key != TIME {
        return own;
    }
    own.or_else(|| in_millis("log.retention.minutes", 60_000))
        .or_else(|| in_millis("log.retention.hours", 3_600_000))
}

/// Describes the loss if the `new` value keeps less than the `old` one.
fn compare(key: &str, old: &str, new: &str) -> Option<String> {
    let keeps_less = if key == POLICY {
        ["compact", "delete"].iter().any(|word| new.contains(word) && !old.contains(word))
    } else {
        limit(new) < limit(old)
    };
    keeps_less.then(|| {
        format!("{key} would change from {old} to the inherited {new}, which can delete existing records")
    })
}

/// A negative limit is unlimited.
fn limit(text: &str) -> u64 {
    text.trim().parse().unwrap_or(u64::MAX)
}

fn unknown(key: &str) -> String {
    format!(
        "the inherited {key} may delete existing records; reading it needs a running broker, and DescribeConfigs on \
         the topic and the cluster"
    )
}

fn removes(ops: &[AlterConfigOp], key: &str) -> bool {
    ops.iter().any(|op| matches!(op, AlterConfigOp::Delete(removed) if removed == key))
}

fn key_of(op: &AlterConfigOp) -> &str {
    match op {
        AlterConfigOp::Set(key, _) | AlterConfigOp::Delete(key) => key,
    }
}
