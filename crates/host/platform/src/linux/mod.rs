//! The implementation for Linux.

#[cfg(test)]
#[path = "../contract.rs"]
#[allow(clippy::duplicate_mod, reason = "the same tests run against both implementations")]
mod contract;
mod file;
mod heap;
mod kernel;
mod memory;
mod process;
mod sibling;
mod socket;
mod socket_tables;
mod thread;

pub use file::{
    advise_random, allocate, drop_cached, is_memory_backed, mount_id, read_nowait, space,
    supports_snapshots, sync_all, sync_data, sync_file_system, sync_file_system_reports_errors,
    write_parts_at,
};
pub use heap::{limit_heaps, register_thread_heap, release_free_memory};
pub use memory::{cgroup_memory_limit, dirty_bytes, memory, physical_memory_bytes};
pub use process::{
    cpu_seconds_of, io_counters, pid_space, process_usage, raise_open_files_limit, random_bytes,
};
pub use sibling::{Sibling, siblings};
pub use socket::{
    abstract_socket_address, reserve_port, send, send_file, set_buffer_size, set_cork,
    set_receive_low_mark,
};
pub use socket_tables::{default_gateway, loopback_peer_user};
pub use thread::{Alarm, ThreadState};

/// The name of the implementation: `linux` or `portable`.
pub const NAME: &str = "linux";
