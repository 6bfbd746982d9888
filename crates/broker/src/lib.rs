//! The broker as a library without a runtime: frames in, answers out.
//!
//! - [`Connection`]: one client's requests in order; [`api`]: one file and one row per API.
//! - [`Broker`]: what requests reach: [`partition::Partition`]s, the [`quorum`], the coordinators'
//!   [`shards`].
//! - [`Env`]: time, randomness, threads and a timer, given by `server` or by `sim`.
//! - [`jobs::Job`]: slow work as data.
//!
//! What is absent: sockets, files (only `ottla_storage::Disk`), clocks, threads, tokio.

mod broker;
pub mod clients;
mod compat;
pub mod coordinator;
mod lifecycle;
pub mod log;
mod log_limit;
mod memory;
pub mod observability;
pub mod partition;
pub mod partitions;
pub mod peers;
pub mod quorum;
mod replicas;
pub mod request;
pub mod security;
pub mod share;
mod sync;
pub mod wait;

pub use broker::env::Env;
pub use broker::startup::{OpenTask, StartBroker, StartError};
pub use broker::{Broker, Identity, jobs};
pub use clients::listener::{Endpoint, Listener, ListenerKind};
pub use compat::*;
pub use lifecycle::heartbeat::Stage;
pub use memory::MemoryPlan;
pub use ottla_security::principal::ANONYMOUS;
pub use request::connection::{
    Connection, ConnectionInfo, IN_FLIGHT_MAX, INSIDE, OneBroker, Part, Response, Software,
};
pub use request::context::{Context, RequestInfo};

/// The hasher of all maps keyed by what clients send: fixed, so that a simulation repeats; keys that
/// clients choose freely are bounded in number wherever such a map is used.
pub type Hasher = foldhash::fast::FixedState;
