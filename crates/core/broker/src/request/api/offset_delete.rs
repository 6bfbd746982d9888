//! OffsetDelete (KIP-496): deletes a group's committed offsets for topics that it does not subscribe to.

use ottla_coordinator::{GroupOperation, GroupResponse};
use ottla_protocol::ids::PartitionIndex;
use ottla_protocol::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use ottla_protocol::messages::{OffsetDeleteRequest, OffsetDeleteResponse};
use ottla_protocol::{ErrorCode, Uuid};
use ottla_security::Resource;

use super::offset_commit::readable;
use super::{ApiHandler, Operation, Reply, Rule, error_response, group};
use crate::observability::audit::GROUP;
use crate::observability::health::quoted;
use crate::request::context::Context;

pub(super) struct OffsetDelete;

impl ApiHandler for OffsetDelete {
    type Request = OffsetDeleteRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const RULE: Rule = Rule::Group(Operation::Delete);

    fn handle(ctx: &Context<'_>, mut request: OffsetDeleteRequest) -> Reply<OffsetDeleteResponse> {
        if let Err(error) = ctx.check(Operation::Delete, Resource::Group(&request.group_id)) {
            return Reply::Now(error_response(error));
        }
        let mut rejected = Vec::new();
        for topic in &mut request.topics {
            let by_id = false;
            let found = readable(ctx, by_id, Uuid::ZERO, &topic.name);
            let error = found.err().unwrap_or(ErrorCode::UnknownTopicOrPartition);
            let mut unknown = Vec::new();
            topic.partitions.retain(|p| {
                let index = PartitionIndex(p.partition_index);
                let known = found.is_ok_and(|topic| topic.partition(index).is_some());
                if !known {
                    unknown.push(OffsetDeleteResponsePartition {
                        partition_index: p.partition_index,
                        error_code: error.code(),
                    });
                }
                known
            });
            if !unknown.is_empty() {
                rejected.push(OffsetDeleteResponseTopic {
                    name: topic.name.clone(),
                    partitions: unknown,
                });
            }
        }
        request.topics.retain(|topic| !topic.partitions.is_empty());
        let group_id = request.group_id.clone();
        let audit_context = ctx.audit_context();
        let promise = group::submit(ctx, &group_id, GroupOperation::OffsetDelete(request));
        group::gather(ctx, vec![promise], move |responses| {
            let mut response = match responses.into_iter().next() {
                Some(GroupResponse::OffsetDelete(response)) => response,
                _ => OffsetDeleteResponse::default(),
            };
            if response.error_code == 0 {
                for topic in &response.topics {
                    let deleted =
                        topic.partitions.iter().filter(|part| part.error_code == 0).count();
                    if deleted > 0 {
                        let (group, topic) = (quoted(&group_id), quoted(&topic.name));
                        audit_context.report((GROUP, &group_id), format_args!(
                            "offsets of group {group} for {deleted} partitions of topic {topic} deleted"
                        ));
                    }
                }
                response.topics.extend(rejected);
                super::merge_by_key(
                    &mut response.topics,
                    |topic| topic.name.clone(),
                    |first, topic| {
                        first.partitions.extend(topic.partitions);
                    },
                );
            }
            response
        })
    }
}
