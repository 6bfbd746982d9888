//! Leader election (KIP-595, KIP-853, KIP-996). Corresponds to Kafka's `ProspectiveState`,
//! `CandidateState` and the Vote, BeginQuorumEpoch and EndQuorumEpoch handlers of
//! `KafkaRaftClient`.
//!
//! A voter increments its epoch only after a majority has granted its pre-vote. It votes for at
//! most one candidate per epoch, whose log must be at least as up to date as its own.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_protocol::Uuid;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Now};

use crate::action::{Action, ResignReason};
use crate::lost_records::LogPosition;
use crate::message::{
    Address, BeginEpochRequest, EndEpochRequest, OutboundRequest, RaftRequest, RaftResponse,
    Rejection, RequestOutcome, VoteRequest, VoteResult,
};
use crate::node::{Quorum, Role};
use crate::quorum_state::QuorumState;
use crate::voters::ReplicaKey;

/// The highest epoch accepted in an election message. Epochs are 32-bit and never decrease, so a
/// request with `i32::MAX` would otherwise prevent all future elections.
pub(crate) const EPOCH_MAX: LeaderEpoch = LeaderEpoch(i32::MAX / 2);

/// A voter that loses its leader starts an election after `ELECTION_DELAY`, plus `ELECTION_STAGGER`
/// for each voter with a lower id. The different delays avoid split votes.
const ELECTION_DELAY: Duration = Duration::from_millis(20);
const ELECTION_STAGGER: Duration = Duration::from_millis(60);
/// The most voters with a lower id that add to that delay.
const RANK_MAX: u32 = 8;
/// The limit on the count of lost elections, with which the backoff grows.
const LOST_ELECTIONS_MAX: u32 = 1000;

/// How long a voter with an empty log withholds its vote, in case its disk was wiped. The delay
/// gives the other voters several election rounds to choose a leader without it.
const EMPTY_LOG_VOTE_DELAY: Duration = Duration::from_secs(5);

/// How long a candidate with an empty log requires a pre-vote from every voter, before it accepts a
/// majority.
const BOOTSTRAP_WAIT: Duration = Duration::from_secs(3);

/// The vote tally of this node's current election round, like Kafka's `EpochElection`.
#[derive(Debug, Default)]
pub(crate) struct Candidate {
    /// Whether this round is a pre-vote (Kafka's Prospective state).
    is_pre_vote: bool,
    /// The sequence number of the last request sent before this election round. Responses to that
    /// request and to earlier ones are not counted as votes.
    last_stale_request: u64,
    /// The voters that granted their vote in this round.
    pub(crate) granted: BTreeSet<BrokerId>,
    rejected: BTreeSet<BrokerId>,
    /// Whether a majority granted its vote. The node becomes the leader once the LeaderChange batch
    /// is appended.
    pub(crate) is_elected: bool,
}

impl Quorum {
    /// Returns the number of consecutive elections that this node has lost.
    #[must_use]
    pub const fn defeats(&self) -> u32 {
        self.lost_elections
    }

    /// Starts the next election. After a pre-vote that a voter rejected and that then timed out, the node first
    /// fetches again: a leader with a hung disk serves fetches, but responds to no Vote request.
    pub(crate) fn on_election_timeout(&mut self, now: Now, out: &mut Vec<Action>) {
        if let (Role::Candidate(candidate), Some(leader)) = (&self.role, self.state.leader)
            && candidate.rejected.iter().any(|voter| *voter != leader)
        {
            tracing::debug!("fetching from leader {leader} again after a rejected pre-vote");
            return self.back_off(now);
        }
        self.become_prospective(now, out);
    }

    /// Starts an election with a pre-vote round. A sole voter skips the pre-vote.
    pub(crate) fn become_prospective(&mut self, now: Now, out: &mut Vec<Action>) {
        if !self.may_stand() {
            return;
        }
        if self.is_alone() {
            return self.become_candidate(now, out);
        }
        if now.monotonic < self.no_election_before {
            self.election_deadline = self.no_election_before;
            return;
        }
        if matches!(self.role, Role::Candidate(_)) {
            // This node is still a candidate, so its previous election timed out. Count it as lost.
            self.lost_elections = self.lost_elections.saturating_add(1).min(LOST_ELECTIONS_MAX);
        }
        if self.log_end.0 == 0 {
            self.unanimous_until.get_or_insert(now.monotonic.plus(BOOTSTRAP_WAIT));
        }
        let is_pre_vote = true;
        self.begin_candidacy(is_pre_vote, now);
        self.request_votes(is_pre_vote, out);
    }

    /// Increments the epoch, votes for this node and sends Vote requests to the other voters.
    pub(crate) fn become_candidate(&mut self, now: Now, out: &mut Vec<Action>) {
        let me = self.config.replica;
        let epoch = LeaderEpoch(self.state.epoch.0.saturating_add(1));
        self.state = QuorumState { epoch, leader: None, voted: Some(me) };
        self.pace.epochs = self.pace.epochs.saturating_add(1);
        let is_pre_vote = false;
        self.begin_candidacy(is_pre_vote, now);
        if !self.is_alone() {
            self.request_votes(is_pre_vote, out);
        }
    }

    fn begin_candidacy(&mut self, is_pre_vote: bool, now: Now) {
        let me = self.config.replica.id;
        let local = self.voter_set().get(me).map(|voter| voter.key.id);
        let is_elected = !is_pre_vote && self.is_alone();
        self.fetch.stop();
        self.role = Role::Candidate(Candidate {
            is_pre_vote,
            last_stale_request: self.last_request,
            granted: local.into_iter().collect(),
            rejected: BTreeSet::new(),
            is_elected,
        });
        self.reset_election_timer(now);
    }

    fn request_votes(&mut self, pre_vote: bool, out: &mut Vec<Action>) {
        self.send_to_voters(out, |this, voter| this.vote_request(pre_vote, voter.key));
    }

    fn vote_request(&self, pre_vote: bool, voter: ReplicaKey) -> RaftRequest {
        RaftRequest::Vote(VoteRequest {
            candidate: self.config.replica,
            epoch: self.state.epoch,
            last_epoch: self.last_epoch,
            log_end: self.log_end,
            pre_vote,
            voter: Some(voter),
        })
    }

    /// Sends a Vote request to a leader of a lower epoch that is missing from this node's outdated voter set.
    /// This node cannot fetch the new set until the quorum has moved past its epoch.
    pub(crate) fn announce_epoch(
        &mut self,
        leader: Option<(BrokerId, Address)>,
        out: &mut Vec<Action>,
    ) {
        if self.may_vote()
            && !self.is_leading()
            && let Some((id, address)) = leader
            // A stale node may name this one. Granting its own request would postpone its election forever.
            && id != self.config.replica.id
            && self.voter_set().get(id).is_none()
        {
            // Kafka 3.9 ignores pre-votes, so the epoch's candidate sends its real request. That
            // request is invalid once the node has led the epoch.
            let pre_vote = self.state.voted != Some(self.config.replica)
                || self.last_epoch >= self.state.epoch;
            let to = ReplicaKey { id, directory_id: Uuid::ZERO };
            self.last_request += 1;
            let number = self.last_request;
            let ask = self.vote_request(pre_vote, to);
            out.push(Action::Ask(OutboundRequest { number, to, address, ask }));
        }
    }

    /// Returns a random duration below `max`.
    pub(crate) fn jitter(&mut self, max: Duration) -> Duration {
        let micros = u64::try_from(max.as_micros()).unwrap_or(u64::MAX);
        Duration::from_micros(self.random(micros))
    }

    /// Schedules an election shortly, because no live leader is known. The delay grows with the
    /// voter's rank by id, to avoid split votes.
    pub(crate) fn schedule_election(&mut self, now: Now) {
        let me = self.config.replica.id;
        let leader = self.state.leader;
        let others = self.voter_set().iter().map(|voter| voter.key.id);
        let before = others.filter(|id| *id < me && Some(*id) != leader).count();
        let rank = u32::try_from(before).unwrap_or(u32::MAX).min(RANK_MAX);
        let mut wait = ELECTION_DELAY + ELECTION_STAGGER * rank;
        wait += self.jitter(ELECTION_DELAY);
        if self.lost_elections > 0 {
            // Back off further after each lost election: the other voters may still be starting.
            let longest = self.config.timing.election_backoff_max;
            wait += self.jitter((ELECTION_STAGGER * self.lost_elections).min(longest));
        }
        self.election_deadline = self.election_deadline.min(now.monotonic.plus(wait));
    }

    /// Abandons the current election and schedules the next one after a backoff.
    pub(crate) fn back_off(&mut self, now: Now) {
        self.role = Role::Follower;
        self.lost_elections = self.lost_elections.saturating_add(1).min(LOST_ELECTIONS_MAX);
        self.election_deadline = now.monotonic.plus(self.config.timing.fetch_timeout);
        self.schedule_election(now);
    }

    /// Handles the response to a request to another voter, or the failure of that request.
    pub(crate) fn handle_response(
        &mut self,
        outcome: RequestOutcome,
        now: Now,
        out: &mut Vec<Action>,
    ) {
        if matches!(self.role, Role::Stopped) {
            return;
        }
        let RequestOutcome { number, from, said: response } = outcome;
        let Some(response) = response else {
            return self.record_vote(number, from, false, now, out);
        };
        // A voter that denies its vote and has an epoch above 0 may have records that this node
        // lacks. A voter that is still in epoch 0 has an empty log.
        if !response.granted && response.epoch.0 > 0 {
            self.require_unanimous_pre_vote(now);
        }
        if response.epoch > self.state.epoch && response.epoch <= EPOCH_MAX {
            self.become_unattached(response.epoch, now, out);
            return self.follow_reported_leader(&response, now);
        }
        if response.epoch < self.state.epoch && !response.granted {
            let leader = response.leader.filter(|id| *id != from).zip(response.address);
            self.announce_epoch(leader, out);
            return self.record_vote(number, from, false, now, out);
        }
        let names_other = response.leader.is_some_and(|leader| leader != self.config.replica.id);
        if matches!(self.role, Role::Candidate(_)) && names_other && !response.granted {
            // The known leader may be dead, and a node that cannot vote names it forever. Return to it
            // only if it responds itself, or once the round is lost.
            let is_secondhand =
                response.leader == self.state.leader && response.leader != Some(from);
            if !is_secondhand {
                return self.follow_reported_leader(&response, now);
            }
            self.record_vote(number, from, false, now, out);
            let is_round_lost = matches!(self.role, Role::Follower);
            if is_round_lost && let Some(leader) = response.leader {
                self.become_follower(leader, response.address, now);
            }
            return;
        }
        self.record_vote(number, from, response.granted, now, out);
    }

    /// If the local log is empty, temporarily requires the pre-vote of every voter. Voters with
    /// wiped disks must not bootstrap a new cluster while another voter may still have the records.
    fn require_unanimous_pre_vote(&mut self, now: Now) {
        if self.log_end.0 == 0 {
            let round = self.config.timing.election_timeout * 2 + self.config.timing.fetch_timeout;
            self.unanimous_until = Some(now.monotonic.plus(BOOTSTRAP_WAIT + round));
        }
    }

    /// Becomes a follower of the leader named in a response, if there is one.
    fn follow_reported_leader(&mut self, response: &RaftResponse, now: Now) {
        match response.leader.filter(|leader| *leader != self.config.replica.id) {
            Some(leader) if !self.is_leading() => {
                self.lost_elections = self.lost_elections.saturating_add(1).min(LOST_ELECTIONS_MAX);
                self.become_follower(leader, response.address.clone(), now);
            }
            _ => {}
        }
    }

    fn record_vote(
        &mut self,
        number: u64,
        from: BrokerId,
        granted: bool,
        now: Now,
        out: &mut Vec<Action>,
    ) {
        let majority = self.voter_set().majority();
        let voters = self.voter_set().len();
        let is_voter = self.voter_set().get(from).is_some();
        let Role::Candidate(candidate) = &mut self.role else { return };
        if number <= candidate.last_stale_request || candidate.is_elected || !is_voter {
            return;
        }
        let needs_all = candidate.is_pre_vote
            && self.log_end.0 == 0
            && self.unanimous_until.is_some_and(|until| now.monotonic < until);
        let needed = if needs_all { voters } else { majority };
        if granted {
            candidate.granted.insert(from);
        } else {
            candidate.rejected.insert(from);
        }
        if candidate.granted.len() >= needed {
            if candidate.is_pre_vote {
                self.become_candidate(now, out);
            } else {
                candidate.is_elected = true;
            }
        } else if candidate.rejected.len() > voters - needed {
            self.back_off(now);
        }
    }

    /// Moves to a higher epoch with no known leader and no vote, resigning first if this node
    /// leads.
    pub(crate) fn become_unattached(
        &mut self,
        epoch: LeaderEpoch,
        now: Now,
        out: &mut Vec<Action>,
    ) {
        self.step_down(ResignReason::NewEpoch, out);
        self.state = QuorumState { epoch, leader: None, voted: None };
        self.pace.epochs = self.pace.epochs.saturating_add(1);
        self.fetch.forget_leader();
        if self.is_alone() {
            // No other voter can become the leader, so start the election immediately.
            self.election_deadline = now.monotonic;
            return;
        }
        self.reset_election_timer(now);
    }

    /// Handles a Vote request, which may be a pre-vote.
    pub(crate) fn handle_vote(
        &mut self,
        request: &VoteRequest,
        now: Now,
        out: &mut Vec<Action>,
    ) -> VoteResult {
        let rejection = self.validate_vote_request(request).err();
        if rejection.is_some() || matches!(self.role, Role::Stopped | Role::New) {
            return VoteResult { refused: rejection, ..self.denied_vote() };
        }
        let refused = self.check_key(request.voter).err();
        let position = LogPosition { epoch: request.last_epoch, end: request.log_end };
        let is_log_up_to_date = position >= self.voting_position();
        // An observer cannot start an election. In an epoch that no voter knows, it would never follow a leader again.
        let keeps_epoch = request.pre_vote && !self.may_vote() && !self.is_leading();
        if request.epoch > self.state.epoch && !keeps_epoch {
            if self.is_alone() && self.is_leading() {
                // The sole voter stays the leader by moving to an epoch above the request's epoch.
                // It still responds as an unattached voter in the request's epoch would.
                self.bump_epoch(request.epoch, out);
                let granted = refused.is_none() && is_log_up_to_date;
                return VoteResult { refused, leader: None, epoch: request.epoch, granted };
            }
            // Also for a candidate that is no longer a voter: it cannot fetch from a leader in a lower epoch.
            self.become_unattached(request.epoch, now, out);
        }
        let can_grant = if request.pre_vote {
            !self.has_live_leader(now)
        } else {
            let is_vote_available = self.state.voted.is_none_or(|voted| voted == request.candidate);
            is_vote_available && self.state.leader.is_none() && !self.is_leading()
        };
        let granted =
            refused.is_none() && is_log_up_to_date && can_grant && !self.abstains(request, now);
        if granted && !request.pre_vote {
            self.role = Role::Follower;
            self.state.voted = Some(request.candidate);
            self.reset_election_timer(now);
        } else if granted && request.candidate.id < self.config.replica.id {
            // The followers of an unresponsive leader time out together, and may split the vote. A
            // split vote costs a whole election timeout, so this node abandons its own pre-vote in
            // favor of the candidate with the lower id.
            if matches!(&self.role, Role::Candidate(own) if own.is_pre_vote) {
                self.role = Role::Follower;
            }
        } else if !is_log_up_to_date && can_grant && !request.pre_vote {
            // The candidate's log is behind the local log. Start an election soon, so that the
            // candidate's retries cannot keep resetting the election timer.
            self.schedule_election(now);
        }
        if granted && request.epoch > self.state.epoch {
            // This node may be a voter without knowing it yet, and Kafka ignores a response from a lower epoch.
            return VoteResult { refused, granted, leader: None, epoch: request.epoch };
        }
        VoteResult { refused, granted, ..self.denied_vote() }
    }

    /// Validates the candidate's id and the epochs of a Vote request.
    fn validate_vote_request(&self, request: &VoteRequest) -> Result<(), Rejection> {
        self.check_sender(request.candidate.id, request.epoch)?;
        let has_invalid_epoch = if request.pre_vote {
            request.last_epoch > request.epoch
        } else {
            request.last_epoch >= request.epoch
        };
        if has_invalid_epoch || request.epoch > EPOCH_MAX {
            return Err(Rejection::Invalid);
        }
        Ok(())
    }

    /// Whether this voter withholds its vote because its log is empty. If its disk was wiped, it
    /// has lost acknowledged records, and its vote could elect a candidate that also lacks them. It
    /// abstains only for a limited time, because it may instead be a new node whose vote is needed.
    fn abstains(&mut self, request: &VoteRequest, now: Now) -> bool {
        // If the candidate has only one record, that is the LeaderChange record of a new cluster.
        // An empty local log is then no sign of a wiped disk.
        let may_be_wiped = self.log_end.0 == 0 && request.log_end.0 > 1;
        if !may_be_wiped {
            return false;
        }
        self.require_unanimous_pre_vote(now);
        let until = *self.abstains_until.get_or_insert(now.monotonic.plus(EMPTY_LOG_VOTE_DELAY));
        now.monotonic < until
    }

    /// Moves a sole voter to an epoch above `seen` without resigning. The new epoch is persisted
    /// before any record is appended in it.
    fn bump_epoch(&mut self, seen: LeaderEpoch, out: &mut Vec<Action>) {
        let leader = Some(self.config.replica.id);
        let Role::Leader(leading) = &mut self.role else { return };
        let above = seen.max(leading.next_epoch.unwrap_or(seen));
        let epoch = LeaderEpoch(above.0.saturating_add(1));
        leading.next_epoch = Some(epoch);
        out.push(Action::PersistQuorumState(QuorumState { epoch, leader, voted: None }));
    }

    /// Whether this node is the leader, or has fetched from the leader within the fetch timeout.
    fn has_live_leader(&self, now: Now) -> bool {
        match self.role {
            Role::Leader(_) => true,
            Role::Follower | Role::Candidate(_) => {
                self.fetch.has_live_leader(now, self.config.timing.fetch_timeout)
            }
            Role::New | Role::Stopped => false,
        }
    }

    /// Handles a BeginQuorumEpoch request: follows the sender if the request is valid.
    pub(crate) fn handle_begin_epoch(
        &mut self,
        request: &BeginEpochRequest,
        now: Now,
        out: &mut Vec<Action>,
    ) -> Result<(), Rejection> {
        // The leader may be missing from the local voter set, because this node may not yet have
        // fetched the VotersRecord that added the leader.
        let may_be_new_voter = request.address.is_some() && !self.is_leading() && !self.is_alone();
        self.validate_epoch_request(
            request.leader,
            request.epoch,
            request.meant,
            may_be_new_voter,
        )?;
        if request.leader == self.config.replica.id || matches!(self.role, Role::Stopped) {
            return Ok(());
        }
        if request.epoch > self.state.epoch {
            self.become_unattached(request.epoch, now, out);
        }
        if self.is_leading() || self.state.leader.is_some_and(|known| known != request.leader) {
            return Err(Rejection::Invalid);
        }
        let was_known_leader = self.state.leader == Some(request.leader);
        let deadline = self.election_deadline;
        self.become_follower(request.leader, request.address.clone(), now);
        if was_known_leader {
            // Only a successful fetch proves that the leader is reachable.
            self.election_deadline = deadline;
        }
        Ok(())
    }

    /// Handles an EndQuorumEpoch request. The first preferred successor starts an election
    /// immediately, and the other voters after a delay.
    pub(crate) fn handle_end_epoch(
        &mut self,
        end: &EndEpochRequest,
        now: Now,
    ) -> Result<(), Rejection> {
        let may_be_new_voter = false;
        self.validate_epoch_request(end.leader, end.epoch, None, may_be_new_voter)?;
        let is_followed = end.epoch == self.state.epoch
            && matches!(self.role, Role::Follower)
            && self.state.leader == Some(end.leader);
        if end.leader == self.config.replica.id || !is_followed {
            return Ok(());
        }
        self.fetch.lose_leader();
        // Cancel the fetch in flight, so that a late response from the resigned leader cannot
        // postpone the election.
        self.fetch.stop();
        let place = end.successors.iter().position(|id| *id == self.config.replica.id);
        match place {
            Some(0) => self.election_deadline = now.monotonic,
            _ => self.schedule_election(now),
        }
        Ok(())
    }

    /// Validates the leader, epoch and recipient of a BeginQuorumEpoch or EndQuorumEpoch request.
    fn validate_epoch_request(
        &self,
        leader: BrokerId,
        epoch: LeaderEpoch,
        recipient: Option<ReplicaKey>,
        may_be_new_voter: bool,
    ) -> Result<(), Rejection> {
        self.check_sender(leader, epoch)?;
        // Accept the current leader even if it is not in the voter set. A leader that removes
        // itself keeps leading until the removal is committed.
        let is_known = self.state.leader == Some(leader) || self.voter_set().get(leader).is_some();
        if !is_known && !may_be_new_voter {
            return Err(Rejection::NotVoter);
        }
        if epoch > EPOCH_MAX || (epoch > self.state.epoch && leader == self.config.replica.id) {
            // The request is invalid if its epoch exceeds `EPOCH_MAX`. It is also invalid if it
            // names this node as the leader of a future epoch, which this node cannot have won.
            return Err(Rejection::Invalid);
        }
        self.check_key(recipient)
    }

    /// Validates a request that only the leader of `epoch` may serve.
    ///
    /// # Errors
    /// `epoch` differs from the current epoch, or this node is not the leader.
    pub fn check_leader(&self, epoch: LeaderEpoch) -> Result<(), Rejection> {
        match epoch.cmp(&self.state.epoch) {
            std::cmp::Ordering::Less => Err(Rejection::OldEpoch),
            std::cmp::Ordering::Greater => Err(Rejection::NewEpoch),
            std::cmp::Ordering::Equal if self.is_leading() => Ok(()),
            std::cmp::Ordering::Equal => Err(Rejection::NotLeader),
        }
    }

    fn denied_vote(&self) -> VoteResult {
        let (leader, epoch) = self.leader();
        VoteResult { refused: None, leader, epoch, granted: false }
    }

    fn check_sender(&self, sender: BrokerId, epoch: LeaderEpoch) -> Result<(), Rejection> {
        if epoch < self.state.epoch {
            Err(Rejection::OldEpoch)
        } else if sender.0 < 0 {
            Err(Rejection::Invalid)
        } else {
            Ok(())
        }
    }

    fn check_key(&self, recipient: Option<ReplicaKey>) -> Result<(), Rejection> {
        let me = self.config.replica;
        let is_me = |key: ReplicaKey| {
            let any = key.directory_id.is_zero() || me.directory_id.is_zero();
            key.id == me.id && (any || key.directory_id == me.directory_id)
        };
        if recipient.is_none_or(is_me) { Ok(()) } else { Err(Rejection::OtherVoter) }
    }
}
