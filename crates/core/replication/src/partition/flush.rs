//! The flush state of a partition. A log is flushed before acknowledgements, in the background and at
//! shutdown. Flushes are suspended while the log moves to another directory.

use ottla_protocol::ids::{Now, Offset};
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
        match self.config.load().flush_messages {
            1 => directory.is_stalled_for_syncs(),
            _ => directory.is_stalled(),
        }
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
            state.log.flushed(flushed, now);
            self.forget_complete_first_copy(&mut state);
            self.advance_high_watermark(&mut state, &mut wakes);
            if state.synced_acks && state.commit_needs_others() {
                // Wake even if the high watermark did not move: `acks=1` waits only for the local sync.
                state.commit_waiters.take_into(&mut wakes);
            }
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
    /// Whether acknowledgements wait for fsync and the log has unsynced records.
    pub(super) fn awaits_sync(&self) -> bool {
        self.synced_acks && self.log.flushed_offset() < self.log.log_end_offset()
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
