//! The log start offset that a restart would find. DeleteRecords waits for it on the leader and on the in-sync
//! followers, so that no crash brings deleted records back. Kafka does not wait.

use ottla_protocol::ids::Offset;
use ottla_runtime::wait::lock_and_wake;

use super::{Partition, State};

impl Partition {
    /// Returns the log start offset if it has advanced since its last checkpoint.
    #[must_use]
    pub fn uncheckpointed_log_start(&self) -> Option<Offset> {
        let state = self.state.lock();
        let start = state.log.log_start_offset();
        (start > state.checkpointed_start).then_some(start)
    }

    /// Records that the checkpoint has `start`, or that a full disk has rejected it: deleting is what frees that disk.
    pub fn log_start_checkpointed(&self, start: Offset) {
        lock_and_wake(&self.state, |state, wakes| {
            state.checkpointed_start = start.min(state.log.log_start_offset());
            if state.is_leader {
                state.commit_waiters.take_into(wakes);
            } else {
                let id = (self.name.topic_id, self.name.index);
                self.directory.load().unreported_log_starts.lock().insert(id);
            }
        });
    }

    /// Returns the log start offset for the low watermark. A replica outside the ISR reports its own at once, because
    /// the leader compares that with its history.
    pub(super) fn confirmed_log_start(&self, state: &State) -> Offset {
        let start = state.log.log_start_offset();
        if !state.is_in_sync || self.directory.load().is_stalled() {
            return start;
        }
        start.min(state.checkpointed_start)
    }
}
