//! The partitions whose ISR check waits, because a paused disk operation holds their lock.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::ids::Monotonic;

use crate::ReplicaManager;
use crate::partition::{PAUSE_PATIENCE, Partition, PartitionId};

/// The interval at which a skipped partition is tried again.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// After this long, the rules for hung disks count the operation as one that blocks requests, even if it is an fsync.
const BLOCKED_AFTER: Duration = Duration::from_secs(2);

/// Bounded by the threads that can hold a partition's lock.
#[derive(Default)]
pub(super) struct PausedChecks(BTreeMap<PartitionId, Pause>);

#[derive(Clone, Copy)]
struct Pause {
    since: Monotonic,
    retry_at: Monotonic,
}

impl PausedChecks {
    /// Whether the check must skip `partition` now. If so, [`Self::resume`] returns the partition later.
    pub(super) fn skips(
        &mut self,
        manager: &ReplicaManager,
        partition: &Partition,
        now: Monotonic,
    ) -> bool {
        let id = (partition.name.topic_id, partition.name.index);
        if self.0.contains_key(&id) {
            return true;
        }
        if !partition.is_paused(|path| manager.runtime.disk_stall(path), PAUSE_PATIENCE) {
            return false;
        }
        self.0.insert(id, Pause { since: now, retry_at: now.plus(RETRY_INTERVAL) });
        true
    }

    /// Calls `check` for each skipped partition that can be locked again, with the time at which it was skipped. Its
    /// followers could not fetch since then, so that time is the one by which to judge their lag.
    pub(super) fn resume(
        &mut self,
        manager: &ReplicaManager,
        now: Monotonic,
        mut check: impl FnMut(&Partition, Monotonic),
    ) {
        if self.next_retry() > now {
            return;
        }
        let mut blocking_directories = Vec::new();
        self.0.retain(|(topic, index), pause| {
            let Some(partition) = manager.partitions.get(*topic, index.0) else { return false };
            let paused_for = now.since(pause.since);
            if !partition.is_paused(|path| manager.runtime.disk_stall(path), PAUSE_PATIENCE) {
                check(&partition, pause.since);
                return false;
            }
            if paused_for >= BLOCKED_AFTER {
                blocking_directories.push(partition.directory().id);
            }
            pause.retry_at = now.plus(RETRY_INTERVAL);
            true
        });
        for directory in manager.logs.directories() {
            directory.set_blocks_partition(blocking_directories.contains(&directory.id));
        }
    }

    pub(super) fn next_retry(&self) -> Monotonic {
        self.0.values().map(|pause| pause.retry_at).min().unwrap_or(Monotonic::NEVER)
    }
}
