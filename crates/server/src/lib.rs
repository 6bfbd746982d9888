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
mod env;
mod error;
mod fail_stop;
mod format;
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
pub use env::RealEnv;
pub use env::disk::RealDisk;
pub use error::StartError;
pub use fail_stop::FailStop;
pub use format::auto_format::format_for_start;
pub use format::{FirstVoters, Format, InitialController, format};
#[doc(hidden)]
pub use format::{auto_format::format_for_start_with_acls, format_with_acls};
pub use memory::cgroup_memory_limit;
pub use network::acceptor::BrokerAcceptor;
#[doc(hidden)]
pub use ottla_broker::quorum::recovery;
#[cfg(feature = "schema-registry")]
#[doc(hidden)]
pub use ottla_registry::OfflineRegistry;
#[doc(hidden)]
pub use process::run::run_fixture;
pub use process::run::{Launch, run, run_loaded, run_with};
pub use quorum_recovery::{Standalone, stand_alone};
#[doc(hidden)]
pub use quorum_recovery::{restored_node, stopped_node};
pub use random::random_uuid;
pub use server::{Node, runtime};
#[doc(hidden)]
pub use testing::{Fixture, InitialTopics, TopicSpec, with_test_defaults};
pub use testing::{check_for_tests, test_defaults};
