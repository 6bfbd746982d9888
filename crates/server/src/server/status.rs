//! The state of a node that its health checks, metrics and console read.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use ottla_broker::Broker;
use ottla_net::{NetMetrics, NetServer};
use parking_lot::Mutex;
use tokio::runtime::Runtime;

use super::log_loader::LoadProgress;
use super::waiting::Waiting;
use crate::console::Samples;
use crate::env::RealEnv;
use crate::health::HealthMonitor;
use crate::logging::audit::AuditLog;
use crate::metrics::ScrapeState;
use crate::metrics::latency::QuantileWindow;
use crate::security::tls::TlsKeys;

/// The node's state as the health checks, the metrics and the console read it.
pub(crate) struct NodeStatus {
    pub(crate) broker: Arc<Broker>,
    /// The counters of the listeners that already accept connections, by listener name.
    pub(crate) listeners: Mutex<Vec<(String, Arc<NetMetrics>)>>,
    pub(crate) connections: NetServer,
    pub(crate) keys: Arc<TlsKeys>,
    pub(crate) quantile_window: Mutex<QuantileWindow>,
    pub(crate) scrapes: ScrapeState,
    pub(crate) is_ready: Arc<AtomicBool>,
    pub(crate) log_loading: LoadProgress,
    pub(crate) waiting: Waiting,
    pub(crate) audit: Arc<AuditLog>,
    #[cfg_attr(not(feature = "console"), allow(dead_code, reason = "only the console reads it"))]
    pub(crate) samples: Samples,
    pub(crate) health: Arc<HealthMonitor>,
}

impl NodeStatus {
    pub(super) fn new(
        broker: &Arc<Broker>,
        connections: &NetServer,
        keys: &Arc<TlsKeys>,
        is_ready: &Arc<AtomicBool>,
        env: &RealEnv,
        [clients, controller]: [&Runtime; 2],
    ) -> Arc<Self> {
        let health = HealthMonitor::new(broker, is_ready);
        env.set_health_monitor(&health);
        let runtime = if broker.config().is_broker() { clients } else { controller };
        Arc::new(Self {
            health,
            audit: Arc::clone(&env.audit),
            keys: Arc::clone(keys),
            broker: Arc::clone(broker),
            listeners: Mutex::default(),
            connections: connections.clone(),
            quantile_window: Mutex::default(),
            scrapes: ScrapeState::new(broker, env, runtime),
            is_ready: Arc::clone(is_ready),
            log_loading: LoadProgress::default(),
            samples: Samples::new(broker),
            waiting: Waiting::default(),
        })
    }
}
