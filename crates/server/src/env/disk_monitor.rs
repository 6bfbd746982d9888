//! Tracks the disk operations in progress in one log directory, so that the broker can detect a hung disk.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The slowest rate at which a working disk writes back dirty pages. A sync counts as stalled only after the
/// time that its bytes take at this rate.
const WRITEBACK_BYTES_PER_SECOND_MIN: u64 = 10 << 20;

/// The most time that a sync is allowed for writeback, however many bytes it covers: the kernel writes back
/// most of a large file long before the sync.
const WRITEBACK_SECONDS_MAX: u64 = 30;

/// The times by which the operations in progress should have returned. Holds at most one entry per thread.
#[derive(Debug, Default)]
pub(crate) struct DiskMonitor {
    syncs: Mutex<Vec<Instant>>,
    others: Mutex<Vec<Instant>>,
}

/// A guard that registers a disk operation as in progress until it is dropped.
pub(crate) struct Operation<'a> {
    list: &'a Mutex<Vec<Instant>>,
    due: Instant,
}

impl DiskMonitor {
    pub(crate) fn begin(&self) -> Operation<'_> {
        Operation::new(&self.others, Instant::now())
    }

    pub(crate) fn begin_sync(&self, dirty_bytes: u64) -> Operation<'_> {
        let seconds = (dirty_bytes / WRITEBACK_BYTES_PER_SECOND_MIN).min(WRITEBACK_SECONDS_MAX);
        Operation::new(&self.syncs, Instant::now() + Duration::from_secs(seconds))
    }

    /// How long the most overdue operation has been stalled.
    pub(crate) fn stall(&self, now: Instant) -> Duration {
        overdue(&self.syncs, now).max(self.stall_without_syncs(now))
    }

    pub(crate) fn stall_without_syncs(&self, now: Instant) -> Duration {
        overdue(&self.others, now)
    }
}

fn overdue(list: &Mutex<Vec<Instant>>, now: Instant) -> Duration {
    list.lock().iter().min().map_or(Duration::ZERO, |due| now.saturating_duration_since(*due))
}

impl<'a> Operation<'a> {
    fn new(list: &'a Mutex<Vec<Instant>>, due: Instant) -> Self {
        list.lock().push(due);
        Self { list, due }
    }
}

impl Drop for Operation<'_> {
    fn drop(&mut self) {
        let mut all = self.list.lock();
        if let Some(at) = all.iter().position(|due| *due == self.due) {
            all.swap_remove(at);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_overdue_operation_counts_and_a_large_sync_gets_more_time() {
        let monitor = DiskMonitor::default();
        let (write, sync) = (monitor.begin(), monitor.begin_sync(200 << 20));
        let now = write.due + Duration::from_secs(15);
        assert_eq!(monitor.stall(now), Duration::from_secs(15));
        drop(write);
        assert_eq!(monitor.stall(now), Duration::ZERO);
        let now = sync.due + Duration::from_secs(3);
        assert_eq!(monitor.stall(now), Duration::from_secs(3));
        assert_eq!(monitor.stall_without_syncs(now), Duration::ZERO);
        drop(sync);
        assert_eq!(monitor.stall(now), Duration::ZERO);
    }
}
