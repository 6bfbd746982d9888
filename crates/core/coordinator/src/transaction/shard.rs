//! Holds, loads and replays the transactional ids of one `__transaction_state` partition, like
//! Kafka's `TransactionStateManager`.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytestring::ByteString;
use ottla_metadata::{Image, PastRecovery};
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{LeaderEpoch, Monotonic, Now, Offset, ProducerEpoch, ProducerId};

use super::command::{
    MarkersId, TransactionCoordinatorAction, TransactionOperation, TransactionResponse,
};
use super::config::TransactionCoordinatorConfig;
use super::markers::{PendingMarkers, markers};
use super::records;
use super::state::TransactionState;
use super::sweep::{TimedOut, Timer};
use super::transition::{Partitions, Transaction, flatten, insert};
use crate::machine::{CommandContext, LogPosition, LogRecord, Machine, Output, Ticket, detach};
use crate::records::ReplayError;
use crate::timers::Timers;
use crate::uncommitted::Uncommitted;

/// The result of a command or timer in a transaction coordinator shard: records to append,
/// responses to send, and actions for the broker to execute.
pub(crate) type Out = Output<TransactionCoordinatorShard>;

/// The transaction coordinator's [`Machine`] for one partition of `__transaction_state`.
///
/// Transaction state changes only when a record is replayed, so a failed append needs no rollback.
/// The shard retries the writes that it initiates itself, such as aborts after a timeout.
#[derive(Debug)]
pub struct TransactionCoordinatorShard {
    pub(super) config: TransactionCoordinatorConfig,
    pub(super) ids: BTreeMap<ByteString, TransactionEntry>,
    pub(super) timers: Timers<Timer>,
    /// Lower producer ids predate an offline recovery. If the logs were restored from different moments,
    /// a partition may know a higher epoch for them than this shard does.
    pub(super) first_trusted_id: i64,
    /// The transaction that the latest [`Machine::tick`] aborted because it timed out. The broker
    /// reads this field to log the abort.
    pub(super) timed_out: Option<TimedOut>,
    /// The transactional ids that the latest [`Machine::tick`] deleted, also for the broker's log.
    pub(super) expired: Vec<ByteString>,
    /// See [`Machine::set_expiry_suspended`].
    pub(super) is_expiry_suspended: bool,
    /// The transactional ids whose latest records are still above the high watermark.
    changed: Uncommitted<ByteString>,
    /// The coordinator epoch: the leader epoch of the shard's partition.
    epoch: LeaderEpoch,
    /// The number of transactions prepared since loading, which makes each [`MarkersId`] unique.
    prepared: u64,
    /// The time at which the current command or timer is handled; `None` while loading. `replay`
    /// has no time argument, so it uses this time to schedule timers.
    now: Option<Now>,
    /// The transactional id and [`Transaction::last_epoch`] of the record that is being written.
    /// The record format has no field for that epoch, so replay reads it from here.
    last_epoch: Option<(ByteString, ProducerEpoch)>,
}

/// The coordinator's in-memory state for one transactional id.
#[derive(Debug)]
pub(crate) struct TransactionEntry {
    pub(super) txn: Transaction,
    /// The transaction markers that are not written yet. This is `Some` only in PrepareCommit or
    /// PrepareAbort, and only after the shard has loaded.
    pub(super) markers: Option<PendingMarkers>,
    /// Whether the producer got CONCURRENT_TRANSACTIONS because it tried to start a new transaction
    /// while the markers of its previous transaction were being written.
    pub(super) add_was_rejected: bool,
}

impl Machine for TransactionCoordinatorShard {
    type Config = TransactionCoordinatorConfig;
    type Command = TransactionOperation;
    type Response = TransactionResponse;
    type Action = TransactionCoordinatorAction;
    /// A failed append needs no undo, because state changes only in replay.
    type Undo = std::convert::Infallible;

    fn new(config: TransactionCoordinatorConfig) -> Self {
        Self {
            config,
            ids: BTreeMap::new(),
            timers: Timers::default(),
            first_trusted_id: 0,
            epoch: LeaderEpoch::NONE,
            timed_out: None,
            expired: Vec::new(),
            is_expiry_suspended: false,
            changed: Uncommitted::default(),
            prepared: 0,
            now: None,
            last_epoch: None,
        }
    }

    fn set_config(&mut self, config: TransactionCoordinatorConfig) {
        self.config = config;
    }

    fn set_image(&mut self, image: &Arc<Image>) {
        self.first_trusted_id = PastRecovery::latest(image).map_or(0, |it| it.first_producer_id);
    }

    fn set_position(&mut self, position: LogPosition) {
        self.epoch = position.leader_epoch;
        self.changed.advance(position);
    }

    fn can_respond_early(&self, command: &TransactionOperation) -> bool {
        let is_committed = |id| !self.changed.contains(id);
        match command {
            TransactionOperation::VerifyPartitions(verify) => {
                is_committed(&verify.transactional_id)
            }
            TransactionOperation::DescribeTransactions(ids) => ids.iter().all(is_committed),
            // ListTransactions never waits for replication, because one unreplicated record would
            // otherwise make the whole listing time out.
            TransactionOperation::ListTransactions(_) => true,
            _ => false,
        }
    }

    fn handle(
        &mut self,
        ticket: Ticket,
        command: TransactionOperation,
        ctx: &CommandContext,
    ) -> Out {
        let mut out = self.step(ctx.now);
        let response = match command {
            TransactionOperation::InitProducerId { request, spare } => {
                self.init_producer_id(ctx, &request, spare, &mut out)
            }
            TransactionOperation::EndTxn { request, spare } => {
                self.end_txn(ctx, &request, spare, &mut out)
            }
            TransactionOperation::AddPartitions { add, batched } => {
                TransactionResponse::AddPartitions(
                    self.add_partitions(&add, batched, ctx, &mut out),
                )
            }
            TransactionOperation::VerifyPartitions(verify) => {
                TransactionResponse::VerifyPartitions(self.verify_partitions(verify))
            }
            TransactionOperation::DescribeTransactions(ids) => {
                let described = ids.iter().map(|id| self.describe(id)).collect();
                TransactionResponse::DescribeTransactions(described)
            }
            TransactionOperation::ListTransactions(filter) => {
                TransactionResponse::ListTransactions(Ok(self.list(&filter, ctx.now.wall)))
            }
            TransactionOperation::MarkerResults(results) => {
                self.marker_results(&results, ctx.now, &mut out);
                TransactionResponse::MarkerResults
            }
        };
        out.complete(ticket, response);
        out
    }

    fn tick(&mut self, now: Now) -> Out {
        let mut out = self.step(now);
        while out.records.is_empty()
            && let Some(timer) = self.timers.pop_due(now.monotonic)
        {
            let sweep = timer == Timer::Expiry;
            self.on_timer(timer, now, &mut out);
            if sweep {
                break;
            }
        }
        out
    }

    fn next_deadline(&self) -> Option<Monotonic> {
        self.timers.next()
    }

    fn set_expiry_suspended(&mut self, is_suspended: bool) {
        self.is_expiry_suspended = is_suspended;
    }

    fn replay(
        &mut self,
        record: &LogRecord,
        offset: Offset,
        _producer: ProducerId,
    ) -> Result<(), ReplayError> {
        let Some((id, txn)) = records::parse(record, offset)? else { return Ok(()) };
        self.changed.push(id.clone());
        if let Some(txn) = txn {
            self.apply(&id, txn);
        } else {
            self.ids.remove(&id);
            self.timers.cancel(Timer::Timeout(id.clone()));
            self.timers.cancel(Timer::Markers(id));
        }
        Ok(())
    }

    fn loaded(&mut self, epoch: LeaderEpoch, now: Now) -> Out {
        self.epoch = epoch;
        let mut out = self.step(now);
        let ids: Vec<ByteString> = self.ids.keys().cloned().collect();
        for id in ids {
            let Some(entry) = self.ids.get(&id) else { continue };
            if let Some(at) = entry.txn.expires_at() {
                let left = Self::time_left_ms(at, entry.txn.timeout_ms, now);
                self.schedule_timeout(&id, left, now);
            }
            self.begin_markers(&id);
            self.send_all_markers(&id, &mut out);
        }
        let pause = self.config.expiration_interval_ms;
        self.timers.set(Timer::Expiry, now.monotonic.plus_millis(pause));
        out
    }

    fn append_failed(&mut self, output: Out, error: ErrorCode, now: Now) -> Out {
        let mut out = Out { completions: output.completions, ..self.step(now) };
        for (_, response) in &mut out.completions {
            Self::fail_uncommitted(response, error);
        }
        if output.records.iter().any(|record| record.value.is_none()) {
            let pause = self.config.expiration_interval_ms;
            self.timers.set(Timer::Expiry, now.monotonic.plus_millis(pause));
        }
        for id in output.records.iter().filter_map(records::id_of) {
            self.reschedule(&id, now);
        }
        // `output` may also contain marker retries for transactions that were prepared earlier.
        // Keep those retries, because they do not depend on the failed append.
        out.actions.extend(output.actions.into_iter().filter(|action| self.is_prepared(action)));
        out
    }

    fn unload(&mut self, _now: Now) -> Out {
        *self = Self::new(self.config.clone());
        Out::default()
    }

    fn refuse(command: &TransactionOperation, error: ErrorCode) -> TransactionResponse {
        command.refuse(error)
    }

    fn fail(response: &mut TransactionResponse, error: ErrorCode) {
        response.fail(error);
    }

    fn fail_uncommitted(response: &mut TransactionResponse, error: ErrorCode) {
        response.clear_errors();
        response.fail(error);
    }
}

impl TransactionCoordinatorShard {
    /// Counts the transactional ids by state name, for metrics.
    #[must_use]
    pub fn ids_by_state(&self) -> BTreeMap<&'static str, usize> {
        let mut counts = BTreeMap::new();
        for entry in self.ids.values() {
            *counts.entry(entry.txn.state.name()).or_default() += 1;
        }
        counts
    }

    /// Emits the record that stores `txn` as the transactional id's new state.
    pub(super) fn write(&mut self, id: &ByteString, txn: &Transaction, out: &mut Out) {
        out.records.push(records::encode(id, txn, self.config.has_flexible_records()));
        self.last_epoch = Some((detach(id), txn.last_epoch));
    }

    /// Emits a PrepareCommit or PrepareAbort record, and asks the broker to write the markers. A
    /// transaction without partitions completes at once.
    ///
    /// Call this at most once before the records in `out` are replayed. A second call would reuse
    /// the same [`MarkersId`].
    pub(super) fn prepare(&mut self, id: &ByteString, txn: &Transaction, now: Now, out: &mut Out) {
        self.write(id, txn, out);
        let partitions: Vec<_> = txn.partitions.iter().flat_map(flatten).collect();
        if partitions.is_empty() {
            return self.write(id, &txn.complete(now.wall), out);
        }
        let markers = markers(self.next_markers_id(), id, txn, partitions);
        out.actions.push(TransactionCoordinatorAction::WriteMarkers(markers));
    }

    const fn next_markers_id(&self) -> MarkersId {
        MarkersId { coordinator_epoch: self.epoch, number: self.prepared + 1 }
    }

    /// Prepares the shard to handle a command or expired timers. Stores the time, clears the
    /// temporary fields of the previous call, and returns an empty [`Output`].
    fn step(&mut self, now: Now) -> Out {
        self.now = Some(now);
        self.last_epoch = None;
        self.timed_out = None;
        self.expired = Vec::new();
        Out::default()
    }

    /// Replays a transactional id's new state, and updates its timers unless the shard is loading.
    fn apply(&mut self, id: &ByteString, txn: Transaction) {
        let last_epoch = match &self.last_epoch {
            Some((own, epoch)) if own == id => *epoch,
            _ => ProducerEpoch::NONE,
        };
        let txn = Transaction { last_epoch, ..txn };
        let was_open = self.ids.get(id).is_some_and(TransactionEntry::is_open);
        let timeout_ms = i64::from(txn.timeout_ms);
        let expires = txn.expires_at().is_some();
        let add_was_rejected =
            matches!(txn.state, TransactionState::CompleteCommit | TransactionState::CompleteAbort)
                && self.ids.get(id).is_some_and(|old| old.add_was_rejected);
        let entry = TransactionEntry { txn, markers: None, add_was_rejected };
        let is_open = entry.is_open();
        if let Some(old) = self.ids.get_mut(id) {
            *old = entry;
        } else {
            self.ids.insert(detach(id), entry);
        }
        let Some(now) = self.now else { return };
        self.timers.cancel(Timer::Markers(id.clone()));
        if !is_open {
            self.timers.cancel(Timer::Timeout(id.clone()));
            self.begin_markers(id);
        } else if expires && !was_open {
            self.schedule_timeout(&detach(id), timeout_ms, now);
        }
    }

    /// Starts tracking the marker writes of a prepared transaction. If the transaction has no
    /// partitions, schedules its completion at once.
    fn begin_markers(&mut self, id: &ByteString) {
        let markers_id = self.next_markers_id();
        let Some(entry) = self.ids.get_mut(id) else { return };
        if entry.txn.state.prepared().is_none() {
            return;
        }
        let wanted = entry.txn.partitions.iter().flat_map(flatten);
        let progress = PendingMarkers::new(markers_id, wanted);
        let is_done = progress.is_done();
        entry.markers = Some(progress);
        self.prepared += 1;
        if is_done && let Some(now) = self.now {
            self.timers.set(Timer::Markers(detach(id)), now.monotonic);
        }
    }

    /// Whether the markers belong to a transaction whose Prepare record is in the log.
    fn is_prepared(
        &self,
        TransactionCoordinatorAction::WriteMarkers(markers): &TransactionCoordinatorAction,
    ) -> bool {
        let entry = self.ids.get(&markers.transactional_id);
        let progress = entry.and_then(|entry| entry.markers.as_ref());
        progress.is_some_and(|progress| progress.id == markers.id)
    }

    /// Schedules a retry after a transaction's record failed to append. For an ongoing transaction,
    /// this ensures that the abort on timeout is still scheduled. If all markers are written, this
    /// schedules another append of the CompleteCommit or CompleteAbort record.
    fn reschedule(&mut self, id: &ByteString, now: Now) {
        let Some(entry) = self.ids.get(id) else { return };
        if entry.txn.state == TransactionState::Ongoing {
            if entry.txn.expires_at().is_some() {
                let at = now.monotonic.plus_millis(self.config.abort_interval_ms);
                self.timers.set_if_absent(Timer::Timeout(id.clone()), at);
            }
        } else if entry.markers.as_ref().is_some_and(PendingMarkers::is_done) {
            self.complete_later(id, now);
        }
    }
}

impl TransactionEntry {
    fn is_open(&self) -> bool {
        self.txn.state == TransactionState::Ongoing
    }

    /// Returns the transaction's partitions whose marker has not been written yet.
    pub(super) fn open_partitions(&self) -> Partitions {
        let Some(progress) = &self.markers else {
            return self.txn.partitions.clone().unwrap_or_default();
        };
        let mut open = Partitions::new();
        for partition in progress.sent.iter().chain(&progress.failed) {
            insert(&mut open, &partition.topic, partition.partition);
        }
        open
    }
}
