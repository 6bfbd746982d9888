//! The requests that wait for a long pause of a disk to end. One timer checks their partitions, so that thousands of them
//! need not be polled.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_locks::Mutex;
use ottla_replication::partition::{Partition, PartitionId};
use ottla_runtime::wait::{WaitList, Waiter, lock_and_wake};

/// Has an entry for each paused partition with a waiting request. The lock is a leaf.
#[derive(Default)]
pub(crate) struct PausedRequests(Mutex<BTreeMap<PartitionId, PausedPartition>>);

struct PausedPartition {
    partition: Arc<Partition>,
    waiters: WaitList,
}

impl PausedRequests {
    /// Wakes `waiter` after the partition's pause. The caller must schedule a tick.
    pub(crate) fn register(&self, partition: &Arc<Partition>, waiter: &Arc<Waiter>) {
        let new =
            || PausedPartition { partition: Arc::clone(partition), waiters: WaitList::default() };
        let id = (partition.name.topic_id, partition.name.index);
        self.0.lock().entry(id).or_insert_with(new).waiters.register(waiter);
    }

    /// Wakes the requests of the partitions for which `retry_delay` returns `None`. Returns the delay of the next call.
    pub(crate) fn tick(
        &self,
        retry_delay: impl Fn(&Partition) -> Option<Duration>,
    ) -> Option<Duration> {
        let all: Vec<_> = self.0.lock().values().map(|it| Arc::clone(&it.partition)).collect();
        let mut delays = Vec::new();
        for partition in all {
            if let Some(delay) = retry_delay(&partition) {
                delays.push(delay);
                continue;
            }
            lock_and_wake(&self.0, |paused, wakes| {
                if let Some(mut ended) =
                    paused.remove(&(partition.name.topic_id, partition.name.index))
                {
                    ended.waiters.take_into(wakes);
                }
            });
        }
        delays.into_iter().min()
    }
}
