//! AlterPartition: a leader changes the ISR of its partitions (KIP-497, 903).

use ottla_protocol::messages::{AlterPartitionRequest, AlterPartitionResponse};

use super::{ApiHandler, Operation, Reply, Rule, controller, error_response};
use crate::request::context::Context;

pub(super) struct AlterPartition;

impl ApiHandler for AlterPartition {
    type Request = AlterPartitionRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 2..=3;
    const RULE: Rule = Rule::Cluster(Operation::ClusterAction);

    fn handle(ctx: &Context<'_>, request: AlterPartitionRequest) -> Reply<AlterPartitionResponse> {
        controller::submit(ctx, request, controller::TIMEOUT_MS, error_response)
    }
}
