//! The deadlines of a busy run: every operation ends in a time that follows from the run's rates.
//!
//! The checker samples the unfinished operations. An operation's time runs while the quorum and the nodes that it
//! needs are healthy. The load continues until all operations that began before the last fault's end have ended.

mod coordinators;
mod logs;
mod moves;
mod partitions;
mod tiered;

use std::collections::BTreeMap;

use ottla_protocol::ids::BrokerId;

use crate::driver::Simulation;
use crate::faults::schedule::FaultKind;
use crate::load::Load;
use crate::time::SECOND;
use crate::violation::{Violation, ViolationKind};

/// The interval between samples.
const SAMPLE_INTERVAL: u64 = 2 * SECOND / 5;
/// Every operation gets this time for retry backoffs, heartbeat intervals and a controller election.
const BACKOFFS: u64 = 8 * SECOND;
/// Every operation also gets this many steps of a round trip, a job's delay and an fsync.
const STEPS: u64 = 30;
/// If the nodes are still unhealthy this long after the last fault, the load ends and the recovery check reports them.
const SETTLING_MAX: u64 = 300 * SECOND;

/// An operation that has a deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    /// A replica joins the ISR.
    IsrJoin,
    /// A partition reaches its new replicas.
    Reassignment,
    /// A future log replaces a log.
    DirectoryMove,
    /// A broker hands its leaderships over.
    ControlledShutdown,
    /// The preferred replica becomes the leader.
    LeaderBalance,
    /// The cleaner compacts a log that is due.
    Compaction,
    /// A segment past its retention leaves the log.
    Retention,
    /// A segment is copied to remote storage.
    Upload,
    /// A transaction gets its marker in a partition.
    TransactionMarker,
    /// A rejected record reaches the dead-letter topic.
    DeadLetter,
    /// A group assigns all its partitions.
    Rebalance,
    /// The log of a deleted topic or a removed replica leaves the disk.
    LogDeletion,
    /// A file of no segment leaves the disk. Together with retention, this bounds the disk usage.
    FileDeletion,
    /// An expired segment of a tiered log leaves the disk or the log.
    TieredRetention,
    /// The last step of a directory move, which needs no other node once the controller has assigned the directory.
    DirectorySwitch,
}

#[derive(Default)]
pub(crate) struct DeadlineChecker {
    /// The unfinished operations by their subjects.
    open: BTreeMap<(Operation, String), Progress>,
    /// The number of operations that were seen to begin and to end.
    pub(crate) finished: BTreeMap<Operation, u64>,
    /// The last time at which the network was flaky, a clock was wrong or remote storage was unreliable.
    disturbed_at: Option<u64>,
    /// The offset up to which the dead-letter partition has been read.
    dead_letters_read: i64,
}

struct Progress {
    began: u64,
    /// The longest time that any sample allowed until the time began to run. A stall must not extend it.
    allowed: u64,
}

/// An operation that a sample found unfinished.
struct Unfinished {
    operation: Operation,
    /// Names the operation uniquely.
    subject: String,
    /// The nodes that must be healthy.
    nodes: Vec<BrokerId>,
    /// The time that it needs beyond what every operation gets.
    extra: u64,
}

impl Operation {
    /// Every operation.
    pub const ALL: &[Self] = &[
        Self::IsrJoin,
        Self::Reassignment,
        Self::DirectoryMove,
        Self::ControlledShutdown,
        Self::LeaderBalance,
        Self::Compaction,
        Self::Retention,
        Self::Upload,
        Self::TransactionMarker,
        Self::DeadLetter,
        Self::Rebalance,
        Self::LogDeletion,
        Self::FileDeletion,
        Self::TieredRetention,
        Self::DirectorySwitch,
    ];

    const fn needs_requests(self) -> bool {
        !matches!(
            self,
            Self::Compaction | Self::Retention | Self::FileDeletion | Self::DirectorySwitch
        )
    }

    fn of(self, subject: String, nodes: &[BrokerId], extra: u64) -> Unfinished {
        Unfinished { operation: self, subject, nodes: nodes.to_vec(), extra }
    }
}

impl Simulation {
    pub(crate) fn check_deadlines(&mut self) -> Result<(), Violation> {
        let Some(load) = self.topology.load else { return Ok(()) };
        if self.network.flakiness.is_some()
            || self.bucket.flakiness.is_some()
            || self.bucket.has_outage(self.now)
            || self.model.leaders.may_miss_objects
            || self.machines.all().iter().any(|machine| machine.clock_offset_ms != 0)
        {
            self.deadlines.disturbed_at = Some(self.now);
        }
        if !self.now.is_multiple_of(SAMPLE_INTERVAL) || !self.clients.has_workload {
            return Ok(());
        }
        self.read_dead_letters()?;
        let mut found = self.partition_operations(&load);
        found.extend(self.log_operations(&load));
        found.extend(self.move_operations(&load));
        found.extend(self.tiered_operations(&load));
        found.extend(self.coordinator_operations());
        let mut before = std::mem::take(&mut self.deadlines.open);
        for Unfinished { operation, subject, nodes, extra } in found {
            let key = (operation, subject);
            let mut progress =
                before.remove(&key).unwrap_or(Progress { began: self.now, allowed: 0 });
            let since = self.calm_since(operation, &nodes).map(|since| since.max(progress.began));
            if since.is_none_or(|since| self.now < since + SAMPLE_INTERVAL) {
                progress.allowed =
                    progress.allowed.max(BACKOFFS + STEPS * self.step_time(&load) + extra);
            }
            if since.is_some_and(|since| self.now > since + progress.allowed) {
                let (began, allowed) = (progress.began / 1000, progress.allowed / 1000);
                return Err(ViolationKind::DeadlineMissed.with(format!(
                    "{operation:?} of {} began at {began} ms, and has had {allowed} ms on healthy nodes",
                    key.1
                )));
            }
            self.deadlines.open.insert(key, progress);
        }
        for (operation, _) in before.into_keys() {
            *self.deadlines.finished.entry(operation).or_default() += 1;
        }
        Ok(())
    }

    /// Whether the load must continue, because an operation from before the last fault's end is unfinished.
    pub(crate) fn awaits_operations(&self) -> bool {
        let last = self.faults.until + 2 * SAMPLE_INTERVAL;
        let is_open = self.now <= last
            || !self.availability.is_all_healthy()
            || self.deadlines.open.values().any(|progress| progress.began <= last);
        is_open && self.now < last + SETTLING_MAX && !self.has_lost_remote_metadata()
    }

    /// The time from which nothing excuses a delay on these nodes.
    fn calm_since(&self, operation: Operation, nodes: &[BrokerId]) -> Option<u64> {
        let healthy = self.availability.healthy_since(nodes)?;
        Some(
            healthy.max(self.deadlines.disturbed_at.unwrap_or(0))
                + self.timeout_allowance(operation),
        )
    }

    /// After a process exit, peers get errors at once. After other faults, they may wait for timeouts.
    fn timeout_allowance(&self, operation: Operation) -> u64 {
        let mut faults = self.faults.injected.keys();
        let has_only_exits = self.deadlines.disturbed_at.is_none()
            && faults.all(|kind| matches!(kind, FaultKind::Restart | FaultKind::Kill));
        if operation.needs_requests() && !has_only_exits {
            self.topology.failover_time()
        } else {
            0
        }
    }

    fn step_time(&self, load: &Load) -> u64 {
        2 * load.latency + self.job_delay_max + load.disk.fsync
    }

    fn all_nodes(&self) -> Vec<BrokerId> {
        (1..=self.topology.nodes() as i32).map(BrokerId).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::fixtures::cluster;

    #[test]
    fn only_a_request_after_a_silent_fault_gets_time_for_timeouts() {
        let mut simulation = cluster();
        simulation.faults.injected.insert(FaultKind::Kill, 1);
        assert_eq!(simulation.timeout_allowance(Operation::IsrJoin), 0);
        simulation.faults.injected.insert(FaultKind::Pause, 1);
        assert!(simulation.timeout_allowance(Operation::IsrJoin) > 0);
        assert_eq!(simulation.timeout_allowance(Operation::Compaction), 0);
    }
}
