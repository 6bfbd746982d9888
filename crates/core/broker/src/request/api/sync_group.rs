//! SyncGroup: the group leader submits the assignment, and the other members wait for it.

use ottla_coordinator::{GroupOperation, GroupResponse};
use ottla_protocol::messages::{SyncGroupRequest, SyncGroupResponse};

use super::{ApiHandler, Operation, Reply, Rule, group};
use crate::request::context::Context;

pub(super) struct SyncGroup;

impl ApiHandler for SyncGroup {
    type Request = SyncGroupRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=5;
    const RULE: Rule = Rule::Group(Operation::Read);

    fn handle(ctx: &Context<'_>, request: SyncGroupRequest) -> Reply<SyncGroupResponse> {
        let group_id = request.group_id.clone();
        group::call(ctx, &group_id, GroupOperation::SyncGroup(request), |response| match response {
            GroupResponse::SyncGroup(response) => Some(response),
            _ => None,
        })
    }
}
