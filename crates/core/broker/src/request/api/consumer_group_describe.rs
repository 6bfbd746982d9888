//! ConsumerGroupDescribe (KIP-848): describes consumer groups and their members.

use std::sync::Arc;

use ottla_coordinator::{GroupOperation, GroupResponse};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::consumer_group_describe_response::{DescribedGroup, Member};
use ottla_protocol::messages::{ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse};
use ottla_replication::partition::Partition;
use ottla_security::Resource;

use super::describe_groups::submit_describe;
use super::{ApiHandler, Operation, Reply, Rule, group};
use crate::request::context::Context;

pub(super) struct ConsumerGroupDescribe;

impl ApiHandler for ConsumerGroupDescribe {
    type Request = ConsumerGroupDescribeRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=1;
    const RULE: Rule = Rule::Group(Operation::Describe);
    const COST: usize = super::limits::UNKNOWN_COST;

    fn locked_partitions(
        ctx: &Context<'_>,
        request: &ConsumerGroupDescribeRequest,
    ) -> Vec<Arc<Partition>> {
        group::shard_partitions(ctx, request.group_ids.iter())
    }

    fn handle(
        ctx: &Context<'_>,
        request: ConsumerGroupDescribeRequest,
    ) -> Reply<ConsumerGroupDescribeResponse> {
        let operations = request.include_authorized_operations;
        let promises = submit_describe(
            ctx,
            request.group_ids,
            super::consumer_group_heartbeat::disabled_reason(ctx).is_some(),
            GroupOperation::ConsumerGroupDescribe,
        );
        group::gather_with(ctx, promises, move |ctx, responses| {
            let groups = responses.into_iter().flat_map(|response| match response {
                GroupResponse::ConsumerGroupDescribe(groups) => groups,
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
            ConsumerGroupDescribeResponse { groups: groups.collect(), ..Default::default() }
        })
    }
}

/// Replaces the group with an error unless the client may describe all its subscribed and assigned
/// topics.
fn authorize_topics(ctx: &Context<'_>, group: DescribedGroup) -> DescribedGroup {
    let is_authorized = |member: &Member| {
        let assignments = [&member.assignment, &member.target_assignment];
        let assigned = assignments.into_iter().flat_map(|assignment| &assignment.topic_partitions);
        let mut names = assigned.map(|topic| &topic.topic_name);
        let is_visible =
            |name: &str| ctx.authorize_quietly(Operation::Describe, Resource::Topic(name));
        names.all(|name| is_visible(name))
            && member.subscribed_topic_names.iter().all(|name| is_visible(name))
    };
    if group.members.iter().all(is_authorized) {
        return group;
    }
    DescribedGroup {
        error_code: ErrorCode::TopicAuthorizationFailed.code(),
        error_message: Some(
            "The group has members that subscribe to topics that the client is not authorized to \
             describe."
                .into(),
        ),
        group_id: group.group_id,
        ..DescribedGroup::default()
    }
}
