//! The released job types. They never change: a later job reaches a released [`crate::Env`] as [`Job::Log`].

mod convert;

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use ottla_coordinator::ShareKey;
use ottla_metadata::PlanningTask;
use ottla_raft::{Input, VoterChange};
use ottla_replication::partition::{Directory, Partition};
use ottla_replication::{Fetched, FitReplica};
use ottla_rpc::{CommandResult, Probe};
use ottla_runtime::wait::Promise;
use ottla_storage::{ColdRead, DeleteWork};
use ottla_tiered::RemoteJob;

use crate::Broker;
use crate::broker::jobs::{BrokerJob, JobQueue, JobSequence};
use crate::quorum::{Followed, RaftStep, Until};
use crate::share::DeadLetterWork;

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
    ChangeVoters(VoterChange, Until, Arc<Promise<CommandResult>>),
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
    /// Does background work on the logs, or any other work that has no variant.
    Log(LogTask),
    /// Runs one step of tiered storage. It never waits for the object store.
    Remote(RemoteJob),
}

impl Job {
    /// Returns the queue that this job runs on.
    #[must_use]
    pub fn queue(&self) -> JobQueue {
        match self {
            Self::StepQuorum(Step(StepKind::Planning(_))) => JobQueue::Reports,
            Self::Log(task) => task.queue,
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
            Self::Log(task) => task.sequence,
            Self::DeadLetters(work) => work.sequence(),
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
            Self::DeadLetters(work) => Some(work.directory()),
            Self::Remote(job) => job.directory().cloned(),
            _ => None,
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

impl Broker {
    /// Runs a job to completion. The environment calls this on a thread that may block.
    pub fn run(&self, job: Job) {
        self.run_job(job.into());
    }
}

/// Background work on the logs, or any other job that has no variant in [`Job`].
pub struct LogTask {
    queue: JobQueue,
    sequence: JobSequence,
    directory: Option<Arc<Directory>>,
    description: String,
    /// The mutex is never locked; it only keeps this type `Sync`.
    job: Box<ottla_locks::Mutex<BrokerJob>>,
}

impl LogTask {
    fn new(job: BrokerJob) -> Self {
        Self {
            queue: job.queue(),
            sequence: job.sequence(),
            directory: job.directory(),
            description: format!("{job:?}"),
            job: Box::new(ottla_locks::Mutex::new(job)),
        }
    }

    /// Returns the log directory that the task works on; `None` if it may work on any.
    #[must_use]
    pub fn directory(&self) -> Option<&Arc<Directory>> {
        self.directory.as_ref()
    }
}

impl std::fmt::Debug for LogTask {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.description)
    }
}

/// Work for the quorum that must not run on the thread that causes it.
pub struct Step(StepKind);

enum StepKind {
    Raft(RaftStep),
    Planning(Box<PlanningTask>),
}

impl From<Input> for Step {
    fn from(input: Input) -> Self {
        Self(StepKind::Raft(input.into()))
    }
}

impl std::fmt::Debug for Step {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.0 {
            StepKind::Raft(step) => step.fmt(f),
            StepKind::Planning(task) => task.fmt(f),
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
