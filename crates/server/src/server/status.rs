//! The state of a node that its health checks, metrics and console read.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_broker::Broker;
use ottla_net::{NetMetrics, NetServer};
use parking_lot::Mutex;
use tokio::runtime::Runtime;

use super::log_loader::LoadProgress;
use super::waiting::Waiting;
use crate::admin;
use crate::env::RealEnv;
use crate::health::HealthMonitor;
use crate::logging::audit::AuditLog;
use crate::metrics::ScrapeState;
use crate::metrics::latency::QuantileWindow;
use crate::process::usage;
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
    pub(crate) history: Arc<ottla_console::History>,
    pub(crate) health: Arc<HealthMonitor>,
    /// The node's start time, in milliseconds since the Unix epoch.
    started: i64,
}

impl ottla_console::Host for NodeStatus {
    fn is_ready(&self) -> bool {
        self.is_ready.load(Ordering::Acquire)
    }

    fn process(&self) -> ottla_console::Process {
        ottla_console::Process { started: self.started, ..usage::read() }
    }

    fn certificates(&self) -> Vec<(String, i64)> {
        let expiries = self.keys.days_to_expiry().into_iter();
        expiries.map(|(listener, days)| (listener.to_owned(), days)).collect()
    }

    fn cluster_state(&self) -> ottla_health::ClusterState {
        self.health.state(&self.broker)
    }

    fn is_own_user(&self, peer: SocketAddr, port: u16) -> bool {
        admin::socket_owner::is_own_user(peer, port)
    }

    fn history(&self) -> Option<&ottla_console::History> {
        Some(&self.history)
    }

    fn lag_cache(&self) -> Option<&ottla_console::lag::LagCache> {
        Some(&self.scrapes.lag)
    }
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
            history: Arc::default(),
            waiting: Waiting::default(),
            started: broker.env().now().wall.0,
        })
    }
}
