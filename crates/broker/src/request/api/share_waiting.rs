//! Responds to a DescribeShareGroupOffsets request with the tagged field [`WAITING_RECORDS`]. Only a partition's
//! leader knows which records wait for the retry backoff.

use ottla_coordinator::{ShareKey, WaitingRecords};
use ottla_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use ottla_protocol::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup, DescribeShareGroupOffsetsResponsePartition,
    DescribeShareGroupOffsetsResponseTopic,
};
use ottla_protocol::private_tags::{WAITING_RECORDS, numbers, with_numbers};
use ottla_security::Resource;

use super::Operation;
use crate::request::context::Context;

pub(super) fn is_requested(group: &DescribeShareGroupOffsetsRequestGroup) -> bool {
    numbers::<0>(&group.unknown_tagged_fields, WAITING_RECORDS).is_some()
}

/// Lists those of the requested partitions in which records wait. Omits the topics that the user may not describe.
pub(super) fn describe(
    ctx: &Context<'_>,
    group: DescribeShareGroupOffsetsRequestGroup,
) -> DescribeShareGroupOffsetsResponseGroup {
    let mut response = DescribeShareGroupOffsetsResponseGroup {
        group_id: group.group_id.clone(),
        unknown_tagged_fields: with_numbers(WAITING_RECORDS, &[]),
        ..Default::default()
    };
    if let Err(error) = ctx.check(Operation::Describe, Resource::Group(&group.group_id)) {
        response.error_code = error.code();
        return response;
    }
    for requested in group.topics.into_iter().flatten() {
        let topic_name = requested.topic_name;
        let is_visible = ctx.authorize_quietly(Operation::Describe, Resource::Topic(&topic_name));
        let Some(topic) = ctx.image.topic(&topic_name).filter(|_| is_visible) else { continue };
        let partitions = requested.partitions.into_iter().filter_map(|partition| {
            let key = ShareKey { group: group.group_id.clone(), topic_id: topic.id, partition };
            let waiting = ctx.shares.get(&key)?.waiting_records(ctx.now.monotonic)?;
            Some(entry(ctx, partition, waiting))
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

fn entry(
    ctx: &Context<'_>,
    partition_index: i32,
    waiting: WaitingRecords,
) -> DescribeShareGroupOffsetsResponsePartition {
    let due_ms =
        i64::try_from(waiting.next_due.since(ctx.now.monotonic).as_millis()).unwrap_or(i64::MAX);
    let values = [waiting.count, waiting.first_offset, due_ms, waiting.holds_window.into()];
    DescribeShareGroupOffsetsResponsePartition {
        partition_index,
        start_offset: -1,
        unknown_tagged_fields: with_numbers(WAITING_RECORDS, &values),
        ..Default::default()
    }
}
