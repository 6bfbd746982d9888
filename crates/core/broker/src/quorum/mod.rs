//! The KRaft metadata quorum: executes the actions of `ottla-raft` on the `__cluster_metadata-0` log and runs
//! the controller on top of it.
//!
//! A command's records are appended and immediately replayed into the controller's speculative (uncommitted)
//! state. They commit once a majority of voters has synced them. A node's own request, such as a heartbeat,
//! gets its response at the commit; a client's request also waits until the image is published.
//!
//! Lock order: `publish_lock`, `step_lock`, `state`, then the status inside `StateLock`.
//! - Publishing takes other components' locks and may then flush, so take those locks before `step_lock`.
//! - `state` is released while the log is flushed and while `quorum-state` or a snapshot is written.
//! - The mutation quota and the rate limits of `decisions` are locked under `state`.
//! - No lock is taken while `in_flight`, `follow_error_at`, `scrub_schedule` or the status is locked.

mod commands;
mod contacts;
mod decisions;
mod divergence;
mod drive;
mod follower;
mod healing;
mod history;
mod inspect;
mod leader;
mod open;
mod pre_vote;
pub mod recovery;
mod requests;
mod retention;
mod scrub;
mod segments;
mod session_clock;
mod set_aside;
mod snapshot;
mod state_file;
mod stats;
mod status;
mod survey;
mod synced_end;
mod write_health;

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

pub(crate) use contacts::Contact;
pub(crate) use drive::RaftStep;
pub use follower::Followed;
pub use inspect::stored_image;
pub use leader::{LogFetch, LogFound, Until};
pub(crate) use leader::{LogRead, QuorumLeader, SnapshotPiece};
pub(crate) use open::{OpenQuorum, QuorumDeps};
use ottla_config::BrokerConfig;
use ottla_locks::Mutex;
use ottla_metadata::batch::{BATCH_BYTES_MAX, EncodedBatch, write_batches};
use ottla_metadata::{
    CommandContext, Controller, ControllerCommand, ControllerResponse, ControllerResult, Image,
    Provenance, VersionedRecord,
};
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Monotonic, Now, Offset};
use ottla_protocol::messages::{BeginTransactionRecord, EndTransactionRecord};
use ottla_protocol::records::BatchPlace;
use ottla_protocol::{ErrorCode, Uuid};
use ottla_raft::{
    Append, Endpoint, Input, Quorum, RaftError, ReplicaKey, SnapshotKey, Voter, VoterChange,
    VoterSet,
};
use ottla_replication::partition::Directory;
pub(crate) use ottla_runtime::rpc::ControllerReply;
use ottla_runtime::rpc::{BrokerLiveness, ControllerChannel, PeerClient, Sender};
use ottla_runtime::wait::{Promise, WaitList};
use ottla_runtime::{MetadataCache, Scheduler};
use ottla_storage::{AppendError, DeleteWork, Disk, Log, StorageError, is_temporary};
pub use stats::QuorumCounters;

use self::decisions::{Decision, DecisionLog};
use self::divergence::DivergenceGuard;
use self::drive::Effects;
use self::session_clock::SessionClock;
use self::status::{StateGuard, StateLock};
use self::synced_end::SyncedEndFile;
use self::write_health::WriteHealth;
use crate::observability::health::HealthIssues;

/// The controller's own commands pause this long after a failed write. Also the interval of hung fsync
/// checks.
const WRITE_BACKOFF: Duration = Duration::from_millis(500);

/// An error in reading or writing the metadata log.
#[derive(Debug, thiserror::Error)]
pub enum QuorumError {
    /// A file operation failed.
    #[error("failed to {action} {path}: {source}")]
    Io {
        /// The operation, such as "read".
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// A state file, such as `quorum-state`, could not be read or written, or is invalid.
    #[error(transparent)]
    Dirs(#[from] ottla_storage::dirs::DirsError),
    /// A storage operation on the log failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The log rejected an append.
    #[error(transparent)]
    Append(#[from] AppendError),
    /// A batch or record is corrupt, or was written by a later release.
    #[error("metadata log at offset {offset}: {reason}")]
    Damaged {
        /// The offset at which reading failed.
        offset: Offset,
        /// The decoding or read error.
        reason: String,
    },
    /// A snapshot is incomplete, or fails a checksum.
    #[error("{name} is corrupt: {reason}")]
    CorruptSnapshot {
        /// The snapshot's path, or its origin.
        name: String,
        /// The decoding error.
        reason: String,
    },
    /// A record is inconsistent with the preceding records.
    #[error("failed to replay a metadata record: {0}")]
    Replay(String),
    /// A record cannot be encoded.
    #[error("failed to encode a metadata record: {0}")]
    Encode(String),
    /// The Raft state machine rejected an input.
    #[error(transparent)]
    Raft(#[from] RaftError),
    /// The batches of a failed append could not be truncated.
    #[error("failed to truncate a failed change from the metadata log: {0}")]
    NotTakenBack(#[source] StorageError),
    /// The state of a file or directory keeps the node out of the quorum.
    #[error("{path}: {reason}")]
    QuorumState {
        /// The path of the file.
        path: PathBuf,
        /// The cause.
        reason: String,
    },
}

impl QuorumError {
    /// Whether a retry may succeed, as with a full disk or too many open files.
    fn is_temporary(&self) -> bool {
        match self {
            Self::Io { source, .. } => is_temporary(source),
            Self::Storage(error) | Self::Append(AppendError::Storage(error)) => {
                !error.is_fatal() && !matches!(error, StorageError::Unreadable(_))
            }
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

/// This node's replica of the metadata log, with its Raft state machine and controller.
pub struct MetadataQuorum {
    pub(crate) runtime: Arc<dyn Scheduler<QuorumJob>>,
    cache: Arc<MetadataCache>,
    peers: PeerClient<Self>,
    liveness: Arc<BrokerLiveness>,
    health: Arc<HealthIssues>,
    channel: ControllerChannel,
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    directory: Arc<Directory>,
    state: StateLock,
    /// Serializes Raft steps and log flushes, which release `state` while they wait for the disk.
    step_lock: Mutex<()>,
    /// Held while an image is published.
    publish_lock: Mutex<()>,
    decisions: DecisionLog,
    divergence: DivergenceGuard,
    synced_end: SyncedEndFile,
    /// The earliest time to log another retriable replication error, which recurs with every fetch.
    follow_error_at: Mutex<Monotonic>,
    in_flight: Mutex<requests::InFlight>,
    scrub_schedule: Mutex<scrub::ScrubSchedule>,
}

/// The quorum's jobs, which may block on the disk.
pub(crate) enum QuorumJob {
    /// Syncs the metadata log, so that the synced records can be committed.
    FlushMetadata,
    /// Writes a snapshot of the committed metadata image.
    SnapshotMetadata,
    /// Verifies the metadata files, and replaces damaged ones with a snapshot.
    ScrubMetadata,
    /// Syncs the file that records up to where the metadata log was synced.
    SyncEvidence,
    /// Publishes the committed metadata image, and completes the requests that wait for it.
    PublishMetadata,
    /// Feeds one input, such as a vote request, to the Raft state machine.
    StepRaft(RaftStep),
    /// Computes a self-healing plan, which takes no lock.
    PlanHealing(Box<ottla_metadata::PlanningTask>),
    /// Changes the voter set (KIP-853).
    ChangeVoters(VoterChange, Until, Arc<Promise<ControllerReply>>),
    /// Processes another node's response to a fetch of the metadata log or its snapshot.
    FollowMetadata(Followed),
    /// Removes segments of the metadata log that were renamed to `.deleted`.
    Delete(DeleteWork),
}

impl MetadataQuorum {
    /// Submits a command to the controller. The promise completes once the records are committed and, for a
    /// client's command, the image is published.
    pub(crate) fn decide_and_append(
        &self,
        command: ControllerCommand,
        context: &mut CommandContext<'_>,
    ) -> Arc<Promise<ControllerReply>> {
        // On a follower, reject without taking the state lock, which a slow disk write may hold.
        if !self.is_leading() {
            return Promise::completed(Err(ErrorCode::NotController));
        }
        let mut state = self.state.lock();
        let awaits_activation = state.needs_activation && command != ControllerCommand::Activate;
        if state.raft.active_epoch().is_none() || awaits_activation {
            return Promise::completed(Err(ErrorCode::NotController));
        }
        if state.needs_activation
            && let Some(reason) = state.controller.bootstrap_refusal()
        {
            state.backoff_until = context.now.monotonic.plus(WRITE_BACKOFF);
            drop(state);
            self.runtime.exit(&reason);
            return Promise::completed(Err(ErrorCode::NotController));
        }
        context.next_offset = state.raft.log_end();
        let kraft_version = state.raft.voters().kraft_version();
        state.controller.set_kraft_version(kraft_version);
        let decision = Decision::of(&command, &state.controller, context);
        let Ok(outcome) = state.controller.execute(command, context) else {
            return Promise::completed(Err(ErrorCode::NotController));
        };
        let promise = Promise::new();
        let decision = decision.map(|decision| decision.with(&outcome.records));
        self.decisions.log_notices(&state.controller.take_notices(), context.now.monotonic);
        if outcome.records.is_empty() {
            state.needs_activation = false;
            // The response may depend on uncommitted or unpublished records, so it waits for them.
            if let Some(last) = state.pending.back_mut() {
                last.responses.push((Arc::clone(&promise), outcome.response));
            } else if state.publish_queued && !is_inter_node(&outcome.response) {
                state.committed.responses.push((Arc::clone(&promise), Ok(outcome.response)));
            } else {
                drop(state);
                promise.complete(Ok(outcome.response));
            }
            return promise;
        }
        if self.append_outcome(state, outcome, &promise, context.now)
            && let Some(decision) = decision
        {
            self.decisions.log(&decision, context.now.monotonic);
        }
        promise
    }

    /// Appends an outcome's records, releases the lock and starts their replication. If the write fails, completes
    /// `promise` with the error and returns false.
    fn append_outcome(
        &self,
        mut state: StateGuard<'_>,
        outcome: ControllerResult,
        promise: &Arc<Promise<ControllerReply>>,
        now: Now,
    ) -> bool {
        let mut effects = Effects::default();
        if let Err(error) = state.append(outcome, promise, now, &mut effects) {
            state.backoff_until = now.monotonic.plus(WRITE_BACKOFF);
            drop(state);
            promise.complete(Err(self.on_write_error(&error)));
            return false;
        }
        state.needs_activation = false;
        if !state.raft.is_alone() {
            state.delayed_fetches.take_into(&mut effects.wakes);
        }
        drop(state);
        effects.wakes.deliver();
        if effects.flush {
            self.runtime.submit(QuorumJob::FlushMetadata);
        }
        true
    }

    /// Returns the quorum's state for DescribeQuorum.
    pub fn describe(&self, now: Now) -> ottla_raft::Description {
        self.state.lock().raft.describe(now)
    }

    /// The finalized kraft.version.
    #[must_use]
    pub fn kraft_version(&self) -> i16 {
        self.state.status().kraft_version
    }

    /// Whether this node is the active controller, or about to be.
    pub(crate) fn is_leading(&self) -> bool {
        self.state.status().is_leading
    }

    /// The active controller, if this node knows one.
    pub(crate) fn leader_id(&self) -> Option<BrokerId> {
        self.state.status().leader_id
    }

    /// Ends a dead broker's session if its broker epoch is `epoch`, so that its leaderships move immediately.
    fn end_session(&self, id: BrokerId, epoch: i64) {
        self.state.lock().controller.end_session(id, epoch);
        self.runtime.schedule_control(self.runtime.monotonic());
    }

    /// Whether this node is the only voter, and therefore always the leader.
    #[must_use]
    pub fn is_alone(&self) -> bool {
        self.state.status().is_alone
    }

    /// When this node began failing to write the metadata that it fetches. `None` if writes succeed, or if no
    /// remote leader is making progress.
    #[must_use]
    pub fn write_failing_since(&self) -> Option<Monotonic> {
        self.state.status().write_failing_since
    }

    /// Resigns if this node leads and another voter can take over. Returns whether it did.
    fn try_resign(&self, reason: &dyn std::fmt::Display) -> bool {
        let mut effects = Effects::default();
        let now = self.runtime.now();
        let mut state = self.state.lock();
        let actions = state.raft.cannot_write(now);
        if actions.is_empty() {
            return false;
        }
        for action in actions {
            state.apply(action, now, &mut effects);
        }
        drop(state);
        tracing::warn!(
            "resigning as the active controller: {reason}; check the disk of {}",
            self.dir.display()
        );
        self.finish(effects);
        true
    }

    fn on_write_error(&self, error: &QuorumError) -> ErrorCode {
        if error.is_temporary() {
            // Report the failure, but keep the directory online: a retry may succeed.
            self.health.on_disk_full(&self.directory, &error.to_string(), self.runtime.now());
            // Resign if possible. Nothing was written, so the sender can safely retry with the next leader.
            let has_resigned = self.try_resign(error);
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
        let mut effects = Effects::default();
        let now = self.runtime.now();
        let mut state = self.state.lock();
        for action in state.raft.step(Input::LogFailed, now).unwrap_or_default() {
            state.apply(action, now, &mut effects);
        }
        drop(state);
        self.finish(effects);
        ErrorCode::KafkaStorageError
    }
}

impl Sender for MetadataQuorum {
    fn peers(&self) -> &PeerClient<Self> {
        &self.peers
    }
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

struct State {
    raft: Quorum,
    controller: Controller,
    log: Log,
    /// This node's uncommitted batches, oldest first. Bounded by the limit on unflushed bytes.
    pending: VecDeque<PendingBatch>,
    /// The committed changes that are not yet published.
    committed: Committed,
    /// Whether a publish job is queued.
    publish_queued: bool,
    /// Whether a flush job is queued or running.
    flushing: bool,
    /// The offset up to which the log must be flushed.
    flush_through: Offset,
    /// When the running flush was requested.
    flushing_since: Monotonic,
    /// Since when a job with [`Input::Tick`] is queued; `None` if there is none.
    tick_queued_since: Option<Monotonic>,
    /// After a failed write, the controller's own commands are deferred until this time.
    backoff_until: Monotonic,
    /// Whether the last write of `quorum-state` failed. The next Raft step then retries the write first.
    quorum_state_dirty: bool,
    /// Whether the leader found no divergence in the latest fetch.
    was_fetch_accepted: bool,
    /// The high watermark that a leader last reported. A follower's own is at most its log end.
    leader_high_watermark: Option<Offset>,
    writes: WriteHealth,
    counters: QuorumCounters,
    sessions: SessionClock,
    /// Measures the controller's unresponsive time like `sessions`, at the finer resolution that
    /// fast failover needs.
    silences: SessionClock,
    /// Whether [`ControllerCommand::Activate`] has yet to run. Until it does, other commands are rejected: their
    /// records could land in a metadata transaction that the previous leader left open.
    needs_activation: bool,
    /// The snapshots on the disk, oldest first.
    snapshots: Vec<SnapshotKey>,
    /// Fetch requests that wait for new records or a new high watermark.
    delayed_fetches: WaitList,
    /// AddRaftVoter requests that wait for an observer to catch up.
    catch_up_waiters: WaitList,
}

/// An uncommitted batch, and the responses that wait for its commit.
struct PendingBatch {
    at: Provenance,
    appended: Monotonic,
    responses: Vec<(Arc<Promise<ControllerReply>>, ControllerResponse)>,
}

/// The newest committed but unpublished image, and the responses that wait for its publication.
#[derive(Default)]
struct Committed {
    image: Option<Image>,
    responses: Vec<(Arc<Promise<ControllerReply>>, ControllerReply)>,
    /// Responses to the requests of other nodes, which are sent without waiting for publication.
    immediate: Vec<(Arc<Promise<ControllerReply>>, ControllerReply)>,
}

impl Committed {
    fn add(&mut self, batch: PendingBatch, error: Option<ErrorCode>) {
        for (promise, response) in batch.responses {
            let queue =
                if is_inter_node(&response) { &mut self.immediate } else { &mut self.responses };
            queue.push((promise, error.map_or(Ok(response), Err)));
        }
    }
}

/// Whether the response is to a node's own request, not a client's. A node does not read its change back from
/// this node's image, so it need not wait for publishing, which is slow when it creates or deletes logs.
fn is_inter_node(response: &ControllerResponse) -> bool {
    matches!(
        response,
        ControllerResponse::BrokerHeartbeat(_)
            | ControllerResponse::BrokerRegistration(_)
            | ControllerResponse::ControllerRegistration(_)
            | ControllerResponse::AlterPartition(_)
            | ControllerResponse::AssignReplicasToDirs(_)
            | ControllerResponse::AllocateProducerIds(_)
    )
}

impl State {
    /// The offset after the last record that this node knows to be committed.
    fn committed_end(&self) -> Offset {
        self.controller.image().provenance().offset.plus(1)
    }

    /// Appends a command's records to the log, and replays them into the controller's uncommitted state.
    fn append(
        &mut self,
        outcome: ControllerResult,
        promise: &Arc<Promise<ControllerReply>>,
        now: Now,
        effects: &mut Effects,
    ) -> Result<(), QuorumError> {
        let epoch = self.raft.active_epoch().unwrap_or(LeaderEpoch::NONE);
        let position = BatchPlace { base: self.raft.log_end(), epoch, timestamp: now.wall };
        let ControllerResult { mut records, atomic, response } = outcome;
        let encode = |records: &[_]| write_batches(records, position, BATCH_BYTES_MAX);
        let mut batches = encode(&records).map_err(QuorumError::encode)?;
        if atomic && batches.len() > 1 {
            records = in_transaction(records);
            batches = encode(&records).map_err(QuorumError::encode)?;
        }
        self.write(&batches, epoch, now, effects)?;
        let mut records = records.into_iter().map(|versioned| versioned.record);
        for batch in batches {
            let records: Vec<_> = records.by_ref().take(batch.count as usize).collect();
            let offset = batch.base.plus(i64::from(batch.count) - 1);
            let at = Provenance { offset, epoch, timestamp: position.timestamp };
            self.controller.replay_batch(at, &records).map_err(QuorumError::replay)?;
            let appended = now.monotonic;
            self.pending.push_back(PendingBatch { at, appended, responses: Vec::new() });
        }
        if let Some(last) = self.pending.back_mut() {
            last.responses.push((Arc::clone(promise), response));
        }
        Ok(())
    }

    /// Appends all of the batches or none. A partial append would leave half a change, or an open transaction
    /// into which later commands would write.
    fn write(
        &mut self,
        batches: &[EncodedBatch],
        epoch: LeaderEpoch,
        now: Now,
        effects: &mut Effects,
    ) -> Result<(), QuorumError> {
        let before = self.log.log_end_offset();
        let written = self.write_in_order(batches, epoch, now, effects);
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
        effects: &mut Effects,
    ) -> Result<(), QuorumError> {
        // Append to the log before telling Raft, so that Raft never counts a batch that failed to write.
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
        self.counters.appended_records += u64::from(append.records);
        for action in self.raft.step(Input::Append(append), now)? {
            self.apply(action, now, effects);
        }
        Ok(())
    }
}

/// Wraps records that exceed one batch in a metadata transaction (KIP-868), so that they apply atomically.
fn in_transaction(records: Vec<VersionedRecord>) -> Vec<VersionedRecord> {
    let begin = VersionedRecord::v0(BeginTransactionRecord::default());
    let end = VersionedRecord::v0(EndTransactionRecord::default());
    std::iter::once(begin).chain(records).chain(std::iter::once(end)).collect()
}
