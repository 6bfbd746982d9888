//! AlterPartitionReassignments (KIP-455): starts or cancels partition reassignments.

use bytestring::ByteString;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::alter_partition_reassignments_request::ReassignableTopic;
use ottla_protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use ottla_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
};

use super::{ApiHandler, Operation, Reply, Rule, controller};
use crate::request::context::Context;
use crate::security::NOT_AUTHORIZED;

pub(super) struct AlterPartitionReassignments;

impl ApiHandler for AlterPartitionReassignments {
    type Request = AlterPartitionReassignmentsRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=1;
    const RULE: Rule = Rule::Cluster(Operation::Alter);

    fn handle(
        ctx: &Context<'_>,
        request: AlterPartitionReassignmentsRequest,
    ) -> Reply<AlterPartitionReassignmentsResponse> {
        let timeout_ms = request.timeout_ms;
        controller::submit(ctx, request, timeout_ms, |error| AlterPartitionReassignmentsResponse {
            error_code: error.code(),
            ..AlterPartitionReassignmentsResponse::default()
        })
    }

    fn refused(
        _: &Context<'_>,
        request: &AlterPartitionReassignmentsRequest,
        error: ErrorCode,
    ) -> Option<AlterPartitionReassignmentsResponse> {
        let (error_code, message) = (error.code(), ByteString::from_static(NOT_AUTHORIZED));
        let topic = |topic: &ReassignableTopic| ReassignableTopicResponse {
            name: topic.name.clone(),
            partitions: topic
                .partitions
                .iter()
                .map(|partition| ReassignablePartitionResponse {
                    partition_index: partition.partition_index,
                    error_code,
                    error_message: Some(message.clone()),
                    ..ReassignablePartitionResponse::default()
                })
                .collect(),
            ..ReassignableTopicResponse::default()
        };
        Some(AlterPartitionReassignmentsResponse {
            error_code,
            error_message: Some(message.clone()),
            responses: request.topics.iter().map(topic).collect(),
            ..AlterPartitionReassignmentsResponse::default()
        })
    }
}
