//! The state of share partitions as operators see it: in the metrics, and in DescribeShareGroupOffsets.

use std::collections::BTreeMap;

use ottla_coordinator::{ShareKey, UnfinishedRecords, WaitingRecords};
use ottla_protocol::ids::Monotonic;
use ottla_replication::partition::PAUSE_PATIENCE;

use super::SharePartitionManager;
use super::failures::{FailureCounts, PartitionFailures};

/// The state of one share partition on its leader.
pub(crate) struct PartitionStatus {
    /// `None` while the state is not loaded, as when the group has no session.
    pub(crate) unfinished: Option<UnfinishedRecords>,
    pub(crate) waiting: Option<WaitingRecords>,
    pub(crate) failures: PartitionFailures,
}

/// The sums over those of a topic's partitions that this broker leads, for one share group.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct QueueStatus {
    /// The records that members hold.
    pub acquired: i64,
    /// The records that wait for the retry backoff.
    pub waiting: i64,
    /// The failures since this broker started.
    pub failures: FailureCounts,
}

impl SharePartitionManager {
    pub(crate) fn status(&self, key: &ShareKey, now: Monotonic) -> PartitionStatus {
        let shared = self.get(key);
        PartitionStatus {
            unfinished: shared.as_ref().and_then(|shared| shared.unfinished_records()),
            waiting: shared.and_then(|shared| shared.waiting_records(now)),
            failures: self.failures.of(key),
        }
    }

    /// Returns the status of each group and topic.
    pub(crate) fn queues(&self, now: Monotonic) -> BTreeMap<(String, String), QueueStatus> {
        let image = self.deps.cache.image();
        let mut queues: BTreeMap<_, QueueStatus> = BTreeMap::new();
        for ((group, topic_id), failures) in self.failures.totals() {
            if let Some(topic) = image.topic_by_id(topic_id) {
                let names = (group.to_string(), topic.name.to_string());
                queues.entry(names).or_default().failures = failures;
            }
        }
        let all: Vec<_> = self.shared.lock().values().cloned().collect();
        for shared in all {
            if shared.partition.is_paused(|path| self.deps.runtime.disk_stall(path), PAUSE_PATIENCE)
            {
                continue;
            }
            let names = (shared.key.group.to_string(), shared.partition.name.topic.to_string());
            let queue = queues.entry(names).or_default();
            queue.acquired += shared.unfinished_records().map_or(0, |records| records.acquired);
            queue.waiting += shared.waiting_records(now).map_or(0, |records| records.count);
        }
        queues
    }
}
