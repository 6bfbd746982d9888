//! Blocking work, represented as [`Job`] values that the environment runs on background threads.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use ottla_config::keys;
use ottla_coordinator::ShareKey;
use ottla_protocol::ids::Now;
use ottla_raft::VoterChange;
use ottla_replication::partition::{Directory, Partition};
use ottla_replication::{Fetched, FitReplica, ReplicaJob};
use ottla_rpc::{ControllerReply, Probe};
use ottla_runtime::wait::Promise;
use ottla_storage::{ColdRead, DeleteWork};
use ottla_tiered::RemoteJob;

use crate::Broker;
#[doc(hidden)]
pub use crate::compat::renamed::Lane;
use crate::coordinator::CoordinatorJob;
use crate::log::{DirectoryWork, LogJob};
pub use crate::log::{FLUSH_CHECK_MS, JobSequence, LogTask};
use crate::observability::health::HEALTH_CHECK_INTERVAL_MS;
use crate::quorum::{Followed, QuorumJob, Step, Until};
use crate::share::DeadLetterWork;

/// The queue that a job runs on. Metadata has its own queues, so a hung data disk cannot stall the
/// controller.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum JobQueue {
    /// Metadata log writes and elections, which no other work may delay.
    Quorum,
    /// Publishing and snapshotting the committed metadata.
    Metadata,
    /// Work that acknowledgements may wait for, such as flushes and replication.
    Data,
    /// Reads of records that are not in the page cache.
    Reads,
    /// Deletion, compaction and checkpoints; no request waits for them.
    Background,
    /// Queries from the web consoles of other nodes, and self-healing plans.
    Reports,
}

/// A unit of blocking work, which [`Broker::run`] executes. The broker submits its background work as
/// [`Job::Log`]; the variants that cover all log directories are for callers that drive a broker themselves.
pub enum Job {
    /// Syncs the metadata log, so that the synced records can be committed.
    FlushMetadata,
    /// Writes a snapshot of the committed metadata image.
    SnapshotMetadata,
    /// Publishes the committed metadata image, and completes the requests that wait for it.
    PublishMetadata,
    /// Feeds one input, such as a vote request, to the Raft state machine, which may write to disk; or computes a
    /// self-healing plan.
    StepQuorum(Step),
    /// Changes the quorum's voter set (KIP-853).
    ChangeVoters(VoterChange, Until, Arc<Promise<ControllerReply>>),
    /// Processes another node's response to a fetch of the metadata log or its snapshot.
    FollowMetadata(Followed),
    /// Fences a broker after a probe found that its process has exited.
    ProbeBroker(Probe),
    /// Retries opening the logs that failed to open, usually because of a full disk.
    OpenPartitions,
    /// Syncs a partition's log.
    Flush(Arc<Partition>),
    /// Loads a range of a partition's log into the page cache for a waiting reader.
    Fetch(Arc<Partition>, ColdRead),
    /// Loads a coordinator shard by replaying its partition of the internal topic.
    LoadShard(Arc<Partition>),
    /// Sends the coordinator responses that waited for the partition's high watermark to advance.
    Committed(Arc<Partition>),
    /// Appends the records of a leader's Fetch response to the local followers.
    Replicate(Fetched),
    /// Truncates a follower's log whose fetch offset is outside the leader's log.
    FitReplica(FitReplica),
    /// Acknowledges the transaction markers that have been committed.
    FinishMarkers,
    /// Notifies the group coordinator that a share partition's state has been initialized.
    ShareBegun(ShareKey),
    /// Tells the group coordinator that a share partition's state epoch is newer than the group's, because an
    /// earlier group had the same id. The group then raises its epoch to replace that state.
    ShareForgotten(ShareKey),
    /// Writes the records that a share group could not process to its dead-letter topic.
    DeadLetters(Box<DeadLetterWork>),
    /// Applies retention to every partition.
    Retention,
    /// Expires the idle producers of every partition.
    ExpireProducers,
    /// Flushes the logs with unsynced records older than `flush.ms` or `ottla.log.background.flush.ms`.
    FlushAged,
    /// Checkpoints the high watermarks.
    CheckpointHighWatermarks,
    /// Checkpoints the recovery points and log start offsets.
    CheckpointRecoveryPoints,
    /// Starts the disk usage checks, and raises or resolves health issues.
    Watch,
    /// Starts the cleaners that are not running.
    Clean,
    /// Starts the workers that the moves between log directories lack.
    Move,
    /// Answers a query from another node's web console, and completes the promise with the response.
    Report(Bytes, Arc<Promise<Option<Bytes>>>),
    /// Removes segment files that were renamed to `.deleted`.
    Delete(DeleteWork),
    /// Removes the directory of a deleted partition.
    RemoveDirectory(PathBuf),
    /// Starts the scrubbers that have work.
    Scrub,
    /// Does background work in one log directory or for a coordinator shard, or runs one step of a cleaner or a mover.
    Log(LogTask),
    /// Runs one step of tiered storage. It never waits for the object store.
    Remote(RemoteJob),
}

impl Job {
    /// Returns the queue that this job runs on.
    #[must_use]
    pub fn queue(&self) -> JobQueue {
        match self {
            Self::StepQuorum(step) if step.is_planning() => JobQueue::Reports,
            Self::Log(task) if task.shard().is_some() => JobQueue::Data,
            Self::FlushMetadata
            | Self::StepQuorum(_)
            | Self::ChangeVoters(..)
            | Self::ProbeBroker(_)
            | Self::FollowMetadata(_) => JobQueue::Quorum,
            // `OpenPartitions` shares a queue with `PublishMetadata`, so only one thread opens partitions.
            Self::PublishMetadata | Self::SnapshotMetadata | Self::OpenPartitions => {
                JobQueue::Metadata
            }
            Self::Flush(_)
            | Self::LoadShard(_)
            | Self::Committed(_)
            | Self::Replicate(_)
            | Self::FitReplica(_)
            | Self::ShareBegun(_)
            | Self::ShareForgotten(_)
            | Self::FinishMarkers => JobQueue::Data,
            Self::Fetch(..) | Self::DeadLetters(_) => JobQueue::Reads,
            Self::Report(..) => JobQueue::Reports,
            Self::FlushAged
            | Self::Retention
            | Self::ExpireProducers
            | Self::CheckpointHighWatermarks
            | Self::CheckpointRecoveryPoints
            | Self::Watch
            | Self::Clean
            | Self::Move
            | Self::Scrub
            | Self::Delete(_)
            | Self::RemoveDirectory(_)
            | Self::Log(_)
            | Self::Remote(_) => JobQueue::Background,
        }
    }

    /// Returns the sequence within [`Job::queue`] whose jobs must run in order.
    #[must_use]
    pub fn sequence(&self) -> JobSequence {
        let id = |partition: &Partition| (partition.name.topic_id, partition.name.index);
        match self {
            Self::Flush(partition) | Self::Committed(partition) | Self::Fetch(partition, _) => {
                JobSequence::Partition(id(partition))
            }
            Self::LoadShard(partition) => JobSequence::Load(id(partition)),
            Self::Replicate(fetched) if fetched.may_sync() => {
                JobSequence::FetcherSyncs(fetched.leader(), fetched.fetcher())
            }
            Self::Replicate(fetched) => JobSequence::Fetcher(fetched.leader(), fetched.fetcher()),
            Self::Watch | Self::Clean | Self::Move | Self::Scrub => JobSequence::Health,
            Self::Log(task) => task.sequence(),
            Self::Remote(job) => match job.partition() {
                Some(key) => JobSequence::Partition((key.topic_id, key.index)),
                None => JobSequence::Remote,
            },
            _ => JobSequence::Node,
        }
    }

    /// Returns the log directory that the job works on; `None` if it is not confined to one.
    #[must_use]
    pub fn directory(&self) -> Option<Arc<Directory>> {
        match self {
            Self::Flush(partition)
            | Self::LoadShard(partition)
            | Self::Committed(partition)
            | Self::Fetch(partition, _) => Some(partition.directory()),
            Self::Log(task) => task.directory().cloned(),
            Self::Remote(job) => job.directory().cloned(),
            _ => None,
        }
    }

    /// Whether the job removes discarded files.
    pub(super) const fn is_deletion(&self) -> bool {
        match self {
            Self::Log(task) => task.is_deletion(),
            _ => matches!(self, Self::Delete(_) | Self::RemoveDirectory(_)),
        }
    }
}

impl std::fmt::Debug for Job {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::FlushMetadata => f.write_str("flush metadata"),
            Self::SnapshotMetadata => f.write_str("snapshot metadata"),
            Self::PublishMetadata => f.write_str("publish metadata"),
            Self::StepQuorum(step) => write!(f, "step the quorum: {step:?}"),
            Self::ChangeVoters(change, ..) => write!(f, "change the voters: {change:?}"),
            Self::FollowMetadata(_) => f.write_str("follow metadata"),
            Self::ProbeBroker(probe) => write!(f, "{probe:?}"),
            Self::OpenPartitions => f.write_str("open partitions"),
            Self::Flush(partition) => write!(f, "flush {}", partition.name),
            Self::Fetch(partition, cold) => write!(f, "fetch {cold:?} of {}", partition.name),
            Self::LoadShard(partition) => write!(f, "load {}", partition.name),
            Self::Committed(partition) => write!(f, "committed in {}", partition.name),
            Self::Replicate(fetched) => write!(f, "replicate from {}", fetched.leader()),
            Self::FitReplica(_) => f.write_str("fit a replica"),
            Self::FinishMarkers => f.write_str("finish markers"),
            Self::ShareBegun(key) => write!(f, "begun {key}"),
            Self::ShareForgotten(key) => write!(f, "forget {key}"),
            Self::DeadLetters(work) => write!(f, "dead letters of {}", work.key()),
            Self::Retention => f.write_str("retention"),
            Self::ExpireProducers => f.write_str("expire producers"),
            Self::FlushAged => f.write_str("flush aged"),
            Self::CheckpointHighWatermarks => f.write_str("checkpoint high watermarks"),
            Self::CheckpointRecoveryPoints => f.write_str("checkpoint recovery points"),
            Self::Watch => f.write_str("watch"),
            Self::Clean => f.write_str("clean"),
            Self::Move => f.write_str("move"),
            Self::Scrub => f.write_str("scrub"),
            Self::Report(..) => f.write_str("report to a console"),
            Self::Delete(_) => f.write_str("delete segments"),
            Self::RemoveDirectory(path) => write!(f, "remove {}", path.display()),
            Self::Log(task) => task.fmt(f),
            Self::Remote(job) => job.fmt(f),
        }
    }
}

/// The action of an expired timer. All but [`Due::Job`] are periodic and reschedule themselves.
pub enum Due {
    /// Submits the job.
    Job(Job),
    /// Applies retention.
    Retention,
    /// Expires idle producers.
    ExpireProducers,
    /// Checkpoints the high watermarks.
    HighWatermarks,
    /// Checkpoints the recovery points and log start offsets.
    RecoveryPoints,
    /// Flushes the logs with old unsynced records.
    FlushAged,
    /// Runs the health checks.
    Watch,
    /// Removes lagging followers from the ISR.
    Laggards,
}

impl From<QuorumJob> for Job {
    fn from(job: QuorumJob) -> Self {
        match job {
            QuorumJob::FlushMetadata => Self::FlushMetadata,
            QuorumJob::SnapshotMetadata => Self::SnapshotMetadata,
            QuorumJob::PublishMetadata => Self::PublishMetadata,
            QuorumJob::StepQuorum(step) => Self::StepQuorum(step),
            QuorumJob::ChangeVoters(change, until, promise) => {
                Self::ChangeVoters(change, until, promise)
            }
            QuorumJob::FollowMetadata(followed) => Self::FollowMetadata(followed),
            QuorumJob::Delete(work) => Self::Delete(work),
        }
    }
}

impl From<LogJob> for Job {
    fn from(job: LogJob) -> Self {
        match job {
            LogJob::Flush(partition) => Self::Flush(partition),
            LogJob::Fetch(partition, cold) => Self::Fetch(partition, cold),
            LogJob::OpenPartitions => Self::OpenPartitions,
            LogJob::Task(task) => Self::Log(task),
        }
    }
}

impl From<ReplicaJob> for Job {
    fn from(job: ReplicaJob) -> Self {
        match job {
            ReplicaJob::Replicate(fetched) => Self::Replicate(fetched),
            ReplicaJob::FitReplica(fit) => Self::FitReplica(fit),
            ReplicaJob::Flush(partition) => Self::Flush(partition),
        }
    }
}

impl From<CoordinatorJob> for Job {
    fn from(job: CoordinatorJob) -> Self {
        match job {
            CoordinatorJob::Flush(partition) => Self::Flush(partition),
            CoordinatorJob::LoadShard(partition) => Self::LoadShard(partition),
            CoordinatorJob::Committed(partition) => Self::Committed(partition),
            CoordinatorJob::Backlog(partition) => Self::Log(LogTask::for_shard(partition)),
            CoordinatorJob::FinishMarkers => Self::FinishMarkers,
            CoordinatorJob::ShareBegun(key) => Self::ShareBegun(key),
            CoordinatorJob::ShareForgotten(key) => Self::ShareForgotten(key),
        }
    }
}

impl From<Box<DeadLetterWork>> for Job {
    fn from(work: Box<DeadLetterWork>) -> Self {
        Self::DeadLetters(work)
    }
}

impl From<RemoteJob> for Job {
    fn from(job: RemoteJob) -> Self {
        Self::Remote(job)
    }
}

impl From<Probe> for Job {
    fn from(probe: Probe) -> Self {
        Self::ProbeBroker(probe)
    }
}

impl Broker {
    /// Runs a job to completion. The environment calls this on a thread that may block.
    pub fn run(&self, job: Job) {
        match job {
            Job::FlushMetadata => self.quorum.run_flush(),
            Job::SnapshotMetadata => self.quorum.run_snapshot(),
            Job::ProbeBroker(probe) => self.quorum.fence_dead_broker(probe),
            Job::PublishMetadata => {
                self.publish_committed();
                self.env().schedule_control(self.tick_lifecycle());
            }
            Job::StepQuorum(step) => self.quorum.run_step(step),
            Job::ChangeVoters(change, until, promise) => {
                self.quorum.run_change_voters(change, until, &promise)
            }
            Job::FollowMetadata(followed) => {
                self.quorum.run_follow(followed);
                self.env().schedule_control(self.tick_lifecycle());
            }
            Job::OpenPartitions => self.publisher.open_postponed(),
            Job::Flush(partition) => {
                self.logs.flusher.flush(&partition);
                self.replicas.on_flushed(&partition);
            }
            Job::Fetch(partition, cold) => partition.load_cold(&cold),
            Job::LoadShard(partition) => self.coordinators.load(&partition),
            Job::Committed(partition) => self.coordinators.on_committed(&partition),
            Job::Replicate(fetched) => self.replicas.replicate(fetched),
            Job::FitReplica(fit) => self.replicas.truncate_to_leader(fit),
            Job::FinishMarkers => self.coordinators.finish_markers(),
            Job::ShareBegun(key) => self.coordinators.share_state_initialized(key),
            Job::ShareForgotten(key) => self.coordinators.share_state_fenced(&key),
            Job::DeadLetters(work) => self.shares.write_dead_letters(*work),
            Job::Log(task) => match task.shard() {
                Some(partition) => self.coordinators.run_backlog(partition),
                None => self.logs.run_task(task),
            },
            Job::Remote(job) => job.run(),
            Job::Retention => self.logs.run_all(DirectoryWork::Retention),
            Job::ExpireProducers => self.logs.run_all(DirectoryWork::ExpireProducers),
            Job::FlushAged => self.logs.run_all(DirectoryWork::FlushAged),
            Job::CheckpointHighWatermarks => self.logs.run_all(DirectoryWork::HighWatermarks),
            Job::CheckpointRecoveryPoints => self.logs.run_all(DirectoryWork::RecoveryPoints),
            Job::Watch => {
                self.logs.submit_all(DirectoryWork::DiskUsage);
                self.logs.submit_all(DirectoryWork::Scrub);
                self.logs.submit_all(DirectoryWork::Repair);
                let now = self.env().now();
                self.check_health(now);
                self.observability.audit_log.log_suppressed(now);
            }
            Job::Clean => self.logs.cleaner.start_workers(),
            Job::Move => self.logs.moves.start_workers(),
            Job::Scrub => self.logs.submit_all(DirectoryWork::Scrub),
            Job::Report(request, promise) => promise.complete(self.env().report(self, &request)),
            Job::Delete(work) => self.logs.deleter.delete_segments(work),
            Job::RemoveDirectory(path) => self.logs.deleter.remove_directory(path),
        }
    }

    /// Handles an expired timer, and reschedules it if it is periodic.
    pub(super) fn run_due(&self, due: Due, now: Now) {
        let config = self.config();
        let set_timer = |ms, due| self.runtime.timers.add(now.monotonic.plus_millis(ms), due);
        let (next_due, interval_ms, work) = match due {
            Due::Job(job) => return self.env().submit(job),
            Due::Retention => {
                let interval = config.get(keys::LOG_RETENTION_CHECK_INTERVAL_MS);
                (Due::Retention, interval, DirectoryWork::Retention)
            }
            Due::ExpireProducers => {
                let interval = config.get(keys::PRODUCER_ID_EXPIRATION_CHECK_INTERVAL_MS);
                (Due::ExpireProducers, i64::from(interval), DirectoryWork::ExpireProducers)
            }
            Due::HighWatermarks => {
                let interval = config.get(keys::REPLICA_HIGH_WATERMARK_CHECKPOINT_INTERVAL_MS);
                (Due::HighWatermarks, interval, DirectoryWork::HighWatermarks)
            }
            Due::RecoveryPoints => {
                let interval = config.get(keys::LOG_FLUSH_OFFSET_CHECKPOINT_INTERVAL_MS);
                (Due::RecoveryPoints, i64::from(interval), DirectoryWork::RecoveryPoints)
            }
            Due::FlushAged => (Due::FlushAged, FLUSH_CHECK_MS, DirectoryWork::FlushAged),
            Due::Watch => {
                self.env().submit(Job::Watch);
                return set_timer(HEALTH_CHECK_INTERVAL_MS, Due::Watch);
            }
            Due::Laggards => {
                self.replicas.maybe_shrink_isr(now);
                return set_timer(self.replicas.isr_check_interval_ms(), Due::Laggards);
            }
        };
        set_timer(interval_ms.max(1), next_due);
        self.logs.submit_all(work);
    }
}
