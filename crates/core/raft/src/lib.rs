//! The metadata quorum (KRaft: KIP-595, KIP-853, KIP-996) as a pure state machine. Corresponds to
//! Kafka's `KafkaRaftClient`.
//!
//! [`Quorum::step`] takes one [`Input`] and the current time, and returns [`Action`]s. This crate
//! uses no clock, file, socket or thread.
//!
//! # Driver contract
//!
//! The driver (`broker`) owns the log `__cluster_metadata-0`, the file `quorum-state` and the state
//! that is built from the log. It must follow these rules:
//!
//! 1. Before [`Quorum::new`], recover the log, **fsync the recovered records** and read
//!    `quorum-state` ([`QuorumState::parse`]). Take the voter set from the first source that has
//!    one: the log, the newest snapshot, the bootstrap snapshot, `controller.quorum.voters`.
//! 2. Pass inputs one at a time, and execute the returned actions **in order**. Each must finish
//!    before the next, except [`Action::Flush`], which is only submitted. [`Input::Append`] and
//!    [`Quorum::observe`] may come from any thread, because they never change `quorum-state`.
//! 3. Make [`Action::PersistQuorumState`] durable (temporary file, fsync, rename, directory fsync)
//!    before any later action: a lost vote could elect two leaders in one epoch. If the write
//!    fails, drop the outgoing messages ([`Action::is_said`]) but execute the local actions, so
//!    that a resigned leader stops. Retry the write before the actions of the next input.
//! 4. After each step, append the control batch from [`Quorum::to_write`], if any, and pass
//!    [`Input::Written`]. Likewise, append data before passing [`Input::Append`], so that the
//!    state machine never counts a batch that failed to write. Neither append has to be durable
//!    before the next input. Report a permanent write failure as [`Input::LogFailed`].
//! 5. For [`Action::Flush`], fsync every offset below `through`, then pass [`Input::Flushed`] with
//!    the log end offset **at the time the fsync was submitted**. Only then does the local log
//!    count towards the high watermark. The `flush.*` settings do not apply to this log.
//! 6. On [`Action::HighWatermark`], publish the metadata image at that offset, then send the
//!    responses that waited for the commit.
//! 7. On [`Action::Activate`], all earlier records are committed and replayed. The controller may
//!    append its activation records and then handle commands.
//! 8. On [`Action::Resigned`], the controller stops handling commands. The outcome of a pending
//!    command is unknown until its records are committed or truncated under the next leader.
//! 9. Call [`Quorum::fetch_due`] after each step, and pass each response to [`Quorum::fetched`].
//! 10. Pass [`Input::Tick`] no later than [`Quorum::next_deadline`].

mod action;
mod control;
mod disk;
mod election;
mod follower;
mod leader;
mod lost_records;
mod membership;
mod message;
mod node;
mod progress;
mod quorum_state;
mod snapshots;
#[cfg(test)]
mod tests;
mod voters;

pub use action::{
    Action, Append, ControlBatch, Input, RaftError, ResignReason, Start, VoterSource,
};
pub use control::{ControlRecord, decode_control, encode_control, snapshot_header};
pub use follower::{FetchAction, FetchFailure, Fetched, OutboundFetch};
pub use lost_records::LogPosition;
pub use membership::VoterChange;
pub use message::{
    Address, BeginEpochRequest, EndEpochRequest, OutboundRequest, RaftRequest, RaftResponse,
    Rejection, RequestOutcome, VoteRequest, VoteResult,
};
pub use node::{Description, Quorum, QuorumConfig, ReplicaDescription, Timing};
pub use progress::{FetchValidation, LogFacts, OBSERVERS_MAX, SnapshotKey};
pub use quorum_state::{InvalidQuorumState, QuorumState};
pub use voters::{Endpoint, KRAFT_VERSIONS, ReplicaKey, Voter, VoterSet};
