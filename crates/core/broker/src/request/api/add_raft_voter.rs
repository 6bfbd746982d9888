//! AddRaftVoter (KIP-853): promotes an observing controller to a voter.

use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{BrokerId, Monotonic};
use ottla_protocol::messages::add_raft_voter_request::Listener;
use ottla_protocol::messages::{AddRaftVoterRequest, AddRaftVoterResponse};
use ottla_raft::{Address, Endpoint, KRAFT_VERSIONS, ReplicaKey, Voter};

use super::{ApiHandler, Operation, Reply, Rule, Wait, error_with_message, raft, wait_until};
use crate::observability::audit::CONTROLLER;
use crate::quorum::Until;
use crate::request::context::Context;

pub(super) struct AddRaftVoter;

impl ApiHandler for AddRaftVoter {
    type Request = AddRaftVoterRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=1;
    const RULE: Rule = Rule::Cluster(Operation::Alter);

    fn handle(ctx: &Context<'_>, request: AddRaftVoterRequest) -> Reply<AddRaftVoterResponse> {
        let key =
            ReplicaKey { id: BrokerId(request.voter_id), directory_id: request.voter_directory_id };
        let address = match validate(ctx, &request, key) {
            Ok(address) => address,
            Err((error, message)) => return Reply::Now(error_response(error, message)),
        };
        let endpoint = |listener: &Listener| Endpoint {
            listener: listener.name.to_string(),
            host: listener.host.to_string(),
            port: listener.port,
        };
        let voter = Voter {
            key,
            endpoints: request.listeners.iter().map(endpoint).collect(),
            kraft_versions: KRAFT_VERSIONS,
        };
        let until = if request.ack_when_committed { Until::Committed } else { Until::Written };
        let deadline = ctx.deadline(request.timeout_ms);
        Reply::now_or_wait(ctx, add_voter(voter, address, until, deadline), request.timeout_ms <= 0)
    }
}

/// Validates the request, and returns the new voter's address on the default controller listener.
fn validate(
    ctx: &Context<'_>,
    request: &AddRaftVoterRequest,
    key: ReplicaKey,
) -> Result<Address, (ErrorCode, String)> {
    let quorum = ctx.quorum;
    if !raft::is_this_cluster(ctx, request.cluster_id.as_ref()) {
        let message = "the request's cluster id does not match this cluster".to_owned();
        return Err((ErrorCode::InconsistentClusterId, message));
    }
    let description = quorum.describe(ctx.now);
    if description.leader.is_none() {
        let message = "this node is not the leader of the metadata quorum".to_owned();
        return Err((ErrorCode::NotLeaderOrFollower, message));
    }
    if description.voters.iter().any(|voter| voter.key.id == key.id) {
        return Err((ErrorCode::DuplicateVoter, format!("node {} is already a voter", key.id)));
    }
    let names = ctx.cache.static_config().controller_listener_names();
    let listener = names.first().map_or("", String::as_str);
    let Some(endpoint) = request.listeners.iter().find(|endpoint| *endpoint.name == *listener)
    else {
        let message = format!("the request has no endpoint for listener {listener}");
        return Err((ErrorCode::InvalidRequest, message));
    };
    Ok(Address { host: endpoint.host.to_string(), port: endpoint.port })
}

/// Waits for the new voter to catch up with the committed log, then for the voter change.
fn add_voter(
    voter: Voter,
    address: Address,
    until: Until,
    deadline: Monotonic,
) -> impl Wait<AddRaftVoterResponse> {
    let mut in_flight = None;
    wait_until(deadline, move |ctx, expired| {
        let (quorum, id) = (ctx.quorum, voter.key.id);
        if in_flight.is_none() {
            quorum.on_observer(ctx.waiter);
            if quorum.is_caught_up(voter.key, ctx.now) {
                in_flight = Some(quorum.add_voter(voter.clone(), address.clone(), until));
            }
        }
        match in_flight.as_ref().and_then(|in_flight| in_flight.take(ctx.waiter)) {
            Some(Ok(_)) => {
                ctx.audit_context()
                    .report((CONTROLLER, &id.to_string()), format_args!("voter {id} added"));
                Some(AddRaftVoterResponse::default())
            }
            Some(Err(error @ ErrorCode::RequestTimedOut)) => {
                let Address { host, port } = &address;
                let message = format!(
                    "failed to add node {id} as a voter: it does not respond at {host}:{port}, or \
                     a voter change is not committed yet"
                );
                Some(error_response(error, message))
            }
            Some(Err(error)) => {
                Some(error_response(error, format!("failed to add node {id} as a voter: {error}")))
            }
            None => expired.then(|| {
                let message = format!(
                    "timed out waiting for node {id} to catch up with the metadata log of this \
                     quorum"
                );
                error_response(ErrorCode::RequestTimedOut, message)
            }),
        }
    })
}

fn error_response(error: ErrorCode, message: String) -> AddRaftVoterResponse {
    error_with_message(error, Some(&message))
}
