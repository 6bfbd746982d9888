//! ListGroups (KIP-518, 848): lists the groups that this broker coordinates.

use std::sync::Arc;

use ottla_coordinator::{GroupOperation, GroupResponse};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::{ListGroupsRequest, ListGroupsResponse};
use ottla_replication::partition::Partition;
use ottla_security::Resource;

use super::{ApiHandler, Operation, Reply, Rule, group};
use crate::coordinator::group::OFFSETS_TOPIC;
use crate::request::context::Context;
use crate::request::slow_disks;

pub(super) struct ListGroups;

impl ApiHandler for ListGroups {
    type Request = ListGroupsRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=5;
    const RULE: Rule = Rule::FilterEach(Operation::Describe);
    const COST: usize = super::limits::UNKNOWN_COST;

    fn locked_partitions(ctx: &Context<'_>, _: &ListGroupsRequest) -> Vec<Arc<Partition>> {
        let indexes = ctx.coordinators.groups().indexes();
        slow_disks::replicas_of(ctx, OFFSETS_TOPIC, indexes.into_iter())
    }

    fn handle(ctx: &Context<'_>, request: ListGroupsRequest) -> Reply<ListGroupsResponse> {
        let shards = ctx.coordinators.groups().indexes();
        let promises = shards.into_iter().map(|index| {
            let (states, types) = (request.states_filter.clone(), request.types_filter.clone());
            ctx.submit_to(
                ctx.coordinators.groups(),
                index,
                GroupOperation::ListGroups { states, types },
            )
        });
        let lists_all = ctx.authorize_quietly(Operation::Describe, Resource::Cluster);
        group::gather_with(ctx, promises.collect(), move |ctx, responses| {
            let visible = |id: &str| {
                lists_all || ctx.authorize_quietly(Operation::Describe, Resource::Group(id))
            };
            let mut all = ListGroupsResponse::default();
            for response in responses {
                let GroupResponse::ListGroups(part) = response else { continue };
                match ErrorCode::from_code(part.error_code) {
                    Some(ErrorCode::None) => all.groups.extend(part.groups),
                    // The shard was unloaded meanwhile; its new coordinator lists its groups.
                    Some(ErrorCode::NotCoordinator) => {}
                    // Fail the request, or the client would not know that this shard's groups are
                    // missing.
                    _ => return part,
                }
            }
            all.groups.retain(|group| visible(&group.group_id));
            all
        })
    }
}
