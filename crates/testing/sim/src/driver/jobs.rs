//! Runs the job queues. A job is one step of the simulation, except in a busy run, which has [`super::threads`].

use std::sync::Arc;

use ottla_broker::jobs::{Job, JobKind, JobQueue, JobSequence};
use ottla_broker::observability::health::HealthIssue;

use super::Simulation;
use super::lifecycle::Task;
use super::machine::JobQueueKey;
use super::threads::Threads;
use crate::edge_cases::METADATA_LAG_MAX;
use crate::topology::NodeId;
use crate::violation::ViolationKind;

impl Simulation {
    pub(super) fn queue_job(&mut self, id: NodeId, job: Job) {
        let (key, process) = (JobQueueKey::of(&job), self.machines[id].running());
        let may_lag = self.topology.edge_cases.has_metadata_lag
            && matches!(job.kind(), JobKind::PublishMetadata);
        let queue = process.job_queues.entry(key).or_default();
        queue.push_back(job);
        if queue.len() > 1 || process.running_jobs.contains(&key) {
            return;
        }
        if may_lag && self.rng.chance(1, 2) {
            let at = self.now + self.rng.below(METADATA_LAG_MAX);
            return self.schedule(at, id, Task::Job(key));
        }
        self.run_soon(id, Task::Job(key));
    }

    pub(super) fn run_job(&mut self, id: NodeId, key: JobQueueKey) {
        let process = self.machines[id].running();
        let Some(job) = process.job_queues.entry(key).or_default().pop_front() else { return };
        self.trace.note(self.now, format_args!("node {id}: {job:?}"));
        let Some(threads) = &self.threads else {
            process.broker.run_job(job);
            return self.end_job(id, key);
        };
        let broker = Arc::clone(&process.broker);
        threads.spawn((id, key), move || broker.run_job(job));
        process.running_jobs.insert(key);
        self.resume_job(id, key);
    }

    pub(super) fn resume_job(&mut self, id: NodeId, key: JobQueueKey) {
        let Some(threads) = &self.threads else { return };
        let process = self.machines[id].running();
        let poll = || threads.poll((id, key));
        // The publisher waits for the jobs that write in its place, so only a run with threads can forbid its writes.
        let has_ended =
            if key.0 == JobQueue::Metadata { process.env.without_writes(poll) } else { poll() };
        if has_ended && process.running_jobs.remove(&key) {
            self.end_job(id, key);
        }
    }

    pub(super) fn schedule_suspended_jobs(&mut self) {
        for (at, (id, key)) in self.threads.as_ref().map(Threads::take_wakeups).unwrap_or_default()
        {
            if self.machines[id].process.is_some() {
                self.schedule(at, id, Task::Resume(key));
            }
        }
    }

    /// Runs a node's suspended jobs to their end.
    pub(super) fn finish_jobs(&self, id: NodeId) {
        self.threads.iter().for_each(|threads| threads.finish(id));
    }

    fn end_job(&mut self, id: NodeId, key: JobQueueKey) {
        let is_damaged = self.has_log_damage(id);
        let had_read_errors = self.faults.unreadable_nodes.contains(&id);
        let process = self.machines[id].running();
        let may_scrub = matches!(key.1, JobSequence::Cleanup(_));
        if may_scrub && !is_damaged && process.broker.scrub_status().corrupt_batches > 0 {
            // Other faults make reads fail, but none changes the bytes of a recovered log.
            let mut issues = process.broker.health_issues().into_iter();
            let is_false = |issue: &HealthIssue| {
                matches!(issue.cause.name(), "corrupt-batch" | "stale-metadata" | "unopened-log")
                    && !issue.message.contains("(os error 5)")
                    // The summary of further issues names no batch.
                    && !issue.message.ends_with("further ones are only counted")
            };
            if let Some(issue) = issues.find(is_false) {
                self.model.violate(ViolationKind::RecordCorrupt.with(issue.message));
            }
        }
        let may_repair =
            is_damaged || had_read_errors || self.model.archive.counts.damaged_disks > 0;
        if !may_repair && process.broker.repair_count() > 0 {
            self.model.violate(
                ViolationKind::RecordCorrupt.with(format!("{id} has repaired an undamaged log")),
            );
        }
        if process.job_queues.get(&key).is_some_and(|queue| !queue.is_empty()) {
            self.run_soon(id, Task::Job(key));
        }
    }
}
