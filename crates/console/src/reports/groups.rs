//! The reports of a group coordinator: group summaries and commit times.

use std::collections::BTreeMap;

use bytestring::ByteString;
use ottla_broker::Broker;
use ottla_protocol::ids::PartitionIndex;
use serde::{Deserialize, Serialize};

use crate::api::GroupSummary;

/// The maximum number of committed offsets from which one report computes lag.
const POSITIONS_MAX: usize = 1_000_000;

/// Summarizes the groups that this node coordinates.
pub(crate) fn collect(broker: &Broker) -> Vec<GroupSummary> {
    let mut groups: BTreeMap<ByteString, GroupSummary> = BTreeMap::new();
    let mut positions = Vec::new();
    // The offsets are copied shard by shard and the partitions are read afterwards, so that no lock is taken
    // while another is held.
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

/// The log start offset and high watermark of this node's replica; `None` if it has none.
fn offset_range(broker: &Broker, topic: &str, index: i32) -> Option<(i64, i64)> {
    let image = broker.image();
    let found = image.topic(topic).filter(|t| t.partition(PartitionIndex(index)).is_some())?;
    let partition = broker.partitions.get(found.id, index)?;
    let range =
        partition.with_replica(|_, offsets| (offsets.log_start.0, offsets.high_watermark.0));
    range.ok()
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
    let found = broker.groups.look(|shard| shard.committed_by(group)).into_iter().flatten();
    let commits = found.map(|commit| Commit {
        topic: commit.topic.to_string(),
        partition: commit.partition,
        at: commit.at.0,
    });
    commits.collect()
}
