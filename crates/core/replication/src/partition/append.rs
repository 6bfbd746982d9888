//! Appends on the leader, and the wake-ups that they cause.
//!
//! Kafka's counterpart is `Partition.appendRecordsToLeader`.

use ottla_protocol::append_condition::AppendCondition;
use ottla_protocol::ids::{LeaderEpoch, Now};
use ottla_runtime::wait::Wakes;
use ottla_storage::{
    AppendError, Appended, BatchRules, Log, TxnMarker, Unverified, ValidatedBatch,
    VerificationGuard,
};

use super::{APPENDS_PER_WAKE, Offsets, Partition, PartitionError, State};

/// The result of a leader append, and the work left for the caller.
pub struct AppendOutcome {
    /// The offsets that the log assigned to the batch.
    pub appended: Appended,
    /// The leader epoch of the append. If the leader has changed since, the batch may have been truncated.
    pub epoch: LeaderEpoch,
    /// Whether the high watermark has already passed the batch.
    pub committed: bool,
    /// Whether `acks=1` is satisfied: the batch is committed, or needs no fsync before its acknowledgement.
    pub taken: bool,
    /// Whether the caller must submit a flush job for this partition.
    pub flush: bool,
}

impl AppendOutcome {
    /// Whether the batch can be acknowledged at once, to a producer with `acks=all` or else with `acks=1`.
    #[inline]
    #[must_use]
    pub const fn satisfies_acks(&self, acks_all: bool) -> bool {
        if acks_all { self.committed } else { self.taken }
    }
}

impl Partition {
    /// Appends a validated batch as leader. The first batch of a transaction needs the `guard` from
    /// [`Partition::begin_verification`], obtained before the coordinator verified the transaction (KIP-890).
    ///
    /// # Errors
    /// Not leader, directory offline, or the log rejects the batch ([`AppendError`]). The log is unchanged.
    pub fn append(
        &self,
        batch: &ValidatedBatch<'_>,
        guard: Option<VerificationGuard>,
        now: Now,
    ) -> Result<AppendOutcome, PartitionError> {
        self.append_with(now, |log, epoch| log.append_as_leader(batch, guard, epoch, now))
    }

    /// Like [`Partition::append`], for a caller that tracks failed batches; see [`Log::append_untracked`].
    ///
    /// # Errors
    /// As [`Partition::append`].
    pub fn append_untracked(
        &self,
        batch: &ValidatedBatch<'_>,
        guard: Option<VerificationGuard>,
        now: Now,
    ) -> Result<AppendOutcome, PartitionError> {
        self.append_with(now, |log, epoch| log.append_untracked(batch, guard, epoch, now))
    }

    /// Like [`Partition::append`], but returns `None` instead of appending unless the condition holds.
    ///
    /// # Errors
    /// As [`Partition::append`].
    pub fn append_if(
        &self,
        condition: AppendCondition,
        batch: &ValidatedBatch<'_>,
        now: Now,
    ) -> Result<Option<AppendOutcome>, PartitionError> {
        self.as_leader(now, |state, wakes| {
            let actual = AppendCondition {
                leader_epoch: state.leader_epoch,
                log_end: state.log.log_end_offset(),
            };
            if actual != condition {
                return Ok(None);
            }
            let appended = state.log.append_untracked(batch, None, state.leader_epoch, now)?;
            let outcome = self.complete_append(state, appended, wakes);
            Ok(Some(AppendOutcome {
                flush: self.after_append(state, appended.rolled, now),
                ..outcome
            }))
        })
    }

    /// Appends a batch of a local coordinator's records. Records in a client's transaction need a guard.
    ///
    /// # Errors
    /// As [`Partition::append`].
    pub fn append_own(
        &self,
        batch: &[u8],
        guard: Option<VerificationGuard>,
        now: Now,
    ) -> Result<AppendOutcome, PartitionError> {
        self.append_with(now, |log, epoch| log.append_own(batch, guard, epoch, now))
    }

    /// Appends the marker that ends a transaction; see [`Log::append_marker`].
    ///
    /// # Errors
    /// As [`Partition::append`].
    pub fn append_marker(
        &self,
        marker: &TxnMarker,
        bumped: bool,
        now: Now,
    ) -> Result<AppendOutcome, PartitionError> {
        let timestamp_type = BatchRules::new(&self.topic_settings(), 0).timestamp_type();
        self.append_with(now, |log, epoch| {
            log.append_timed_marker(marker, bumped, timestamp_type, epoch, now)
        })
    }

    /// Starts verifying a transaction's first batch (KIP-890). Returns a guard, or `None` if none is needed.
    ///
    /// # Errors
    /// Not leader, directory offline.
    pub fn begin_verification(
        &self,
        batch: &Unverified,
        now: Now,
    ) -> Result<Option<VerificationGuard>, PartitionError> {
        self.check_online()?;
        let mut state = self.state.lock();
        state.check_leader(None)?;
        Ok(state.log.begin_verification(batch, now.wall))
    }

    /// Appends several batches of a producer with one write; see [`Log::append_together`]. An empty result
    /// means that the caller must append them one by one.
    ///
    /// # Errors
    /// Not leader, directory offline, or an I/O error.
    pub fn append_together(
        &self,
        batches: &[ValidatedBatch<'_>],
        now: Now,
    ) -> Result<Vec<AppendOutcome>, PartitionError> {
        self.as_leader(now, |state, wakes| {
            let all = state.log.append_together(batches, state.leader_epoch, now)?;
            let mut all: Vec<_> =
                all.into_iter().map(|one| self.complete_append(state, one, wakes)).collect();
            // Request a flush only in the first outcome: one flush covers all the batches.
            if let Some(first) = all.first_mut() {
                first.flush = self.after_append(state, false, now);
            }
            Ok(all)
        })
    }

    fn append_with(
        &self,
        now: Now,
        append: impl FnOnce(&mut Log, LeaderEpoch) -> Result<Appended, AppendError>,
    ) -> Result<AppendOutcome, PartitionError> {
        self.as_leader(now, |state, wakes| {
            let appended = append(&mut state.log, state.leader_epoch)?;
            let outcome = self.complete_append(state, appended, wakes);
            Ok(AppendOutcome { flush: self.after_append(state, appended.rolled, now), ..outcome })
        })
    }

    fn as_leader<T>(
        &self,
        now: Now,
        append: impl FnOnce(&mut State, &mut Wakes) -> Result<T, AppendError>,
    ) -> Result<T, PartitionError> {
        self.check_online()?;
        let mut wakes = Wakes::default();
        let outcome = {
            let mut state = self.lock_for_append();
            state.check_appendable()?;
            // A mirror partition has a leader only for its mirror. Producers are told why before they get here.
            if state.log.settings().topic.ottla_mirror_state.is_some() {
                return Err(PartitionError::NotLeader);
            }
            state.latest_time = state.latest_time.max(now.monotonic);
            let offsets = Offsets { log_start: state.log.consumer_start(), ..state.offsets() };
            *self.offsets_during_append.lock() = Some(offsets);
            let result = append(&mut state, &mut wakes);
            *self.offsets_during_append.lock() = None;
            result.map_err(|error| self.append_failed(error))?
        };
        wakes.deliver();
        Ok(outcome)
    }

    /// Starts a flush if one is due, or else queues the log for the background flusher. Returns true if the
    /// caller must submit a flush job.
    pub(super) fn after_append(&self, state: &mut State, rolled: bool, now: Now) -> bool {
        // Sync a rolled segment in the background, to bound the recovery time.
        let wanted = state.awaits_sync() || rolled || state.log.needs_flush(now);
        let flush = wanted && state.begin_flush();
        if !flush {
            self.queue_background_flush(state, now.monotonic);
        }
        flush
    }

    /// Advances the high watermark after an append and collects the waiters to wake.
    fn complete_append(
        &self,
        state: &mut State,
        appended: Appended,
        wakes: &mut Wakes,
    ) -> AppendOutcome {
        self.advance_high_watermark(state, wakes);
        state.append_waiters.take_into(wakes);
        state.appends_since_wake += 1;
        if state.appends_since_wake >= APPENDS_PER_WAKE {
            state.appends_since_wake = 0;
            state.batch_waiters.take_into(wakes);
        }
        let may_acknowledge = !self.has_deferred_changes();
        let committed = may_acknowledge && state.high_watermark > appended.last_offset;
        let taken = committed || (may_acknowledge && !state.waits_for_sync());
        AppendOutcome { appended, epoch: state.leader_epoch, committed, taken, flush: false }
    }
}
