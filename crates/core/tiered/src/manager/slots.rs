//! A fair limit on how many partitions do one kind of work at once.

use std::collections::{BTreeSet, VecDeque};

use ottla_replication::PartitionKey;

/// The partitions that run, and those that wait in arrival order. A partition is in at most one of the two.
#[derive(Default)]
pub(super) struct Slots {
    waiting: VecDeque<PartitionKey>,
    /// The waiting and the running partitions.
    members: BTreeSet<PartitionKey>,
}

impl Slots {
    /// Queues a partition, unless it already waits or runs.
    pub(super) fn request(&mut self, key: PartitionKey) {
        if self.members.insert(key) {
            self.waiting.push_back(key);
        }
    }

    /// Returns the partitions that may start now. Each must call [`Slots::release`] when it is done.
    pub(super) fn admit(&mut self, limit: i32) -> Vec<PartitionKey> {
        let free = usize::try_from(limit).unwrap_or(1).saturating_sub(self.running());
        self.waiting.drain(..free.min(self.waiting.len())).collect()
    }

    pub(super) fn release(&mut self, key: PartitionKey) {
        self.members.remove(&key);
    }

    pub(super) fn running(&self) -> usize {
        self.members.len().saturating_sub(self.waiting.len())
    }

    pub(super) fn members(&self) -> &BTreeSet<PartitionKey> {
        &self.members
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::Uuid;
    use ottla_protocol::ids::PartitionIndex;

    use super::*;

    #[test]
    fn a_partition_with_more_work_waits_behind_the_others() {
        let key = |index| PartitionKey { topic_id: Uuid::ZERO, index: PartitionIndex(index) };
        let mut slots = Slots::default();
        [0, 1, 0, 2].into_iter().for_each(|index| slots.request(key(index)));
        assert_eq!(slots.admit(2), [key(0), key(1)]);
        assert_eq!(slots.admit(2), []);
        slots.release(key(0));
        slots.request(key(0));
        assert_eq!(slots.admit(2), [key(2)]);
    }
}
