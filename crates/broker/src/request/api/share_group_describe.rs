//! ShareGroupDescribe (KIP-932): describes share groups and their members.

use ottla_coordinator::{Command, Response};
use ottla_protocol::messages::{ShareGroupDescribeRequest, ShareGroupDescribeResponse};
use ottla_security::Resource;

use super::describe_groups::submit_allowed;
use super::{Handler, Operation, Reply, Rule, group};
use crate::request::context::Context;

pub(super) struct ShareGroupDescribe;

impl Handler for ShareGroupDescribe {
    type Request = ShareGroupDescribeRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=1;
    const RULE: Rule = Rule::Group(Operation::Describe);
    const COST: usize = super::limits::UNKNOWN_COST;

    fn handle(
        ctx: &Context<'_>,
        request: ShareGroupDescribeRequest,
    ) -> Reply<ShareGroupDescribeResponse> {
        let operations = request.include_authorized_operations;
        let promises = submit_allowed(
            ctx,
            request.group_ids,
            Operation::Describe,
            Command::DescribeShareGroups,
        );
        group::gather_with(ctx, promises, move |ctx, responses| {
            let groups = responses.into_iter().flat_map(|response| match response {
                Response::DescribeShareGroups(groups) => groups,
                _ => Vec::new(),
            });
            let groups = groups.map(|mut group| {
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
