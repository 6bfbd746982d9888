//! Tests of the coordinator shards through their public interface: scripts, tables and seeded
//! simulations.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test stops where it goes wrong"
)]

/// The seeds to simulate. `GROUP_SEEDS` (set by `make sim`) overrides the default count `usual`.
fn seeds(usual: u64) -> std::ops::Range<u64> {
    let count = std::env::var("GROUP_SEEDS").ok();
    0..count.map_or(usual, |count| count.parse().expect("GROUP_SEEDS is a number"))
}

mod consumers;
mod log_bytes;
mod memory;
mod node;
mod scripts;
mod share;
mod share_backoff;
mod simulation;
mod streams;
mod transaction;
