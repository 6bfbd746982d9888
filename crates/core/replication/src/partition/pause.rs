//! Tells readers when a paused disk operation holds the partition's lock, so that they need not wait for it.
//!
//! If slow appends followed each other without a gap, such readers would never get the lock. Once two in a row have kept
//! them out, the next append therefore leaves the lock free until the readers have tried again. A wrong guess delays that
//! append by at most 105 ms.

use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ottla_locks::{Monitor, MutexGuard};
use ottla_protocol::ids::Monotonic;

use super::{Offsets, Partition, State};

/// The first reader waits this long for the lock. A healthy disk releases it sooner.
const FIRST_WAIT: Duration = Duration::from_millis(2);

/// How long work that serves all partitions waits for one disk operation, before it skips the partition.
pub const PAUSE_PATIENCE: Duration = Duration::from_millis(100);

/// The lock is awaited at least this long, because the slow operation may belong to another partition.
const LOCK_WAIT_MIN: Duration = Duration::from_millis(5);

/// A skipped read is repeated after this fraction of the pause so far, within the two limits.
const RETRY_DIVISOR: u32 = 8;
const RETRY_DELAY_MIN: Duration = Duration::from_millis(5);
/// The longest result of [`Partition::read_delay`].
pub const RETRY_DELAY_MAX: Duration = Duration::from_millis(100);

/// The time by which a gap between appends exceeds the readers' retry delay.
const GAP_MARGIN: Duration = Duration::from_millis(5);

fn retry_delay(paused_for: Duration) -> Duration {
    (paused_for / RETRY_DIVISOR).clamp(RETRY_DELAY_MIN, RETRY_DELAY_MAX)
}

impl Partition {
    /// Whether the lock stays taken while an operation in the partition's directory has run for `patience`. This waits
    /// for the rest of that time. `disk_stall` returns the age of a directory's oldest operation. A replica with deferred
    /// changes counts as paused.
    pub fn is_paused(&self, disk_stall: impl Fn(&Path) -> Duration, patience: Duration) -> bool {
        if self.has_deferred_changes() {
            return true;
        }
        if !self.state.is_locked() {
            return false;
        }
        let directory = self.directory();
        let stall = disk_stall(&directory.path);
        if stall.is_zero() {
            return false;
        }
        let wait = patience.saturating_sub(stall).max(LOCK_WAIT_MIN);
        self.state.try_lock_for(wait).is_none()
    }

    /// Whether the lock is taken while the partition's directory has an operation in progress. This never waits, so it is
    /// also true for a moment during each write to a healthy disk.
    pub fn may_be_paused(&self, disk_stall: impl Fn(&Path) -> Duration) -> bool {
        self.state.is_locked() && !disk_stall(&self.directory().path).is_zero()
    }

    /// While a leader's append holds the lock, returns the offsets for consumers without waiting for it. They are current,
    /// because nothing else can change them meanwhile.
    pub fn offsets_during_append(&self) -> Option<Offsets> {
        *self.offsets_during_append.lock()
    }

    /// Returns when to try again if the lock is held during a pause of the disk, or if the replica has deferred changes;
    /// `None` if it may be read now. `disk_pause` is as for [`Partition::paused_for`].
    pub fn read_delay(
        &self,
        disk_pause: impl FnOnce() -> Duration,
        now: Monotonic,
    ) -> Option<Duration> {
        if self.has_deferred_changes() && self.directory.load().offline().is_none() {
            return Some(retry_delay(disk_pause()));
        }
        self.paused_for(disk_pause, now).map(retry_delay)
    }

    /// Returns for how long a paused disk operation has kept readers out; `None` if the caller should take the lock.
    /// `disk_pause` returns the age of the oldest operation in the partition's directory.
    pub fn paused_for(
        &self,
        disk_pause: impl FnOnce() -> Duration,
        now: Monotonic,
    ) -> Option<Duration> {
        let since = Monotonic(self.paused_since.load(Ordering::Relaxed));
        if !self.state.is_locked() {
            if since != Monotonic::NEVER {
                self.paused_since.store(Monotonic::NEVER.0, Ordering::Relaxed);
                self.failed_waits.store(0, Ordering::Relaxed);
            }
            return None;
        }
        let pause = disk_pause();
        if pause.is_zero() || self.directory.load().offline().is_some() {
            return None;
        }
        let is_same_operation = since != Monotonic::NEVER && pause >= now.since(since);
        let paused_for =
            if is_same_operation { now.since(since) } else { self.wait_for_lock(since, now)? };
        if self.failed_waits.load(Ordering::Relaxed) > 1 {
            let gap_ms = (retry_delay(paused_for) + GAP_MARGIN).as_millis();
            self.gap_ms.fetch_max(u32::try_from(gap_ms).unwrap_or(0), Ordering::Relaxed);
        }
        Some(paused_for)
    }

    /// Waits briefly for the lock. If it stays taken, the pause that was known `since` begins anew.
    fn wait_for_lock(&self, since: Monotonic, now: Monotonic) -> Option<Duration> {
        if self.state.try_lock_for(FIRST_WAIT).is_some() {
            return None;
        }
        let (relaxed, start) = (Ordering::Relaxed, now.plus(FIRST_WAIT));
        if self.paused_since.compare_exchange(since.0, start.0, relaxed, relaxed).is_ok() {
            self.failed_waits.fetch_add(1, relaxed);
        }
        Some(Duration::ZERO)
    }

    /// Takes the lock for an append, after a gap for the readers that slow appends have kept out.
    pub(super) fn lock_for_append(&self) -> MutexGuard<'_, State> {
        let state = self.state.lock();
        let gap_ms = self.gap_ms.load(Ordering::Relaxed);
        if gap_ms == 0 {
            return state;
        }
        drop(state);
        Monitor::<()>::default().wait_until(Some(Duration::from_millis(gap_ms.into())), |()| false);
        self.gap_ms.store(0, Ordering::Relaxed);
        self.state.lock()
    }
}
