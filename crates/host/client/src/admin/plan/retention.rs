//! Finds the changes of settings that let the brokers delete records that they keep now.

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
/// The topic settings that decide which records stay. A broker's default has the prefix `log.`.
const KEYS: [&str; 3] = [TIME, SIZE, POLICY];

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
    let mut steps = steps("", ops);
    let mut end_of_tiering = ops.iter().find_map(end_of_tiering);
    if steps.is_empty() && end_of_tiering.is_none() {
        return Vec::new();
    }
    if let Some(settings) = cluster.topic_settings(topic).await {
        let is_tiered =
            value_of(&settings, TIERING).is_some_and(|it| it.eq_ignore_ascii_case("true"));
        end_of_tiering = end_of_tiering.filter(|_| is_tiered);
        read_topic_values(cluster, &settings, &mut steps).await;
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
async fn read_topic_values(cluster: &Cluster, settings: &[ConfigEntry], steps: &mut Vec<Step>) {
    let is_set = |key| settings.iter().any(|it| it.name == key && it.is_set(ConfigType::Topic));
    steps.retain(|step| step.is_explicit || is_set(step.key));
    let keeps_policy = steps.iter().all(|step| step.key != POLICY);
    if keeps_policy && value_of(settings, POLICY).is_some_and(|it| !it.contains("delete")) {
        steps.clear();
    }
    let mut broker = Vec::new();
    if steps.iter().any(|step| !step.is_explicit) {
        let ids = cluster.nodes.keys().copied().collect();
        broker = cluster.broker_settings(ids).await.unwrap_or_default();
    }
    for step in steps {
        step.old = value_of(settings, step.key).map(str::to_owned);
        if !step.is_explicit {
            step.new = inherited(&broker, step.key, TOPIC_SOURCE);
        }
    }
}

async fn of_brokers(
    cluster: &Cluster,
    resource: &ConfigResource,
    ops: &[AlterConfigOp],
) -> Vec<Loss> {
    let mut steps = steps("log.", ops);
    if steps.is_empty() {
        return Vec::new();
    }
    let (source, brokers) = match resource.name.parse() {
        Ok(id) => (BROKER_SOURCE, vec![id]),
        Err(_) => (CLUSTER_SOURCE, cluster.nodes.keys().copied().collect()),
    };
    let settings = cluster.broker_settings(brokers).await.unwrap_or_default();
    for step in &mut steps {
        step.old = inherited(&settings, step.key, source - 1);
        if !step.is_explicit {
            step.new = inherited(&settings, step.key, source);
        }
    }
    steps.retain(Step::may_keep_less);
    if steps.is_empty() {
        return Vec::new();
    }
    let all = look_up(cluster.fork().all_topics()).await;
    let mut losses = Vec::new();
    for step in steps {
        let affected = step.inheriting(cluster, all.clone().unwrap_or_default()).await;
        // ACLs may hide topics, so an inherited value needs consent even if the visible ones are empty.
        if !step.is_explicit || all.is_none() || cluster.may_any_have_records(&affected).await {
            losses.push(step.loss(cluster, &topic_names(&affected)).await);
        }
    }
    losses
}

/// The operations on the [`KEYS`] with this prefix, without the current values.
fn steps(prefix: &str, ops: &[AlterConfigOp]) -> Vec<Step> {
    let step = |op: &AlterConfigOp| {
        let (name, new) = match op {
            AlterConfigOp::Set(name, value) => (name, Some(value.clone())),
            AlterConfigOp::Delete(name) => (name, None),
        };
        let key = KEYS.into_iter().find(|key| name.strip_prefix(prefix) == Some(*key))?;
        Some(Step { key, name: name.clone(), old: None, is_explicit: new.is_some(), new })
    };
    ops.iter().filter_map(step).collect()
}

impl Step {
    fn may_keep_less(&self) -> bool {
        let (Some(old), Some(new)) = (&self.old, &self.new) else { return true };
        if self.key == POLICY {
            return ["compact", "delete"].iter().any(|it| new.contains(it) && !old.contains(it));
        }
        limit(new) < limit(old)
    }

    /// Returns those of `topics` to which this change of a broker's default may apply. An equal override looks inherited.
    async fn inheriting(
        &self,
        cluster: &Cluster,
        mut topics: Vec<MetadataResponseTopic>,
    ) -> Vec<MetadataResponseTopic> {
        topics.retain(|topic| !topic.is_internal);
        let names = topic_names(&topics);
        let mut reader = cluster.fork();
        let denied = look_up(reader.denied_topics(&names, Operation::DescribeConfigs)).await;
        if self.old.is_none() || denied.is_none_or(|denied| !denied.is_empty()) {
            return topics;
        }
        let Some(values) = look_up(reader.topic_config_values(&names, &KEYS)).await else {
            return topics;
        };
        topics.retain(|topic| {
            let Some(own) = topic.name.as_deref().and_then(|name| values.get(name)) else {
                return false;
            };
            let applies =
                self.key == POLICY || own.get(POLICY).is_none_or(|it| it.contains("delete"));
            applies && own.get(self.key) == self.old.as_ref()
        });
        topics
    }

    /// Describes the loss in `topics`.
    async fn loss(self, cluster: &Cluster, topics: &[String]) -> Loss {
        let Self { key, name, old, new, is_explicit } = self;
        let kind = |named| if is_explicit { named } else { LossKind::Unnamed };
        let (Some(old), Some(new)) = (old, new) else {
            let message = format!(
                "the new {name} may delete existing records; finding that out needs a running broker, and \
                 DescribeConfigs on the topic and the cluster"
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
    let own = find(Kind::Topic.find(key)?.synonyms.first()?);
    if key != TIME {
        return own;
    }
    own.or_else(|| in_millis("log.retention.minutes", 60_000))
        .or_else(|| in_millis("log.retention.hours", 3_600_000))
}

/// A negative limit is unlimited.
fn limit(text: &str) -> u64 {
    text.trim().parse().unwrap_or(u64::MAX)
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
