//! Lets elections finish on slow disks, and prevents a voter from being the leader while its disk is full or
//! hung. Kafka has no counterpart.

use std::time::Duration;

use ottla_protocol::ids::Now;

use crate::action::{Action, ResignReason};
use crate::message::RaftRequest;
use crate::node::{Quorum, Role};

/// The limit of [`Quorum::timeout_extension`].
const EXTENSION_MAX: Duration = Duration::from_secs(8);

/// The evidence that the current election needs longer timeouts. A commit resets it.
#[derive(Debug, Default)]
pub(crate) struct ElectionPace {
    /// How long the last write of `quorum-state` took.
    write_time: Duration,
    /// The epochs that this node has entered since the last commit.
    pub(crate) epochs: u32,
}

impl Quorum {
    /// The time that is added to the election, fetch and request timeouts until a leader commits.
    ///
    /// Before a voter can respond to a new leader, it writes its vote, the leader's id and the log. The local
    /// disk gives an estimate of that time. Each failed epoch raises it, because other disks may be slower.
    #[must_use]
    pub fn timeout_extension(&self) -> Duration {
        let backoff = self.config.timing.election_timeout * self.pace.epochs.saturating_sub(1);
        (self.pace.write_time * 3).max(backoff).min(EXTENSION_MAX)
    }

    /// Reports how long an [`Action::PersistQuorumState`] took. The timers that it began start now.
    pub fn state_persisted(&mut self, took: Duration) {
        let before = self.timeout_extension();
        self.pace.write_time = took;
        let delay = took + self.timeout_extension().saturating_sub(before);
        self.election_deadline = self.election_deadline.plus(delay);
        if let Role::Leader(leader) = &mut self.role {
            leader.since = leader.since.plus(took);
        }
    }

    /// Restarts the election timer with a randomized timeout.
    pub(crate) fn reset_election_timer(&mut self, now: Now) {
        let wait = self.config.timing.election_timeout;
        self.election_deadline =
            now.monotonic.plus(wait + self.jitter(wait) + self.timeout_extension());
    }

    /// Gives the leader one more fetch timeout before this node starts an election.
    pub(crate) fn reset_fetch_timer(&mut self, now: Now) {
        self.election_deadline =
            now.monotonic.plus(self.config.timing.fetch_timeout + self.timeout_extension());
    }

    /// How long an fsync of the leader may take before the driver calls [`Quorum::cannot_write`].
    #[must_use]
    pub fn sync_timeout(&self) -> Duration {
        self.config.timing.fetch_timeout * 2 + self.timeout_extension()
    }

    /// Reports a full disk or a hung fsync. This node then starts no election for the duration of
    /// [`Quorum::sync_timeout`]. A leader also resigns if it has lost its majority, or if the other live voters
    /// form one. They must elect the successor alone, because this node cannot persist a vote.
    ///
    /// The returned actions write nothing to disk. This method may therefore be called while
    /// earlier actions are still waiting for the disk.
    pub fn cannot_write(&mut self, now: Now) -> Vec<Action> {
        let mut out = Vec::new();
        self.no_election_before = now.monotonic.plus(self.sync_timeout());
        let Role::Leader(leader) = &self.role else { return out };
        let successors = self.successors();
        let alive = successors.iter().filter(|key| {
            let fetched = leader.followers.get(&key.id).map_or(leader.since, |voter| voter.fetched);
            now.monotonic < fetched.plus(self.config.timing.fetch_timeout)
        });
        // The tick that notices a lost majority may be stuck behind the disk, and the others may have a new leader.
        let may_be_deposed = !self.is_alone() && self.has_lost_majority(now.monotonic);
        if alive.count() >= self.voter_set().majority() || may_be_deposed {
            let epoch = self.state.epoch;
            self.step_down(ResignReason::LogFailed, &mut out);
            self.fetch.forget_leader();
            self.election_deadline = self.no_election_before;
            self.send_to_voters(&mut out, |_, _| RaftRequest::End(epoch, successors.clone()));
        }
        out
    }
}
