//! ListPartitionReassignments (KIP-455): lists the ongoing reassignments.

use ottla_protocol::messages::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};

use super::{Handler, Operation, Reply, Rule, forward};
use crate::request::context::Context;

pub(super) struct ListPartitionReassignments;

impl Handler for ListPartitionReassignments {
    type Request = ListPartitionReassignmentsRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const RULE: Rule = Rule::Cluster(Operation::Describe);

    fn handle(
        ctx: &Context<'_>,
        request: ListPartitionReassignmentsRequest,
    ) -> Reply<ListPartitionReassignmentsResponse> {
        let timeout_ms = request.timeout_ms;
        forward::forward(ctx, request, timeout_ms, |error| ListPartitionReassignmentsResponse {
            error_code: error.code(),
            ..ListPartitionReassignmentsResponse::default()
        })
    }
}
