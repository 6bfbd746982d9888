//! The integration tests of this crate. They share one binary, because each binary takes time to link.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "tests may panic"
)]

mod acl_filters;
mod admin;
mod brokers;
mod cluster;
mod configs;
mod early_fencing;
mod every_record;
mod fast_failover;
mod healing;
mod kafka_log;
mod leadership;
mod planner;
mod recovery;
mod request_limits;
mod security;
mod shutdown;
mod tiered;
mod topic_limits;
mod topics;
