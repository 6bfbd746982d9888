//! The inputs, actions and errors of [`crate::Quorum::step`].

use std::fmt;

use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset};

use crate::control::ControlRecord;
use crate::lost_records::LogPosition;
use crate::message::{
    BeginEpochRequest, EndEpochRequest, OutboundRequest, Rejection, RequestOutcome, VoteRequest,
    VoteResult,
};
use crate::quorum_state::QuorumState;
use crate::voters::VoterSet;

/// The node's durable state when it starts.
#[derive(Debug, Clone)]
pub struct Start {
    /// The epoch, leader and vote from `quorum-state`, as chosen by [`QuorumState::recover`].
    pub quorum_state: QuorumState,
    /// The log end offset, or the snapshot's end offset if the log is empty. All earlier records
    /// must be durable.
    pub log_end: Offset,
    /// The leader epoch of the last record or snapshot; 0 for an empty log.
    pub last_epoch: LeaderEpoch,
    /// The latest voter set and its source.
    pub voters: VoterSource,
    /// The offset of the log's last VotersRecord, and the voter set that the record replaced. If
    /// the record is truncated, the replaced voter set applies again.
    pub before: Option<(Offset, VoterSource)>,
    /// Where the log ended before the disk lost synced records. The epoch of `quorum_state` must not be lower.
    pub lost_position: Option<LogPosition>,
}

/// Where the voter set comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VoterSource {
    /// The voters come from `controller.quorum.voters` (kraft.version 0). The log has no
    /// VotersRecord.
    Static(VoterSet),
    /// The voters come from the bootstrap snapshot that `storage format` wrote at offset 0 and
    /// epoch 0 (kraft.version 1). The first leader copies them into the log.
    Bootstrap(VoterSet),
    /// The voters come from a VotersRecord in the log, or in a snapshot other than the bootstrap
    /// snapshot (kraft.version 1).
    Log(VoterSet),
}

impl VoterSource {
    /// Returns the voter set, regardless of its source.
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

/// The size of one append by the controller, which may span several batches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Append {
    /// The number of records; at least one.
    pub records: u32,
    /// The encoded size of the records. It counts towards the size threshold for the next snapshot,
    /// and towards the limit on unflushed bytes.
    pub bytes: u64,
}

/// A control batch that the leader must append, to start its epoch or to change the voter set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ControlBatch {
    /// The base offset of the batch, which equals the log end offset.
    pub base: Offset,
    /// The partition leader epoch of the batch.
    pub epoch: LeaderEpoch,
    /// The control records, in log order.
    pub records: Vec<ControlRecord>,
}

/// An event that the driver passes to [`crate::Quorum::step`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Input {
    /// Starts the state machine. Must be the first input.
    Start,
    /// The controller appended records to the leader's log.
    Append(Append),
    /// An fsync finished that covers every offset below `end`.
    Flushed {
        /// The log end offset at the time the fsync was submitted.
        end: Offset,
    },
    /// A log write or fsync failed permanently. The node stops leading, voting and fetching.
    LogFailed,
    /// A snapshot of all records below `end` is durable.
    SnapshotTaken {
        /// The snapshot's end offset, exclusive.
        end: Offset,
        /// The epoch of the last record in the snapshot.
        epoch: LeaderEpoch,
    },
    /// The snapshot requested by [`Action::TakeSnapshot`] could not be written.
    SnapshotFailed,
    /// The driver appended the control batch from [`crate::Quorum::to_write`].
    Written,
    /// The driver failed to append the pending control batch, and the log is unchanged.
    NotWritten,
    /// A Vote request arrived. The state machine returns the response as [`Action::Vote`].
    Vote(VoteRequest),
    /// A BeginQuorumEpoch request arrived. The state machine returns the result as
    /// [`Action::Checked`].
    Claim(BeginEpochRequest),
    /// An EndQuorumEpoch request arrived. The state machine returns the result as
    /// [`Action::Checked`].
    EndOfEpoch(EndEpochRequest),
    /// An [`OutboundRequest`] received a response or failed.
    Answered(RequestOutcome),
    /// Checks the election, check-quorum and snapshot timers.
    Tick,
    /// Begins a graceful shutdown: a leader sends EndQuorumEpoch, and the node stops voting and
    /// fetching.
    Shutdown,
}

/// A side effect that the Raft state machine asks its caller to perform. The caller executes
/// actions in order, as the crate documentation describes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Write and fsync `quorum-state` before executing any later action.
    PersistQuorumState(QuorumState),
    /// Submit an fsync of all records below `through`.
    Flush {
        /// All records below this offset must be on disk when the fsync completes.
        through: Offset,
    },
    /// The high watermark advanced: all records below this offset are committed.
    HighWatermark(Offset),
    /// This node won the election. Its log may still hold uncommitted records of earlier epochs.
    BecameLeader {
        /// The new epoch.
        epoch: LeaderEpoch,
    },
    /// The first batch of the leader's epoch is committed, so the controller may become active.
    Activate {
        /// The leader epoch in which the controller writes.
        epoch: LeaderEpoch,
    },
    /// Write a snapshot of the committed image.
    TakeSnapshot {
        /// The exclusive end offset of the snapshot: the current high watermark.
        end: Offset,
    },
    /// A new snapshot is durable, so older segments and snapshots may be deleted.
    LogStart {
        /// The snapshot's end offset, up to which the log start offset may advance.
        start: Offset,
    },
    /// This node is no longer the leader. The next leader may still commit the records that this
    /// node left uncommitted.
    Resigned {
        /// The epoch in which this node was the leader.
        epoch: LeaderEpoch,
        /// The reason for the resignation.
        reason: ResignReason,
    },
    /// Send a request to another voter, and report the response or failure as [`Input::Answered`].
    Ask(OutboundRequest),
    /// Send this response to the Vote request that was just handled.
    Vote(VoteResult),
    /// Respond with this result to the BeginQuorumEpoch or EndQuorumEpoch request that was just
    /// handled.
    Checked(Result<(), Rejection>),
}

impl Action {
    /// Whether this action sends a request or response to another node. Such actions must wait
    /// until `quorum-state` is durable.
    #[must_use]
    pub const fn is_said(&self) -> bool {
        matches!(self, Self::Ask(_) | Self::Vote(_) | Self::Checked(_))
    }
}

/// Why a leader stopped leading.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResignReason {
    /// The node is shutting down gracefully ([`Input::Shutdown`]).
    Shutdown,
    /// The log cannot be written. After [`Input::LogFailed`], the directory stays offline until a
    /// restart; after [`crate::Quorum::cannot_write`], the node continues as a follower.
    LogFailed,
    /// A request or response carried a higher epoch.
    NewEpoch,
    /// Check quorum failed: no majority of voters fetched recently, so another leader may exist.
    NoMajority,
    /// The leader's removal from the voter set was committed.
    Removed,
}

/// The reason why the state machine rejected an input. Its state is unchanged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RaftError {
    /// The node is not the active leader.
    #[error("node {node} is not the leader of epoch {epoch}")]
    NotLeader {
        /// The local node id.
        node: BrokerId,
        /// The local node's current epoch.
        epoch: LeaderEpoch,
    },
    /// The append would exceed the limit on unflushed bytes. A retry may succeed after the next
    /// fsync.
    #[error(
        "{unflushed} bytes of metadata are waiting to be flushed, and the limit is {limit}; the \
         disk is too slow"
    )]
    Backlog {
        /// Bytes appended since the last flush.
        unflushed: u64,
        /// The maximum number of unflushed bytes.
        limit: u64,
    },
    /// An append without records.
    #[error("an append requires at least one record")]
    EmptyAppend,
    /// The driver reported a flush or snapshot beyond the log end offset that the state machine
    /// knows.
    #[error("offset {got} was reported, but the log end offset is {log_end}")]
    PastLogEnd {
        /// The offset that the driver reported.
        got: Offset,
        /// The log end offset that the state machine knows.
        log_end: Offset,
    },
    /// This node is a controller, but is missing from the static voter set.
    #[error(
        "node {node} is a controller, but the voters are {voters}: add it to \
         controller.quorum.voters or, in a dynamic quorum, copy __cluster_metadata-0 from the \
         active controller, without quorum-state*"
    )]
    NotVoter {
        /// The local node id.
        node: BrokerId,
        /// The ids of the voters.
        voters: Ids,
    },
    /// The epoch in `quorum-state` is lower than the epoch of the log's last record.
    #[error(
        "quorum-state has epoch {state}, but the log has records of epoch {log}; one of them does \
         not belong to this node"
    )]
    EpochBehindLog {
        /// The epoch in `quorum-state`.
        state: LeaderEpoch,
        /// The epoch of the log's last record.
        log: LeaderEpoch,
    },
    /// The driver passed [`Input::Start`] a second time.
    #[error("the quorum is already started")]
    Started,
}

/// Node ids that display as a comma-separated list in error messages.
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
