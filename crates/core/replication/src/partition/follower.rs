//! A replica as follower: appends the leader's batches and truncates the log.
//!
//! Every change names the leader epoch of its fetch, and fails in any other epoch. Kafka's
//! counterparts are `Partition.appendRecordsToFollowerOrFutureReplica` and `truncateTo`.

use std::sync::Arc;

use ottla_protocol::ids::{LeaderEpoch, Now, Offset, Timestamp};
use ottla_protocol::records::{BatchHeader, entries};
use ottla_runtime::wait::{Wakes, lock_and_wake};
use ottla_storage::{AppendError, EpochCache, Log, RemoteState, StorageError};

use super::{Directory, Partition, PartitionError, State};

/// The position of a follower's log, which its next fetch reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FollowerLog {
    pub(crate) end: Offset,
    /// The leader epoch of the last record.
    pub(crate) last_epoch: LeaderEpoch,
    pub(crate) start: Offset,
}

/// The result of [`Partition::append_as_follower`].
pub(crate) struct Replicated {
    pub(crate) log: FollowerLog,
    /// The log start offset before the leader's was adopted.
    pub(crate) previous_start: Offset,
    /// Whether the caller must submit a flush job.
    pub(crate) needs_flush: bool,
    /// Whether the leader's log start offset awaits a checkpoint here.
    pub(crate) needs_checkpoint: bool,
}

/// The leader's offsets from a fetch response.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LeaderOffsets {
    /// The leader epoch that the follower is fetching in.
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) high_watermark: Offset,
    pub(crate) log_start: Offset,
}

/// The work that must precede a follower's next fetch, because a fetch acknowledges all earlier offsets.
pub(crate) enum FetchPrerequisite {
    /// The log has `flush.messages=1` and unsynced records.
    Flush,
    /// The log must be truncated to this offset.
    Truncation(Offset),
    /// The log must be emptied, to start its first copy again.
    Restart,
    /// A paused disk operation must release the partition's lock.
    Lock,
}

impl Partition {
    /// Returns the log start offset that the next fetch reports.
    ///
    /// # Errors
    /// Other work must precede that fetch.
    pub(crate) fn check_fetchable(&self) -> Result<Offset, FetchPrerequisite> {
        let state = self.state.lock();
        if state.restarts_copy {
            return Err(FetchPrerequisite::Restart);
        }
        if state.has_unverifiable_tail {
            return Err(FetchPrerequisite::Truncation(state.high_watermark));
        }
        // A replica that serves nothing must not count as in sync, so it repeats its interrupted truncation.
        if state.log.check_producer_state().is_err() {
            return Err(FetchPrerequisite::Truncation(state.log.log_end_offset()));
        }
        if state.awaits_sync() {
            return Err(FetchPrerequisite::Flush);
        }
        Ok(self.confirmed_log_start(&state))
    }

    pub(crate) fn follower_log(&self) -> FollowerLog {
        self.state.lock().follower_log()
    }

    /// Whether [`Partition::append_as_follower`] may wait for an fsync to append `records`.
    pub(crate) fn may_sync_to_append(
        &self,
        records: &[u8],
        leader: &LeaderOffsets,
        now: Now,
    ) -> bool {
        let state = self.state.lock();
        state.must_roll_before(leader.log_start)
            || state.first_copy_from(leader).is_some()
            || state.log.may_sync_as_follower(records, now)
    }

    /// Appends the leader's batches and adopts its high watermark and log start offset.
    ///
    /// # Errors
    /// The leader epoch has changed, the directory is offline, or the log rejects the batches.
    pub(crate) fn append_as_follower(
        &self,
        records: &[u8],
        leader: &LeaderOffsets,
        now: Now,
    ) -> Result<Replicated, PartitionError> {
        self.check_online()?;
        lock_and_wake(&self.state, |state, wakes| {
            state.check_following(leader.leader_epoch)?;
            // Reject batches from a later leader epoch. They are fetched again once this broker knows it.
            let mut headers = entries(records).flatten().flat_map(BatchHeader::parse);
            if headers.any(|header| header.partition_leader_epoch > leader.leader_epoch) {
                return Err(PartitionError::NotLeader);
            }
            state.is_recovery_candidate = false;
            let previous_start = state.log.log_start_offset();
            if leader.log_start > previous_start {
                state.log.set_low_on_space(self.directory.load().is_low_on_space());
            }
            // A full disk is reported only at the end, once the leader's offsets are adopted.
            let mut needs_flush = Ok(false);
            // The new log start offset empties a superseded log, and the next fetch restarts it at this batch.
            if !records.is_empty() && !state.is_superseded(records, leader.log_start) {
                let appended = state.append_fetched(records, leader, now);
                needs_flush = match appended.map_err(|error| self.append_failed(error)) {
                    Ok(has_rolled) => Ok(self.after_append(state, has_rolled, now)),
                    // Retention needs the leader's offsets to free space.
                    Err(full @ PartitionError::DiskFull(_)) => Err(full),
                    Err(error) => return Err(error),
                };
            }
            state.leader_log_start = Some((leader.leader_epoch, leader.log_start));
            if state.log.increase_log_start_offset(leader.log_start) {
                state.take_waiters(wakes);
                self.directory.load().changed.everything();
            }
            state.leader_high_watermark = leader.high_watermark.min(state.log.log_end_offset());
            self.adopt_high_watermark(state, wakes);
            let log = state.follower_log();
            let needs_checkpoint = state.checkpointed_start < log.start.min(leader.log_start);
            Ok(Replicated { log, previous_start, needs_flush: needs_flush?, needs_checkpoint })
        })
    }

    /// Adopts the high watermark of the leader of `leader_epoch`, which has confirmed this log, but sent no records.
    pub(crate) fn on_leader_high_watermark(&self, offset: Offset, leader_epoch: LeaderEpoch) {
        lock_and_wake(&self.state, |state, wakes| {
            if !state.is_leader && state.leader_epoch == leader_epoch {
                state.leader_high_watermark = offset.min(state.log.log_end_offset());
                self.adopt_high_watermark(state, wakes);
            }
        });
    }

    /// Raises the high watermark to the leader's. While changes are deferred, it only follows the log start offset.
    pub(super) fn adopt_high_watermark(&self, state: &mut State, wakes: &mut Wakes) {
        let mut committed = state.log.log_start_offset();
        if !self.has_deferred_changes() {
            committed = committed.max(state.leader_high_watermark);
        }
        if committed > state.high_watermark {
            state.high_watermark = committed;
            state.log.on_high_watermark(committed);
            state.take_waiters(wakes);
            self.directory.load().changed.high_watermark();
        }
    }

    /// Returns the current leader's log start offset, if this replica follows it and starts at a higher one.
    #[must_use]
    pub fn lower_leader_log_start(&self) -> Option<Offset> {
        self.state.lock().lower_leader_log_start()
    }

    /// Lowers a tiered follower's log start offset to its leader's, if `is_remote` accepts the log, the new
    /// offset and the extended lineage. `earlier` holds the missing leader epochs. Returns whether it moved.
    pub fn adopt_leader_log_start(
        &self,
        earlier: &EpochCache,
        is_remote: impl FnOnce(&Log, Offset, &EpochCache) -> bool,
    ) -> bool {
        lock_and_wake(&self.state, |state, wakes| {
            let Some(start) = state.lower_leader_log_start() else { return false };
            let epochs = state.log.lineage_from(start, earlier);
            let is_lowered = epochs.is_some_and(|epochs| is_remote(&state.log, start, &epochs))
                && state.log.lower_log_start_offset(start, earlier);
            if is_lowered {
                state.checkpointed_start = state.checkpointed_start.min(start);
                self.log_start_changed(state);
                state.take_waiters(wakes);
            }
            is_lowered
        })
    }

    /// Prepares a truncation to the leader's end offset `end` of the diverging `epoch`, or of its whole log.
    /// Returns the directory whose checkpoints the caller must write first, if any. The caller then truncates,
    /// or calls [`Partition::cancel_truncation`].
    ///
    /// The replica may be elected and append as soon as it is truncated. After a crash, a stale recovery point
    /// would make recovery trust those unsynced records, and a stale log start offset would hide them.
    pub(crate) fn begin_truncation(
        &self,
        epoch: Option<LeaderEpoch>,
        end: Offset,
        leader_epoch: LeaderEpoch,
    ) -> Option<Arc<Directory>> {
        self.check_online().ok()?;
        let mut state = self.state.lock();
        state.check_following(leader_epoch).ok()?;
        let end = epoch.map_or(end, |epoch| state.divergence(epoch, end));
        let log_end = state.log.log_end_offset();
        if end >= log_end {
            return None;
        }
        // The producer state at a remote-only offset is unknown, so such a truncation empties the log.
        let end = state.log.restart_offset(end).unwrap_or(end);
        // A truncation removes the whole batch that contains `end`.
        let at_least_one_batch = true;
        let batch = state.log.read(end, 1, log_end, at_least_one_batch);
        let end = batch.map_or(end, |batch| batch.base_offset.min(end));
        state.truncating_to = Some(end);
        let directory = self.directory();
        directory.changed.everything();
        let checkpointed_max = state.log.flushed_offset().max(state.log.log_start_offset());
        (checkpointed_max > end).then_some(directory)
    }

    /// Abandons a truncation whose checkpoints or copy could not be written. Returns the error to report.
    pub(crate) fn cancel_truncation(&self) -> PartitionError {
        if let Err(offline) = self.check_online() {
            return offline;
        }
        self.state.lock().truncating_to = None;
        self.directory.load().changed.everything();
        let cause = "failed to write the files that must precede a truncation; retrying";
        PartitionError::DiskFull(cause.to_owned())
    }

    /// Truncates a diverged log, given the leader's end offset `end` of the diverging `epoch` (KIP-595).
    pub(crate) fn truncate_diverged(
        &self,
        epoch: LeaderEpoch,
        end: Offset,
        leader_epoch: LeaderEpoch,
    ) -> Result<FollowerLog, PartitionError> {
        self.truncate_with(leader_epoch, |state| {
            state.log.truncate_to(state.divergence(epoch, end))?;
            Ok(state.follower_log())
        })
    }

    /// Handles a fetch offset outside the leader's log, `start..end`: truncates to `end`, or empties the log
    /// and restarts it at `start`. `released_end` is the leader's [`Log::released_end`], if it is below
    /// `start`: remote storage may hold retained records from there on.
    pub(crate) fn truncate_to_range(
        &self,
        start: Offset,
        end: Offset,
        released_end: Option<Offset>,
        leader_epoch: LeaderEpoch,
    ) -> Result<FollowerLog, PartitionError> {
        self.truncate_with(leader_epoch, |state| {
            let log_end = state.log.log_end_offset();
            if end < log_end || state.log.check_producer_state().is_err() {
                state.log.truncate_to(end)?;
            } else if start > log_end {
                released_end.map_or(Ok(()), |end| state.log.adopt_released_end(end))?;
                state.log.truncate_fully_and_start_at(start, Timestamp::NONE)?;
            }
            Ok(state.follower_log())
        })
    }

    /// Like [`Partition::begin_truncation`], for [`Partition::install_remote_state`]. An installation that
    /// fails leaves the log empty at the leader's log start offset, so the checkpoints must not exceed that.
    pub(crate) fn begin_rebuild(
        &self,
        remote: &RemoteState,
        leader_epoch: LeaderEpoch,
    ) -> Option<Arc<Directory>> {
        self.check_online().ok()?;
        let mut state = self.state.lock();
        state.check_following(leader_epoch).ok()?;
        if !state.may_install(remote) {
            return None;
        }
        state.truncating_to = Some(remote.log_start);
        let directory = self.directory();
        directory.changed.everything();
        let checkpointed_max = state.log.flushed_offset().max(state.log.log_start_offset());
        (checkpointed_max > remote.log_start).then_some(directory)
    }

    /// Empties the log and restarts it after a remote segment. Returns false, and changes nothing, if the log
    /// is not tiered or has already reached the end of that segment.
    pub(crate) fn install_remote_state(
        &self,
        remote: &RemoteState,
        released_end: Option<Offset>,
        leader_epoch: LeaderEpoch,
        now: Now,
    ) -> Result<bool, PartitionError> {
        let mut is_installed = false;
        self.truncate_with(leader_epoch, |state| {
            if state.may_install(remote) {
                released_end.map_or(Ok(()), |end| state.log.adopt_released_end(end))?;
                state.log.install_remote_state(remote, now.wall)?;
                // Only committed records are copied to remote storage.
                state.high_watermark = remote.next_offset;
                state.log.on_high_watermark(remote.next_offset);
                is_installed = true;
            }
            Ok(state.follower_log())
        })?;
        Ok(is_installed)
    }

    /// Sets a damaged log aside, once the leader has made sure that this replica is not electable.
    pub(crate) fn set_aside(
        &self,
        leader_epoch: LeaderEpoch,
    ) -> Result<FollowerLog, PartitionError> {
        let log = self.truncate_with(leader_epoch, |state| {
            state.log.set_aside()?;
            // The metadata may not show that yet.
            state.is_in_sync = false;
            Ok(state.follower_log())
        })?;
        tracing::warn!(
            "repairing {} with a new copy of the leader's log; the damaged segments keep the \
             suffix .replaced until the replica is in sync",
            self.name
        );
        Ok(log)
    }

    fn truncate_with(
        &self,
        leader_epoch: LeaderEpoch,
        change: impl FnOnce(&mut State) -> Result<FollowerLog, StorageError>,
    ) -> Result<FollowerLog, PartitionError> {
        self.check_online()?;
        lock_and_wake(&self.state, |state, wakes| {
            if state.truncating_to.take().is_some() {
                self.directory.load().changed.everything();
            }
            state.check_following(leader_epoch)?;
            let result = change(state);
            // A truncation that fails on a full disk has still removed the records.
            let log = state.follower_log();
            state.high_watermark = state.high_watermark.min(log.end).max(log.start);
            state.leader_high_watermark = Offset::ZERO;
            state.checkpointed_start = state.checkpointed_start.min(log.start);
            state.has_unverifiable_tail &= result.is_err();
            if state.restarts_copy && result.is_ok() && log.end == Offset::ZERO {
                state.restarts_copy = false;
                tracing::info!(
                    partition = %self.name,
                    "copying the compacted log again: the leader's log may be another one, and \
                     lack the tombstones and markers of the records that were copied before"
                );
            }
            self.directory.load().changed.everything();
            state.take_waiters(wakes);
            result.map_err(|error| self.storage_failed(&error))
        })
    }
}

impl State {
    /// Appends the leader's batches. Returns whether that rolled a new segment.
    fn append_fetched(
        &mut self,
        records: &[u8],
        leader: &LeaderOffsets,
        now: Now,
    ) -> Result<bool, AppendError> {
        if let Some(copy) = self.first_copy_from(leader) {
            self.log.begin_first_copy(copy)?;
        }
        let must_roll = self.must_roll_before(leader.log_start);
        if must_roll {
            self.log.roll(now)?;
        }
        let appended = self.log.append_from_leader(records, leader.high_watermark, now)?;
        Ok(must_roll || appended.is_some_and(|appended| appended.rolled))
    }

    /// Whether new records would keep retention from freeing a segment whose records the leader has just deleted.
    fn must_roll_before(&self, leader_start: Offset) -> bool {
        self.is_emptied_by(leader_start) && self.log.frees_active_segment(leader_start)
    }

    /// Returns the end of the records that this log may share with the leader, whose `epoch` ends at `end`.
    pub(super) fn divergence(&self, epoch: LeaderEpoch, end: Offset) -> Offset {
        let (local_epoch, local_end) = self.log.end_offset_for_epoch(epoch);
        let end = end.min(self.log.log_end_offset());
        if local_epoch == LeaderEpoch::NONE { end } else { end.min(local_end) }
    }

    /// Whether the leader has deleted all offsets of this log, which ends inside the leader's first batch. The logs
    /// then diverged below `leader_start`, where the leader has no epochs left to locate the divergence.
    fn is_superseded(&self, records: &[u8], leader_start: Offset) -> bool {
        let end = self.log.log_end_offset();
        self.is_emptied_by(leader_start)
            && BatchHeader::parse(records).is_ok_and(|first| first.base_offset < end)
    }

    /// Whether the leader's log start offset deletes all remaining records of this log.
    fn is_emptied_by(&self, leader_start: Offset) -> bool {
        let end = self.log.log_end_offset();
        self.log.log_start_offset() < end && end <= leader_start
    }

    fn may_install(&self, remote: &RemoteState) -> bool {
        self.log.is_tiered() && self.log.log_end_offset() < remote.next_offset
    }

    fn lower_leader_log_start(&self) -> Option<Offset> {
        let (epoch, start) = self.leader_log_start?;
        let is_current = self.check_following(epoch).is_ok() && self.truncating_to.is_none();
        let is_lower = (Offset::ZERO..self.log.log_start_offset()).contains(&start);
        (is_current && is_lower).then_some(start)
    }

    fn follower_log(&self) -> FollowerLog {
        FollowerLog {
            end: self.log.log_end_offset(),
            last_epoch: self.log.latest_epoch().unwrap_or(LeaderEpoch::NONE),
            start: self.log.log_start_offset(),
        }
    }

    pub(super) fn check_following(&self, leader_epoch: LeaderEpoch) -> Result<(), PartitionError> {
        let follows =
            !self.is_leader && self.removed.is_none() && self.leader_epoch == leader_epoch;
        if follows && self.epoch_ahead().is_none() {
            Ok(())
        } else {
            Err(PartitionError::NotLeader)
        }
    }
}
