//! UnregisterBroker (KIP-500): removes a broker's registration.

use ottla_protocol::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};

use super::{ApiHandler, Operation, Reply, Rule, controller};
use crate::request::context::Context;

pub(super) struct UnregisterBroker;

impl ApiHandler for UnregisterBroker {
    type Request = UnregisterBrokerRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const RULE: Rule = Rule::Cluster(Operation::Alter);

    fn handle(
        ctx: &Context<'_>,
        request: UnregisterBrokerRequest,
    ) -> Reply<UnregisterBrokerResponse> {
        controller::submit(ctx, request, controller::TIMEOUT_MS, |error| UnregisterBrokerResponse {
            error_code: error.code(),
            ..UnregisterBrokerResponse::default()
        })
    }
}
