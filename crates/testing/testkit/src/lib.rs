//! What tests of several crates share: a deterministic in-memory disk with faults and crashes, a
//! runner for scripted tests, seeded numbers, and directories that go with the test program. Nothing
//! here is linked into the broker.

#![allow(
    clippy::panic,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "test support: a wrong use should stop the test where it happens"
)]

pub mod bless;
pub mod mem_disk;
pub mod raw;
mod released_fields;
mod rng;
mod scratch;
mod script;
mod settings;

pub use mem_disk::{Errno, Fault, MemDisk, OpKind, OpRecord};
pub use released_fields::released_field;
pub use rng::Rng;
pub use scratch::scratch;
pub use script::run_script;
pub use settings::{WithTopic, batch_rules, log_settings};
