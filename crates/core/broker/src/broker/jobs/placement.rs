//! Where each job runs: its queue, its sequence within the queue, and its log directory.

use std::sync::Arc;

use ottla_replication::partition::{Directory, Partition};
use ottla_replication::{Fetched, ReplicationJob};

use super::{Job, JobSequence, NodeJob, Work};
use crate::coordinator::CoordinatorJob;
use crate::log::LogJob;
use crate::quorum::QuorumJob;

/// The queue that a job runs on. Metadata has its own queues, so a hung data disk cannot stall the
/// controller.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum JobQueue {
    /// Metadata log writes and elections, which no other work may delay.
    Quorum,
    /// Publishing and snapshotting the committed metadata, and applying it to each log directory.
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

/// The kinds of jobs that an environment treats differently from the rest of their queue.
pub enum JobKind<'a> {
    /// Syncs a partition's log.
    Flush,
    /// Appends the records of a leader's Fetch response.
    Replicate(&'a Fetched),
    /// Sends the coordinator responses that waited for this partition's high watermark.
    Committed(&'a Partition),
    /// Loads a coordinator shard, which may take minutes.
    LoadShard,
    /// Handles a coordinator shard's backlog.
    Backlog,
    /// Runs one step of tiered storage.
    Tiered,
    /// Publishes the committed metadata image.
    PublishMetadata,
    /// Writes a snapshot of the committed metadata image.
    SnapshotMetadata,
    /// Never waits for a disk.
    Diskless,
    /// Any other job.
    Other,
}

impl Job {
    /// Returns the queue that this job runs on.
    #[must_use]
    pub fn queue(&self) -> JobQueue {
        match &self.0 {
            Work::Quorum(job) => match job {
                QuorumJob::FlushMetadata
                | QuorumJob::StepRaft(_)
                | QuorumJob::ChangeVoters(..)
                | QuorumJob::FollowMetadata(_) => JobQueue::Quorum,
                QuorumJob::PublishMetadata
                | QuorumJob::SnapshotMetadata
                | QuorumJob::ScrubMetadata => JobQueue::Metadata,
                // A plan can take seconds, so it must not share a queue with votes.
                QuorumJob::PlanHealing(_) => JobQueue::Reports,
                QuorumJob::Delete(_) | QuorumJob::SyncEvidence => JobQueue::Background,
            },
            Work::Liveness(_) => JobQueue::Quorum,
            Work::Log(job) => match job {
                LogJob::Flush(_) => JobQueue::Data,
                LogJob::ColdRead(..) => JobQueue::Reads,
                // This shares a queue with `PublishMetadata`, whose work it completes.
                LogJob::OpenPartitions => JobQueue::Metadata,
                LogJob::StartCleaners | LogJob::Task(_) => JobQueue::Background,
            },
            Work::Replication(ReplicationJob::Repair(_)) | Work::Share(_) => JobQueue::Reads,
            Work::Replication(_) | Work::Coordinator(_) => JobQueue::Data,
            Work::Tiered(_) => JobQueue::Background,
            Work::Node(job) => match job {
                NodeJob::CheckHealth => JobQueue::Background,
                NodeJob::ChangeReplicas(_) => JobQueue::Metadata,
                NodeJob::Report(..) => JobQueue::Reports,
            },
        }
    }

    /// Returns the sequence within [`Self::queue`] whose jobs must run in order.
    #[must_use]
    pub fn sequence(&self) -> JobSequence {
        let id = |partition: &Partition| (partition.name.topic_id, partition.name.index);
        match &self.0 {
            Work::Log(LogJob::Flush(partition) | LogJob::ColdRead(partition, _))
            | Work::Replication(ReplicationJob::Flush(partition))
            | Work::Coordinator(
                CoordinatorJob::Flush(partition) | CoordinatorJob::Committed(partition),
            ) => JobSequence::Partition(id(partition)),
            Work::Coordinator(CoordinatorJob::LoadShard(partition)) => {
                JobSequence::Load(id(partition))
            }
            Work::Coordinator(CoordinatorJob::Backlog(partition, _)) => {
                JobSequence::Shard(id(partition))
            }
            Work::Coordinator(CoordinatorJob::Marker(partition, _)) => {
                JobSequence::Markers(id(partition))
            }
            Work::Replication(ReplicationJob::Replicate(fetched)) => {
                if fetched.may_sync() {
                    JobSequence::FetcherSyncs(fetched.leader(), fetched.fetcher())
                } else {
                    JobSequence::Fetcher(fetched.leader(), fetched.fetcher())
                }
            }
            Work::Replication(ReplicationJob::Repair(step)) => {
                JobSequence::Partition(id(step.partition()))
            }
            Work::Replication(ReplicationJob::Truncate(truncation)) => {
                JobSequence::Truncations(truncation.directory_id())
            }
            Work::Node(NodeJob::ChangeReplicas(directory)) => {
                JobSequence::ReplicaChanges(directory.id)
            }
            Work::Log(LogJob::Task(task)) => task.sequence(),
            Work::Share(work) => work.sequence(),
            Work::Tiered(job) => match job.partition() {
                Some(key) => JobSequence::Partition((key.topic_id, key.index)),
                None => JobSequence::Remote,
            },
            Work::Log(LogJob::StartCleaners) | Work::Node(NodeJob::CheckHealth) => {
                JobSequence::Health
            }
            _ => JobSequence::Node,
        }
    }

    /// Returns the log directory that the job works on; `None` if it is not confined to one.
    #[must_use]
    pub fn directory(&self) -> Option<Arc<Directory>> {
        match &self.0 {
            Work::Log(LogJob::Flush(partition) | LogJob::ColdRead(partition, _))
            | Work::Replication(ReplicationJob::Flush(partition))
            | Work::Coordinator(
                CoordinatorJob::Flush(partition)
                | CoordinatorJob::Committed(partition)
                | CoordinatorJob::LoadShard(partition)
                | CoordinatorJob::Marker(partition, _),
            ) => Some(partition.directory()),
            Work::Coordinator(CoordinatorJob::Backlog(_, directory))
            | Work::Node(NodeJob::ChangeReplicas(directory)) => Some(Arc::clone(directory)),
            Work::Log(LogJob::Task(task)) => task.directory().cloned(),
            Work::Replication(ReplicationJob::Repair(step)) => Some(step.partition().directory()),
            Work::Share(work) => Some(work.directory()),
            Work::Tiered(job) => job.directory().cloned(),
            _ => None,
        }
    }

    /// Returns the job's kind.
    #[inline]
    #[must_use]
    pub fn kind(&self) -> JobKind<'_> {
        match &self.0 {
            Work::Log(LogJob::Flush(_))
            | Work::Replication(ReplicationJob::Flush(_))
            | Work::Coordinator(CoordinatorJob::Flush(_)) => JobKind::Flush,
            Work::Replication(ReplicationJob::Replicate(fetched)) => JobKind::Replicate(fetched),
            Work::Coordinator(CoordinatorJob::Committed(partition)) => {
                JobKind::Committed(partition)
            }
            Work::Coordinator(CoordinatorJob::LoadShard(_)) => JobKind::LoadShard,
            Work::Coordinator(CoordinatorJob::Backlog(..)) => JobKind::Backlog,
            Work::Tiered(_) => JobKind::Tiered,
            Work::Quorum(QuorumJob::PublishMetadata) => JobKind::PublishMetadata,
            Work::Quorum(QuorumJob::SnapshotMetadata | QuorumJob::ScrubMetadata) => {
                JobKind::SnapshotMetadata
            }
            Work::Quorum(QuorumJob::PlanHealing(_))
            | Work::Liveness(_)
            | Work::Log(LogJob::StartCleaners)
            | Work::Node(NodeJob::CheckHealth) => JobKind::Diskless,
            _ => JobKind::Other,
        }
    }

    /// Whether the job removes discarded files. Shutdown runs such a job instead of dropping it.
    pub(crate) const fn is_deletion(&self) -> bool {
        match &self.0 {
            Work::Log(LogJob::Task(task)) => task.is_deletion(),
            Work::Quorum(QuorumJob::Delete(_)) => true,
            _ => false,
        }
    }
}
