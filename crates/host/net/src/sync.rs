//! What `wake.rs` and `task.rs` are made of. `tests/wake_model.rs` compiles those files with a model checker's
//! versions in their place.

pub(crate) use std::sync::atomic::{AtomicBool, Ordering};
pub(crate) use std::thread_local;

pub(crate) use parking_lot::Mutex;
