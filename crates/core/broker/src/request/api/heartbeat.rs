//! Heartbeat: keeps a group member's session alive and notifies it of rebalances.

use ottla_coordinator::{GroupOperation, GroupResponse};
use ottla_protocol::messages::{HeartbeatRequest, HeartbeatResponse};

use super::{ApiHandler, Operation, Reply, Rule, group};
use crate::request::context::Context;

pub(super) struct Heartbeat;

impl ApiHandler for Heartbeat {
    type Request = HeartbeatRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=4;
    const RULE: Rule = Rule::Group(Operation::Read);

    fn handle(ctx: &Context<'_>, request: HeartbeatRequest) -> Reply<HeartbeatResponse> {
        let group_id = request.group_id.clone();
        group::call(ctx, &group_id, GroupOperation::Heartbeat(request), |response| match response {
            GroupResponse::Heartbeat(response) => Some(response),
            _ => None,
        })
    }
}
