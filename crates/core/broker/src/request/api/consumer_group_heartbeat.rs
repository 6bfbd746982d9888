//! ConsumerGroupHeartbeat (KIP-848): a member joins, stays in or leaves a consumer group.

use ottla_config::keys;
use ottla_coordinator::{GroupOperation, GroupResponse};
use ottla_metadata::features::GROUP_VERSION;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use ottla_security::Resource;

use super::{ApiHandler, Operation, Reply, Rule, error_with_message, group};
use crate::request::context::Context;

/// The client-side workaround for a disabled consumer protocol.
const ADVICE: &str = "set group.protocol=classic in the consumer";

pub(super) struct ConsumerGroupHeartbeat;

impl ApiHandler for ConsumerGroupHeartbeat {
    type Request = ConsumerGroupHeartbeatRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=1;
    const RULE: Rule = Rule::Group(Operation::Read);

    fn handle(
        ctx: &Context<'_>,
        request: ConsumerGroupHeartbeatRequest,
    ) -> Reply<ConsumerGroupHeartbeatResponse> {
        let reject = |error, reason: Option<&str>| Reply::Now(error_with_message(error, reason));
        if let Some(reason) = disabled_reason(ctx) {
            ctx.health.on_disabled_group_protocol(ctx, &request.group_id, &reason);
            return reject(ErrorCode::UnsupportedVersion, Some(&reason));
        }
        if let Err(error) = ctx.check(Operation::Read, Resource::Group(&request.group_id)) {
            return reject(error, None);
        }
        for name in request.subscribed_topic_names.iter().flatten() {
            if let Err(error) = ctx.check(Operation::Describe, Resource::Topic(name)) {
                return reject(error, None);
            }
        }
        let (group_id, filter) = (request.group_id.clone(), ctx.topic_filter());
        let command = GroupOperation::ConsumerGroupHeartbeat { request: Box::new(request), filter };
        group::call(ctx, &group_id, command, |response| match response {
            GroupResponse::ConsumerGroupHeartbeat(response) => Some(response),
            _ => None,
        })
    }
}

/// Returns why the consumer group protocol is disabled, if it is.
pub(super) fn disabled_reason(ctx: &Context<'_>) -> Option<String> {
    let config = ctx.cache.config();
    let protocols = config.get(keys::GROUP_COORDINATOR_REBALANCE_PROTOCOLS);
    if ctx.image.feature(GROUP_VERSION) == 0 {
        Some(format!(
            "{GROUP_VERSION} is 0; run `kafka-features upgrade --feature {GROUP_VERSION}=1`, or \
             {ADVICE}"
        ))
    } else if !protocols.iter().any(|protocol| protocol == "consumer") {
        Some(format!(
            "group.coordinator.rebalance.protocols does not include consumer; add it, or {ADVICE}"
        ))
    } else {
        None
    }
}
