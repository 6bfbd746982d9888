//! A consumer that reads a tiered partition from its log start offset again and again, alternating the isolation
//! level. It compares every Fetch and ListOffsets response with the lineage of the leader that sent it.

use bytes::Bytes;
use ottla_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_protocol::messages::list_offsets_response::ListOffsetsPartitionResponse;
use ottla_protocol::messages::{FetchRequest, ListOffsetsRequest};
use ottla_protocol::records::batches;
use ottla_protocol::{ErrorCode, Records};

use super::fetch::{self, READ_COMMITTED, READ_UNCOMMITTED};
use super::route::Route;
use super::{Client, Connections, Context, check_retriable};
use crate::model::{Archive, Bounds, Branches, Model, PartitionId, RECREATED, View};
use crate::time::SECOND;
use crate::traffic::CleanupPolicy;
use crate::violation::ViolationKind;

const FETCH: i16 = 17;
const LIST: i16 = 11;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;
const TIERED_OFFSETS: [i64; 3] = [EARLIEST_LOCAL, LATEST_TIERED, EARLIEST_PENDING_UPLOAD];

pub(crate) struct RemoteConsumer {
    connections: Connections,
    route: Route,
    in_flight: Option<Request>,
    /// The leader's offsets when the request in flight was sent.
    before: Bounds,
    /// The next fetch offset; `None` at the beginning of a pass.
    position: Option<i64>,
    isolation: i8,
    /// In the final check, the partition that this consumer must read once at each isolation level.
    must_read: Option<PartitionId>,
    /// The isolation level and the offset that the consumer has reached. `read_committed` comes second.
    furthest: (i8, i64),
    last_error: i16,
}

enum Request {
    Metadata,
    List { timestamp: i64 },
    Fetch { offset: i64 },
}

impl RemoteConsumer {
    pub(crate) fn new(route: Route) -> Self {
        Self {
            connections: Connections::default(),
            route,
            in_flight: None,
            before: Bounds::default(),
            position: None,
            isolation: READ_UNCOMMITTED,
            must_read: None,
            furthest: (READ_UNCOMMITTED, 0),
            last_error: 0,
        }
    }

    pub(crate) fn for_final_check(topic: &'static str, partition_id: PartitionId) -> Self {
        Self { must_read: Some(partition_id), ..Self::new(Route::new(topic, partition_id.1)) }
    }

    fn leader<'a>(&self, model: &'a Model) -> Option<(&'a Branches, &'a View)> {
        model.archive.leader(self.route.partition_id, self.route.leader_epoch)
    }

    fn is_done(&self, model: &Model) -> bool {
        self.must_read.map_or(model.stopping, |id| !model.archive.unread.contains_key(&id))
    }

    fn send(&mut self, cx: &mut Context<'_>) -> Request {
        let Some(leader) = self.route.leader else {
            self.route.refresh(cx, &mut self.connections);
            return Request::Metadata;
        };
        self.connections.to(leader);
        self.before = self.leader(cx.model).map(|(_, view)| view.bounds).unwrap_or_default();
        match self.position {
            None => self.list(cx, EARLIEST),
            Some(_) if cx.rng.chance(1, 5) => {
                let timestamp = match cx.rng.below(4) {
                    0 => MAX_TIMESTAMP,
                    1 => *cx.rng.pick(&TIERED_OFFSETS),
                    _ => cx.wall - cx.rng.below(cx.now / 1000) as i64,
                };
                self.list(cx, timestamp)
            }
            Some(offset) => self.fetch(cx, offset),
        }
    }

    fn list(&mut self, cx: &mut Context<'_>, timestamp: i64) -> Request {
        let partitions = vec![ListOffsetsPartition {
            partition_index: self.route.partition_id.1,
            current_leader_epoch: self.route.leader_epoch,
            timestamp,
            ..Default::default()
        }];
        let name = self.route.topic.into();
        let topics = vec![ListOffsetsTopic { name, partitions, ..Default::default() }];
        let request =
            ListOffsetsRequest { replica_id: -1, topics, timeout_ms: 2000, ..Default::default() };
        self.connections.send(cx, LIST, &request);
        Request::List { timestamp }
    }

    fn fetch(&mut self, cx: &mut Context<'_>, offset: i64) -> Request {
        let (topic_id, partition) = self.route.partition_id;
        let partitions = vec![FetchPartition {
            partition,
            current_leader_epoch: self.route.leader_epoch,
            fetch_offset: offset,
            partition_max_bytes: cx.traffic.partition_limit(cx.rng),
            ..Default::default()
        }];
        let request = FetchRequest {
            max_wait_ms: *cx.rng.pick(&[0, 300]),
            min_bytes: 1,
            max_bytes: 1 << 20,
            isolation_level: self.isolation,
            session_epoch: -1,
            topics: vec![FetchTopic { topic_id, partitions, ..Default::default() }],
            ..Default::default()
        };
        self.connections.send(cx, FETCH, &request);
        Request::Fetch { offset }
    }

    fn on_list(
        &mut self,
        cx: &mut Context<'_>,
        frame: Bytes,
        timestamp: i64,
    ) -> Result<(), String> {
        let Some(response) = cx.decode::<ListOffsetsRequest>(frame, LIST) else { return Ok(()) };
        let found = &response.topics[0].partitions[0];
        if found.error_code != 0 {
            self.on_error(cx, "ListOffsets", found.error_code);
            return Ok(());
        }
        if timestamp == EARLIEST {
            self.position = Some(found.offset);
        }
        if may_be_wrong(&cx.model.archive, timestamp) {
            return Ok(());
        }
        // The request names its topic, so the response may be about a successor of a deleted one.
        match self.leader(cx.model).filter(|_| self.route.topic != RECREATED) {
            Some((branches, leader)) => self.check_offset(branches, leader, timestamp, found),
            None => Ok(()),
        }
    }

    fn check_offset(
        &self,
        branches: &Branches,
        leader: &View,
        target: i64,
        found: &ListOffsetsPartitionResponse,
    ) -> Result<(), String> {
        let (offset, log_start) = (found.offset, leader.bounds.log_start);
        // These records were visible from the request until the response.
        let visible = branches.walk(&leader.lineage, log_start..self.before.high_watermark);
        let mut visible = visible.filter(|batch| batch.commits.is_none());
        let is_copied_below =
            |end: i64| branches.first_without_copy(&leader.lineage, log_start..end).is_none();
        let is_right = match target {
            EARLIEST => offset <= log_start,
            EARLIEST_LOCAL => {
                offset >= self.before.local_start
                    && branches.local_starts.contains(&(self.route.leader_epoch, offset))
            }
            LATEST_TIERED => is_copied_below(offset + 1),
            EARLIEST_PENDING_UPLOAD => is_copied_below(offset),
            MAX_TIMESTAMP => {
                offset < 0 || visible.all(|batch| batch.max_timestamp <= found.timestamp)
            }
            0.. => {
                let first = visible.find(|batch| batch.max_timestamp >= target);
                let batch = branches.at(&leader.lineage, offset);
                let is_match = batch.is_some_and(|batch| {
                    batch.max_timestamp == found.timestamp && found.timestamp >= target
                });
                match first {
                    Some(first) => is_match && offset <= first.base.max(log_start),
                    None => is_match || offset < 0,
                }
            }
            _ => true,
        };
        if is_right {
            return Ok(());
        }
        Err(format!("ListOffsets for {target} returned {found:?} from {leader:?}"))
    }

    fn on_fetch(&mut self, cx: &mut Context<'_>, frame: Bytes, offset: i64) -> Result<(), String> {
        let Some(data) = &fetch::decode_one(cx, frame, FETCH, self.route.partition_id) else {
            return Ok(());
        };
        let code = data.error_code;
        let leader = self.leader(cx.model);
        if code == ErrorCode::OffsetOutOfRange.code() {
            self.position = None;
            let end = self.before.high_watermark;
            return match leader.filter(|(_, view)| (view.bounds.log_start..end).contains(&offset)) {
                Some((_, view)) => Err(format!("offset {offset} is out of range in {view:?}")),
                None => Ok(()),
            };
        }
        if code != 0 {
            self.on_error(cx, "Fetch", code);
            return Ok(());
        }
        let Some((branches, leader)) = leader else { return Ok(()) };
        let next = self.check_records(branches, leader, data, offset)?;
        cx.model.archive.counts.remote_fetches +=
            u64::from(next > offset && offset < self.before.local_start);
        if self.must_read.is_some() && (self.isolation, next) > self.furthest {
            self.furthest = (self.isolation, next);
            cx.model.archive.progress_at = cx.now;
        }
        let is_committed = self.isolation == READ_COMMITTED;
        let end = if is_committed { data.last_stable_offset } else { data.high_watermark };
        self.position = (next < end || end < 0).then_some(next);
        if self.position.is_none() {
            self.isolation = if is_committed { READ_UNCOMMITTED } else { READ_COMMITTED };
            if self.must_read.is_some() && is_committed {
                cx.model.archive.unread.remove(&self.route.partition_id);
            }
        }
        Ok(())
    }

    /// Checks the batches and the aborted transactions of a response. Returns the next fetch offset.
    fn check_records(
        &self,
        branches: &Branches,
        leader: &View,
        data: &PartitionData,
        offset: i64,
    ) -> Result<i64, String> {
        let items = fetch::read(data, offset, self.isolation, CleanupPolicy::Delete)?.items;
        let Some(Records::Bytes(bytes)) = &data.records else { return Ok(offset) };
        for batch in batches(bytes).map_while(Result::ok) {
            let (last, epoch) =
                (batch.header().last_offset().0, batch.header().partition_leader_epoch);
            let expected = branches.at(&leader.lineage, last);
            let Some(expected) = expected.filter(|expected| *expected.bytes == *batch.bytes())
            else {
                return Err(format!(
                    "fetched offset {last} of epoch {epoch}, which is not in {leader:?}"
                ));
            };
            let is_aborted = self.isolation == READ_COMMITTED
                && expected.commits.is_none()
                && branches.is_aborted(&leader.lineage, expected);
            if items.iter().any(|item| item.offset == last && item.visible == is_aborted) {
                return Err(format!(
                    "offset {last} must have aborted={is_aborted}, but a fetch from {offset} lists {:?}",
                    data.aborted_transactions
                ));
            }
        }
        Ok(items.last().map_or(offset, |item| item.offset + 1))
    }

    fn on_error(&mut self, cx: &mut Context<'_>, api: &str, code: i16) {
        self.last_error = code;
        self.route.leader = None;
        match ErrorCode::from_code(code) {
            Some(ErrorCode::FencedLeaderEpoch | ErrorCode::UnknownLeaderEpoch) => {}
            Some(ErrorCode::InconsistentTopicId) if self.route.topic == RECREATED => {}
            _ => check_retriable(cx, api, code),
        }
    }
}

impl Client for RemoteConsumer {
    fn on_timer(&mut self, cx: &mut Context<'_>) {
        if self.is_done(cx.model) {
            return;
        }
        if self.in_flight.is_none() {
            self.in_flight = Some(self.send(cx));
        }
        cx.set_timer(SECOND / 100, SECOND / 5);
    }

    fn on_response(&mut self, cx: &mut Context<'_>, _correlation: i32, frame: Bytes) {
        let (partition_id, position) = (self.route.partition_id, self.position);
        let result = match self.in_flight.take() {
            Some(Request::List { timestamp }) => self.on_list(cx, frame, timestamp),
            Some(Request::Fetch { offset }) => self.on_fetch(cx, frame, offset),
            Some(Request::Metadata) => {
                self.route.update(cx, frame);
                self.position = position.filter(|_| self.route.partition_id == partition_id);
                Ok(())
            }
            None => Ok(()),
        };
        if let Err(message) = result {
            cx.model.violate(ViolationKind::RemoteReadWrong.with(message).context(self.name()));
        }
        if self.must_read.is_some()
            && let Some(progress) = cx.model.archive.unread.get_mut(&partition_id)
        {
            let (topic, index, code) = (self.route.topic, partition_id.1, self.last_error);
            *progress =
                format!("{topic}-{index} at {:?}; the last error was {code}", self.position);
            if position.is_some() && self.position > position {
                self.in_flight = Some(self.send(cx));
            }
        }
    }

    fn on_disconnect(&mut self, cx: &mut Context<'_>) {
        self.connections.lost(cx);
        self.in_flight = None;
        self.route.leader = None;
    }

    fn name(&self) -> String {
        format!("remote consumer of {}-{}", self.route.topic, self.route.partition_id.1)
    }
}

/// Whether a fault may have misled the broker about the offset for this ListOffsets timestamp.
const fn may_be_wrong(archive: &Archive, timestamp: i64) -> bool {
    match timestamp {
        LATEST_TIERED | EARLIEST_PENDING_UPLOAD => archive.has_misplaced_copies,
        MAX_TIMESTAMP | 0.. => archive.has_wrong_time_indexes,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stale_store_or_time_index_excuses_only_the_offsets_that_depend_on_it() {
        let excused = |archive| [EARLIEST, LATEST_TIERED, 5].map(|it| may_be_wrong(&archive, it));
        assert_eq!(
            excused(Archive { has_misplaced_copies: true, ..Archive::default() }),
            [false, true, false]
        );
        assert_eq!(
            excused(Archive { has_wrong_time_indexes: true, ..Archive::default() }),
            [false, false, true]
        );
    }
}
