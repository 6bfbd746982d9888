//! The reports of a group coordinator: group summaries and commit times.

use std::collections::BTreeMap;
use std::ops::Deref;

use ottla_broker::Broker;
use serde::{Deserialize, Serialize};

use super::Host;
use crate::api::GroupSummary;
use crate::lag::{Detail, GroupLag, LagCache};

/// A group's summary, with the topics in which its lag is unknown.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct GroupReport {
    #[serde(flatten)]
    pub(crate) summary: GroupSummary,
    /// The number of partitions with unknown lag, by topic. Older releases report only their total.
    #[serde(default)]
    unknown_by_topic: BTreeMap<String, usize>,
}

impl GroupReport {
    fn new(group: &GroupLag, uncommitted: Option<&GroupLag>) -> Self {
        let mut summary = GroupSummary {
            id: group.summary.id.to_string(),
            kind: group.summary.kind.to_owned(),
            state: group.summary.state.to_owned(),
            members: group.summary.members,
            epoch: group.summary.epoch,
            ..GroupSummary::default()
        };
        let mut unknown_by_topic = BTreeMap::new();
        for (topic, partitions) in uncommitted.into_iter().chain([group]).flat_map(|it| &it.topics)
        {
            let lag: i64 = partitions.iter().filter_map(|partition| partition.lag).sum();
            let unknown = partitions.iter().filter(|partition| partition.lag.is_none()).count();
            summary.lag += lag;
            summary.unknown_lag_partitions += unknown;
            *summary.topics.entry(topic.to_string()).or_default() += lag;
            if unknown > 0 {
                *unknown_by_topic.entry(topic.to_string()).or_default() += unknown;
            }
        }
        Self { summary, unknown_by_topic }
    }

    /// The number of partitions of `topic` whose lag is unknown; an upper bound if the coordinator runs an
    /// older release.
    pub(crate) fn unknown_in(&self, topic: &str) -> usize {
        if self.unknown_by_topic.is_empty() {
            self.unknown_lag_partitions
        } else {
            self.unknown_by_topic.get(topic).copied().unwrap_or(0)
        }
    }

    /// Removes the topics that are not visible, with their share of the known and the unknown lag.
    pub(crate) fn retain_topics(&mut self, is_visible: impl Fn(&str) -> bool) {
        for (topic, lag) in self.summary.topics.extract_if(.., |topic, _| !is_visible(topic)) {
            let unknown = self.unknown_by_topic.remove(&topic).unwrap_or(0);
            self.summary.lag -= lag;
            self.summary.unknown_lag_partitions =
                self.summary.unknown_lag_partitions.saturating_sub(unknown);
        }
    }
}

impl Deref for GroupReport {
    type Target = GroupSummary;

    fn deref(&self) -> &GroupSummary {
        &self.summary
    }
}

/// Summarizes the groups that this node coordinates. Blocks until the partitions' leaders have responded, or
/// for a few seconds.
pub(crate) fn collect(broker: &Broker, host: &dyn Host) -> Vec<GroupReport> {
    let unshared = LagCache::default();
    let lags = host.lag_cache().unwrap_or(&unshared).measure(broker, Detail::Records);
    let uncommitted: BTreeMap<_, _> =
        lags.uncommitted.iter().map(|group| (&*group.summary.id, group)).collect();
    let report =
        |group: &GroupLag| GroupReport::new(group, uncommitted.get(&*group.summary.id).copied());
    lags.groups.iter().map(report).collect()
}

/// The time of a group's latest offset commit for a partition.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Commit {
    pub(crate) topic: String,
    pub(crate) partition: i32,
    /// Milliseconds since the Unix epoch.
    pub(crate) at: i64,
}

/// The commit times of a group; empty unless this node coordinates it.
pub(crate) fn commits(broker: &Broker, group: &str) -> Vec<Commit> {
    let found = broker
        .group_coordinator()
        .inspect_unless(|partition| broker.is_paused(partition), |shard| shard.committed_by(group));
    let commits = found.into_iter().flatten().map(|commit| Commit {
        topic: commit.topic.to_string(),
        partition: commit.partition,
        at: commit.at.0,
    });
    commits.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hidden_topics_take_their_unknown_lag_with_them() {
        let json = r#"{"id": "g", "lag": 7, "unknown": 3, "topics": {"a": 2, "b": 5},
                       "unknown_by_topic": {"b": 3}}"#;
        let mut group: GroupReport = serde_json::from_str(json).unwrap();
        assert_eq!((group.unknown_in("a"), group.unknown_in("b")), (0, 3));
        group.retain_topics(|topic| topic == "a");
        assert_eq!((group.lag, group.unknown_lag_partitions, group.unknown_in("a")), (2, 0, 0));
    }

    #[test]
    fn unknown_lag_from_an_older_release_marks_every_topic() {
        let json = r#"{"id": "g", "lag": 7, "unknown": 3, "topics": {"a": 2, "b": 5}}"#;
        let group: GroupReport = serde_json::from_str(json).unwrap();
        assert_eq!((group.unknown_in("a"), group.unknown_in("b")), (3, 3));
    }
}
