//! RemoveRaftVoter (KIP-853): removes a controller from the voter set; it continues as an observer.

use ottla_protocol::ErrorCode;
use ottla_protocol::ids::BrokerId;
use ottla_protocol::messages::{RemoveRaftVoterRequest, RemoveRaftVoterResponse};
use ottla_raft::{ReplicaKey, VoterChange};

use super::{ApiHandler, Operation, Reply, Rule, error_with_message, raft};
use crate::observability::audit::CONTROLLER;
use crate::quorum::Until;
use crate::request::context::Context;

pub(super) struct RemoveRaftVoter;

impl ApiHandler for RemoveRaftVoter {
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
            return Reply::Now(error_response(ErrorCode::InconsistentClusterId, message));
        }
        let change = VoterChange::Remove(ReplicaKey { id, directory_id });
        let promise = ctx.quorum.change_voters(change, Until::Committed);
        raft::when_decided(ctx, promise, move |ctx, result| match result {
            Some(Ok(_)) => {
                ctx.audit_context()
                    .report((CONTROLLER, &id.to_string()), format_args!("voter {id} removed"));
                RemoveRaftVoterResponse::default()
            }
            // Kafka also returns this error for an attempt to remove the only voter.
            Some(Err(error @ ErrorCode::VoterNotFound)) => {
                let which = format!("node {id} with directory {directory_id}");
                error_response(error, format!("{which} is not a voter, or is the only voter"))
            }
            result => {
                let error = result.and_then(Result::err).unwrap_or(ErrorCode::RequestTimedOut);
                error_response(error, format!("failed to remove voter {id}: {error}"))
            }
        })
    }
}

fn error_response(error: ErrorCode, message: String) -> RemoveRaftVoterResponse {
    error_with_message(error, Some(&message))
}
