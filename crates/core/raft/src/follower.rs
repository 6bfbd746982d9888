//! The follower's side of log replication (KIP-595, KIP-630). Corresponds to Kafka's
//! `FollowerState` and the Fetch response handling of `KafkaRaftClient`.
//!
//! At most one fetch is in flight, and a voter fetches only when its log is flushed. A node
//! discovers the leader by fetching from any controller, whose response names the leader and its
//! address.

use std::time::Duration;

use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Monotonic, Now, Offset};

use crate::action::{Action, VoterSource};
use crate::membership::VoterHistory;
use crate::message::{Address, RaftRequest};
use crate::node::{Quorum, QuorumConfig, Role};
use crate::progress::{FetchValidation, SnapshotKey};
use crate::snapshots::SnapshotTrigger;
use crate::voters::{KRAFT_VERSIONS, Voter, VoterSet};

/// The minimum interval between the UpdateRaftVoter, AddRaftVoter or RemoveRaftVoter requests that
/// a controller sends about itself.
const UPDATE_INTERVAL: Duration = Duration::from_secs(3);

/// A Fetch request for the driver to send.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutboundFetch {
    /// The sequence number that matches the response to this request.
    pub number: u64,
    /// The address of the leader, or of another controller if the leader is unknown.
    pub to: Address,
    /// This node's current leader epoch.
    pub epoch: LeaderEpoch,
    /// The fetch offset: this node's log end offset.
    pub offset: Offset,
    /// The epoch of the last record in this node's log.
    pub last_epoch: LeaderEpoch,
    /// This node's high watermark; [`Offset::NONE`] if unknown.
    pub high_watermark: Offset,
}

/// A Fetch response, without its records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fetched {
    /// The response's top-level error if it has one; otherwise the error of the metadata partition.
    pub error: ErrorCode,
    /// The current leader, if the responder knows it.
    pub leader: Option<BrokerId>,
    /// The responder's current epoch.
    pub epoch: LeaderEpoch,
    /// The leader's address, if the response includes it.
    pub address: Option<Address>,
    /// The leader's high watermark; [`Offset::NONE`] if unknown.
    pub high_watermark: Offset,
    /// Whether the follower can append, must truncate, or needs a snapshot.
    pub place: FetchValidation,
}

/// The log operation that the driver must perform for a Fetch response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FetchAction {
    /// Leave the log unchanged: the response is stale or has an error.
    Ignore,
    /// Append the fetched records, if any, then call [`Quorum::followed`].
    Append,
    /// Truncate the log to the end of this diverging epoch, then call [`Quorum::truncated`].
    Truncate(LeaderEpoch, Offset),
    /// Download this snapshot from the leader, then call [`Quorum::snapshot_loaded`].
    Load(SnapshotKey),
}

/// The reason why a fetch failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FetchFailure {
    /// The connection was refused or closed, which suggests that the peer exited or restarted.
    Disconnected,
    /// Any other failure, such as a timeout or a local write error.
    Other,
}

/// The state of this node's fetches from the quorum leader.
#[derive(Debug, Default)]
pub(crate) struct FetchState {
    /// The round-robin index of the controller to fetch from while the leader is unknown.
    server: usize,
    leader: Option<(BrokerId, Option<Address>)>,
    /// The sequence number of the fetch that is in flight, or whose response is still being
    /// applied.
    in_flight: Option<u64>,
    /// The recipient of the last fetch.
    last_destination: Option<Address>,
    /// Whether the next fetch is waiting for an fsync. A fetch acknowledges all records below its
    /// fetch offset, so those records must be durable first.
    is_syncing: bool,
    next_at: Monotonic,
    /// The time of the last successful response from the current leader.
    last_response: Option<Monotonic>,
    /// The leader that this node stopped following after a disconnect, timeout or resignation.
    lost: Option<BrokerId>,
    /// When this controller last sent a request about its own entry in the voter set.
    updated: Option<Monotonic>,
    /// How long an observer avoids fetching from an unresponsive leader.
    avoid_for: Duration,
    /// The address of the unresponsive leader, and the time until which it is avoided.
    avoided: Option<(Address, Monotonic)>,
}

impl Quorum {
    /// Becomes a follower of `leader` in the current epoch. Without an `address`, uses the leader's
    /// endpoint from the voter set.
    pub(crate) fn become_follower(&mut self, leader: BrokerId, address: Option<Address>, now: Now) {
        let address = address.or_else(|| self.voter_address(leader));
        self.role = Role::Follower;
        self.state.leader = Some(leader);
        self.state.voted = None;
        self.fetch.follow(leader, address);
        self.reset_fetch_timer(now);
    }

    /// Configures an observer to avoid an unresponsive leader for one election timeout, and to
    /// fetch from the other voters meanwhile. Without this, a voter that has not noticed the
    /// failure would redirect the observer to the old leader. The observer would then wait another
    /// fetch timeout before it finds the new leader.
    pub fn avoid_silent_leaders(&mut self) {
        self.fetch.avoid_for = self.config.timing.election_timeout;
    }

    /// Returns the next fetch to send, unless one is in flight or the retry backoff has not
    /// elapsed.
    pub fn fetch_due(&mut self, now: Now) -> Option<OutboundFetch> {
        if now.monotonic < self.next_fetch() {
            return None;
        }
        let Some(to) = self.fetch.leader_address().or_else(|| self.any_controller(now)) else {
            // No controller address is known, so wait for a leader's BeginQuorumEpoch.
            self.fetch.back_off(now, self.config.timing.fetch_timeout);
            return None;
        };
        self.last_request += 1;
        self.fetch.in_flight = Some(self.last_request);
        self.fetch.last_destination = Some(to.clone());
        Some(OutboundFetch {
            number: self.last_request,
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
        let voters = voters.filter_map(|voter| self.address_in(&voter.endpoints));
        let local: Vec<_> = self.config.endpoints.iter().map(Address::from).collect();
        let all = self.config.servers.iter().cloned().chain(voters);
        let mut all: Vec<_> = all.filter(|address| !local.contains(address)).collect();
        all.sort();
        all.dedup();
        if all.len() > 1 {
            all.retain(|address| self.fetch.avoided(now) != Some(address));
        }
        all.get(self.fetch.server % all.len().max(1)).cloned()
    }

    /// Returns the time at which the next fetch is due; [`Monotonic::NEVER`] while fetching is
    /// blocked.
    pub(crate) fn next_fetch(&self) -> Monotonic {
        // A voter must flush before it fetches, because the fetch offset acknowledges all earlier
        // records. A controller that is an observer must flush too: the leader may already have
        // made it a voter without its knowledge.
        let is_synced = !self.config.is_controller || self.flushed >= self.log_end;
        // A sole voter normally has nobody to fetch from. The exception is a leader that has just
        // removed itself from the voter set, and needs this voter's fetch to commit the removal.
        let has_peer = !self.is_alone() || self.fetch.leader.is_some();
        let is_ready = self.fetch.in_flight.is_none() && is_synced && has_peer;
        match self.role {
            Role::Follower if is_ready => self.fetch.next_at,
            _ => Monotonic::NEVER,
        }
    }

    /// Resets the fetch timeout after a snapshot chunk has arrived. `number` identifies the fetch
    /// that started the snapshot download. Returns false if the download has been canceled.
    pub fn snapshot_progressed(&mut self, number: u64, now: Now) -> bool {
        let is_awaited = self.is_awaited(number);
        if is_awaited {
            self.fetch.last_response = Some(now.monotonic);
            self.reset_fetch_timer(now);
        }
        is_awaited
    }

    /// Whether fetch `number` is still the current fetch. Responses to other fetches are ignored.
    #[must_use]
    pub(crate) fn is_awaited(&self, number: u64) -> bool {
        self.fetch.in_flight == Some(number)
    }

    /// Reports that fetch `number` got no response, or that its response could not be applied.
    pub fn fetch_failed(&mut self, number: u64, failure: FetchFailure, now: Now) {
        if !self.is_awaited(number) {
            return;
        }
        let timing = self.config.timing;
        self.fetch.back_off(now, timing.retry_backoff);
        let last_response = self.fetch.last_response.unwrap_or(Monotonic(0));
        let is_disconnected = failure == FetchFailure::Disconnected && self.fetch.leader.is_some();
        if is_disconnected || now.monotonic.since(last_response) >= timing.fetch_timeout {
            let is_silent = !is_disconnected && !self.may_vote() && self.voter_set().len() > 1;
            if is_silent && let Some(address) = self.fetch.leader_address() {
                self.fetch.avoided = Some((address, now.monotonic.plus(self.fetch.avoid_for)));
            }
            self.fetch.lose_leader();
        }
        if is_disconnected && self.may_vote() {
            self.schedule_election(now);
        }
    }

    /// Handles a Fetch response. The caller executes the returned actions first, then the
    /// [`FetchAction`]. The next fetch waits until the caller reports that the [`FetchAction`] is
    /// complete, or calls [`Quorum::fetch_failed`].
    pub fn fetched(
        &mut self,
        number: u64,
        response: &Fetched,
        now: Now,
    ) -> (Vec<Action>, FetchAction) {
        let mut out = Vec::new();
        if !self.is_awaited(number) {
            return (out, FetchAction::Ignore);
        }
        let before = self.state.clone();
        let follow = self.handle_fetch_response(number, response, now, &mut out);
        self.persist_change(&before, &mut out);
        (out, follow)
    }

    fn handle_fetch_response(
        &mut self,
        number: u64,
        response: &Fetched,
        now: Now,
        out: &mut Vec<Action>,
    ) -> FetchAction {
        if response.epoch < self.state.epoch {
            self.announce_epoch(response.leader.zip(response.address.clone()), out);
            // The responder has a stale epoch, so try another controller.
            self.fetch.back_off(now, self.config.timing.retry_backoff);
            self.fetch.try_next_controller();
            return FetchAction::Ignore;
        }
        let known = (self.fetch.leader_address(), self.state.epoch);
        self.maybe_transition(response, now, out);
        // A transition cancels the fetch in flight, but this response must still be applied.
        self.fetch.in_flight = Some(number);
        if response.error != ErrorCode::None {
            let names_leader = matches!(
                response.error,
                ErrorCode::FencedLeaderEpoch | ErrorCode::NotLeaderOrFollower
            );
            self.fetch.back_off(now, self.config.timing.retry_backoff);
            // Unless the error redirects to a new leader, try another controller: the responder may
            // have resigned without knowing its successor.
            let leader = self.fetch.leader_address();
            let has_changed = leader.is_some() && (leader, self.state.epoch) != known;
            if !(names_leader && has_changed) {
                self.fetch.try_next_controller();
            }
            return FetchAction::Ignore;
        }
        self.fetch.last_response = Some(now.monotonic);
        self.fetch.lost = None;
        self.lost_elections = 0;
        if response.high_watermark >= Offset::ZERO {
            self.pace = <_>::default();
        }
        self.reset_fetch_timer(now);
        self.maybe_update_voter_entry(now, out);
        match response.place {
            FetchValidation::Here => FetchAction::Append,
            FetchValidation::Diverging(epoch, end) => FetchAction::Truncate(epoch, end),
            FetchValidation::Snapshot(snapshot) => FetchAction::Load(snapshot),
        }
    }

    /// Adopts the epoch and the leader from a Fetch response, if they are new.
    fn maybe_transition(&mut self, response: &Fetched, now: Now, out: &mut Vec<Action>) {
        // An observer does not adopt an epoch that has no leader yet. The candidate could die
        // before any other voter learns of that epoch. The observer would then ignore the real
        // leader's lower epoch forever, because an observer cannot start an election.
        let is_election = response.leader.is_none() && response.error != ErrorCode::None;
        if response.epoch > self.state.epoch && (self.may_vote() || !is_election) {
            self.become_unattached(response.epoch, now, out);
        }
        let Some(leader) = response.leader.filter(|leader| *leader != self.config.replica.id)
        else {
            return;
        };
        let is_redirect = response.error != ErrorCode::None;
        let awaits_election = self.may_stand() || self.fetch.avoided(now).is_some();
        if is_redirect && awaits_election && self.fetch.lost == Some(leader) {
            // Ignore a redirect to the leader that this node has just lost, because the responder
            // may not have noticed the failure yet. If that leader is alive, the other voters will
            // name it when they reject this node's pre-vote.
            return;
        }
        let is_fetch_target = self.fetch.leader.as_ref().is_some_and(|(id, at)| {
            *id == leader && (response.address.is_none() || *at == response.address)
        });
        // Even if this node already fetches from `leader`, it may have begun to do so in an earlier
        // epoch. So also check that the quorum state records `leader` for this epoch.
        if !is_fetch_target || self.state.leader != Some(leader) {
            let was_known_leader = self.state.leader == Some(leader);
            let deadline = self.election_deadline;
            self.become_follower(leader, response.address.clone(), now);
            if is_redirect && was_known_leader {
                // A redirect does not prove that the leader is alive, so keep the election
                // deadline.
                self.election_deadline = deadline;
            }
        }
        if !is_redirect && self.fetch.leader_address().is_none() {
            // The voter set has no address for a leader that has removed itself. Use the address
            // that this fetch was sent to, because only the leader responds without an error.
            self.fetch.leader = Some((leader, self.fetch.last_destination.clone()));
        }
    }

    /// Sends UpdateRaftVoter if the voter set has outdated endpoints for this controller. With
    /// auto-join, a controller that is not a voter sends AddRaftVoter instead. If the voter set
    /// still lists its old directory id, it sends RemoveRaftVoter first.
    fn maybe_update_voter_entry(&mut self, now: Now, out: &mut Vec<Action>) {
        let recently = |at: Monotonic| now.monotonic.since(at) < UPDATE_INTERVAL;
        if self.fetch.updated.is_some_and(recently) {
            return;
        }
        let Some(voter_entry_request) = self.voter_entry_request() else { return };
        let leader = self.state.leader.and_then(|leader| self.voter_set().get(leader)).cloned();
        if let Some(leader) = leader {
            self.fetch.updated = Some(now.monotonic);
            self.send(&leader, voter_entry_request, out);
        }
    }

    fn voter_entry_request(&self) -> Option<RaftRequest> {
        if self.may_vote() {
            return self
                .updated_local_voter()
                .map(|updated| RaftRequest::Update(self.state.epoch, updated));
        }
        let QuorumConfig { replica, is_controller, auto_join, ref endpoints, .. } = self.config;
        if !(is_controller && auto_join) || matches!(self.voters(), VoterSource::Static(_)) {
            return None;
        }
        Some(match self.voter_set().get(replica.id) {
            Some(before) => RaftRequest::Remove(before.key),
            None => RaftRequest::Add(Voter {
                key: replica,
                endpoints: endpoints.clone(),
                kraft_versions: KRAFT_VERSIONS,
            }),
        })
    }

    /// Reports that the fetched records were appended and the log now ends at `end`. Advances the
    /// local high watermark towards the leader's `high_watermark`, and returns the resulting
    /// actions.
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
            self.forget_regained_position();
        }
        if self.config.is_controller && self.flushed < self.log_end {
            // The next fetch acknowledges these records, so they must be durable first.
            self.fetch.is_syncing = true;
            out.push(Action::Flush { through: self.log_end });
        } else {
            self.fetch.complete();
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

    /// Unblocks the next fetch once an fsync covers the whole log.
    pub(crate) fn synced(&mut self, now: Now) {
        if self.fetch.is_syncing && self.flushed >= self.log_end {
            self.fetch.is_syncing = false;
            self.fetch.complete();
            self.reset_fetch_timer(now);
        }
    }

    /// Reports that the driver truncated the log to `end`.
    pub fn truncated(&mut self, end: Offset, last_epoch: LeaderEpoch) {
        self.log_end = end;
        self.last_epoch = last_epoch;
        self.flushed = self.flushed.min(end);
        self.voters.truncated(end);
        self.fetch.complete();
    }

    /// Reports that the driver replaced the log with the leader's snapshot. `voters` is the
    /// snapshot's voter set, if it has one.
    pub fn snapshot_loaded(&mut self, at: SnapshotKey, voters: Option<VoterSet>, now: Now) {
        self.log_end = at.end;
        self.last_epoch = at.epoch;
        self.forget_regained_position();
        self.flushed = at.end;
        self.high_watermark = Some(at.end);
        self.last_commit = now.wall;
        self.snapshot = SnapshotTrigger { end: at.end, ..SnapshotTrigger::default() };
        if let Some(voters) = voters {
            self.voters = VoterHistory::new(VoterSource::Log(voters), None);
        }
        self.fetch.complete();
    }

    /// Applies the VotersRecord at `offset` of a follower's log. The voter set takes effect before
    /// it is committed.
    pub fn replace_voters(&mut self, offset: Offset, voters: VoterSet) {
        self.voters.replace(offset, VoterSource::Log(voters));
    }
}

impl FetchState {
    pub(crate) fn follow(&mut self, leader: BrokerId, address: Option<Address>) {
        let is_same = self.leader.as_ref().is_some_and(|(id, _)| *id == leader);
        self.leader = Some((leader, address));
        if is_same && self.in_flight.is_some() && self.last_response.is_some() {
            // A repeated BeginQuorumEpoch must not cancel a fetch or a snapshot download.
            return;
        }
        self.last_response = None;
        self.lost = None;
        self.in_flight = None;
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

    pub(crate) fn has_live_leader(&self, now: Now, within: Duration) -> bool {
        self.leader.is_some()
            && self.last_response.is_some_and(|at| now.monotonic.since(at) < within)
    }

    /// Marks the leader as lost, so that the next fetch goes to another controller to discover the
    /// successor.
    pub(crate) fn lose_leader(&mut self) {
        if let Some((leader, _)) = self.leader.take() {
            self.lost = Some(leader);
        }
        self.last_response = None;
        self.server = self.server.wrapping_add(1);
    }

    pub(crate) fn forget_leader(&mut self) {
        self.leader = None;
        self.lost = None;
        self.last_response = None;
        self.stop();
    }

    /// Cancels the fetch in flight, so that its response is ignored.
    pub(crate) fn stop(&mut self) {
        self.in_flight = None;
        self.is_syncing = false;
    }

    fn back_off(&mut self, now: Now, wait: Duration) {
        self.in_flight = None;
        self.is_syncing = false;
        self.next_at = now.monotonic.plus(wait);
    }

    /// Clears the leader and directs the next fetch to the next controller in round-robin order.
    fn try_next_controller(&mut self) {
        self.leader = None;
        self.server = self.server.wrapping_add(1);
    }

    fn complete(&mut self) {
        self.in_flight = None;
        self.next_at = Monotonic(0);
    }
}
