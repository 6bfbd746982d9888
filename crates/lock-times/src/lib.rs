//! The parts of `parking_lot` that the workspace uses, with timers. No crate depends on this one:
//! The `lock-times` benchmark substitutes it for `parking_lot` in a build of its own.
//!
//! All locks around the same type share their statistics. If `OTTLA_LOCK_TIMES` names a directory, a thread
//! rewrites the file `PID.md` there every second. Times are wall-clock times, so they include preemption.
#![expect(clippy::disallowed_methods, reason = "a measurement reads the clock and writes a file")]

mod statistics;

use std::ops::{Deref, DerefMut};
use std::panic::Location;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use self::statistics::Statistics;

/// A timed [`parking_lot::Mutex`].
#[derive(Default)]
pub struct Mutex<T> {
    inner: parking_lot::Mutex<T>,
    statistics: OnceLock<&'static Statistics>,
}

/// A timed [`parking_lot::RwLock`].
#[derive(Default)]
pub struct RwLock<T> {
    inner: parking_lot::RwLock<T>,
    reads: OnceLock<&'static Statistics>,
    writes: OnceLock<&'static Statistics>,
}

/// A [`parking_lot::Condvar`] whose waits do not count as holding the lock.
#[derive(Debug, Default)]
pub struct Condvar(parking_lot::Condvar);

/// A guard that records its hold time, including the release of the lock.
pub struct Guard<G> {
    // Fields drop in this order, so the recording does not prolong the hold.
    inner: G,
    hold: Hold,
}

/// The guard of a [`Mutex`].
pub type MutexGuard<'a, T> = Guard<parking_lot::MutexGuard<'a, T>>;

struct Hold {
    statistics: &'static Statistics,
    site: &'static Location<'static>,
    since: Instant,
}

impl<T> Mutex<T> {
    /// See [`parking_lot::Mutex::new`].
    pub const fn new(value: T) -> Self {
        Self { inner: parking_lot::Mutex::new(value), statistics: OnceLock::new() }
    }

    /// See [`parking_lot::Mutex::lock`].
    #[track_caller]
    pub fn lock(&self) -> MutexGuard<'_, T> {
        Guard::acquire(self.statistics(), self.inner.try_lock(), || self.inner.lock())
    }

    /// See [`parking_lot::Mutex::try_lock`].
    #[track_caller]
    pub fn try_lock(&self) -> Option<MutexGuard<'_, T>> {
        Some(Guard::new(self.statistics(), self.inner.try_lock()?))
    }

    /// See [`parking_lot::Mutex::try_lock_for`].
    #[track_caller]
    pub fn try_lock_for(&self, timeout: Duration) -> Option<MutexGuard<'_, T>> {
        let inner = self.inner.try_lock().or_else(|| {
            let since = Instant::now();
            let inner = self.inner.try_lock_for(timeout);
            self.statistics().record_wait(since.elapsed());
            inner
        });
        Some(Guard::new(self.statistics(), inner?))
    }

    /// See [`parking_lot::Mutex::get_mut`].
    pub fn get_mut(&mut self) -> &mut T {
        self.inner.get_mut()
    }

    /// See [`parking_lot::Mutex::into_inner`].
    pub fn into_inner(self) -> T {
        self.inner.into_inner()
    }

    fn statistics(&self) -> &'static Statistics {
        self.statistics.get_or_init(|| Statistics::add_lock::<T>(""))
    }
}

impl<T> From<T> for Mutex<T> {
    fn from(value: T) -> Self {
        Self::new(value)
    }
}

impl<T: std::fmt::Debug> std::fmt::Debug for Mutex<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.inner.fmt(f)
    }
}

impl<T> RwLock<T> {
    /// See [`parking_lot::RwLock::new`].
    pub const fn new(value: T) -> Self {
        let inner = parking_lot::RwLock::new(value);
        Self { inner, reads: OnceLock::new(), writes: OnceLock::new() }
    }

    /// See [`parking_lot::RwLock::read`].
    #[track_caller]
    pub fn read(&self) -> Guard<parking_lot::RwLockReadGuard<'_, T>> {
        let statistics = self.reads.get_or_init(|| Statistics::add_lock::<T>(" (read)"));
        Guard::acquire(statistics, self.inner.try_read(), || self.inner.read())
    }

    /// See [`parking_lot::RwLock::write`].
    #[track_caller]
    pub fn write(&self) -> Guard<parking_lot::RwLockWriteGuard<'_, T>> {
        let statistics = self.writes.get_or_init(|| Statistics::add_lock::<T>(" (write)"));
        Guard::acquire(statistics, self.inner.try_write(), || self.inner.write())
    }
}

impl Condvar {
    /// See [`parking_lot::Condvar::new`].
    #[must_use]
    pub const fn new() -> Self {
        Self(parking_lot::Condvar::new())
    }

    /// See [`parking_lot::Condvar::notify_one`].
    pub fn notify_one(&self) -> bool {
        self.0.notify_one()
    }

    /// See [`parking_lot::Condvar::notify_all`].
    pub fn notify_all(&self) -> usize {
        self.0.notify_all()
    }

    /// See [`parking_lot::Condvar::wait`].
    pub fn wait<T>(&self, guard: &mut MutexGuard<'_, T>) {
        guard.pause(|inner| self.0.wait(inner));
    }

    /// See [`parking_lot::Condvar::wait_for`].
    pub fn wait_for<T>(
        &self,
        guard: &mut MutexGuard<'_, T>,
        timeout: Duration,
    ) -> parking_lot::WaitTimeoutResult {
        guard.pause(|inner| self.0.wait_for(inner, timeout))
    }

    /// See [`parking_lot::Condvar::wait_until`].
    pub fn wait_until<T>(
        &self,
        guard: &mut MutexGuard<'_, T>,
        deadline: Instant,
    ) -> parking_lot::WaitTimeoutResult {
        guard.pause(|inner| self.0.wait_until(inner, deadline))
    }

    /// See [`parking_lot::Condvar::wait_while`].
    pub fn wait_while<T>(
        &self,
        guard: &mut MutexGuard<'_, T>,
        mut condition: impl FnMut(&mut T) -> bool,
    ) {
        while condition(&mut guard.inner) {
            self.wait(guard);
        }
    }

    /// See [`parking_lot::Condvar::wait_while_for`].
    pub fn wait_while_for<T>(
        &self,
        guard: &mut MutexGuard<'_, T>,
        condition: impl FnMut(&mut T) -> bool,
        timeout: Duration,
    ) -> parking_lot::WaitTimeoutResult {
        guard.pause(|inner| self.0.wait_while_for(inner, condition, timeout))
    }
}

impl<'a, T> MutexGuard<'a, T> {
    /// See [`parking_lot::MutexGuard::leak`].
    #[must_use]
    pub fn leak(guard: Self) -> &'a mut T {
        parking_lot::MutexGuard::leak(guard.inner)
    }
}

impl<G> Guard<G> {
    #[track_caller]
    fn new(statistics: &'static Statistics, inner: G) -> Self {
        Self { inner, hold: Hold { statistics, site: Location::caller(), since: Instant::now() } }
    }

    #[track_caller]
    fn acquire(statistics: &'static Statistics, free: Option<G>, wait: impl FnOnce() -> G) -> Self {
        let inner = free.unwrap_or_else(|| {
            let since = Instant::now();
            let inner = wait();
            statistics.record_wait(since.elapsed());
            inner
        });
        Self::new(statistics, inner)
    }

    /// Ends the hold before `release`, and begins another one after it.
    fn pause<R>(&mut self, release: impl FnOnce(&mut G) -> R) -> R {
        self.hold.record();
        let result = release(&mut self.inner);
        self.hold.since = Instant::now();
        result
    }
}

impl<T> MutexGuard<'_, T> {
    /// See [`parking_lot::MutexGuard::unlocked`].
    pub fn unlocked<R>(guard: &mut Self, work: impl FnOnce() -> R) -> R {
        guard.pause(|inner| parking_lot::MutexGuard::unlocked(inner, work))
    }
}

impl<G: Deref> Deref for Guard<G> {
    type Target = G::Target;

    fn deref(&self) -> &G::Target {
        &self.inner
    }
}

impl<G: DerefMut> DerefMut for Guard<G> {
    fn deref_mut(&mut self) -> &mut G::Target {
        &mut self.inner
    }
}

impl Hold {
    fn record(&self) {
        self.statistics.record_hold(self.since.elapsed(), self.site);
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.record();
    }
}
