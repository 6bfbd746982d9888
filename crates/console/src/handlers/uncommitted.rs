//! Adds the lag of partitions that are assigned but have no committed offset to the coordinators' reports, which
//! cover only committed offsets. Such lag counts from the log start.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_client::failure::Outcome;
use ottla_client::member::read_assignment;
use ottla_client::{Cluster as Kafka, TopicPartition};
use ottla_protocol::messages::{ConsumerGroupDescribeRequest, DescribeGroupsRequest};
use tokio::time::timeout;

use super::Context;
use crate::reports::groups::GroupReport;
use crate::reports::positions::PartitionOffset;

/// The time limit for the coordinators, and then for the partitions' leaders.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of groups in one request.
const GROUPS_MAX: usize = 100;

/// Partitions by group id.
type Assignments = BTreeMap<String, BTreeSet<TopicPartition>>;

pub(super) async fn add(ctx: Context<'_>, groups: &mut [GroupReport]) {
    if !groups.iter().any(is_active) {
        return;
    }
    let mut found = Assignments::new();
    // After a timeout, the remaining groups are missing from `found`.
    let _ = timeout(TIMEOUT, find(ctx, groups, &mut found)).await;
    let partitions: BTreeSet<_> = found.values().flatten().collect();
    let targets = partitions.iter().map(|name| PartitionOffset {
        topic: name.topic.clone(),
        partition: name.partition,
        offset: -1,
    });
    let targets: Vec<_> = targets.collect();
    let states =
        timeout(TIMEOUT, ctx.console.cluster.positions(&targets)).await.unwrap_or_default();
    let states: BTreeMap<_, _> = partitions.into_iter().zip(states).collect();
    let image = ctx.console.cluster.broker.image();
    for group in groups.iter_mut().filter(|group| is_active(group)) {
        let Some(partitions) = found.get(&group.id) else {
            group.mark_assignment_unknown(&image);
            continue;
        };
        // An assignment can outlive its topic.
        for partition in partitions.iter().filter(|name| image.topic(&name.topic).is_some()) {
            let state = states.get(partition).copied().flatten();
            group.add_lag(
                &partition.topic,
                state.map(|log| log.high_watermark - log.log_start_offset),
            );
        }
    }
}

/// A share group commits nothing: its first fetch sets its start offset.
fn is_active(group: &GroupReport) -> bool {
    group.members > 0 && group.kind != "share"
}

/// Collects the uncommitted partitions of each group that the caller succeeds in describing.
async fn find(ctx: Context<'_>, groups: &[GroupReport], found: &mut Assignments) {
    let Ok(mut kafka) = ctx.kafka().await else { return };
    let mut batches: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for group in groups.iter().filter(|group| is_active(group)) {
        batches.entry((group.kind.as_str(), group.coordinator)).or_default().push(group);
    }
    for batch in batches.values().flat_map(|batch| batch.chunks(GROUPS_MAX)) {
        let mut assignments = describe(&mut kafka, batch).await.unwrap_or_default();
        for group in batch {
            if let Some((id, mut partitions)) = assignments.remove_entry(&group.id) {
                partitions.retain(|name| {
                    !group.has_committed(name) && ctx.may_describe_topic(&name.topic)
                });
                found.insert(id, partitions);
            }
        }
    }
}

/// The assignments of groups that have the same type and coordinator.
async fn describe(kafka: &mut Kafka, batch: &[&GroupReport]) -> Outcome<Assignments> {
    let mut assignments = Assignments::new();
    let ids = batch.iter().map(|group| group.id.as_str().into()).collect();
    match batch.first().map(|group| (group.kind.as_str(), group.coordinator)) {
        Some(("classic", node)) => {
            let request = DescribeGroupsRequest { groups: ids, ..Default::default() };
            let response = kafka.call_broker(node, &request, i16::MAX).await?;
            for group in response.groups.iter().filter(|group| group.error_code == 0) {
                let consumers =
                    group.members.iter().filter(|_| &*group.protocol_type == "consumer");
                let assigned = consumers.map(|member| read_assignment(&member.member_assignment));
                if let Ok(assigned) = assigned.collect::<Outcome<Vec<_>>>() {
                    assignments.insert(
                        group.group_id.to_string(),
                        assigned.into_iter().flatten().collect(),
                    );
                }
            }
        }
        Some(("consumer", node)) => {
            let request = ConsumerGroupDescribeRequest { group_ids: ids, ..Default::default() };
            let response = kafka.call_broker(node, &request, i16::MAX).await?;
            for group in response.groups.iter().filter(|group| group.error_code == 0) {
                let topics =
                    group.members.iter().flat_map(|member| &member.assignment.topic_partitions);
                let assigned = topics.flat_map(|topic| {
                    topic
                        .partitions
                        .iter()
                        .map(|index| TopicPartition::new(&*topic.topic_name, *index))
                });
                assignments.insert(group.group_id.to_string(), assigned.collect());
            }
        }
        _ => {
            for group in batch {
                let Ok(group) = kafka.describe_any_group(&group.id).await else { continue };
                let assigned = group.members.into_iter().flat_map(|member| member.partitions);
                assignments.insert(group.id, assigned.collect());
            }
        }
    }
    Ok(assignments)
}
