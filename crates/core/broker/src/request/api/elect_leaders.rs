//! ElectLeaders (KIP-183, 460): triggers preferred or unclean leader elections.

use bytestring::ByteString;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::elect_leaders_request::TopicPartitions;
use ottla_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use ottla_protocol::messages::{ElectLeadersRequest, ElectLeadersResponse};

use super::{ApiHandler, Operation, Reply, Rule, controller};
use crate::request::context::Context;
use crate::security::NOT_AUTHORIZED;

pub(super) struct ElectLeaders;

impl ApiHandler for ElectLeaders {
    type Request = ElectLeadersRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=2;
    const RULE: Rule = Rule::Cluster(Operation::Alter);

    fn handle(ctx: &Context<'_>, request: ElectLeadersRequest) -> Reply<ElectLeadersResponse> {
        let version = ctx.version();
        let requested = request.topic_partitions.clone().unwrap_or_default();
        let timeout_ms = request.timeout_ms;
        controller::submit(ctx, request, timeout_ms, move |error| {
            error_response(version, &requested, error, None)
        })
    }

    fn refused(
        ctx: &Context<'_>,
        request: &ElectLeadersRequest,
        error: ErrorCode,
    ) -> Option<ElectLeadersResponse> {
        let requested = request.topic_partitions.as_deref().unwrap_or_default();
        Some(error_response(ctx.version(), requested, error, Some(NOT_AUTHORIZED)))
    }
}

fn error_response(
    version: i16,
    requested: &[TopicPartitions],
    error: ErrorCode,
    message: Option<&'static str>,
) -> ElectLeadersResponse {
    let partition = |partition_id: &i32| PartitionResult {
        partition_id: *partition_id,
        error_code: error.code(),
        error_message: message.map(ByteString::from_static),
        ..PartitionResult::default()
    };
    let topic = |topic: &TopicPartitions| ReplicaElectionResult {
        topic: topic.topic.clone(),
        partition_result: topic.partitions.iter().map(partition).collect(),
        ..ReplicaElectionResult::default()
    };
    ElectLeadersResponse {
        // Version 0 has no top-level error code.
        error_code: if version >= 1 { error.code() } else { 0 },
        replica_election_results: requested.iter().map(topic).collect(),
        ..ElectLeadersResponse::default()
    }
}
