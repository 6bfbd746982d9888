//! Locks that leave their waits to the current thread's [`Scheduler`], or to `parking_lot` if it has none.

use std::cell::Cell;
use std::time::{Duration, Instant};

use parking_lot::lock_api::{self, GuardNoSend, RawMutex, RawMutexTimed, RawRwLock};

/// See [`parking_lot::Mutex`].
pub type Mutex<T> = lock_api::Mutex<Scheduled<parking_lot::RawMutex>, T>;
/// See [`parking_lot::MutexGuard`].
pub type MutexGuard<'a, T> = lock_api::MutexGuard<'a, Scheduled<parking_lot::RawMutex>, T>;
/// See [`parking_lot::RwLock`].
pub type RwLock<T> = lock_api::RwLock<Scheduled<parking_lot::RawRwLock>, T>;

/// Runs several tasks on one thread.
pub trait Scheduler {
    /// Runs other tasks until `attempt` takes the lock, or `timeout` passes. Returns whether it was taken.
    fn acquire(&self, lock: LockId, timeout: Option<Duration>, attempt: &dyn Fn() -> bool) -> bool;
    /// Like [`Scheduler::acquire`], for a condition that no task owns.
    fn wait(&self, lock: LockId, timeout: Option<Duration>, condition: &dyn Fn() -> bool) -> bool;
    /// Called when a lock was released, or a condition may have changed.
    fn release(&self, lock: LockId);
}

/// Identifies a lock by its address, which differs between runs. It therefore has no order.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct LockId(usize);

/// A raw lock of `parking_lot`.
pub struct Scheduled<R>(R);

thread_local! {
    static SCHEDULER: Cell<Option<&'static dyn Scheduler>> = const { Cell::new(None) };
}

/// Sets or removes the scheduler of the current thread.
pub fn set_scheduler(scheduler: Option<&'static dyn Scheduler>) {
    SCHEDULER.set(scheduler);
}

pub(crate) fn scheduler() -> Option<&'static dyn Scheduler> {
    SCHEDULER.get()
}

pub(crate) fn release<T>(lock: &T) {
    if let Some(scheduler) = scheduler() {
        scheduler.release(LockId::of(lock));
    }
}

impl LockId {
    pub(crate) fn of<T>(lock: &T) -> Self {
        Self(std::ptr::from_ref(lock).addr())
    }
}

impl<R> Scheduled<R> {
    /// Returns whether `attempt` took the lock; `None` without a scheduler.
    fn schedule(&self, timeout: Option<Duration>, attempt: fn(&R) -> bool) -> Option<bool> {
        // Mutual exclusion must not depend on what a scheduler returns.
        let is_taken = Cell::new(false);
        scheduler()?.acquire(LockId::of(self), timeout, &|| {
            is_taken.set(is_taken.get() || attempt(&self.0));
            is_taken.get()
        });
        Some(is_taken.get())
    }

    fn acquire(&self, attempt: fn(&R) -> bool, block: fn(&R)) {
        if self.schedule(None, attempt) != Some(true) {
            block(&self.0);
        }
    }

    fn try_acquire(&self, attempt: fn(&R) -> bool) -> bool {
        self.schedule(Some(Duration::ZERO), attempt).unwrap_or_else(|| attempt(&self.0))
    }
}

// SAFETY: a method reports the lock as taken only after it has taken the inner one.
unsafe impl<R: RawMutex> RawMutex for Scheduled<R> {
    const INIT: Self = Self(R::INIT);
    type GuardMarker = GuardNoSend;

    fn lock(&self) {
        self.acquire(R::try_lock, R::lock);
    }

    fn try_lock(&self) -> bool {
        self.try_acquire(R::try_lock)
    }

    unsafe fn unlock(&self) {
        // SAFETY: the caller holds this lock, and so the inner one.
        unsafe { self.0.unlock() };
        release(self);
    }

    fn is_locked(&self) -> bool {
        self.0.is_locked()
    }
}

// SAFETY: as for `RawMutex`.
unsafe impl RawMutexTimed for Scheduled<parking_lot::RawMutex> {
    type Duration = Duration;
    type Instant = Instant;

    fn try_lock_for(&self, timeout: Duration) -> bool {
        self.schedule(Some(timeout), RawMutex::try_lock)
            .unwrap_or_else(|| self.0.try_lock_for(timeout))
    }

    /// A scheduler has no real clock, so it does not wait.
    fn try_lock_until(&self, deadline: Instant) -> bool {
        self.schedule(Some(Duration::ZERO), RawMutex::try_lock)
            .unwrap_or_else(|| self.0.try_lock_until(deadline))
    }
}

// SAFETY: as for `RawMutex`, in each mode.
unsafe impl<R: RawRwLock> RawRwLock for Scheduled<R> {
    const INIT: Self = Self(R::INIT);
    type GuardMarker = GuardNoSend;

    fn lock_shared(&self) {
        self.acquire(R::try_lock_shared, R::lock_shared);
    }

    fn try_lock_shared(&self) -> bool {
        self.try_acquire(R::try_lock_shared)
    }

    unsafe fn unlock_shared(&self) {
        // SAFETY: the caller shares this lock, and so the inner one.
        unsafe { self.0.unlock_shared() };
        release(self);
    }

    fn lock_exclusive(&self) {
        self.acquire(R::try_lock_exclusive, R::lock_exclusive);
    }

    fn try_lock_exclusive(&self) -> bool {
        self.try_acquire(R::try_lock_exclusive)
    }

    unsafe fn unlock_exclusive(&self) {
        // SAFETY: the caller holds this lock exclusively, and so the inner one.
        unsafe { self.0.unlock_exclusive() };
        release(self);
    }
}
