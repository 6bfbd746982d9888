//! The metadata quorum on this node: carries out what `ottla-raft` decides, on the log
//! `__cluster_metadata-0`, and runs the controller on top of it.
//!
//! A command's records are appended and replayed at once into the controller's speculative state; they
//! are committed when the quorum says so, which takes an fsync on a majority; then the image is published,
//! on a lane of its own, and only then a client gets its response. Other nodes get theirs at the commit.
//! The lock is not held while the disk syncs.

mod commands;
mod decisions;
mod divergence;
mod drive;
mod files;
mod follow;
mod followers;

mod open;
mod requests;
mod retention;
mod session_clock;
mod status;
mod write_health;

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use decisions::{Decision, DecisionLog};
pub use drive::Step;
use drive::Todo;
pub use follow::Followed;
pub use followers::{LogFetch, LogFound, LogRead, QuorumLeader, SnapshotPiece, Until};
pub use open::OpenQuorum;
pub(crate) use open::QuorumDeps;
use ottla_config::BrokerConfig;
use ottla_metadata::batch::{BATCH_BYTES_MAX, BatchPlace, EncodedBatch, encode_batches};
use ottla_metadata::{
    Command, CommandContext, Controller, Image, Outcome, Provenance, Response, VersionedRecord,
};
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Monotonic, Now, Offset};
use ottla_protocol::messages::{BeginTransactionRecord, EndTransactionRecord};
use ottla_protocol::{ErrorCode, Uuid};
use ottla_raft::{
    Append, Endpoint, Input, Quorum, RaftError, ReplicaKey, SnapshotKey, Voter, VoterChange,
    VoterSet,
};
use ottla_replication::partition::Directory;
pub use ottla_rpc::CommandResult;
use ottla_rpc::{BrokerLiveness, ControllerChannel, PeerClient, Sender};
use ottla_runtime::wait::{Promise, WaitList};
use ottla_runtime::{MetadataCache, Scheduler};
use ottla_storage::{AppendError, DeleteWork, Disk, Log, StorageError, is_temporary};
use parking_lot::Mutex;
use session_clock::SessionClock;
use status::StateLock;
use write_health::WriteHealth;

use crate::observability::health::HealthIssues;

/// How long the controller waits after a failed write before it does something by itself.
const REST: Duration = Duration::from_millis(500);

/// Why the metadata log could not be read or written.
#[derive(Debug, thiserror::Error)]
pub enum QuorumError {
    /// A file operation failed.
    #[error("failed to {action} {path}: {source}")]
    Io {
        /// What was tried.
        action: &'static str,
        /// On which file.
        path: PathBuf,
        /// What the system said.
        source: std::io::Error,
    },
    /// A small file.
    #[error(transparent)]
    Dirs(#[from] ottla_storage::dirs::DirsError),
    /// The log failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The log refused an append.
    #[error(transparent)]
    Append(#[from] AppendError),
    /// A batch or record of the metadata log is damaged, or of a later release.
    #[error("metadata log at offset {offset}: {reason}")]
    Damaged {
        /// Where.
        offset: Offset,
        /// What is wrong.
        reason: String,
    },
    /// A record does not fit the ones before it.
    #[error("failed to replay a metadata record: {0}")]
    Replay(String),
    /// A record cannot be encoded.
    #[error("failed to encode a metadata record: {0}")]
    Encode(String),
    /// The quorum refuses.
    #[error(transparent)]
    Raft(#[from] RaftError),
    /// A batch that must not stay could not be cut off.
    #[error("failed to truncate a failed change from the metadata log: {0}")]
    NotTakenBack(#[source] StorageError),
    /// `quorum-state` is unreadable.
    #[error(
        "{path}: {reason}; this file records the node's votes: restore it, and do not delete it if \
         the quorum has several voters"
    )]
    QuorumState {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        reason: String,
    },
}

impl QuorumError {
    /// Whether the same may work in a moment: a full disk, too many open files.
    fn is_temporary(&self) -> bool {
        match self {
            Self::Io { source, .. } => is_temporary(source),
            Self::Storage(error) | Self::Append(AppendError::Storage(error)) => !error.is_fatal(),
            Self::Dirs(error) => error.is_temporary(),
            _ => false,
        }
    }

    fn io(action: &'static str, path: &Path, source: std::io::Error) -> Self {
        Self::Io { action, path: path.to_owned(), source }
    }

    fn encode(error: impl std::fmt::Display) -> Self {
        Self::Encode(error.to_string())
    }

    fn replay(error: impl std::fmt::Display) -> Self {
        Self::Replay(error.to_string())
    }
}

/// The metadata partition of this node.
pub struct MetadataQuorum {
    runtime: Arc<dyn Scheduler<QuorumJob>>,
    cache: Arc<MetadataCache>,
    peers: PeerClient<Self>,
    liveness: Arc<BrokerLiveness>,
    health: Arc<HealthIssues>,
    channel: ControllerChannel,
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    directory: Arc<Directory>,
    state: StateLock,
    /// Held from an input to the last of the actions that it leads to, and while the log is synced.
    order: Mutex<()>,
    /// Held by who publishes an image.
    publishing: Mutex<()>,
    decisions: DecisionLog,
    /// When a failure to follow the log is logged again; it repeats with every fetch.
    follow_error_at: Mutex<Monotonic>,
    in_flight: Mutex<requests::InFlight>,
}

struct State {
    raft: Quorum,
    controller: Controller,
    log: Log,
    /// Appended here and not committed, oldest first. Bounded by the quorum's limit on unflushed bytes.
    pending: VecDeque<Pending>,
    /// Committed and not yet in force.
    committed: Committed,
    /// A job is submitted that publishes that.
    publishes: bool,
    /// A flush job is submitted or running.
    flushing: bool,
    /// The log has to be synced so far.
    flush_through: Offset,
    /// When the running flush was requested.
    flushing_since: Monotonic,
    /// A job is submitted that tells the quorum of the time.
    ticking: bool,
    /// What the controller does by itself waits until then: something could not be written.
    rests_until: Monotonic,
    /// `quorum-state` could not be written: that comes first.
    is_unsaved: bool,
    writes: WriteHealth,
    sessions: SessionClock,
    /// [`Command::Activate`] has yet to be written. Another command could land in an open transaction.
    needs_activation: bool,
    /// The snapshots on the disk, oldest first.
    snapshots: Vec<SnapshotKey>,
    /// Other nodes that wait for more of the log.
    followers: WaitList,
    /// Who waits for a node without a vote to have everything.
    observed: WaitList,
}

/// A batch that waits for its commit.
struct Pending {
    at: Provenance,
    appended: Monotonic,
    answers: Vec<(Arc<Promise<CommandResult>>, Response)>,
}

/// The newest committed image, if it is not published yet, and who waits for that.
#[derive(Default)]
struct Committed {
    image: Option<Image>,
    answers: Vec<(Arc<Promise<CommandResult>>, CommandResult)>,
    /// Responses that do not wait for the image.
    immediate: Vec<(Arc<Promise<CommandResult>>, CommandResult)>,
}

impl Committed {
    fn add(&mut self, batch: Pending, error: Option<ErrorCode>) {
        for (promise, response) in batch.answers {
            let queue =
                if is_inter_node(&response) { &mut self.immediate } else { &mut self.answers };
            queue.push((promise, error.map_or(Ok(response), Err)));
        }
    }
}

/// Whether a node sent the request for itself. Unlike a client, it does not expect to read its change from
/// this node's image, and publishing that image can take long: it creates and deletes logs.
fn is_inter_node(response: &Response) -> bool {
    matches!(
        response,
        Response::BrokerHeartbeat(_)
            | Response::BrokerRegistration(_)
            | Response::ControllerRegistration(_)
            | Response::AlterPartition(_)
            | Response::AssignReplicasToDirs(_)
            | Response::AllocateProducerIds(_)
    )
}

impl MetadataQuorum {
    /// Hands a command to the controller. The promise is kept once the records are committed and, for
    /// a client's command, the image is published.
    pub fn handle_command(
        &self,
        command: Command,
        context: &mut CommandContext<'_>,
    ) -> Arc<Promise<CommandResult>> {
        // A follower responds without the lock, which its disk may hold up.
        if !self.is_leading() {
            return Promise::completed(Err(ErrorCode::NotController));
        }
        let mut state = self.state.lock();
        let is_early = state.needs_activation && command != Command::Activate;
        if state.raft.active_epoch().is_none() || is_early {
            return Promise::completed(Err(ErrorCode::NotController));
        }
        context.next_offset = state.raft.log_end();
        let kraft_version = state.raft.voters().kraft_version();
        state.controller.set_kraft_version(kraft_version);
        let decision = Decision::of(&command, &state.controller, context);
        let Ok(outcome) = state.controller.handle(command, context) else {
            return Promise::completed(Err(ErrorCode::NotController));
        };
        let promise = Promise::new();
        let decision = decision.map(|decision| decision.with(&outcome.records));
        self.decisions.log_notices(&state.controller.take_notices(), context.now.monotonic);
        if outcome.records.is_empty() {
            state.needs_activation = false;
            // It may have been decided by what is not committed yet, or not in force.
            if let Some(last) = state.pending.back_mut() {
                last.answers.push((Arc::clone(&promise), outcome.response));
            } else if state.publishes && !is_inter_node(&outcome.response) {
                state.committed.answers.push((Arc::clone(&promise), Ok(outcome.response)));
            } else {
                drop(state);
                promise.complete(Ok(outcome.response));
            }
            return promise;
        }
        let mut todo = Todo::default();
        match state.append(outcome, &promise, context.now, &mut todo) {
            Ok(()) => {
                state.needs_activation = false;
                if !state.raft.is_alone() {
                    state.followers.take_into(&mut todo.wakes);
                }
                drop(state);
                todo.wakes.deliver();
                if todo.flush {
                    self.runtime.submit(QuorumJob::FlushMetadata);
                }
                if let Some(decision) = decision {
                    self.decisions.log(&decision, context.now.monotonic);
                }
            }
            Err(error) => {
                state.rests_until = context.now.monotonic.plus(REST);
                drop(state);
                promise.complete(Err(self.append_failed(&error)));
            }
        }
        promise
    }

    /// Calls `look` with the quorum's state, for DescribeQuorum.
    pub fn describe(&self, now: Now) -> ottla_raft::Description {
        self.state.lock().raft.describe(now)
    }

    /// The finalized kraft.version.
    #[must_use]
    pub fn kraft_version(&self) -> i16 {
        self.state.status().kraft_version
    }

    /// Whether elections have come to nothing for some time: twelve take about three seconds.
    pub(crate) fn lacks_leader(&self) -> bool {
        self.state.status().defeats >= 12
    }

    /// Whether this node is the active controller, or about to be.
    pub(crate) fn is_leading(&self) -> bool {
        self.state.status().is_leading
    }

    /// The process of a broker is gone, which had registered with that epoch: its leaderships move now.
    pub(crate) fn end_session(&self, id: BrokerId, epoch: i64) {
        self.state.lock().controller.end_session(id, epoch);
        self.runtime.schedule_control(self.runtime.monotonic());
    }

    /// Whether this node is the only controller that votes: it leads always, and nobody else has to be
    /// asked.
    #[must_use]
    pub fn is_alone(&self) -> bool {
        self.state.status().is_alone
    }

    /// Since when this node's disk has rejected metadata that a leader on another node offers. `None` while
    /// no such leader makes progress.
    #[must_use]
    pub fn write_failing_since(&self) -> Option<Monotonic> {
        self.state.status().write_failing_since
    }

    /// Resigns if this node leads and another voter can take over. Returns whether it did.
    fn cannot_write(&self, reason: &dyn std::fmt::Display) -> bool {
        let (mut todo, now) = (Todo::default(), self.runtime.now());
        let mut state = self.state.lock();
        let actions = state.raft.cannot_write(now);
        if actions.is_empty() {
            return false;
        }
        for action in actions {
            state.take(action, now, &mut todo);
        }
        drop(state);
        tracing::warn!(
            "resigning as the active controller: {reason}; check the disk of {}",
            self.dir.display()
        );
        self.finish(todo);
        true
    }

    fn append_failed(&self, error: &QuorumError) -> ErrorCode {
        if error.is_temporary() {
            // An epoch is not begun either: the candidate asks again.
            self.health.on_disk_full(&self.directory, &error.to_string(), self.runtime.now());
            // Nothing was written, so the sender can safely retry with the successor.
            let has_resigned = self.cannot_write(error);
            return if has_resigned {
                ErrorCode::NotController
            } else {
                ErrorCode::KafkaStorageError
            };
        }
        tracing::error!("failed to write a metadata change: {error}");
        if matches!(error, QuorumError::Raft(_)) {
            return ErrorCode::RequestTimedOut;
        }
        self.directory.take_offline(&error.to_string());
        let (mut todo, now) = (Todo::default(), self.runtime.now());
        let mut state = self.state.lock();
        for action in state.raft.step(Input::LogFailed, now).unwrap_or_default() {
            state.take(action, now, &mut todo);
        }
        drop(state);
        self.finish(todo);
        ErrorCode::KafkaStorageError
    }
}

impl State {
    /// The offset after the last record that this node knows to be committed.
    fn committed_end(&self) -> Offset {
        self.controller.image().provenance().offset.plus(1)
    }

    /// Writes an outcome's records and replays them into the speculative state.
    fn append(
        &mut self,
        outcome: Outcome,
        promise: &Arc<Promise<CommandResult>>,
        now: Now,
        todo: &mut Todo,
    ) -> Result<(), QuorumError> {
        let epoch = self.raft.active_epoch().unwrap_or(LeaderEpoch::NONE);
        let place = BatchPlace { base: self.raft.log_end(), epoch, timestamp: now.wall };
        let Outcome { mut records, atomic, response } = outcome;
        let encode = |records: &[_]| encode_batches(records, place, BATCH_BYTES_MAX);
        let mut batches = encode(&records).map_err(QuorumError::encode)?;
        if atomic && batches.len() > 1 {
            records = in_transaction(records);
            batches = encode(&records).map_err(QuorumError::encode)?;
        }
        self.write(&batches, epoch, now, todo)?;
        let mut records = records.into_iter().map(|versioned| versioned.record);
        for batch in batches {
            let records: Vec<_> = records.by_ref().take(batch.count as usize).collect();
            let offset = batch.base.plus(i64::from(batch.count) - 1);
            let at = Provenance { offset, epoch, timestamp: place.timestamp };
            self.controller.replay(at, &records).map_err(QuorumError::replay)?;
            self.pending.push_back(Pending { at, appended: now.monotonic, answers: Vec::new() });
        }
        if let Some(last) = self.pending.back_mut() {
            last.answers.push((Arc::clone(promise), response));
        }
        Ok(())
    }

    /// Writes batches to the log, all of them or none: one without the others would be half of what
    /// was asked for, or an open transaction into which later commands would write.
    fn write(
        &mut self,
        batches: &[EncodedBatch],
        epoch: LeaderEpoch,
        now: Now,
        todo: &mut Todo,
    ) -> Result<(), QuorumError> {
        let before = self.log.log_end_offset();
        let written = self.write_in_order(batches, epoch, now, todo);
        if written.is_err() && self.log.log_end_offset() > before {
            self.log.truncate_to(before).map_err(QuorumError::NotTakenBack)?;
        }
        written
    }

    fn write_in_order(
        &mut self,
        batches: &[EncodedBatch],
        epoch: LeaderEpoch,
        now: Now,
        todo: &mut Todo,
    ) -> Result<(), QuorumError> {
        // Written first: a full disk must not leave the quorum believing in a batch.
        for batch in batches {
            debug_assert_eq!(
                self.log.log_end_offset(),
                batch.base,
                "the batch goes to the log end"
            );
            self.log.append_own(&batch.bytes, None, epoch, now)?;
        }
        let append = Append {
            records: batches.iter().map(|batch| batch.count).sum(),
            bytes: batches.iter().map(|batch| batch.bytes.len() as u64).sum(),
        };
        for action in self.raft.step(Input::Append(append), now)? {
            self.take(action, now, todo);
        }
        Ok(())
    }
}

/// Puts records that do not fit into one batch between the marks of a metadata transaction
/// (KIP-868), so that nobody sees half of them.
fn in_transaction(records: Vec<VersionedRecord>) -> Vec<VersionedRecord> {
    let begin = VersionedRecord::v0(BeginTransactionRecord::default());
    let end = VersionedRecord::v0(EndTransactionRecord::default());
    std::iter::once(begin).chain(records).chain(std::iter::once(end)).collect()
}

/// The voters of `controller.quorum.voters`, if it is set.
#[must_use]
pub fn static_voters(config: &BrokerConfig) -> Option<VoterSet> {
    let voters = config.quorum_voters();
    let voter = |voter: ottla_config::Voter| Voter {
        key: ReplicaKey { id: BrokerId(voter.id), directory_id: Uuid::ZERO },
        endpoints: vec![Endpoint {
            listener: config.controller_listener_names().first().cloned().unwrap_or_default(),
            host: voter.server.host,
            port: voter.server.port,
        }],
        kraft_versions: (0, 0),
    };
    (!voters.is_empty()).then(|| VoterSet::new(voters.into_iter().map(voter)))
}

/// The quorum's blocking work.
pub(crate) enum QuorumJob {
    FlushMetadata,
    SnapshotMetadata,
    PublishMetadata,
    StepQuorum(Step),
    ChangeVoters(VoterChange, Until, Arc<Promise<CommandResult>>),
    FollowMetadata(Followed),
    Delete(DeleteWork),
}

impl Sender for MetadataQuorum {
    fn peers(&self) -> &PeerClient<Self> {
        &self.peers
    }
}
