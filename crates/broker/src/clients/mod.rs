//! Per-client state that outlives a request: connections, quotas, fetch sessions and telemetry.
//!
//! Lock order: the fetch session map, then one session; a stripe of [`Clients`], then a lock of one
//! [`ConnectionStats`]. All other locks are leaves. Admission wakes a request after it releases its lock;
//! [`telemetry::Telemetry::samples`] calls its callback under the telemetry lock.

pub(crate) mod admission;
pub(crate) mod auto_topics;
mod connection_info;
pub(crate) mod connections;
pub mod fetch_sessions;
pub(crate) mod librdkafka;
pub(crate) mod listener;
pub mod quotas;
pub mod telemetry;

pub use connection_info::{ConnectionInfo, HeartbeatSource, Software};
pub use connections::{Client, Clients, ConnectionStats};

#[doc(hidden)]
#[allow(deprecated, reason = "a released name")]
pub use crate::compat::renamed::Trail;
