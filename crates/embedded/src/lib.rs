//! An Ottla broker or cluster inside your process, for tests of Kafka applications.
//!
//! [`Broker`] is a single node and [`Cluster`] is several. Both listen on free loopback ports, keep their data in
//! a temporary directory, and work with any Kafka client.
//!
//! ```
//! let broker = ottla_embedded::Broker::start()?;
//! let bootstrap_servers = broker.bootstrap_servers();
//! // Pass `bootstrap_servers` to the client under test.
//! # assert!(bootstrap_servers.starts_with("127.0.0.1:"));
//! drop(broker); // Kills the node and deletes its directory.
//! # Ok::<(), ottla_embedded::Error>(())
//! ```
//!
//! # Inside your process
//!
//! - The methods block. Each node has its own threads and runtime, so you can call them, and drop the values,
//!   inside any tokio runtime and during a panic.
//! - A fatal error halts only its node; [`Broker::failure`] and [`Cluster::failure`] return the reason.
//! - The crate installs no signal handler, panic hook or `tracing` subscriber. Nodes log to your global
//!   subscriber, if you have one.
//! - Starting a node raises the process's soft limit on open files as far as the system allows. A broker needs
//!   about 25 descriptors, and a cluster of three about 125, plus those for partitions and connections.
//! - The crate enables `rustls/ring` and `jsonwebtoken/rust_crypto`. If you enable another provider of either
//!   library, call its `install_default` first; otherwise that library panics.
//!
//! # Features
//!
//! All features are off by default. A setting that needs a missing feature fails the start.
//!
//! | Feature | Adds |
//! | --- | --- |
//! | `console` | The web console on the admin listener |
//! | `schema-registry` | The built-in schema registry |
//! | `kerberos` | The SASL mechanism `GSSAPI` |
//! | `object-storage` | The object stores of tiered storage |
//! | `portable` | The portable POSIX implementation of the platform calls, also on Linux |
#![allow(
    clippy::disallowed_methods,
    reason = "this crate waits for real threads and deletes a real directory"
)]

mod broker;
mod cluster;
mod error;
mod nodes;
mod ports;
mod run;
mod settings;
mod temp_dir;

pub use broker::{Broker, BrokerBuilder};
pub use cluster::{Cluster, ClusterBuilder};
pub use error::Error;
