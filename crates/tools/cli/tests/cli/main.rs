//! The integration tests of this crate. They share one binary, because each binary takes time to link.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "tests may panic"
)]
#![allow(clippy::disallowed_methods, reason = "these tests use real sockets, files and time")]

mod support;

mod alter;
mod backup;
mod cluster;
mod commands;
mod console;
mod consumers;
mod dry_runs;
mod founding;
mod groups;
mod lag;
mod mirror;
mod profiles;
mod reassign;
mod records;
mod restored;
mod settings;
mod several_targets;
mod startup;
mod status;
mod topic_limits;
mod transactions;
mod verdicts;
