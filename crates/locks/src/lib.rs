//! The locks of the broker's core. In production, they are those of `parking_lot`.
//!
//! The simulation runs all jobs on one thread and suspends them midway, so a wait for a lock would never end. With
//! the feature `scheduled`, it installs a scheduler that runs the lock's holder instead.
//!
//! A job must therefore hold no other kind of lock while it takes one of these or accesses the disk.

mod monitor;
#[cfg(feature = "scheduled")]
#[doc(hidden)]
pub mod scheduled;

#[doc(hidden)]
pub use monitor::Monitor;
#[cfg(not(feature = "scheduled"))]
#[doc(hidden)]
pub use parking_lot::{Mutex, MutexGuard, RwLock};
#[cfg(feature = "scheduled")]
#[doc(hidden)]
pub use scheduled::{Mutex, MutexGuard, RwLock, lock_plain};

/// Locks a mutex whose type a released interface names.
#[cfg(not(feature = "scheduled"))]
#[doc(hidden)]
#[track_caller]
pub fn lock_plain<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}
