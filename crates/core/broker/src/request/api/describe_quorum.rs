//! DescribeQuorum (KIP-595, 836, 853): describes the state of the metadata quorum.
//!
//! Nodes also exchange health reports with the voters in a tagged field, for which they need ClusterAction.

use ottla_protocol::codec::UnknownTaggedField;
use ottla_protocol::ids::{BrokerId, LeaderEpoch};
use ottla_protocol::messages::describe_quorum_response::{
    Listener, Node, PartitionData, ReplicaState, TopicData,
};
use ottla_protocol::messages::{DescribeQuorumRequest, DescribeQuorumResponse};
use ottla_protocol::{ErrorCode, Uuid};
use ottla_raft::{Description, ReplicaDescription};
use ottla_security::Resource;

use super::raft::METADATA_TOPIC;
use super::{ApiHandler, Operation, Reply, Rule, error_with_message};
use crate::observability::health::REPORT_TAG;
use crate::request::context::Context;
use crate::security::NOT_AUTHORIZED;

/// The first version with directory ids and listeners (KIP-853).
const DIRECTORIES_FROM: i16 = 2;

pub(super) struct DescribeQuorum;

impl ApiHandler for DescribeQuorum {
    type Request = DescribeQuorumRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=2;
    const RULE: Rule = Rule::ClusterEither(Operation::Describe, Operation::ClusterAction);

    fn handle(ctx: &Context<'_>, request: DescribeQuorumRequest) -> Reply<DescribeQuorumResponse> {
        let report = request.unknown_tagged_fields.as_slice().iter().find(|f| f.tag == REPORT_TAG);
        let has_authorized_report =
            report.is_some() && ctx.authorize_quietly(Operation::ClusterAction, Resource::Cluster);
        // As in Kafka, ClusterAction does not allow a request without a report.
        if !has_authorized_report
            && let Err(error) = ctx.check(Operation::Describe, Resource::Cluster)
        {
            return Reply::Now(error_with_message(error, Some(NOT_AUTHORIZED)));
        }
        if !is_for_metadata_partition(&request) {
            return Reply::Now(unknown_partitions(request));
        }
        let mut response = response(&ctx.quorum.describe(ctx.now), ctx.version());
        if has_authorized_report
            && let Some(field) = report
            && let Some(data) = ctx.env.exchange_health_reports(&field.data)
        {
            response.unknown_tagged_fields.push(UnknownTaggedField { tag: REPORT_TAG, data });
        }
        Reply::Now(response)
    }
}

/// Whether the request names exactly the metadata partition. As in Kafka, any other request fails.
fn is_for_metadata_partition(request: &DescribeQuorumRequest) -> bool {
    let [topic] = request.topics.as_slice() else { return false };
    let [partition] = topic.partitions.as_slice() else { return false };
    *topic.topic_name == *METADATA_TOPIC && partition.partition_index == 0
}

fn unknown_partitions(request: DescribeQuorumRequest) -> DescribeQuorumResponse {
    let topics = request.topics.into_iter().map(|topic| TopicData {
        topic_name: topic.topic_name,
        partitions: topic
            .partitions
            .into_iter()
            .map(|partition| PartitionData {
                partition_index: partition.partition_index,
                error_code: ErrorCode::UnknownTopicOrPartition.code(),
                ..PartitionData::default()
            })
            .collect(),
        ..TopicData::default()
    });
    DescribeQuorumResponse { topics: topics.collect(), ..DescribeQuorumResponse::default() }
}

fn response(quorum: &Description, version: i16) -> DescribeQuorumResponse {
    let error =
        if quorum.leader.is_some() { ErrorCode::None } else { ErrorCode::NotLeaderOrFollower };
    let replicas = |all: &[ReplicaDescription]| -> Vec<ReplicaState> {
        all.iter().map(|state| replica(state, version)).collect()
    };
    let nodes = if version >= DIRECTORIES_FROM { quorum.voters.as_slice() } else { &[] };
    let partition = PartitionData {
        partition_index: 0,
        error_code: error.code(),
        leader_id: quorum.leader.map_or(BrokerId::NONE, |leader| leader.id).0,
        leader_epoch: LeaderEpoch::max(quorum.epoch, LeaderEpoch(0)).0,
        high_watermark: quorum.high_watermark.0,
        current_voters: replicas(&quorum.voters),
        observers: replicas(&quorum.observers),
        ..PartitionData::default()
    };
    let topic = TopicData {
        topic_name: METADATA_TOPIC.into(),
        partitions: vec![partition],
        ..TopicData::default()
    };
    DescribeQuorumResponse {
        topics: vec![topic],
        nodes: nodes.iter().map(node).collect(),
        ..DescribeQuorumResponse::default()
    }
}

fn replica(replica: &ReplicaDescription, version: i16) -> ReplicaState {
    ReplicaState {
        replica_id: replica.key.id.0,
        replica_directory_id: if version >= DIRECTORIES_FROM {
            replica.key.directory_id
        } else {
            Uuid::ZERO
        },
        log_end_offset: replica.log_end.0,
        last_fetch_timestamp: replica.last_fetch.0,
        last_caught_up_timestamp: replica.last_caught_up.0,
        ..ReplicaState::default()
    }
}

fn node(voter: &ReplicaDescription) -> Node {
    let listeners = voter.endpoints.iter().map(|endpoint| Listener {
        name: endpoint.listener.as_str().into(),
        host: endpoint.host.as_str().into(),
        port: endpoint.port,
        ..Listener::default()
    });
    Node { node_id: voter.key.id.0, listeners: listeners.collect(), ..Node::default() }
}
