//! The integration tests of this crate. They share one binary, because each binary takes time to link.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "tests may panic"
)]

mod common;
mod compaction;

mod compact_crash;
mod compact_model;
mod compact_rules;
mod compact_swap;
mod crash;
mod crash_recovery;
mod dirs;
mod gaps;
mod kafka_semantics;
mod log;
mod log_model;
mod repair;
mod txn_index;
