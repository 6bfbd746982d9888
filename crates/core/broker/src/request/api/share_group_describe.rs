//! ShareGroupDescribe (KIP-932): describes share groups and their members.

use std::sync::Arc;

use ottla_coordinator::{GroupOperation, GroupResponse};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::share_group_describe_response::DescribedGroup;
use ottla_protocol::messages::{ShareGroupDescribeRequest, ShareGroupDescribeResponse};
use ottla_replication::partition::Partition;
use ottla_security::Resource;

use super::describe_groups::submit_describe;
use super::{ApiHandler, Operation, Reply, Rule, group};
use crate::request::context::Context;

pub(super) struct ShareGroupDescribe;

impl ApiHandler for ShareGroupDescribe {
    type Request = ShareGroupDescribeRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=1;
    const RULE: Rule = Rule::Group(Operation::Describe);
    const COST: usize = super::limits::UNKNOWN_COST;

    fn locked_partitions(
        ctx: &Context<'_>,
        request: &ShareGroupDescribeRequest,
    ) -> Vec<Arc<Partition>> {
        group::shard_partitions(ctx, request.group_ids.iter())
    }

    fn handle(
        ctx: &Context<'_>,
        request: ShareGroupDescribeRequest,
    ) -> Reply<ShareGroupDescribeResponse> {
        let operations = request.include_authorized_operations;
        let promises = submit_describe(
            ctx,
            request.group_ids,
            super::share::is_disabled(ctx),
            GroupOperation::ShareGroupDescribe,
        );
        group::gather_with(ctx, promises, move |ctx, responses| {
            let groups = responses.into_iter().flat_map(|response| match response {
                GroupResponse::ShareGroupDescribe(groups) => groups,
                _ => Vec::new(),
            });
            let groups = groups.map(|group| {
                let mut group = authorize_topics(ctx, group);
                if operations && group.error_code == 0 {
                    let resource = Resource::Group(&group.group_id);
                    group.authorized_operations = super::operations::of(ctx, resource);
                }
                group
            });
            ShareGroupDescribeResponse { groups: groups.collect(), ..Default::default() }
        })
    }
}

/// Replaces the group with an error unless the client may describe all its assigned topics.
fn authorize_topics(ctx: &Context<'_>, group: DescribedGroup) -> DescribedGroup {
    let mut assigned = group.members.iter().flat_map(|member| &member.assignment.topic_partitions);
    if assigned
        .all(|topic| ctx.authorize_quietly(Operation::Describe, Resource::Topic(&topic.topic_name)))
    {
        return group;
    }
    DescribedGroup {
        error_code: ErrorCode::TopicAuthorizationFailed.code(),
        error_message: Some(
            "The group uses topics that the client is not authorized to describe.".into(),
        ),
        group_id: group.group_id,
        ..DescribedGroup::default()
    }
}
