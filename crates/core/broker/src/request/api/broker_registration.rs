//! BrokerRegistration (KIP-631): a starting broker registers with the active controller.

use ottla_protocol::messages::{BrokerRegistrationRequest, BrokerRegistrationResponse};

use super::{ApiHandler, Operation, Reply, Rule, controller};
use crate::request::context::Context;

pub(super) struct BrokerRegistration;

impl ApiHandler for BrokerRegistration {
    type Request = BrokerRegistrationRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=4;
    const RULE: Rule = Rule::Cluster(Operation::ClusterAction);

    fn handle(
        ctx: &Context<'_>,
        request: BrokerRegistrationRequest,
    ) -> Reply<BrokerRegistrationResponse> {
        ctx.quorum.end_replaced_session(&request);
        controller::submit(ctx, request, controller::TIMEOUT_MS, |error| {
            BrokerRegistrationResponse {
                error_code: error.code(),
                broker_epoch: -1,
                ..BrokerRegistrationResponse::default()
            }
        })
    }
}
