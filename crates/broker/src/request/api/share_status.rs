//! Responds to a DescribeShareGroupOffsets request with the tagged field [`WAITING_RECORDS`]. Only a partition's
//! leader knows which records are acquired, wait for the retry backoff, or have failed.

use ottla_coordinator::ShareKey;
use ottla_protocol::codec::UnknownTaggedFields;
use ottla_protocol::ids::{Monotonic, PartitionIndex};
use ottla_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use ottla_protocol::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup, DescribeShareGroupOffsetsResponsePartition,
    DescribeShareGroupOffsetsResponseTopic,
};
use ottla_protocol::private_tags::{
    QUEUE_STATUS, WAITING_RECORDS, add_numbers, numbers, with_numbers,
};
use ottla_security::Resource;

use super::Operation;
use crate::request::context::Context;
use crate::share::PartitionStatus;

pub(super) fn is_requested(group: &DescribeShareGroupOffsetsRequestGroup) -> bool {
    numbers::<0>(&group.unknown_tagged_fields, WAITING_RECORDS).is_some()
}

/// Omits the partitions that do not exist, and the topics that the user may not describe.
pub(super) fn describe(
    ctx: &Context<'_>,
    group: DescribeShareGroupOffsetsRequestGroup,
) -> DescribeShareGroupOffsetsResponseGroup {
    let mut response = DescribeShareGroupOffsetsResponseGroup {
        group_id: group.group_id.clone(),
        unknown_tagged_fields: with_numbers(WAITING_RECORDS, &[]),
        ..Default::default()
    };
    add_numbers(&mut response.unknown_tagged_fields, QUEUE_STATUS, &[]);
    if let Err(error) = ctx.check(Operation::Describe, Resource::Group(&group.group_id)) {
        response.error_code = error.code();
        return response;
    }
    let mut topics = group.topics.unwrap_or_default();
    super::dedup_by_key(&mut topics, |topic| topic.topic_name.clone());
    for requested in topics {
        let topic_name = requested.topic_name;
        let is_visible = ctx.authorize_quietly(Operation::Describe, Resource::Topic(&topic_name));
        let Some(topic) = ctx.image.topic(&topic_name).filter(|_| is_visible) else { continue };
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
        let due_ms = millis(now, waiting.next_due);
        let values = [waiting.count, waiting.first_offset, due_ms, waiting.holds_window.into()];
        add_numbers(&mut fields, WAITING_RECORDS, &values);
    }
    let counts = status.failures.counts;
    let values = [
        status.unfinished.map_or(0, |records| records.acquired),
        status.unfinished.map_or(0, |records| records.archiving),
        status.unfinished.map_or(-1, |records| records.undelivered_start),
        counts.expired_locks.cast_signed(),
        status.failures.last_lock_expiry.map_or(-1, |expiry| millis(expiry, now)),
        counts.dead_letters.cast_signed(),
        counts.discarded.cast_signed(),
    ];
    add_numbers(&mut fields, QUEUE_STATUS, &values);
    fields
}
