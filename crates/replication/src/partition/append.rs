//! Appends of a leader, and whom they wake.

use ottla_protocol::ids::{LeaderEpoch, Now};
use ottla_runtime::wait::Wakes;
use ottla_storage::{
    AppendError, Appended, Log, TxnMarker, Unverified, ValidatedBatch, VerificationGuard,
};

use super::{GATHERED, Partition, PartitionError, State};

/// An append and what must follow it, after the lock is released.
pub struct AppendOutcome {
    /// Where the batch is.
    pub appended: Appended,
    /// The leader epoch in which it was appended: in another one it may be gone.
    pub epoch: LeaderEpoch,
    /// Whether everything up to the batch's end is committed already.
    pub committed: bool,
    /// Whether the leader has it as safe as it makes it: what `acks=1` waits for.
    pub taken: bool,
    /// Whether the caller must submit a flush job for this partition.
    pub flush: bool,
}

impl Partition {
    /// Appends a validated batch as leader. The first batch of a transaction needs the guard that
    /// [`Partition::begin_verification`] gave before its coordinator was asked.
    ///
    /// # Errors
    /// Not leader, directory offline, or the log refuses ([`AppendError`]). The log is unchanged.
    pub fn append(
        &self,
        batch: &ValidatedBatch<'_>,
        guard: Option<VerificationGuard>,
        now: Now,
    ) -> Result<AppendOutcome, PartitionError> {
        self.append_with(now, |log, epoch| log.append_as_leader(batch, guard, epoch, now))
    }

    /// Appends a batch that this broker made itself: a coordinator's records. Those that belong to a
    /// client's transaction need a guard.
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
        self.append_with(now, |log, epoch| log.append_marker(marker, bumped, epoch, now))
    }

    /// Says what the first batch of a transaction needs; `None` if no guard is needed.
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

    /// Appends batches of a producer with one write; see [`Log::append_together`]. Returns nothing if they are to
    /// be appended one by one.
    ///
    /// # Errors
    /// Not leader, directory offline, or an I/O error.
    pub fn append_together(
        &self,
        batches: &[ValidatedBatch<'_>],
        now: Now,
    ) -> Result<Vec<AppendOutcome>, PartitionError> {
        self.as_leader(|state, wakes| {
            let all = state.log.append_together(batches, state.leader_epoch, now)?;
            let mut all: Vec<_> = all.into_iter().map(|one| state.announce(one, wakes)).collect();
            // One flush covers them all.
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
        self.as_leader(|state, wakes| {
            let appended = append(&mut state.log, state.leader_epoch)?;
            let outcome = state.announce(appended, wakes);
            Ok(AppendOutcome { flush: self.after_append(state, appended.rolled, now), ..outcome })
        })
    }

    fn as_leader<T>(
        &self,
        append: impl FnOnce(&mut State, &mut Wakes) -> Result<T, AppendError>,
    ) -> Result<T, PartitionError> {
        self.check_online()?;
        let mut wakes = Wakes::default();
        let outcome = {
            let mut state = self.state.lock();
            state.check_leader(None)?;
            append(&mut state, &mut wakes).map_err(|error| self.append_failed(error))?
        };
        self.directory.load().changed.high_watermark();
        wakes.deliver();
        Ok(outcome)
    }

    /// Sees to it that what was appended is synced some time. Whether the caller must submit a flush.
    pub(super) fn after_append(&self, state: &mut State, rolled: bool, now: Now) -> bool {
        // A segment that was rolled is synced behind the producers' backs: it bounds recovery.
        let wanted = state.awaits_sync() || rolled || state.log.needs_flush(now);
        let flush = wanted && state.begin_flush();
        if !flush && !state.synced_acks && state.unsynced_since.is_none() {
            state.unsynced_since = Some(now.monotonic);
            self.directory.load().add_unsynced((self.name.topic_id, self.name.index));
        }
        flush
    }
}

impl State {
    /// Commits what can be committed of a batch, and collects those who wait for it.
    fn announce(&mut self, appended: Appended, wakes: &mut Wakes) -> AppendOutcome {
        self.advance_high_watermark(wakes);
        self.appended.take_into(wakes);
        self.gathered += 1;
        if self.gathered >= GATHERED {
            self.gathered = 0;
            self.gathering.take_into(wakes);
        }
        let committed = self.high_watermark > appended.last_offset;
        let taken = committed || !self.synced_acks;
        AppendOutcome { appended, epoch: self.leader_epoch, committed, taken, flush: false }
    }
}
