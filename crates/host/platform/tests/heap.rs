//! Tests the release of free memory, in a process whose heap no other test uses.
#![cfg(all(target_os = "linux", target_env = "gnu", not(feature = "portable")))]
#![allow(clippy::disallowed_methods, reason = "only another thread has another arena")]

use std::hint::black_box;

use ottla_platform::{register_thread_heap, release_free_memory};

fn is_resident(address: usize) -> bool {
    let page = std::ptr::without_provenance_mut(address - address % rustix::param::page_size());
    let mut state = 0;
    // SAFETY: `mincore` writes one byte for one page, and fails if the page is not mapped.
    unsafe { libc::mincore(page, 1, &raw mut state) == 0 && state & 1 == 1 }
}

#[test]
fn the_free_end_of_another_threads_arena_stays_until_a_release() {
    release_free_memory();
    let allocate = || {
        register_thread_heap();
        let block = black_box(vec![1_u8; 16 << 20]);
        block.as_ptr().addr() + (3 << 20)
    };
    let address = std::thread::spawn(allocate).join().unwrap();
    assert!(is_resident(address));
    release_free_memory();
    assert!(!is_resident(address));
}
