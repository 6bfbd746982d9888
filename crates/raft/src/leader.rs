//! Leading: appends, what the voters hold, and what is committed by that.

use std::collections::{BTreeMap, VecDeque};

use ottla_protocol::ids::{BrokerId, LeaderEpoch, Monotonic, Now, Offset};

use crate::action::{Action, Append, ControlBatch, RaftError, ResignReason, VoterSource};
use crate::control::ControlRecord;
use crate::message::Ask;
use crate::node::{Quorum, Role};
use crate::progress::Progress;
use crate::quorum_state::QuorumState;
use crate::voters::{KRAFT_VERSIONS, ReplicaKey, VoterSet};

/// What a node knows as the leader.
#[derive(Debug)]
pub(crate) struct Leader {
    /// The offset of the first record of the epoch.
    pub(crate) epoch_start: Offset,
    /// That record is committed.
    pub(crate) is_active: bool,
    /// The other voters.
    pub(crate) followers: BTreeMap<BrokerId, Progress>,
    pub(crate) since: Monotonic,
    /// When the voters are looked at again.
    pub(crate) next_look: Monotonic,
    /// An epoch that is durable here and not begun: the only voter goes on in it.
    pub(crate) above: Option<LeaderEpoch>,
    /// Other voters, which are not written yet.
    pub(crate) change: Option<VoterSet>,
}

/// Log end and size of each batch that is not known to be durable.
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
        // One batch is always let in, however large it is: the bound is on what piles up behind it.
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
        self.synced();
        self.commit(now, out);
        Ok(())
    }

    /// Another node fetched from `offset`: it holds everything below. Only voters count for what is
    /// committed; consumers (id -1) are nobody.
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
                self.commit(now, &mut out);
            }
            _ => self.observers.fetched(key, offset, leader_end, now),
        }
        out
    }

    /// A node fetched a part of a snapshot. That shows that it is alive, but acknowledges no record.
    pub fn observe_snapshot_fetch(&mut self, key: ReplicaKey, now: Now) {
        let is_voter = key.id != self.config.replica.id && self.voter_set().contains(key);
        if let Role::Leader(leader) = &mut self.role
            && is_voter
        {
            leader.followers.entry(key.id).or_default().fetched = now.monotonic;
        }
    }

    /// Commits what a majority of the voters holds.
    fn commit(&mut self, now: Now, out: &mut Vec<Action>) {
        let Role::Leader(leader) = &self.role else { return };
        let end = self.held_by_majority(leader);
        // Raft, section 5.4.2: records of earlier epochs are committed by one of this epoch.
        if end <= leader.epoch_start || self.high_watermark.is_some_and(|known| end <= known) {
            return;
        }
        self.high_watermark = Some(end);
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
            // It led until the voters without it were committed.
            let successors = self.successors();
            self.ask_voters(out, |_, _| Ask::End(epoch, successors.clone()));
            self.step_down(ResignReason::Removed, out);
        }
    }

    fn held_by_majority(&self, leader: &Leader) -> Offset {
        let me = self.config.replica.id;
        let held = |id: BrokerId| match leader.followers.get(&id) {
            _ if id == me => self.flushed,
            Some(progress) => progress.log_end,
            None => Offset::ZERO,
        };
        let mut ends: Vec<_> = self.voter_set().iter().map(|voter| held(voter.key.id)).collect();
        ends.sort_unstable_by(|a, b| b.cmp(a));
        ends.get(self.voter_set().majority() - 1).copied().unwrap_or(Offset::ZERO)
    }

    /// Tells voters of this epoch that do not fetch, and stops leading without a majority that does.
    pub(crate) fn look_at_voters(&mut self, now: Now, out: &mut Vec<Action>) {
        let (me, timeout) = (self.config.replica.id, self.config.timing.fetch_timeout);
        let at = now.monotonic;
        let majority = self.voter_set().majority();
        let Role::Leader(leader) = &mut self.role else { return };
        if at < leader.next_look {
            return;
        }
        leader.next_look = at.plus(timeout / 4);
        let last = |id: BrokerId| match leader.followers.get(&id) {
            _ if id == me => at,
            Some(progress) => progress.fetched.max(leader.since),
            None => leader.since,
        };
        let voters = self.voters.current().voters();
        let mut heard: Vec<_> = voters.iter().map(|voter| last(voter.key.id)).collect();
        heard.sort_unstable_by(|a, b| b.cmp(a));
        let heard = heard.get(majority - 1).copied().unwrap_or(at);
        if at.since(heard) >= timeout + timeout / 2 {
            self.step_down(ResignReason::NoMajority, out);
            self.stand_soon(now);
            return;
        }
        let is_silent = |id: &BrokerId| {
            let progress = leader.followers.get(id);
            *id != me && progress.is_none_or(|progress| at.since(progress.fetched) >= timeout / 2)
        };
        let silent = voters.iter().filter(|voter| is_silent(&voter.key.id));
        let silent: Vec<_> = silent.cloned().collect();
        for voter in silent {
            let begin = Ask::Begin(self.state.epoch, self.config.endpoints.clone());
            self.ask(&voter, begin, out);
        }
    }

    /// The other voters, those that have most of the log first.
    pub(crate) fn successors(&self) -> Vec<ReplicaKey> {
        let Role::Leader(leader) = &self.role else { return Vec::new() };
        let end = |id| leader.followers.get(&id).map_or(Offset::ZERO, |progress| progress.log_end);
        let others = self.voter_set().iter().map(|voter| voter.key);
        let mut others: Vec<_> = others.filter(|key| key.id != self.config.replica.id).collect();
        others.sort_by_key(|key| std::cmp::Reverse(end(key.id)));
        others
    }

    fn writing(&self) -> Option<PendingControl> {
        match &self.role {
            Role::Candidate(candidate) if candidate.is_elected => {
                Some(PendingControl::Epoch(self.state.epoch))
            }
            Role::Leader(Leader { above: Some(epoch), .. }) => Some(PendingControl::Epoch(*epoch)),
            Role::Leader(Leader { change: Some(voters), .. }) => {
                Some(PendingControl::Voters(voters.clone()))
            }
            _ => None,
        }
    }

    /// A control batch that has to be written now, at the log end. Then comes [`crate::Input::Written`],
    /// or [`crate::Input::NotWritten`], which leaves the quorum as it was.
    #[must_use]
    pub fn to_write(&self) -> Option<ControlBatch> {
        let (epoch, records) = match self.writing()? {
            PendingControl::Epoch(epoch) => (epoch, self.epoch_start().0),
            PendingControl::Voters(voters) => (self.state.epoch, self.change(voters)),
        };
        Some(ControlBatch { base: self.log_end, epoch, records })
    }

    /// The records that say who votes from now on.
    fn change(&self, voters: VoterSet) -> Vec<ControlRecord> {
        let mut records = vec![ControlRecord::Voters(voters)];
        if matches!(self.voters(), VoterSource::Static(_)) {
            records.insert(0, ControlRecord::KRaftVersion(KRAFT_VERSIONS.1));
        }
        records
    }

    pub(crate) fn written(&mut self, now: Now, out: &mut Vec<Action>) {
        let base = self.log_end;
        match self.writing() {
            Some(PendingControl::Epoch(epoch)) => self.lead(epoch, now, out),
            Some(PendingControl::Voters(voters)) => {
                let records = self.change(voters.clone()).len() as u64;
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

    /// Nothing of the batch is in the log: a full disk. A candidate lets others be elected.
    pub(crate) fn not_written(&mut self, now: Now) {
        match &mut self.role {
            Role::Leader(leader) => (leader.above, leader.change) = (None, None),
            Role::Candidate(_) => self.back_off(now),
            _ => {}
        }
    }

    /// The first batch of the epoch is in the log.
    fn lead(&mut self, epoch: LeaderEpoch, now: Now, out: &mut Vec<Action>) {
        let (records, voters) = self.epoch_start();
        // The only voter may go on from one epoch to the next: its log is nobody else's.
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
            next_look: now.monotonic.plus(self.config.timing.fetch_timeout / 4),
            above: None,
            change: None,
        });
        self.defeats = 0;
        self.grow(records.len() as u64, 0, now);
        out.push(Action::BecameLeader { epoch });
        out.push(Action::Flush { through: self.log_end });
        self.ask_voters(out, |this, _| Ask::Begin(epoch, this.config.endpoints.clone()));
    }

    /// The leader's first batch, and the voters as of it. They are written when the log does not have
    /// them yet, or when this node listens elsewhere than they say.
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
        // The voters with this node's current endpoints, if the log has others.
        let moved = self.moved_voter().map(|voter| self.voter_set().with(voter));
        if matches!(self.voters(), VoterSource::Bootstrap(_)) {
            records.push(ControlRecord::KRaftVersion(self.voters().kraft_version()));
        } else if moved.is_none() {
            return (records, self.voters().clone());
        }
        let voters = moved.unwrap_or_else(|| self.voter_set().clone());
        records.push(ControlRecord::Voters(voters.clone()));
        (records, VoterSource::Log(voters))
    }

    /// This node's entry among the voters as it should be, if the log says otherwise.
    pub(crate) fn moved_voter(&self) -> Option<crate::voters::Voter> {
        let endpoints = &self.config.endpoints;
        let known = self.voter_set().get(self.config.replica.id)?;
        let fixed = matches!(self.voters(), VoterSource::Static(_));
        if fixed || endpoints.is_empty() || known.endpoints == *endpoints {
            return None;
        }
        let mut voter = known.clone();
        voter.endpoints.clone_from(endpoints);
        Some(voter)
    }
}
