//! Responds to a DescribeShareGroupOffsets request with the tagged field [`WaitingRecords`]. Only a partition's
//! leader knows which records are acquired, wait for the retry backoff, or have failed.

use ottla_coordinator::ShareKey;
use ottla_protocol::codec::UnknownTaggedFields;
use ottla_protocol::ids::{Monotonic, PartitionIndex};
use ottla_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use ottla_protocol::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup, DescribeShareGroupOffsetsResponsePartition,
    DescribeShareGroupOffsetsResponseTopic,
};
use ottla_protocol::private_tags::{PrivateField, QueueStatus, WaitingRecords};
use ottla_security::Resource;

use super::Operation;
use crate::request::context::Context;
use crate::share::PartitionStatus;

pub(super) fn is_requested(group: &DescribeShareGroupOffsetsRequestGroup) -> bool {
    WaitingRecords::is_in(&group.unknown_tagged_fields)
}

/// Omits the partitions that do not exist, and the topics that the user may not describe.
pub(super) fn describe(
    ctx: &Context<'_>,
    group: DescribeShareGroupOffsetsRequestGroup,
) -> DescribeShareGroupOffsetsResponseGroup {
    let mut response = DescribeShareGroupOffsetsResponseGroup {
        group_id: group.group_id.clone(),
        ..Default::default()
    };
    WaitingRecords::attach_empty(&mut response.unknown_tagged_fields);
    QueueStatus::attach_empty(&mut response.unknown_tagged_fields);
    if let Err(error) = ctx.check(Operation::Describe, Resource::Group(&group.group_id)) {
        response.error_code = error.code();
        return response;
    }
    let mut topics = group.topics.unwrap_or_default();
    super::dedup_by_key(&mut topics, |topic| topic.topic_name.clone());
    for requested in topics {
        let topic_name = requested.topic_name;
        let is_visible = ctx.authorize_quietly(Operation::Describe, Resource::Topic(&topic_name));
        if !is_visible {
            continue;
        }
        let Some(topic) = ctx.image.topic(&topic_name) else { continue };
        let mut indexes = requested.partitions;
        indexes.sort_unstable();
        indexes.dedup();
        indexes.retain(|index| topic.partition(PartitionIndex(*index)).is_some());
        let partitions = indexes.into_iter().map(|partition| {
            let key = ShareKey { group: group.group_id.clone(), topic_id: topic.id, partition };
            let now = ctx.now.monotonic;
            DescribeShareGroupOffsetsResponsePartition {
                partition_index: partition,
                start_offset: -1,
                unknown_tagged_fields: fields(&ctx.shares.status(&key, now), now),
                ..Default::default()
            }
        });
        let partitions = partitions.collect();
        response.topics.push(DescribeShareGroupOffsetsResponseTopic {
            topic_name,
            partitions,
            ..Default::default()
        });
    }
    response
}

fn fields(status: &PartitionStatus, now: Monotonic) -> UnknownTaggedFields {
    let millis = |from: Monotonic, to: Monotonic| {
        i64::try_from(to.since(from).as_millis()).unwrap_or(i64::MAX)
    };
    let mut fields = UnknownTaggedFields::default();
    if let Some(waiting) = status.waiting {
        let records = WaitingRecords {
            count: waiting.count,
            first_offset: waiting.first_offset,
            due_ms: millis(now, waiting.next_due),
            holds_window: waiting.holds_window,
        };
        records.attach(&mut fields);
    }
    let counts = status.failures.counts;
    let queue = QueueStatus {
        in_flight: status.unfinished.map_or(0, |records| records.acquired),
        unwritten_dead_letters: status.unfinished.map_or(0, |records| records.archiving),
        undelivered_start: status.unfinished.map(|records| records.undelivered_start),
        expired_locks: counts.expired_locks.cast_signed(),
        last_expiry_ms: status.failures.last_lock_expiry.map(|expiry| millis(expiry, now)),
        dead_letters: counts.dead_letters.cast_signed(),
        discarded: counts.discarded.cast_signed(),
    };
    queue.attach(&mut fields);
    fields
}
