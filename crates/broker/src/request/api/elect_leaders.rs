//! ElectLeaders (KIP-183, 460): preferred leaders, or leaders that may lack records.

use bytestring::ByteString;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::elect_leaders_request::TopicPartitions;
use ottla_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use ottla_protocol::messages::{ElectLeadersRequest, ElectLeadersResponse};

use super::{Handler, Operation, Reply, Rule, forward};
use crate::request::context::Context;
use crate::security::NOT_AUTHORIZED;

/// The ElectLeaders API.
pub(super) struct ElectLeaders;

impl Handler for ElectLeaders {
    type Request = ElectLeadersRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=2;
    const RULE: Rule = Rule::Cluster(Operation::Alter);

    fn handle(ctx: &Context<'_>, request: ElectLeadersRequest) -> Reply<ElectLeadersResponse> {
        let version = ctx.version();
        let wanted = request.topic_partitions.clone().unwrap_or_default();
        let timeout_ms = request.timeout_ms;
        forward::forward(ctx, request, timeout_ms, move |error| {
            answer(version, &wanted, (error, None))
        })
    }

    fn refused(
        ctx: &Context<'_>,
        request: &ElectLeadersRequest,
        error: ErrorCode,
    ) -> Option<ElectLeadersResponse> {
        let wanted = request.topic_partitions.as_deref().unwrap_or_default();
        Some(answer(ctx.version(), wanted, (error, Some(NOT_AUTHORIZED))))
    }
}

/// The same error for each partition.
fn answer(
    version: i16,
    wanted: &[TopicPartitions],
    (error, message): (ErrorCode, Option<&'static str>),
) -> ElectLeadersResponse {
    let partition = |partition_id: &i32| PartitionResult {
        partition_id: *partition_id,
        error_code: error.code(),
        error_message: message.map(ByteString::from_static),
        ..PartitionResult::default()
    };
    let topic = |wish: &TopicPartitions| ReplicaElectionResult {
        topic: wish.topic.clone(),
        partition_result: wish.partitions.iter().map(partition).collect(),
        ..ReplicaElectionResult::default()
    };
    ElectLeadersResponse {
        // Version 0 has errors of partitions only.
        error_code: if version >= 1 { error.code() } else { 0 },
        replica_election_results: wanted.iter().map(topic).collect(),
        ..ElectLeadersResponse::default()
    }
}
