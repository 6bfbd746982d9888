//! The flush state of a partition. A log is flushed before acknowledgements, in the background and at
//! shutdown. Flushes are suspended while the log moves to another directory.
//!
//! A committed record is on two machines or on a disk: see [`State::waits_for_sync`].

use std::sync::atomic::Ordering;

use ottla_protocol::ids::{Monotonic, Now, Offset};
use ottla_runtime::wait::{Wakes, lock_and_wake};
use ottla_storage::{FlushWork, Flushed, SharedFlush, StorageError};

use super::{Partition, State};

/// The state of a partition's flush job. At most one runs, and it covers everything appended before it began
/// (group commit).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Flush {
    Idle,
    Running,
    /// The running flush works on a log that a move has replaced, so its result means nothing.
    Obsolete,
}

/// Whether a log needs the background flusher.
pub enum Unsynced {
    /// No background flush is needed: the log is synced or removed, or is flushed before each ack.
    Nothing,
    /// A flush is due under `flush.ms` or `flush.messages`.
    Due,
    /// The log has had unsynced records for this many milliseconds.
    Since(i64),
}

impl Partition {
    /// Returns the fsync work that covers everything appended so far.
    ///
    /// # Errors
    /// The log is offline.
    pub fn flush_work(&self) -> Result<FlushWork, StorageError> {
        let mut state = self.state.lock();
        if state.flush == Flush::Obsolete {
            // The job was still queued when the log was replaced.
            state.flush = Flush::Running;
        }
        state.log.flush_work()
    }

    /// Returns the work that syncs only the records, if acknowledgements wait for them. Use it after a flush has
    /// failed for lack of disk space: retention and DeleteRecords free space only below the high watermark.
    pub fn record_sync_work(&self) -> Option<FlushWork> {
        let mut state = self.state.lock();
        if state.flush != Flush::Running || !state.awaits_sync() {
            return None;
        }
        state.log.record_sync_work().ok()
    }

    /// Completes a [`Partition::record_sync_work`]. The flush that it stood in for remains to be run.
    pub fn records_synced(&self, done: Flushed) {
        lock_and_wake(&self.state, |state, wakes| {
            if state.flush == Flush::Running && state.removed.is_none() {
                state.log.records_synced(done);
                self.advance_high_watermark(state, wakes);
                state.commit_waiters.take_into(wakes);
            }
        });
    }

    /// Keeps the leader's next batch uncommitted until this replica has synced it. The caller must keep other
    /// batches out until it has appended that one.
    pub fn sync_next_append(&self) {
        let mut state = self.state.lock();
        if state.is_leader {
            self.syncs_transactions.store(true, Ordering::Relaxed);
            state.must_sync_to = state.log.log_end_offset().plus(1);
        }
    }

    /// Starts a flush if the high watermark waits for one, as it may after a change of the ISR or the settings.
    /// If true, the caller must submit the job.
    #[must_use]
    pub fn begin_awaited_flush(&self) -> bool {
        let mut state = self.state.lock();
        !state.is_follower() && state.awaits_sync() && state.begin_flush()
    }

    /// Starts a flush that runs together with those of other logs. Returns `None` if a flush is running,
    /// flushes are blocked or the replica was removed. End the flush with [`Partition::flushed`],
    /// [`Partition::flush_failed`] or [`Partition::end_flush`].
    pub fn begin_shared_flush(&self) -> Option<Result<SharedFlush, StorageError>> {
        let mut state = self.state.lock();
        if state.removed.is_some() || !state.begin_flush() {
            return None;
        }
        Some(state.log.shared_flush())
    }

    /// Whether a full or hung disk keeps this replica from acknowledging records. Takes no lock.
    pub fn is_stalled(&self) -> bool {
        let directory = self.directory.load();
        if self.config.load().flush_messages == 1 || self.syncs_transactions.load(Ordering::Relaxed)
        {
            return directory.is_stalled_for_syncs();
        }
        directory.is_stalled()
    }

    /// Whether every record that this replica has acknowledged is synced, and later ones will be.
    pub fn has_synced_all_acks(&self) -> bool {
        let state = self.state.lock();
        // A deferred change may end `flush.messages=1`.
        !self.has_deferred_changes()
            && state.synced_acks
            && state.log.flushed_offset() >= state.synced_acks_from.min(state.log.log_end_offset())
    }

    /// Cancels a flush that was started but not run.
    pub fn end_flush(&self) {
        self.state.lock().flush = Flush::Idle;
    }

    /// Returns whether the log needs a background flush.
    pub fn unsynced(&self, now: Now) -> Unsynced {
        let state = self.state.lock();
        let is_synced = state.log.flushed_offset() >= state.log.log_end_offset();
        match state.unsynced_since {
            Some(since) if !is_synced && state.removed.is_none() => {
                if state.log.needs_flush(now) {
                    return Unsynced::Due;
                }
                let waited = now.monotonic.since(since).as_millis();
                Unsynced::Since(i64::try_from(waited).unwrap_or(i64::MAX))
            }
            _ => Unsynced::Nothing,
        }
    }

    /// Updates the age of the unsynced records after a background flush pass that began at `now`. Returns
    /// whether unsynced records remain; if so, the caller must queue the partition for the next pass.
    pub fn stays_unsynced(&self, now: Now) -> bool {
        let mut state = self.state.lock();
        let remains =
            state.log.flushed_offset() < state.log.log_end_offset() && state.removed.is_none();
        // If a flush has completed meanwhile, the age of the remaining records counts from `now`.
        state.unsynced_since = match state.unsynced_since {
            Some(since) if remains && state.log.last_flush() < since => Some(since),
            _ => remains.then_some(now.monotonic),
        };
        remains
    }

    /// Queues the log for the background flusher, unless it is synced or queued, or a flush follows anyway.
    pub(super) fn queue_background_flush(&self, state: &mut State, now: Monotonic) {
        let is_synced = state.log.flushed_offset() >= state.log.log_end_offset();
        if !is_synced && state.unsynced_since.is_none() && !state.awaits_sync() {
            state.unsynced_since = Some(now);
            self.directory.load().add_unsynced((self.name.topic_id, self.name.index));
        }
    }

    /// Records the recovery point that the checkpoint file durably holds.
    pub fn checkpointed(&self, recovery_point: Offset) {
        self.state.lock().log.checkpointed(recovery_point);
    }

    /// Completes a flush. Returns true if the caller must run another, for later appends or rolls.
    pub fn flushed(&self, result: std::io::Result<Flushed>, now: Now) -> bool {
        let flushed = match result {
            Ok(flushed) => flushed,
            Err(error) => {
                self.flush_failed(&error.to_string());
                // The failure is ignored if a move has replaced the log. The new log then needs a flush.
                return self.check_online().is_ok() && !self.is_removed() && self.request_flush();
            }
        };
        let mut wakes = Wakes::default();
        let flush_again = {
            let mut state = self.state.lock();
            let was_obsolete = std::mem::replace(&mut state.flush, Flush::Idle) == Flush::Obsolete;
            if state.removed.is_some() || state.are_flushes_suspended {
                return false;
            }
            if was_obsolete {
                return state.begin_flush();
            }
            let waited_for_sync = state.waits_for_sync();
            state.log.flushed(flushed, now);
            self.forget_complete_first_copy(&mut state);
            self.delete_replaced_segments(&mut state);
            self.advance_high_watermark(&mut state, &mut wakes);
            if waited_for_sync && state.commit_needs_others() {
                // Wake even if the high watermark did not move: `acks=1` waits only for the local sync.
                state.commit_waiters.take_into(&mut wakes);
            }
            self.queue_background_flush(&mut state, now.monotonic);
            state.needs_another_flush() && state.begin_flush()
        };
        self.directory.load().changed.recovery_point();
        wakes.deliver();
        flush_again
    }

    /// Takes the directory offline after a failed flush, as the data on disk is now unknown. Ignores the
    /// failure if the replica was removed or moved meanwhile, because its files were renamed during the flush.
    pub fn flush_failed(&self, reason: &str) {
        lock_and_wake(&self.state, |state, wakes| {
            let was_obsolete = std::mem::replace(&mut state.flush, Flush::Idle) == Flush::Obsolete;
            if state.removed.is_some() || was_obsolete {
                return;
            }
            let directory = self.directory.load();
            directory.take_offline(&format!("failed to fsync {}: {reason}", self.name));
            state.log.go_offline();
            state.take_waiters(wakes);
        });
    }

    /// Starts a flush unless one is running or flushes are blocked. If true, the caller must submit the job.
    #[must_use]
    pub fn request_flush(&self) -> bool {
        self.state.lock().begin_flush()
    }

    /// Keeps the recovery point from advancing until [`Partition::release_flushes`] or [`Partition::switch_log`]:
    /// no flush starts, and a running one has no effect. On a busy log or a full disk, one always runs.
    pub fn suspend_flushes(&self) {
        self.state.lock().are_flushes_suspended = true;
    }

    /// Allows flushes again. Returns true if the caller must submit a flush job.
    pub fn release_flushes(&self) -> bool {
        let mut state = self.state.lock();
        state.are_flushes_suspended = false;
        let now = state.latest_time;
        self.queue_background_flush(&mut state, now);
        state.needs_another_flush() && state.begin_flush()
    }

    /// Syncs and closes the log for a clean shutdown.
    ///
    /// # Errors
    /// An I/O error; the next start will recover the log.
    pub fn close(&self, now: Now) -> Result<(), StorageError> {
        self.state.lock().log.close(now)
    }

    /// Like [`Partition::close`], but returns the syncs so that they can run together with those of other
    /// logs; `None` if there is nothing to sync.
    ///
    /// # Errors
    /// As [`Partition::close`].
    pub fn shared_close(&self) -> Result<Option<SharedFlush>, StorageError> {
        self.state.lock().log.shared_close()
    }
}

impl State {
    /// Whether acknowledgements and the high watermark wait for fsync.
    pub(super) fn waits_for_sync(&self) -> bool {
        let has_the_only_copy = self.replicas.in_sync <= 1 && !self.is_follower();
        self.synced_acks
            || (has_the_only_copy && !self.log.settings().topic.is_sync_disabled)
            || self.log.synced_end() < self.must_sync_to
    }

    /// Returns the end of the records that this replica holds safely enough to acknowledge them.
    pub(super) fn acknowledgeable_end(&self) -> Offset {
        if self.waits_for_sync() { self.log.synced_end() } else { self.log.log_end_offset() }
    }

    /// Whether acknowledgements wait for fsync and the log has unsynced records.
    pub(super) fn awaits_sync(&self) -> bool {
        self.acknowledgeable_end() < self.log.log_end_offset()
    }

    /// Whether acknowledgements wait for a flush, or a segment has rolled while none could start. The cleaner
    /// compacts only flushed segments.
    fn needs_another_flush(&self) -> bool {
        let sealed_end = self.log.active_segment_base().min(self.log.log_end_offset());
        self.awaits_sync() || self.log.flushed_offset() < sealed_end
    }

    pub(super) fn begin_flush(&mut self) -> bool {
        let idle = self.flush == Flush::Idle && !self.are_flushes_suspended;
        if idle {
            self.flush = Flush::Running;
        }
        idle
    }
}
