//! The leader of a mirror partition, to which only a mirror appends.

use std::sync::atomic::Ordering;
use std::time::Duration;

use ottla_protocol::append_condition::AppendCondition;
use ottla_protocol::ids::{Monotonic, Now, Offset};
use ottla_protocol::mirror::MirrorState;
use ottla_runtime::wait::lock_and_wake;
use ottla_storage::{Appended, MirrorBatches};

use super::{AppendOutcome, Partition, PartitionError};

/// The reason why a mirror append failed.
#[derive(Debug)]
pub enum MirrorAppendError {
    /// The topic is not an active mirror topic.
    WrongState,
    /// The leader epoch or the log end offset differs from the condition.
    ConditionFailed,
    /// The replica cannot append. After an I/O error, the first batches may remain appended.
    Partition(PartitionError),
}

impl From<PartitionError> for MirrorAppendError {
    fn from(error: PartitionError) -> Self {
        Self::Partition(error)
    }
}

impl Partition {
    /// Whether the topic is a mirror topic in any state, even an unknown one. Takes no lock. An ordinary topic
    /// never becomes a mirror topic, so `false` is final.
    #[must_use]
    pub fn is_mirror(&self) -> bool {
        self.config.load().ottla_mirror_state.is_some()
    }

    /// On the leader of a mirror partition, returns the time since the last accepted mirror append, or since it
    /// became the leader. Takes no lock.
    #[must_use]
    pub fn mirror_idle(&self, now: Monotonic) -> Option<Duration> {
        let since = Monotonic(self.mirror_idle_since.load(Ordering::Acquire));
        (since != Monotonic::NEVER && self.is_mirror()).then(|| now.since(since))
    }

    /// Restarts the idle time; `None` if this broker no longer leads. The caller holds the partition lock.
    pub(super) fn set_mirror_idle_since(&self, since: Option<Monotonic>) {
        self.mirror_idle_since.store(since.unwrap_or(Monotonic::NEVER).0, Ordering::Release);
    }

    /// Appends a mirror's batches, and raises the log start offset to `log_start`, but not above the high
    /// watermark. The outcome ends at the log end offset, also without batches. Calls `submit_flush` if a flush
    /// job is due, which can also be the case after an error.
    ///
    /// # Errors
    /// See [`MirrorAppendError`].
    pub fn append_mirrored(
        &self,
        condition: AppendCondition,
        batches: &MirrorBatches<'_>,
        log_start: Offset,
        now: Now,
        submit_flush: impl FnOnce(),
    ) -> Result<AppendOutcome, MirrorAppendError> {
        self.check_online()?;
        let mut flush = false;
        let outcome = lock_and_wake(&self.state, |state, wakes| {
            state.check_appendable()?;
            let mirror_state = state.log.settings().topic.ottla_mirror_state.as_deref();
            if mirror_state != Some(MirrorState::Active.name()) {
                return Err(MirrorAppendError::WrongState);
            }
            let epoch = state.leader_epoch;
            let base_offset = state.log.log_end_offset();
            if condition.leader_epoch != epoch || condition.log_end != base_offset {
                return Err(MirrorAppendError::ConditionFailed);
            }
            state.latest_time = state.latest_time.max(now.monotonic);
            let segment = state.log.active_segment_base();
            let written = state.log.append_mirrored(batches, epoch, now);
            let end = state.log.log_end_offset();
            let rolled = state.log.active_segment_base() != segment;
            if end > base_offset {
                self.advance_high_watermark(state, wakes);
                state.append_waiters.take_into(wakes);
                state.batch_waiters.take_into(wakes);
                flush = self.after_append(state, rolled, now);
            } else {
                // The acknowledgement also waits for records that were appended without a sync.
                flush = state.awaits_sync() && state.begin_flush();
            }
            written.map_err(|error| self.append_failed(error))?;
            if state.log.increase_log_start_offset(log_start.min(state.high_watermark)) {
                self.log_start_changed(state);
                state.take_waiters(wakes);
            }
            self.set_mirror_idle_since(Some(state.latest_time));
            let appended = Appended {
                base_offset,
                last_offset: end.plus(-1),
                log_append_time: None,
                log_start_offset: state.log.log_start_offset(),
                duplicate: false,
                rolled,
            };
            let committed = state.high_watermark >= end;
            Ok(AppendOutcome { appended, epoch, committed, taken: committed, flush: false })
        });
        if flush {
            submit_flush();
        }
        outcome
    }
}
