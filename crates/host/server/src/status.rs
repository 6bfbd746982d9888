//! The state of a node that its health checks, metrics and console read.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use ottla_broker::{Broker, StartupWait};
use ottla_local::lag::LagCache;
use ottla_net::{NetMetrics, NetServer};
use parking_lot::Mutex;

use crate::health::HealthMonitor;
use crate::logging::audit::AuditLog;
use crate::security::tls::TlsKeys;

/// The node's state as the health checks, the metrics and the console read it.
pub(crate) struct NodeStatus {
    pub(crate) broker: Arc<Broker>,
    /// The counters of the listeners that already accept connections, by listener name.
    pub(crate) listeners: Mutex<Vec<(String, Arc<NetMetrics>)>>,
    pub(crate) connections: NetServer,
    pub(crate) keys: Arc<TlsKeys>,
    /// The latest consumer lag, which scrapes and the console share.
    pub(crate) lag: LagCache,
    pub(crate) is_ready: Arc<AtomicBool>,
    pub(crate) log_loading: LoadProgress,
    pub(crate) waiting: Waiting,
    pub(crate) audit: Arc<AuditLog>,
    /// The node's samples of throughput and lag from the last hour.
    #[cfg(feature = "console")]
    pub(crate) samples: Arc<ottla_console::History>,
    /// The node's start time, in milliseconds since the Unix epoch.
    #[cfg(feature = "console")]
    pub(crate) started_ms: i64,
    pub(crate) health: Arc<HealthMonitor>,
    #[cfg(feature = "schema-registry")]
    pub(crate) registry: std::sync::OnceLock<Arc<ottla_registry::Registry>>,
}

impl NodeStatus {
    pub(crate) fn new(
        broker: &Arc<Broker>,
        connections: &NetServer,
        keys: &Arc<TlsKeys>,
        is_ready: &Arc<AtomicBool>,
        audit: &Arc<AuditLog>,
    ) -> Arc<Self> {
        Arc::new(Self {
            health: HealthMonitor::new(broker, is_ready),
            audit: Arc::clone(audit),
            keys: Arc::clone(keys),
            broker: Arc::clone(broker),
            listeners: Mutex::default(),
            connections: connections.clone(),
            lag: LagCache::default(),
            is_ready: Arc::clone(is_ready),
            log_loading: LoadProgress::default(),
            #[cfg(feature = "console")]
            samples: Arc::default(),
            #[cfg(feature = "console")]
            started_ms: broker.env().now().wall.0,
            waiting: Waiting::default(),
            #[cfg(feature = "schema-registry")]
            registry: Default::default(),
        })
    }
}

/// The progress of log loading, which the readiness check reports.
#[derive(Debug, Default)]
pub(crate) struct LoadProgress {
    pub(crate) open: AtomicUsize,
    pub(crate) total: AtomicUsize,
}

impl LoadProgress {
    /// The number of open logs and the total; `None` before loading starts or if there are no logs.
    pub(crate) fn get(&self) -> Option<(usize, usize)> {
        let total = self.total.load(Ordering::Relaxed);
        (total > 0).then(|| (self.open.load(Ordering::Relaxed), total))
    }
}

/// Why the starting node waits for the controllers, if it does.
#[derive(Default)]
pub(crate) struct Waiting(Mutex<Option<StartupWait>>);

impl Waiting {
    pub(crate) fn set(&self, wait: Option<StartupWait>) {
        *self.0.lock() = wait;
    }

    /// The line for the readiness check; empty if the node does not wait. The details name addresses.
    pub(crate) fn line(&self, may_see_details: impl FnOnce() -> bool) -> String {
        let Some(StartupWait { summary, detail, .. }) = self.0.lock().clone() else {
            return String::new();
        };
        if may_see_details() {
            format!("waiting: {summary}: {}\n", ottla_client::text::escape(&detail))
        } else {
            format!("waiting: {summary}; for details, see the node's log\n")
        }
    }
}
