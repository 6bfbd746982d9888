//! A transactional producer for partition 0 of a topic on the shared node.

use std::cell::OnceCell;

use bytes::Bytes;
use ottla_protocol::codec::Records;
use ottla_protocol::ids::{ProducerEpoch, ProducerId, Timestamp};
use ottla_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use ottla_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ottla_protocol::messages::{
    AddPartitionsToTxnRequest, EndTxnRequest, FindCoordinatorRequest, InitProducerIdRequest,
    ProduceRequest,
};
use ottla_protocol::records::{BatchBuilder, BatchOptions};

use super::{call, call_at, node, until};

/// The producer id and epoch of a transactional id, or of a producer without one.
pub(crate) fn producer(id: Option<&str>) -> (i64, i16) {
    let request = InitProducerIdRequest {
        transactional_id: id.map(Into::into),
        transaction_timeout_ms: 60_000,
        ..Default::default()
    };
    // The first FindCoordinator request creates the coordinator's topic.
    if let Some(id) = id {
        let find = FindCoordinatorRequest { key: id.into(), key_type: 1, ..Default::default() };
        until("a coordinator", || call(3, &find).error_code == 0);
    }
    let made = OnceCell::new();
    until("a producer id", || {
        let answer = call(4, &request);
        answer.error_code == 0 && made.set((answer.producer_id, answer.producer_epoch)).is_ok()
    });
    *made.get().unwrap()
}

/// Adds the partition to the transaction, as clients of KIP-98 do.
pub(crate) fn begin(id: &str, (producer_id, producer_epoch): (i64, i16), topic: &str) {
    let request = AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: id.into(),
        v3_and_below_producer_id: producer_id,
        v3_and_below_producer_epoch: producer_epoch,
        v3_and_below_topics: vec![AddPartitionsToTxnTopic {
            name: topic.into(),
            partitions: vec![0],
            ..Default::default()
        }],
        ..Default::default()
    };
    let answer = call(3, &request);
    let parts = &answer.results_by_topic_v3_and_below[0].results_by_partition;
    assert_eq!(parts[0].partition_error_code, 0);
}

/// Writes one record of a transaction.
pub(crate) fn write(id: &str, producer: (i64, i16), topic: &str) {
    write_at(&node().address, id, producer, topic);
}

/// Like [`write`], for the node at `address`.
pub(crate) fn write_at(
    address: &str,
    id: &str,
    (producer_id, producer_epoch): (i64, i16),
    topic: &str,
) {
    let mut builder = BatchBuilder::new(BatchOptions {
        transactional: true,
        producer_id: ProducerId(producer_id),
        producer_epoch: ProducerEpoch(producer_epoch),
        base_sequence: 0,
        ..BatchOptions::default()
    });
    builder.append(Timestamp(1_700_000_000_000), None, Some(b"held")).unwrap();
    let request = ProduceRequest {
        transactional_id: Some(id.into()),
        acks: -1,
        timeout_ms: 30_000,
        topic_data: vec![TopicProduceData {
            name: topic.into(),
            partition_data: vec![PartitionProduceData {
                index: 0,
                records: Some(Records::Bytes(Bytes::from(builder.build().unwrap()))),
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    let answer = call_at(address, 9, &request);
    assert_eq!(answer.responses[0].partition_responses[0].error_code, 0);
}

/// Commits or aborts the transaction.
pub(crate) fn end(id: &str, (producer_id, producer_epoch): (i64, i16), committed: bool) {
    let request = EndTxnRequest {
        transactional_id: id.into(),
        producer_id,
        producer_epoch,
        committed,
        ..Default::default()
    };
    assert_eq!(call(3, &request).error_code, 0);
}
