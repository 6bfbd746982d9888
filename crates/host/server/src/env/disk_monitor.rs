//! Tracks the disk operations in progress in one log directory, so that the broker can detect a hung disk.

use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::env::disk_pauses::DiskPauses;

/// The slowest rate at which a working disk writes back dirty pages. A sync counts as stalled only after the
/// time that its bytes take at this rate.
const WRITEBACK_BYTES_PER_SECOND_MIN: u64 = 10 << 20;

/// The most time that a sync is allowed for writeback, however many bytes it covers: the kernel writes back
/// most of a large file long before the sync.
const WRITEBACK_SECONDS_MAX: u64 = 30;

/// The number of lists for reads and writes. Threads use different ones, so that appends to different
/// partitions rarely share a lock.
const SHARDS: usize = 16;

static NEXT_SHARD: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static SHARD: usize = NEXT_SHARD.fetch_add(1, Ordering::Relaxed) % SHARDS;
}

/// The times by which the operations in progress should have returned. Holds at most one entry per thread.
#[derive(Debug, Default)]
pub(crate) struct DiskMonitor {
    syncs: Mutex<Vec<Instant>>,
    others: [Shard; SHARDS],
    pauses: DiskPauses,
}

/// A list in its own cache line.
#[derive(Debug, Default)]
#[repr(align(64))]
struct Shard(Mutex<Vec<Instant>>);

/// A guard that registers a disk operation as in progress until it is dropped.
pub(crate) struct Operation<'a> {
    list: &'a Mutex<Vec<Instant>>,
    due: Instant,
    pauses: &'a DiskPauses,
    kind: Kind,
}

#[derive(Clone, Copy)]
enum Kind {
    Sync,
    /// Any other operation, with its name in the log.
    Other(&'static str),
}

impl DiskMonitor {
    /// Creates a monitor that also reports the slow operations of `directory`.
    pub(crate) fn of_directory(directory: PathBuf) -> Self {
        Self { pauses: DiskPauses::new(directory), ..Self::default() }
    }

    /// Returns the time in which an operation other than a sync was slow.
    pub(crate) fn blocked_time(&self) -> Duration {
        let now = Instant::now();
        self.pauses.blocked_time(self.stall_without_syncs(now), now)
    }

    /// Begins an operation. `name` describes it in the log, as in "a write".
    pub(crate) fn begin(&self, name: &'static str) -> Operation<'_> {
        #[allow(clippy::indexing_slicing, reason = "`SHARD` is below `SHARDS`")]
        let shard = SHARD.with(|shard| &self.others[*shard]);
        self.register(&shard.0, Instant::now(), Kind::Other(name))
    }

    pub(crate) fn begin_sync(&self, dirty_bytes: u64) -> Operation<'_> {
        let seconds = (dirty_bytes / WRITEBACK_BYTES_PER_SECOND_MIN).min(WRITEBACK_SECONDS_MAX);
        self.register(&self.syncs, Instant::now() + Duration::from_secs(seconds), Kind::Sync)
    }

    fn register<'a>(
        &'a self,
        list: &'a Mutex<Vec<Instant>>,
        due: Instant,
        kind: Kind,
    ) -> Operation<'a> {
        list.lock().push(due);
        Operation { list, due, pauses: &self.pauses, kind }
    }

    /// How long the most overdue operation has been stalled.
    pub(crate) fn stall(&self, now: Instant) -> Duration {
        overdue(&self.syncs, now).max(self.stall_without_syncs(now))
    }

    pub(crate) fn stall_without_syncs(&self, now: Instant) -> Duration {
        self.others.iter().map(|shard| overdue(&shard.0, now)).max().unwrap_or_default()
    }
}

fn overdue(list: &Mutex<Vec<Instant>>, now: Instant) -> Duration {
    list.lock().iter().min().map_or(Duration::ZERO, |due| now.saturating_duration_since(*due))
}

impl Drop for Operation<'_> {
    fn drop(&mut self) {
        let mut all = self.list.lock();
        if let Some(at) = all.iter().position(|due| *due == self.due) {
            all.swap_remove(at);
        }
        drop(all);
        match self.kind {
            Kind::Sync => self.pauses.log_if_long("an fsync", self.due, Instant::now()),
            Kind::Other(name) => self.pauses.record(name, self.due, Instant::now()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_operation_of_any_thread_counts() {
        let monitor = DiskMonitor::default();
        for _ in 0..=SHARDS {
            let write = std::thread::scope(|scope| {
                scope.spawn(|| monitor.begin("a write")).join().unwrap()
            });
            let now = write.due + Duration::from_secs(1);
            assert_eq!(monitor.stall(now), Duration::from_secs(1));
            drop(write);
            assert_eq!(monitor.stall(now), Duration::ZERO);
        }
    }

    #[test]
    fn the_most_overdue_operation_counts_and_a_large_sync_gets_more_time() {
        let monitor = DiskMonitor::default();
        let (write, sync) = (monitor.begin("a write"), monitor.begin_sync(200 << 20));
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
