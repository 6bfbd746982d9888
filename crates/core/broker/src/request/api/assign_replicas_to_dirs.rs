//! AssignReplicasToDirs (KIP-858): a broker reports the log directory of each replica.

use ottla_protocol::messages::{AssignReplicasToDirsRequest, AssignReplicasToDirsResponse};

use super::{ApiHandler, Operation, Reply, Rule, controller, error_response};
use crate::request::context::Context;

pub(super) struct AssignReplicasToDirs;

impl ApiHandler for AssignReplicasToDirs {
    type Request = AssignReplicasToDirsRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const RULE: Rule = Rule::Cluster(Operation::ClusterAction);

    fn handle(
        ctx: &Context<'_>,
        request: AssignReplicasToDirsRequest,
    ) -> Reply<AssignReplicasToDirsResponse> {
        controller::submit(ctx, request, controller::TIMEOUT_MS, error_response)
    }
}
