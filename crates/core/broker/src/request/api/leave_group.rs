//! LeaveGroup (KIP-345, 800): removes members from a group without waiting for their session
//! timeout.

use ottla_coordinator::{GroupOperation, GroupResponse};
use ottla_protocol::messages::{LeaveGroupRequest, LeaveGroupResponse};

use super::{ApiHandler, Operation, Reply, Rule, group};
use crate::request::context::Context;

pub(super) struct LeaveGroup;

impl ApiHandler for LeaveGroup {
    type Request = LeaveGroupRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=5;
    const RULE: Rule = Rule::Group(Operation::Read);

    fn handle(ctx: &Context<'_>, request: LeaveGroupRequest) -> Reply<LeaveGroupResponse> {
        let group_id = request.group_id.clone();
        group::call(
            ctx,
            &group_id,
            GroupOperation::LeaveGroup(request),
            |response| match response {
                GroupResponse::LeaveGroup(response) => Some(response),
                _ => None,
            },
        )
    }
}
