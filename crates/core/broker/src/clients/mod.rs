//! Per-client state that outlives a request: connections, quotas, fetch sessions and telemetry.
//!
//! Lock order: the fetch session map, then a session, then its change signal; and a stripe of
//! [`Clients`], then a lock of one [`ConnectionStats`]. All other locks are leaves. `Admission`
//! releases its lock before it wakes a request; [`telemetry::Telemetry::samples`] calls its
//! callback under the telemetry lock.

mod activity;
pub(crate) mod admission;
pub(crate) mod auto_topics;
mod connection_info;
pub(crate) mod connections;
mod correlation_ids;
pub mod fetch_sessions;
pub(crate) mod librdkafka;
pub(crate) mod listener;
pub(crate) mod new_cluster;
pub(crate) mod paused_requests;
pub mod quotas;
pub mod telemetry;
pub(crate) mod transaction_connections;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

pub use connection_info::ConnectionInfo;
pub(crate) use connection_info::Software;
pub(crate) use connections::ConnectionStats;
pub use connections::{Client, Clients};

use self::admission::{Admission, AuthenticationQueues, DirectoryQueues, RecompressionQueues};
use self::auto_topics::AutoTopics;
use self::librdkafka::{DisconnectedProducers, FencedBrokers};
use self::new_cluster::NewCluster;
use self::paused_requests::PausedRequests;
use self::transaction_connections::TransactionConnections;
use crate::security::Security;

/// The state that the requests of all clients share, apart from quotas, fetch sessions and telemetry.
pub(crate) struct ClientState {
    pub(crate) security: Security,
    pub(crate) admission: Arc<Admission>,
    pub(crate) authentication: AuthenticationQueues,
    pub(crate) recompression: RecompressionQueues,
    pub(crate) slow_directories: DirectoryQueues,
    pub(crate) paused_requests: PausedRequests,
    pub(crate) timestamp_lookups: Arc<Admission>,
    pub(crate) auto_topics: Arc<AutoTopics>,
    pub(crate) new_cluster: NewCluster,
    pub(crate) fenced: FencedBrokers,
    pub(crate) disconnected: DisconnectedProducers,
    pub(crate) transaction_connections: TransactionConnections,
    /// Whether the node is an application's test fixture. It is set before any client connects.
    pub(crate) is_fixture: AtomicBool,
}

impl ClientState {
    /// Gives the admission queues the slots of the `paused_directories`. Returns whether to call this again soon.
    pub(crate) fn adapt_to_pauses(&self, paused_directories: impl FnOnce() -> usize) -> bool {
        let [short, long] = self.recompression.all();
        let queues = [&*self.admission, &*self.timestamp_lookups, short, long];
        if !queues.iter().any(|queue| queue.depends_on_pauses()) {
            return false;
        }
        let count = paused_directories();
        queues.iter().for_each(|queue| queue.set_paused_directories(count));
        true
    }
}
