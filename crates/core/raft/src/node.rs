//! The Raft state of one node, and the dispatch of its inputs. Corresponds to Kafka's
//! `KafkaRaftClient` and `QuorumState`.
//!
//! If an input changes the epoch, leader or vote, the first returned action persists that change.

use std::time::Duration;

use ottla_protocol::ids::{BrokerId, LeaderEpoch, Monotonic, Now, Offset, Timestamp};

use crate::action::{Action, Ids, Input, RaftError, ResignReason, Start, VoterSource};
use crate::disk::ElectionPace;
use crate::election::Candidate;
use crate::follower::FetchState;
use crate::leader::{Leader, Unflushed};
use crate::lost_records::LogPosition;
use crate::membership::VoterHistory;
use crate::message::{Address, OutboundRequest, RaftRequest};
use crate::progress::Observers;
use crate::quorum_state::QuorumState;
use crate::snapshots::SnapshotTrigger;
use crate::voters::{Endpoint, ReplicaKey, Voter, VoterSet};

/// The quorum settings of a node, which are fixed while it runs.
#[derive(Debug, Clone)]
pub struct QuorumConfig {
    /// This node's id and the id of its metadata directory.
    pub replica: ReplicaKey,
    /// Whether this node has the controller role. A node without it is always an observer.
    pub is_controller: bool,
    /// `controller.quorum.auto.join.enable`: whether an observing controller adds itself to the
    /// voter set.
    pub auto_join: bool,
    /// This node's advertised controller endpoints. Unless empty, they replace outdated endpoints
    /// in a dynamic voter set.
    pub endpoints: Vec<Endpoint>,
    /// The bootstrap servers, which are used along with the voters to discover the leader.
    pub servers: Vec<Address>,
    /// The election and fetch timeouts.
    pub timing: Timing,
    /// `metadata.log.max.record.bytes.between.snapshots`: the log growth that triggers a snapshot.
    pub snapshot_bytes: u64,
    /// `metadata.log.max.snapshot.interval.ms`; zero disables time-based snapshots.
    pub snapshot_interval: Duration,
    /// The limit on appended but unflushed bytes, beyond which appends are rejected.
    pub unflushed_bytes_max: u64,
    /// The seed for election jitter. Must differ between nodes and between restarts.
    pub seed: u64,
}

/// The timeouts and backoffs among the `controller.quorum.*` settings.
#[derive(Debug, Clone, Copy)]
pub struct Timing {
    /// `election.timeout.ms`: how long a candidate waits for votes.
    pub election_timeout: Duration,
    /// `election.backoff.max.ms`: the maximum random backoff after a lost election.
    pub election_backoff_max: Duration,
    /// `fetch.timeout.ms`: how long a voter goes without a successful fetch before it starts an
    /// election. A leader resigns after 1.5 times as long without fetches from a majority.
    pub fetch_timeout: Duration,
    /// `retry.backoff.ms`: how long to wait after a fetch that failed.
    pub retry_backoff: Duration,
}

/// The Raft state machine of one voter or observer.
#[derive(Debug)]
pub struct Quorum {
    pub(crate) config: QuorumConfig,
    /// The name of the listener on which this node connects to controllers.
    listener: String,
    pub(crate) voters: VoterHistory,
    pub(crate) state: QuorumState,
    pub(crate) role: Role,
    /// The time at which a follower or candidate starts its next election.
    pub(crate) election_deadline: Monotonic,
    /// The earliest time at which this node may start an election after a failed or hung disk
    /// write, or after it has lost its majority.
    pub(crate) no_election_before: Monotonic,
    /// The number of consecutive elections that this node has lost.
    pub(crate) lost_elections: u32,
    pub(crate) pace: ElectionPace,
    pub(crate) log_end: Offset,
    pub(crate) last_epoch: LeaderEpoch,
    /// See [`Quorum::lost_position`]. It is above the log's position.
    pub(crate) lost_position: Option<LogPosition>,
    /// The offset below which the local log is durable.
    pub(crate) flushed: Offset,
    /// The offset below which records are known to be committed. It is `None` after startup, until
    /// the node learns of a commit.
    pub(crate) high_watermark: Option<Offset>,
    pub(crate) unflushed: Unflushed,
    pub(crate) snapshot: SnapshotTrigger,
    pub(crate) last_commit: Timestamp,
    /// The time until which a voter with an empty log withholds its vote.
    pub(crate) abstains_until: Option<Monotonic>,
    /// The time until which a candidate with an empty log needs the pre-vote of every voter.
    pub(crate) unanimous_until: Option<Monotonic>,
    pub(crate) fetch: FetchState,
    pub(crate) observers: Observers,
    /// The sequence number of the most recent outbound request or fetch.
    pub(crate) last_request: u64,
    random: u64,
}

/// A node's role in the current epoch.
#[derive(Debug)]
pub(crate) enum Role {
    New,
    /// Fetches from the leader or tries to discover it. Covers Kafka's Follower and Unattached
    /// states.
    Follower,
    /// Collects pre-votes or votes. Covers Kafka's Prospective and Candidate states.
    Candidate(Candidate),
    Leader(Leader),
    /// Neither votes nor fetches, after a shutdown or a permanent log failure.
    Stopped,
}

/// The state of the metadata partition, as reported by DescribeQuorum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Description {
    /// This node's key if it is the leader; `None` on any other node.
    pub leader: Option<ReplicaKey>,
    /// The current epoch.
    pub epoch: LeaderEpoch,
    /// The high watermark; [`Offset::NONE`] if unknown.
    pub high_watermark: Offset,
    /// The replication state of each voter.
    pub voters: Vec<ReplicaDescription>,
    /// The non-voters that fetched recently; empty unless this node is the leader.
    pub observers: Vec<ReplicaDescription>,
}

/// The replication state of one voter or observer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaDescription {
    /// The replica's node id and directory id.
    pub key: ReplicaKey,
    /// The replica's log end offset; [`Offset::NONE`] if unknown.
    pub log_end: Offset,
    /// The time of the replica's last fetch; [`Timestamp::NONE`] if unknown. Only the leader knows
    /// it.
    pub last_fetch: Timestamp,
    /// The last time at which the replica had reached the leader's log end offset.
    pub last_caught_up: Timestamp,
    /// The endpoints of a voter; empty for an observer.
    pub endpoints: Vec<Endpoint>,
}

impl Quorum {
    /// Creates the state machine from the recovered state. It stays idle until [`Input::Start`].
    ///
    /// # Errors
    /// [`RaftError::NotVoter`] or [`RaftError::EpochBehindLog`].
    pub fn new(config: QuorumConfig, start: Start) -> Result<Self, RaftError> {
        let mut state = start.quorum_state;
        if config.is_controller {
            let voters = start.voters.voters();
            let is_static = matches!(start.voters, VoterSource::Static(_));
            if is_static && !voters.contains(config.replica) {
                let ids = voters.iter().map(|voter| voter.key.id).collect();
                return Err(RaftError::NotVoter { node: config.replica.id, voters: Ids(ids) });
            }
            if state.epoch < start.last_epoch {
                let (state, log) = (state.epoch, start.last_epoch);
                return Err(RaftError::EpochBehindLog { state, log });
            }
        } else {
            // A broker-only node never votes, so it keeps only the epoch and discovers the leader
            // again.
            let epoch = state.epoch.max(start.last_epoch);
            state = QuorumState { epoch, leader: None, voted: None };
        }
        let position = LogPosition { epoch: start.last_epoch, end: start.log_end };
        Ok(Self {
            random: config.seed,
            listener: String::new(),
            config,
            voters: VoterHistory::new(start.voters, start.before),
            state,
            role: Role::New,
            election_deadline: Monotonic::NEVER,
            no_election_before: Monotonic(0),
            lost_elections: 0,
            pace: ElectionPace::default(),
            log_end: start.log_end,
            last_epoch: start.last_epoch,
            lost_position: start.lost_position.filter(|lost| *lost > position),
            flushed: start.log_end,
            high_watermark: None,
            unflushed: Unflushed::default(),
            snapshot: SnapshotTrigger::default(),
            last_commit: Timestamp::NONE,
            abstains_until: None,
            unanimous_until: None,
            fetch: FetchState::default(),
            observers: Observers::default(),
            last_request: 0,
        })
    }

    /// Applies one input and returns the actions that the driver must execute, in order.
    ///
    /// # Errors
    /// The input is invalid in the current state, which remains unchanged.
    pub fn step(&mut self, input: Input, now: Now) -> Result<Vec<Action>, RaftError> {
        let before = self.state.clone();
        let mut out = Vec::new();
        match input {
            Input::Start => self.start(now)?,
            Input::Append(append) => self.append(append, now, &mut out)?,
            Input::Flushed { end } => self.flush_done(end, now, &mut out)?,
            Input::LogFailed => self.stop(ResignReason::LogFailed, &mut out),
            Input::SnapshotTaken { end, epoch } => {
                self.snapshot_taken(end, epoch, now, &mut out)?;
            }
            Input::SnapshotFailed => self.snapshot_failed(now),
            Input::Written => self.written(now, &mut out),
            Input::NotWritten => self.not_written(now),
            Input::Vote(request) => {
                let response = self.handle_vote(&request, now, &mut out);
                out.push(Action::Vote(response));
            }
            Input::Claim(request) => {
                let checked = self.handle_begin_epoch(&request, now, &mut out);
                out.push(Action::Checked(checked));
            }
            Input::EndOfEpoch(end) => {
                let checked = self.handle_end_epoch(&end, now);
                out.push(Action::Checked(checked));
            }
            Input::Answered(response) => self.handle_response(response, now, &mut out),
            Input::Tick => self.tick(now, &mut out),
            Input::Shutdown => self.stop(ResignReason::Shutdown, &mut out),
        }
        self.persist_change(&before, &mut out);
        Ok(out)
    }

    /// Inserts a write of `quorum-state` at the front of `out` if the epoch, leader or vote has
    /// changed. The change must be durable before any other action runs.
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
            // A restarted leader must neither resume its epoch nor vote for another candidate in
            // it.
            self.state = QuorumState { leader: None, voted: Some(me), ..self.state.clone() };
        }
        if self.is_alone() {
            // A sole voter always starts a new epoch after a restart, because a crash may have lost
            // unflushed records of the previous epoch.
            self.become_candidate(now, &mut Vec::new());
            return Ok(());
        }
        if let Some(leader) = self.state.leader {
            self.fetch.follow(leader, self.voter_address(leader));
        }
        self.schedule_election(now);
        Ok(())
    }

    fn tick(&mut self, now: Now, out: &mut Vec<Action>) {
        self.snapshot_if_due(now, out);
        match self.role {
            Role::Leader(_) => self.check_quorum(now, out),
            Role::Follower | Role::Candidate(_) if now.monotonic >= self.election_deadline => {
                self.on_election_timeout(now, out);
            }
            _ => {}
        }
    }

    /// Returns the time at which the next [`Input::Tick`] or [`Quorum::fetch_due`] call is due;
    /// [`Monotonic::NEVER`] if no timer is running.
    #[must_use]
    pub fn next_deadline(&self) -> Monotonic {
        let election = match &self.role {
            Role::Follower | Role::Candidate(_) if self.may_stand() => self.election_deadline,
            Role::Leader(leader) if !self.is_alone() => leader.next_quorum_check,
            _ => Monotonic::NEVER,
        };
        self.next_snapshot().min(self.next_fetch()).min(election)
    }

    /// Stops voting and fetching permanently. A leader first resigns and sends EndQuorumEpoch.
    fn stop(&mut self, reason: ResignReason, out: &mut Vec<Action>) {
        let successors = self.successors();
        if self.step_down(reason, out) {
            let epoch = self.state.epoch;
            self.send_to_voters(out, |_, _| RaftRequest::End(epoch, successors.clone()));
        }
        self.role = Role::Stopped;
        self.fetch.stop();
        self.election_deadline = Monotonic::NEVER;
    }

    /// Changes the role to follower. Returns whether this node was the leader.
    pub(crate) fn step_down(&mut self, reason: ResignReason, out: &mut Vec<Action>) -> bool {
        let was_leading = self.is_leading();
        self.role = Role::Follower;
        if was_leading {
            self.unflushed = Unflushed::default();
            out.push(Action::Resigned { epoch: self.state.epoch, reason });
        }
        was_leading
    }

    /// Sends the request that `build` returns to each of the other voters.
    pub(crate) fn send_to_voters(
        &mut self,
        out: &mut Vec<Action>,
        build: impl Fn(&Self, &Voter) -> RaftRequest,
    ) {
        let me = self.config.replica.id;
        let others = self.voters().voters().iter().filter(|voter| voter.key.id != me);
        let others: Vec<_> = others.cloned().collect();
        for voter in others {
            let request = build(self, &voter);
            self.send(&voter, request, out);
        }
    }

    pub(crate) fn send(&mut self, voter: &Voter, request: RaftRequest, out: &mut Vec<Action>) {
        let Some(address) = self.address_in(&voter.endpoints) else { return };
        self.last_request += 1;
        let outbound =
            OutboundRequest { number: self.last_request, to: voter.key, address, ask: request };
        out.push(Action::Ask(outbound));
    }

    pub(crate) fn voter_address(&self, id: BrokerId) -> Option<Address> {
        self.address_in(&self.voter_set().get(id)?.endpoints)
    }

    /// Sets the listener on which this node connects to controllers: the first name in
    /// `controller.listener.names`.
    pub fn set_listener(&mut self, name: String) {
        self.listener = name;
    }

    /// Returns the address of the endpoint that matches this node's controller listener name, or of
    /// the first endpoint if none matches. The name must be matched because Kafka stores a voter's
    /// endpoints in arbitrary order.
    pub(crate) fn address_in(&self, endpoints: &[Endpoint]) -> Option<Address> {
        let named = endpoints.iter().find(|endpoint| endpoint.listener == self.listener);
        named.or(endpoints.first()).map(Address::from)
    }

    /// Returns the next pseudo-random number below `bound`.
    pub(crate) fn random(&mut self, bound: u64) -> u64 {
        // Use the SplitMix64 generator, which is random enough for election jitter.
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.random ^ (self.random >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % bound.max(1)
    }

    /// Returns the current epoch if this node is the leader and may append the controller's
    /// records.
    #[must_use]
    pub fn active_epoch(&self) -> Option<LeaderEpoch> {
        let is_active = matches!(&self.role, Role::Leader(leader) if leader.is_active);
        is_active.then_some(self.state.epoch)
    }

    pub(crate) fn is_leading(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    /// Whether this node acts as a voter. A removed voter keeps acting as a voter until its removal
    /// is committed, because it may be the only node with the complete log (Raft dissertation,
    /// section 4.2.2).
    #[must_use]
    pub fn may_vote(&self) -> bool {
        self.config.is_controller && self.voters.any(self.config.replica)
    }

    /// Whether this node is the only voter, and can therefore elect itself and commit on its own. A node that has
    /// lost records is not: they may have added voters.
    #[must_use]
    pub fn is_alone(&self) -> bool {
        self.may_stand() && self.voters().voters().is_only(self.config.replica)
    }

    /// Returns the log end offset: the offset after the last record.
    #[must_use]
    pub fn log_end(&self) -> Offset {
        self.log_end
    }

    /// Returns the offset below which records are known to be committed; `None` if unknown.
    #[must_use]
    pub fn high_watermark(&self) -> Option<Offset> {
        self.high_watermark
    }

    /// Returns the high watermark for a Fetch response. A new leader returns `None` until it has
    /// committed a record in its own epoch. Before that, its high watermark may be lower than the
    /// one that a follower got from the previous leader. A Kafka follower exits if the high
    /// watermark decreases.
    #[must_use]
    pub fn reported_high_watermark(&self) -> Option<Offset> {
        let is_new_leader = self.is_leading() && self.active_epoch().is_none();
        if is_new_leader { None } else { self.high_watermark }
    }

    /// Returns the epoch, leader and vote that were last passed to [`Action::PersistQuorumState`].
    #[must_use]
    pub fn quorum_state(&self) -> &QuorumState {
        &self.state
    }

    /// Returns the latest voter set, which may be uncommitted, and its source.
    #[must_use]
    pub fn voters(&self) -> &VoterSource {
        self.voters.current()
    }

    /// Returns the latest committed voter set.
    #[must_use]
    pub fn committed_voters(&self) -> &VoterSource {
        self.voters.last_committed()
    }

    pub(crate) fn voter_set(&self) -> &VoterSet {
        self.voters().voters()
    }

    /// Returns the leader and epoch to report in responses. A resigned leader reports no leader.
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

    /// Returns the address and epoch of the leader, which may be this node.
    #[must_use]
    pub fn leader_address(&self) -> Option<(Address, LeaderEpoch)> {
        let address = if self.is_leading() {
            self.address_in(&self.config.endpoints)
        } else {
            self.fetch.leader_address()
        };
        address.map(|address| (address, self.state.epoch))
    }

    /// Returns the state of the quorum for a DescribeQuorum response.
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
            leader: if self.is_leading() { leader.map(key) } else { None },
            epoch: self.state.epoch,
            high_watermark: self.high_watermark.unwrap_or(Offset::NONE),
            voters: self.voter_set().iter().map(describe).collect(),
            observers: if self.is_leading() { self.describe_observers(now) } else { Vec::new() },
        }
    }

    /// Describes the recent observers, except those that have since become voters.
    fn describe_observers(&self, now: Now) -> Vec<ReplicaDescription> {
        let mut others = self.observers.describe(now);
        others.retain(|other| !self.voter_set().contains(other.key));
        others
    }
}
