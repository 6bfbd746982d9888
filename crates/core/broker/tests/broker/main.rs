//! The integration tests of this crate. They share one binary, because each binary takes time to link.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "tests may panic"
)]

mod admin;
mod burst;
mod busy_logs;
mod captured_log;
mod cluster;
mod compaction;
mod concurrency;
mod controller;
mod coordinators;
mod deleted_topics;
mod descriptors;
mod durability;
mod dynamic_config;
mod fetch;
mod fetch_boundaries;
mod groups;
mod log_lines;
mod mirror_control;
mod moves;
mod quorum_disks;
mod quotas;
mod read_errors;
mod rejected_batches;
mod requests;
mod security;
mod share;
mod slow_disks;
mod topic_limits;
mod topic_settings;
mod transactions;
mod troubles;
