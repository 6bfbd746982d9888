//! BeginQuorumEpoch (KIP-595, 853): a newly elected leader of the metadata quorum announces its epoch.

use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{BrokerId, LeaderEpoch};
use ottla_protocol::messages::begin_quorum_epoch_response::{
    NodeEndpoint, PartitionData, TopicData,
};
use ottla_protocol::messages::{
    BeginQuorumEpochRequest, BeginQuorumEpochResponse, begin_quorum_epoch_request as request,
};
use ottla_raft::{Address, BeginEpochRequest, ReplicaKey};

use super::{ApiHandler, Operation, Reply, Rule, raft};
use crate::request::context::Context;

pub(super) struct BeginQuorumEpoch;

impl ApiHandler for BeginQuorumEpoch {
    type Request = BeginQuorumEpochRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=1;
    const RULE: Rule = Rule::Cluster(Operation::ClusterAction);

    fn handle(
        ctx: &Context<'_>,
        request: BeginQuorumEpochRequest,
    ) -> Reply<BeginQuorumEpochResponse> {
        let partition = match validate(ctx, &request) {
            Ok(partition) => partition,
            Err(error) => return Reply::Now(error_response(error)),
        };
        let voter = BrokerId(request.voter_id);
        let directory_id = partition.voter_directory_id;
        let names = ctx.cache.static_config().controller_listener_names();
        let endpoint = names.iter().find_map(|name| {
            request.leader_endpoints.iter().find(|endpoint| **name == *endpoint.name)
        });
        let begin = BeginEpochRequest {
            leader: BrokerId(partition.leader_id),
            epoch: LeaderEpoch(partition.leader_epoch),
            address: endpoint
                .map(|endpoint| Address { host: endpoint.host.to_string(), port: endpoint.port }),
            meant: (voter.0 >= 0).then_some(ReplicaKey { id: voter, directory_id }),
        };
        let promise = ctx.quorum.begin_epoch(begin);
        raft::when_decided(ctx, promise, |ctx, checked| response(ctx, raft::checked(checked)))
    }
}

/// Defines the helpers of BeginQuorumEpoch and EndQuorumEpoch, whose messages are distinct types with the
/// same fields. The calling module must import the nested message types, such as `PartitionData`.
macro_rules! quorum_epoch_helpers {
    ($request:ident, $response:ident) => {
        /// Returns the request's only partition, which must be this cluster's metadata partition.
        fn validate<'a>(
            ctx: &Context<'_>,
            request: &'a $request,
        ) -> Result<&'a request::PartitionData, ErrorCode> {
            if !raft::is_this_cluster(ctx, request.cluster_id.as_ref()) {
                return Err(ErrorCode::InconsistentClusterId);
            }
            if let [topic] = request.topics.as_slice()
                && let [partition] = topic.partitions.as_slice()
                && *topic.topic_name == *raft::METADATA_TOPIC
                && partition.partition_index == 0
            {
                return Ok(partition);
            }
            Err(ErrorCode::InvalidRequest)
        }

        fn error_response(error: ErrorCode) -> $response {
            $response { error_code: error.code(), ..Default::default() }
        }

        /// Builds a response with a partition-level error code and the current quorum leader.
        fn response(ctx: &Context<'_>, error: ErrorCode) -> $response {
            let leader = raft::leader(ctx);
            let partition = PartitionData {
                partition_index: 0,
                error_code: error.code(),
                leader_id: leader.id.0,
                leader_epoch: leader.epoch.0,
                ..PartitionData::default()
            };
            let topic = TopicData {
                topic_name: raft::METADATA_TOPIC.into(),
                partitions: vec![partition],
                ..TopicData::default()
            };
            let endpoint = if ctx.version() >= 1 { leader.endpoint } else { None };
            let node = endpoint.map(|endpoint| NodeEndpoint {
                node_id: leader.id.0,
                host: endpoint.host.into(),
                port: endpoint.port,
                ..NodeEndpoint::default()
            });
            let node_endpoints = node.into_iter().collect();
            $response { topics: vec![topic], node_endpoints, ..Default::default() }
        }
    };
}
pub(super) use quorum_epoch_helpers;

quorum_epoch_helpers!(BeginQuorumEpochRequest, BeginQuorumEpochResponse);
