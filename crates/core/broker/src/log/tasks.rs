//! The log manager's background work, divided into tasks that may run in parallel.
//!
//! Each log directory has three [`JobSequence`]s, so a slow disk delays no other disk, and neither a deletion nor
//! a `syncfs` delays the same disk's checkpoints. Each cleaner and each mover is a sequence too.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use ottla_config::keys;
use ottla_locks::Mutex;
use ottla_protocol::Uuid;
use ottla_protocol::ids::BrokerId;
use ottla_replication::partition::{Directory, PartitionId};
use ottla_storage::{DeleteWork, Disk};

use super::checkpoints::{CleanerOffsets, ReplacedLog};
use super::claims::LogName;
use super::flusher::FlushTimes;
use super::repair::Repairer;
use super::retention::Scope;
use super::scrub::DirectoryScrub;
use super::{DiskUsage, LogJob, LogManager};

/// The jobs of one queue and sequence run one at a time, in the order of their submission. Different sequences
/// may run in parallel. A log directory's number is its position in `Broker::directories`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum JobSequence {
    /// The jobs that belong to no other sequence of their queue.
    Node,
    /// The health checks, and other jobs that access no disk.
    Health,
    /// The flushes, commits or cold reads of a partition.
    Partition(PartitionId),
    /// The coordinator loads of a partition, which may take minutes.
    Load(PartitionId),
    /// The fetch responses of one of a leader's `num.replica.fetchers`.
    Fetcher(BrokerId, u8),
    /// The changes from that fetcher's responses that may wait for an fsync.
    FetcherSyncs(BrokerId, u8),
    /// The checkpoints and disk usage checks of a log directory.
    Checkpoints(usize),
    /// The background flushes of a log directory.
    Flushes(usize),
    /// Retention, deletion, scrubbing and repair in a log directory.
    Cleanup(usize),
    /// The steps of one of the `log.cleaner.threads`.
    Cleaner(usize),
    /// The steps of one of the `num.replica.alter.log.dirs.threads`.
    Mover(usize),
    /// The steps of tiered storage that concern no single partition.
    Remote,
    /// The updates of the files with which a restarted broker proves that it has lost no records.
    RestartProof,
    /// The backlog of the coordinator shard that a partition stores.
    Shard(PartitionId),
    /// The transaction markers of a partition.
    Markers(PartitionId),
    /// The deferred metadata changes of the replicas in the log directory with this id.
    ReplicaChanges(Uuid),
    /// The truncations of the followers in the log directory with this id.
    Truncations(Uuid),
    /// The dead letters from the log directory with the first id: their preparation, or their appends to the local
    /// directory with the second id.
    DeadLetters(Uuid, Option<Uuid>),
}

/// A unit of background work on one log directory, or one step of a cleaner or a mover.
pub(crate) struct BackgroundTask(pub(super) Task);

pub(super) enum Task {
    Directory(Arc<DirectoryState>, DirectoryWork),
    Retention(Arc<DirectoryState>, PartitionId),
    Delete(Arc<DirectoryState>, DeleteWork),
    RemoveDirectory(Arc<DirectoryState>, PathBuf),
    DeleteDeferred(Arc<DirectoryState>),
    Clean(usize),
    Move(usize),
    RestartProof,
}

/// The recurring work of a log directory. Each kind is queued at most once, so a hung disk builds no backlog.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DirectoryWork {
    /// Applies retention to every log.
    Retention,
    /// Expires the idle producers of every log.
    ExpireProducers,
    /// Flushes the logs with unsynced records older than `flush.ms` or `ottla.log.background.flush.ms`.
    FlushAged,
    /// Checkpoints the high watermarks.
    HighWatermarks,
    /// Checkpoints the recovery points and log start offsets.
    RecoveryPoints,
    /// Checkpoints the log start offsets, for DeleteRecords.
    LogStarts,
    /// Measures the free disk space.
    DiskUsage,
    /// Verifies the next stored batches.
    Scrub,
    /// Rewrites the next segment that has empty batches of an earlier release.
    Repair,
    /// Reads the unreadable pages again.
    RecheckUnreadable,
    /// Stores the remaining hold on expiry after a jump of the wall clock.
    ClockHold,
    /// Deletes the copies of truncated records that have expired, and reports the others.
    TruncatedRecords,
    /// Reports the transactions that no coordinator will end.
    HangingTransactions,
}

/// The state of one log directory's background work.
pub(super) struct DirectoryState {
    /// The position in `LogContext::directories`.
    pub(super) number: usize,
    pub(super) directory: Arc<Directory>,
    /// One bit for each [`DirectoryWork`] that is queued and has not started.
    queued: AtomicU16,
    /// The partitions whose [`Task::Retention`] is queued and has not started.
    pub(super) retention_requests: Mutex<BTreeMap<PartitionId, Scope>>,
    /// The logs of removed replicas that wait for [`Task::DeleteDeferred`].
    pub(super) deferred_deletions: Mutex<BTreeSet<LogName>>,
    pub(super) flush_times: Mutex<FlushTimes>,
    pub(super) cleaner_offsets: Mutex<CleanerOffsets>,
    /// The logs that are moving out of the directory, from their switch until it is durable.
    pub(super) replaced: Mutex<BTreeMap<LogName, ReplacedLog>>,
    pub(super) scrub: DirectoryScrub,
    pub(super) repairer: Repairer,
    /// The result of the last disk usage check; `None` if it failed.
    pub(super) usage: Mutex<Option<DiskUsage>>,
}

impl BackgroundTask {
    /// Returns the log directory that the task works on; `None` if it may work on any.
    pub(crate) fn directory(&self) -> Option<&Arc<Directory>> {
        match &self.0 {
            Task::Directory(state, _)
            | Task::Retention(state, _)
            | Task::Delete(state, _)
            | Task::DeleteDeferred(state)
            | Task::RemoveDirectory(state, _) => Some(&state.directory),
            Task::Clean(_) | Task::Move(_) | Task::RestartProof => None,
        }
    }

    pub(crate) fn sequence(&self) -> JobSequence {
        use DirectoryWork as Work;
        match &self.0 {
            Task::Directory(
                state,
                Work::HighWatermarks
                | Work::RecoveryPoints
                | Work::LogStarts
                | Work::DiskUsage
                | Work::ClockHold,
            ) => JobSequence::Checkpoints(state.number),
            Task::Directory(state, Work::FlushAged) => JobSequence::Flushes(state.number),
            Task::Directory(
                state,
                Work::Retention
                | Work::ExpireProducers
                | Work::Scrub
                | Work::Repair
                | Work::RecheckUnreadable
                | Work::TruncatedRecords
                | Work::HangingTransactions,
            )
            | Task::Retention(state, _)
            | Task::Delete(state, _)
            | Task::DeleteDeferred(state)
            | Task::RemoveDirectory(state, _) => JobSequence::Cleanup(state.number),
            Task::Clean(worker) => JobSequence::Cleaner(*worker),
            Task::Move(worker) => JobSequence::Mover(*worker),
            Task::RestartProof => JobSequence::RestartProof,
        }
    }

    /// Whether the task removes discarded files. Shutdown runs such a task instead of dropping it.
    pub(crate) const fn is_deletion(&self) -> bool {
        matches!(self.0, Task::Delete(..) | Task::DeleteDeferred(_) | Task::RemoveDirectory(..))
    }
}

impl fmt::Debug for BackgroundTask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Task::Directory(state, work) => {
                write!(f, "{work:?} in {}", state.directory.path.display())
            }
            Task::Retention(_, (topic_id, index)) => {
                write!(f, "retention of partition {index} of topic {topic_id}")
            }
            Task::Delete(state, _) => {
                write!(f, "delete segments in {}", state.directory.path.display())
            }
            Task::DeleteDeferred(state) => {
                write!(f, "delete logs in {}", state.directory.path.display())
            }
            Task::RemoveDirectory(_, path) => write!(f, "remove {}", path.display()),
            Task::Clean(worker) => write!(f, "step of cleaner {worker}"),
            Task::Move(worker) => write!(f, "step of mover {worker}"),
            Task::RestartProof => write!(f, "update the restart proof"),
        }
    }
}

impl From<Task> for LogJob {
    fn from(task: Task) -> Self {
        Self::Task(BackgroundTask(task))
    }
}

impl DirectoryWork {
    const fn bit(self) -> u16 {
        1 << self as u8
    }
}

impl DirectoryState {
    pub(super) fn new(number: usize, directory: &Arc<Directory>, disk: &dyn Disk) -> Arc<Self> {
        Arc::new(Self {
            number,
            directory: Arc::clone(directory),
            queued: AtomicU16::new(0),
            retention_requests: Mutex::default(),
            deferred_deletions: Mutex::default(),
            flush_times: Mutex::default(),
            cleaner_offsets: Mutex::default(),
            replaced: Mutex::default(),
            scrub: DirectoryScrub::new(directory),
            repairer: Repairer::load(disk, directory),
            usage: Mutex::default(),
        })
    }

    /// Returns false if `work` is queued already.
    pub(super) fn mark_queued(&self, work: DirectoryWork) -> bool {
        self.queued.fetch_or(work.bit(), Ordering::AcqRel) & work.bit() == 0
    }
}

impl LogManager {
    /// Queues `work` for each directory that needs it. This takes no lock that is held during disk I/O.
    pub(crate) fn submit_all(&self, work: DirectoryWork) {
        for state in &self.ctx.states {
            let is_needed = match work {
                DirectoryWork::FlushAged => self.flusher.is_flush_check_due(state),
                DirectoryWork::HighWatermarks => state.directory.changed.has_high_watermarks(),
                DirectoryWork::ClockHold => self.clock_hold.needs_store(&state.directory),
                DirectoryWork::TruncatedRecords => self.truncated.has_any_in(&state.directory),
                DirectoryWork::Scrub => self.scrubber.resume(state),
                DirectoryWork::RecheckUnreadable => {
                    self.unreadable.is_recheck_due(&state.directory)
                }
                DirectoryWork::Repair => state.repairer.is_due(self.ctx.runtime.monotonic()),
                DirectoryWork::Retention
                | DirectoryWork::ExpireProducers
                | DirectoryWork::RecoveryPoints
                | DirectoryWork::LogStarts
                | DirectoryWork::HangingTransactions
                | DirectoryWork::DiskUsage => true,
            };
            if is_needed {
                self.ctx.submit_work(state, work);
            }
        }
    }

    /// Does `work` in every directory, on the calling thread.
    pub(crate) fn run_all(&self, work: DirectoryWork) {
        let is_closed = self.is_closed.read();
        if !*is_closed {
            self.ctx.states.iter().for_each(|state| self.run_work(state, work));
        }
    }

    /// Runs a task, unless the logs are closed.
    pub(crate) fn run_task(&self, task: BackgroundTask) {
        let is_closed = self.is_closed.read();
        if *is_closed {
            return;
        }
        match task.0 {
            Task::Directory(state, work) => {
                state.queued.fetch_and(!work.bit(), Ordering::AcqRel);
                self.run_work(&state, work);
            }
            Task::Retention(state, id) => {
                if let Some((partition, scope)) = self.retention.take_request(&state, id) {
                    self.cleaner.apply_retention(&partition, scope);
                }
            }
            Task::Delete(_, work) => self.deleter.delete_segments(work),
            Task::DeleteDeferred(state) => self.deleter.delete_deferred(&state),
            Task::RemoveDirectory(state, path) => {
                self.deleter.remove_directory(&state.directory, path)
            }
            Task::Clean(worker) => self.cleaner.run_worker(worker),
            Task::Move(worker) => self.moves.run_worker(worker),
            Task::RestartProof => self.proof.update(),
        }
    }

    fn run_work(&self, state: &Arc<DirectoryState>, work: DirectoryWork) {
        match work {
            DirectoryWork::Retention => {
                for partition in self.ctx.replicas_in(&state.directory) {
                    self.cleaner.apply_retention(&partition, Scope::All);
                }
            }
            DirectoryWork::ExpireProducers => {
                let expiry_ms = self.ctx.cache.config().get(keys::PRODUCER_ID_EXPIRATION_MS);
                self.rejections.expire(expiry_ms.into(), self.ctx.runtime.monotonic());
                self.retention.expire_producers(&state.directory);
            }
            DirectoryWork::FlushAged => self.flusher.flush_aged(state),
            DirectoryWork::HighWatermarks => {
                self.checkpoints.checkpoint_high_watermarks(&state.directory)
            }
            DirectoryWork::RecoveryPoints => self.checkpoints.checkpoint_logs(state),
            DirectoryWork::LogStarts => self.checkpoints.checkpoint_log_starts(&state.directory),
            DirectoryWork::HangingTransactions => self.transactions.check(&state.directory),
            DirectoryWork::DiskUsage => self.disk_monitor.check(state),
            DirectoryWork::ClockHold => self.clock_hold.store(&state.directory),
            DirectoryWork::TruncatedRecords => self.truncated.review(state),
            DirectoryWork::Scrub => self.scrubber.run_step(state),
            DirectoryWork::RecheckUnreadable => self.unreadable.recheck(&state.directory),
            DirectoryWork::Repair => {
                if let Some(wait_ms) = state.repairer.step(&self.ctx, &self.checkpoints) {
                    self.ctx.submit_step(wait_ms, Task::Directory(Arc::clone(state), work));
                }
            }
        }
    }
}
