//! Slow work as data: the environment runs [`Job`]s on threads where they may block, and what they
//! find comes back into the broker as an input.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use ottla_coordinator::ShareKey;
use ottla_raft::VoterChange;
use ottla_storage::{ColdRead, DeleteWork, StorageError, is_out_of_files, is_temporary};

use crate::Broker;
use crate::partition::Partition;
use crate::peers::probe::Probe;
use crate::quorum::{CommandResult, Followed, Step, Until};
use crate::replicas::{Fetched, FitReplica};
use crate::share::DeadLetterWork;
use crate::wait::Promise;

/// Which thread a job runs on. Metadata is apart from data: a data disk that stalls must not stall
/// the controller.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// The metadata quorum: its log, and its votes. Nothing else may hold them up.
    Quorum,
    /// What the committed metadata asks of this node, and snapshots of it.
    Metadata,
    /// Everything that acknowledgements may wait for.
    Data,
    /// Old data that consumers want.
    Reads,
    /// Deletes, compaction and checkpoints: nobody waits.
    Background,
    /// What people want to know.
    Reports,
}

/// After how long files are removed that a full disk did not let be renamed.
const DELETE_AGAIN_MS: i64 = 10_000;

/// Work that blocks.
pub enum Job {
    /// Syncs the metadata log; what it covers is committed then.
    FlushMetadata,
    /// Writes a snapshot of the committed metadata image.
    SnapshotMetadata,
    /// Puts the committed metadata in force, and answers who waits for that.
    PublishMetadata,
    /// Gives the quorum something that may have to be written down.
    StepQuorum(Step),
    /// Changes who votes in the quorum.
    ChangeVoters(VoterChange, Until, Arc<Promise<CommandResult>>),
    /// Takes in what another node answered about the metadata log.
    FollowMetadata(Followed),
    /// Ends the session of a broker whose process a probe found to be gone.
    ProbeBroker(Probe),
    /// Opens the partitions that a full disk did not let open.
    OpenPartitions,
    /// Syncs a partition's log.
    Flush(Arc<Partition>),
    /// Fetches from the disk what a reader of the partition found cold.
    Fetch(Arc<Partition>, ColdRead),
    /// Replays a partition of a coordinator's topic.
    LoadShard(Arc<Partition>),
    /// Gives the answers of a coordinator that waited for other replicas.
    Committed(Arc<Partition>),
    /// Takes in what the leader of followed partitions sent.
    Replicate(Fetched),
    /// Fits the log of a followed partition to its leader's.
    FitReplica(FitReplica),
    /// Reports the markers of transactions that are committed by now.
    FinishMarkers,
    /// Tells the coordinator of a share group that the state of a partition exists.
    ShareBegun(ShareKey),
    /// Lets a share group replace the state that an earlier group with its id left behind.
    ShareForgotten(ShareKey),
    /// Writes what a share group gave up to its dead-letter topic.
    DeadLetters(Box<DeadLetterWork>),
    /// Applies retention to every partition.
    Retention,
    /// Forgets idle producers of every partition.
    ExpireProducers,
    /// Flushes the partitions whose `flush.ms` passed, and what was written some time ago.
    FlushAged,
    /// Writes high watermarks.
    CheckpointHighWatermarks,
    /// Writes recovery points and log start offsets.
    CheckpointRecoveryPoints,
    /// Looks for what does not work, and for what works again.
    Watch,
    /// Compacts logs, one step.
    Clean,
    /// Copies a replica to another directory, one step.
    Move,
    /// Answers a question of another node's console.
    Report(Bytes, Arc<Promise<Option<Bytes>>>),
    /// Removes files that were renamed `.deleted`.
    Delete(DeleteWork),
    /// Removes the directory of a deleted partition.
    RemoveDirectory(PathBuf),
}

impl Job {
    /// Where it runs.
    #[must_use]
    pub fn lane(&self) -> Lane {
        match self {
            Self::FlushMetadata
            | Self::StepQuorum(_)
            | Self::ChangeVoters(..)
            | Self::ProbeBroker(_)
            | Self::FollowMetadata(_) => Lane::Quorum,
            // On the lane that publishes images: nobody else opens partitions.
            Self::PublishMetadata | Self::SnapshotMetadata | Self::OpenPartitions => Lane::Metadata,
            Self::Flush(_)
            | Self::LoadShard(_)
            | Self::Committed(_)
            | Self::Replicate(_)
            | Self::FitReplica(_)
            | Self::ShareBegun(_)
            | Self::ShareForgotten(_)
            | Self::FinishMarkers => Lane::Data,
            Self::Fetch(..) | Self::DeadLetters(_) => Lane::Reads,
            Self::Report(..) => Lane::Reports,
            Self::FlushAged
            | Self::Retention
            | Self::ExpireProducers
            | Self::CheckpointHighWatermarks
            | Self::CheckpointRecoveryPoints
            | Self::Watch
            | Self::Clean
            | Self::Move
            | Self::Delete(_)
            | Self::RemoveDirectory(_) => Lane::Background,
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
            Self::Report(..) => f.write_str("report to a console"),
            Self::Delete(_) => f.write_str("delete segments"),
            Self::RemoveDirectory(path) => write!(f, "remove {}", path.display()),
        }
    }
}

/// What a timer brings.
pub enum Due {
    /// Submit this job now.
    Job(Job),
    /// Retention, and the next one.
    Retention,
    /// A look for idle producers, and the next one.
    ExpireProducers,
    /// High watermark checkpoints, and the next ones.
    HighWatermarks,
    /// Recovery point checkpoints, and the next ones.
    RecoveryPoints,
    /// A look for logs to flush by age, and the next one.
    FlushAged,
    /// A look for troubles, and the next one.
    Watch,
    /// A look for followers that lag behind, and the next one.
    Laggards,
}

/// How often logs are looked at for `flush.ms`, in milliseconds.
pub const FLUSH_CHECK_MS: i64 = 1000;

/// How soon what a full disk refused is tried again, in milliseconds.
const RETRY_MS: i64 = 500;

impl Broker {
    /// Tries again later what a full disk refused.
    pub(crate) fn run_soon(&self, job: Job) {
        self.run_at(self.env().now().monotonic.plus_millis(RETRY_MS), job);
    }

    /// Runs a job to its end. May block; called by the environment on a thread made for it.
    pub fn run(&self, job: Job) {
        match job {
            Job::FlushMetadata => self.quorum.run_flush(self),
            Job::SnapshotMetadata => self.quorum.run_snapshot(self),
            Job::ProbeBroker(probe) => probe.end_session(self),
            Job::PublishMetadata => {
                self.quorum.run_publish(self);
                self.env().schedule_control(self.advance(self.env().now()));
            }
            Job::StepQuorum(step) => self.quorum.run_step(self, step),
            Job::ChangeVoters(change, until, promise) => {
                self.quorum.run_change_voters(self, change, until, &promise);
            }
            Job::FollowMetadata(followed) => {
                self.quorum.run_follow(self, followed);
                self.env().schedule_control(self.advance(self.env().now()));
            }
            Job::OpenPartitions => self.open_postponed(),
            Job::Flush(partition) => self.flush(&partition),
            Job::Fetch(partition, cold) => partition.fetch(&cold),
            Job::LoadShard(partition) => {
                if let Some(shards) = self.coordinator_of(&partition.name.topic) {
                    shards.load(partition.name.index.0, self);
                }
            }
            Job::Committed(partition) => {
                if let Some(shards) = self.coordinator_of(&partition.name.topic) {
                    shards.committed(partition.name.index.0, self);
                }
            }
            Job::Replicate(fetched) => self.replicate(fetched),
            Job::FitReplica(fit) => self.fit_replica(fit),
            Job::FinishMarkers => self.finish_markers(),
            Job::ShareBegun(key) => self.share_begun(key),
            Job::DeadLetters(work) => self.write_dead_letters(work),
            Job::ShareForgotten(key) => self.share_state_fenced(&key),
            Job::Retention => self.run_retention(),
            Job::ExpireProducers => {
                for partition in self.partitions.all() {
                    partition.expire_producers(self.env().now());
                }
            }
            Job::FlushAged => self.flush_aged(),
            Job::CheckpointHighWatermarks => self.checkpoint_high_watermarks(),
            Job::CheckpointRecoveryPoints => self.checkpoint_recovery_points(),
            Job::Watch => self.run_watch(),
            Job::Clean => self.run_cleaner(),
            Job::Move => self.run_moves(),
            Job::Report(question, promise) => {
                promise.keep(self.env().report(self, &question));
            }
            Job::Delete(work) => {
                if let Err(error) = work.run() {
                    tracing::warn!("failed to delete segment files: {error}");
                    if is_temporary(&error) {
                        let at = self.env().now().monotonic.plus_millis(DELETE_AGAIN_MS);
                        self.run_at(at, Job::Delete(work));
                    }
                }
            }
            Job::RemoveDirectory(path) => {
                if let Err(error) = self.disk().remove_dir_all(&path) {
                    tracing::warn!("failed to delete {}: {error}", path.display());
                    if is_out_of_files(&error) {
                        let at = self.env().now().monotonic.plus_millis(DELETE_AGAIN_MS);
                        self.run_at(at, Job::RemoveDirectory(path));
                    }
                }
            }
        }
    }

    pub(crate) fn flush(&self, partition: &Arc<Partition>) {
        // The files of a replica that was given up have other names by now, and its old ones may be taken.
        while !partition.is_given_up() {
            let result = match partition.flush_work() {
                Ok(work) => work.run().map(|()| work.covers),
                Err(
                    StorageError::Full { source, .. }
                    | StorageError::FileTooLarge { source, .. }
                    | StorageError::TooManyFiles { source, .. },
                ) => Err(source),
                Err(error) => Err(io::Error::other(error)),
            };
            if let Some(error) = result.as_ref().err().filter(|error| is_temporary(error)) {
                let id = (partition.name.topic_id, partition.name.index);
                partition.directory().flush_refused(id, error);
                return self.run_soon(Job::Flush(Arc::clone(partition)));
            }
            if result.is_ok() {
                partition.directory().flush_done((partition.name.topic_id, partition.name.index));
            }
            let again = partition.flushed(result, self.env().now());
            if let Some(shards) = self.coordinator_of(&partition.name.topic) {
                let index = partition.name.index.0;
                if partition.directory().offline().is_some() {
                    // Nothing more is committed here: who waits for it is told so.
                    shards.give_up(index, self.env().now());
                } else {
                    shards.committed(index, self);
                }
            }
            if !again {
                return;
            }
        }
        partition.directory().flush_done((partition.name.topic_id, partition.name.index));
    }

    fn run_retention(&self) {
        for partition in self.partitions.all() {
            let now = self.env().now();
            let taken = partition
                .update_log(|log, offsets| log.enforce_retention(offsets.high_watermark, now));
            let done = match taken {
                Ok(None) => continue,
                Ok(Some(retired)) => {
                    let named = retired.names.run();
                    self.run_at(retired.files.due, Job::Delete(retired.files));
                    named.map_err(|error| partition.storage_failed(&error))
                }
                Err(error) => Err(error),
            };
            if let Err(error) = done {
                tracing::warn!(partition = %partition.name, "failed to apply retention: {error}");
            }
        }
    }
}
