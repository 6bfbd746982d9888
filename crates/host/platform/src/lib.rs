//! The system calls that differ between Linux and other POSIX systems.
//!
//! The modules `linux` and `portable` have the same functions, and this crate exports those of one. Linux gets
//! `linux` unless the feature `portable` is on. The portable module reports a missing capability as an error for
//! which [`is_unsupported`] holds, or as `None`; it never invents a value.

#![allow(clippy::disallowed_methods, reason = "this crate is below storage::Disk")]

mod data_dirs;
#[cfg(all(target_os = "linux", any(test, not(feature = "portable"))))]
#[cfg_attr(test, allow(unreachable_pub, reason = "tests also build the unselected module"))]
mod linux;
mod lock;
#[cfg(any(test, feature = "portable", not(target_os = "linux")))]
#[cfg_attr(test, allow(unreachable_pub, reason = "tests also build the unselected module"))]
mod portable;
mod posix;
mod types;

pub use data_dirs::{create_data_dir, create_new_data_dir};
#[cfg(all(target_os = "linux", not(feature = "portable")))]
pub use linux::*;
pub use lock::FileLock;
#[cfg(any(feature = "portable", not(target_os = "linux")))]
pub use portable::*;
pub use posix::{
    SIGXFSZ, block_signal, block_sigpipe, data_end, is_signal_ignored, is_unsupported,
    open_files_limit, page_size, thread_cpu_time, user_id,
};
pub use rustix::io::Errno;
pub use rustix::process::Signal;
pub use types::{IoCounters, Memory, ProcessUsage, ReservedPort, SocketBuffer, Space};
