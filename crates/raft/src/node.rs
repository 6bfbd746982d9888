//! A node's part in the metadata quorum: the state that it keeps, and the entrances to it.

use std::time::Duration;

use ottla_protocol::ids::{BrokerId, LeaderEpoch, Monotonic, Now, Offset, Timestamp};

use crate::action::{Action, Ids, Input, RaftError, ResignReason, Start, VoterSource};
use crate::election::Candidate;
use crate::follower::FetchState;
use crate::leader::{Leader, Unflushed};
use crate::membership::VoterHistory;
use crate::message::{Address, Ask, Order};
use crate::progress::Observers;
use crate::quorum_state::QuorumState;
use crate::snapshots::SnapshotClock;
use crate::voters::{Endpoint, ReplicaKey, Voter, VoterSet};

/// What does not change while the node runs.
#[derive(Debug, Clone)]
pub struct QuorumConfig {
    /// This node and its metadata directory.
    pub replica: ReplicaKey,
    /// Whether this node may vote. Others follow the log and never lead.
    pub is_controller: bool,
    /// `controller.quorum.auto.join.enable`: whether a controller without a vote asks for one.
    pub auto_join: bool,
    /// Where this node listens for other nodes. An entry of a dynamic voter set that says otherwise is
    /// corrected; empty leaves it as it is.
    pub endpoints: Vec<Endpoint>,
    /// Controllers that are asked who leads, besides the voters.
    pub servers: Vec<Address>,
    /// How long to wait for what.
    pub timing: Timing,
    /// `metadata.log.max.record.bytes.between.snapshots`.
    pub snapshot_bytes: u64,
    /// `metadata.log.max.snapshot.interval.ms`; zero: no snapshot because of time.
    pub snapshot_interval: Duration,
    /// Most bytes that may be appended and not yet flushed; an append past it is refused.
    pub unflushed_bytes_max: u64,
    /// Another number for each start of each node: who stands when is drawn from it.
    pub seed: u64,
}

/// The settings `controller.quorum.*` that are times.
#[derive(Debug, Clone, Copy)]
pub struct Timing {
    /// `election.timeout.ms`: how long a candidate waits for votes.
    pub election_timeout: Duration,
    /// `election.backoff.max.ms`: how long a voter that was not elected waits at the most.
    pub election_backoff_max: Duration,
    /// `fetch.timeout.ms`: how long a follower does without its leader, and the leader without a
    /// majority of followers half as long again.
    pub fetch_timeout: Duration,
    /// `retry.backoff.ms`: how long to wait after a fetch that failed.
    pub retry_backoff: Duration,
}

/// The state of the quorum as this node knows it.
#[derive(Debug)]
pub struct Quorum {
    pub(crate) config: QuorumConfig,
    pub(crate) voters: VoterHistory,
    pub(crate) state: QuorumState,
    pub(crate) role: Role,
    /// When a voter that does not lead stands for election.
    pub(crate) timeout: Monotonic,
    /// It does not stand before this time, because its disk rejected a write.
    pub(crate) stands_from: Monotonic,
    /// Elections in a row that this node stood for and did not win.
    pub(crate) defeats: u32,
    pub(crate) log_end: Offset,
    pub(crate) last_epoch: LeaderEpoch,
    /// Everything below is durable here.
    pub(crate) flushed: Offset,
    /// `None` until something is known to be committed.
    pub(crate) high_watermark: Option<Offset>,
    pub(crate) unflushed: Unflushed,
    pub(crate) snapshot: SnapshotClock,
    pub(crate) last_commit: Timestamp,
    /// Until when a voter with an empty log withholds its vote.
    pub(crate) abstains_until: Option<Monotonic>,
    /// Until when a candidate with an empty log needs the pre-vote of every voter.
    pub(crate) unanimous_until: Option<Monotonic>,
    pub(crate) link: FetchState,
    pub(crate) observers: Observers,
    /// Requests so far: the number of the last one.
    pub(crate) requests: u64,
    random: u64,
}

/// What a node does in its epoch.
#[derive(Debug)]
pub(crate) enum Role {
    New,
    /// Follows a leader or looks for one. A voter may give its vote.
    Follower,
    /// Asks for votes.
    Candidate(Candidate),
    Leader(Leader),
    /// Takes no part any more.
    Gone,
}

/// What DescribeQuorum tells about the metadata partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Description {
    /// Who leads; `None` if nobody does as far as known.
    pub leader: Option<ReplicaKey>,
    /// The current epoch.
    pub epoch: LeaderEpoch,
    /// [`Offset::NONE`] while unknown.
    pub high_watermark: Offset,
    /// All voters.
    pub voters: Vec<ReplicaDescription>,
    /// Everybody else who fetches.
    pub observers: Vec<ReplicaDescription>,
}

/// One replica of the metadata log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaDescription {
    /// Node and directory.
    pub key: ReplicaKey,
    /// [`Offset::NONE`] if unknown.
    pub log_end: Offset,
    /// When it last fetched; [`Timestamp::NONE`] if unknown or if it is not the leader who answers.
    pub last_fetch: Timestamp,
    /// When it was last known to have everything.
    pub last_caught_up: Timestamp,
    /// Where it listens, if it is a voter.
    pub endpoints: Vec<Endpoint>,
}

impl Quorum {
    /// A node that has not started to take part. The driver's duties are in the crate's documentation.
    ///
    /// # Errors
    /// [`RaftError::NotVoter`], or an epoch in `quorum-state` that is older than the log's.
    pub fn new(config: QuorumConfig, start: Start) -> Result<Self, RaftError> {
        let mut state = start.quorum_state;
        if config.is_controller {
            let voters = start.voters.voters();
            let is_fixed = matches!(start.voters, VoterSource::Static(_));
            if is_fixed && !voters.contains(config.replica) {
                let ids = voters.iter().map(|voter| voter.key.id).collect();
                return Err(RaftError::NotVoter { node: config.replica.id, voters: Ids(ids) });
            }
            if state.epoch < start.last_epoch {
                let (state, log) = (state.epoch, start.last_epoch);
                return Err(RaftError::EpochBehindLog { state, log });
            }
        } else {
            // Without a vote there is nothing to be kept: what a crash took is fetched again.
            let epoch = state.epoch.max(start.last_epoch);
            state = QuorumState { epoch, leader: None, voted: None };
        }
        Ok(Self {
            random: config.seed,
            config,
            voters: VoterHistory::new(start.voters, start.before),
            state,
            role: Role::New,
            timeout: Monotonic::NEVER,
            stands_from: Monotonic(0),
            defeats: 0,
            log_end: start.log_end,
            last_epoch: start.last_epoch,
            flushed: start.log_end,
            high_watermark: None,
            unflushed: Unflushed::default(),
            snapshot: SnapshotClock::default(),
            last_commit: Timestamp::NONE,
            abstains_until: None,
            unanimous_until: None,
            link: FetchState::default(),
            observers: Observers::default(),
            requests: 0,
        })
    }

    /// Takes one input and returns what the driver has to do, in order.
    ///
    /// # Errors
    /// An input that is not possible now; the state is unchanged then.
    pub fn step(&mut self, input: Input, now: Now) -> Result<Vec<Action>, RaftError> {
        let before = self.state.clone();
        let mut out = Vec::new();
        match input {
            Input::Start => self.start(now)?,
            Input::Append(append) => self.append(append, now, &mut out)?,
            Input::Flushed { end } => self.flush_done(end, now, &mut out)?,
            Input::LogFailed => self.end(ResignReason::LogFailed, &mut out),
            Input::SnapshotTaken { end, epoch } => {
                self.snapshot_taken(end, epoch, now, &mut out)?;
            }
            Input::SnapshotFailed => self.snapshot_failed(now),
            Input::Written => self.written(now, &mut out),
            Input::NotWritten => self.not_written(now),
            Input::Vote(request) => {
                let answer = self.vote(&request, now, &mut out);
                out.push(Action::Vote(answer));
            }
            Input::Claim(claim) => {
                let checked = self.claimed(&claim, now, &mut out);
                out.push(Action::Checked(checked));
            }
            Input::EndOfEpoch(end) => {
                let checked = self.epoch_ended(&end, now);
                out.push(Action::Checked(checked));
            }
            Input::Answered(answer) => self.answered(answer, now, &mut out),
            Input::Tick => self.tick(now, &mut out),
            Input::Shutdown => self.end(ResignReason::Shutdown, &mut out),
        }
        self.persist_change(&before, &mut out);
        Ok(out)
    }

    /// What was decided depends on epoch and vote: they are durable first.
    pub(crate) fn persist_change(&self, before: &QuorumState, out: &mut Vec<Action>) {
        if self.state != *before {
            out.insert(0, Action::PersistQuorumState(self.state.clone()));
        }
    }

    fn start(&mut self, now: Now) -> Result<(), RaftError> {
        if !matches!(self.role, Role::New) {
            return Err(RaftError::Started);
        }
        self.role = Role::Follower;
        let me = self.config.replica;
        if self.state.leader == Some(me.id) {
            // It led this epoch, and nobody else was or will be elected in it.
            self.state = QuorumState { leader: None, voted: Some(me), ..self.state.clone() };
        }
        if self.is_alone() {
            // A new epoch each time, because what it led before may have been written in part.
            self.campaign(now, &mut Vec::new());
            return Ok(());
        }
        if let Some(leader) = self.state.leader {
            self.link.follow(leader, self.voter_address(leader));
        }
        self.stand_soon(now);
        Ok(())
    }

    fn tick(&mut self, now: Now, out: &mut Vec<Action>) {
        self.snapshot_if_due(now, out);
        match self.role {
            Role::Leader(_) => self.look_at_voters(now, out),
            Role::Follower | Role::Candidate(_) if now.monotonic >= self.timeout => {
                self.stand(now, out);
            }
            _ => {}
        }
    }

    /// When [`Input::Tick`] is due, or a fetch ([`Quorum::fetch_due`]); [`Monotonic::NEVER`] if nothing
    /// waits for time.
    #[must_use]
    pub fn next_deadline(&self) -> Monotonic {
        let election = match &self.role {
            Role::Follower | Role::Candidate(_) if self.may_vote() => self.timeout,
            Role::Leader(leader) if !self.is_alone() => leader.next_look,
            _ => Monotonic::NEVER,
        };
        self.next_snapshot().min(self.next_fetch()).min(election)
    }

    /// Takes no part any more.
    fn end(&mut self, reason: ResignReason, out: &mut Vec<Action>) {
        let successors = self.successors();
        if self.step_down(reason, out) {
            let epoch = self.state.epoch;
            self.ask_voters(out, |_, _| Ask::End(epoch, successors.clone()));
        }
        self.role = Role::Gone;
        self.link.stop();
        self.timeout = Monotonic::NEVER;
    }

    /// Stops leading, if it does.
    pub(crate) fn step_down(&mut self, reason: ResignReason, out: &mut Vec<Action>) -> bool {
        let was_leading = self.is_leading();
        self.role = Role::Follower;
        if was_leading {
            self.unflushed = Unflushed::default();
            out.push(Action::Resigned { epoch: self.state.epoch, reason });
        }
        was_leading
    }

    /// One request to each other voter.
    pub(crate) fn ask_voters(&mut self, out: &mut Vec<Action>, ask: impl Fn(&Self, &Voter) -> Ask) {
        let me = self.config.replica.id;
        let others = self.voters().voters().iter().filter(|voter| voter.key.id != me);
        let others: Vec<_> = others.cloned().collect();
        for voter in others {
            let asked = ask(self, &voter);
            self.ask(&voter, asked, out);
        }
    }

    pub(crate) fn ask(&mut self, voter: &Voter, ask: Ask, out: &mut Vec<Action>) {
        let Some(endpoint) = voter.endpoints.first() else { return };
        self.requests += 1;
        let order =
            Order { number: self.requests, to: voter.key, address: Address::from(endpoint), ask };
        out.push(Action::Ask(order));
    }

    pub(crate) fn voter_address(&self, id: BrokerId) -> Option<Address> {
        self.voters().voters().get(id)?.endpoints.first().map(Address::from)
    }

    /// A number below `bound`, another one each time.
    pub(crate) fn random(&mut self, bound: u64) -> u64 {
        // splitmix64: good enough to keep two voters apart.
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.random ^ (self.random >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % bound.max(1)
    }

    /// The epoch in which this node leads and may write, if so.
    #[must_use]
    pub fn active_epoch(&self) -> Option<LeaderEpoch> {
        let is_active = matches!(&self.role, Role::Leader(leader) if leader.is_active);
        is_active.then_some(self.state.epoch)
    }

    pub(crate) fn is_leading(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    /// Whether this node votes and stands for election: it is a voter, or its removal is not committed
    /// yet and nobody else may have all of the log (Raft's thesis, section 4.2.2).
    #[must_use]
    pub fn may_vote(&self) -> bool {
        self.config.is_controller && self.voters.any(self.config.replica)
    }

    /// Whether this node is the only voter: it leads always, and nobody else has to be asked.
    #[must_use]
    pub fn is_alone(&self) -> bool {
        self.config.is_controller && self.voters().voters().is_only(self.config.replica)
    }

    /// One past the last record.
    #[must_use]
    pub fn log_end(&self) -> Offset {
        self.log_end
    }

    /// Records below are committed; `None` if unknown.
    #[must_use]
    pub fn high_watermark(&self) -> Option<Offset> {
        self.high_watermark
    }

    /// Epoch, leader and vote, as last given to [`Action::PersistQuorumState`].
    #[must_use]
    pub fn quorum_state(&self) -> &QuorumState {
        &self.state
    }

    /// The voters and where they are written.
    #[must_use]
    pub fn voters(&self) -> &VoterSource {
        self.voters.current()
    }

    /// The voters that no change can take back any more.
    #[must_use]
    pub fn committed_voters(&self) -> &VoterSource {
        self.voters.settled()
    }

    pub(crate) fn voter_set(&self) -> &VoterSet {
        self.voters().voters()
    }

    /// The leader and its epoch, as answers to other nodes tell them.
    #[must_use]
    pub fn leader(&self) -> (Option<BrokerId>, LeaderEpoch) {
        let me = self.config.replica.id;
        let leader = if self.is_leading() {
            Some(me)
        } else {
            self.state.leader.filter(|leader| *leader != me)
        };
        (leader, self.state.epoch)
    }

    /// Where the leader is reached, with its epoch; this node itself if it leads.
    #[must_use]
    pub fn leader_address(&self) -> Option<(Address, LeaderEpoch)> {
        let address = if self.is_leading() {
            self.config.endpoints.first().map(Address::from)
        } else {
            self.link.leader_address()
        };
        address.map(|address| (address, self.state.epoch))
    }

    /// What DescribeQuorum answers at `now`.
    #[must_use]
    pub fn describe(&self, now: Now) -> Description {
        let unknown = |voter: &Voter| ReplicaDescription {
            key: voter.key,
            log_end: Offset::NONE,
            last_fetch: Timestamp::NONE,
            last_caught_up: Timestamp::NONE,
            endpoints: voter.endpoints.clone(),
        };
        let me = self.config.replica.id;
        let describe = |voter: &Voter| match &self.role {
            Role::Leader(_) if voter.key.id == me => ReplicaDescription {
                log_end: self.log_end,
                last_fetch: now.wall,
                last_caught_up: now.wall,
                ..unknown(voter)
            },
            Role::Leader(leader) => match leader.followers.get(&voter.key.id) {
                Some(progress) => ReplicaDescription {
                    endpoints: voter.endpoints.clone(),
                    ..progress.describe(voter.key)
                },
                None => unknown(voter),
            },
            _ => unknown(voter),
        };
        let leader = self.leader().0;
        let key = |id| {
            let voter = self.voter_set().get(id).map(|voter| voter.key);
            voter.unwrap_or(self.config.replica)
        };
        Description {
            leader: leader.filter(|_| self.is_leading()).map(key),
            epoch: self.state.epoch,
            high_watermark: self.high_watermark.unwrap_or(Offset::NONE),
            voters: self.voter_set().iter().map(describe).collect(),
            observers: if self.is_leading() { self.others(now) } else { Vec::new() },
        }
    }

    /// Who fetches and does not vote. A voter may have fetched before it was one.
    fn others(&self, now: Now) -> Vec<ReplicaDescription> {
        let mut others = self.observers.describe(now);
        others.retain(|other| !self.voter_set().contains(other.key));
        others
    }
}
