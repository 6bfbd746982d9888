//! OffsetCommit (KIP-98, 345, 848, 1241): commits a group's offsets.

use bytestring::ByteString;
use ottla_coordinator::{GroupOperation, GroupResponse};
use ottla_metadata::TopicImage;
use ottla_protocol::ids::PartitionIndex;
use ottla_protocol::messages::offset_commit_request::OffsetCommitRequestTopic;
use ottla_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use ottla_protocol::messages::{OffsetCommitRequest, OffsetCommitResponse};
use ottla_protocol::mirror::MirrorCondition;
use ottla_protocol::{ErrorCode, Uuid};
use ottla_security::Resource;

use super::{ApiHandler, Operation, Reply, Rule, group};
use crate::request::context::Context;

/// The first version with topic ids.
const BY_ID: i16 = 10;

pub(super) struct OffsetCommit;

impl ApiHandler for OffsetCommit {
    type Request = OffsetCommitRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 2..=10;
    const RULE: Rule = Rule::Group(Operation::Read);

    fn handle(ctx: &Context<'_>, mut request: OffsetCommitRequest) -> Reply<OffsetCommitResponse> {
        if let Err(error) = ctx.check(Operation::Read, Resource::Group(&request.group_id)) {
            let response = GroupOperation::OffsetCommit(request).refuse(error);
            return Reply::Now(match response.for_version(ctx.version()) {
                GroupResponse::OffsetCommit(response) => response,
                _ => OffsetCommitResponse::default(),
            });
        }
        let by_id = ctx.version() >= BY_ID;
        let mut rejected: Vec<_> =
            request.topics.iter_mut().filter_map(|topic| take_unknown(ctx, topic)).collect();
        request.topics.retain(|topic| !topic.partitions.is_empty());
        if request.topics.is_empty() && !rejected.is_empty() {
            let topics = merge_topics(rejected, by_id);
            return Reply::Now(OffsetCommitResponse { topics, ..Default::default() });
        }
        let group_id = request.group_id.clone();
        let is_member = request.generation_id_or_member_epoch >= 0 || !request.member_id.is_empty();
        let audit_context = (!is_member).then(|| ctx.audit_context());
        let is_mirror = request
            .topics
            .iter()
            .all(|topic| MirrorCondition::of(&topic.unknown_tagged_fields) != Ok(None));
        let promise = group::submit(ctx, &group_id, GroupOperation::OffsetCommit(request));
        group::gather(ctx, vec![promise], move |responses| {
            let mut response = match responses.into_iter().next() {
                Some(GroupResponse::OffsetCommit(response)) => response,
                _ => OffsetCommitResponse::default(),
            };
            let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
            if let Some(audit_context) = audit_context
                && partitions.any(|partition| partition.error_code == 0)
            {
                if is_mirror {
                    audit_context.report_periodic_commit(&group_id);
                } else {
                    audit_context.report_offsets(&group_id);
                }
            }
            if !rejected.is_empty() {
                rejected.append(&mut response.topics);
                response.topics = merge_topics(rejected, by_id);
            }
            response
        })
    }
}

/// Merges the results into one entry per topic, identified by id or by name.
fn merge_topics(
    mut topics: Vec<OffsetCommitResponseTopic>,
    by_id: bool,
) -> Vec<OffsetCommitResponseTopic> {
    let key = |topic: &OffsetCommitResponseTopic| {
        if by_id { (topic.topic_id, ByteString::new()) } else { (Uuid::ZERO, topic.name.clone()) }
    };
    super::merge_by_key(&mut topics, key, |first, topic| first.partitions.extend(topic.partitions));
    topics
}

/// Looks up a topic and checks Read on it. Fails if the topic is unknown or denied.
pub(super) fn readable<'a>(
    ctx: &'a Context<'_>,
    by_id: bool,
    id: Uuid,
    name: &str,
) -> Result<&'a TopicImage, ErrorCode> {
    if by_id {
        // An unknown topic id is reported without an ACL check.
        let topic = ctx.image.topic_by_id(id).ok_or(ErrorCode::UnknownTopicId)?;
        ctx.check(Operation::Read, Resource::Topic(&topic.name))?;
        return Ok(topic);
    }
    ctx.check(Operation::Read, Resource::Topic(name))?;
    ctx.image.topic(name).ok_or(ErrorCode::UnknownTopicOrPartition)
}

/// Removes unknown and denied partitions from the request and returns their errors. An unknown topic is
/// reported even if it lists no partitions. Topic ids are resolved, since offsets are stored by topic name.
fn take_unknown(
    ctx: &Context<'_>,
    topic: &mut OffsetCommitRequestTopic,
) -> Option<OffsetCommitResponseTopic> {
    let found = ctx
        .check_mirror_entry(&topic.unknown_tagged_fields)
        .and_then(|()| readable(ctx, ctx.version() >= BY_ID, topic.topic_id, &topic.name));
    let mut rejected = OffsetCommitResponseTopic {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        ..OffsetCommitResponseTopic::default()
    };
    let mut reject = |partition_index, error: ErrorCode| {
        rejected.partitions.push(OffsetCommitResponsePartition {
            partition_index,
            error_code: error.code(),
            ..OffsetCommitResponsePartition::default()
        });
    };
    match found {
        Err(error) => {
            topic.partitions.drain(..).for_each(|p| reject(p.partition_index, error));
            return Some(rejected);
        }
        Ok(found) => {
            topic.name = ByteString::from(&*found.name);
            topic.topic_id = found.id;
            topic.partitions.retain(|p| {
                let known = found.partition(PartitionIndex(p.partition_index)).is_some();
                if !known {
                    reject(p.partition_index, ErrorCode::UnknownTopicOrPartition);
                }
                known
            });
        }
    }
    (!rejected.partitions.is_empty()).then_some(rejected)
}
