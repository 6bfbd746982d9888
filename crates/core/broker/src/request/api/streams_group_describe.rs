//! StreamsGroupDescribe (KIP-1071): describes streams groups with their topology and members.

use std::sync::Arc;

use ottla_coordinator::{GroupOperation, GroupResponse};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::streams_group_describe_response::DescribedGroup;
use ottla_protocol::messages::{StreamsGroupDescribeRequest, StreamsGroupDescribeResponse};
use ottla_replication::partition::Partition;
use ottla_security::Resource;

use super::describe_groups::submit_describe;
use super::{ApiHandler, Operation, Reply, Rule, group};
use crate::request::context::Context;

/// The status "no topology description is stored". It always applies: storing one requires a Kafka
/// plugin.
const NOTHING_STORED: i8 = 1;

pub(super) struct StreamsGroupDescribe;

impl ApiHandler for StreamsGroupDescribe {
    type Request = StreamsGroupDescribeRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=1;
    const RULE: Rule = Rule::Group(Operation::Describe);
    const COST: usize = super::limits::UNKNOWN_COST;

    fn locked_partitions(
        ctx: &Context<'_>,
        request: &StreamsGroupDescribeRequest,
    ) -> Vec<Arc<Partition>> {
        group::shard_partitions(ctx, request.group_ids.iter())
    }

    fn handle(
        ctx: &Context<'_>,
        request: StreamsGroupDescribeRequest,
    ) -> Reply<StreamsGroupDescribeResponse> {
        let operations = request.include_authorized_operations;
        let wants_description = request.include_topology_description;
        let promises = submit_describe(
            ctx,
            request.group_ids,
            super::streams_group_heartbeat::is_disabled(ctx),
            GroupOperation::StreamsGroupDescribe,
        );
        group::gather_with(ctx, promises, move |ctx, responses| {
            let groups = responses.into_iter().flat_map(|response| match response {
                GroupResponse::StreamsGroupDescribe(groups) => groups,
                _ => Vec::new(),
            });
            let groups = groups.map(|group| {
                let mut group = authorize_topics(ctx, group);
                if group.error_code == 0 {
                    group.topology_description_status =
                        if wants_description { NOTHING_STORED } else { 0 };
                    if operations {
                        let resource = Resource::Group(&group.group_id);
                        group.authorized_operations = super::operations::of(ctx, resource);
                    }
                }
                group
            });
            StreamsGroupDescribeResponse { groups: groups.collect(), ..Default::default() }
        })
    }
}

/// Replaces the group with an error unless the client may describe all topics of its topology.
fn authorize_topics(ctx: &Context<'_>, group: DescribedGroup) -> DescribedGroup {
    let subtopologies = group.topology.iter().flat_map(|topology| &topology.subtopologies);
    let mut topics = subtopologies.flatten().flat_map(|sub| {
        let internal = sub.repartition_source_topics.iter().chain(&sub.state_changelog_topics);
        sub.source_topics
            .iter()
            .chain(&sub.repartition_sink_topics)
            .chain(internal.map(|topic| &topic.name))
    });
    if topics.all(|name| ctx.authorize_quietly(Operation::Describe, Resource::Topic(name))) {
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
