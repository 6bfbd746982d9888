//! The expected records of all partitions that clients write to.

use std::collections::BTreeMap;

use ottla_protocol::Uuid;

use super::{Partition, PartitionId};

#[derive(Default)]
pub(crate) struct Ledger {
    pub(crate) partitions: BTreeMap<PartitionId, Partition>,
    /// Acknowledged DeleteRecords offsets that have not been compared with the replicas yet.
    pub(crate) deletions: Vec<(PartitionId, i64)>,
}

impl Ledger {
    /// Returns a partition. An unknown one belongs to a cluster's recreated topic, and is added.
    pub(crate) fn of(&mut self, partition_id: PartitionId) -> &mut Partition {
        self.partitions.entry(partition_id).or_default()
    }

    pub(crate) fn of_topic(&mut self, id: Uuid) -> impl Iterator<Item = &mut Partition> {
        self.partitions.range_mut((id, 0)..=(id, i32::MAX)).map(|(_, partition)| partition)
    }

    /// The number of acknowledged non-transactional records.
    pub(crate) fn acknowledged(&self) -> usize {
        let plain = self.partitions.values().filter(|partition| !partition.is_transactional);
        plain.map(|partition| partition.acknowledged.len()).sum()
    }
}
