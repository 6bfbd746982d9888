//! The remote logs that this broker had replayed before `__remote_log_metadata` lost their records.

use std::sync::atomic::{AtomicBool, Ordering};

use ottla_locks::Mutex;
use ottla_protocol::ids::Offset;
use ottla_replication::PartitionKey;

use super::Logs;
use crate::{RemoteLog, RemoteSegment};

/// The logs whose segments a replica may have to write again.
#[derive(Default)]
pub(crate) struct LostLogs {
    logs: Mutex<Logs>,
    has_occurred: AtomicBool,
}

impl LostLogs {
    /// Adds the readable segments of `lost` to those of earlier losses.
    pub(super) fn add(&self, lost: &Logs) {
        self.has_occurred.store(true, Ordering::Release);
        let mut logs = self.logs.lock();
        for (key, log) in lost {
            let earlier = logs.remove(key).unwrap_or_default();
            let both = [&earlier, log].into_iter().flat_map(|log| log.finished_from(Offset::ZERO));
            let deleted_through = earlier.deleted_through().max(log.deleted_through());
            logs.insert(
                *key,
                RemoteLog::restore(both.map(|it| RemoteSegment::clone(it)), deleted_through),
            );
        }
    }

    /// Whether the topic has lost records since this process started. A segment's absence then proves nothing.
    pub(crate) fn has_occurred(&self) -> bool {
        self.has_occurred.load(Ordering::Acquire)
    }

    pub(crate) fn get(&self, key: PartitionKey) -> Option<RemoteLog> {
        self.logs.lock().get(&key).cloned()
    }

    /// Drops a log whose segments the topic has again, unless a further loss has changed it.
    pub(crate) fn remove(&self, key: PartitionKey, repaired: &RemoteLog) {
        let mut logs = self.logs.lock();
        if logs.get(&key) == Some(repaired) {
            logs.remove(&key);
        }
    }
}
