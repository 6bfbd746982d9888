//! AllocateProducerIds (KIP-730): allocates a block of producer ids to a broker.

use ottla_protocol::messages::{AllocateProducerIdsRequest, AllocateProducerIdsResponse};

use super::{ApiHandler, Operation, Reply, Rule, controller, error_response};
use crate::request::context::Context;

pub(super) struct AllocateProducerIds;

impl ApiHandler for AllocateProducerIds {
    type Request = AllocateProducerIdsRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const RULE: Rule = Rule::Cluster(Operation::ClusterAction);

    fn handle(
        ctx: &Context<'_>,
        request: AllocateProducerIdsRequest,
    ) -> Reply<AllocateProducerIdsResponse> {
        controller::submit(ctx, request, controller::TIMEOUT_MS, error_response)
    }
}
