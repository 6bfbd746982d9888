//! The broker as a library without a runtime: frames in, answers out.
//!
//! - [`Connection`]: one client's requests in order; [`api`]: one file and one row per API.
//! - [`Broker`]: what requests reach: [`partition::Partition`]s, the [`quorum`], the coordinators'
//!   [`shards`].
//! - [`Env`]: time, randomness, threads and a timer, given by `server` or by `sim`.
//! - [`jobs::Job`]: slow work as data.
//!
//! What is absent: sockets, files (only `ottla_storage::Disk`), clocks, threads, tokio.

mod admission;
pub mod api;
mod append;
mod assignments;
pub mod audit;
mod auto_topics;
mod broker;
mod burst;
mod changes;
mod checkpoints;
mod cleaner;
pub mod clients;
mod connection;
mod context;
mod dynamic_config;
mod env;
mod flusher;
pub mod groups;
pub mod histogram;
pub mod jobs;
mod librdkafka;
mod listener;
mod log_limit;
mod loggers;
mod memory;
pub mod metrics;
mod moves;
mod node;
mod open_logs;
pub mod partition;
pub mod partitions;
pub mod peers;
mod producer_ids;
mod publish;
pub mod quorum;
pub mod quotas;
mod replicas;
mod router;
pub mod security;
pub mod sessions;
mod shard_log;
mod shards;
pub mod share;
mod startup;
mod sync;
pub mod telemetry;
mod throttle;
mod timers;
pub mod topics;
pub mod transactions;
pub mod troubles;
pub mod wait;

pub use broker::{Broker, Identity};
pub use connection::{
    Connection, ConnectionInfo, IN_FLIGHT_MAX, INSIDE, OneBroker, Part, Response, Software,
};
pub use context::{Context, RequestInfo};
pub use env::Env;
pub use listener::{Endpoint, Listener, ListenerKind};
pub use memory::MemoryPlan;
pub use node::Stage;
pub use ottla_security::principal::ANONYMOUS;
pub use startup::{OpenTask, StartBroker, StartError};

/// The hasher of all maps keyed by what clients send: fixed, so that a simulation repeats; keys that
/// clients choose freely are bounded in number wherever such a map is used.
pub type Hasher = foldhash::fast::FixedState;
