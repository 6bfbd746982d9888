//! ShareGroupHeartbeat (KIP-932): members join, stay in and leave a share group.

use ottla_coordinator::{GroupOperation, GroupResponse};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use ottla_security::Resource;

use super::{ApiHandler, Operation, Reply, Rule, error_response, first_use, group};
use crate::coordinator::share::SHARE_STATE_TOPIC;
use crate::request::context::Context;

/// A test fixture's heartbeat interval while an assignment is pending. A new group's first heartbeat only
/// initializes the share partitions, so its member would otherwise idle for a whole interval.
const PENDING_INTERVAL_MS: i32 = 20;

pub(super) struct ShareGroupHeartbeat;

impl ApiHandler for ShareGroupHeartbeat {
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
        first_use::with_topic(ctx, SHARE_STATE_TOPIC, |ctx| heartbeat(ctx, request))
    }
}

fn heartbeat(
    ctx: &Context<'_>,
    request: ShareGroupHeartbeatRequest,
) -> Reply<ShareGroupHeartbeatResponse> {
    let group_id = request.group_id.clone();
    let promise =
        group::submit(ctx, &group_id, GroupOperation::ShareGroupHeartbeat(Box::new(request)));
    group::gather_with(ctx, vec![promise], move |ctx, mut responses| {
        let Some(GroupResponse::ShareGroupHeartbeat(mut response)) = responses.pop() else {
            return ShareGroupHeartbeatResponse::default();
        };
        let groups = ctx.coordinators.groups();
        if ctx.is_fixture()
            && groups.inspect(|shard| shard.is_share_assignment_pending(&group_id)).contains(&true)
        {
            response.heartbeat_interval_ms =
                response.heartbeat_interval_ms.min(PENDING_INTERVAL_MS);
        }
        response
    })
}

fn reject(error: ErrorCode) -> Reply<ShareGroupHeartbeatResponse> {
    Reply::Now(error_response(error))
}
