//! UpdateRaftVoter (KIP-853): a voter reports its endpoints to the leader. The leader updates its own entry
//! at the start of an epoch.

use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{BrokerId, LeaderEpoch};
use ottla_protocol::messages::update_raft_voter_request::Listener;
use ottla_protocol::messages::update_raft_voter_response::CurrentLeader;
use ottla_protocol::messages::{UpdateRaftVoterRequest, UpdateRaftVoterResponse};
use ottla_raft::{Endpoint, ReplicaKey, Voter, VoterChange};

use super::{ApiHandler, Operation, Reply, Rule, raft};
use crate::quorum::Until;
use crate::request::context::Context;

pub(super) struct UpdateRaftVoter;

impl ApiHandler for UpdateRaftVoter {
    type Request = UpdateRaftVoterRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const RULE: Rule = Rule::Cluster(Operation::ClusterAction);

    fn handle(
        ctx: &Context<'_>,
        request: UpdateRaftVoterRequest,
    ) -> Reply<UpdateRaftVoterResponse> {
        if let Err(error) = check(ctx, &request) {
            return Reply::Now(build_response(ctx, error));
        }
        if ctx.quorum.kraft_version() == 0 {
            // Kafka's static voters repeat the request until it succeeds. Nothing needs storing: the
            // upgrade of `kraft.version` takes their directory ids from their fetches.
            return Reply::Now(build_response(ctx, ErrorCode::None));
        }
        // Do not wait for the commit, which may need the sender: Kafka does not fetch meanwhile.
        let promise = ctx.quorum.change_voters(change(&request), Until::Written);
        raft::when_decided(ctx, promise, |ctx, result| {
            let result = result.unwrap_or(Err(ErrorCode::RequestTimedOut));
            build_response(ctx, result.err().unwrap_or(ErrorCode::None))
        })
    }
}

fn build_response(ctx: &Context<'_>, error: ErrorCode) -> UpdateRaftVoterResponse {
    let leader = raft::leader(ctx);
    let (host, port) = leader.endpoint.map(|at| (at.host, at.port)).unwrap_or_default();
    UpdateRaftVoterResponse {
        error_code: error.code(),
        current_leader: CurrentLeader {
            leader_id: leader.id.0,
            leader_epoch: leader.epoch.0,
            host: host.into(),
            port: i32::from(port),
            ..CurrentLeader::default()
        },
        ..UpdateRaftVoterResponse::default()
    }
}

fn check(ctx: &Context<'_>, request: &UpdateRaftVoterRequest) -> Result<(), ErrorCode> {
    if !raft::is_this_cluster(ctx, request.cluster_id.as_ref()) {
        return Err(ErrorCode::InconsistentClusterId);
    }
    let quorum = ctx.quorum;
    quorum.check_leader(LeaderEpoch(request.current_leader_epoch))?;
    let voters = quorum.describe(ctx.now).voters;
    let finalized = quorum.kraft_version();
    let range = &request.kraft_version_feature;
    let is_valid = !request.listeners.is_empty()
        && (0..=finalized).contains(&range.min_supported_version)
        && finalized <= range.max_supported_version;
    // A static voter set has no directory ids.
    let is_sender = |voter: ReplicaKey| {
        voter == key(request) || (finalized == 0 && voter.id.0 == request.voter_id)
    };
    if !voters.iter().any(|voter| is_sender(voter.key)) {
        return Err(ErrorCode::VoterNotFound);
    }
    if !is_valid || request.voter_id == ctx.cache.node_id().0 {
        return Err(ErrorCode::InvalidRequest);
    }
    Ok(())
}

fn key(request: &UpdateRaftVoterRequest) -> ReplicaKey {
    ReplicaKey { id: BrokerId(request.voter_id), directory_id: request.voter_directory_id }
}

fn change(request: &UpdateRaftVoterRequest) -> VoterChange {
    let endpoint = |at: &Listener| Endpoint {
        listener: at.name.to_string(),
        host: at.host.to_string(),
        port: at.port,
    };
    let versions = &request.kraft_version_feature;
    VoterChange::Update(Voter {
        key: key(request),
        endpoints: request.listeners.iter().map(endpoint).collect(),
        kraft_versions: (versions.min_supported_version, versions.max_supported_version),
    })
}
