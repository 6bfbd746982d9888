//! The broker under its tests and fuzz targets. It is apart from `ottla-fixtures`, so that a change to the
//! broker does not rebuild the tests of the crates below it.

#![allow(missing_docs, reason = "test support")]
#![allow(
    clippy::panic,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "test support: a wrong use should stop the test where it happens"
)]

pub mod node;
