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

mod backpressure;
mod client;
mod deferred_read;
mod files;
mod frames;
mod lifecycle;
mod listener;
mod tls;
