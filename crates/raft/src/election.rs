//! Votes and elections (KIP-595, KIP-853, KIP-996): a voter that misses the leader first asks whether it
//! would be elected, and only then begins an epoch.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_protocol::ids::{BrokerId, LeaderEpoch, Now};

use crate::action::{Action, ResignReason};
use crate::message::{Answer, Ask, Claim, EndOfEpoch, Refusal, Said, VoteAnswer, VoteRequest};
use crate::node::{Quorum, Role};
use crate::quorum_state::QuorumState;
use crate::voters::ReplicaKey;

/// The largest epoch that is adopted from another node. Epochs are 32 bits wide and never go back: who
/// sends the largest one would otherwise end a cluster that can count no further.
pub const EPOCH_MAX: LeaderEpoch = LeaderEpoch(i32::MAX / 2);

/// How long a voter that lost the leader waits before it stands, and how much longer for each voter
/// that goes first: two that stand at once split the votes.
const FIRST_STANDS_AFTER: Duration = Duration::from_millis(20);
const NEXT_STANDS_AFTER: Duration = Duration::from_millis(60);

/// Long enough for several election rounds.
const EMPTY_VOTER_ABSTAINS: Duration = Duration::from_secs(5);

/// How long a candidate with an empty log waits for voters that do not respond.
const FOUNDER_WAITS: Duration = Duration::from_secs(3);

/// An election that this node stands for.
#[derive(Debug, Default)]
pub(crate) struct Candidate {
    /// It only asks whether it would be elected.
    is_asking: bool,
    /// The number of the last request before those of this election.
    asked_after: u64,
    /// Who gives it the vote.
    pub(crate) granted: BTreeSet<BrokerId>,
    refused: BTreeSet<BrokerId>,
    /// A majority does; the epoch begins with its first batch.
    pub(crate) is_elected: bool,
}

impl Quorum {
    /// How often in a row this node stood for election in vain.
    #[must_use]
    pub const fn defeats(&self) -> u32 {
        self.defeats
    }

    /// Stands for election: with a question first, unless there is nobody to ask.
    pub(crate) fn stand(&mut self, now: Now, out: &mut Vec<Action>) {
        if !self.may_vote() {
            return;
        }
        if self.is_alone() {
            return self.campaign(now, out);
        }
        if now.monotonic < self.stands_from {
            self.timeout = self.stands_from;
            return;
        }
        if matches!(self.role, Role::Candidate(_)) {
            // The previous election timed out.
            self.defeats = self.defeats.saturating_add(1).min(1000);
        }
        if self.log_end.0 == 0 {
            self.unanimous_until.get_or_insert(now.monotonic.plus(FOUNDER_WAITS));
        }
        self.begin_candidacy(true, now);
        self.ask_for_votes(true, out);
    }

    /// Begins an epoch and asks for votes in it.
    pub(crate) fn campaign(&mut self, now: Now, out: &mut Vec<Action>) {
        let me = self.config.replica;
        let epoch = LeaderEpoch(self.state.epoch.0.saturating_add(1));
        self.state = QuorumState { epoch, leader: None, voted: Some(me) };
        self.begin_candidacy(false, now);
        if !self.is_alone() {
            self.ask_for_votes(false, out);
        }
    }

    fn begin_candidacy(&mut self, is_asking: bool, now: Now) {
        let me = self.config.replica.id;
        let mine = self.voter_set().get(me).map(|voter| voter.key.id);
        let is_elected = !is_asking && self.is_alone();
        self.link.stop();
        self.role = Role::Candidate(Candidate {
            is_asking,
            asked_after: self.requests,
            granted: mine.into_iter().collect(),
            refused: BTreeSet::new(),
            is_elected,
        });
        let wait = self.config.timing.election_timeout;
        self.timeout = now.monotonic.plus(wait + self.part_of(wait));
    }

    fn ask_for_votes(&mut self, pre_vote: bool, out: &mut Vec<Action>) {
        self.ask_voters(out, |this, voter| {
            Ask::Vote(VoteRequest {
                candidate: this.config.replica,
                epoch: this.state.epoch,
                last_epoch: this.last_epoch,
                log_end: this.log_end,
                pre_vote,
                voter: Some(voter.key),
            })
        });
    }

    /// A random part of a duration.
    pub(crate) fn part_of(&mut self, whole: Duration) -> Duration {
        let micros = u64::try_from(whole.as_micros()).unwrap_or(u64::MAX);
        Duration::from_micros(self.random(micros))
    }

    /// The leader is gone, or was never known: stands in a moment, each voter in another one.
    pub(crate) fn stand_soon(&mut self, now: Now) {
        let (me, leader) = (self.config.replica.id, self.state.leader);
        let others = self.voter_set().iter().map(|voter| voter.key.id);
        let before = others.filter(|id| *id < me && Some(*id) != leader).count();
        let rank = u32::try_from(before).unwrap_or(u32::MAX).min(8);
        let mut wait = FIRST_STANDS_AFTER + NEXT_STANDS_AFTER * rank;
        wait += self.part_of(FIRST_STANDS_AFTER);
        if self.defeats > 0 {
            // Again and again, and less and less often: the others may still start.
            let longest = self.config.timing.election_backoff_max;
            wait += self.part_of((NEXT_STANDS_AFTER * self.defeats).min(longest));
        }
        self.timeout = self.timeout.min(now.monotonic.plus(wait));
    }

    /// The election is lost, or nobody else can be asked: others may stand first.
    pub(crate) fn back_off(&mut self, now: Now) {
        self.role = Role::Follower;
        self.defeats = self.defeats.saturating_add(1).min(1000);
        self.timeout = now.monotonic.plus(self.config.timing.fetch_timeout);
        self.stand_soon(now);
    }

    /// Takes in the answer of another voter.
    pub(crate) fn answered(&mut self, answer: Answer, now: Now, out: &mut Vec<Action>) {
        if matches!(self.role, Role::Gone) {
            return;
        }
        let Answer { number, from, said } = answer;
        let Some(said) = said else { return self.count(number, from, false, now, out) };
        // A voter in epoch 0 has no records, whatever made it reject the request.
        if !said.granted && said.epoch.0 > 0 {
            self.suspect_records_elsewhere(now);
        }
        if said.epoch > self.state.epoch && said.epoch <= EPOCH_MAX {
            self.adopt(said.epoch, now, out);
            return self.hear_of(&said, now);
        }
        if said.epoch < self.state.epoch && !said.granted {
            return self.count(number, from, false, now, out);
        }
        let names_other = said.leader.is_some_and(|leader| leader != self.config.replica.id);
        if matches!(self.role, Role::Candidate(_)) && names_other && !said.granted {
            return self.hear_of(&said, now);
        }
        self.count(number, from, said.granted, now, out);
    }

    /// Wiped voters must not found the cluster again while another voter may still have its records. For a while,
    /// a candidate with an empty log needs the pre-vote of every voter.
    fn suspect_records_elsewhere(&mut self, now: Now) {
        if self.log_end.0 == 0 {
            let round = self.config.timing.election_timeout * 2 + self.config.timing.fetch_timeout;
            self.unanimous_until = Some(now.monotonic.plus(FOUNDER_WAITS + round));
        }
    }

    /// Follows the leader that another node knows, if it knows one.
    fn hear_of(&mut self, said: &Said, now: Now) {
        match said.leader.filter(|leader| *leader != self.config.replica.id) {
            Some(leader) if !self.is_leading() => {
                self.defeats = self.defeats.saturating_add(1).min(1000);
                self.follow(leader, said.address.clone(), now);
            }
            _ => {}
        }
    }

    fn count(
        &mut self,
        number: u64,
        from: BrokerId,
        granted: bool,
        now: Now,
        out: &mut Vec<Action>,
    ) {
        let majority = self.voter_set().majority();
        let voters = self.voter_set().len();
        let Role::Candidate(candidate) = &mut self.role else { return };
        if number <= candidate.asked_after || candidate.is_elected {
            return;
        }
        let needs_all = candidate.is_asking
            && self.log_end.0 == 0
            && self.unanimous_until.is_some_and(|until| now.monotonic < until);
        let needed = if needs_all { voters } else { majority };
        if granted {
            candidate.granted.insert(from);
        } else {
            candidate.refused.insert(from);
        }
        if candidate.granted.len() >= needed {
            match candidate.is_asking {
                true => self.campaign(now, out),
                false => candidate.is_elected = true,
            }
        } else if candidate.refused.len() > voters - needed {
            self.back_off(now);
        }
    }

    /// Takes over a larger epoch, in which nobody leads as far as known.
    pub(crate) fn adopt(&mut self, epoch: LeaderEpoch, now: Now, out: &mut Vec<Action>) {
        self.step_down(ResignReason::NewEpoch, out);
        self.state = QuorumState { epoch, leader: None, voted: None };
        self.link.forget_leader();
        if self.is_alone() {
            // Nobody else will lead it.
            self.timeout = now.monotonic;
            return;
        }
        let wait = self.config.timing.election_timeout;
        self.timeout = now.monotonic.plus(wait + self.part_of(wait));
    }

    /// Decides about a vote.
    pub(crate) fn vote(
        &mut self,
        request: &VoteRequest,
        now: Now,
        out: &mut Vec<Action>,
    ) -> VoteAnswer {
        let impossible = match request.pre_vote {
            true => request.last_epoch > request.epoch,
            false => request.last_epoch >= request.epoch,
        };
        let refusal = match self.check_sender(request.candidate.id, request.epoch) {
            Err(Refusal::OldEpoch) => Some(Refusal::OldEpoch),
            _ if impossible || request.epoch > EPOCH_MAX => Some(Refusal::Invalid),
            checked => checked.err(),
        };
        if refusal.is_some() || matches!(self.role, Role::Gone | Role::New) {
            return VoteAnswer { refused: refusal, ..self.no_vote() };
        }
        let refused = self.check_key(request.voter).err();
        let has_all = (request.last_epoch, request.log_end) >= (self.last_epoch, self.log_end);
        if request.epoch > self.state.epoch {
            if self.is_alone() && self.is_leading() {
                // In that epoch nobody leads and this node has not voted; it leads the next.
                self.top(request.epoch, out);
                let (leader, epoch) = (None, request.epoch);
                let granted = refused.is_none() && has_all;
                return VoteAnswer { refused, leader, epoch, granted };
            }
            if self.is_leading() && !self.voter_set().contains(request.candidate) {
                return VoteAnswer { refused, ..self.no_vote() };
            }
            self.adopt(request.epoch, now, out);
        }
        let may_have_it = match request.pre_vote {
            true => !self.hears_leader(now),
            false => {
                let is_free = self.state.voted.is_none_or(|voted| voted == request.candidate);
                is_free && self.state.leader.is_none() && !self.is_leading()
            }
        };
        let granted = refused.is_none() && has_all && may_have_it && !self.abstains(request, now);
        if granted && !request.pre_vote {
            self.role = Role::Follower;
            self.state.voted = Some(request.candidate);
            let wait = self.config.timing.election_timeout;
            self.timeout = now.monotonic.plus(wait + self.part_of(wait));
        } else if granted && request.candidate.id < self.config.replica.id {
            // The followers of a silent leader time out together. If all of them went on, they would split the
            // vote and wait for the election timeout, so only the lowest id does.
            if matches!(&self.role, Role::Candidate(own) if own.is_asking) {
                self.role = Role::Follower;
            }
        } else if !has_all && may_have_it && !request.pre_vote {
            // Who lacks what this voter has can't win, and must not keep it from standing by trying again.
            self.stand_soon(now);
        }
        VoteAnswer { refused, granted, ..self.no_vote() }
    }

    /// A voter with an empty log may have lost records that it acknowledged, and its vote could elect
    /// a candidate without them. It gives the intact voters time to decide. It cannot abstain forever: it
    /// may also be a new node whose vote is needed.
    fn abstains(&mut self, request: &VoteRequest, now: Now) -> bool {
        // One record is only the leader change of a new cluster.
        let may_be_wiped = self.log_end.0 == 0 && request.log_end.0 > 1;
        if may_be_wiped {
            self.suspect_records_elsewhere(now);
        }
        may_be_wiped
            && now.monotonic
                < *self.abstains_until.get_or_insert(now.monotonic.plus(EMPTY_VOTER_ABSTAINS))
    }

    /// The only voter goes on in an epoch above the one that another node knows; it must be durable
    /// before anything is written in it.
    fn top(&mut self, seen: LeaderEpoch, out: &mut Vec<Action>) {
        let leader = Some(self.config.replica.id);
        let Role::Leader(leading) = &mut self.role else { return };
        let above = seen.max(leading.above.unwrap_or(seen));
        let epoch = LeaderEpoch(above.0.saturating_add(1));
        leading.above = Some(epoch);
        out.push(Action::PersistQuorumState(QuorumState { epoch, leader, voted: None }));
    }

    /// Whether a leader is at work, as far as this node can tell.
    fn hears_leader(&self, now: Now) -> bool {
        match self.role {
            Role::Leader(_) => true,
            Role::Follower | Role::Candidate(_) => {
                self.link.hears_leader(now, self.config.timing.fetch_timeout)
            }
            Role::New | Role::Gone => false,
        }
    }

    /// A node says that it leads.
    pub(crate) fn claimed(
        &mut self,
        claim: &Claim,
        now: Now,
        out: &mut Vec<Action>,
    ) -> Result<(), Refusal> {
        self.check_claim(claim.leader, claim.epoch, claim.meant)?;
        if claim.leader == self.config.replica.id || matches!(self.role, Role::Gone) {
            return Ok(());
        }
        if claim.epoch > self.state.epoch {
            self.adopt(claim.epoch, now, out);
        }
        if self.is_leading() || self.state.leader.is_some_and(|known| known != claim.leader) {
            return Err(Refusal::Invalid);
        }
        self.follow(claim.leader, claim.address.clone(), now);
        Ok(())
    }

    /// A leader stops: who has most of its log stands first.
    pub(crate) fn epoch_ended(&mut self, end: &EndOfEpoch, now: Now) -> Result<(), Refusal> {
        self.check_claim(end.leader, end.epoch, None)?;
        let is_followed = end.epoch == self.state.epoch
            && matches!(self.role, Role::Follower)
            && self.state.leader == Some(end.leader);
        if end.leader == self.config.replica.id || !is_followed {
            return Ok(());
        }
        self.link.lose_leader();
        let place = end.successors.iter().position(|id| *id == self.config.replica.id);
        match place {
            Some(0) => self.timeout = now.monotonic,
            _ => self.stand_soon(now),
        }
        Ok(())
    }

    /// Whether `leader` may say that it leads `epoch`, or that it stops leading it, to the voter
    /// `meant`.
    fn check_claim(
        &self,
        leader: BrokerId,
        epoch: LeaderEpoch,
        meant: Option<ReplicaKey>,
    ) -> Result<(), Refusal> {
        self.check_sender(leader, epoch)?;
        if self.voter_set().get(leader).is_none() {
            return Err(Refusal::NotVoter);
        }
        if epoch > EPOCH_MAX || (epoch > self.state.epoch && leader == self.config.replica.id) {
            // This node was not elected.
            return Err(Refusal::Invalid);
        }
        self.check_key(meant)
    }

    /// Whether a request to the leader may be answered by this node in that epoch.
    ///
    /// # Errors
    /// It may not.
    pub fn check_leader(&self, epoch: LeaderEpoch) -> Result<(), Refusal> {
        match epoch.cmp(&self.state.epoch) {
            std::cmp::Ordering::Less => Err(Refusal::OldEpoch),
            std::cmp::Ordering::Greater => Err(Refusal::NewEpoch),
            std::cmp::Ordering::Equal if self.is_leading() => Ok(()),
            std::cmp::Ordering::Equal => Err(Refusal::NotLeader),
        }
    }

    fn no_vote(&self) -> VoteAnswer {
        let (leader, epoch) = self.leader();
        VoteAnswer { refused: None, leader, epoch, granted: false }
    }

    fn check_sender(&self, sender: BrokerId, epoch: LeaderEpoch) -> Result<(), Refusal> {
        if epoch < self.state.epoch {
            Err(Refusal::OldEpoch)
        } else if sender.0 < 0 {
            Err(Refusal::Invalid)
        } else {
            Ok(())
        }
    }

    fn check_key(&self, meant: Option<ReplicaKey>) -> Result<(), Refusal> {
        let me = self.config.replica;
        let is_me = |key: ReplicaKey| {
            let any = key.directory_id.is_zero() || me.directory_id.is_zero();
            key.id == me.id && (any || key.directory_id == me.directory_id)
        };
        if meant.is_none_or(is_me) { Ok(()) } else { Err(Refusal::OtherVoter) }
    }
}
