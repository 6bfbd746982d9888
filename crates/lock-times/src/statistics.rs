//! The statistics of each lock type, and the table that reports them.

use std::collections::BTreeMap;
use std::panic::Location;
use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use parking_lot::Mutex;

/// The histogram splits each power of two into this many buckets, so quantiles are at most 12.5% too high.
const SUB_BUCKETS: u64 = 8;
const BUCKETS: usize = 64 * SUB_BUCKETS as usize;

/// A longer hold has most likely been preempted, so the capped total counts only this much of it.
const HOLD_CAP_NS: u64 = 100_000;

type Name = (&'static str, &'static str);

static ALL: Mutex<BTreeMap<Name, &'static Statistics>> = Mutex::new(BTreeMap::new());

pub(crate) struct Statistics {
    holds: [AtomicU64; BUCKETS],
    /// The number of locks that have been used.
    locks: AtomicU64,
    held_ns: AtomicU64,
    capped_ns: AtomicU64,
    longest_ns: AtomicU64,
    longest_site: Mutex<Option<&'static Location<'static>>>,
    waits: AtomicU64,
    waited_ns: AtomicU64,
}

impl Statistics {
    /// Counts a new lock around a `T`, and returns the statistics of all such locks.
    pub(crate) fn add_lock<T>(mode: &'static str) -> &'static Self {
        let statistics = Self::of::<T>(mode);
        statistics.locks.fetch_add(1, Relaxed);
        statistics
    }

    /// The statistics of the locks around a `T`.
    pub(crate) fn of<T>(mode: &'static str) -> &'static Self {
        let mut all = ALL.lock();
        if all.is_empty()
            && let Some(directory) = std::env::var_os("OTTLA_LOCK_TIMES")
        {
            std::thread::spawn(move || write_every_second(directory.into()));
        }
        all.entry((std::any::type_name::<T>(), mode)).or_insert_with(|| {
            Box::leak(Box::new(Self {
                holds: std::array::from_fn(|_| AtomicU64::new(0)),
                locks: AtomicU64::new(0),
                held_ns: AtomicU64::new(0),
                capped_ns: AtomicU64::new(0),
                longest_ns: AtomicU64::new(0),
                longest_site: Mutex::new(None),
                waits: AtomicU64::new(0),
                waited_ns: AtomicU64::new(0),
            }))
        })
    }

    pub(crate) fn record_hold(&self, time: Duration, site: &'static Location<'static>) {
        let ns = nanoseconds(time);
        if let Some(count) = self.holds.get(bucket(ns)) {
            count.fetch_add(1, Relaxed);
        }
        self.held_ns.fetch_add(ns, Relaxed);
        self.capped_ns.fetch_add(ns.min(HOLD_CAP_NS), Relaxed);
        if ns > self.longest_ns.load(Relaxed) {
            let mut longest_site = self.longest_site.lock();
            if ns > self.longest_ns.fetch_max(ns, Relaxed) {
                *longest_site = Some(site);
            }
        }
    }

    pub(crate) fn record_wait(&self, time: Duration) {
        self.waits.fetch_add(1, Relaxed);
        self.waited_ns.fetch_add(nanoseconds(time), Relaxed);
    }

    fn count(&self) -> u64 {
        self.holds.iter().map(|count| count.load(Relaxed)).sum()
    }

    /// The upper end of the bucket that contains a percentile of the hold times, in nanoseconds.
    fn percentile(&self, percent: u64) -> u64 {
        let (rank, mut seen) = ((self.count() * percent).div_ceil(100), 0);
        let reached = self.holds.iter().position(|count| {
            seen += count.load(Relaxed);
            seen >= rank
        });
        reached.map_or(0, |bucket| bucket_start(bucket as u64 + 1))
    }

    fn row(&self, (name, mode): Name) -> String {
        let us = |ns: u64| ns as f64 / 1e3;
        let site = *self.longest_site.lock();
        format!(
            "| `{name}`{mode} | {} | {} | {:.2} | {:.2} | {:.0} | {:.1} | {:.1} | {} | {:.1} | {} |\n",
            self.locks.load(Relaxed),
            self.count(),
            us(self.percentile(50)),
            us(self.percentile(99)),
            us(self.longest_ns.load(Relaxed)),
            us(self.held_ns.load(Relaxed)) / 1e3,
            us(self.capped_ns.load(Relaxed)) / 1e3,
            self.waits.load(Relaxed),
            us(self.waited_ns.load(Relaxed)) / 1e3,
            site.map_or_else(String::new, |site| format!("{}:{}", site.file(), site.line())),
        )
    }
}

fn nanoseconds(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

fn bucket(ns: u64) -> usize {
    let shift = ns.max(SUB_BUCKETS).ilog2() - SUB_BUCKETS.ilog2();
    (u64::from(shift) * SUB_BUCKETS + (ns >> shift)) as usize
}

fn bucket_start(bucket: u64) -> u64 {
    let shift = (bucket / SUB_BUCKETS).saturating_sub(1);
    (bucket - shift * SUB_BUCKETS) << shift
}

/// All lock types, those that were held longest in total first.
fn table() -> String {
    let mut all: Vec<_> = ALL.lock().clone().into_iter().collect();
    all.sort_by_cached_key(|(_, one)| std::cmp::Reverse(one.held_ns.load(Relaxed)));
    let rows: String = all.into_iter().map(|(name, one)| one.row(name)).collect();
    format!(
        "| Lock around | Locks | Holds | p50, µs | p99, µs | Longest, µs | Held, ms | Capped, ms | \
         Contended | Waited, ms | Longest at |\n| --- |{} --- |\n{rows}",
        " ---: |".repeat(9)
    )
}

fn write_every_second(directory: PathBuf) {
    let path = directory.join(format!("{}.md", std::process::id()));
    let temporary = path.with_extension("tmp");
    loop {
        std::thread::sleep(Duration::from_secs(1));
        let written = std::fs::write(&temporary, table());
        if let Err(error) = written.and_then(|()| std::fs::rename(&temporary, &path)) {
            return eprintln!("failed to write the lock times to {}: {error}", path.display());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_at_most_an_eighth_too_high() {
        struct Measured;
        let statistics = Statistics::of::<Measured>("");
        for us in 1..=100 {
            statistics.record_hold(Duration::from_micros(us), Location::caller());
        }
        for (percent, exact) in [(1, 1000), (50, 50_000), (99, 99_000)] {
            let found = statistics.percentile(percent);
            assert!((exact..=exact + exact / 8).contains(&found), "p{percent}: {found}");
        }
    }

    #[test]
    fn releasing_a_mutex_temporarily_ends_a_hold() {
        struct Protected;
        let mutex = crate::Mutex::new(Protected);
        let mut guard = mutex.lock();
        assert!(mutex.try_lock().is_none());
        crate::MutexGuard::unlocked(&mut guard, || drop(mutex.lock()));
        drop(guard);
        assert_eq!(Statistics::of::<Protected>("").count(), 3);
    }
}
