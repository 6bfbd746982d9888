//! The requests and responses between voters, independent of their wire format (KIP-595, KIP-853,
//! KIP-996). Corresponds to Kafka's `RaftRequest` and `RaftResponse`.

use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset};

use crate::voters::{Endpoint, ReplicaKey, Voter};

/// The network address of a node.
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

/// A candidate's request for a vote or pre-vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VoteRequest {
    /// The candidate's node id and directory id.
    pub candidate: ReplicaKey,
    /// The epoch that the candidate wants to lead; in a pre-vote, the candidate's current epoch.
    pub epoch: LeaderEpoch,
    /// The epoch of the candidate's last record.
    pub last_epoch: LeaderEpoch,
    /// The candidate's log end offset.
    pub log_end: Offset,
    /// Whether this is a pre-vote (KIP-996), which does not bind the voter.
    pub pre_vote: bool,
    /// The intended recipient; `None` if the request names no voter, as in version 0.
    pub voter: Option<ReplicaKey>,
}

/// This node's response to a [`VoteRequest`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VoteResult {
    /// The error if the request failed validation. A valid request can still be denied the vote.
    pub refused: Option<Rejection>,
    /// The leader of `epoch`, if there is one.
    pub leader: Option<BrokerId>,
    /// The responding voter's current epoch.
    pub epoch: LeaderEpoch,
    /// Whether the vote or pre-vote is granted.
    pub granted: bool,
}

/// A BeginQuorumEpoch request, with which a new leader announces its epoch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BeginEpochRequest {
    /// The id of the new leader.
    pub leader: BrokerId,
    /// The epoch that the leader won.
    pub epoch: LeaderEpoch,
    /// The leader's address, if the request includes it.
    pub address: Option<Address>,
    /// The intended recipient; `None` if the request names no voter, as in version 0.
    pub meant: Option<ReplicaKey>,
}

/// An EndQuorumEpoch request, with which a leader announces its resignation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EndEpochRequest {
    /// The id of the resigning leader.
    pub leader: BrokerId,
    /// The epoch from which the leader resigns.
    pub epoch: LeaderEpoch,
    /// The preferred successors, by descending log end offset.
    pub successors: Vec<BrokerId>,
}

/// A request for the driver to send to another voter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutboundRequest {
    /// The sequence number that matches a [`RequestOutcome`] to this request.
    pub number: u64,
    /// The recipient's node id and directory id.
    pub to: ReplicaKey,
    /// The recipient's address.
    pub address: Address,
    /// The type and content of the request.
    pub ask: RaftRequest,
}

/// The type and content of an [`OutboundRequest`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RaftRequest {
    /// Vote: requests the recipient's vote or pre-vote.
    Vote(VoteRequest),
    /// BeginQuorumEpoch: announces this node as the leader of the epoch, with its endpoints.
    Begin(LeaderEpoch, Vec<Endpoint>),
    /// EndQuorumEpoch: resigns from the epoch, and lists the preferred successors in order.
    End(LeaderEpoch, Vec<ReplicaKey>),
    /// UpdateRaftVoter: reports this voter's current endpoints to the leader.
    Update(LeaderEpoch, Voter),
    /// AddRaftVoter: requests that the leader add this controller to the voter set (auto-join).
    Add(Voter),
    /// RemoveRaftVoter: removes the voter entry with this controller's previous directory id
    /// (auto-join).
    Remove(ReplicaKey),
}

/// The response to an [`OutboundRequest`], or its failure.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestOutcome {
    /// The sequence number of the request.
    pub number: u64,
    /// The voter to which the request was sent.
    pub from: BrokerId,
    /// The response; `None` if the request failed or timed out.
    pub said: Option<RaftResponse>,
}

/// The fields of another voter's response that affect elections.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RaftResponse {
    /// The current leader, if the responder knows it.
    pub leader: Option<BrokerId>,
    /// The leader's address, if the response includes it.
    pub address: Option<Address>,
    /// The responder's current epoch.
    pub epoch: LeaderEpoch,
    /// Whether the responder granted its vote; false for requests other than Vote.
    pub granted: bool,
}

/// The reason why this node rejects a Raft request. Each maps to one Kafka error code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// The request's epoch is lower than this node's epoch.
    #[error("the request has a stale epoch")]
    OldEpoch,
    /// The request's epoch is higher than this node's epoch.
    #[error("the request has an unknown epoch")]
    NewEpoch,
    /// The request needs the leader, and this node is not the leader.
    #[error("this node is not the quorum leader")]
    NotLeader,
    /// The request has an invalid node id or epoch, or contradicts the known leader.
    #[error("the request is inconsistent")]
    Invalid,
    /// The request's voter key does not match this node's id or directory id.
    #[error("the request is for another voter")]
    OtherVoter,
    /// The sender acts as the leader, but is not in the voter set.
    #[error("the sender is not a voter")]
    NotVoter,
}

impl From<Rejection> for ErrorCode {
    fn from(rejection: Rejection) -> Self {
        match rejection {
            Rejection::OldEpoch => Self::FencedLeaderEpoch,
            Rejection::NewEpoch => Self::UnknownLeaderEpoch,
            Rejection::NotLeader => Self::NotLeaderOrFollower,
            Rejection::Invalid => Self::InvalidRequest,
            Rejection::OtherVoter => Self::InvalidVoterKey,
            Rejection::NotVoter => Self::InconsistentVoterSet,
        }
    }
}
