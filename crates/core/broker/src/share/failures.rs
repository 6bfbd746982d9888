//! Counts and logs what becomes of the records that share groups fail to process.

use std::collections::BTreeMap;

use bytestring::ByteString;
use ottla_coordinator::ShareKey;
use ottla_locks::Mutex;
use ottla_protocol::Uuid;
use ottla_protocol::ids::Monotonic;
use ottla_runtime::{LogSubject, info_if};

use super::{SharePartitionManager, SharedPartition};
use crate::observability::health::quoted;

const ARCHIVED: LogSubject = LogSubject::per_ten_seconds("records at the delivery limit", 10);

/// The most pairs of a group and a topic that have counters. The least recently changed one makes room.
const QUEUES_MAX: usize = 2_000;

/// The failures of a share partition, or their sum, while this broker has led it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FailureCounts {
    /// The records whose acquisition lock has expired.
    pub expired_locks: u64,
    /// The dead letters that were written.
    pub dead_letters: u64,
    /// The failed records that will not be delivered again, and have no dead letter.
    pub discarded: u64,
}

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct PartitionFailures {
    pub(crate) counts: FailureCounts,
    pub(crate) last_lock_expiry: Option<Monotonic>,
}

/// The failures by group and topic. They outlast the share partitions, which end with a group's last session. Its lock
/// is a leaf.
#[derive(Default)]
pub(super) struct Failures(Mutex<BTreeMap<(ByteString, Uuid), QueueFailures>>);

#[derive(Default)]
struct QueueFailures {
    by_partition: BTreeMap<i32, PartitionFailures>,
    changed_at: Monotonic,
}

impl FailureCounts {
    pub(super) const fn add(&mut self, other: Self) {
        self.expired_locks += other.expired_locks;
        self.dead_letters += other.dead_letters;
        self.discarded += other.discarded;
    }
}

impl Failures {
    /// Adds to a share partition's counters. Adding nothing creates them, so that monitoring sees their first increase.
    pub(super) fn add(&self, key: &ShareKey, counts: FailureCounts, now: Monotonic) {
        let mut queues = self.0.lock();
        let id = (key.group.clone(), key.topic_id);
        if queues.len() >= QUEUES_MAX && !queues.contains_key(&id) {
            let oldest = queues.iter().min_by_key(|(_, queue)| queue.changed_at);
            if let Some(oldest) = oldest.map(|(id, _)| id.clone()) {
                queues.remove(&oldest);
            }
        }
        let queue = queues.entry(id).or_default();
        queue.changed_at = now;
        let failures = queue.by_partition.entry(key.partition).or_default();
        failures.counts.add(counts);
        if counts.expired_locks > 0 {
            failures.last_lock_expiry = Some(now);
        }
    }

    pub(super) fn of(&self, key: &ShareKey) -> PartitionFailures {
        let queues = self.0.lock();
        let queue = queues.get(&(key.group.clone(), key.topic_id));
        queue.and_then(|it| it.by_partition.get(&key.partition)).copied().unwrap_or_default()
    }

    /// Returns the sums by group and topic id.
    pub(super) fn totals(&self) -> BTreeMap<(ByteString, Uuid), FailureCounts> {
        let mut totals: BTreeMap<_, FailureCounts> = BTreeMap::new();
        for (id, queue) in &*self.0.lock() {
            let total = totals.entry(id.clone()).or_default();
            queue.by_partition.values().for_each(|failures| total.add(failures.counts));
        }
        totals
    }
}

impl SharePartitionManager {
    /// Counts a share partition's new failures, and logs the records that have had their last delivery attempt.
    pub(super) fn report_failures(&self, shared: &SharedPartition) {
        let Some(failures) = shared.take_failures() else { return };
        let now = self.deps.runtime.monotonic();
        let counts = FailureCounts {
            expired_locks: failures.expired_locks,
            discarded: failures.discarded,
            dead_letters: 0,
        };
        self.failures.add(&shared.key, counts, now);
        let group = &shared.key.group;
        if !failures.exhausted.is_empty() && failures.discarded > 0 {
            self.report_missing_fallback(group);
        }
        for batch in failures.exhausted {
            info_if!(
                self.deps.cache.log_limits().allows(ARCHIVED, group, now),
                partition = %shared.partition.name,
                "share group {}: archiving offsets {} to {}: their deliveries reached share.delivery.count.limit={}",
                quoted(group),
                batch.first,
                batch.last,
                super::settings(&self.deps.cache, group).share_delivery_count_limit
            );
        }
    }
}
