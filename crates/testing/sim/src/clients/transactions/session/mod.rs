//! The transaction protocol of a producer, modelled on the Java client. A session finds its coordinator,
//! obtains a producer id and epoch, writes and ends transactions, and retries each step until it has a
//! response.

mod requests;
mod responses;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use bytestring::ByteString;

use super::TxnConfig;
use crate::clients::{Connections, Context, LateDelivery};
use crate::edge_cases::LATE_MAX;
use crate::model::{BrokerNumber, Content, Instance, PartitionId, Sent, TxnNumber};
use crate::records::{self, ProducerFields, RecordId};

/// The most batches that a partition may have from its oldest unacknowledged batch on, because the broker
/// remembers five for deduplication. Acknowledged batches count too if an older one timed out.
const IN_FLIGHT_MAX: usize = 5;
/// The longest time that an InitProducerId request may take to arrive and fence another instance.
const FENCE_LATE_MAX: u64 = 10_000_000;

/// How a producer adds partitions to a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TxnProtocol {
    /// Transaction V1: AddPartitionsToTxn adds partitions, and the epoch stays the same across transactions.
    Explicit,
    /// Transaction V2 (KIP-890): Produce adds partitions, and EndTxn bumps the epoch.
    Implicit,
}

/// The state of a session, as its client sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Status {
    /// The session waits for its producer id or for an epoch bump.
    Starting,
    /// No transaction is open.
    Ready,
    /// A transaction is open and has unacknowledged writes.
    Writing,
    /// A transaction is open, and all its writes are acknowledged.
    Open,
    /// A transaction is open and can only be aborted.
    Failed,
    /// EndTxn is pending.
    Ending,
    /// Another instance has taken the transactional id, or the transaction timed out.
    Fenced,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    NoCoordinator,
    NoId,
    Ready,
    Open,
    Ending { commit: bool },
    Fenced,
}

struct Batch {
    partition_id: PartitionId,
    ids: Vec<RecordId>,
    sequence: i32,
    bytes: Bytes,
    first_sent_at: u64,
    in_flight: Option<i32>,
    tries: u32,
    /// The number of batches created after this one for the same partition.
    newer: usize,
}

/// The offsets that a transaction commits for a group.
#[derive(Debug, Clone)]
pub(super) struct GroupOffsets {
    pub(super) group: &'static str,
    pub(super) topic: &'static str,
    pub(super) generation: i32,
    pub(super) member: ByteString,
    /// The offsets by partition index.
    pub(super) offsets: BTreeMap<i32, i64>,
}

/// A request in flight other than Produce. There is at most one.
enum Control {
    Find,
    Init,
    AddPartitions(Vec<PartitionId>),
    AddOffsets,
    CommitOffsets,
    End { commit: bool },
}

struct InFlightProduce {
    broker: BrokerNumber,
    sent: u64,
    timeout_ms: i32,
    partition_ids: Vec<(PartitionId, ByteString)>,
}

#[derive(Default)]
struct Open {
    number: TxnNumber,
    /// When the first request of the transaction was sent.
    since: Option<u64>,
    /// The partitions that AddPartitionsToTxn has added.
    added: BTreeSet<PartitionId>,
    offsets: Option<GroupOffsets>,
    offsets_added: bool,
    offsets_committed: bool,
    failed: bool,
    /// The number of EndTxn requests sent.
    ends: u32,
}

/// One instance of a transactional producer.
pub(super) struct TxnSession {
    connections: Connections,
    id: ByteString,
    txn_protocol: TxnProtocol,
    timeout_ms: i32,
    produce_version: i16,
    instance: Instance,
    /// The session number, which each record of this session stores in [`Sent::session`].
    session: u64,
    phase: Phase,
    producer: (i64, i16),
    /// When the latest InitProducerId was sent.
    since: u64,
    /// The number of this session's InitProducerId requests that may still arrive. If there are several, a
    /// late one can fence the epoch that the session received.
    inits: u32,
    /// Whether the next transaction needs a new epoch, because the outcome of some batches is unknown.
    bump: bool,
    sequences: BTreeMap<PartitionId, i32>,
    batches: VecDeque<Batch>,
    /// Batches that were still in flight when their transaction was aborted.
    strays: Vec<Batch>,
    /// The partitions with a failed batch. Their batches are sent again once none of them is in flight.
    rewind: BTreeSet<PartitionId>,
    open: Open,
    control: Option<Control>,
    produces: BTreeMap<i32, InFlightProduce>,
    /// The session sends nothing before this time.
    pause_until: u64,
    outcome: Option<bool>,
    /// Whether [`crate::Mutation::CommitInPart`] has already split a transaction of this session.
    split: bool,
}

impl TxnProtocol {
    /// Whether the coordinator may reject EndTxn, because it has never seen the transaction.
    fn may_reject_end(self, commit: bool, has_partitions: bool) -> bool {
        self == Self::Explicit && !commit && !has_partitions
    }

    /// Whether any request may arrive in a later transaction. With transaction V1, the broker would
    /// take it for a part of that one.
    fn tolerates_late_requests(self) -> bool {
        self == Self::Implicit
    }
}

impl TxnSession {
    pub(super) fn new(cx: &mut Context<'_>, config: &TxnConfig) -> Self {
        let TxnConfig { id, txn_protocol, timeout_ms } = config;
        let (txn_protocol, timeout_ms) = (*txn_protocol, *timeout_ms);
        let produce_version = match txn_protocol {
            TxnProtocol::Explicit => *cx.rng.pick(&[7, 9, 11]),
            TxnProtocol::Implicit => *cx.rng.pick(&[12, 13]),
        };
        Self {
            connections: Connections::default(),
            id: ByteString::from(id.as_str()),
            txn_protocol,
            timeout_ms,
            produce_version,
            instance: cx.model.transactions.new_instance(),
            session: cx.model.new_session(),
            phase: Phase::NoCoordinator,
            producer: (-1, -1),
            since: 0,
            inits: 0,
            bump: false,
            sequences: BTreeMap::new(),
            batches: VecDeque::new(),
            strays: Vec::new(),
            rewind: BTreeSet::new(),
            open: Open::default(),
            control: None,
            produces: BTreeMap::new(),
            pause_until: 0,
            outcome: None,
            split: false,
        }
    }

    pub(super) fn status(&self) -> Status {
        let acknowledged =
            self.batches.is_empty() && (self.open.offsets.is_none() || self.open.offsets_committed);
        match self.phase {
            Phase::NoCoordinator | Phase::NoId => Status::Starting,
            Phase::Ready if self.bump => Status::Starting,
            Phase::Ready => Status::Ready,
            Phase::Open if self.open.failed => Status::Failed,
            Phase::Open if acknowledged => Status::Open,
            Phase::Open => Status::Writing,
            Phase::Ending { .. } => Status::Ending,
            Phase::Fenced => Status::Fenced,
        }
    }

    /// Whether the current event arrived on one of this session's connections.
    pub(super) fn owns(&self, cx: &Context<'_>) -> bool {
        self.connections.is(cx.connection)
    }

    /// Takes the last transaction's outcome: true for a commit, false for an abort, `None` if already taken.
    pub(super) fn take_outcome(&mut self) -> Option<bool> {
        self.outcome.take()
    }

    pub(super) fn begin(&mut self, cx: &mut Context<'_>) {
        let number = cx.model.transactions.begin(&self.id);
        self.open = Open { number, ..Open::default() };
        self.phase = Phase::Open;
    }

    /// Whether another batch may be written to the partition now.
    pub(super) fn has_room(&self, partition_id: PartitionId) -> bool {
        let waiting =
            self.batches.iter().filter(|batch| batch.partition_id == partition_id).count();
        waiting < IN_FLIGHT_MAX && !self.rewind.contains(&partition_id)
    }

    /// Queues one batch with a record for each of `contents`. Records that exceed the batch size are dropped.
    pub(super) fn write(
        &mut self,
        cx: &mut Context<'_>,
        partition_id: PartitionId,
        contents: &[Content],
    ) {
        let mut ids = Vec::new();
        for &content in contents {
            if !records::has_room(&ids) {
                break;
            }
            let sent = Sent {
                partition_id,
                session: Some(self.session),
                transaction: Some(self.open.number),
                content,
            };
            let id = cx.model.new_record(sent);
            // The audit of the log checks the records that compaction may remove.
            if cx.model.ledger.of(partition_id).survives_compaction(id) {
                cx.model.transactions.add(self.open.number, id);
            }
            ids.push(id);
        }
        let next = self.sequences.entry(partition_id).or_default();
        let sequence = *next;
        *next += ids.len() as i32;
        let compression = cx.traffic.codec(cx.rng);
        // The markers have the broker's time, so other timestamps would roll too many segments for a busy run.
        let timestamp = if cx.load.is_some() { cx.wall } else { cx.timestamp() };
        let bytes = records::batch(&ids, timestamp, Some(self.identity(sequence)), compression);
        for batch in self.batches.iter_mut().filter(|batch| batch.partition_id == partition_id) {
            batch.newer += 1;
        }
        self.batches.push_back(Batch {
            partition_id,
            ids,
            sequence,
            bytes,
            first_sent_at: cx.now,
            in_flight: None,
            tries: 0,
            newer: 0,
        });
    }

    fn identity(&self, sequence: i32) -> ProducerFields {
        let (id, epoch) = self.producer;
        ProducerFields { id, epoch, sequence, transactional: true }
    }

    /// Adds the group's offsets to the transaction.
    pub(super) fn send_offsets(&mut self, offsets: GroupOffsets) {
        self.open.offsets = Some(offsets);
    }

    /// Commits or aborts the transaction. A commit requires the status [`Status::Open`].
    pub(super) fn end(&mut self, cx: &mut Context<'_>, commit: bool) {
        self.phase = Phase::Ending { commit };
        let in_flight = self.batches.drain(..).filter(|batch| batch.in_flight.is_some());
        self.strays.extend(in_flight);
        self.rewind.clear();
        if !commit && self.txn_protocol == TxnProtocol::Explicit {
            // Bump the epoch afterwards: unacknowledged batches may or may not be in the log.
            self.bump |= self.open.since.is_some();
        }
        if self.open.since.is_none() {
            // Skip EndTxn: no request was sent, so the broker does not know the transaction.
            self.ended(cx, false);
        }
    }

    /// Aborts a transaction whose records never left the client's buffer. The Java client sends EndTxn for
    /// it, although the coordinator has not seen the transaction.
    pub(super) fn abort_unsent(&mut self, cx: &mut Context<'_>) {
        self.mark_started(cx);
        self.end(cx, false);
    }

    fn ended(&mut self, cx: &mut Context<'_>, committed: bool) {
        cx.model.transactions.close(self.open.number);
        self.outcome = Some(committed);
        self.phase = Phase::Ready;
    }

    /// Simulates a crash of the instance. Its requests in flight may still arrive.
    pub(super) fn abandon(&mut self, cx: &mut Context<'_>) {
        let late = self.txn_protocol.tolerates_late_requests() && cx.rng.chance(1, 2);
        let late = if late { cx.rng.below(LATE_MAX) } else { 0 };
        self.connections.close(cx, LateDelivery::By(late));
        if matches!(self.phase, Phase::Open | Phase::Ending { .. }) {
            cx.model.transactions.close(self.open.number);
        }
        if matches!(self.phase, Phase::Open | Phase::Ending { commit: false }) {
            cx.model.counts.aborted += 1;
        }
    }

    /// Closes the connections. A request in flight is lost, loses its response, or arrives after later
    /// requests.
    pub(super) fn close(&mut self, cx: &mut Context<'_>) {
        let may_be_late = self.txn_protocol.tolerates_late_requests();
        let late = match cx.rng.below(3) {
            0 => LateDelivery::Lost,
            1 if may_be_late => LateDelivery::By(cx.rng.below(LATE_MAX)),
            _ => LateDelivery::By(0),
        };
        if !self.connections.close(cx, late) {
            return;
        }
        if !may_be_late {
            // Pause until the old requests have arrived.
            self.pause_until = cx.now + cx.round_trip_max;
        }
        self.reset();
    }

    /// Sometimes closes the connections while only EndTxn or TxnOffsetCommit is in flight. It arrives after its retry.
    fn delay_control(&mut self, cx: &mut Context<'_>) {
        let is_alone = matches!(self.control, Some(Control::End { .. } | Control::CommitOffsets))
            && self.produces.is_empty();
        if is_alone && cx.edge_cases.has_late_requests && cx.rng.chance(1, 6) {
            let delay = cx.rng.below(LATE_MAX / 4);
            let late = match self.txn_protocol {
                TxnProtocol::Explicit => LateDelivery::IfRecognizable(delay),
                TxnProtocol::Implicit => LateDelivery::By(delay),
            };
            self.connections.close(cx, late);
            self.reset();
        }
    }

    pub(super) fn on_disconnect(&mut self, cx: &mut Context<'_>) {
        self.connections.lost(cx);
        self.reset();
    }

    fn reset(&mut self) {
        self.control = None;
        self.produces.clear();
        self.strays.clear();
        self.rewind.clear();
        for batch in &mut self.batches {
            batch.in_flight = None;
        }
    }

    /// Records when the transaction's first request was sent; from then on, the broker may know of it.
    fn mark_started(&mut self, cx: &Context<'_>) {
        self.open.since.get_or_insert(cx.now);
    }

    /// Whether the broker may legitimately fence this instance.
    fn may_be_fenced(&self, cx: &Context<'_>) -> bool {
        let since = self.since.saturating_sub(FENCE_LATE_MAX);
        let timeout = self.timeout_ms as u64 * 1000;
        let late = self
            .open
            .since
            .is_some_and(|since| cx.model.transactions.may_be_aborted(since..cx.now, timeout));
        late || self.inits > 1
            || cx.model.transactions.may_be_fenced(&self.id, self.instance, since)
    }
}

#[cfg(test)]
mod tests {
    use super::TxnProtocol::{Explicit, Implicit};

    #[test]
    fn only_the_v1_abort_of_a_transaction_without_partitions_may_be_rejected() {
        assert!(Explicit.may_reject_end(false, false));
        assert!(!Explicit.may_reject_end(false, true));
        assert!(!Explicit.may_reject_end(true, false));
        assert!(!Implicit.may_reject_end(false, false));
    }

    #[test]
    fn only_transaction_v1_is_spared_late_requests() {
        assert!(Implicit.tolerates_late_requests() && !Explicit.tolerates_late_requests());
    }
}
