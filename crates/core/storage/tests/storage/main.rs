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

mod append;
mod compact_crash;
mod compact_model;
mod compact_rules;
mod compact_split;
mod compact_swap;
mod consumer_reads;
mod crash;
mod crash_recovery;
mod damage;
mod dirs;
mod discard;
mod flush;
mod gaps;
mod kafka_semantics;
mod log;
mod log_loader;
mod log_model;
mod lost_epochs;
mod lost_offsets;
mod mirror_append;
mod padding;
mod producer_state;
mod repair;
mod scrub;
mod segment_limits;
mod trimmed_reads;
mod txn_index;
mod verified_reads;
