//! Returns the free pages of glibc's allocator to the system.
//!
//! glibc gives threads separate arenas. `malloc_trim` releases the holes in all of them, but the free end only of
//! the main one. Another arena loses its end only when a large block of its own is freed while the end exceeds the
//! trim threshold. That threshold must be high, or every large request would fault its pages in again, so each
//! arena would keep megabytes forever. A release therefore lowers the threshold for a moment, and frees a block in
//! every arena.

/// Includes the calling thread's arena in [`release_free_memory`].
pub fn register_thread_heap() {
    #[cfg(target_env = "gnu")]
    glibc::register();
}

/// Limits the number of arenas, so that the free memory which they keep fits a process with this much memory. Call it
/// before threads start. This changes a setting of the whole process.
pub fn limit_heaps(memory_bytes: u64) {
    #[cfg(target_env = "gnu")]
    glibc::limit_arenas(memory_bytes);
    #[cfg(not(target_env = "gnu"))]
    let _ = memory_bytes;
}

/// Returns the allocator's free pages to the system. This changes settings of the whole process.
pub fn release_free_memory() {
    #[cfg(target_env = "gnu")]
    glibc::release();
}

#[cfg(target_env = "gnu")]
mod glibc {
    use std::hint::black_box;
    use std::sync::{Mutex, PoisonError};

    /// Larger blocks are mapped anew for each use. glibc's adaptive threshold ends here too.
    const MMAP_THRESHOLD: i32 = 32 << 20;
    /// glibc's default for the free bytes that an arena keeps at its end.
    const TOP_PAD: i32 = 128 << 10;
    /// An arena consists of aligned regions of this size.
    const REGION_BYTES: usize = 64 << 20;
    /// Too large for a thread's cache, whose blocks may belong to any arena.
    const ANCHOR_BYTES: usize = 2 << 10;
    /// Freeing at least 64 KiB makes glibc check the arena's end.
    const TRIGGER_BYTES: usize = 80 << 10;

    /// An arena keeps up to twice [`MMAP_THRESHOLD`] of free memory, which is a quarter of this.
    const MEMORY_BYTES_PER_ARENA: u64 = 256 << 20;
    /// glibc's own limit.
    const ARENAS_PER_CORE: u64 = 8;

    /// A block in each registered arena. `realloc` uses the block's arena, whichever thread calls it.
    static ANCHORS: Mutex<Vec<Vec<u8>>> = Mutex::new(Vec::new());

    pub(super) fn register() {
        let region = |anchor: &Vec<u8>| anchor.as_ptr().addr() / REGION_BYTES;
        let mut anchors = ANCHORS.lock().unwrap_or_else(PoisonError::into_inner);
        anchors.push(Vec::with_capacity(ANCHOR_BYTES));
        anchors.sort_by_key(region);
        anchors.dedup_by_key(|anchor| region(anchor));
    }

    pub(super) fn limit_arenas(memory_bytes: u64) {
        if is_set_by_operator("arena_max", "MALLOC_ARENA_MAX") {
            return;
        }
        // This count applies a CPU quota, which glibc's own limit ignores. The limit is therefore always set.
        let cores = std::thread::available_parallelism().map_or(1, |count| count.get() as u64);
        let arenas = (memory_bytes / MEMORY_BYTES_PER_ARENA).clamp(1, ARENAS_PER_CORE * cores);
        set(libc::M_ARENA_MAX, i32::try_from(arenas).unwrap_or(i32::MAX));
    }

    pub(super) fn release() {
        // SAFETY: `malloc_trim` has no preconditions, and locks each arena itself.
        unsafe { libc::malloc_trim(0) };
        if is_tuned_by_operator() {
            return;
        }
        // Setting any of these stops glibc from adapting the two thresholds.
        set(libc::M_MMAP_THRESHOLD, MMAP_THRESHOLD);
        set(libc::M_TRIM_THRESHOLD, 0);
        set(libc::M_TOP_PAD, 0);
        for anchor in ANCHORS.lock().unwrap_or_else(PoisonError::into_inner).iter_mut() {
            anchor.reserve_exact(TRIGGER_BYTES);
            black_box(anchor).shrink_to(ANCHOR_BYTES);
        }
        set(libc::M_TOP_PAD, TOP_PAD);
        set(libc::M_TRIM_THRESHOLD, 2 * MMAP_THRESHOLD);
    }

    fn is_tuned_by_operator() -> bool {
        ["mmap_threshold", "trim_threshold", "top_pad"]
            .into_iter()
            .any(|name| is_set_by_operator(name, &format!("MALLOC_{}_", name.to_uppercase())))
    }

    fn is_set_by_operator(tunable: &str, variable: &str) -> bool {
        std::env::var("GLIBC_TUNABLES").unwrap_or_default().contains(tunable)
            || std::env::var_os(variable).is_some()
    }

    fn set(parameter: i32, value: i32) {
        // SAFETY: these parameters are single words, and a concurrent allocation is correct with either value.
        // glibc itself adapts the thresholds without a lock.
        unsafe { libc::mallopt(parameter, value) };
    }
}
