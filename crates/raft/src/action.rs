//! What goes into and comes out of a step.

use std::fmt;

use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset};

use crate::control::ControlRecord;
use crate::message::{Answer, Claim, EndOfEpoch, Order, Refusal, VoteAnswer, VoteRequest};
use crate::quorum_state::QuorumState;
use crate::voters::VoterSet;

/// The node's durable state when it starts.
#[derive(Debug, Clone)]
pub struct Start {
    /// From the file `quorum-state`, through [`QuorumState::recover`].
    pub quorum_state: QuorumState,
    /// One past the last record, snapshot included. All below is durable.
    pub log_end: Offset,
    /// The leader epoch of the last record or snapshot; 0 for an empty log.
    pub last_epoch: LeaderEpoch,
    /// Who votes, and where that is written.
    pub voters: VoterSource,
    /// Where the log's last change of the voters is, and who voted before: it may not be committed.
    pub before: Option<(Offset, VoterSource)>,
}

/// Where the voter set comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VoterSource {
    /// `controller.quorum.voters`: kraft.version 0, no voter records.
    Static(VoterSet),
    /// The bootstrap snapshot 0-0 that `storage format` wrote: kraft.version 1; the first leader
    /// copies it into the log.
    Bootstrap(VoterSet),
    /// A VotersRecord of the log or of a later snapshot: kraft.version 1.
    Log(VoterSet),
}

impl VoterSource {
    /// The voters.
    #[must_use]
    pub fn voters(&self) -> &VoterSet {
        let (Self::Static(voters) | Self::Bootstrap(voters) | Self::Log(voters)) = self;
        voters
    }

    /// The kraft.version in force: 0 for static voters, else 1.
    #[must_use]
    pub fn kraft_version(&self) -> i16 {
        i16::from(!matches!(self, Self::Static(_)))
    }
}

/// Records that the controller wrote as a whole, in one batch or several.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Append {
    /// How many; at least one.
    pub records: u32,
    /// Their encoded size, for deciding when a snapshot is due and for the bound on unflushed bytes.
    pub bytes: u64,
}

/// A control batch that this node has to write as the leader: the first of an epoch, or other voters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ControlBatch {
    /// The offset of its first record: the log end.
    pub base: Offset,
    /// Its partition leader epoch.
    pub epoch: LeaderEpoch,
    /// Its records.
    pub records: Vec<ControlRecord>,
}

/// Something that happened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Input {
    /// Take part: the first input.
    Start,
    /// The controller wrote records at the log end.
    Append(Append),
    /// An fsync finished that covers every offset below `end`.
    Flushed {
        /// The log end when the fsync was submitted.
        end: Offset,
    },
    /// A write to the log or an fsync failed. The node must not lead with it.
    LogFailed,
    /// A snapshot of everything below `end` is durable.
    SnapshotTaken {
        /// The snapshot's end offset, exclusive.
        end: Offset,
        /// The epoch of its last contained record.
        epoch: LeaderEpoch,
    },
    /// The snapshot that [`Action::TakeSnapshot`] asked for could not be written.
    SnapshotFailed,
    /// The batch of [`crate::Quorum::to_write`] is in the log.
    Written,
    /// That batch could not be written, and nothing of it is in the log.
    NotWritten,
    /// A node wants to lead. Answered by [`Action::Vote`].
    Vote(VoteRequest),
    /// A node says that it leads. Answered by [`Action::Checked`].
    Claim(Claim),
    /// A leader says that it stops. Answered by [`Action::Checked`].
    EndOfEpoch(EndOfEpoch),
    /// What became of an [`Action::Ask`].
    Answered(Answer),
    /// Time passed.
    Tick,
    /// Stop in good order: a leader tells the others, and nothing is led or voted for any more.
    Shutdown,
}

/// Something for the driver to do, in order; see the crate's documentation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Write `quorum-state`; durable before anything that follows.
    PersistQuorumState(QuorumState),
    /// Submit an fsync of everything below `through`.
    Flush {
        /// The log end.
        through: Offset,
    },
    /// Everything below is committed.
    HighWatermark(Offset),
    /// This node won the election; its log still has uncommitted records of earlier epochs.
    BecameLeader {
        /// The new epoch.
        epoch: LeaderEpoch,
    },
    /// The start of the epoch is committed: the controller may write.
    Activate {
        /// The epoch in which it writes.
        epoch: LeaderEpoch,
    },
    /// Write a snapshot of the committed image.
    TakeSnapshot {
        /// Everything below is to be contained: the high watermark.
        end: Offset,
    },
    /// A snapshot covers everything below; older segments and snapshots may go.
    LogStart {
        /// The new start of the log.
        start: Offset,
    },
    /// This node leads no longer. What it appended may still be committed by its successor.
    Resigned {
        /// The epoch that it led.
        epoch: LeaderEpoch,
        /// Why.
        reason: ResignReason,
    },
    /// Send a request to another voter; its answer or failure comes back as [`Input::Answered`].
    Ask(Order),
    /// The answer to [`Input::Vote`].
    Vote(VoteAnswer),
    /// The answer to [`Input::Claim`] or [`Input::EndOfEpoch`].
    Checked(Result<(), Refusal>),
}

impl Action {
    /// Whether another node hears of it: not before `quorum-state` is durable.
    #[must_use]
    pub const fn is_said(&self) -> bool {
        matches!(self, Self::Ask(_) | Self::Vote(_) | Self::Checked(_))
    }
}

/// Why a leader stopped leading.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResignReason {
    /// [`Input::Shutdown`].
    Shutdown,
    /// [`Input::LogFailed`]; the directory stays offline until a restart has recovered it. Also
    /// [`crate::Quorum::cannot_write`], after which the node continues as a follower.
    LogFailed,
    /// Another node knows a larger epoch.
    NewEpoch,
    /// A majority of the voters has not fetched for too long: another leader may be at work.
    NoMajority,
    /// It is no voter any more.
    Removed,
}

/// An input that is refused; the state is unchanged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RaftError {
    /// The node is not the active leader.
    #[error("node {node} is not the leader of epoch {epoch}")]
    NotLeader {
        /// This node.
        node: BrokerId,
        /// The epoch it knows.
        epoch: LeaderEpoch,
    },
    /// Too much is written and not yet durable: the disk does not keep up. Try again later.
    #[error(
        "{unflushed} bytes of metadata are waiting to be flushed, and the limit is {limit}; the \
         disk is too slow"
    )]
    Backlog {
        /// Bytes appended since the last flush.
        unflushed: u64,
        /// The bound.
        limit: u64,
    },
    /// An append without records.
    #[error("an append requires at least one record")]
    EmptyAppend,
    /// A flush or snapshot past the log end: the driver and this state disagree.
    #[error("offset {got} was reported, but the log end offset is {log_end}")]
    PastLogEnd {
        /// The offset of the input.
        got: Offset,
        /// The log end.
        log_end: Offset,
    },
    /// A controller that the fixed set of voters does not name.
    #[error(
        "node {node} is a controller, but the voters are {voters}: add it to \
         controller.quorum.voters"
    )]
    NotVoter {
        /// This node.
        node: BrokerId,
        /// The ids of the voters.
        voters: Ids,
    },
    /// The log is older than what quorum-state promises, or newer.
    #[error(
        "quorum-state has epoch {state}, but the log has records of epoch {log}; one of them does \
         not belong to this node"
    )]
    EpochBehindLog {
        /// From the file.
        state: LeaderEpoch,
        /// Of the last record.
        log: LeaderEpoch,
    },
    /// [`Input::Start`] twice.
    #[error("the quorum is already started")]
    Started,
}

/// Node ids for a message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ids(pub Vec<BrokerId>);

impl fmt::Display for Ids {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return f.write_str("(none)");
        }
        f.write_str(&self.0.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "))
    }
}
