//! Finds the changes of settings that let the brokers delete records that they keep now.

use std::cmp::Reverse;

use ottla_config::Kind;
use ottla_protocol::messages::metadata_response::MetadataResponseTopic;
use ottla_security::Operation;

use super::{Loss, LossKind, expiry, look_up, value_of};
use crate::admin::configs::{AlterConfigOp, ConfigEntry, ConfigResource, ConfigType};
use crate::{Cluster, topic_names};

/// The config sources of overrides. A higher number has a lower precedence.
pub(super) const TOPIC_SOURCE: i8 = 1;
const BROKER_SOURCE: i8 = 2;
const CLUSTER_SOURCE: i8 = 3;

const TIME: &str = "retention.ms";
const SIZE: &str = "retention.bytes";
const POLICY: &str = "cleanup.policy";
const TIERING: &str = "remote.storage.enable";
const COMPACTION_LAG: &str = "min.compaction.lag.ms";
const TOMBSTONE_TIME: &str = "delete.retention.ms";
/// The topic settings that decide which records stay.
const KEYS: [&str; 5] = [TIME, SIZE, POLICY, COMPACTION_LAG, TOMBSTONE_TIME];

/// The change of one of the [`KEYS`]. A value is `None` if it is unknown.
struct Step {
    /// The key of the topic setting.
    key: &'static str,
    /// The key that the user changes.
    name: String,
    old: Option<String>,
    new: Option<String>,
    is_explicit: bool,
}

pub(super) async fn losses(
    cluster: &Cluster,
    resource: &ConfigResource,
    ops: &[AlterConfigOp],
) -> Vec<Loss> {
    let mut losses = match resource.kind {
        ConfigType::Topic => of_topic(cluster, &resource.name, ops).await,
        ConfigType::Broker => of_brokers(cluster, resource, ops).await,
        _ => Vec::new(),
    };
    for loss in &mut losses {
        loss.message = format!("{resource}: {}", loss.message);
    }
    losses
}

async fn of_topic(cluster: &Cluster, topic: &str, ops: &[AlterConfigOp]) -> Vec<Loss> {
    let mut steps = steps(ConfigType::Topic, ops);
    let mut end_of_tiering = ops.iter().find_map(end_of_tiering);
    if steps.is_empty() && end_of_tiering.is_none() {
        return Vec::new();
    }
    if let Some(settings) = cluster.topic_settings(topic).await {
        let is_tiered =
            value_of(&settings, TIERING).is_some_and(|it| it.eq_ignore_ascii_case("true"));
        end_of_tiering = end_of_tiering.filter(|_| is_tiered);
        read_topic_values(cluster, topic, &settings, &mut steps).await;
    }
    steps.retain(Step::may_keep_less);
    if (steps.is_empty() && end_of_tiering.is_none()) || !cluster.may_have_records(topic).await {
        return Vec::new();
    }
    let mut losses = Vec::new();
    for step in steps {
        losses.push(step.loss(cluster, &[topic.to_owned()]).await);
    }
    losses.extend(end_of_tiering);
    losses
}

/// The loss of an operation that disables tiered storage.
fn end_of_tiering(op: &AlterConfigOp) -> Option<Loss> {
    let kind = match op {
        AlterConfigOp::Delete(key) if key == TIERING => LossKind::Unnamed,
        AlterConfigOp::Set(key, value)
            if key == TIERING && value.trim().eq_ignore_ascii_case("false") =>
        {
            LossKind::Due
        }
        _ => return None,
    };
    let message = format!("without {TIERING}, any remote records are deleted");
    Some(Loss { message, kind, replaced: Some(format!("{TIERING}=true")) })
}

/// Completes the steps from a topic's settings, and drops those without effect.
async fn read_topic_values(
    cluster: &Cluster,
    topic: &str,
    settings: &[ConfigEntry],
    steps: &mut Vec<Step>,
) {
    let is_set = |key| settings.iter().any(|it| it.name == key && it.is_set(ConfigType::Topic));
    steps.retain(|step| step.is_explicit || is_set(step.key));
    let new_policy = steps.iter().find(|step| step.key == POLICY).map(|step| step.new.clone());
    let policy = new_policy.unwrap_or_else(|| value_of(settings, POLICY).map(str::to_owned));
    steps.retain(|step| step.applies_under(policy.as_deref()));
    let mut brokers = Vec::new();
    if steps.iter().any(|step| !step.is_explicit || !is_set(step.key)) {
        brokers = cluster.readable_broker_settings().await;
        let found = look_up(cluster.fork().topic_without_waiting(topic)).await;
        if found.is_none_or(|topic| lacks_replica(cluster, &brokers, &[topic])) {
            brokers.push(Vec::new());
        }
    }
    for step in steps {
        step.old = value_of(settings, step.key).map(str::to_owned);
        let defaults = brokers.iter().map(|broker| inherited(broker, step.key, TOPIC_SOURCE));
        if !step.is_explicit {
            step.new = defaults
                .max_by_key(|new| harm(step.key, step.old.as_ref(), new.as_ref()))
                .flatten();
        } else if !is_set(step.key) {
            let known = defaults.flatten().chain(step.old.clone());
            step.old = known.max_by_key(|old| harm(step.key, Some(old), step.new.as_ref()));
        }
    }
}

/// Whether `brokers` may lack the settings of a broker with a replica of `topics`. The values that it supplies are unknown.
fn lacks_replica(
    cluster: &Cluster,
    brokers: &[Vec<ConfigEntry>],
    topics: &[MetadataResponseTopic],
) -> bool {
    let partitions = topics.iter().flat_map(|topic| &topic.partitions);
    let mut replicas = partitions.flat_map(|partition| &partition.replica_nodes);
    brokers.len() < cluster.nodes.len() || replicas.any(|id| !cluster.nodes.contains_key(id))
}

/// Whether `ops` may add `compact` to a topic's cleanup policy.
pub(super) async fn may_begin_compaction(cluster: &Cluster, ops: &[AlterConfigOp]) -> bool {
    let steps = steps(ConfigType::Topic, ops);
    let Some(step) = steps.iter().find(|step| step.key == POLICY) else { return false };
    if let Some(policy) = &step.new {
        return policy.contains("compact");
    }
    let brokers = cluster.readable_broker_settings().await;
    let may_compact = |broker: &Vec<ConfigEntry>| {
        inherited(broker, POLICY, TOPIC_SOURCE).is_none_or(|policy| policy.contains("compact"))
    };
    brokers.is_empty() || brokers.iter().any(may_compact)
}

async fn of_brokers(
    cluster: &Cluster,
    resource: &ConfigResource,
    ops: &[AlterConfigOp],
) -> Vec<Loss> {
    let mut steps = steps(ConfigType::Broker, ops);
    if steps.is_empty() {
        return Vec::new();
    }
    let (source, ids) = match resource.name.parse() {
        Ok(id) => (BROKER_SOURCE, vec![id]),
        Err(_) => (CLUSTER_SOURCE, cluster.nodes.keys().copied().collect()),
    };
    // The permission to change these settings implies the one to read them.
    let mut brokers = cluster.broker_settings(ids).await;
    let all = look_up(cluster.fork().all_topics()).await;
    let inherits_from_files = source == CLUSTER_SOURCE && steps.iter().any(|it| !it.is_explicit);
    if inherits_from_files && lacks_replica(cluster, &brokers, all.as_deref().unwrap_or_default()) {
        brokers.push(Vec::new());
    }
    for step in &mut steps {
        let changes = brokers.iter().map(|broker| {
            let new = step.new.clone().or_else(|| inherited(broker, step.key, source));
            (inherited(broker, step.key, source - 1), new)
        });
        let worst = changes.max_by_key(|(old, new)| harm(step.key, old.as_ref(), new.as_ref()));
        if let Some((old, new)) = worst {
            (step.old, step.new) = (old, new);
        }
    }
    steps.retain(Step::may_keep_less);
    if steps.is_empty() {
        return Vec::new();
    }
    let is_complete = match &all {
        Some(all) => !cluster.may_hide_topics(&topic_names(all)).await,
        None => false,
    };
    let mut losses = Vec::new();
    for step in steps {
        let affected = step.inheriting(cluster, all.clone().unwrap_or_default()).await;
        if step.is_explicit && is_complete && !cluster.may_any_have_records(&affected).await {
            continue;
        }
        let mut loss = step.loss(cluster, &topic_names(&affected)).await;
        if !is_complete {
            loss.message.push_str("; the loss in the topics that you may not describe is unknown");
            if loss.kind == LossKind::Later {
                loss.kind = LossKind::Due;
            }
        }
        losses.push(loss);
    }
    losses
}

/// The operations on the [`KEYS`] of a topic, or on their defaults in a broker, without the current values.
fn steps(kind: ConfigType, ops: &[AlterConfigOp]) -> Vec<Step> {
    let step = |op: &AlterConfigOp| {
        let (name, new) = match op {
            AlterConfigOp::Set(name, value) => (name, Some(value.clone())),
            AlterConfigOp::Delete(name) => (name, None),
        };
        let name_of = |key| if kind == ConfigType::Broker { default_key(key) } else { Some(key) };
        let key = KEYS.into_iter().find(|key| name_of(*key) == Some(name))?;
        Some(Step { key, name: name.clone(), old: None, is_explicit: new.is_some(), new })
    };
    ops.iter().filter_map(step).collect()
}

impl Step {
    fn may_keep_less(&self) -> bool {
        harm(self.key, self.old.as_ref(), self.new.as_ref()) != Harm::None
    }

    /// Whether this setting has an effect under a cleanup policy, which may be unknown.
    fn applies_under(&self, policy: Option<&str>) -> bool {
        let needed = match self.key {
            TIME | SIZE => "delete",
            COMPACTION_LAG | TOMBSTONE_TIME => "compact",
            _ => return true,
        };
        policy.is_none_or(|policy| policy.contains(needed))
    }

    /// Returns those of `topics` to which this change of a broker's default may apply.
    async fn inheriting(
        &self,
        cluster: &Cluster,
        mut topics: Vec<MetadataResponseTopic>,
    ) -> Vec<MetadataResponseTopic> {
        topics.retain(|topic| !topic.is_internal);
        let names = topic_names(&topics);
        let mut reader = cluster.fork();
        let denied = look_up(reader.denied_topics(&names, Operation::DescribeConfigs)).await;
        if denied.is_none_or(|denied| !denied.is_empty()) {
            return topics;
        }
        let Some(entries) = look_up(reader.topic_config_entries(&names, &KEYS)).await else {
            return topics;
        };
        topics.retain(|topic| {
            let Some(own) = topic.name.as_deref().and_then(|name| entries.get(name)) else {
                return false;
            };
            let is_set = own.iter().any(|it| it.name == self.key && it.is_set(ConfigType::Topic));
            !is_set && self.applies_under(value_of(own, POLICY))
        });
        topics
    }

    /// Describes the loss in `topics`.
    async fn loss(self, cluster: &Cluster, topics: &[String]) -> Loss {
        let Self { key, name, old, new, is_explicit } = self;
        let kind = |named| if is_explicit { named } else { LossKind::Unnamed };
        let (Some(old), Some(new)) = (old, new) else {
            let message = format!(
                "the new {name} may delete existing records; finding that out needs the brokers of all replicas, \
                 DescribeConfigs on the topic, and Describe and DescribeConfigs on the cluster"
            );
            return Loss { message, kind: kind(LossKind::Due), replaced: None };
        };
        let origin = if is_explicit { "" } else { "the inherited " };
        let mut message = format!(
            "{name} would change from {old} to {origin}{new}, which can delete existing records"
        );
        let replaced = Some(format!("{name}={old}"));
        if key == TIME {
            let retention_ms = new.trim().parse().unwrap_or(i64::MAX);
            let Some(expired) = expiry::describe(cluster, topics, retention_ms).await else {
                return Loss { message, kind: kind(LossKind::Later), replaced };
            };
            message = format!("{message}: {expired}");
        }
        Loss { message, kind: kind(LossKind::Due), replaced }
    }
}

/// The value of a topic setting that a broker's sources below `source` supply.
pub(super) fn inherited(broker: &[ConfigEntry], key: &str, source: i8) -> Option<String> {
    let find = |name: &str| {
        let entry = broker.iter().find(|entry| entry.name == name)?;
        let mut synonyms = entry.synonyms.iter();
        synonyms.find(|(from, synonym, _)| *from > source && synonym == name)?.2.clone()
    };
    let in_millis = |name: &str, unit_ms: i64| {
        let count: i64 = find(name)?.trim().parse().ok()?;
        Some(count.saturating_mul(unit_ms).max(-1).to_string())
    };
    let own = find(default_key(key)?);
    if key != TIME {
        return own;
    }
    own.or_else(|| in_millis("log.retention.minutes", 60_000))
        .or_else(|| in_millis("log.retention.hours", 3_600_000))
}

/// The key of a topic setting's default in a broker.
fn default_key(key: &str) -> Option<&'static str> {
    Kind::Topic.find(key)?.synonyms.first().copied()
}

/// What a change of one value does to existing records. Brokers may have different values, and the greatest harm counts.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Harm {
    None,
    Unknown,
    NewPolicy,
    LowerLimit { new: Reverse<u64>, old: u64 },
}

fn harm(key: &str, old: Option<&String>, new: Option<&String>) -> Harm {
    let (Some(old), Some(new)) = (old, new) else { return Harm::Unknown };
    if key == POLICY {
        let is_added = |policy: &&str| new.contains(policy) && !old.contains(policy);
        return if ["compact", "delete"].iter().any(is_added) {
            Harm::NewPolicy
        } else {
            Harm::None
        };
    }
    let (old, new) = (limit(old), limit(new));
    if new < old { Harm::LowerLimit { new: Reverse(new), old } } else { Harm::None }
}

/// A negative limit is unlimited.
fn limit(text: &str) -> u64 {
    let limit = text.trim().parse::<i64>().ok().and_then(|limit| u64::try_from(limit).ok());
    limit.unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_ways_to_disable_tiering_are_losses() {
        let set = |value: &str| AlterConfigOp::Set(TIERING.to_owned(), value.to_owned());
        let ops = [AlterConfigOp::Delete(TIERING.to_owned()), set(" FALSE"), set("true")];
        let kinds = ops.map(|op| end_of_tiering(&op).map(|loss| loss.kind));
        assert_eq!(kinds, [Some(LossKind::Unnamed), Some(LossKind::Due), None]);
    }
}
