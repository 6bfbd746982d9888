//! The producer state of a log, like Kafka's `ProducerStateManager` and `ProducerAppendInfo`:
//! sequence numbers and open transactions (KIP-98), and pending verifications (KIP-890).
//!
//! Only the leader validates batches. Followers and recovery apply them unchecked.

mod expiry;
mod gaps;
mod snapshot;

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::ids::{Offset, ProducerEpoch, ProducerId, Timestamp};
use ottla_protocol::records::{BatchHeader, sequence_plus};

pub(crate) use self::expiry::LastWrite;
pub(crate) use self::snapshot::SNAPSHOT_ENTRY_LEN;
use crate::error::ProducerStateError;
use crate::txn_index::AbortedTxn;

/// The number of batches retained per producer to detect duplicates. A client has at most this many
/// in flight (KIP-98).
const BATCHES_KEPT: usize = 5;

/// A producer's recent batch, retained to detect duplicates, like Kafka's `BatchMetadata`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProducerBatch {
    /// The sequence number of the batch's last record.
    pub last_sequence: i32,
    /// The offset of the batch's last record.
    pub last_offset: Offset,
    /// The batch's last offset minus its first offset.
    pub offset_delta: i32,
    /// The batch's largest timestamp.
    pub timestamp: Timestamp,
}

impl ProducerBatch {
    /// Returns the offset of the batch's first record.
    #[must_use]
    pub(crate) const fn first_offset(&self) -> Offset {
        self.last_offset.plus(-(self.offset_delta as i64))
    }

    /// Returns the sequence number of the batch's first record.
    #[must_use]
    pub(crate) const fn first_sequence(&self) -> i32 {
        sequence_plus(self.last_sequence, self.offset_delta.wrapping_neg())
    }
}

/// The state of one producer in a log, like Kafka's `ProducerStateEntry`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProducerState {
    /// The producer id.
    pub producer_id: ProducerId,
    /// The producer's current epoch.
    pub epoch: ProducerEpoch,
    /// The coordinator epoch of the producer's last marker; -1 if there is none.
    pub coordinator_epoch: i32,
    /// The timestamp of the producer's last batch or marker.
    pub last_timestamp: Timestamp,
    /// The first offset of the producer's open transaction.
    pub txn_first_offset: Option<Offset>,
    batches: [Option<ProducerBatch>; BATCHES_KEPT],
}

impl ProducerState {
    const fn new(producer_id: ProducerId, epoch: ProducerEpoch) -> Self {
        Self {
            producer_id,
            epoch,
            coordinator_epoch: -1,
            last_timestamp: Timestamp::NONE,
            txn_first_offset: None,
            batches: [None; BATCHES_KEPT],
        }
    }

    /// Returns the retained batches of the current epoch, oldest first.
    pub fn batches(&self) -> impl Iterator<Item = &ProducerBatch> {
        self.batches.iter().flatten()
    }

    /// The newest batch of the current epoch.
    #[must_use]
    pub fn last_batch(&self) -> Option<&ProducerBatch> {
        self.batches().last()
    }

    /// Sequence number of the last record of the current epoch, -1 if none.
    #[must_use]
    pub fn last_sequence(&self) -> i32 {
        self.last_batch().map_or(-1, |batch| batch.last_sequence)
    }

    fn add_batch(&mut self, batch: ProducerBatch) {
        match self.batches.iter_mut().find(|slot| slot.is_none()) {
            Some(free) => *free = Some(batch),
            None => {
                self.batches.rotate_left(1);
                if let Some(last) = self.batches.last_mut() {
                    *last = Some(batch);
                }
            }
        }
    }

    fn enter_epoch(&mut self, epoch: ProducerEpoch) {
        if self.epoch != epoch {
            self.epoch = epoch;
            self.batches = [None; BATCHES_KEPT];
        }
    }

    /// Checks that `first` is the producer's next sequence number. Sequences start at 0 in each
    /// epoch, and wrap to 0 after `i32::MAX`.
    fn check_sequence(&self, epoch: ProducerEpoch, first: i32) -> Result<(), ProducerStateError> {
        let last = if epoch == self.epoch { self.last_sequence() } else { -1 };
        let follows = first.checked_sub(1) == Some(last) || (first == 0 && last == i32::MAX);
        // As in Kafka, a producer without an epoch may continue at any sequence number.
        if follows || self.epoch == ProducerEpoch::NONE {
            return Ok(());
        }
        Err(ProducerStateError::OutOfOrderSequence {
            producer_id: self.producer_id,
            got: first,
            last,
        })
    }
}

/// How a transaction ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TxnEnd {
    /// The transaction was committed.
    Commit,
    /// The transaction was aborted, so `read_committed` consumers skip its records.
    Abort,
}

/// The content of an end-of-transaction marker batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TxnMarker {
    /// The producer whose transaction ends.
    pub producer_id: ProducerId,
    /// The producer epoch of the marker.
    pub epoch: ProducerEpoch,
    /// Whether the marker commits or aborts the transaction.
    pub end: TxnEnd,
    /// The epoch of the transaction coordinator that sent the marker.
    pub coordinator_epoch: i32,
    /// Timestamp of the marker.
    pub timestamp: Timestamp,
}

/// A transaction that had records and was ended by a marker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CompletedTxn {
    /// The producer id.
    pub producer_id: ProducerId,
    /// Offset of the first record.
    pub first_offset: Offset,
    /// Offset of the marker.
    pub last_offset: Offset,
    /// Whether the transaction was committed or aborted.
    pub end: TxnEnd,
}

/// A token that permits appending the first batch of a transaction (KIP-890). The log issues it
/// before the coordinator verifies the transaction, and invalidates it if a marker ends the
/// transaction in the meantime. It is valid for one append to the issuing log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VerificationGuard(u64);

/// A transactional batch that awaits verification by the coordinator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Unverified {
    /// The batch's producer id.
    pub producer_id: ProducerId,
    /// The batch's producer epoch.
    pub epoch: ProducerEpoch,
    /// The batch's first sequence number.
    pub first_sequence: i32,
    /// Whether the client uses `transaction.version` 2. If so, verification adds the partition to
    /// the transaction, and an unknown producer must start at sequence 0.
    pub implicit: bool,
}

/// A transaction that awaits verification by its coordinator, like Kafka's
/// `VerificationStateEntry`.
#[derive(Debug)]
struct Verification {
    guard: VerificationGuard,
    since: Timestamp,
    epoch: ProducerEpoch,
    /// The lowest base sequence of the producer's batches that await verification. To preserve
    /// their order, batches with a higher sequence are rejected until this batch is appended.
    first_sequence: i32,
    implicit: bool,
}

/// The result of a successful [`Producers::check`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sequenced {
    /// The batch is new and can be appended.
    Next,
    /// The batch duplicates this earlier one, and must not be appended again.
    Duplicate(ProducerBatch),
}

/// A producer's state, and the time from which it counts as idle.
#[derive(Debug, Clone)]
struct Tracked {
    state: ProducerState,
    last_write: LastWrite,
    /// The value of [`Producers::gaps`] at the producer's last data batch.
    gaps_before: u64,
}

/// The producers of one log.
#[derive(Debug, Default)]
pub(crate) struct Producers {
    states: BTreeMap<ProducerId, Box<Tracked>>,
    /// Open transactions by first offset.
    open: BTreeSet<(Offset, ProducerId)>,
    /// Maps the first offset of each completed transaction to its marker's offset, until the high
    /// watermark passes the marker.
    unreplicated: BTreeMap<Offset, Offset>,
    /// The transactions that await verification by their coordinator (KIP-890). Producer snapshots
    /// omit them, because a retried batch is verified again.
    verifying: BTreeMap<ProducerId, Verification>,
    next_guard: u64,
    /// Counts the offset gaps that compaction has left in the applied batches; see [`gaps`].
    gaps: u64,
}

impl Tracked {
    fn new(state: ProducerState) -> Box<Self> {
        Box::new(Self { state, last_write: LastWrite::Loaded, gaps_before: 0 })
    }
}

impl Producers {
    /// Replaces the producers and their transactions with those of `source`.
    pub(crate) fn copy_from(&mut self, source: &Self) {
        self.states.clone_from(&source.states);
        self.open.clone_from(&source.open);
        self.unreplicated.clone_from(&source.unreplicated);
        self.gaps = source.gaps;
    }

    /// Validates a client's batch against the producer state. `verified` is false if the batch
    /// lacks a valid verification guard.
    ///
    /// # Errors
    /// The transaction is unverified, the epoch is stale, the sequence is out of order, or a
    /// non-transactional batch arrives during a transaction.
    pub(crate) fn check(
        &self,
        batch: &BatchHeader,
        verified: bool,
    ) -> Result<Sequenced, ProducerStateError> {
        let first = batch.base_sequence;
        if let Some(state) = self.get(batch.producer_id)
            && batch.producer_epoch == state.epoch
        {
            let last = batch.last_sequence();
            let same = |b: &&ProducerBatch| b.last_sequence == last && b.first_sequence() == first;
            if let Some(duplicate) = state.batches().find(same) {
                return Ok(Sequenced::Duplicate(*duplicate));
            }
        }
        self.check_epoch_and_verification(batch, verified)?;
        self.check_sequence(batch)?;
        match self.get(batch.producer_id).and_then(|state| state.txn_first_offset) {
            Some(first_offset) if !batch.is_transactional() => {
                Err(ProducerStateError::InvalidTxnState {
                    producer_id: batch.producer_id,
                    first_offset,
                })
            }
            _ => Ok(Sequenced::Next),
        }
    }

    /// Whether [`Self::check`] would accept `first` as a new batch, and then every batch that
    /// continues its sequence.
    pub(crate) fn accepts_run(&self, first: &BatchHeader) -> bool {
        !first.has_producer_id()
            || (matches!(self.check(first, false), Ok(Sequenced::Next))
                && !self.verifying.contains_key(&first.producer_id))
    }

    /// Checks a batch's producer epoch and transaction verification. A coordinator's batches get
    /// only these checks, because they have no meaningful sequence numbers.
    ///
    /// # Errors
    /// The epoch is stale, or the transaction is unverified.
    pub(crate) fn check_epoch_and_verification(
        &self,
        batch: &BatchHeader,
        verified: bool,
    ) -> Result<(), ProducerStateError> {
        let (producer_id, epoch) = (batch.producer_id, batch.producer_epoch);
        // Check the epoch first: clients recover from INVALID_PRODUCER_EPOCH by aborting, but treat
        // INVALID_TXN_STATE as fatal.
        self.get(producer_id).map_or(Ok(()), |state| check_epoch(state, epoch))?;
        if batch.is_transactional() && !verified && !self.is_open(producer_id, epoch) {
            return Err(ProducerStateError::NotVerified { producer_id });
        }
        Ok(())
    }

    fn check_sequence(&self, batch: &BatchHeader) -> Result<(), ProducerStateError> {
        let first = batch.base_sequence;
        let state = self.get(batch.producer_id);
        if let Some(state) = state
            && !self.may_follow_removed_batches(batch)
        {
            state.check_sequence(batch.producer_epoch, first)?;
        }
        // Ignore a pending transaction verification for another producer epoch. A delayed batch may
        // have started it.
        let verification = self.verifying.get(&batch.producer_id);
        let Some(verification) = verification.filter(|v| v.epoch == batch.producer_epoch) else {
            return Ok(());
        };
        let must_start_at_zero = verification.implicit
            && first != 0
            && state.is_none_or(|state| state.last_batch().is_none());
        if must_start_at_zero || first > verification.first_sequence {
            return Err(ProducerStateError::OutOfOrderSequence {
                producer_id: batch.producer_id,
                got: first,
                last: if must_start_at_zero {
                    -1
                } else {
                    verification.first_sequence.saturating_sub(1)
                },
            });
        }
        Ok(())
    }

    /// Validates a transaction marker. `bumped` is true under `transaction.version` 2, where the
    /// marker's epoch must exceed the open transaction's, so that a delayed marker cannot end the
    /// next transaction (KIP-890).
    ///
    /// # Errors
    /// The producer epoch or the coordinator epoch is stale.
    pub(crate) fn check_marker(
        &self,
        marker: &TxnMarker,
        bumped: bool,
    ) -> Result<(), ProducerStateError> {
        let Some(state) = self.get(marker.producer_id) else { return Ok(()) };
        check_epoch(state, marker.epoch)?;
        // If no transaction is open, a marker with the current producer epoch is a retry, and is
        // accepted. Epoch `i16::MAX` cannot be bumped, so a marker with that epoch is accepted too.
        // Rejecting it would leave the transaction hanging.
        let must_exceed = bumped && state.epoch != ProducerEpoch(i16::MAX);
        if must_exceed && marker.epoch == state.epoch && state.txn_first_offset.is_some() {
            return Err(ProducerStateError::MarkerNotBumped {
                producer_id: marker.producer_id,
                epoch: marker.epoch,
            });
        }
        if marker.coordinator_epoch < state.coordinator_epoch {
            return Err(ProducerStateError::CoordinatorFenced {
                producer_id: marker.producer_id,
                got: marker.coordinator_epoch,
                current: state.coordinator_epoch,
            });
        }
        Ok(())
    }

    fn is_open(&self, producer_id: ProducerId, epoch: ProducerEpoch) -> bool {
        let state = self.get(producer_id);
        state.is_some_and(|state| state.epoch == epoch && state.txn_first_offset.is_some())
    }

    /// Starts or joins the verification of a transaction, and returns its guard. Returns `None` if
    /// the transaction is already open in this log. If `max` verifications are already pending, the
    /// oldest one is evicted, and its guard becomes invalid.
    pub(crate) fn verify(
        &mut self,
        batch: &Unverified,
        wall: Timestamp,
        max: u32,
    ) -> Option<VerificationGuard> {
        if self.is_open(batch.producer_id, batch.epoch) {
            return None;
        }
        if let Some(known) = self.verifying.get_mut(&batch.producer_id) {
            if batch.epoch > known.epoch {
                known.epoch = batch.epoch;
                known.first_sequence = batch.first_sequence;
                known.implicit = batch.implicit;
            } else if batch.epoch == known.epoch {
                known.first_sequence = known.first_sequence.min(batch.first_sequence);
            }
            return Some(known.guard);
        }
        if self.verifying.len() >= max as usize {
            let oldest = self.verifying.iter().min_by_key(|(_, v)| v.guard.0).map(|(id, _)| *id);
            if let Some(oldest) = oldest {
                self.verifying.remove(&oldest);
            }
        }
        let guard = VerificationGuard(self.next_guard);
        self.next_guard += 1;
        let &Unverified { epoch, first_sequence, implicit, .. } = batch;
        let verification = Verification { guard, since: wall, epoch, first_sequence, implicit };
        self.verifying.insert(batch.producer_id, verification);
        Some(guard)
    }

    /// Rejects an unknown producer's later batches until it has retried `failed`, which was not written.
    /// Such a producer may start at any sequence number, so a smaller batch could overtake that one.
    pub(crate) fn await_retry(&mut self, failed: &BatchHeader, wall: Timestamp, max: u32) {
        let BatchHeader {
            producer_id, producer_epoch: epoch, base_sequence: first_sequence, ..
        } = *failed;
        if failed.has_producer_id() && self.get(producer_id).is_none() {
            self.verify(
                &Unverified { producer_id, epoch, first_sequence, implicit: false },
                wall,
                max,
            );
        }
    }

    /// Whether `guard` matches the producer's pending verification.
    pub(crate) fn is_verified(
        &self,
        producer_id: ProducerId,
        guard: Option<VerificationGuard>,
    ) -> bool {
        let current = self.verifying.get(&producer_id).map(|verification| verification.guard);
        guard.is_some() && guard == current
    }

    /// Applies a data batch to its producer's state, without validation.
    pub(crate) fn on_batch(&mut self, batch: &BatchHeader, written: LastWrite) {
        if !batch.has_producer_id() {
            return;
        }
        let tracked = self.states.entry(batch.producer_id).or_insert_with(|| {
            Tracked::new(ProducerState::new(batch.producer_id, batch.producer_epoch))
        });
        tracked.last_write = written;
        tracked.gaps_before = self.gaps;
        let state = &mut tracked.state;
        state.enter_epoch(batch.producer_epoch);
        state.add_batch(ProducerBatch {
            last_sequence: batch.last_sequence(),
            last_offset: batch.last_offset(),
            offset_delta: batch.last_offset_delta,
            timestamp: batch.max_timestamp,
        });
        state.last_timestamp = batch.max_timestamp;
        self.verifying.remove(&batch.producer_id);
        if !batch.is_transactional() {
            return;
        }
        if state.txn_first_offset.is_none() {
            state.txn_first_offset = Some(batch.base_offset);
            self.open.insert((batch.base_offset, batch.producer_id));
        }
    }

    /// Returns the transaction that a marker at `offset` would complete; `None` if the producer has
    /// no open transaction.
    pub(crate) fn ended_by(&self, marker: &TxnMarker, offset: Offset) -> Option<CompletedTxn> {
        Some(CompletedTxn {
            producer_id: marker.producer_id,
            first_offset: self.get(marker.producer_id)?.txn_first_offset?,
            last_offset: offset,
            end: marker.end,
        })
    }

    /// Applies the marker at `offset`, and returns the transaction that it completes, if one was
    /// open.
    pub(crate) fn on_marker(
        &mut self,
        marker: &TxnMarker,
        offset: Offset,
        written: LastWrite,
    ) -> Option<CompletedTxn> {
        // Invalidate the producer's verification guard, so that a batch verified before this marker
        // cannot reopen the transaction. Under `transaction.version` 2, a marker has the next
        // transaction's epoch, so a verification of that epoch stays valid.
        let is_next = |pending: &Verification| pending.implicit && pending.epoch == marker.epoch;
        if !self.verifying.get(&marker.producer_id).is_some_and(is_next) {
            self.verifying.remove(&marker.producer_id);
        }
        let tracked = self
            .states
            .entry(marker.producer_id)
            .or_insert_with(|| Tracked::new(ProducerState::new(marker.producer_id, marker.epoch)));
        tracked.last_write = written;
        let state = &mut tracked.state;
        state.enter_epoch(marker.epoch);
        state.coordinator_epoch = marker.coordinator_epoch;
        state.last_timestamp = marker.timestamp;
        let first_offset = state.txn_first_offset.take()?;
        self.open.remove(&(first_offset, marker.producer_id));
        self.unreplicated.insert(first_offset, offset);
        Some(CompletedTxn {
            producer_id: marker.producer_id,
            first_offset,
            last_offset: offset,
            end: marker.end,
        })
    }

    /// Applies a [padding](crate::padding), which may stand for any producer's marker or last batch.
    pub(crate) fn on_padding(&mut self) {
        self.on_gap();
        for (_, producer_id) in std::mem::take(&mut self.open) {
            if let Some(tracked) = self.states.get_mut(&producer_id) {
                tracked.state.txn_first_offset = None;
            }
        }
    }

    /// Returns the first offset of the earliest transaction that is open, or whose marker is not
    /// yet below `high_watermark`.
    pub(crate) fn first_unstable(&self, high_watermark: Offset) -> Option<Offset> {
        let open = self.open.first().map(|&(first, _)| first);
        let unreplicated = self
            .unreplicated
            .iter()
            .find(|&(_, &marker)| marker >= high_watermark)
            .map(|(&first, _)| first);
        open.into_iter().chain(unreplicated).min()
    }

    /// Returns the transaction index entry for the aborted `txn`. As in Kafka, the entry's last
    /// stable offset considers only open transactions. Completed but unreplicated transactions can
    /// be ignored, because the aborted ones among them are already in the index.
    pub(crate) fn index_entry(&self, txn: &CompletedTxn) -> AbortedTxn {
        let open =
            self.open.iter().map(|&(first, _)| first).find(|&first| first != txn.first_offset);
        AbortedTxn {
            producer_id: txn.producer_id,
            first_offset: txn.first_offset,
            last_offset: txn.last_offset,
            last_stable_offset: open.unwrap_or(txn.last_offset.plus(1)),
        }
    }

    /// Stops tracking the completed transactions whose markers are below the high watermark.
    pub(crate) fn on_high_watermark(&mut self, high_watermark: Offset) {
        if !self.unreplicated.is_empty() {
            self.unreplicated.retain(|_, marker| *marker >= high_watermark);
        }
    }

    /// Returns the state of a producer.
    pub(crate) fn get(&self, producer_id: ProducerId) -> Option<&ProducerState> {
        self.states.get(&producer_id).map(|tracked| &tracked.state)
    }

    pub(crate) fn len(&self) -> usize {
        self.states.len()
    }

    pub(crate) fn has_transaction_since(&self, before: Timestamp) -> bool {
        let mut open = self.open.iter().filter_map(|&(_, id)| self.get(id));
        open.any(|state| state.last_timestamp < before)
    }

    /// All producers in the order of their ids.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &ProducerState> {
        self.states.values().map(|tracked| &tracked.state)
    }

    /// Drops all state except the first offsets of the open transactions.
    pub(crate) fn keep_only_open_transactions(&mut self) {
        self.states.retain(|_, tracked| tracked.state.txn_first_offset.is_some());
        self.gaps = 0;
        for state in self.states.values_mut().map(|tracked| &mut tracked.state) {
            *state = ProducerState {
                txn_first_offset: state.txn_first_offset,
                last_timestamp: state.last_timestamp,
                ..ProducerState::new(state.producer_id, ProducerEpoch(0))
            };
        }
    }
}

fn check_epoch(state: &ProducerState, epoch: ProducerEpoch) -> Result<(), ProducerStateError> {
    if epoch >= state.epoch {
        return Ok(());
    }
    Err(ProducerStateError::InvalidProducerEpoch {
        producer_id: state.producer_id,
        got: epoch,
        current: state.epoch,
    })
}
