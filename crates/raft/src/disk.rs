//! Prevents a voter from being the leader while its disk is full or hung. Kafka has no counterpart.

use std::time::Duration;

use ottla_protocol::ids::Now;

use crate::action::{Action, ResignReason};
use crate::message::RaftRequest;
use crate::node::{Quorum, Role};

impl Quorum {
    /// How long an fsync of the leader may take before the driver calls [`Quorum::cannot_write`].
    #[must_use]
    pub fn sync_timeout(&self) -> Duration {
        self.config.timing.fetch_timeout * 2
    }

    /// Reports a full disk or a hung fsync. This node then starts no election for the duration of
    /// [`Quorum::sync_timeout`]. A leader also resigns, but only if the other live voters form a
    /// majority. They must elect the successor alone, because this node cannot persist a vote.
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
        if alive.count() >= self.voter_set().majority() {
            let epoch = self.state.epoch;
            self.step_down(ResignReason::LogFailed, &mut out);
            self.fetch.forget_leader();
            self.election_deadline = self.no_election_before;
            self.send_to_voters(&mut out, |_, _| RaftRequest::End(epoch, successors.clone()));
        }
        out
    }
}
