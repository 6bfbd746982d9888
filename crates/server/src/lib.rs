//! Wires a node together: the only crate with the real clock, disk, threads and signals.
//!
//! - [`run`]: a whole process, from the configuration to the last clean byte.
//! - [`Node`]: a node inside another program, such as a test.
//! - [`format`]: what `ottla storage format` does.
//!
//! Start, in order: configuration, refusals, listeners bound (not served), directories identified
//! and locked, metadata, logs, served. Stop: the reverse.
#![allow(
    clippy::disallowed_methods,
    reason = "this crate is the edge: it hands clocks, files and threads to the others"
)]

mod admin;
mod config;
mod env;
mod error;
mod format;
mod logging;
mod metrics;
mod network;
mod peers;
mod process;
mod quorum_recovery;
mod security;
mod server;

pub use config::{Loaded, Options};
pub use env::RealEnv;
pub use env::clock::Clock;
pub use env::disk::RealDisk;
pub use error::StartError;
pub use format::auto_format::format_for_start;
pub use format::{FirstVoters, Format, InitialController, all_dirs, format, random_uuid};
pub use network::acceptor::BrokerAcceptor;
pub use process::descriptors::raise_open_files;
pub use process::memory::cgroup_memory_limit;
pub use quorum_recovery::{Standalone, stand_alone};
pub use server::{Node, run, run_loaded, runtime};
