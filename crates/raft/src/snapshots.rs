//! When a snapshot of the committed metadata is due.

use ottla_protocol::ids::{LeaderEpoch, Monotonic, Now, Offset};

use crate::action::{Action, RaftError};
use crate::node::Quorum;

#[derive(Debug, Default)]
pub(crate) struct SnapshotClock {
    pub(crate) bytes: u64,
    /// Since when the log holds records that no snapshot has.
    pub(crate) dirty_since: Option<Monotonic>,
    pub(crate) end: Offset,
    pub(crate) asked: bool,
}

impl SnapshotClock {
    /// More is in the log than in the snapshot.
    pub(crate) fn grow(&mut self, bytes: u64, now: Now) {
        self.bytes = self.bytes.saturating_add(bytes);
        self.dirty_since.get_or_insert(now.monotonic);
    }
}

impl Quorum {
    pub(crate) fn next_snapshot(&self) -> Monotonic {
        let has_news = self.high_watermark.is_some_and(|end| end > self.snapshot.end);
        let may_be_due = has_news && !self.snapshot.asked;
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
        if !self.snapshot.asked && (large || old) && end > self.snapshot.end {
            self.snapshot.asked = true;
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
            // A newer one came from the leader meanwhile.
            return Ok(());
        }
        let dirty_since = (end < self.log_end).then_some(now.monotonic);
        self.snapshot = SnapshotClock { bytes: 0, dirty_since, end, asked: false };
        out.push(Action::LogStart { start: end });
        Ok(())
    }

    /// Tries again when as much was written or as much time has passed as for a first snapshot.
    pub(crate) fn snapshot_failed(&mut self, now: Now) {
        let end = self.snapshot.end;
        self.snapshot =
            SnapshotClock { bytes: 0, dirty_since: Some(now.monotonic), end, asked: false };
    }
}
