//! A consume-transform-produce client. It writes one output record for each committed input record and
//! commits its offsets in the same transaction (KIP-447). Each processor has its own transactional id, so
//! only fencing by group generation keeps two processors from processing the same input.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use ottla_protocol::messages::{OffsetCommitRequest, OffsetFetchRequest};

use super::TxnConfig;
use super::committed_reader::{CommittedReader, ReadResult};
use super::session::{GroupOffsets, Status, TxnSession};
use crate::clients::groups::find_coordinator;
use crate::clients::groups::membership::{Membership, State};
use crate::clients::{Client, Connections, Context, LateDelivery};
use crate::model::{Content, GROUPS, PartitionId, SINK, SOURCE};
use crate::mutation::Mutation;

pub(super) const OFFSETS: i16 = 9;
const COMMIT: i16 = 9;
pub(super) const GROUP: &str = "workers";
/// The read-ahead limit per partition, in records.
const BUFFER_MAX: usize = 40;

pub(crate) struct TxnProcessor {
    index: usize,
    config: TxnConfig,
    session: Option<TxnSession>,
    reader: CommittedReader,
    connections: Connections,
    in_flight: Option<Pending>,
    member: Membership,
    /// Whether the committed offsets were fetched since the last rebalance or aborted transaction.
    has_positions: bool,
    /// The assigned partitions, once their committed offsets are known.
    inputs: BTreeMap<i32, Input>,
    assigned: Vec<i32>,
    restart_at: u64,
}

enum Pending {
    Find,
    Join,
    Sync,
    Offsets,
    Heartbeat,
    /// An OffsetCommit outside the transaction, which only [`Mutation::OffsetsOutside`] sends.
    Commit,
}

/// The progress in one input partition.
#[derive(Default)]
struct Input {
    /// The next offset to fetch.
    next: i64,
    /// The offsets of the records that were fetched but not processed.
    waiting: Vec<i64>,
    /// The offset that the group will have committed once the open transaction commits.
    position: i64,
}

impl TxnProcessor {
    pub(crate) fn new(index: usize, config: TxnConfig) -> Self {
        Self {
            index,
            config,
            session: None,
            reader: CommittedReader::default(),
            connections: Connections::default(),
            in_flight: None,
            member: Membership::new(GROUP),
            has_positions: false,
            inputs: BTreeMap::new(),
            assigned: Vec::new(),
            restart_at: 0,
        }
    }

    // Group membership.

    fn send_group_request(&mut self, cx: &mut Context<'_>) {
        if self.in_flight.is_some() {
            return;
        }
        self.connections.to(cx.model.leaders.coordinator(GROUPS));
        self.in_flight = match self.member.state {
            State::NoCoordinator => {
                find_coordinator(cx, &mut self.connections, GROUP);
                Some(Pending::Find)
            }
            State::Unjoined => {
                self.member.join(cx, &mut self.connections);
                Some(Pending::Join)
            }
            State::Joined => {
                self.member.sync(cx, &mut self.connections);
                Some(Pending::Sync)
            }
            State::Stable if self.has_positions => cx.rng.chance(1, 4).then(|| {
                self.member.heartbeat(cx, &mut self.connections);
                Pending::Heartbeat
            }),
            // Fetch the offsets only after InitProducerId: until then, a transaction of an earlier instance
            // may still change them.
            State::Stable => self.session_is(Status::Ready).then(|| self.positions(cx)),
        };
    }

    fn is_working(&self) -> bool {
        self.member.state == State::Stable && self.has_positions
    }

    fn session_is(&self, status: Status) -> bool {
        self.session.as_ref().is_some_and(|session| session.status() == status)
    }

    fn positions(&mut self, cx: &mut Context<'_>) -> Pending {
        self.connections.send(cx, OFFSETS, &positions_of(self.assigned.clone()));
        Pending::Offsets
    }

    fn synced(&mut self, cx: &mut Context<'_>, frame: Bytes) {
        let Some(assignment) = self.member.synced(cx, frame) else { return };
        let (part, of) = match *assignment {
            [part, of] if of > 0 => (i32::from(part), i32::from(of)),
            _ => (0, i32::MAX),
        };
        let all = cx.model.partitions_of(SOURCE);
        self.assigned = all.iter().map(|(_, i)| *i).filter(|i| i % of == part).collect();
        self.inputs.clear();
        self.has_positions = false;
    }

    fn positions_read(&mut self, cx: &mut Context<'_>, frame: Bytes) {
        match positions_in(cx, frame) {
            Ok(Some(found)) => {
                self.inputs.clear();
                for (index, position) in found {
                    let input = Input { next: position, waiting: Vec::new(), position };
                    self.inputs.insert(index, input);
                }
                self.has_positions = true;
            }
            Ok(None) => {}
            Err(code) => self.member.failed(cx, "OffsetFetch", code),
        }
    }

    // Processing.

    fn read(&mut self, cx: &mut Context<'_>) {
        if self.reader.is_busy() || !self.is_working() {
            return;
        }
        let wanted = self.inputs.iter().filter(|(_, input)| input.waiting.len() < BUFFER_MAX);
        let wanted: Vec<(i32, i64)> = wanted.map(|(index, input)| (*index, input.next)).collect();
        let topic = cx.model.partitions_of(SOURCE).first().map(|(topic, _)| *topic);
        if let Some(topic) = topic.filter(|_| !wanted.is_empty()) {
            let (index, next) = *cx.rng.pick(&wanted);
            self.reader.fetch(cx, (topic, index), next);
        }
    }

    fn found(&mut self, cx: &mut Context<'_>, frame: Bytes) {
        let ReadResult::Items(partition_id, items, next) = self.reader.on_response(cx, frame)
        else {
            return;
        };
        // Ignore the response if the partition was revoked or rewound after the request was sent.
        let Some(input) = self.inputs.get_mut(&partition_id.1) else { return };
        if items.first().is_none_or(|first| first.offset != input.next) {
            return;
        }
        let records = items.iter().filter(|item| item.record().is_some());
        input.waiting.extend(records.map(|item| item.offset));
        input.next = next;
    }

    /// Begins a transaction that processes the buffered records of some partitions.
    fn work(&mut self, cx: &mut Context<'_>) {
        let sink: Vec<PartitionId> = cx.model.partitions_of(SINK);
        let ready = self.inputs.iter_mut().filter(|(_, input)| input.next > input.position);
        let chosen: Vec<_> = ready.filter(|_| cx.rng.chance(3, 4)).collect();
        let Some(session) = self.session.as_mut() else { return };
        if chosen.is_empty() || sink.is_empty() {
            return;
        }
        session.begin(cx);
        let mut offsets = BTreeMap::new();
        for (&partition, input) in chosen {
            let count = (cx.rng.between(1, 6) as usize).min(input.waiting.len());
            let done: Vec<i64> = input.waiting.drain(..count).collect();
            for &offset in &done {
                let partition_id = *cx.rng.pick(&sink);
                session.write(cx, partition_id, &[Content::Output { partition, offset }]);
            }
            // With an empty buffer, the position also moves past trailing markers and aborted records.
            input.position = match (input.waiting.first(), done.last()) {
                (Some(_), Some(last)) => last + 1,
                _ => input.next,
            };
            offsets.insert(partition, input.position);
        }
        session.send_offsets(GroupOffsets {
            group: GROUP,
            topic: SOURCE,
            generation: self.member.generation,
            member: self.member.id.clone(),
            offsets,
        });
    }

    /// Implements [`Mutation::OffsetsOutside`]: commits the offsets before the transaction ends.
    fn commit_outside(&mut self, cx: &mut Context<'_>) {
        let position = |(index, input): (&i32, &Input)| OffsetCommitRequestPartition {
            partition_index: *index,
            committed_offset: input.position,
            ..Default::default()
        };
        let partitions = self.inputs.iter().map(position).collect();
        let topic =
            OffsetCommitRequestTopic { name: SOURCE.into(), partitions, ..Default::default() };
        let request = OffsetCommitRequest {
            group_id: GROUP.into(),
            generation_id_or_member_epoch: self.member.generation,
            member_id: self.member.id.clone(),
            topics: vec![topic],
            ..Default::default()
        };
        self.connections.send(cx, COMMIT, &request);
        self.in_flight = Some(Pending::Commit);
    }

    /// Rewinds to the committed offsets after a transaction that was aborted or has an unknown outcome.
    fn start_over(&mut self) {
        self.inputs.clear();
        self.has_positions = false;
    }

    fn restart(&mut self, cx: &mut Context<'_>, pause: u64) {
        if let Some(mut session) = self.session.take() {
            session.abandon(cx);
        }
        self.start_over();
        self.restart_at = cx.now + cx.rng.below(pause);
    }

    fn next(&mut self, cx: &mut Context<'_>) {
        let outside = cx.mutation == Mutation::OffsetsOutside && self.in_flight.is_none();
        let Some(session) = &mut self.session else { return };
        if session.take_outcome() == Some(false) {
            self.start_over();
        }
        let is_idle = cx.model.stopping || !self.is_working();
        let Some(session) = &mut self.session else { return };
        match session.status() {
            Status::Ready if is_idle => {}
            Status::Ready => self.work(cx),
            Status::Open => match cx.rng.below(12) {
                0 => self.restart(cx, 800_000),
                1 => session.end(cx, false),
                2 if outside => self.commit_outside(cx),
                _ => session.end(cx, true),
            },
            Status::Failed => session.end(cx, false),
            Status::Fenced => self.restart(cx, 500_000),
            Status::Starting | Status::Writing | Status::Ending => {}
        }
    }
}

/// A request for the group's stable offsets, which no open transaction can change (KIP-447).
pub(super) fn positions_of(partition_indexes: Vec<i32>) -> OffsetFetchRequest {
    let topic =
        OffsetFetchRequestTopics { name: SOURCE.into(), partition_indexes, ..Default::default() };
    let group = OffsetFetchRequestGroup {
        group_id: GROUP.into(),
        topics: Some(vec![topic]),
        ..Default::default()
    };
    OffsetFetchRequest { groups: vec![group], require_stable: true, ..Default::default() }
}

/// Decodes an OffsetFetch response into the committed offsets by partition index, or its error code. Returns
/// `Ok(None)` while an open transaction has pending offsets.
pub(super) fn positions_in(
    cx: &mut Context<'_>,
    frame: Bytes,
) -> Result<Option<BTreeMap<i32, i64>>, i16> {
    let Some(response) = cx.decode::<OffsetFetchRequest>(frame, OFFSETS) else { return Ok(None) };
    let Some(group) = response.groups.first() else { return Ok(None) };
    if group.error_code != 0 {
        return Err(group.error_code);
    }
    let mut found = BTreeMap::new();
    for partition in group.topics.iter().flat_map(|topic| &topic.partitions) {
        match ErrorCode::from_code(partition.error_code) {
            Some(ErrorCode::None) => {}
            Some(ErrorCode::UnstableOffsetCommit) => return Ok(None),
            _ => return Err(partition.error_code),
        }
        found.insert(partition.partition_index, partition.committed_offset.max(0));
    }
    Ok(Some(found))
}

impl Client for TxnProcessor {
    fn on_timer(&mut self, cx: &mut Context<'_>) {
        let idle = self.session.as_ref().is_none_or(|s| s.status() == Status::Ready);
        if cx.model.stopping && idle {
            return;
        }
        if cx.now >= self.restart_at && !cx.model.partitions_of(SOURCE).is_empty() {
            if self.session.is_none() {
                self.session = Some(TxnSession::new(cx, &self.config));
            }
            self.next(cx);
            self.send_group_request(cx);
            self.read(cx);
            if let Some(session) = &mut self.session {
                session.send_pending(cx);
                match cx.rng.below(120) {
                    0 | 1 => session.close(cx),
                    2 => self.reader.close(cx),
                    3 => self.restart(cx, 800_000),
                    4 if self.connections.close(cx, LateDelivery::Lost) => self.in_flight = None,
                    _ => {}
                }
            }
        }
        // Occasionally pause for longer than the session timeout, so that the group removes this member.
        let pause = if cx.rng.chance(1, 150) { 3_500_000 } else { 50_000 };
        cx.set_timer(500, pause);
    }

    fn on_response(&mut self, cx: &mut Context<'_>, correlation: i32, frame: Bytes) {
        if self.reader.owns(cx) {
            return self.found(cx, frame);
        }
        if let Some(session) = self.session.as_mut().filter(|session| session.owns(cx)) {
            return session.on_response(cx, correlation, frame);
        }
        if !self.connections.is(cx.connection) {
            return;
        }
        match self.in_flight.take() {
            Some(Pending::Find) => self.member.found(cx, frame),
            Some(Pending::Join) => self.member.joined(cx, frame),
            Some(Pending::Sync) => self.synced(cx, frame),
            Some(Pending::Offsets) => self.positions_read(cx, frame),
            Some(Pending::Heartbeat) => self.member.on_heartbeat_response(cx, frame),
            Some(Pending::Commit) | None => {}
        }
    }

    fn on_disconnect(&mut self, cx: &mut Context<'_>) {
        if self.reader.owns(cx) {
            self.reader.on_disconnect(cx);
        } else if let Some(session) = self.session.as_mut().filter(|session| session.owns(cx)) {
            session.on_disconnect(cx);
        } else if self.connections.is(cx.connection) {
            self.connections.lost(cx);
            self.in_flight = None;
        }
    }

    fn name(&self) -> String {
        format!("worker {} {:?}", self.index, self.config.txn_protocol)
    }
}
