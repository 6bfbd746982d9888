//! DescribeTopicPartitions (KIP-966): describes partitions and their eligible leader replicas, with paging.

use std::collections::BTreeSet;

use bytestring::ByteString;
use ottla_config::keys;
use ottla_metadata::names::{is_internal_topic, validate_topic_name};
use ottla_metadata::{PartitionImage, TopicImage};
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::PartitionIndex;
use ottla_protocol::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use ottla_protocol::messages::{DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse};
use ottla_security::Resource;

use super::metadata::{ids, offline, reachable_leader};
use super::{ApiHandler, Operation, Reply, Rule, operations};
use crate::request::context::Context;

pub(super) struct DescribeTopicPartitions;

impl ApiHandler for DescribeTopicPartitions {
    type Request = DescribeTopicPartitionsRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const RULE: Rule = Rule::FilterEach(Operation::Describe);

    fn handle(
        ctx: &Context<'_>,
        request: DescribeTopicPartitionsRequest,
    ) -> Reply<DescribeTopicPartitionsResponse> {
        let start = request.cursor.as_ref().map(|c| (c.topic_name.clone(), c.partition_index));
        let from = start.as_ref().map_or("", |(name, _)| name);
        if !has_valid_cursor(&request) {
            let topics = request
                .topics
                .into_iter()
                .map(|topic| failed(topic.name, ErrorCode::InvalidRequest));
            return Reply::Now(DescribeTopicPartitionsResponse {
                topics: topics.collect(),
                ..Default::default()
            });
        }
        let names: BTreeSet<ByteString> = if request.topics.is_empty() {
            let is_visible = |topic: &&TopicImage| {
                ctx.authorize_quietly(Operation::Describe, Resource::Topic(&topic.name))
            };
            let topics = ctx.image.topics_from(from).filter(is_visible);
            topics.map(|topic| ByteString::from(&*topic.name)).collect()
        } else {
            let named = request.topics.into_iter().map(|topic| topic.name);
            named.filter(|name| &**name >= from).collect()
        };
        let limit = ctx.cache.config().get(keys::MAX_REQUEST_PARTITION_SIZE_LIMIT);
        let mut remaining =
            usize::try_from(request.response_partition_limit.min(limit)).unwrap_or(0).max(1);
        let mut response = DescribeTopicPartitionsResponse::default();
        for name in names {
            let first = match &start {
                Some((topic, index)) if *topic == name => *index,
                _ => 0,
            };
            if let Err(error) = ctx.check(Operation::Describe, Resource::Topic(&name)) {
                response.topics.push(failed(name, error));
                continue;
            }
            if remaining == 0 {
                response.next_cursor = Some(cursor(name, first));
                break;
            }
            let Some(topic) = ctx.image.topic(&name) else {
                let topic_authorized_operations = operations::of(ctx, Resource::Topic(&name));
                response.topics.push(DescribeTopicPartitionsResponseTopic {
                    topic_authorized_operations,
                    ..unknown(name)
                });
                continue;
            };
            let (result, next) = page(ctx, topic, first, remaining);
            remaining = remaining.saturating_sub(result.partitions.len());
            response.topics.push(result);
            if let Some(next) = next {
                response.next_cursor = Some(cursor(name, next));
                break;
            }
        }
        Reply::Now(response)
    }
}

/// Whether the cursor, if any, is at a partition of a requested topic.
fn has_valid_cursor(request: &DescribeTopicPartitionsRequest) -> bool {
    request.cursor.as_ref().is_none_or(|cursor| {
        let is_requested = request.topics.iter().any(|topic| topic.name == cursor.topic_name);
        cursor.partition_index >= 0 && (is_requested || request.topics.is_empty())
    })
}

fn cursor(topic_name: ByteString, partition_index: i32) -> Cursor {
    Cursor { topic_name, partition_index, ..Cursor::default() }
}

fn unknown(name: ByteString) -> DescribeTopicPartitionsResponseTopic {
    let valid = validate_topic_name(&name).is_ok();
    let error =
        if valid { ErrorCode::UnknownTopicOrPartition } else { ErrorCode::InvalidTopicException };
    failed(name, error)
}

fn failed(name: ByteString, error: ErrorCode) -> DescribeTopicPartitionsResponseTopic {
    DescribeTopicPartitionsResponseTopic {
        error_code: error.code(),
        is_internal: is_internal_topic(&name),
        name: Some(name),
        ..DescribeTopicPartitionsResponseTopic::default()
    }
}

/// Describes up to `limit` partitions from index `first`. Also returns the index where the next page starts.
fn page(
    ctx: &Context<'_>,
    topic: &TopicImage,
    first: i32,
    limit: usize,
) -> (DescribeTopicPartitionsResponseTopic, Option<i32>) {
    let mut following = topic.partitions().filter(|(index, _)| index.0 >= first);
    let partitions =
        following.by_ref().take(limit).map(|(index, p)| partition(ctx, index, p)).collect();
    let result = DescribeTopicPartitionsResponseTopic {
        name: Some(ByteString::from(&*topic.name)),
        topic_id: topic.id,
        is_internal: is_internal_topic(&topic.name),
        partitions,
        topic_authorized_operations: operations::of(ctx, Resource::Topic(&topic.name)),
        ..DescribeTopicPartitionsResponseTopic::default()
    };
    (result, following.next().map(|(index, _)| index.0))
}

fn partition(
    ctx: &Context<'_>,
    index: PartitionIndex,
    partition: &PartitionImage,
) -> DescribeTopicPartitionsResponsePartition {
    // Unlike in Metadata, a partition without a leader has no error.
    DescribeTopicPartitionsResponsePartition {
        partition_index: index.0,
        leader_id: reachable_leader(ctx, partition).map_or(-1, |id| id.0),
        leader_epoch: partition.leader_epoch.0,
        replica_nodes: ids(&partition.replicas),
        isr_nodes: ids(&partition.isr),
        eligible_leader_replicas: Some(ids(&partition.elr)),
        last_known_elr: Some(ids(&partition.last_known_elr)),
        offline_replicas: offline(ctx, partition),
        ..DescribeTopicPartitionsResponsePartition::default()
    }
}
