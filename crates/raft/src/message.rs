//! What voters say to each other, without its wire format (KIP-595, KIP-853, KIP-996).

use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset};

use crate::voters::{Endpoint, ReplicaKey, Voter};

/// Where a node is reached.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Address {
    /// Host name or address, without brackets.
    pub host: String,
    /// TCP port.
    pub port: u16,
}

impl From<&Endpoint> for Address {
    fn from(endpoint: &Endpoint) -> Self {
        Self { host: endpoint.host.clone(), port: endpoint.port }
    }
}

/// A candidate asks for a vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VoteRequest {
    /// Who asks.
    pub candidate: ReplicaKey,
    /// The epoch it wants to lead; in a pre-vote, the one it is in.
    pub epoch: LeaderEpoch,
    /// The epoch of the candidate's last record.
    pub last_epoch: LeaderEpoch,
    /// The end of the candidate's log.
    pub log_end: Offset,
    /// Only whether it would be given the vote.
    pub pre_vote: bool,
    /// Whom the candidate means, if it says.
    pub voter: Option<ReplicaKey>,
}

/// The answer to a candidate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VoteAnswer {
    /// Why the request makes no sense here.
    pub refused: Option<Refusal>,
    /// The leader of `epoch`, if there is one.
    pub leader: Option<BrokerId>,
    /// The epoch of this node.
    pub epoch: LeaderEpoch,
    /// Whether the candidate has this node's vote.
    pub granted: bool,
}

/// A node says that it leads an epoch (BeginQuorumEpoch).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claim {
    /// Who leads.
    pub leader: BrokerId,
    /// Which epoch.
    pub epoch: LeaderEpoch,
    /// Where it is reached, if it says so.
    pub address: Option<Address>,
    /// Whom it means, if it says.
    pub meant: Option<ReplicaKey>,
}

/// A leader stops in good order (EndQuorumEpoch).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EndOfEpoch {
    /// Who led.
    pub leader: BrokerId,
    /// Which epoch.
    pub epoch: LeaderEpoch,
    /// Who has most of the log, first.
    pub successors: Vec<BrokerId>,
}

/// A request to another voter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Order {
    /// Names the request; its answer comes back with it.
    pub number: u64,
    /// To whom.
    pub to: ReplicaKey,
    /// Where it is reached.
    pub address: Address,
    /// What it is asked.
    pub ask: Ask,
}

/// What another voter is asked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ask {
    /// For its vote.
    Vote(VoteRequest),
    /// To follow this node, which leads the epoch and is reached there.
    Begin(LeaderEpoch, Vec<Endpoint>),
    /// To choose another leader after this epoch; who has most of the log stands first.
    End(LeaderEpoch, Vec<ReplicaKey>),
    /// To note what has changed about this voter.
    Update(LeaderEpoch, Voter),
    /// To have this controller vote.
    Add(Voter),
    /// To forget the vote that this controller had with another disk.
    Remove(ReplicaKey),
}

/// What became of an [`Order`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer {
    /// The request.
    pub number: u64,
    /// Who was asked.
    pub from: BrokerId,
    /// `None` if there is no answer.
    pub said: Option<Said>,
}

/// What another voter answered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Said {
    /// Who leads as far as it knows.
    pub leader: Option<BrokerId>,
    /// Where that leader is reached, if it said so.
    pub address: Option<Address>,
    /// The epoch it is in.
    pub epoch: LeaderEpoch,
    /// Whether it does what it was asked for.
    pub granted: bool,
}

/// Why a request of another node is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The sender is behind.
    #[error("the request has a stale epoch")]
    OldEpoch,
    /// The sender is ahead.
    #[error("the request has an unknown epoch")]
    NewEpoch,
    /// This node leads no longer.
    #[error("this node is not the quorum leader")]
    NotLeader,
    /// Numbers that cannot be.
    #[error("the request is inconsistent")]
    Invalid,
    /// Meant for another node, or for this one with another disk.
    #[error("the request is for another voter")]
    OtherVoter,
    /// The sender claims to lead and is no voter.
    #[error("the sender is not a voter")]
    NotVoter,
}

impl From<Refusal> for ErrorCode {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::OldEpoch => Self::FencedLeaderEpoch,
            Refusal::NewEpoch => Self::UnknownLeaderEpoch,
            Refusal::NotLeader => Self::NotLeaderOrFollower,
            Refusal::Invalid => Self::InvalidRequest,
            Refusal::OtherVoter => Self::InvalidVoterKey,
            Refusal::NotVoter => Self::InconsistentVoterSet,
        }
    }
}
