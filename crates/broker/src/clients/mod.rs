//! Per-client state that outlives a request: connections, quotas, fetch sessions and telemetry.

pub(crate) mod connections;
pub mod fetch_sessions;
pub(crate) mod librdkafka;
pub(crate) mod listener;
pub mod quotas;
pub mod telemetry;

pub use connections::{Client, Clients, Trail};
