//! Keeps a voter whose disk is full or hung from leading. Kafka has no counterpart.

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

    /// Reports a full disk or a hung fsync. This node starts no election for
    /// [`Quorum::sync_timeout`]. A leader also resigns, provided that the other voters can elect a
    /// successor without its vote, which it could not persist.
    ///
    /// The returned actions persist nothing, so the driver may call this while another step waits
    /// for the disk.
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
