//! ControllerRegistration (KIP-919): a starting controller registers with the active controller.

use ottla_protocol::messages::{ControllerRegistrationRequest, ControllerRegistrationResponse};

use super::{ApiHandler, Operation, Reply, Rule, controller};
use crate::request::context::Context;

pub(super) struct ControllerRegistration;

impl ApiHandler for ControllerRegistration {
    type Request = ControllerRegistrationRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const RULE: Rule = Rule::Cluster(Operation::ClusterAction);

    fn handle(
        ctx: &Context<'_>,
        request: ControllerRegistrationRequest,
    ) -> Reply<ControllerRegistrationResponse> {
        controller::submit(ctx, request, controller::TIMEOUT_MS, |error| {
            ControllerRegistrationResponse {
                error_code: error.code(),
                ..ControllerRegistrationResponse::default()
            }
        })
    }
}
