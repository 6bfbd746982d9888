//! The locks of the broker's core. In production, they are those of `parking_lot`.
//!
//! The simulation runs all jobs on one thread and suspends them midway, so a wait for a lock would never end. With
//! the feature `scheduled`, it installs a scheduler that runs the lock's holder instead.
//!
//! A job must therefore hold no other kind of lock while it takes one of these or accesses the disk.

mod monitor;
#[cfg(feature = "scheduled")]
pub mod scheduled;

pub use monitor::Monitor;
#[cfg(not(feature = "scheduled"))]
pub use parking_lot::{Mutex, MutexGuard, RwLock};
#[cfg(feature = "scheduled")]
pub use scheduled::{Mutex, MutexGuard, RwLock};
