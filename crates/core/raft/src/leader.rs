//! The leader's appends, high watermark and check quorum, like Kafka's `LeaderState`.
//!
//! The high watermark covers only records that a majority of voters has flushed. It does not
//! advance until a majority has flushed a record of the current epoch.

use std::collections::{BTreeMap, VecDeque};

use ottla_protocol::ids::{BrokerId, LeaderEpoch, Monotonic, Now, Offset};

use crate::action::{Action, Append, ControlBatch, RaftError, ResignReason, VoterSource};
use crate::control::ControlRecord;
use crate::message::RaftRequest;
use crate::node::{Quorum, Role};
use crate::progress::Progress;
use crate::quorum_state::QuorumState;
use crate::voters::{KRAFT_VERSIONS, ReplicaKey, VoterSet};

/// The state that a node keeps while it is the leader.
#[derive(Debug)]
pub(crate) struct Leader {
    /// The offset of the first record of the epoch.
    pub(crate) epoch_start: Offset,
    /// Whether the first record of the epoch is committed, which allows the controller to write.
    pub(crate) is_active: bool,
    /// The replication progress of the other voters.
    pub(crate) followers: BTreeMap<BrokerId, Progress>,
    /// When this node became the leader, plus the time that it has since spent writing `quorum-state`. A voter that
    /// has not fetched yet counts as having fetched at this time.
    pub(crate) since: Monotonic,
    /// The time of the next check that a majority of voters is still fetching.
    pub(crate) next_quorum_check: Monotonic,
    /// A leader that is the only voter can bump its epoch without resigning. This field holds the
    /// new epoch from the time it is written to the `quorum-state` file until its LeaderChange
    /// record is appended.
    pub(crate) next_epoch: Option<LeaderEpoch>,
    /// A new voter set whose VotersRecord is not yet appended.
    pub(crate) change: Option<VoterSet>,
}

/// The end offset and size of each append that is not yet flushed.
#[derive(Debug, Default)]
pub(crate) struct Unflushed {
    batches: VecDeque<(Offset, u64)>,
    bytes: u64,
}

/// The control batch that the leader must append next.
enum PendingControl {
    Epoch(LeaderEpoch),
    Voters(VoterSet),
}

impl Quorum {
    pub(crate) fn append(
        &mut self,
        append: Append,
        now: Now,
        out: &mut Vec<Action>,
    ) -> Result<(), RaftError> {
        if self.active_epoch().is_none() {
            let (node, epoch) = (self.config.replica.id, self.state.epoch);
            return Err(RaftError::NotLeader { node, epoch });
        }
        if append.records == 0 {
            return Err(RaftError::EmptyAppend);
        }
        // Accept an append of any size when everything is flushed: the limit applies only to a
        // backlog.
        let (limit, unflushed) = (self.config.unflushed_bytes_max, self.unflushed.bytes);
        if unflushed > 0 && unflushed.saturating_add(append.bytes) > limit {
            return Err(RaftError::Backlog { unflushed, limit });
        }
        self.grow(u64::from(append.records), append.bytes, now);
        out.push(Action::Flush { through: self.log_end });
        Ok(())
    }

    fn grow(&mut self, records: u64, bytes: u64, now: Now) {
        self.log_end = self.log_end.plus(i64::try_from(records).unwrap_or(i64::MAX));
        self.last_epoch = self.state.epoch;
        self.unflushed.batches.push_back((self.log_end, bytes));
        self.unflushed.bytes = self.unflushed.bytes.saturating_add(bytes);
        self.snapshot.grow(bytes, now);
    }

    pub(crate) fn flush_done(
        &mut self,
        end: Offset,
        now: Now,
        out: &mut Vec<Action>,
    ) -> Result<(), RaftError> {
        if end > self.log_end {
            return Err(RaftError::PastLogEnd { got: end, log_end: self.log_end });
        }
        self.flushed = self.flushed.max(end);
        let unflushed = &mut self.unflushed;
        while let Some((_, bytes)) = unflushed.batches.pop_front_if(|(last, _)| *last <= end) {
            unflushed.bytes = unflushed.bytes.saturating_sub(bytes);
        }
        self.synced(now);
        self.maybe_advance_high_watermark(now, out);
        Ok(())
    }

    /// Records that a replica fetched at `offset`, which acknowledges all earlier records. Only
    /// voters advance the high watermark; consumers (id -1) are ignored.
    pub fn observe(&mut self, key: ReplicaKey, offset: Offset, now: Now) -> Vec<Action> {
        let mut out = Vec::new();
        if key.id.0 < 0 || key.id == self.config.replica.id {
            return out;
        }
        let is_voter = self.voter_set().contains(key);
        let leader_end = self.log_end;
        match &mut self.role {
            Role::Leader(leader) if is_voter => {
                let progress = leader.followers.entry(key.id).or_default();
                progress.fetched(offset, leader_end, now);
                progress.directory_id = key.directory_id;
                self.maybe_advance_high_watermark(now, &mut out);
            }
            _ => self.observers.fetched(key, offset, leader_end, self.high_watermark, now),
        }
        out
    }

    /// Records a voter's FetchSnapshot request, which counts for check quorum but acknowledges no
    /// record.
    pub fn observe_snapshot_fetch(&mut self, key: ReplicaKey, now: Now) {
        let is_voter = key.id != self.config.replica.id && self.voter_set().contains(key);
        if let Role::Leader(leader) = &mut self.role
            && is_voter
        {
            leader.followers.entry(key.id).or_default().fetched = now.monotonic;
        }
    }

    /// Advances the high watermark to the offset that a majority of voters has replicated.
    fn maybe_advance_high_watermark(&mut self, now: Now, out: &mut Vec<Action>) {
        let Role::Leader(leader) = &self.role else { return };
        let end = self.majority_end_offset(leader);
        // Raft, section 5.4.2: records of earlier epochs commit only together with a record of the
        // current epoch.
        if end <= leader.epoch_start || self.high_watermark.is_some_and(|known| end <= known) {
            return;
        }
        self.high_watermark = Some(end);
        self.pace = <_>::default();
        self.last_commit = now.wall;
        self.voters.committed(end);
        out.push(Action::HighWatermark(end));
        let epoch = self.state.epoch;
        if let Role::Leader(leader) = &mut self.role
            && !std::mem::replace(&mut leader.is_active, true)
        {
            out.push(Action::Activate { epoch });
        }
        self.snapshot_if_due(now, out);
        if !self.may_vote() {
            // A leader that removed itself from the voter set resigns once the removal is
            // committed.
            let successors = self.successors();
            self.send_to_voters(out, |_, _| RaftRequest::End(epoch, successors.clone()));
            self.step_down(ResignReason::Removed, out);
        }
    }

    fn majority_end_offset(&self, leader: &Leader) -> Offset {
        let me = self.config.replica.id;
        let end_offset = |id: BrokerId| {
            if id == me {
                return self.flushed;
            }
            leader.followers.get(&id).map_or(Offset::ZERO, |progress| progress.log_end)
        };
        let mut ends: Vec<_> =
            self.voter_set().iter().map(|voter| end_offset(voter.key.id)).collect();
        ends.sort_unstable_by(|a, b| b.cmp(a));
        ends.get(self.voter_set().majority() - 1).copied().unwrap_or(Offset::ZERO)
    }

    /// Whether this node leads, and no majority of voters has fetched for 1.5 fetch timeouts.
    pub(crate) fn has_lost_majority(&self, at: Monotonic) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        let last_fetch_of = |id: BrokerId| {
            if id == self.config.replica.id {
                return at;
            }
            match leader.followers.get(&id) {
                Some(progress) => progress.fetched.max(leader.since),
                None => leader.since,
            }
        };
        let voters = self.voters.current().voters();
        let mut last_fetches: Vec<_> =
            voters.iter().map(|voter| last_fetch_of(voter.key.id)).collect();
        last_fetches.sort_unstable_by(|a, b| b.cmp(a));
        let majority_fetched =
            last_fetches.get(self.voter_set().majority() - 1).copied().unwrap_or(at);
        let timeout = self.config.timing.fetch_timeout;
        at.since(majority_fetched) >= timeout + timeout / 2 + self.timeout_extension()
    }

    /// Resigns if no majority of voters has fetched for 1.5 fetch timeouts. Otherwise resends
    /// BeginQuorumEpoch to the voters that are not fetching.
    pub(crate) fn check_quorum(&mut self, now: Now, out: &mut Vec<Action>) {
        let me = self.config.replica.id;
        let timeout = self.config.timing.fetch_timeout;
        let at = now.monotonic;
        let Role::Leader(leader) = &mut self.role else { return };
        if at < leader.next_quorum_check {
            return;
        }
        leader.next_quorum_check = at.plus(timeout / 4);
        if self.has_lost_majority(at) {
            self.step_down(ResignReason::NoMajority, out);
            // Let the other voters go first: this node may be able to send, but not to accept connections.
            let wait = timeout + self.config.timing.election_timeout;
            self.no_election_before = self.no_election_before.max(at.plus(wait));
            self.schedule_election(now);
            return;
        }
        let Role::Leader(leader) = &self.role else { return };
        let voters = self.voters.current().voters();
        let is_silent = |id: &BrokerId| {
            let progress = leader.followers.get(id);
            *id != me && progress.is_none_or(|progress| at.since(progress.fetched) >= timeout / 2)
        };
        let silent = voters.iter().filter(|voter| is_silent(&voter.key.id));
        let silent: Vec<_> = silent.cloned().collect();
        for voter in silent {
            let begin = RaftRequest::Begin(self.state.epoch, self.config.endpoints.clone());
            self.send(&voter, begin, out);
        }
    }

    /// Returns the preferred successors: the other voters, by descending log end offset.
    pub(crate) fn successors(&self) -> Vec<ReplicaKey> {
        let Role::Leader(leader) = &self.role else { return Vec::new() };
        let end = |id| leader.followers.get(&id).map_or(Offset::ZERO, |progress| progress.log_end);
        let others = self.voter_set().iter().map(|voter| voter.key);
        let mut others: Vec<_> = others.filter(|key| key.id != self.config.replica.id).collect();
        others.sort_by_key(|key| std::cmp::Reverse(end(key.id)));
        others
    }

    fn pending_control(&self) -> Option<PendingControl> {
        match &self.role {
            Role::Candidate(candidate) if candidate.is_elected => {
                Some(PendingControl::Epoch(self.state.epoch))
            }
            Role::Leader(Leader { next_epoch: Some(epoch), .. }) => {
                Some(PendingControl::Epoch(*epoch))
            }
            Role::Leader(Leader { change: Some(voters), .. }) => {
                Some(PendingControl::Voters(voters.clone()))
            }
            _ => None,
        }
    }

    /// Returns the control batch that the driver must append now, if any. The driver reports the
    /// result as [`crate::Input::Written`] or [`crate::Input::NotWritten`].
    #[must_use]
    pub fn to_write(&self) -> Option<ControlBatch> {
        let (epoch, records) = match self.pending_control()? {
            PendingControl::Epoch(epoch) => (epoch, self.epoch_start().0),
            PendingControl::Voters(voters) => (self.state.epoch, self.voter_change_records(voters)),
        };
        Some(ControlBatch { base: self.log_end, epoch, records })
    }

    /// Returns the control records of a voter change. The upgrade of a static quorum also needs a
    /// KRaftVersionRecord.
    fn voter_change_records(&self, voters: VoterSet) -> Vec<ControlRecord> {
        let mut records = vec![ControlRecord::Voters(voters)];
        if matches!(self.voters(), VoterSource::Static(_)) {
            records.insert(0, ControlRecord::KRaftVersion(KRAFT_VERSIONS.1));
        }
        records
    }

    pub(crate) fn written(&mut self, now: Now, out: &mut Vec<Action>) {
        let base = self.log_end;
        match self.pending_control() {
            Some(PendingControl::Epoch(epoch)) => self.become_leader(epoch, now, out),
            Some(PendingControl::Voters(voters)) => {
                let records = self.voter_change_records(voters.clone()).len() as u64;
                self.track_new_voters(&voters, now);
                self.voters.replace(base, VoterSource::Log(voters));
                self.grow(records, 0, now);
                if let Role::Leader(leader) = &mut self.role {
                    leader.change = None;
                }
                out.push(Action::Flush { through: self.log_end });
            }
            None => {}
        }
    }

    /// Starts tracking the newly added voters as followers. Each keeps the replication progress
    /// that it had as an observer. Each also counts as having just fetched, so that it gets a full
    /// check-quorum period for its next fetch.
    fn track_new_voters(&mut self, voters: &VoterSet, now: Now) {
        let Role::Leader(leader) = &mut self.role else { return };
        let current = self.voters.current().voters();
        for voter in voters.iter().filter(|voter| !current.contains(voter.key)) {
            let mut progress = self.observers.remove(voter.key).unwrap_or_default();
            progress.fetched = now.monotonic;
            leader.followers.insert(voter.key.id, progress);
        }
    }

    /// Drops the pending control batch after a failed append. An elected candidate backs off, so
    /// that another voter can win.
    pub(crate) fn not_written(&mut self, now: Now) {
        match &mut self.role {
            Role::Leader(leader) => (leader.next_epoch, leader.change) = (None, None),
            Role::Candidate(_) => self.back_off(now),
            _ => {}
        }
    }

    /// Becomes the leader of `epoch`, once the driver has appended its LeaderChange batch.
    fn become_leader(&mut self, epoch: LeaderEpoch, now: Now, out: &mut Vec<Action>) {
        let (records, voters) = self.epoch_start();
        // If a sole voter only bumps its epoch, its controller stays active, because no other
        // leader can have written records in between.
        let is_active = self.active_epoch().is_some();
        let epoch_start = self.log_end;
        if voters != *self.voters() {
            self.voters.replace(epoch_start, voters);
        }
        self.state = QuorumState { epoch, leader: Some(self.config.replica.id), voted: None };
        self.role = Role::Leader(Leader {
            epoch_start,
            is_active,
            followers: BTreeMap::new(),
            since: now.monotonic,
            next_quorum_check: now.monotonic.plus(self.config.timing.fetch_timeout / 4),
            next_epoch: None,
            change: None,
        });
        self.lost_elections = 0;
        self.grow(records.len() as u64, 0, now);
        out.push(Action::BecameLeader { epoch });
        out.push(Action::Flush { through: self.log_end });
        self.send_to_voters(out, |this, _| {
            RaftRequest::Begin(epoch, this.config.endpoints.clone())
        });
    }

    /// Returns the first batch of a new epoch and the resulting voter set. The batch includes a
    /// VotersRecord if the log has none yet, or if the leader's endpoints have changed.
    fn epoch_start(&self) -> (Vec<ControlRecord>, VoterSource) {
        let me = self.config.replica;
        let key = self.voter_set().get(me.id).map_or(me, |voter| voter.key);
        let granting = match &self.role {
            Role::Candidate(candidate) => candidate.granted.iter().copied().collect(),
            _ => vec![me.id],
        };
        let keys = || self.voter_set().iter().map(|voter| voter.key);
        let mut records = vec![ControlRecord::LeaderChange {
            leader: key.id,
            voters: keys().collect(),
            granting: keys().filter(|key| granting.contains(&key.id)).collect(),
        }];
        // Update this node's endpoints in the voter set if they are outdated.
        let updated = self.updated_local_voter().map(|voter| self.voter_set().with(voter));
        if matches!(self.voters(), VoterSource::Bootstrap(_)) {
            records.push(ControlRecord::KRaftVersion(self.voters().kraft_version()));
        } else if updated.is_none() {
            return (records, self.voters().clone());
        }
        let voters = updated.unwrap_or_else(|| self.voter_set().clone());
        records.push(ControlRecord::Voters(voters.clone()));
        (records, VoterSource::Log(voters))
    }

    /// Returns this node's voter entry with its currently configured endpoints, if a dynamic voter
    /// set lists outdated endpoints for this node.
    pub(crate) fn updated_local_voter(&self) -> Option<crate::voters::Voter> {
        let endpoints = &self.config.endpoints;
        let known = self.voter_set().get(self.config.replica.id)?;
        let is_static = matches!(self.voters(), VoterSource::Static(_));
        let is_current = known.endpoints.len() == endpoints.len()
            && endpoints.iter().all(|endpoint| known.endpoints.contains(endpoint));
        if is_static || endpoints.is_empty() || is_current {
            return None;
        }
        let mut voter = known.clone();
        voter.endpoints.clone_from(endpoints);
        Some(voter)
    }
}
