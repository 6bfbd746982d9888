//! The rules for a node whose disk has lost records that it had synced. Kafka has no counterpart.
//!
//! The node may have acknowledged those records, so a commit may depend on it. It therefore votes as if its log still
//! ended where it did, and starts no election. It fetches and acknowledges like any other follower.
//!
//! The rules end when the log reaches the old position again. By Raft's election restriction, such a log has every
//! committed record of the old one. Any leader's log gets there: it has the lost records, or a later epoch.
//!
//! The rules are too strict if the lost records were never committed. The other voters then need a majority
//! without this one, or an offline recovery.

use ottla_protocol::ids::{LeaderEpoch, Offset};

use crate::node::Quorum;

/// The end of a log. Positions are ordered as in an election: by epoch, then by offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogPosition {
    /// The epoch of the last record; 0 for an empty log.
    pub epoch: LeaderEpoch,
    /// The offset after the last record.
    pub end: Offset,
}

impl Quorum {
    /// Returns the end of the local log.
    #[must_use]
    pub const fn position(&self) -> LogPosition {
        LogPosition { epoch: self.last_epoch, end: self.log_end }
    }

    /// Returns where the log ended before it lost records, until it has reached that position again.
    #[must_use]
    pub const fn lost_position(&self) -> Option<LogPosition> {
        self.lost_position
    }

    /// Returns the lowest position of a candidate that this node votes for.
    pub(crate) fn voting_position(&self) -> LogPosition {
        self.lost_position.unwrap_or(self.position())
    }

    /// Whether this node may start an election.
    pub(crate) fn may_stand(&self) -> bool {
        self.may_vote() && self.lost_position.is_none()
    }

    /// Ends the rules of this module if the log has caught up.
    pub(crate) fn forget_regained_position(&mut self) {
        let position = self.position();
        self.lost_position.take_if(|lost| position >= *lost);
    }
}
