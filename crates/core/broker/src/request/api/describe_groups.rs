//! DescribeGroups (KIP-1043): describes classic groups and their members.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytestring::ByteString;
use ottla_coordinator::{GroupOperation, GroupResponse};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::{DescribeGroupsRequest, DescribeGroupsResponse};
use ottla_replication::partition::Partition;
use ottla_runtime::wait::Promise;
use ottla_security::Resource;

use super::{ApiHandler, Operation, Reply, Rule, group};
use crate::request::context::Context;

pub(super) struct DescribeGroups;

impl ApiHandler for DescribeGroups {
    type Request = DescribeGroupsRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=6;
    const RULE: Rule = Rule::Group(Operation::Describe);
    const COST: usize = super::limits::UNKNOWN_COST;

    fn locked_partitions(
        ctx: &Context<'_>,
        request: &DescribeGroupsRequest,
    ) -> Vec<Arc<Partition>> {
        group::shard_partitions(ctx, request.groups.iter())
    }

    fn handle(ctx: &Context<'_>, request: DescribeGroupsRequest) -> Reply<DescribeGroupsResponse> {
        let operations = request.include_authorized_operations;
        let promises = submit_allowed(
            ctx,
            request.groups,
            Operation::Describe,
            GroupOperation::DescribeGroups,
        );
        group::gather_with(ctx, promises, move |ctx, responses| {
            let groups = responses.into_iter().flat_map(|response| match response {
                GroupResponse::DescribeGroups(groups) => groups,
                _ => Vec::new(),
            });
            let mut groups: Vec<_> = groups.collect();
            if operations {
                for group in groups.iter_mut().filter(|group| group.error_code == 0) {
                    group.authorized_operations =
                        super::operations::of(ctx, Resource::Group(&group.group_id));
                }
            }
            DescribeGroupsResponse { groups, ..Default::default() }
        })
    }
}

/// Describes groups of a type that may be disabled, in which case each gets UNSUPPORTED_VERSION.
pub(super) fn submit_describe(
    ctx: &Context<'_>,
    mut groups: Vec<ByteString>,
    is_disabled: bool,
    command: fn(Vec<ByteString>) -> GroupOperation,
) -> Vec<Arc<Promise<GroupResponse>>> {
    if is_disabled {
        super::dedup_by_key(&mut groups, ByteString::clone);
        return vec![Promise::completed(command(groups).refuse(ErrorCode::UnsupportedVersion))];
    }
    submit_allowed(ctx, groups, Operation::Describe, command)
}

/// Submits one command per coordinator shard, with that shard's groups and without duplicates.
/// Denied groups get GROUP_AUTHORIZATION_FAILED. If `__consumer_offsets` does not exist, the rest
/// get NOT_COORDINATOR.
pub(super) fn submit_allowed(
    ctx: &Context<'_>,
    mut groups: Vec<ByteString>,
    operation: Operation,
    command: fn(Vec<ByteString>) -> GroupOperation,
) -> Vec<Arc<Promise<GroupResponse>>> {
    super::dedup_by_key(&mut groups, ByteString::clone);
    let is_authorized = |group: &ByteString| ctx.authorize(operation, Resource::Group(group));
    let (allowed, denied): (Vec<_>, Vec<_>) = groups.into_iter().partition(is_authorized);
    let mut by_shard: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for group in allowed {
        by_shard.entry(group::shard_of(ctx, &group)).or_default().push(group);
    }
    let submit = |(shard, groups)| match shard {
        Ok(index) => ctx.submit_to(ctx.coordinators.groups(), index, command(groups)),
        Err(error) => Promise::completed(command(groups).refuse(error)),
    };
    let mut promises: Vec<_> = by_shard.into_iter().map(submit).collect();
    if !denied.is_empty() {
        let error = ErrorCode::GroupAuthorizationFailed;
        promises.push(Promise::completed(command(denied).refuse(error)));
    }
    promises
}
