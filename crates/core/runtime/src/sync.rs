//! The synchronization primitives of [`crate::wait`]. `tests/wait_model.rs` replaces them with loom's.

pub(crate) use std::sync::atomic::{AtomicBool, Ordering};

pub(crate) use ottla_locks::Mutex;
