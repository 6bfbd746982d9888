//! JoinGroup (KIP-62, 345, 394, 800): joins a rebalance, and responds when the join phase
//! completes.

use ottla_coordinator::{GroupOperation, GroupResponse};
use ottla_protocol::messages::{JoinGroupRequest, JoinGroupResponse};

use super::{ApiHandler, Operation, Reply, Rule, group};
use crate::request::context::Context;

pub(super) struct JoinGroup;

impl ApiHandler for JoinGroup {
    type Request = JoinGroupRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=9;
    const RULE: Rule = Rule::Group(Operation::Read);

    fn handle(ctx: &Context<'_>, request: JoinGroupRequest) -> Reply<JoinGroupResponse> {
        let group_id = request.group_id.clone();
        group::call(ctx, &group_id, GroupOperation::JoinGroup(request), |response| match response {
            GroupResponse::JoinGroup(response) => Some(response),
            _ => None,
        })
    }
}
