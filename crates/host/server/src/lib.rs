//! Runs an Ottla node: supplies the broker with real clocks, disks, threads, sockets and signals.
//!
//! - [`run`] runs a node as a process, from loading the configuration to the graceful shutdown.
//! - [`Node`] runs a node inside another program, such as a test.
//! - [`format()`] implements `ottla storage format`.
//! - [`preflight`] runs the checks of startup without starting a node.
//!
//! Startup loads the configuration, runs the preflight checks, which bind the listeners, locks the log
//! directories, loads the metadata, opens the logs and then accepts connections. Shutdown reverses that order.
#![allow(
    clippy::disallowed_methods,
    reason = "this crate is the edge: it hands clocks, files and threads to the others"
)]

mod admin;
mod background;
mod clock;
mod config;
mod console;
mod descriptors;
mod directory_names;
mod env;
mod error;
mod fail_stop;
mod format;
mod format_command;
mod health;
mod host;
mod http;
mod job_queues;
mod logging;
mod memory;
mod metrics;
mod network;
mod peers;
pub mod preflight;
mod process;
mod quorum_recovery;
mod random;
mod registry;
mod security;
mod server;
mod status;
mod testing;

pub use clock::Clock;
pub use config::{Loaded, Options, all_dirs};
pub use descriptors::raise_open_files;
pub use directory_names::check_directory_names;
pub use env::disk::RealDisk;
pub use error::StartError;
pub use fail_stop::FailStop;
pub use format::auto_format::format_for_start;
pub use format::{FirstVoters, Format, format, plan_format};
pub use memory::cgroup_memory_limit;
pub use ottla_broker::quorum::recovery;
#[cfg(feature = "schema-registry")]
pub use ottla_registry::OfflineRegistry;
pub use process::run::{Launch, run, run_loaded};
pub use quorum_recovery::{Standalone, restored_node, stand_alone, stopped_node};
pub use random::random_uuid;
pub use server::{Node, runtime};
pub use testing::{Fixture, InitialTopics, TopicSpec, check_for_tests, with_test_defaults};
