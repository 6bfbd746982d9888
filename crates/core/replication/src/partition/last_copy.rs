//! Finds the records of a truncation that may have been committed. This replica may have their last copy.
//!
//! A cleanly elected leader has every committed record, so an ordinary leader change finds none.

use std::ops::Range;

use ottla_protocol::ids::{LeaderEpoch, Offset};

use super::Partition;

/// The records to copy before a truncation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endangered {
    /// Their offsets, which reach to the log end offset.
    pub offsets: Range<Offset>,
    /// The higher of this replica's log start offset and the leader's.
    pub log_start: Offset,
}

/// What a follower knows about the leader whose log it is about to adopt.
pub(crate) struct LeaderLog {
    pub(crate) leader_epoch: LeaderEpoch,
    /// The diverging epoch; `None` if `end` is the end of the whole log.
    pub(crate) diverging_epoch: Option<LeaderEpoch>,
    pub(crate) start: Offset,
    pub(crate) end: Offset,
    /// Whether the leader was elected uncleanly, and no follower has caught up with it since.
    pub(crate) is_recovering: bool,
}

impl Partition {
    /// Notes that an unclean recovery may have compared this log, whose high watermark a crash has left outdated.
    /// That lasts until the log is known to match a leader's.
    pub fn mark_recovery_candidate(&self) {
        self.state.lock().is_recovery_candidate = true;
    }

    /// Returns the records to copy before the log is truncated to match `leader`.
    pub(crate) fn endangered(&self, leader: &LeaderLog) -> Option<Endangered> {
        let state = self.state.lock();
        state.check_following(leader.leader_epoch).ok()?;
        if state.restarts_copy {
            return None;
        }
        let shared_end =
            leader.diverging_epoch.map_or(leader.end, |epoch| state.divergence(epoch, leader.end));
        // Records below a log start offset were deleted on purpose.
        let log_start = leader.start.max(state.log.log_start_offset());
        let first = shared_end.max(log_start).max(state.log.local_log_start_offset());
        let end = state.log.log_end_offset();
        let may_be_committed =
            first < state.high_watermark || state.is_recovery_candidate || leader.is_recovering;
        (first < end && may_be_committed).then_some(Endangered { offsets: first..end, log_start })
    }
}
