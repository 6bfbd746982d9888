//! UnregisterController: removes the registration of a decommissioned controller.

use ottla_protocol::messages::{UnregisterControllerRequest, UnregisterControllerResponse};

use super::{ApiHandler, Operation, Reply, Rule, controller};
use crate::request::context::Context;

pub(super) struct UnregisterController;

impl ApiHandler for UnregisterController {
    type Request = UnregisterControllerRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const RULE: Rule = Rule::Cluster(Operation::Alter);

    fn handle(
        ctx: &Context<'_>,
        request: UnregisterControllerRequest,
    ) -> Reply<UnregisterControllerResponse> {
        controller::submit(ctx, request, controller::TIMEOUT_MS, |error| {
            UnregisterControllerResponse {
                error_code: error.code(),
                ..UnregisterControllerResponse::default()
            }
        })
    }
}
