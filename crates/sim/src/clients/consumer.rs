//! A consumer that fetches all partitions through a fetch session (KIP-227) and verifies every byte.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_protocol::messages::{FetchRequest, ListOffsetsRequest};

use super::fetch::{READ_COMMITTED, READ_UNCOMMITTED, read_and_record};
use super::{Client, Connections, Context, LateDelivery};
use crate::model::PartitionId;
use crate::mutation::Mutation;
use crate::violation::ViolationKind;

const FETCH: i16 = 17;
const LIST: i16 = 7;
const EARLIEST: i64 = -2;

pub(crate) struct Consumer {
    index: usize,
    connections: Connections,
    positions: BTreeMap<PartitionId, Position>,
    /// The id and next epoch of the fetch session.
    session: Option<(i32, i32)>,
    /// The fetch offsets that the broker has cached for the session.
    session_offsets: BTreeMap<PartitionId, i64>,
    in_flight: Option<Pending>,
    incarnation: u64,
}

#[derive(Default)]
struct Position {
    next: i64,
    high_watermark: i64,
    log_start: i64,
    /// The last stable offset in the latest `read_committed` response.
    last_stable: i64,
    /// Whether `next` is out of range and must be reset with ListOffsets.
    lost: bool,
    /// All offsets below this one were durable when the latest Fetch was sent.
    durable_end: i64,
}

enum Pending {
    Fetch(Fetch),
    List(PartitionId),
}

#[derive(Clone, Copy)]
struct Fetch {
    sent: u64,
    max_wait_ms: i32,
    full: bool,
    isolation: i8,
}

impl Consumer {
    pub(crate) fn new(index: usize) -> Self {
        Self {
            index,
            connections: Connections::default(),
            positions: BTreeMap::new(),
            session: None,
            session_offsets: BTreeMap::new(),
            in_flight: None,
            incarnation: 0,
        }
    }

    fn fetch(&mut self, cx: &mut Context<'_>) {
        let partition_ids = cx.model.readable();
        self.positions.retain(|partition_id, _| partition_ids.contains(partition_id));
        for partition_id in &partition_ids {
            self.positions.entry(*partition_id).or_default();
        }
        if self.positions.is_empty() {
            return;
        }
        if cx.rng.chance(1, 15) {
            self.session = None;
        }
        let (session_id, session_epoch) = self.session.unwrap_or((0, 0));
        let full = session_epoch == 0;
        if full {
            self.session_offsets.clear();
        }
        let committed = cx.rng.chance(1, if cx.model.transactional() { 2 } else { 4 });
        let isolation = if committed { READ_COMMITTED } else { READ_UNCOMMITTED };
        let mut request = FetchRequest {
            max_wait_ms: *cx.rng.pick(&[0, 20, 300]),
            min_bytes: *cx.rng.pick(&[0, 1, 1, 5000]),
            max_bytes: *cx.rng.pick(&[1, 5000, 1 << 20]),
            isolation_level: isolation,
            session_id,
            session_epoch,
            ..FetchRequest::default()
        };
        for (partition_id, position) in &mut self.positions {
            position.durable_end = cx.model.durable_end(*partition_id);
        }
        let bytes_max = *cx.rng.pick(&[1, 700, 20_000, 1 << 20]);
        for (partition_id, position) in &self.positions {
            if self.session_offsets.get(partition_id) == Some(&position.next) {
                continue;
            }
            self.session_offsets.insert(*partition_id, position.next);
            let partition = FetchPartition {
                partition: partition_id.1,
                fetch_offset: position.next,
                partition_max_bytes: bytes_max,
                ..FetchPartition::default()
            };
            let partitions = vec![partition];
            request.topics.push(FetchTopic {
                topic_id: partition_id.0,
                partitions,
                ..Default::default()
            });
        }
        let gone: Vec<_> = self
            .session_offsets
            .keys()
            .copied()
            .filter(|p| !self.positions.contains_key(p))
            .collect();
        for partition_id in gone {
            self.session_offsets.remove(&partition_id);
            let (topic_id, partitions) = (partition_id.0, vec![partition_id.1]);
            let forgotten = ForgottenTopic { topic_id, partitions, ..Default::default() };
            request.forgotten_topics_data.push(forgotten);
        }
        self.connections.send(cx, FETCH, &request);
        let max_wait_ms = request.max_wait_ms;
        self.in_flight = Some(Pending::Fetch(Fetch { sent: cx.now, max_wait_ms, full, isolation }));
    }

    fn list(&mut self, cx: &mut Context<'_>, partition_id: PartitionId) {
        let Some(topic) = cx.model.topics.get(&partition_id.0) else { return };
        let partition = ListOffsetsPartition {
            partition_index: partition_id.1,
            timestamp: EARLIEST,
            ..Default::default()
        };
        let name = topic.name.as_str().into();
        let topic = ListOffsetsTopic { name, partitions: vec![partition], ..Default::default() };
        let request =
            ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..Default::default() };
        self.connections.send(cx, LIST, &request);
        self.in_flight = Some(Pending::List(partition_id));
    }

    fn partition(
        &mut self,
        cx: &mut Context<'_>,
        partition_id: PartitionId,
        isolation: i8,
        data: &PartitionData,
    ) {
        let Some(position) = self.positions.get_mut(&partition_id) else { return };
        if data.error_code != 0 {
            // Name the partition again in the next Fetch; otherwise the session would not repeat the error.
            self.session_offsets.remove(&partition_id);
            return failed(cx, partition_id, position, data.error_code);
        }
        let (high_watermark, log_start) = (data.high_watermark, data.log_start_offset);
        if high_watermark < position.high_watermark {
            let before = position.high_watermark;
            cx.model.violate(ViolationKind::OffsetRegressed.with(format!(
                "{partition_id:?}: a consumer saw the high watermark go from {before} to {high_watermark}"
            )));
        }
        if log_start < position.log_start || log_start > high_watermark {
            let before = position.log_start;
            cx.model.violate(ViolationKind::OffsetRegressed.with(format!(
                "{partition_id:?}: the log start offset went from {before} to {log_start}, with high watermark {high_watermark}"
            )));
        }
        position.high_watermark = high_watermark;
        position.log_start = log_start;
        if isolation == READ_COMMITTED {
            let mut last_stable = data.last_stable_offset;
            if cx.mutation == Mutation::LastStableGoesBack && position.last_stable > 10 {
                last_stable -= 5;
            }
            if last_stable < position.last_stable {
                let before = position.last_stable;
                cx.model.violate(ViolationKind::OffsetRegressed.with(format!(
                    "{partition_id:?}: a consumer saw the last stable offset go from {before} to {last_stable}"
                )));
            }
            position.last_stable = last_stable;
        }
        if let Some(items) = read_and_record(cx, partition_id, data, position.next, isolation)
            && let Some(last) = items.last()
        {
            position.next = last.offset + 1;
        }
    }

    fn fetched(&mut self, cx: &mut Context<'_>, frame: Bytes, in_flight: Fetch) {
        let (waited, wait) = (cx.now - in_flight.sent, in_flight.max_wait_ms);
        let most = wait as u64 * 1000 + cx.round_trip_max;
        if waited > most {
            cx.model.violate(
                ViolationKind::InvalidResponse
                    .with(format!("a Fetch with max_wait_ms={wait} took {waited} us")),
            );
        }
        let Some(response) = cx.decode::<FetchRequest>(frame, FETCH) else { return };
        match ErrorCode::from_code(response.error_code) {
            Some(ErrorCode::None) => {}
            Some(
                ErrorCode::FetchSessionIdNotFound
                | ErrorCode::InvalidFetchSessionEpoch
                | ErrorCode::FetchSessionTopicIdError,
            ) => {
                self.session = None;
                return;
            }
            _ => return cx.unexpected("Fetch", response.error_code),
        }
        self.session = match (response.session_id, self.session) {
            (0, _) => None,
            (id, _) if in_flight.full => Some((id, 1)),
            (id, Some((_, epoch))) => Some((id, epoch + 1)),
            (_, None) => None,
        };
        for topic in &response.responses {
            for data in &topic.partitions {
                let partition_id = (topic.topic_id, data.partition_index);
                self.partition(cx, partition_id, in_flight.isolation, data);
            }
        }
    }

    fn listed(&mut self, cx: &mut Context<'_>, frame: Bytes, partition_id: PartitionId) {
        let Some(response) = cx.decode::<ListOffsetsRequest>(frame, LIST) else { return };
        let found = response.topics.first().and_then(|topic| topic.partitions.first());
        let (Some(found), Some(position)) = (found, self.positions.get_mut(&partition_id)) else {
            return;
        };
        if found.error_code != 0 {
            return failed(cx, partition_id, position, found.error_code);
        }
        position.next = found.offset;
        position.lost = false;
    }
}

/// Handles a partition error, and reports a violation unless the model explains it.
fn failed(cx: &mut Context<'_>, partition_id: PartitionId, position: &mut Position, code: i16) {
    let gone = !cx.model.is_usable(partition_id);
    match ErrorCode::from_code(code) {
        Some(
            ErrorCode::UnknownTopicOrPartition
            | ErrorCode::UnknownTopicId
            | ErrorCode::NotLeaderOrFollower,
        ) if gone => {}
        Some(ErrorCode::KafkaStorageError | ErrorCode::NotLeaderOrFollower)
            if cx.model.disk_fault => {}
        Some(ErrorCode::OffsetOutOfRange) => {
            let retention =
                cx.model.topics.get(&partition_id.0).is_none_or(|topic| topic.retention);
            position.lost = true;
            let (at, durable_end) = (position.next, position.durable_end);
            cx.model.check(partition_id, |partition, _| {
                if partition.may_be_out_of_range(at, durable_end, retention) {
                    return Ok(());
                }
                Err(ViolationKind::RecordLost
                    .with(format!("offset {at} is out of range, but must exist")))
            });
        }
        _ => cx.unexpected("Fetch of a partition", code),
    }
}

impl Client for Consumer {
    fn on_timer(&mut self, cx: &mut Context<'_>) {
        if self.incarnation != cx.model.incarnation {
            self.incarnation = cx.model.incarnation;
            for (partition_id, position) in &mut self.positions {
                (position.high_watermark, position.log_start) = (0, 0);
                if !cx.model.survives(*partition_id) {
                    position.last_stable = 0;
                }
            }
        }
        if self.in_flight.is_none() && !cx.model.stopping {
            let usable = |partition_id: &PartitionId| cx.model.is_usable(*partition_id);
            let mut lost =
                self.positions.iter().filter(|(partition_id, p)| p.lost && usable(partition_id));
            match lost.next().map(|(partition_id, _)| *partition_id) {
                Some(partition_id) => self.list(cx, partition_id),
                None => self.fetch(cx),
            }
        }
        if cx.rng.chance(1, 80) && self.connections.close(cx, LateDelivery::Lost) {
            self.on_disconnect(cx);
        }
        if !cx.model.stopping {
            cx.set_timer(1_000, 120_000);
        }
    }

    fn on_response(&mut self, cx: &mut Context<'_>, _correlation: i32, frame: Bytes) {
        match self.in_flight.take() {
            Some(Pending::Fetch(in_flight)) => self.fetched(cx, frame, in_flight),
            Some(Pending::List(partition_id)) => self.listed(cx, frame, partition_id),
            None => cx.unsolicited_response(),
        }
    }

    fn on_disconnect(&mut self, cx: &mut Context<'_>) {
        self.connections.lost(cx);
        self.in_flight = None;
        // Start a new fetch session: the old one may still exist, but its epoch is now unknown.
        self.session = None;
    }

    fn name(&self) -> String {
        format!("consumer {}", self.index)
    }
}
