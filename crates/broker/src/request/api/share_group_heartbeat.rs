//! ShareGroupHeartbeat (KIP-932): members join, stay in and leave a share group.

use ottla_coordinator::{Command, Response};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use ottla_security::Resource;

use super::{Handler, Operation, Reply, Rule, error_response, group};
use crate::coordinator::share::SHARE_STATE_TOPIC;
use crate::request::context::Context;

pub(super) struct ShareGroupHeartbeat;

impl Handler for ShareGroupHeartbeat {
    type Request = ShareGroupHeartbeatRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=1;
    const RULE: Rule = Rule::Group(Operation::Read);

    fn handle(
        ctx: &Context<'_>,
        request: ShareGroupHeartbeatRequest,
    ) -> Reply<ShareGroupHeartbeatResponse> {
        if super::share::is_disabled(ctx) {
            return reject(ErrorCode::UnsupportedVersion);
        }
        if let Err(error) = ctx.check(Operation::Read, Resource::Group(&request.group_id)) {
            return reject(error);
        }
        for name in request.subscribed_topic_names.iter().flatten() {
            if let Err(error) = ctx.check(Operation::Describe, Resource::Topic(name)) {
                return reject(error);
            }
        }
        if ctx.image.topic(SHARE_STATE_TOPIC).is_none() {
            ctx.create_automatically(vec![SHARE_STATE_TOPIC.into()]);
        }
        let group_id = request.group_id.clone();
        let command = Command::ShareGroupHeartbeat(Box::new(request));
        group::call(ctx, &group_id, command, |response| match response {
            Response::ShareGroupHeartbeat(response) => Some(response),
            _ => None,
        })
    }
}

fn reject(error: ErrorCode) -> Reply<ShareGroupHeartbeatResponse> {
    Reply::Now(error_response(error))
}
