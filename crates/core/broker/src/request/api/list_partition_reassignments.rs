//! ListPartitionReassignments (KIP-455): lists the ongoing reassignments.

use ottla_protocol::messages::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};

use super::{ApiHandler, Operation, Reply, Rule, controller};
use crate::request::context::Context;

pub(super) struct ListPartitionReassignments;

impl ApiHandler for ListPartitionReassignments {
    type Request = ListPartitionReassignmentsRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const RULE: Rule = Rule::Cluster(Operation::Describe);

    fn handle(
        ctx: &Context<'_>,
        request: ListPartitionReassignmentsRequest,
    ) -> Reply<ListPartitionReassignmentsResponse> {
        // Kafka ignores this request's timeout, so clients may leave it at 0.
        let timeout_ms =
            if request.timeout_ms > 0 { request.timeout_ms } else { controller::TIMEOUT_MS };
        controller::submit(ctx, request, timeout_ms, |error| ListPartitionReassignmentsResponse {
            error_code: error.code(),
            ..ListPartitionReassignmentsResponse::default()
        })
    }
}
