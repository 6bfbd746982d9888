//! A Kafka broker and controller as a library: it turns request frames into response frames.
//!
//! The components are listed in dependency order. Each one uses only those above it and the crates
//! `ottla_runtime`, `ottla_runtime::rpc` and `ottla_replication`:
//!
//! 1. [`observability`]: metrics, health issues, the audit log and log levels.
//! 2. [`log`]: the log directories, and the background work on their logs.
//! 3. [`quorum`]: the KRaft metadata quorum and the controller.
//! 4. `lifecycle`: registration, heartbeats and controlled shutdown.
//! 5. [`coordinator`]: the group, transaction and share coordinators.
//! 6. [`share`]: share partitions on their leader.
//! 7. [`security`]: authentication and authorization.
//! 8. [`clients`]: connections, quotas, fetch sessions and telemetry.
//!
//! [`Broker`] wires them together, and [`request`] serves each [`Connection`] with them. The crate has no
//! sockets, clocks or threads: the server or the simulation provides them as an [`Env`], which also runs each
//! blocking [job](jobs). Files are accessed only through `ottla_storage::Disk`.

mod broker;
pub mod clients;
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
pub use broker::{Broker, Call, jobs};
pub use clients::ConnectionInfo;
pub use clients::listener::{Endpoint, Listener, ListenerKind};
pub use lifecycle::{Stage, StartupWait};
pub use log::OpenTask;
pub use ottla_replication::Partitions;
pub use ottla_replication::partition::Partition;
pub use ottla_runtime::rpc::{CallError, Channel, ForwardedClient, TrafficClass};
pub use ottla_runtime::{Identity, MemoryPlan, wait};
pub use ottla_security::principal::ANONYMOUS;
pub use request::connection::{Connection, IN_FLIGHT_MAX, INSIDE, NODE_PRINCIPAL, Part, Response};
pub use request::context::Context;

/// The hasher for maps with client-supplied keys. Its seed is fixed so that simulations are reproducible;
/// every such map must therefore bound the number of keys that clients can choose.
pub type Hasher = foldhash::fast::FixedState;
