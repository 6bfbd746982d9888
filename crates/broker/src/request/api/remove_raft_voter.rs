//! RemoveRaftVoter (KIP-853): a controller votes no longer, and goes on following the metadata log.

use ottla_protocol::ErrorCode;
use ottla_protocol::ids::BrokerId;
use ottla_protocol::messages::{RemoveRaftVoterRequest, RemoveRaftVoterResponse};
use ottla_raft::{ReplicaKey, VoterChange};

use super::{Handler, Operation, Reply, Rule, raft};
use crate::observability::audit::CONTROLLER;
use crate::quorum::Until;
use crate::request::context::Context;

/// The RemoveRaftVoter API.
pub(super) struct RemoveRaftVoter;

impl Handler for RemoveRaftVoter {
    type Request = RemoveRaftVoterRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const RULE: Rule = Rule::Cluster(Operation::Alter);

    fn handle(
        ctx: &Context<'_>,
        request: RemoveRaftVoterRequest,
    ) -> Reply<RemoveRaftVoterResponse> {
        let (id, directory_id) = (BrokerId(request.voter_id), request.voter_directory_id);
        if !raft::is_this_cluster(ctx, request.cluster_id.as_ref()) {
            let message = "the request's cluster id does not match this cluster".to_owned();
            return Reply::Now(answer(ErrorCode::InconsistentClusterId, message));
        }
        let change = VoterChange::Remove(ReplicaKey { id, directory_id });
        let promise = ctx.quorum.change_voters(change, Until::Committed);
        raft::when_decided(ctx, promise, move |ctx, said| match said {
            Some(Ok(_)) => {
                ctx.audit_context()
                    .report((CONTROLLER, &id.to_string()), format_args!("voter {id} removed"));
                RemoveRaftVoterResponse::default()
            }
            // The code of Kafka for the only voter, too.
            Some(Err(error @ ErrorCode::VoterNotFound)) => {
                let which = format!("node {id} with directory {directory_id}");
                answer(error, format!("{which} is not a voter, or is the only voter"))
            }
            said => {
                let error = said.and_then(Result::err).unwrap_or(ErrorCode::RequestTimedOut);
                answer(error, format!("failed to remove voter {id}: {error}"))
            }
        })
    }
}

fn answer(error: ErrorCode, message: String) -> RemoveRaftVoterResponse {
    RemoveRaftVoterResponse {
        error_code: error.code(),
        error_message: Some(message.into()),
        ..RemoveRaftVoterResponse::default()
    }
}
