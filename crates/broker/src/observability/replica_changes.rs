//! Counts what happens to replicas, by what the metadata says before and after.

use ottla_metadata::{LeaderRecovery, PartitionImage, TopicImage};
use ottla_protocol::ids::BrokerId;

use crate::observability::metrics::Metrics;

impl Metrics {
    /// Counts elections, and the changes of ISRs where `me` leads. Several at once count as one.
    pub(crate) fn count_changes(&self, me: BrokerId, before: &TopicImage, after: &TopicImage) {
        for (index, after) in after.partitions() {
            if let Some(before) = before.partition(index) {
                self.count_change(me, before, after);
            }
        }
    }

    fn count_change(&self, me: BrokerId, before: &PartitionImage, after: &PartitionImage) {
        if after.leader != before.leader && after.leader != BrokerId::NONE {
            self.leader_elections.add(1);
            if after.leader_recovery == LeaderRecovery::Recovering {
                self.unclean_elections.add(1);
            }
        }
        if after.leader == me {
            let lacks =
                |isr: &[BrokerId], other: &[BrokerId]| other.iter().any(|id| !isr.contains(id));
            self.isr_shrinks.add(lacks(&after.isr, &before.isr).into());
            self.isr_expands.add(lacks(&before.isr, &after.isr).into());
        }
    }
}
