//! BrokerHeartbeat (KIP-631): a broker renews its session, and may request unfencing or shutdown.

use ottla_protocol::ids::BrokerId;
use ottla_protocol::messages::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};

use super::{ApiHandler, Operation, Reply, Rule, controller};
use crate::clients::listener::ListenerKind;
use crate::request::context::Context;

pub(super) struct BrokerHeartbeat;

impl ApiHandler for BrokerHeartbeat {
    type Request = BrokerHeartbeatRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=2;
    const RULE: Rule = Rule::Cluster(Operation::ClusterAction);

    fn handle(
        ctx: &Context<'_>,
        request: BrokerHeartbeatRequest,
    ) -> Reply<BrokerHeartbeatResponse> {
        let id = BrokerId(request.broker_id);
        if ctx.connection.listener.kind == ListenerKind::Controller && ctx.connection.broker.set(id)
        {
            ctx.liveness.connected(id);
        }
        controller::submit(ctx, request, controller::TIMEOUT_MS, |error| BrokerHeartbeatResponse {
            error_code: error.code(),
            is_fenced: true,
            ..BrokerHeartbeatResponse::default()
        })
    }
}
