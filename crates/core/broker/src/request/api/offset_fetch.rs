//! OffsetFetch (KIP-447, 709, 848, 1241): returns the committed offsets of groups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytestring::ByteString;
use ottla_coordinator::{
    GroupOperation, GroupResponse, offset_fetch_groups, offset_fetch_response,
};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use ottla_protocol::messages::offset_fetch_response::{
    OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};
use ottla_protocol::messages::{OffsetFetchRequest, OffsetFetchResponse};
use ottla_replication::partition::Partition;
use ottla_runtime::wait::Promise;
use ottla_security::Resource;

use super::{ApiHandler, Operation, Reply, Rule, group};
use crate::request::context::Context;

/// The first version with topic ids.
const BY_ID: i16 = 10;

/// The maximum number of groups per request. A group takes ten times the memory of a partition.
const GROUPS_MAX: usize = 50_000;

pub(super) struct OffsetFetch;

impl ApiHandler for OffsetFetch {
    type Request = OffsetFetchRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=10;
    const RULE: Rule = Rule::Group(Operation::Describe);

    fn cost(_: &Context<'_>, request: &OffsetFetchRequest) -> usize {
        let wants_all =
            request.topics.is_none() || request.groups.iter().any(|group| group.topics.is_none());
        if wants_all { super::limits::UNKNOWN_COST } else { 0 }
    }

    fn locked_partitions(ctx: &Context<'_>, request: &OffsetFetchRequest) -> Vec<Arc<Partition>> {
        let group_ids = request.groups.iter().map(|group| &group.group_id);
        let only_group_id = request.groups.is_empty().then_some(&request.group_id);
        group::shard_partitions(ctx, group_ids.chain(only_group_id))
    }

    fn handle(ctx: &Context<'_>, request: OffsetFetchRequest) -> Reply<OffsetFetchResponse> {
        if request.groups.len() > GROUPS_MAX {
            let reason = format!("it has more than {GROUPS_MAX} groups");
            ctx.health.on_request_too_large(ctx, &reason);
            return Reply::Close(reason);
        }
        let version = ctx.version();
        let mut groups = offset_fetch_groups(&request, version);
        remove_duplicates(&mut groups);
        let mut promises = Vec::with_capacity(groups.len());
        let mut rejected = Vec::with_capacity(groups.len());
        for mut group in groups {
            let checked = ctx.check(Operation::Describe, Resource::Group(&group.group_id));
            rejected.push(match checked {
                Ok(()) => take_rejected(ctx, &mut group),
                Err(_) => Vec::new(),
            });
            let group_id = group.group_id.clone();
            let command =
                GroupOperation::OffsetFetch { group, require_stable: request.require_stable };
            promises.push(match checked {
                Ok(()) => group::submit(ctx, &group_id, command),
                Err(error) => Promise::completed(command.refuse(error)),
            });
        }
        let image = ctx.image.clone();
        group::gather_with(ctx, promises, move |ctx, responses| {
            let groups = responses.into_iter().zip(rejected).filter_map(|(response, rejected)| {
                let GroupResponse::OffsetFetch(mut group) = response else { return None };
                // In a request for all topics, hide the denied ones. Named topics were checked earlier.
                let visible = |topic: &str| {
                    ctx.authorize_quietly(Operation::Describe, Resource::Topic(topic))
                };
                group.topics.retain(|topic| visible(&topic.name));
                if group.error_code == 0 {
                    group.topics.extend(rejected);
                }
                if version >= BY_ID {
                    for topic in group.topics.iter_mut().filter(|t| t.topic_id.is_zero()) {
                        topic.topic_id = image.topic(&topic.name).map_or(topic.topic_id, |t| t.id);
                    }
                }
                Some(group)
            });
            offset_fetch_response(&request, version, groups.collect())
        })
    }
}

/// Removes repeated partitions, and repeated requests for all of a group's topics. Repeats would inflate the
/// response, because each offset has up to 4 KiB of metadata.
fn remove_duplicates(groups: &mut Vec<OffsetFetchRequestGroup>) {
    let (mut whole, mut named) = (BTreeSet::new(), BTreeMap::<_, BTreeSet<i32>>::new());
    groups.retain_mut(|group| {
        let Some(topics) = &mut group.topics else { return whole.insert(group.group_id.clone()) };
        for topic in topics.iter_mut().filter(|topic| !topic.partition_indexes.is_empty()) {
            let key = (group.group_id.clone(), topic.topic_id, topic.name.clone());
            let seen = named.entry(key).or_default();
            topic.partition_indexes.retain(|index| seen.insert(*index));
        }
        true
    });
}

/// Resolves topic ids, removes unknown ids and denied topics from the request, and returns their errors.
fn take_rejected(
    ctx: &Context<'_>,
    group: &mut OffsetFetchRequestGroup,
) -> Vec<OffsetFetchResponseTopics> {
    let mut rejected = Vec::new();
    let Some(topics) = &mut group.topics else { return rejected };
    let resolve = |topic: &mut OffsetFetchRequestTopics| {
        if ctx.version() >= BY_ID {
            let found = ctx.image.topic_by_id(topic.topic_id).ok_or(ErrorCode::UnknownTopicId)?;
            topic.name = ByteString::from(&*found.name);
        }
        ctx.check(Operation::Describe, Resource::Topic(&topic.name))
    };
    topics.retain_mut(|topic| {
        let resolved = resolve(topic);
        if let Err(error) = resolved {
            let partitions = topic.partition_indexes.iter();
            rejected.push(OffsetFetchResponseTopics {
                name: topic.name.clone(),
                topic_id: topic.topic_id,
                partitions: partitions.map(|&p| partition_error(p, error)).collect(),
                ..OffsetFetchResponseTopics::default()
            });
        }
        resolved.is_ok()
    });
    rejected
}

fn partition_error(partition_index: i32, error: ErrorCode) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions {
        partition_index,
        committed_offset: -1,
        committed_leader_epoch: -1,
        metadata: Some(ByteString::new()),
        error_code: error.code(),
        ..OffsetFetchResponsePartitions::default()
    }
}
