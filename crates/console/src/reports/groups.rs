//! Groups at a glance.

use std::collections::BTreeMap;

use bytestring::ByteString;
use ottla_broker::Broker;
use ottla_protocol::ids::PartitionIndex;
use serde::{Deserialize, Serialize};

use crate::api::GroupSummary;

/// Most committed offsets that are looked at.
const POSITIONS_MAX: usize = 1_000_000;

/// Looks at the groups that are coordinated here.
pub(crate) fn collect(broker: &Broker) -> Vec<GroupSummary> {
    let mut groups: BTreeMap<ByteString, GroupSummary> = BTreeMap::new();
    let mut positions = Vec::new();
    // Shards are looked at one by one, and partitions afterwards: no lock is held while another one is taken.
    broker.groups.look(|shard| {
        for group in shard.summaries() {
            let summary = GroupSummary {
                id: group.id.to_string(),
                kind: group.kind.to_owned(),
                state: group.state.to_owned(),
                members: group.members,
                epoch: group.epoch,
                ..GroupSummary::default()
            };
            groups.insert(group.id, summary);
        }
        let remaining = POSITIONS_MAX - positions.len();
        let committed = shard.committed().take(remaining);
        positions.extend(committed.map(|(g, t, index, at)| (g.clone(), t.clone(), index, at)));
    });
    let mut ends: BTreeMap<(ByteString, i32), Option<(i64, i64)>> = BTreeMap::new();
    for (id, topic, index, offset) in positions {
        let Some(group) = groups.get_mut(&id) else { continue };
        let end = ends
            .entry((topic.clone(), index))
            .or_insert_with(|| offset_range(broker, &topic, index));
        let lag = end.map(|(start, end)| (end - offset.max(start)).max(0));
        group.unknown_lag_partitions += usize::from(lag.is_none());
        group.lag += lag.unwrap_or(0);
        match group.topics.get_mut(&*topic) {
            Some(of_topic) => *of_topic += lag.unwrap_or(0),
            None => {
                group.topics.insert(topic.to_string(), lag.unwrap_or(0));
            }
        }
    }
    groups.into_values().collect()
}

/// Where a partition that is here begins and ends for consumers.
fn offset_range(broker: &Broker, topic: &str, index: i32) -> Option<(i64, i64)> {
    let image = broker.image();
    let found = image.topic(topic).filter(|t| t.partition(PartitionIndex(index)).is_some())?;
    let partition = broker.partitions.get(found.id, index)?;
    let range =
        partition.with_replica(|_, offsets| (offsets.log_start.0, offsets.high_watermark.0));
    range.ok()
}

/// When a group committed an offset.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Commit {
    pub(crate) topic: String,
    pub(crate) partition: i32,
    /// Milliseconds since 1970.
    pub(crate) at: i64,
}

/// Looks at the offsets of a group that is coordinated here.
pub(crate) fn commits(broker: &Broker, group: &str) -> Vec<Commit> {
    let found = broker.groups.look(|shard| shard.committed_by(group)).into_iter().flatten();
    let commits = found.map(|commit| Commit {
        topic: commit.topic.to_string(),
        partition: commit.partition,
        at: commit.at.0,
    });
    commits.collect()
}
