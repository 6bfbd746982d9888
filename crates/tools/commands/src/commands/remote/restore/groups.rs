//! Restores the committed offsets of groups.

use std::collections::BTreeMap;

use serde::Serialize;

use super::plan::Plan;
use super::report::{Problem, TopicReport};
use crate::client::{Cluster, TopicPartition, is_retriable};
use crate::failure::Outcome;
use crate::shared::requests::until_known;

/// The offsets in one request, which must fit into one batch of the offsets topic.
const OFFSETS_PER_REQUEST_MAX: usize = 500;

/// A group's offset in one partition.
#[derive(Debug, Serialize)]
pub(super) struct GroupOffset {
    pub(super) group: String,
    pub(super) partition: i32,
    /// The offset in the catalog.
    pub(super) original_offset: i64,
    pub(super) offset: i64,
    /// Whether the group had already committed a lower offset in this cluster, which is then `offset`.
    #[serde(rename = "kept")]
    pub(super) is_kept: bool,
}

/// Returns the catalog's offsets by group, lowered to the restored ends.
pub(super) fn plan(plan: &Plan<'_>) -> Vec<GroupOffset> {
    let mut planned = Vec::new();
    for (group, offsets) in plan.source.groups() {
        planned.extend(offsets.iter().filter_map(|(&partition, &original_offset)| {
            let offset =
                original_offset.min(plan.chains.get(usize::try_from(partition).ok()?)?.offsets.end);
            Some(GroupOffset {
                group: group.to_owned(),
                partition,
                original_offset,
                offset,
                is_kept: false,
            })
        }));
    }
    planned
}

/// Reports the groups whose members would prevent the commit.
pub(super) async fn check(cluster: &mut Cluster, report: &mut TopicReport) -> Outcome {
    // Describing an unknown group would create the offsets topic.
    for listed in cluster.list_groups().await? {
        if report.groups.iter().any(|planned| planned.group == *listed.group_id)
            && !cluster.describe_any_group(&listed.group_id).await?.members.is_empty()
        {
            report.problems.push(Problem::Other(format!(
                "topic {}: group {} has active members; stop them",
                report.topic, listed.group_id
            )));
        }
    }
    Ok(())
}

/// Commits the planned offsets, and reports the groups that fail.
pub(super) async fn commit(cluster: &mut Cluster, report: &mut TopicReport) {
    let topic = &report.topic;
    for offsets in report.groups.chunk_by_mut(|a, b| a.group == b.group) {
        let Some(group) = offsets.first().map(|first| first.group.clone()) else { continue };
        let Err(failure) = commit_group(cluster, &group, topic, offsets).await else { continue };
        report.problems.push(Problem::Other(format!(
            "topic {topic}: failed to restore the offsets of group {group}: {failure}"
        )));
        // Each further group of an unavailable coordinator would take the whole timeout.
        if is_retriable(&failure) {
            let message = format!("topic {topic}: skipped the groups that sort after {group}");
            report.problems.push(Problem::Other(message));
            return;
        }
    }
}

async fn commit_group(
    cluster: &mut Cluster,
    group: &str,
    topic: &str,
    offsets: &mut [GroupOffset],
) -> Outcome {
    let own = cluster.list_consumer_group_offsets(group).await?;
    for offsets in offsets.chunks_mut(OFFSETS_PER_REQUEST_MAX) {
        let mut missing = BTreeMap::new();
        for planned in offsets {
            let partition = TopicPartition::new(topic, planned.partition);
            // A consumer that started too early may have committed the log end, which would skip records.
            if let Some(own) = own.get(&partition).filter(|own| own.offset <= planned.offset) {
                planned.is_kept = own.offset != planned.offset;
                planned.offset = own.offset;
            } else {
                missing.insert(partition, planned.offset);
            }
        }
        if !missing.is_empty() {
            until_known(cluster, async |cluster| {
                cluster.alter_consumer_group_offsets(group, &missing).await
            })
            .await?;
        }
    }
    Ok(())
}
