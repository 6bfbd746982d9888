//! The implementation for POSIX systems. It uses calls specific to macOS only where POSIX gives a wrong result there
//! or none.

#[cfg(test)]
#[path = "../contract.rs"]
#[allow(clippy::duplicate_mod, reason = "the same tests run against both implementations")]
mod contract;
mod file;
mod memory;
mod process;
mod sibling;
mod socket;
mod thread;

pub use file::{
    advise_random, allocate, drop_cached, is_memory_backed, mount_id, read_nowait, space,
    supports_snapshots, sync_all, sync_data, sync_file_system, sync_file_system_reports_errors,
    write_parts_at,
};
pub use memory::{
    cgroup_memory_limit, dirty_bytes, limit_heaps, memory, physical_memory_bytes,
    register_thread_heap, release_free_memory,
};
pub use process::{
    cpu_seconds_of, io_counters, pid_space, process_usage, raise_open_files_limit, random_bytes,
};
pub use sibling::{Sibling, siblings};
pub use socket::{
    abstract_socket_address, default_gateway, loopback_peer_user, reserve_port, send, send_file,
    set_buffer_size, set_cork, set_receive_low_mark,
};
pub use thread::{Alarm, ThreadState};

/// The name of the implementation: `linux` or `portable`.
pub const NAME: &str = "portable";

/// The error for a capability that only the implementation for Linux has.
fn unsupported(what: &str) -> std::io::Error {
    let message = format!("the portable platform layer does not support {what}");
    std::io::Error::new(std::io::ErrorKind::Unsupported, message)
}
