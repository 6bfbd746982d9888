//! The memory of the machine.

use crate::Memory;

/// The machine's physical memory.
#[must_use]
pub fn physical_memory_bytes() -> Option<u64> {
    // SAFETY: `sysconf` has no preconditions.
    let pages = unsafe { libc::sysconf(libc::_SC_PHYS_PAGES) };
    let pages = u64::try_from(pages).ok().filter(|pages| *pages > 0)?;
    Some(pages.saturating_mul(crate::page_size() as u64))
}

/// The machine's total and available memory: unknown.
#[must_use]
pub fn memory() -> Option<Memory> {
    None
}

/// The bytes in the machine's page cache that have not reached a disk yet: unknown.
#[must_use]
pub fn dirty_bytes() -> Option<u64> {
    None
}

/// The memory limit of this process's cgroup: none, because only Linux has cgroups.
#[must_use]
pub fn cgroup_memory_limit() -> Option<u64> {
    None
}

/// Does nothing: POSIX cannot make the allocator return its free pages.
pub fn release_free_memory() {}

/// Does nothing, like [`release_free_memory`].
pub fn register_thread_heap() {}

/// Does nothing, like [`release_free_memory`].
pub fn limit_heaps(_memory_bytes: u64) {}
