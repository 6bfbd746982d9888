//! The description of each job. Simulation traces contain these texts.

use std::fmt;

use ottla_replication::ReplicationJob;

use super::{Job, NodeJob, Work};
use crate::coordinator::CoordinatorJob;
use crate::log::LogJob;
use crate::quorum::QuorumJob;

impl fmt::Debug for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Work::Quorum(job) => match job {
                QuorumJob::FlushMetadata => f.write_str("flush metadata"),
                QuorumJob::ScrubMetadata => f.write_str("scrub metadata"),
                QuorumJob::SnapshotMetadata => f.write_str("snapshot metadata"),
                QuorumJob::PublishMetadata => f.write_str("publish metadata"),
                QuorumJob::StepRaft(step) => write!(f, "step the quorum: {step:?}"),
                QuorumJob::PlanHealing(task) => write!(f, "step the quorum: {task:?}"),
                QuorumJob::ChangeVoters(change, ..) => write!(f, "change the voters: {change:?}"),
                QuorumJob::FollowMetadata(_) => f.write_str("follow metadata"),
                QuorumJob::SyncEvidence => f.write_str("sync the synced end of the metadata log"),
                QuorumJob::Delete(_) => f.write_str("delete segments"),
            },
            Work::Liveness(probe) => write!(f, "{probe:?}"),
            Work::Log(job) => match job {
                LogJob::Flush(partition) => write!(f, "flush {}", partition.name),
                LogJob::ColdRead(partition, cold) => {
                    write!(f, "fetch {cold:?} of {}", partition.name)
                }
                LogJob::OpenPartitions => f.write_str("open partitions"),
                LogJob::StartCleaners => f.write_str("clean"),
                LogJob::Task(task) => task.fmt(f),
            },
            Work::Replication(job) => match job {
                ReplicationJob::Replicate(fetched) => {
                    write!(f, "replicate from {}", fetched.leader())
                }
                ReplicationJob::Repair(step) => write!(f, "repair {}", step.partition().name),
                ReplicationJob::Truncate(_) => f.write_str("fit a replica"),
                ReplicationJob::Flush(partition) => write!(f, "flush {}", partition.name),
            },
            Work::Coordinator(job) => match job {
                CoordinatorJob::Flush(partition) => write!(f, "flush {}", partition.name),
                CoordinatorJob::LoadShard(partition) => write!(f, "load {}", partition.name),
                CoordinatorJob::Committed(partition) => {
                    write!(f, "committed in {}", partition.name)
                }
                CoordinatorJob::Backlog(partition, _) => write!(f, "backlog of {}", partition.name),
                CoordinatorJob::FinishMarkers => f.write_str("finish markers"),
                CoordinatorJob::Marker(partition, _) => write!(f, "marker in {}", partition.name),
                CoordinatorJob::ShareStateInitialized(key) => write!(f, "begun {key}"),
                CoordinatorJob::ShareStateFenced(key) => write!(f, "forget {key}"),
            },
            Work::Share(work) => write!(f, "dead letters of {}", work.key()),
            Work::Tiered(job) => job.fmt(f),
            Work::Node(job) => match job {
                NodeJob::CheckHealth => f.write_str("watch"),
                NodeJob::ChangeReplicas(directory) => {
                    write!(f, "change replicas in {}", directory.path.display())
                }
                NodeJob::Report(..) => f.write_str("report to a console"),
            },
        }
    }
}
