//! The requests of the idle application, and the results of their responses.

use bytes::Bytes;
use ottla_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use ottla_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use ottla_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ottla_protocol::messages::{
    AlterPartitionReassignmentsRequest, CreateTopicsRequest, IncrementalAlterConfigsRequest,
    ProduceRequest,
};
use ottla_protocol::records::Compression;
use ottla_protocol::{ErrorCode, Records};

use super::STATE;
use crate::clients::Context;
use crate::model::BrokerNumber;
use crate::records::{self, ProducerFields, RecordId};
use crate::time::MILLISECOND;

pub(super) const ALTER: i16 = 1;
pub(super) const CREATE: i16 = 7;
pub(super) const INIT: i16 = 4;
pub(super) const PRODUCE: i16 = 12;
pub(super) const REASSIGN: i16 = 0;

const TIMEOUT_MS: i32 = 5000;
const BROKER_RESOURCE: i8 = 4;

pub(super) fn create(topic: &'static str, replicas: Vec<Vec<BrokerNumber>>) -> CreateTopicsRequest {
    let assignments = (0..).zip(replicas).map(|(partition_index, broker_ids)| {
        CreatableReplicaAssignment { partition_index, broker_ids, ..Default::default() }
    });
    let configs = [
        ("cleanup.policy", if topic == STATE { "compact" } else { "delete" }),
        ("segment.ms", "200"),
        ("min.cleanable.dirty.ratio", "0"),
        ("min.insync.replicas", "1"),
    ];
    let configs = configs.map(|(name, value)| CreatableTopicConfig {
        name: name.into(),
        value: Some(value.into()),
        ..Default::default()
    });
    let topic = CreatableTopic {
        name: topic.into(),
        num_partitions: -1,
        replication_factor: -1,
        assignments: assignments.collect(),
        configs: configs.into(),
        ..Default::default()
    };
    CreateTopicsRequest { topics: vec![topic], timeout_ms: TIMEOUT_MS, ..Default::default() }
}

pub(super) fn is_created(cx: &mut Context<'_>, frame: Bytes) -> Option<bool> {
    let code = cx.decode::<CreateTopicsRequest>(frame, CREATE)?.topics.first()?.error_code;
    Some(code == 0 || code == ErrorCode::TopicAlreadyExists.code())
}

pub(super) fn reassign(
    topic: &'static str,
    replicas: Vec<Vec<BrokerNumber>>,
) -> AlterPartitionReassignmentsRequest {
    let partitions = (0..).zip(replicas).map(|(partition_index, replicas)| ReassignablePartition {
        partition_index,
        replicas: Some(replicas),
        ..Default::default()
    });
    let topic = ReassignableTopic {
        name: topic.into(),
        partitions: partitions.collect(),
        ..Default::default()
    };
    AlterPartitionReassignmentsRequest {
        topics: vec![topic],
        timeout_ms: TIMEOUT_MS,
        ..Default::default()
    }
}

pub(super) fn is_reassigning(cx: &mut Context<'_>, frame: Bytes) -> Option<bool> {
    let response = cx.decode::<AlterPartitionReassignmentsRequest>(frame, REASSIGN)?;
    let mut partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    Some(response.error_code == 0 && partitions.all(|partition| partition.error_code == 0))
}

/// Sets `producer.id.expiration.ms` on all brokers to `expiry` microseconds.
pub(super) fn set_expiry(expiry: u64) -> IncrementalAlterConfigsRequest {
    let config = AlterableConfig {
        name: "producer.id.expiration.ms".into(),
        value: Some((expiry / MILLISECOND).to_string().into()),
        ..Default::default()
    };
    let resource = AlterConfigsResource {
        resource_type: BROKER_RESOURCE,
        configs: vec![config],
        ..Default::default()
    };
    IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() }
}

/// Builds a request with one batch for each partition index.
pub(super) fn produce(
    cx: &Context<'_>,
    topic: &'static str,
    batches: impl IntoIterator<Item = (i32, Vec<RecordId>, Option<ProducerFields>)>,
) -> ProduceRequest {
    let partitions = batches.into_iter().map(|(index, ids, producer)| {
        let batch = records::batch(&ids, cx.wall, producer, Compression::None);
        PartitionProduceData { index, records: Some(Records::Bytes(batch)), ..Default::default() }
    });
    let topic = TopicProduceData {
        name: topic.into(),
        partition_data: partitions.collect(),
        ..Default::default()
    };
    ProduceRequest {
        acks: -1,
        timeout_ms: TIMEOUT_MS,
        topic_data: vec![topic],
        ..Default::default()
    }
}

/// Returns the error code of the response to a request with one batch.
pub(super) fn produce_error(cx: &mut Context<'_>, frame: Bytes) -> Option<i16> {
    let response = cx.decode::<ProduceRequest>(frame, PRODUCE)?;
    Some(response.responses.first()?.partition_responses.first()?.error_code)
}
