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

mod adapter;
mod admin;
mod audit;
mod clock;
mod descriptors;
mod disk;
mod disk_watch;
mod env;
mod error;
mod format;
mod gauges;
mod join;
mod jwks;
mod lanes;
mod latency;
mod listen;
mod load;
mod log_fields;
mod logging;
mod memory;
mod metrics;
mod names;
mod notify;
mod opening;
mod peers;
mod probe;
mod process;
mod replicas;
mod sasl;
mod server;
mod signals;
mod standalone;
mod timer;
mod tls;
mod tokens;
mod way;

pub use adapter::BrokerAcceptor;
pub use clock::Clock;
pub use descriptors::raise_open_files;
pub use disk::RealDisk;
pub use env::RealEnv;
pub use error::StartError;
pub use format::founding::format_for_start;
pub use format::{FirstVoters, Format, InitialController, all_dirs, format, random_uuid};
pub use load::{Loaded, Options};
pub use memory::cgroup_memory_limit;
pub use server::{Node, run, run_loaded, runtime};
pub use standalone::{Standalone, stand_alone};
