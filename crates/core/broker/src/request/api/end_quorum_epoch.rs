//! EndQuorumEpoch (KIP-595, 853): the leader of the metadata quorum resigns.

use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{BrokerId, LeaderEpoch};
use ottla_protocol::messages::end_quorum_epoch_response::{NodeEndpoint, PartitionData, TopicData};
use ottla_protocol::messages::{
    EndQuorumEpochRequest, EndQuorumEpochResponse, end_quorum_epoch_request as request,
};
use ottla_raft::EndEpochRequest;

use super::begin_quorum_epoch::quorum_epoch_helpers;
use super::{ApiHandler, Operation, Reply, Rule, raft};
use crate::request::context::Context;

pub(super) struct EndQuorumEpoch;

impl ApiHandler for EndQuorumEpoch {
    type Request = EndQuorumEpochRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=1;
    const RULE: Rule = Rule::Cluster(Operation::ClusterAction);

    fn handle(ctx: &Context<'_>, request: EndQuorumEpochRequest) -> Reply<EndQuorumEpochResponse> {
        let partition = match validate(ctx, &request) {
            Ok(partition) => partition,
            Err(error) => return Reply::Now(error_response(error)),
        };
        let candidates = partition.preferred_candidates.iter().map(|key| key.candidate_id);
        let successors = partition.preferred_successors.iter().copied().chain(candidates);
        let end = EndEpochRequest {
            leader: BrokerId(partition.leader_id),
            epoch: LeaderEpoch(partition.leader_epoch),
            successors: successors.map(BrokerId).collect(),
        };
        let promise = ctx.quorum.end_epoch(end);
        raft::when_decided(ctx, promise, |ctx, checked| response(ctx, raft::checked(checked)))
    }
}

quorum_epoch_helpers!(EndQuorumEpochRequest, EndQuorumEpochResponse);
