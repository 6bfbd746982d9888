//! WriteTxnMarkers (KIP-98, 1228): writes a transaction coordinator's commit or abort markers to partitions
//! that this broker leads.

use std::sync::Arc;

use ottla_config::keys;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{Monotonic, ProducerEpoch, ProducerId};
use ottla_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use ottla_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use ottla_protocol::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use ottla_replication::partition::Partition;
use ottla_storage::{TxnEnd, TxnMarker};

use super::{ApiHandler, Operation, Reply, Rule, Wait};
use crate::coordinator::transaction_markers::{AppendedMarker, is_bumped};
use crate::request::context::Context;
use crate::request::slow_disks;

/// How often a parked request checks whether the ISR is below its minimum size: no wake-up signals that.
const ISR_CHECK_MS: i32 = 500;

pub(super) struct WriteTxnMarkers;

impl ApiHandler for WriteTxnMarkers {
    type Request = WriteTxnMarkersRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=2; // v2 has the transaction.version.
    const RULE: Rule = Rule::ClusterEither(Operation::ClusterAction, Operation::Alter);
    const WRITES_LOGS: bool = true;

    fn locked_partitions(
        ctx: &Context<'_>,
        request: &WriteTxnMarkersRequest,
    ) -> Vec<Arc<Partition>> {
        let topics = request.markers.iter().flat_map(|marker| &marker.topics);
        let replicas = topics.flat_map(|topic| {
            slow_disks::replicas_of(ctx, &topic.name, topic.partition_indexes.iter().copied())
        });
        replicas.collect()
    }

    fn refused(
        _: &Context<'_>,
        request: &WriteTxnMarkersRequest,
        error: ErrorCode,
    ) -> Option<WriteTxnMarkersResponse> {
        let partition = |index: &i32| WritableTxnMarkerPartitionResult {
            partition_index: *index,
            error_code: error.code(),
            ..WritableTxnMarkerPartitionResult::default()
        };
        let topic = |topic: &WritableTxnMarkerTopic| WritableTxnMarkerTopicResult {
            name: topic.name.clone(),
            partitions: topic.partition_indexes.iter().map(partition).collect(),
            ..WritableTxnMarkerTopicResult::default()
        };
        let marker = |marker: &WritableTxnMarker| WritableTxnMarkerResult {
            producer_id: marker.producer_id,
            topics: marker.topics.iter().map(topic).collect(),
            ..WritableTxnMarkerResult::default()
        };
        Some(WriteTxnMarkersResponse {
            markers: request.markers.iter().map(marker).collect(),
            ..WriteTxnMarkersResponse::default()
        })
    }

    fn handle(
        ctx: &Context<'_>,
        request: WriteTxnMarkersRequest,
    ) -> Reply<WriteTxnMarkersResponse> {
        let mut wait = ReplicationWait {
            response: WriteTxnMarkersResponse::default(),
            waits: Vec::new(),
            next_check: Monotonic::NEVER,
            deadline: ctx.deadline(ctx.cache.config().get(keys::REQUEST_TIMEOUT_MS)),
        };
        for marker in request.markers {
            let result = wait.write(ctx, marker);
            // As in Kafka, the response omits markers and topics without partitions.
            if !result.topics.is_empty() {
                wait.response.markers.push(result);
            }
        }
        Reply::now_or_wait(ctx, wait, false)
    }
}

/// A marker that waits for replication.
struct Pending {
    appended: AppendedMarker,
    at: ResultPosition,
}

/// The indexes of a partition's result in the response.
#[derive(Clone, Copy)]
struct ResultPosition {
    marker: usize,
    topic: usize,
    partition: usize,
}

struct ReplicationWait {
    response: WriteTxnMarkersResponse,
    waits: Vec<Pending>,
    next_check: Monotonic,
    deadline: Monotonic,
}

impl ReplicationWait {
    fn write(&mut self, ctx: &Context<'_>, marker: WritableTxnMarker) -> WritableTxnMarkerResult {
        let content = TxnMarker {
            producer_id: ProducerId(marker.producer_id),
            epoch: ProducerEpoch(marker.producer_epoch),
            end: if marker.transaction_result { TxnEnd::Commit } else { TxnEnd::Abort },
            coordinator_epoch: marker.coordinator_epoch,
            timestamp: ctx.now.wall,
        };
        let bumped = is_bumped(marker.transaction_version.into());
        let marker_index = self.response.markers.len();
        let mut topics = Vec::with_capacity(marker.topics.len());
        let requested =
            marker.topics.into_iter().filter(|topic| !topic.partition_indexes.is_empty());
        for topic in requested {
            let mut partitions = Vec::with_capacity(topic.partition_indexes.len());
            for &index in &topic.partition_indexes {
                let error = match append(ctx, &topic.name, index, &content, bumped) {
                    Ok(None) => ErrorCode::None,
                    Ok(Some(appended)) => {
                        let at = ResultPosition {
                            marker: marker_index,
                            topic: topics.len(),
                            partition: partitions.len(),
                        };
                        self.waits.push(Pending { appended, at });
                        ErrorCode::None
                    }
                    Err(error) => error,
                };
                partitions.push(WritableTxnMarkerPartitionResult {
                    partition_index: index,
                    error_code: error.code(),
                    ..WritableTxnMarkerPartitionResult::default()
                });
            }
            topics.push(WritableTxnMarkerTopicResult {
                name: topic.name,
                partitions,
                ..WritableTxnMarkerTopicResult::default()
            });
        }
        WritableTxnMarkerResult {
            producer_id: marker.producer_id,
            topics,
            ..WritableTxnMarkerResult::default()
        }
    }
}

/// Appends a marker. Returns `None` if it is already committed, or else the append to wait for.
fn append(
    ctx: &Context<'_>,
    topic: &str,
    index: i32,
    marker: &TxnMarker,
    bumped: bool,
) -> Result<Option<AppendedMarker>, ErrorCode> {
    // Any partition that is not local is reported to the coordinator as unknown.
    let partition = ctx.partition(topic, index).map_err(|_| ErrorCode::UnknownTopicOrPartition)?;
    ctx.coordinators
        .append_marker(&partition, marker, bumped)
        .map_err(|error| ErrorCode::from(&error))
}

impl Wait<WriteTxnMarkersResponse> for ReplicationWait {
    fn poll(&mut self, ctx: &Context<'_>, _expired: bool) -> Option<WriteTxnMarkersResponse> {
        let expired = ctx.now.monotonic >= self.deadline;
        self.next_check = ctx.deadline(ISR_CHECK_MS);
        let response = &mut self.response;
        self.waits.retain(|wait| {
            let error = match wait.appended.poll(ctx.waiter) {
                Some(error) => error,
                None if expired => ErrorCode::RequestTimedOut,
                None => return true,
            };
            let ResultPosition { marker, topic, partition } = wait.at;
            let topics = response.markers.get_mut(marker).map(|marker| &mut marker.topics);
            let topic = topics.and_then(|topics| topics.get_mut(topic));
            if let Some(slot) = topic.and_then(|topic| topic.partitions.get_mut(partition)) {
                slot.error_code = error.code();
            }
            false
        });
        self.waits.is_empty().then(|| merge_by_producer(std::mem::take(response)))
    }

    fn deadline(&self) -> Monotonic {
        self.deadline.min(self.next_check)
    }
}

/// Merges the results of each producer id, because a Kafka coordinator reads only one per id.
fn merge_by_producer(mut response: WriteTxnMarkersResponse) -> WriteTxnMarkersResponse {
    super::merge_by_key(
        &mut response.markers,
        |marker| marker.producer_id,
        |first, marker| first.topics.extend(marker.topics),
    );
    for marker in &mut response.markers {
        super::merge_by_key(
            &mut marker.topics,
            |topic| topic.name.clone(),
            |first, topic| first.partitions.extend(topic.partitions),
        );
    }
    response
}
