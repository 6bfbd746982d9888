//! The integration tests of this crate. They share one binary, because each binary takes time to link.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "tests may panic"
)]

mod alter;
mod node;
mod secrets;
