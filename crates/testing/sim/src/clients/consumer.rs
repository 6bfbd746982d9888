//! A consumer that reads many partitions through one fetch session per broker (KIP-227) and verifies every byte.
//! It sometimes seeks back, to read what compaction, tiered storage or a new leader has made of older records.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_protocol::messages::{FetchRequest, ListOffsetsRequest};
use ottla_testkit::Rng;

use super::fetch::{self, READ_COMMITTED, READ_UNCOMMITTED, read_and_record};
use super::fetch_session::{FetchSession, Wanted};
use super::router::Router;
use super::{Client, Connections, Context, LateDelivery};
use crate::model::{BrokerNumber, Model, PartitionId, RECREATED, TOPIC};
use crate::mutation::{ClusterMutation, Mutation};
use crate::time::SECOND;
use crate::violation::ViolationKind;

const FETCH_BY_NAME: i16 = 12;
const FETCH_BY_ID: i16 = 17;
const LIST: i16 = 7;
const EARLIEST: i64 = -2;
/// After the last fault in a cluster, the consumer reads at most this many offsets below the high watermark.
const FINAL_LAG_MAX: i64 = 10;

pub(crate) struct Consumer {
    index: usize,
    connections: Connections,
    router: Router,
    mutation: ClusterMutation,
    version: i16,
    uses_sessions: bool,
    positions: BTreeMap<PartitionId, Position>,
    sessions: BTreeMap<BrokerNumber, FetchSession>,
    in_flight: BTreeMap<BrokerNumber, Pending>,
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
    /// The broker that first returned records.
    first_broker: Option<BrokerNumber>,
}

enum Pending {
    Fetch(Fetch),
    List(PartitionId),
}

#[derive(Clone, Copy)]
struct Fetch {
    sent: u64,
    max_wait_ms: i32,
    is_incremental: bool,
    isolation: i8,
}

impl Consumer {
    pub(crate) fn new(
        index: usize,
        router: Router,
        mutation: ClusterMutation,
        rng: &mut Rng,
    ) -> Self {
        let has_unique_names = router.routes.iter().all(|route| route.topic != RECREATED);
        Self {
            index,
            connections: Connections::default(),
            router,
            mutation,
            version: if has_unique_names && rng.chance(1, 4) { FETCH_BY_NAME } else { FETCH_BY_ID },
            uses_sessions: rng.chance(7, 8),
            positions: BTreeMap::new(),
            sessions: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            incarnation: 0,
        }
    }

    /// Sends a request to each leader that has none in flight.
    fn poll(&mut self, cx: &mut Context<'_>) {
        self.router.refresh(cx);
        let partition_ids = self.router.partitions(cx.model);
        self.positions.retain(|partition_id, _| partition_ids.contains(partition_id));
        let mut idle = BTreeSet::new();
        for partition_id in partition_ids {
            let position = self.positions.entry(partition_id).or_default();
            match self.router.leader(partition_id) {
                Some(broker) if self.in_flight.contains_key(&broker) => {}
                // Alternate with fetches, so that a failing ListOffsets does not starve the other partitions.
                Some(broker) if position.lost && cx.rng.chance(3, 4) => {
                    idle.remove(&broker);
                    self.list(cx, broker, partition_id);
                }
                Some(broker) if !position.lost => {
                    idle.insert(broker);
                }
                _ => {}
            }
        }
        for broker in idle {
            self.fetch(cx, broker);
        }
    }

    fn fetch(&mut self, cx: &mut Context<'_>, broker: BrokerNumber) {
        let mut wanted = BTreeMap::new();
        let seek_period = 15 * self.positions.len() as u64;
        for (&partition_id, position) in &mut self.positions {
            if position.lost || self.router.leader(partition_id) != Some(broker) {
                continue;
            }
            if cx.model.stopping {
                position.next = position.next.max(position.high_watermark - FINAL_LAG_MAX);
            } else if cx.rng.chance(1, seek_period) {
                let earlier = cx.rng.below(position.next as u64 + 1) as i64;
                position.next = *cx.rng.pick(&[0, earlier]);
            }
            position.durable_end = cx.model.durable_end(partition_id);
            let topic = self.router.topic(cx.model, partition_id);
            let leader_epoch = self.router.leader_epoch(partition_id);
            wanted.insert(partition_id, Wanted { topic, offset: position.next, leader_epoch });
        }
        let session = self.sessions.entry(broker).or_default();
        // Keep the session at the end, when a new one would hide records that the old one withholds.
        if !cx.model.stopping && cx.rng.chance(1, 15) {
            session.restart();
        }
        let committed = cx.rng.chance(1, if cx.model.transactional() { 2 } else { 4 });
        let isolation = if committed { READ_COMMITTED } else { READ_UNCOMMITTED };
        let longest_ms = if self.router.is_cluster() { 1000 } else { 300 };
        let max_wait_ms = *cx.rng.pick(&[0, 20, longest_ms]);
        let mut request = FetchRequest {
            max_wait_ms,
            min_bytes: *cx.rng.pick(&[0, 1, 1, 5000]),
            max_bytes: cx.traffic.response_limit(cx.rng),
            isolation_level: isolation,
            ..session.request(wanted, cx.traffic.partition_limit(cx.rng))
        };
        if !self.uses_sessions {
            request.session_epoch = -1;
        }
        self.connections.to(broker).send(cx, self.version, &request);
        let fetch = Fetch {
            sent: cx.now,
            max_wait_ms,
            is_incremental: session.is_incremental(),
            isolation,
        };
        self.in_flight.insert(broker, Pending::Fetch(fetch));
    }

    fn list(&mut self, cx: &mut Context<'_>, broker: BrokerNumber, partition_id: PartitionId) {
        let partition = ListOffsetsPartition {
            partition_index: partition_id.1,
            current_leader_epoch: self.router.leader_epoch(partition_id),
            timestamp: EARLIEST,
            ..Default::default()
        };
        let name = self.router.topic(cx.model, partition_id);
        let topic = ListOffsetsTopic { name, partitions: vec![partition], ..Default::default() };
        let request =
            ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..Default::default() };
        self.connections.to(broker).send(cx, LIST, &request);
        self.in_flight.insert(broker, Pending::List(partition_id));
    }

    fn partition(
        &mut self,
        cx: &mut Context<'_>,
        partition_id: PartitionId,
        fetch: Fetch,
        data: &PartitionData,
    ) {
        if data.error_code != 0 {
            return self.on_error(cx, partition_id, data.error_code);
        }
        let Some(position) = self.positions.get_mut(&partition_id) else { return };
        position.check_offsets(cx, partition_id, fetch.isolation, data);
        let Some(read) = read_and_record(cx, partition_id, data, position.next, fetch.isolation)
        else {
            return;
        };
        position.next = read.next;
        let Some(last) = read.items.last() else { return };
        let broker = self.connections.sender(cx);
        let has_moved = *position.first_broker.get_or_insert(broker) != broker;
        cx.model.coverage.session_failovers += u64::from(has_moved && fetch.is_incremental);
        if self.mutation == ClusterMutation::RepeatedEntry {
            let repeated = [(last.offset + 1, last.entry)];
            cx.model.check(partition_id, |partition, sent| {
                partition.fetched(partition_id, &repeated, sent)
            });
        }
    }

    fn on_error(&mut self, cx: &mut Context<'_>, partition_id: PartitionId, code: i16) {
        let Some(position) = self.positions.get_mut(&partition_id) else { return };
        failed(cx, partition_id, position, code);
        if code != ErrorCode::OffsetOutOfRange.code() {
            self.router.forget_leader(partition_id);
            self.forget_offsets();
        }
    }

    /// Forgets the offsets that former leaders reported. A new leader's may be lower at first (KIP-207).
    fn forget_offsets(&mut self) {
        for (partition_id, position) in &mut self.positions {
            if self.router.leader(*partition_id).is_none() {
                (position.high_watermark, position.log_start, position.last_stable) = (0, 0, 0);
            }
        }
    }

    fn fetched(&mut self, cx: &mut Context<'_>, frame: Bytes, in_flight: Fetch) {
        let (waited, wait) = (cx.now - in_flight.sent, in_flight.max_wait_ms);
        let most = wait as u64 * 1000 + cx.round_trip_max + cx.verification_max;
        let is_late = cx.now > in_flight.sent.max(cx.jobs_stalled_until) + most;
        if is_late && !self.router.is_cluster() {
            cx.model.violate(
                ViolationKind::InvalidResponse
                    .with(format!("a Fetch with max_wait_ms={wait} took {waited} us")),
            );
        }
        let session = self.sessions.entry(self.connections.sender(cx)).or_default();
        for (partition_id, data) in fetch::decode(cx, frame, self.version, session) {
            self.partition(cx, partition_id, in_flight, &data);
        }
    }

    fn listed(&mut self, cx: &mut Context<'_>, frame: Bytes, partition_id: PartitionId) {
        let Some(response) = cx.decode::<ListOffsetsRequest>(frame, LIST) else { return };
        let found = response.topics.first().and_then(|topic| topic.partitions.first());
        let (Some(found), Some(position)) = (found, self.positions.get_mut(&partition_id)) else {
            return;
        };
        if found.error_code != 0 {
            return self.on_error(cx, partition_id, found.error_code);
        }
        position.next = found.offset;
        position.lost = false;
    }
}

impl Position {
    /// Checks that the offsets that one leader reports never decrease.
    fn check_offsets(
        &mut self,
        cx: &mut Context<'_>,
        partition_id: PartitionId,
        isolation: i8,
        data: &PartitionData,
    ) {
        let (high_watermark, log_start) = (data.high_watermark, data.log_start_offset);
        if high_watermark < self.high_watermark {
            let before = self.high_watermark;
            cx.model.violate(ViolationKind::OffsetRegressed.with(format!(
                "{partition_id:?}: a consumer saw the high watermark go from {before} to {high_watermark}"
            )));
        }
        if log_start < self.log_start || log_start > high_watermark {
            let before = self.log_start;
            cx.model.violate(ViolationKind::OffsetRegressed.with(format!(
                "{partition_id:?}: the log start offset went from {before} to {log_start}, with high watermark {high_watermark}"
            )));
        }
        self.high_watermark = high_watermark;
        self.log_start = log_start;
        if isolation == READ_COMMITTED {
            let mut last_stable = data.last_stable_offset;
            if cx.mutation == Mutation::LastStableGoesBack && self.last_stable > 10 {
                last_stable -= 5;
            }
            if last_stable < self.last_stable {
                let before = self.last_stable;
                cx.model.violate(ViolationKind::OffsetRegressed.with(format!(
                    "{partition_id:?}: a consumer saw the last stable offset go from {before} to {last_stable}"
                )));
            }
            self.last_stable = last_stable;
        }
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
                cx.model.topics.get(&partition_id.0).is_some_and(|topic| topic.retention);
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
        Some(ErrorCode::FencedLeaderEpoch | ErrorCode::UnknownLeaderEpoch)
            if cx.model.leaders.is_cluster => {}
        Some(ErrorCode::InconsistentTopicId) if gone && cx.model.leaders.is_cluster => {}
        Some(code) if cx.model.leaders.is_retriable(code) => {}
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
        if !cx.model.stopping || self.pending(cx.model).is_some() {
            self.poll(cx);
        }
        if !cx.model.stopping
            && cx.rng.chance(1, 80)
            && self.connections.close(cx, LateDelivery::Lost)
        {
            self.in_flight.clear();
            self.sessions.clear();
        }
        if self.router.is_cluster() {
            cx.set_timer(SECOND / 50, SECOND / 2);
        } else if !cx.model.stopping {
            cx.set_timer(1_000, 120_000);
        }
    }

    fn on_response(&mut self, cx: &mut Context<'_>, _correlation: i32, frame: Bytes) {
        if self.router.owns(cx) {
            return self.router.on_response(cx, frame);
        }
        match self.in_flight.remove(&self.connections.sender(cx)) {
            Some(Pending::Fetch(in_flight)) => self.fetched(cx, frame, in_flight),
            Some(Pending::List(partition_id)) => self.listed(cx, frame, partition_id),
            None => cx.unsolicited_response(),
        }
    }

    fn on_disconnect(&mut self, cx: &mut Context<'_>) {
        if self.router.owns(cx) {
            return self.router.on_disconnect(cx);
        }
        let broker = self.connections.lost_one(cx);
        self.in_flight.remove(&broker);
        // Start a new fetch session: the old one may still exist, but its epoch is now unknown.
        self.sessions.entry(broker).or_default().restart();
        self.router.forget_broker(broker);
        self.forget_offsets();
    }

    fn pending(&self, model: &Model) -> Option<String> {
        self.router.routes.iter().filter(|route| route.topic == TOPIC).find_map(|route| {
            let partition = model.ledger.partitions.get(&route.partition_id)?;
            let (next, end) =
                (self.positions.get(&route.partition_id)?.next, partition.known_end());
            (next < end && !partition.may_end_before(end))
                .then(|| format!("offsets {next} to {end} of {route:?}"))
        })
    }

    fn name(&self) -> String {
        format!("consumer {}", self.index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clients::route::Route;

    #[test]
    fn only_the_offsets_of_a_former_leader_may_decrease() {
        let route = |index, leader| Route { leader, ..Route::new(TOPIC, index) };
        let router = Router::new([route(0, None), route(1, Some(1))]);
        let mut consumer = Consumer::new(0, router, ClusterMutation::None, &mut Rng::new(0));
        for route in &consumer.router.routes {
            consumer
                .positions
                .insert(route.partition_id, Position { high_watermark: 9, ..Position::default() });
        }
        consumer.forget_offsets();
        assert!(consumer.positions.values().map(|position| position.high_watermark).eq([0, 9]));
    }
}
