//! Derives the election and ISR metrics from metadata changes.

use ottla_metadata::{LeaderRecovery, PartitionImage, TopicImage};
use ottla_protocol::ids::BrokerId;

use super::metrics::Metrics;

impl Metrics {
    /// Counts elections, and the ISR changes of partitions that `node` leads. Several changes of a
    /// partition between two images count as one.
    pub(crate) fn count_changes(&self, node: BrokerId, before: &TopicImage, after: &TopicImage) {
        for (index, after) in after.changed_partitions(before) {
            if let Some(before) = before.partition(index) {
                self.count_change(node, before, after);
            }
        }
    }

    fn count_change(&self, node: BrokerId, before: &PartitionImage, after: &PartitionImage) {
        if after.leader != before.leader && after.leader != BrokerId::NONE {
            self.leader_elections.add(1);
            if after.leader_recovery == LeaderRecovery::Recovering {
                self.unclean_elections.add(1);
            }
        }
        if after.leader == node {
            let lacks =
                |isr: &[BrokerId], other: &[BrokerId]| other.iter().any(|id| !isr.contains(id));
            self.isr_shrinks.add(lacks(&after.isr, &before.isr).into());
            self.isr_expands.add(lacks(&before.isr, &after.isr).into());
        }
    }
}
