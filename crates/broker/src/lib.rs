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
pub mod observability;
pub mod quorum;
pub mod request;
pub mod security;
pub mod share;

pub use broker::env::Env;
pub use broker::startup::{StartBroker, StartError};
pub use broker::{Broker, Call, Components, jobs};
pub use clients::listener::{Endpoint, Listener, ListenerKind};
pub use clients::{ConnectionInfo, HeartbeatSource, Software};
pub use compat::*;
pub use lifecycle::Stage;
pub use log::OpenTask;
pub use ottla_replication::{Partitions, partition::Partition};
pub use ottla_rpc::{CallError, Channel, ForwardedClient, TrafficClass};
pub use ottla_runtime::{Identity, MemoryPlan, wait};
pub use ottla_security::principal::ANONYMOUS;
pub use request::connection::{Connection, IN_FLIGHT_MAX, INSIDE, Part, Response};
pub use request::context::{Context, RequestInfo};

/// The hasher of all maps keyed by what clients send: fixed, so that a simulation repeats; keys that
/// clients choose freely are bounded in number wherever such a map is used.
pub type Hasher = foldhash::fast::FixedState;
