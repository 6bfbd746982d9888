//! Following the metadata log: whom a node asks, from where on, and what the answers mean (KIP-595,
//! KIP-630).
//!
//! One fetch is on its way at a time. Whoever leads is found by asking any controller, whose answers name
//! the leader and its address.

use std::time::Duration;

use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Monotonic, Now, Offset};

use crate::action::{Action, VoterSource};
use crate::membership::VoterHistory;
use crate::message::{Address, Ask};
use crate::node::{Quorum, QuorumConfig, Role};
use crate::progress::{FetchPlace, SnapshotKey};
use crate::snapshots::SnapshotClock;
use crate::voters::{KRAFT_VERSIONS, Voter, VoterSet};

/// How often a controller has the leader correct what the log says of it.
const UPDATE_INTERVAL: Duration = Duration::from_secs(3);

/// A fetch that is to be sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchOrder {
    /// Names the request; its answer comes back with it.
    pub number: u64,
    /// To whom.
    pub to: Address,
    /// The epoch that this node knows.
    pub epoch: LeaderEpoch,
    /// Where its log ends.
    pub offset: Offset,
    /// The epoch of its last record.
    pub last_epoch: LeaderEpoch,
    /// What it knows to be committed; [`Offset::NONE`] if nothing.
    pub high_watermark: Offset,
}

/// What another node answered to a fetch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fetched {
    /// Of the metadata partition, or of the whole request.
    pub error: ErrorCode,
    /// Who leads as far as the other node knows.
    pub leader: Option<BrokerId>,
    /// The epoch it is in.
    pub epoch: LeaderEpoch,
    /// Where that leader is reached, if it said so.
    pub address: Option<Address>,
    /// Everything below is committed.
    pub high_watermark: Offset,
    /// Where the follower's log goes on.
    pub place: FetchPlace,
}

/// What the driver does with an answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Follow {
    /// Nothing: it is late, or it only told who leads.
    Ignore,
    /// Append the records that came, if any; then [`Quorum::followed`].
    Append,
    /// Cut the log to the end of this epoch; then [`Quorum::truncated`].
    Truncate(LeaderEpoch, Offset),
    /// Load this snapshot from the leader; then [`Quorum::snapshot_loaded`].
    Load(SnapshotKey),
}

/// Why a fetch has no answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FetchFailure {
    /// The connection is refused or was cut: whoever was there is gone, or was started again.
    Disconnected,
    /// Anything else.
    Other,
}

/// The state of this node's fetches from the quorum leader.
#[derive(Debug, Default)]
pub(crate) struct FetchState {
    /// Which of the controllers is asked next.
    server: usize,
    leader: Option<(BrokerId, Option<Address>)>,
    /// The request that is on its way, or whose answer is being worked on.
    asked: Option<u64>,
    /// The recipient of the last fetch.
    asked_at: Option<Address>,
    /// What was appended is synced before the next fetch, which says that it is here.
    is_syncing: bool,
    next_at: Monotonic,
    /// The last answer of this leader.
    heard: Option<Monotonic>,
    /// The leader whose connection was lost.
    lost: Option<BrokerId>,
    updated: Option<Monotonic>,
    /// How long an observer avoids a leader that went silent.
    avoid_for: Duration,
    /// The address of that leader, and until when it is avoided.
    avoided: Option<(Address, Monotonic)>,
}

impl Quorum {
    /// Follows `leader`, which is reached at `address` or where the voters say.
    pub(crate) fn follow(&mut self, leader: BrokerId, address: Option<Address>, now: Now) {
        let address = address.or_else(|| self.voter_address(leader));
        self.role = Role::Follower;
        self.state.leader = Some(leader);
        self.state.voted = None;
        self.link.follow(leader, address);
        self.timeout = now.monotonic.plus(self.config.timing.fetch_timeout);
    }

    /// Makes an observer whose leader went silent poll the other voters for one election timeout. Otherwise it
    /// returns to the old leader while they still name it, and learns of the new one a fetch timeout late.
    pub fn avoid_silent_leaders(&mut self) {
        self.link.avoid_for = self.config.timing.election_timeout;
    }

    /// The next fetch, if none is on its way and it is time.
    pub fn fetch_due(&mut self, now: Now) -> Option<FetchOrder> {
        if now.monotonic < self.next_fetch() {
            return None;
        }
        let Some(to) = self.link.leader_address().or_else(|| self.any_controller(now)) else {
            // Nobody is known who could be asked: others will say that they lead.
            self.link.back_off(now, self.config.timing.fetch_timeout);
            return None;
        };
        self.requests += 1;
        self.link.asked = Some(self.requests);
        self.link.asked_at = Some(to.clone());
        Some(FetchOrder {
            number: self.requests,
            to,
            epoch: self.state.epoch,
            offset: self.log_end,
            last_epoch: self.last_epoch,
            high_watermark: self.high_watermark.unwrap_or(Offset::NONE),
        })
    }

    fn any_controller(&self, now: Now) -> Option<Address> {
        let me = self.config.replica.id;
        let voters = self.voter_set().iter().filter(|voter| voter.key.id != me);
        let voters = voters.filter_map(|voter| voter.endpoints.first()).map(Address::from);
        let mine: Vec<_> = self.config.endpoints.iter().map(Address::from).collect();
        let all = self.config.servers.iter().cloned().chain(voters);
        let mut all: Vec<_> = all.filter(|address| !mine.contains(address)).collect();
        all.sort();
        all.dedup();
        if all.len() > 1 {
            all.retain(|address| self.link.avoided(now) != Some(address));
        }
        all.get(self.link.server % all.len().max(1)).cloned()
    }

    /// When [`Quorum::fetch_due`] is to be called again, if nothing else happens.
    pub(crate) fn next_fetch(&self) -> Monotonic {
        // The fetch offset of a voter acknowledges every record before it.
        let is_synced = !self.may_vote() || self.flushed >= self.log_end;
        let is_ready = self.link.asked.is_none() && is_synced && !self.is_alone();
        match self.role {
            Role::Follower if is_ready => self.link.next_at,
            _ => Monotonic::NEVER,
        }
    }

    /// The leader sent a part of the snapshot that fetch `number` led to. Returns whether the download is
    /// still wanted.
    pub fn snapshot_progressed(&mut self, number: u64, now: Now) -> bool {
        let is_awaited = self.is_awaited(number);
        if is_awaited {
            self.link.heard = Some(now.monotonic);
            self.timeout = now.monotonic.plus(self.config.timing.fetch_timeout);
        }
        is_awaited
    }

    /// Whether the answer to this request is still wanted.
    #[must_use]
    pub fn is_awaited(&self, number: u64) -> bool {
        self.link.asked == Some(number)
    }

    /// The request could not be sent, or nobody answered.
    pub fn fetch_failed(&mut self, number: u64, failure: FetchFailure, now: Now) {
        if !self.is_awaited(number) {
            return;
        }
        let timing = self.config.timing;
        self.link.back_off(now, timing.retry_backoff);
        let heard = self.link.heard.unwrap_or(Monotonic(0));
        let is_gone = failure == FetchFailure::Disconnected && self.link.leader.is_some();
        if is_gone || now.monotonic.since(heard) >= timing.fetch_timeout {
            let is_silent = !is_gone && !self.may_vote() && self.voter_set().len() > 1;
            if let Some(address) = self.link.leader_address().filter(|_| is_silent) {
                self.link.avoided = Some((address, now.monotonic.plus(self.link.avoid_for)));
            }
            self.link.lose_leader();
        }
        if is_gone && self.may_vote() {
            self.stand_soon(now);
        }
    }

    /// Takes in an answer. What it asks for must be reported done, or failed with
    /// [`Quorum::fetch_failed`], before the next fetch is due. The actions come first.
    pub fn fetched(&mut self, number: u64, answer: &Fetched, now: Now) -> (Vec<Action>, Follow) {
        let mut out = Vec::new();
        if !self.is_awaited(number) {
            return (out, Follow::Ignore);
        }
        let before = self.state.clone();
        let follow = self.judge(number, answer, now, &mut out);
        self.persist_change(&before, &mut out);
        (out, follow)
    }

    fn judge(&mut self, number: u64, answer: &Fetched, now: Now, out: &mut Vec<Action>) -> Follow {
        if answer.epoch < self.state.epoch {
            // Of a node that knows less than this one.
            self.link.back_off(now, self.config.timing.retry_backoff);
            self.link.ask_others();
            return Follow::Ignore;
        }
        let known = (self.link.leader_address(), self.state.epoch);
        self.learn(answer, now, out);
        self.link.asked = Some(number);
        if answer.error != ErrorCode::None {
            let told = matches!(
                answer.error,
                ErrorCode::FencedLeaderEpoch | ErrorCode::NotLeaderOrFollower
            );
            self.link.back_off(now, self.config.timing.retry_backoff);
            // Who was believed to lead may lead no longer, and know no other.
            let leader = self.link.leader_address();
            let is_news = leader.is_some() && (leader, self.state.epoch) != known;
            if !(told && is_news) {
                self.link.ask_others();
            }
            return Follow::Ignore;
        }
        self.link.heard = Some(now.monotonic);
        self.link.lost = None;
        self.defeats = 0;
        self.timeout = now.monotonic.plus(self.config.timing.fetch_timeout);
        self.correct_entry(now, out);
        match answer.place {
            FetchPlace::Here => Follow::Append,
            FetchPlace::Diverging(epoch, end) => Follow::Truncate(epoch, end),
            FetchPlace::Snapshot(snapshot) => Follow::Load(snapshot),
        }
    }

    /// Takes over a newer epoch and who leads it.
    fn learn(&mut self, answer: &Fetched, now: Now, out: &mut Vec<Action>) {
        // A candidate may die before another voter learns its epoch. An observer in that epoch would ignore
        // the leader forever, because it cannot start an election.
        let is_election = answer.leader.is_none() && answer.error != ErrorCode::None;
        if answer.epoch > self.state.epoch && (self.may_vote() || !is_election) {
            self.adopt(answer.epoch, now, out);
        }
        let Some(leader) = answer.leader.filter(|leader| *leader != self.config.replica.id) else {
            return;
        };
        let is_told_by_others = answer.error != ErrorCode::None;
        let awaits_election = self.may_vote() || self.link.avoided(now).is_some();
        if is_told_by_others && awaits_election && self.link.lost == Some(leader) {
            // They may not have missed it yet. If it lives, they refuse their votes and say so.
            return;
        }
        let is_reached = self.link.leader.as_ref().is_some_and(|(id, at)| {
            *id == leader && (answer.address.is_none() || *at == answer.address)
        });
        // It may have led an epoch before, and be asked still.
        if !is_reached || self.state.leader != Some(leader) {
            let (before, timeout) = (self.state.leader, self.timeout);
            self.follow(leader, answer.address.clone(), now);
            if is_told_by_others && before == Some(leader) {
                // That they still name it is no sign of life.
                self.timeout = timeout;
            }
        }
        if !is_told_by_others && self.link.leader_address().is_none() {
            // A leader that removes itself is in no voter set, but only the leader responds without an error.
            self.link.leader = Some((leader, self.link.asked_at.clone()));
        }
    }

    /// Has the leader correct this controller's entry among the voters.
    fn correct_entry(&mut self, now: Now, out: &mut Vec<Action>) {
        let recently = |at: Monotonic| now.monotonic.since(at) < UPDATE_INTERVAL;
        if self.link.updated.is_some_and(recently) {
            return;
        }
        let Some(correction) = self.correction() else { return };
        let leader = self.state.leader.and_then(|leader| self.voter_set().get(leader)).cloned();
        if let Some(leader) = leader {
            self.link.updated = Some(now.monotonic);
            self.ask(&leader, correction, out);
        }
    }

    fn correction(&self) -> Option<Ask> {
        if self.may_vote() {
            return self.moved_voter().map(|moved| Ask::Update(self.state.epoch, moved));
        }
        let QuorumConfig { replica, is_controller, auto_join, ref endpoints, .. } = self.config;
        if !(is_controller && auto_join) || matches!(self.voters(), VoterSource::Static(_)) {
            return None;
        }
        Some(match self.voter_set().get(replica.id) {
            Some(before) => Ask::Remove(before.key),
            None => Ask::Add(Voter {
                key: replica,
                endpoints: endpoints.clone(),
                kraft_versions: KRAFT_VERSIONS,
            }),
        })
    }

    /// The records of an answer are in the log, which ends at `end` now; everything below
    /// `high_watermark` is committed on the leader. Returns what is committed here, if more is.
    pub fn followed(
        &mut self,
        (end, last_epoch, bytes): (Offset, LeaderEpoch, u64),
        high_watermark: Offset,
        now: Now,
    ) -> Vec<Action> {
        let mut out = Vec::new();
        if end > self.log_end {
            self.log_end = end;
            self.last_epoch = last_epoch;
            self.snapshot.grow(bytes, now);
        }
        if self.may_vote() && self.flushed < self.log_end {
            // The next fetch says that this voter has the records: a crash must not take them back.
            self.link.is_syncing = true;
            out.push(Action::Flush { through: self.log_end });
        } else {
            self.link.answered();
        }
        let committed = high_watermark.min(self.log_end);
        if committed < Offset::ZERO || self.high_watermark.is_some_and(|known| committed <= known) {
            return out;
        }
        self.high_watermark = Some(committed);
        self.last_commit = now.wall;
        self.voters.committed(committed);
        out.push(Action::HighWatermark(committed));
        self.snapshot_if_due(now, &mut out);
        out
    }

    /// An fsync is done.
    pub(crate) fn synced(&mut self) {
        if self.link.is_syncing && self.flushed >= self.log_end {
            self.link.is_syncing = false;
            self.link.answered();
        }
    }

    /// The log was cut and ends at `end`.
    pub fn truncated(&mut self, end: Offset, last_epoch: LeaderEpoch) {
        self.log_end = end;
        self.last_epoch = last_epoch;
        self.flushed = self.flushed.min(end);
        self.voters.truncated(end);
        self.link.answered();
    }

    /// The log begins with a snapshot of the leader's; `voters` are those that the snapshot names.
    pub fn snapshot_loaded(&mut self, at: SnapshotKey, voters: Option<VoterSet>, now: Now) {
        self.log_end = at.end;
        self.last_epoch = at.epoch;
        self.flushed = at.end;
        self.high_watermark = Some(at.end);
        self.last_commit = now.wall;
        self.snapshot = SnapshotClock { end: at.end, ..SnapshotClock::default() };
        if let Some(voters) = voters {
            self.voters = VoterHistory::new(VoterSource::Log(voters), None);
        }
        self.link.answered();
    }

    /// The log that is followed has other voters at `offset`.
    pub fn replace_voters(&mut self, offset: Offset, voters: VoterSet) {
        self.voters.replace(offset, VoterSource::Log(voters));
    }
}

impl FetchState {
    pub(crate) fn follow(&mut self, leader: BrokerId, address: Option<Address>) {
        let is_same = self.leader.as_ref().is_some_and(|(id, _)| *id == leader);
        self.leader = Some((leader, address));
        if is_same && self.asked.is_some() && self.heard.is_some() {
            // A repeated BeginQuorumEpoch must not cancel a fetch or a snapshot download.
            return;
        }
        self.heard = None;
        self.lost = None;
        self.asked = None;
        self.is_syncing = false;
        self.next_at = Monotonic(0);
    }

    pub(crate) fn leader_address(&self) -> Option<Address> {
        self.leader.as_ref()?.1.clone()
    }

    fn avoided(&self, now: Now) -> Option<&Address> {
        self.avoided
            .as_ref()
            .filter(|(_, until)| now.monotonic < *until)
            .map(|(address, _)| address)
    }

    pub(crate) fn hears_leader(&self, now: Now, within: Duration) -> bool {
        self.leader.is_some() && self.heard.is_some_and(|at| now.monotonic.since(at) < within)
    }

    /// The leader is not there any more: others know its successor first.
    pub(crate) fn lose_leader(&mut self) {
        if let Some((leader, _)) = self.leader.take() {
            self.lost = Some(leader);
        }
        self.heard = None;
        self.server = self.server.wrapping_add(1);
    }

    pub(crate) fn forget_leader(&mut self) {
        self.leader = None;
        self.lost = None;
        self.heard = None;
        self.stop();
    }

    /// Whatever is on its way is not wanted any more.
    pub(crate) fn stop(&mut self) {
        self.asked = None;
        self.is_syncing = false;
    }

    fn back_off(&mut self, now: Now, wait: Duration) {
        self.asked = None;
        self.is_syncing = false;
        self.next_at = now.monotonic.plus(wait);
    }

    /// Whoever was asked does not know who leads.
    fn ask_others(&mut self) {
        self.leader = None;
        self.server = self.server.wrapping_add(1);
    }

    fn answered(&mut self) {
        self.asked = None;
        self.next_at = Monotonic(0);
    }
}
