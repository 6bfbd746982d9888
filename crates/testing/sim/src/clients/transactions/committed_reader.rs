//! Reads partitions with `read_committed`, one request at a time and without a fetch session.

use bytes::Bytes;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use ottla_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_protocol::messages::{FetchRequest, ListOffsetsRequest};

use crate::clients::fetch::{Item, READ_COMMITTED, decode_one, read_and_record};
use crate::clients::{Connections, Context, LateDelivery};
use crate::model::PartitionId;

const FETCH: i16 = 17;
const LIST: i16 = 7;
const LATEST: i64 = -1;

#[derive(Default)]
pub(super) struct CommittedReader {
    connections: Connections,
    in_flight: Option<Request>,
}

enum Request {
    List(PartitionId, i8),
    Fetch(PartitionId, i64),
}

/// The result of a ListOffsets or Fetch request.
pub(super) enum ReadResult {
    /// The request failed and must be repeated.
    Nothing,
    /// The partition, the isolation level and the end offset at that level.
    End(PartitionId, i8, i64),
    /// The partition, its entries and the next fetch offset.
    Items(PartitionId, Vec<Item>, i64),
}

impl CommittedReader {
    pub(super) fn is_busy(&self) -> bool {
        self.in_flight.is_some()
    }

    /// Whether the current event arrived on this reader's connection.
    pub(super) fn owns(&self, cx: &Context<'_>) -> bool {
        self.connections.is(cx.connection)
    }

    /// Requests the end offset of a partition.
    pub(super) fn list(&mut self, cx: &mut Context<'_>, partition_id: PartitionId, isolation: i8) {
        let partition = ListOffsetsPartition {
            partition_index: partition_id.1,
            timestamp: LATEST,
            ..Default::default()
        };
        let name = cx.model.topics[&partition_id.0].name.as_str().into();
        let topic = ListOffsetsTopic { name, partitions: vec![partition], ..Default::default() };
        let request = ListOffsetsRequest {
            replica_id: -1,
            isolation_level: isolation,
            topics: vec![topic],
            ..Default::default()
        };
        self.connections.to(cx.model.leader(partition_id)).send(cx, LIST, &request);
        self.in_flight = Some(Request::List(partition_id, isolation));
    }

    /// Fetches a partition from offset `next`.
    pub(super) fn fetch(&mut self, cx: &mut Context<'_>, partition_id: PartitionId, next: i64) {
        let bytes_max = cx.traffic.partition_limit(cx.rng);
        let name = &cx.model.topics[&partition_id.0].name;
        let partition = FetchPartition {
            partition: partition_id.1,
            current_leader_epoch: cx.model.leaders.leader_epoch(name, partition_id.1),
            fetch_offset: next,
            partition_max_bytes: bytes_max,
            ..FetchPartition::default()
        };
        let partitions = vec![partition];
        let topic = FetchTopic { topic_id: partition_id.0, partitions, ..FetchTopic::default() };
        let request = FetchRequest {
            max_wait_ms: *cx.rng.pick(&[0, 50]),
            min_bytes: 1,
            max_bytes: 1 << 20,
            session_epoch: -1,
            isolation_level: READ_COMMITTED,
            topics: vec![topic],
            ..FetchRequest::default()
        };
        self.connections.to(cx.model.leader(partition_id)).send(cx, FETCH, &request);
        self.in_flight = Some(Request::Fetch(partition_id, next));
    }

    pub(super) fn on_response(&mut self, cx: &mut Context<'_>, frame: Bytes) -> ReadResult {
        match self.in_flight.take() {
            Some(Request::List(partition_id, isolation)) => {
                listed(cx, frame, partition_id, isolation)
            }
            Some(Request::Fetch(partition_id, next)) => fetched(cx, frame, partition_id, next),
            None => {
                cx.unsolicited_response();
                ReadResult::Nothing
            }
        }
    }

    /// Closes the connections and abandons the request in flight.
    pub(super) fn close(&mut self, cx: &mut Context<'_>) {
        if self.connections.close(cx, LateDelivery::Lost) {
            self.in_flight = None;
        }
    }

    pub(super) fn on_disconnect(&mut self, cx: &mut Context<'_>) {
        self.connections.lost(cx);
        self.in_flight = None;
    }
}

fn listed(
    cx: &mut Context<'_>,
    frame: Bytes,
    partition_id: PartitionId,
    isolation: i8,
) -> ReadResult {
    let Some(response) = cx.decode::<ListOffsetsRequest>(frame, LIST) else {
        return ReadResult::Nothing;
    };
    match response.topics.first().and_then(|topic| topic.partitions.first()) {
        Some(found) if found.error_code == 0 => {
            ReadResult::End(partition_id, isolation, found.offset)
        }
        found => on_error(cx, "ListOffsets", found.map_or(-1, |found| found.error_code)),
    }
}

fn fetched(cx: &mut Context<'_>, frame: Bytes, partition_id: PartitionId, next: i64) -> ReadResult {
    let Some(data) = decode_one(cx, frame, FETCH, partition_id) else { return ReadResult::Nothing };
    if data.error_code != 0 {
        return on_error(cx, "Fetch", data.error_code);
    }
    read_and_record(cx, partition_id, &data, next, READ_COMMITTED)
        .map_or(ReadResult::Nothing, |read| ReadResult::Items(partition_id, read.items, read.next))
}

/// Reports a violation unless a fault explains the error. No client deletes the records that it reads.
fn on_error(cx: &mut Context<'_>, api: &str, code: i16) -> ReadResult {
    match ErrorCode::from_code(code) {
        Some(ErrorCode::KafkaStorageError | ErrorCode::NotLeaderOrFollower)
            if cx.model.disk_fault => {}
        Some(ErrorCode::FencedLeaderEpoch | ErrorCode::UnknownLeaderEpoch)
            if cx.model.leaders.is_cluster => {}
        Some(code) if cx.model.leaders.is_retriable(code) => {}
        _ => cx.unexpected(api, code),
    }
    ReadResult::Nothing
}
