//! Mirror topics: their origin, the settings that follow the source, and the conditional changes to them.

use std::collections::BTreeMap;

use ottla_client::Cluster;
use ottla_client::failure::{Failure, Outcome, check, failed};
use ottla_metadata::SuspendedRetention;
use ottla_protocol::Uuid;
use ottla_protocol::messages::describe_configs_request::DescribeConfigsResource;
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use ottla_protocol::messages::{DescribeConfigsRequest, IncrementalAlterConfigsRequest};
use ottla_protocol::mirror::{MirrorCondition, MirrorState, SOURCE_KEY, STATE_KEY, WRONG_STATE};

use crate::checkpoint::{Cause, Stop};
use crate::layout::{Layout, TopicLayout};

/// The settings that decide what a topic retains and, after a promotion, what it accepts.
const FOLLOWED: [&str; 14] = [
    "cleanup.policy",
    "compression.type",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
    "min.cleanable.dirty.ratio",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
    "segment.bytes",
    "segment.ms",
];
/// The followed settings with which a lower number removes records sooner. A negative one is unlimited.
const RETENTION_LIMITS: [&str; 8] = [
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "min.cleanable.dirty.ratio",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
    "segment.bytes",
    "segment.ms",
];
/// The minimum since Kafka 4.0. Earlier releases allow smaller segments.
const SEGMENT_BYTES_MIN: i64 = 1 << 20;
/// Stands for a time without a limit: 292 years. Kafka adds such a setting to the current time, which the largest
/// value would overflow.
const UNLIMITED_MS: i64 = i64::MAX / 1_000_000;
/// A controller accepts 10,000 metadata records per request, and each setting is one.
const TOPICS_PER_REQUEST: usize = 500;
const TOPIC_RESOURCE: i8 = 2;
/// Kafka Streams deletes the records of these topics once it has processed them.
const PURGED_SUFFIXES: [&str; 3] =
    ["-repartition", "-subscription-registration-topic", "-subscription-response-topic"];
const PURGED_INFIX: &str = "-FK-JOIN-SUBSCRIPTION-RE";

/// A topic's effective values of the followed settings and of the mirror's own.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Settings(BTreeMap<&'static str, String>);

/// New values of settings; `None` deletes one.
pub(crate) type Changes = Vec<(&'static str, Option<String>)>;

/// The source of a mirror topic, as `CLUSTER_ID/TOPIC_ID`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Origin(pub(crate) String);

impl Origin {
    pub(crate) fn new(source: &Layout, topic: &TopicLayout) -> Self {
        Self(format!("{}/{}", source.cluster_id, topic.id))
    }

    pub(crate) fn cluster_id(&self) -> &str {
        self.0.rsplit_once('/').unwrap_or_default().0
    }

    /// Whether a forced promotion has failed to record the origin, or the source had no topic ids.
    pub(crate) fn is_unknown(&self) -> bool {
        self.0.is_empty() || self.0.ends_with(&format!("/{}", Uuid::ZERO))
    }

    /// Fails unless the source's topic of this name is the mirrored one.
    pub(crate) fn check(&self, source: &Layout, name: &str) -> Outcome {
        let found = self.find(source, name).map(drop);
        found.map_err(|stop| failed(format_args!("topic {name}: {}", stop.explain(name))))
    }

    /// Returns the source's topic of this name, if it is the mirrored one.
    pub(crate) fn find<'a>(&self, source: &'a Layout, name: &str) -> Result<&'a TopicLayout, Stop> {
        let (cluster_id, topic_id) = self.0.rsplit_once('/').unwrap_or_default();
        if cluster_id != source.cluster_id {
            return Err(Cause::OtherCluster.with(format!(
                "the topic mirrors cluster {cluster_id}, but the source is cluster {}",
                source.cluster_id
            )));
        }
        let topic = source.topics.get(name).ok_or_else(|| {
            let deleted = "the source has no such topic, or its ACLs now hide it";
            Cause::TopicDeleted.with(source.errors.get(name).map_or(deleted, String::as_str))
        })?;
        // A topic gets its first id when its cluster is upgraded.
        if !topic_id.parse().is_ok_and(|id: Uuid| id == topic.id || id.is_zero()) {
            return Err(Cause::TopicRecreated.with(format!(
                "the source has recreated the topic: its id was {topic_id}, and is now {}",
                topic.id
            )));
        }
        Ok(topic)
    }
}

impl Settings {
    /// The state and origin, if this is a mirror topic.
    pub(crate) fn mirror(&self) -> Option<(MirrorState, Origin)> {
        Some((MirrorState::parse(self.0.get(STATE_KEY)?)?, Origin(self.0.get(SOURCE_KEY)?.clone())))
    }

    /// How long compaction keeps a tombstone; `None` if the topic is not compacted.
    pub(crate) fn tombstone_retention_ms(&self) -> Option<i64> {
        self.0.get("cleanup.policy").filter(|policy| policy.contains("compact"))?;
        Some(self.0.get("delete.retention.ms").and_then(|ms| ms.parse().ok()).unwrap_or(86_400_000))
    }

    /// The age at which retention deletes a segment; `None` if there is no such limit.
    pub(crate) fn retention_ms(&self) -> Option<i64> {
        self.retention_limit("retention.ms")
    }

    /// The size above which retention deletes segments; `None` if there is no such limit.
    pub(crate) fn retention_bytes(&self) -> Option<u64> {
        self.retention_limit("retention.bytes").map(i64::unsigned_abs)
    }

    fn retention_limit(&self, key: &str) -> Option<i64> {
        self.0.get("cleanup.policy").filter(|policy| policy.contains("delete"))?;
        self.0.get(key)?.parse().ok().filter(|limit| *limit >= 0)
    }

    /// These settings with the changes that make them follow the source's.
    pub(crate) fn following(&self, source: &Self) -> Self {
        let changes =
            self.changes_for(source).into_iter().filter_map(|(key, value)| Some((key, value?)));
        Self(self.0.clone().into_iter().chain(changes).collect())
    }

    /// The changes that make these settings follow the source's.
    pub(crate) fn changes_for(&self, source: &Self) -> Changes {
        let change = |key: &'static str| {
            let value = source.0.get(key)?.clone();
            (self.0.get(key) != Some(&value)).then_some((key, Some(value)))
        };
        FOLLOWED.into_iter().filter_map(change).collect()
    }

    /// Whether a new value of a setting can make retention or compaction remove a record sooner.
    pub(crate) fn would_retain_less(&self, key: &str, value: &str) -> bool {
        let current = self.0.get(key).map_or("", String::as_str);
        if key == "cleanup.policy" {
            return value.split(',').any(|policy| !current.contains(policy.trim()));
        }
        if !RETENTION_LIMITS.contains(&key) {
            return false;
        }
        let limit = |text: &str| {
            let number: f64 = text.trim().parse().ok()?;
            Some(if number < 0.0 { f64::INFINITY } else { number })
        };
        match (limit(value), limit(current)) {
            (Some(value), Some(current)) => value < current,
            _ => true,
        }
    }
}

/// Converts a value that another broker accepts to the nearest one that Ottla does, if its meaning is clear.
fn adapt(key: &str, value: &str) -> String {
    const SIZE_MAX: i64 = i32::MAX as i64;
    let number = match (key, value.trim().parse::<i64>()) {
        ("compression.type", _) if value.eq_ignore_ascii_case("none") => {
            return "uncompressed".to_owned();
        }
        ("cleanup.policy" | "compression.type", _) => return value.to_ascii_lowercase(),
        ("segment.bytes", Ok(bytes @ 1..)) => bytes.clamp(SEGMENT_BYTES_MIN, SIZE_MAX),
        ("max.message.bytes", Ok(bytes)) => bytes.min(SIZE_MAX),
        ("retention.ms", Ok(ms)) => ms.max(-1),
        (
            "delete.retention.ms"
            | "max.compaction.lag.ms"
            | "message.timestamp.after.max.ms"
            | "message.timestamp.before.max.ms"
            | "segment.ms",
            Ok(..0),
        ) => UNLIMITED_MS,
        _ => return value.to_owned(),
    };
    number.to_string()
}

/// The remedy if the destination's error names a setting that follows the source.
pub(crate) fn remedy_for_setting(failure: &Failure) -> Option<String> {
    let Failure::Refused(error) = failure else { return None };
    let key = followed_setting_in(error.message.as_deref()?)?;
    Some(format!("the value comes from the source, so set {key} for that topic there"))
}

/// Returns the followed setting that a broker's error message names. The response has no field for the setting.
fn followed_setting_in(error_message: &str) -> Option<&'static str> {
    FOLLOWED.into_iter().find(|key| error_message.contains(key))
}

pub(crate) fn is_purged_by_streams(topic: &str) -> bool {
    PURGED_SUFFIXES.iter().any(|suffix| topic.ends_with(suffix)) || topic.contains(PURGED_INFIX)
}

/// Describes topics at one broker, or at any.
pub(crate) async fn describe<'a>(
    cluster: &mut Cluster,
    broker: Option<i32>,
    names: impl IntoIterator<Item = &'a String>,
) -> Outcome<BTreeMap<String, Outcome<Settings>>> {
    let keys = || FOLLOWED.into_iter().chain([STATE_KEY, SOURCE_KEY]);
    let resource = |name: &&String| DescribeConfigsResource {
        resource_type: TOPIC_RESOURCE,
        resource_name: name.as_str().into(),
        configuration_keys: Some(keys().map(ottla_protocol::ByteString::from_static).collect()),
        ..Default::default()
    };
    let mut found = BTreeMap::new();
    for names in Vec::from_iter(names).chunks(TOPICS_PER_REQUEST) {
        let request = DescribeConfigsRequest {
            resources: names.iter().map(resource).collect(),
            ..Default::default()
        };
        let response = match broker {
            Some(id) => cluster.call_broker(id, &request, i16::MAX).await?,
            None => cluster.call_any(&request).await?,
        };
        for result in response.results {
            let values = result.configs.iter().filter_map(|config| {
                let key = keys().find(|key| **key == *config.name)?;
                Some((key, adapt(key, config.value.as_deref()?)))
            });
            let what =
                format_args!("failed to describe the settings of topic {}", result.resource_name);
            let checked = check(what, result.error_code, result.error_message.as_deref());
            found.insert(
                result.resource_name.to_string(),
                checked.map(|()| Settings(values.collect())),
            );
        }
    }
    Ok(found)
}

/// Describes each topic at the leader of its first partition, or else at any broker. The brokers' defaults can differ.
pub(crate) async fn describe_at_leaders(
    cluster: &mut Cluster,
    layout: &Layout,
) -> Outcome<BTreeMap<String, Outcome<Settings>>> {
    let mut by_leader = BTreeMap::<_, Vec<_>>::new();
    let mut found = BTreeMap::new();
    for (name, topic) in &layout.topics {
        by_leader.entry(topic.leaders.get(&0).map(|leader| leader.id)).or_default().push(name);
    }
    for (leader, names) in by_leader {
        found.extend(match describe(cluster, leader, names.clone()).await {
            Ok(described) => described,
            Err(first) => describe(cluster, None, names).await.map_err(|_| first)?,
        });
    }
    resolve_suspensions(cluster, found.values_mut().flatten().collect()).await;
    Ok(found)
}

/// Makes each suspended retention that is inherited name this cluster's default, because the destination would resume
/// its own. If the default is unknown, the copy keeps all records.
async fn resolve_suspensions(cluster: &Cluster, topics: Vec<&mut Settings>) {
    const KEY: &str = SuspendedRetention::KEY;
    let values = topics.into_iter().filter_map(|settings| settings.0.get_mut(KEY));
    let inherited: Vec<_> = values
        .filter(|value| SuspendedRetention::parse(value) == Some(SuspendedRetention::Inherited))
        .collect();
    if inherited.is_empty() {
        return;
    }
    let resolved = cluster.suspended_default_retention().await;
    for value in inherited {
        *value = adapt(KEY, &resolved);
    }
}

/// Changes the settings of each topic that meets its condition. Returns the other rejections.
pub(crate) async fn alter(
    cluster: &mut Cluster,
    topics: &[(&str, MirrorCondition, Changes)],
    validate_only: bool,
) -> Outcome<Vec<Failure>> {
    let config = |(name, value): &(&str, Option<String>)| AlterableConfig {
        name: (*name).into(),
        config_operation: i8::from(value.is_none()), // SET is 0, and DELETE is 1.
        value: value.as_deref().map(Into::into),
        ..Default::default()
    };
    let mut failures = Vec::new();
    for topics in topics.chunks(TOPICS_PER_REQUEST) {
        let resources = topics.iter().map(|(name, condition, changes)| AlterConfigsResource {
            resource_type: TOPIC_RESOURCE,
            resource_name: (*name).into(),
            configs: changes.iter().map(config).collect(),
            unknown_tagged_fields: condition.fields(),
        });
        let request = IncrementalAlterConfigsRequest {
            resources: resources.collect(),
            validate_only,
            ..Default::default()
        };
        let response = cluster.call_controller(&request, i16::MAX).await?;
        for result in response.responses.iter().filter(|it| it.error_code != WRONG_STATE.code()) {
            let what =
                format_args!("failed to change the destination's topic {}", result.resource_name);
            if let Err(failure) = check(what, result.error_code, result.error_message.as_deref()) {
                let remedy = remedy_for_setting(&failure);
                failures.push(match remedy {
                    Some(remedy) => failed(format_args!("{failure}; {remedy}")),
                    None => failure,
                });
            }
        }
    }
    Ok(failures)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lower_limit_or_a_further_policy_retains_less() {
        for (key, current, value, retains_less) in [
            ("retention.ms", "100", "99", true),
            ("retention.ms", "100", "101", false),
            ("retention.ms", "-1", "9223372036854775807", true),
            ("retention.bytes", "100", "-1", false),
            ("min.cleanable.dirty.ratio", "0.5", "0.01", true),
            ("cleanup.policy", "delete", "compact", true),
            ("cleanup.policy", "compact", "compact, delete", true),
            ("cleanup.policy", "compact,delete", "compact", false),
            ("cleanup.policy", "delete", "", false),
            ("max.message.bytes", "100", "99", false),
        ] {
            let settings = Settings([(key, current.to_owned())].into());
            assert_eq!(settings.would_retain_less(key, value), retains_less, "{key}={value}");
        }
    }

    #[test]
    fn a_setting_is_adapted_only_if_its_meaning_is_clear() {
        for (key, value, adapted) in [
            ("delete.retention.ms", "-1", "9223372036854"),
            ("delete.retention.ms", "0", "0"),
            ("segment.ms", "-1", "9223372036854"),
            ("retention.ms", "-1", "-1"),
            ("retention.ms", "-5", "-1"),
            ("segment.bytes", "14", "1048576"),
            ("segment.bytes", "4294967296", "2147483647"),
            ("segment.bytes", "-1", "-1"),
            ("compression.type", "none", "uncompressed"),
            ("cleanup.policy", "Compact", "compact"),
            ("min.cleanable.dirty.ratio", "-1", "-1"),
            ("message.timestamp.type", "CreateTime", "CreateTime"),
        ] {
            assert_eq!(adapt(key, value), adapted, "{key}={value}");
        }
    }

    #[test]
    fn only_a_followed_setting_is_found_in_an_error_message() {
        for (message, expected) in [
            ("Invalid value 0 for configuration segment.ms", Some("segment.ms")),
            ("Invalid value x for configuration delete.retention.ms", Some("delete.retention.ms")),
            ("Invalid value 0 for configuration min.insync.replicas", None),
        ] {
            assert_eq!(followed_setting_in(message), expected, "{message}");
        }
    }
}
