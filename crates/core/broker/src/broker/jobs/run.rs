//! Passes each job to the components that do its work.

use std::sync::Arc;

use ottla_replication::partition::Partition;

use super::{Job, NodeJob, Work};
use crate::Broker;
use crate::coordinator::CoordinatorJob;
use crate::log::{DirectoryWork, LogJob};
use crate::quorum::QuorumJob;

impl Broker {
    /// Runs a job to completion. The environment calls this on a thread that may block.
    pub fn run_job(&self, job: Job) {
        match job.0 {
            Work::Quorum(job) => self.run_quorum_job(job),
            Work::Liveness(probe) => self.quorum.fence_dead_broker(probe),
            Work::Log(job) => self.run_log_job(job),
            Work::Replication(job) => self.replicas.run(job),
            Work::Coordinator(job) => self.run_coordinator_job(job),
            Work::Share(work) => self.shares.write_dead_letters(*work),
            Work::Tiered(job) => job.run(),
            Work::Node(job) => self.run_node_job(job),
        }
    }

    /// Does recurring work in every log directory now, on the calling thread, instead of at its timer.
    pub fn run_in_all_directories(&self, work: DirectoryWork) {
        self.logs.run_all(work);
    }

    fn run_quorum_job(&self, job: QuorumJob) {
        match job {
            QuorumJob::FlushMetadata => self.quorum.run_flush(),
            QuorumJob::ScrubMetadata => self.quorum.run_scrub(),
            QuorumJob::SnapshotMetadata => self.quorum.run_snapshot(),
            QuorumJob::PublishMetadata => {
                self.publish_committed();
                self.env().schedule_control(self.tick_lifecycle());
            }
            QuorumJob::StepRaft(step) => self.quorum.run_step(step),
            QuorumJob::PlanHealing(task) => task.run(),
            QuorumJob::ChangeVoters(change, until, promise) => {
                self.quorum.run_change_voters(change, until, &promise)
            }
            QuorumJob::FollowMetadata(followed) => {
                self.quorum.run_follow(followed);
                self.env().schedule_control(self.tick_lifecycle());
            }
            QuorumJob::SyncEvidence => self.quorum.run_evidence_sync(),
            QuorumJob::Delete(work) => self.logs.deleter.delete_segments(work),
        }
    }

    fn run_log_job(&self, job: LogJob) {
        match job {
            LogJob::Flush(partition) => self.flush_log(&partition),
            LogJob::ColdRead(partition, cold) => partition.load_cold(&cold),
            LogJob::OpenPartitions => self.publish_postponed(),
            LogJob::StartCleaners => self.logs.cleaner.start_workers(),
            LogJob::Task(task) => self.logs.run_task(task),
        }
    }

    fn run_coordinator_job(&self, job: CoordinatorJob) {
        let coordinators = &self.coordinators;
        match job {
            CoordinatorJob::Flush(partition) => self.flush_log(&partition),
            CoordinatorJob::LoadShard(partition) => coordinators.load(&partition),
            CoordinatorJob::Committed(partition) => coordinators.on_committed(&partition),
            CoordinatorJob::Backlog(partition, _) => coordinators.run_backlog(&partition),
            CoordinatorJob::FinishMarkers => coordinators.finish_markers(),
            CoordinatorJob::Marker(partition, step) => {
                coordinators.run_marker_step(&partition, *step)
            }
            CoordinatorJob::ShareStateInitialized(key) => coordinators.share_state_initialized(key),
            CoordinatorJob::ShareStateFenced(key) => coordinators.share_state_fenced(&key),
        }
    }

    fn run_node_job(&self, job: NodeJob) {
        match job {
            NodeJob::CheckHealth => {
                self.logs.submit_all(DirectoryWork::DiskUsage);
                self.logs.submit_all(DirectoryWork::Scrub);
                self.logs.submit_all(DirectoryWork::Repair);
                self.logs.submit_all(DirectoryWork::RecheckUnreadable);
                self.logs.submit_all(DirectoryWork::TruncatedRecords);
                self.logs.submit_all(DirectoryWork::HangingTransactions);
                let now = self.env().now();
                self.check_health(now);
                self.flush_log_limits(now.monotonic);
            }
            NodeJob::ChangeReplicas(directory) => self.publisher.apply_deferred(&directory),
            NodeJob::Report(request, promise) => {
                promise.complete(self.env().report(self, &request))
            }
        }
    }

    fn flush_log(&self, partition: &Arc<Partition>) {
        self.logs.flusher.flush(partition);
        self.replicas.on_flushed(partition);
    }
}
