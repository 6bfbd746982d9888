//! Triggers metadata snapshots by log growth and by age, like Kafka's `SnapshotGenerator`. At most
//! one snapshot is requested at a time, and it covers only committed records.

use ottla_protocol::ids::{LeaderEpoch, Monotonic, Now, Offset};

use crate::action::{Action, RaftError};
use crate::node::Quorum;

#[derive(Debug, Default)]
pub(crate) struct SnapshotTrigger {
    pub(crate) bytes: u64,
    /// The time of the first append since the last snapshot.
    pub(crate) dirty_since: Option<Monotonic>,
    pub(crate) end: Offset,
    pub(crate) is_requested: bool,
}

impl SnapshotTrigger {
    /// Counts appended bytes towards the next snapshot, and starts the snapshot interval if needed.
    pub(crate) fn grow(&mut self, bytes: u64, now: Now) {
        self.bytes = self.bytes.saturating_add(bytes);
        self.dirty_since.get_or_insert(now.monotonic);
    }
}

impl Quorum {
    pub(crate) fn next_snapshot(&self) -> Monotonic {
        let has_new_commits = self.high_watermark.is_some_and(|end| end > self.snapshot.end);
        let may_be_due = has_new_commits && !self.snapshot.is_requested;
        match self.snapshot.dirty_since {
            Some(since) if may_be_due && !self.config.snapshot_interval.is_zero() => {
                since.plus(self.config.snapshot_interval)
            }
            _ => Monotonic::NEVER,
        }
    }

    pub(crate) fn snapshot_if_due(&mut self, now: Now, out: &mut Vec<Action>) {
        let Some(end) = self.high_watermark else { return };
        let large = self.snapshot.bytes >= self.config.snapshot_bytes;
        let old = now.monotonic >= self.next_snapshot();
        if !self.snapshot.is_requested && (large || old) && end > self.snapshot.end {
            self.snapshot.is_requested = true;
            out.push(Action::TakeSnapshot { end });
        }
    }

    pub(crate) fn snapshot_taken(
        &mut self,
        end: Offset,
        epoch: LeaderEpoch,
        now: Now,
        out: &mut Vec<Action>,
    ) -> Result<(), RaftError> {
        if end > self.log_end || epoch > self.state.epoch {
            return Err(RaftError::PastLogEnd { got: end, log_end: self.log_end });
        }
        if end < self.snapshot.end {
            // A newer snapshot was installed from the leader while this one was being written.
            return Ok(());
        }
        let dirty_since = (end < self.log_end).then_some(now.monotonic);
        self.snapshot = SnapshotTrigger { bytes: 0, dirty_since, end, is_requested: false };
        out.push(Action::LogStart { start: end });
        Ok(())
    }

    /// Resets the size and age triggers, so that a failed snapshot is retried when either fires
    /// again.
    pub(crate) fn snapshot_failed(&mut self, now: Now) {
        let end = self.snapshot.end;
        self.snapshot = SnapshotTrigger {
            bytes: 0,
            dirty_since: Some(now.monotonic),
            end,
            is_requested: false,
        };
    }
}
