//! Applies the results of the replica manager's repairs to the health issues, the cleaner and the report for the controller.

use ottla_metadata::UnreadableReplicas;
use ottla_protocol::ids::Now;
use ottla_replication::Repairs;

use super::LogManager;

impl LogManager {
    /// Returns the replicas that cannot serve all their records. Takes no partition lock.
    pub(crate) fn review_damage(&self, repairs: &Repairs, now: Now) -> UnreadableReplicas {
        self.cleaner.take_corrupt().into_iter().for_each(|id| self.scrubber.rescan(id));
        for id in repairs.take_repaired() {
            self.cleaner.on_repaired(id, now);
        }
        let (mut report, unrepaired) =
            (self.unreadable.review(now), repairs.unrepaired(now.monotonic));
        self.scrubber.set_unrepaired(&unrepaired);
        for (id, replica) in unrepaired {
            let demand = report.0.entry(id).or_insert(replica.demand);
            *demand = replica.demand.max(*demand);
        }
        report
    }
}
