//! Reads and appends to the metadata partitions that other brokers lead, as an ordinary client would.
//!
//! Each leader has one long poll for all its partitions. A partition that becomes ready while that poll is
//! running uses short polls on another connection, and joins the next long poll.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use ottla_config::REMOTE_LOG_METADATA_TOPIC;
use ottla_protocol::codec::ApiRequest;
use ottla_protocol::ids::{BrokerId, Monotonic, Offset};
use ottla_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use ottla_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ottla_protocol::messages::{
    FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse, ProduceRequest,
    ProduceResponse,
};
use ottla_protocol::{ErrorCode, Records};
use ottla_runtime::rpc::{Channel, Route, Sender, TrafficClass};

use super::RequestId;
use super::consumer::Need;
use super::driver::{Message, MetadataPartition, Run, Subscribed};
use super::producer::{AppendFailure, Finished, PRODUCE_VERSION};

/// Versions that Kafka 3.9 supports. This Fetch version identifies topics by id.
const FETCH_VERSION: i16 = 13;
const LIST_OFFSETS_VERSION: i16 = 7;

const LONG_POLL_MS: i32 = 5000;
const SHORT_POLL_MS: i32 = 250;

/// How long the leader waits for its followers. Later Produce requests queue behind that wait.
const REPLICATION_TIMEOUT_MS: i32 = 5000;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

const FETCH_BYTES_MAX: i32 = 4 << 20;
const PARTITION_BYTES_MAX: i32 = 1 << 20;

/// The special timestamps of ListOffsets.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

/// The replica id of a consumer. A new leader gives it no end offset that may be stale (KIP-207).
const CONSUMER: i32 = -1;

/// Stands for a request that got no response.
const NO_RESPONSE: ErrorCode = ErrorCode::NetworkException;

/// The kinds of requests. Each has its own connection to a leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    LongPoll,
    ShortPoll,
    ListOffsets,
    Produce,
}

/// Identifies a request and its destination.
#[derive(Debug, Clone, Copy)]
struct Call {
    id: RequestId,
    leader: BrokerId,
    kind: Kind,
}

/// The outcome of a request.
pub(super) struct Response {
    call: Call,
    /// The results by partition index. A partition without one has the error `missing`.
    results: BTreeMap<i32, Result<Found, ErrorCode>>,
    missing: ErrorCode,
}

/// A partition's successful result.
enum Found {
    Offset(Offset),
    Records { bytes: Bytes, log_start: Offset },
    Appended,
}

/// The requests in flight: at most one of each kind per leader.
#[derive(Default)]
pub(super) struct Requests {
    in_flight: BTreeSet<(BrokerId, Kind)>,
}

impl Requests {
    /// Sends the requests that are due.
    pub(super) fn send(&mut self, run: &mut Run<'_>, partitions: &mut Subscribed) {
        let node = run.metadata.deps.cache.node_id();
        let mut leaders: BTreeSet<_> = partitions.values().map(|found| found.leader).collect();
        leaders.retain(|leader| *leader != node && *leader != BrokerId::NONE);
        for leader in leaders {
            // A long poll takes every readable partition, so a short poll only gets later ones.
            for kind in [Kind::ListOffsets, Kind::LongPoll, Kind::ShortPoll, Kind::Produce] {
                if self.in_flight.contains(&(leader, kind)) {
                    continue;
                }
                let call = Call { id: run.metadata.next_request(), leader, kind };
                let led = partitions.iter_mut().filter(|(_, found)| found.leader == leader);
                let led = led.map(|(index, partition)| (*index, partition));
                let is_sent = match kind {
                    Kind::ListOffsets => list_offsets(run, call, led),
                    Kind::LongPoll | Kind::ShortPoll => fetch(run, call, led),
                    Kind::Produce => produce(run, call, led),
                };
                if is_sent {
                    self.in_flight.insert((leader, kind));
                }
            }
        }
    }

    /// Passes a response to the partitions that still wait for it.
    pub(super) fn on_response(
        &mut self,
        response: Response,
        partitions: &mut Subscribed,
        now: Monotonic,
        finished: &mut Vec<Finished>,
    ) {
        let Response { call, mut results, missing } = response;
        self.in_flight.remove(&(call.leader, call.kind));
        for (index, partition) in partitions {
            let result = results.remove(index).unwrap_or(Err(missing));
            if partition.producer.awaits(call.id) {
                let failure = |code| AppendFailure { code, reason: describe(call.leader, code) };
                partition.producer.on_result(result.map(|_| ()).map_err(failure), now, finished);
            } else if partition.consumer.request == Some(call.id) {
                partition.consumer.request = None;
                match result {
                    Ok(Found::Offset(offset)) => partition.consumer.on_offset(offset, now),
                    Ok(Found::Records { bytes, log_start }) => {
                        partition.consumer.on_log_start(log_start);
                        partition.replay(&bytes, now, finished);
                    }
                    Ok(Found::Appended) => {}
                    Err(ErrorCode::OffsetOutOfRange) => partition.consumer.on_out_of_range(now),
                    Err(code) => partition.consumer.fail(&describe(call.leader, code), now),
                }
            }
        }
    }
}

/// Requests the offsets that the consumers need. Returns whether it sent a request.
fn list_offsets<'a>(
    run: &Run<'_>,
    call: Call,
    led: impl Iterator<Item = (i32, &'a mut MetadataPartition)>,
) -> bool {
    let mut partitions = Vec::new();
    for (partition_index, partition) in led {
        let timestamp = match partition.consumer.need(run.now.monotonic) {
            Some(Need::Start) => EARLIEST,
            Some(Need::End) => LATEST,
            Some(Need::Records(_)) | None => continue,
        };
        partition.consumer.request = Some(call.id);
        partitions.push(ListOffsetsPartition {
            partition_index,
            current_leader_epoch: partition.epoch.0,
            timestamp,
            ..Default::default()
        });
    }
    if partitions.is_empty() {
        return false;
    }
    let name = REMOTE_LOG_METADATA_TOPIC.into();
    let topics = vec![ListOffsetsTopic { name, partitions, ..Default::default() }];
    let request = ListOffsetsRequest { replica_id: CONSUMER, topics, ..Default::default() };
    send(run, call, LIST_OFFSETS_VERSION, &request, listed);
    true
}

/// Requests the records that the consumers need. Returns whether it sent a request.
fn fetch<'a>(
    run: &Run<'_>,
    call: Call,
    led: impl Iterator<Item = (i32, &'a mut MetadataPartition)>,
) -> bool {
    let (now, is_long) = (run.now.monotonic, call.kind == Kind::LongPoll);
    let mut partitions = Vec::new();
    for (index, partition) in led {
        // A long poll also takes over the partitions of a running short poll.
        let consumer = &mut partition.consumer;
        let need = if is_long { consumer.next_need(now) } else { consumer.need(now) };
        let Some(Need::Records(offset)) = need else { continue };
        consumer.request = Some(call.id);
        partitions.push(FetchPartition {
            partition: index,
            current_leader_epoch: partition.epoch.0,
            fetch_offset: offset.0,
            partition_max_bytes: PARTITION_BYTES_MAX,
            ..Default::default()
        });
    }
    if partitions.is_empty() {
        return false;
    }
    let request = FetchRequest {
        max_wait_ms: if is_long { LONG_POLL_MS } else { SHORT_POLL_MS },
        min_bytes: 1,
        max_bytes: FETCH_BYTES_MAX,
        topics: vec![FetchTopic { topic_id: run.topic.id, partitions, ..Default::default() }],
        ..Default::default()
    };
    send(run, call, FETCH_VERSION, &request, fetched);
    true
}

/// Sends the batches that are due. Returns whether it sent a request.
fn produce<'a>(
    run: &mut Run<'_>,
    call: Call,
    led: impl Iterator<Item = (i32, &'a mut MetadataPartition)>,
) -> bool {
    let mut partition_data = Vec::new();
    for (index, partition) in led {
        let Some(batch) = partition.next_batch(run) else { continue };
        partition.producer.on_sent(call.id);
        let records = Some(Records::from(batch));
        partition_data.push(PartitionProduceData { index, records, ..Default::default() });
    }
    if partition_data.is_empty() {
        return false;
    }
    let name = REMOTE_LOG_METADATA_TOPIC.into();
    let request = ProduceRequest {
        acks: -1,
        timeout_ms: REPLICATION_TIMEOUT_MS,
        topic_data: vec![TopicProduceData { name, partition_data, ..Default::default() }],
        ..Default::default()
    };
    send(run, call, PRODUCE_VERSION, &request, produced);
    true
}

fn send<R: ApiRequest>(
    run: &Run<'_>,
    call: Call,
    version: i16,
    request: &R,
    parse: impl FnOnce(Call, R::Response) -> Response + Send + 'static,
) {
    let route = Route { class: TrafficClass::RemoteMetadata, channel: Channel(call.kind as u8) };
    let (metadata, to) = (run.metadata, call.leader);
    metadata.call_broker(route, to, version, request, REQUEST_TIMEOUT, move |this, response| {
        this.post(Message::Response(match response {
            Some(response) => parse(call, response),
            None => Response { call, results: BTreeMap::new(), missing: NO_RESPONSE },
        }));
    });
}

fn listed(call: Call, response: ListOffsetsResponse) -> Response {
    let results = response.topics.into_iter().flat_map(|topic| topic.partitions).map(|found| {
        let result = match check(found.error_code) {
            Ok(()) if found.offset < 0 => Err(ErrorCode::OffsetNotAvailable),
            result => result.map(|()| Found::Offset(Offset(found.offset))),
        };
        (found.partition_index, result)
    });
    Response { call, results: results.collect(), missing: ErrorCode::UnknownServerError }
}

fn fetched(call: Call, response: FetchResponse) -> Response {
    let (missing, is_throttled) = (check(response.error_code), response.throttle_time_ms > 0);
    let results = response.responses.into_iter().flat_map(|topic| topic.partitions).map(|found| {
        let bytes = found.records.as_ref().and_then(Records::as_bytes).cloned().unwrap_or_default();
        let records = Found::Records { bytes, log_start: Offset(found.log_start_offset) };
        (found.partition_index, check(found.error_code).map(|()| records))
    });
    // A throttled Fetch response has no partitions.
    let missing = match missing {
        Err(error) => error,
        Ok(()) if is_throttled => ErrorCode::ThrottlingQuotaExceeded,
        Ok(()) => ErrorCode::UnknownServerError,
    };
    Response { call, results: results.collect(), missing }
}

fn produced(call: Call, response: ProduceResponse) -> Response {
    let found = response.responses.into_iter().flat_map(|topic| topic.partition_responses);
    let results =
        found.map(|found| (found.index, check(found.error_code).map(|()| Found::Appended)));
    Response { call, results: results.collect(), missing: ErrorCode::UnknownServerError }
}

fn check(code: i16) -> Result<(), ErrorCode> {
    match ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError) {
        ErrorCode::None => Ok(()),
        error => Err(error),
    }
}

fn describe(leader: BrokerId, error: ErrorCode) -> String {
    let advice = match error {
        NO_RESPONSE => {
            return format!("broker {leader} did not respond; check its inter-broker listener");
        }
        ErrorCode::TopicAuthorizationFailed | ErrorCode::ClusterAuthorizationFailed => {
            "; allow the inter-broker principal to read and write the topic"
        }
        ErrorCode::NotEnoughReplicas
        | ErrorCode::NotEnoughReplicasAfterAppend
        | ErrorCode::OffsetNotAvailable
        | ErrorCode::RequestTimedOut => "; check the partition's in-sync replicas",
        _ => "",
    };
    format!("broker {leader} responded with {error}{advice}")
}
