//! Vote (KIP-595, 853, 996): a candidate requests a vote or pre-vote in the metadata quorum.

use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset};
use ottla_protocol::messages::vote_response::{NodeEndpoint, PartitionData, TopicData};
use ottla_protocol::messages::{VoteRequest, VoteResponse, vote_request as request};
use ottla_raft::{ReplicaKey, VoteResult};

use super::{ApiHandler, Operation, Reply, Rule, error_response, raft};
use crate::request::context::Context;

pub(super) struct Vote;

impl ApiHandler for Vote {
    type Request = VoteRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=2;
    const RULE: Rule = Rule::Cluster(Operation::ClusterAction);

    fn handle(ctx: &Context<'_>, request: VoteRequest) -> Reply<VoteResponse> {
        let reject = |error| Reply::Now(error_response(error));
        if !raft::is_this_cluster(ctx, request.cluster_id.as_ref()) {
            return reject(ErrorCode::InconsistentClusterId);
        }
        let Some(partition) = metadata_partition(&request) else {
            return reject(ErrorCode::InvalidRequest);
        };
        let vote = to_vote_request(request.voter_id, partition);
        let promise = ctx.quorum.vote(vote);
        raft::when_decided(ctx, promise, |ctx, result| match result {
            Some(result) => response(ctx, &result),
            None => error_response(ErrorCode::RequestTimedOut),
        })
    }
}

/// The request's partition, if it names the metadata log and nothing else.
fn metadata_partition(request: &VoteRequest) -> Option<&request::PartitionData> {
    let [topic] = request.topics.as_slice() else { return None };
    let [partition] = topic.partitions.as_slice() else { return None };
    let is_metadata = *topic.topic_name == *raft::METADATA_TOPIC && partition.partition_index == 0;
    is_metadata.then_some(partition)
}

fn to_vote_request(voter_id: i32, partition: &request::PartitionData) -> ottla_raft::VoteRequest {
    let voter = ReplicaKey { id: BrokerId(voter_id), directory_id: partition.voter_directory_id };
    ottla_raft::VoteRequest {
        candidate: ReplicaKey {
            id: BrokerId(partition.replica_id),
            directory_id: partition.replica_directory_id,
        },
        epoch: LeaderEpoch(partition.replica_epoch),
        last_epoch: LeaderEpoch(partition.last_offset_epoch),
        log_end: Offset(partition.last_offset),
        pre_vote: partition.pre_vote,
        voter: (voter_id >= 0).then_some(voter),
    }
}

fn response(ctx: &Context<'_>, result: &VoteResult) -> VoteResponse {
    let leader = raft::leader(ctx);
    // Include the endpoint only if the leader in the vote result is still the current leader.
    let is_current_leader = result.leader == Some(leader.id);
    let endpoint = if is_current_leader && ctx.version() >= 1 { leader.endpoint } else { None };
    let partition = PartitionData {
        partition_index: 0,
        error_code: result.refused.map_or(ErrorCode::None, ErrorCode::from).code(),
        leader_id: result.leader.unwrap_or(BrokerId::NONE).0,
        leader_epoch: result.epoch.0,
        vote_granted: result.granted,
        ..PartitionData::default()
    };
    let topic = TopicData {
        topic_name: raft::METADATA_TOPIC.into(),
        partitions: vec![partition],
        ..TopicData::default()
    };
    let node = |endpoint: ottla_raft::Endpoint| NodeEndpoint {
        node_id: leader.id.0,
        host: endpoint.host.into(),
        port: endpoint.port,
        ..NodeEndpoint::default()
    };
    VoteResponse {
        topics: vec![topic],
        node_endpoints: endpoint.map(node).into_iter().collect(),
        ..VoteResponse::default()
    }
}
