//! Deterministic simulation: the unmodified broker runs on a virtual clock, network and disk.
//!
//! A run is a pure function of its seed. The same seed produces the same events, which also shows that the
//! broker has no clock, thread, randomness or map order of its own.
//!
//! One event loop (`driver`) runs every simulation. Within the limits of a `profile`, the seed selects a
//! `topology`, a `workload` of `clients` and a schedule of `faults`. The clients record what they send and
//! receive in the `model`, which detects contradictions. The `checkers` inspect the nodes directly.
//! The seed also selects the `traffic`: codecs, cleanup policy and fetch limits, and the `edge_cases`. Clients
//! decode records with a strict `reader` of their own.
//!
//! - [`run`] simulates the smallest topology, a single node. Clients produce, fetch, commit offsets and
//!   change topics while connections break, jobs stall, disks fill up or fail, and the machine loses power
//!   with any subset of its unsynced writes. Odd seeds run transactional clients instead. Their topics all
//!   fsync before they acknowledge, so exactly-once semantics must hold under every fault.
//! - [`cluster::run`] simulates several nodes on a network that delays, resets and partitions connections.
//!   With [`cluster::Options::is_tiered`], the nodes share an object store that is slow, fails and loses
//!   responses. The seeds from [`cluster::FIRST_BUSY_SEED`] on add a steady `load`, jobs that interleave, and
//!   deadlines.
//!
//! The library uses no threads, clocks or files. The binary runs many seeds in parallel.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test tool: a wrong use should stop the run where it happens"
)]

mod checkers;
mod clients;
pub mod cluster;
mod driver;
mod edge_cases;
mod faults;
mod load;
mod model;
mod mutation;
mod profile;
mod reader;
mod records;
pub mod scenario;
mod single_node;
mod tiering;
mod time;
mod topology;
mod trace;
mod traffic;
mod violation;
mod workload;

pub use model::{Counts, Coverage, TieredCounts};
pub use mutation::Mutation;
pub use single_node::{Options, Outcome, run, simulate};
pub use violation::{Counterexample, Failure, ViolationKind};
