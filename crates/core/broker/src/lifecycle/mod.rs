//! A node's registration, heartbeats and controlled shutdown (KIP-631, KIP-919).
//!
//! This module never waits for a partition's lock, so a hung data disk cannot stop heartbeats. Lock order:
//! the state of `BrokerLifecycle` or `ControllerRegistration`, then the locks of the quorum, log manager,
//! replica manager and health issues.

mod controller_registration;
mod disk_health;
mod handover;
mod heartbeat;
mod registration;
mod standalone;
mod startup_wait;

use std::sync::Arc;

pub use heartbeat::Stage;
use ottla_protocol::ids::{Monotonic, Now};
use ottla_replication::{Partitions, ReplicaManager};
use ottla_runtime::{MetadataCache, Runtime};
pub use startup_wait::StartupWait;
pub(crate) use startup_wait::rejection_advice;

use self::controller_registration::ControllerRegistration;
use self::heartbeat::{BrokerLifecycle, tick_waiter};
use crate::log::LogManager;
use crate::observability::health::HealthIssues;
use crate::quorum::MetadataQuorum;

/// Keeps this node's roles registered with the active controller.
pub(crate) struct NodeLifecycle {
    runtime: Arc<dyn Runtime>,
    cache: Arc<MetadataCache>,
    quorum: Arc<MetadataQuorum>,
    logs: Arc<LogManager>,
    replicas: Arc<ReplicaManager>,
    partitions: Arc<Partitions>,
    health: Arc<HealthIssues>,
    /// `None` on a dedicated controller.
    broker: Option<BrokerLifecycle>,
    /// `None` on a dedicated broker.
    controller: Option<ControllerRegistration>,
}

impl NodeLifecycle {
    /// Creates a lifecycle without roles: see [`NodeLifecycle::with_roles`].
    pub(crate) fn new(
        runtime: Arc<dyn Runtime>,
        cache: Arc<MetadataCache>,
        quorum: Arc<MetadataQuorum>,
        logs: Arc<LogManager>,
        replicas: Arc<ReplicaManager>,
        partitions: Arc<Partitions>,
        health: Arc<HealthIssues>,
    ) -> Self {
        Self {
            runtime,
            cache,
            quorum,
            logs,
            replicas,
            partitions,
            health,
            broker: None,
            controller: None,
        }
    }

    /// Adds the roles of `process.roles` with their advertised listeners. `previous_epoch` is the broker
    /// epoch of the last clean shutdown, or -1 (KIP-966).
    pub(crate) fn with_roles(
        mut self,
        advertised: &[ottla_config::Listener],
        advertised_controller: &[ottla_config::Listener],
        previous_epoch: i64,
    ) -> Self {
        let config = self.cache.config();
        let registration = self.broker_registration(advertised, previous_epoch);
        self.broker = config.is_broker().then(|| BrokerLifecycle::new(registration));
        self.controller = config.is_controller().then(|| {
            ControllerRegistration::new(self.controller_registration(advertised_controller))
        });
        self
    }

    /// Sends the registrations and heartbeats that are due. Returns the time of the next tick.
    pub(crate) fn tick(&self, now: Now) -> Monotonic {
        let broker = self.broker.as_ref().map_or(Monotonic::NEVER, |broker| broker.tick(self, now));
        let controller = self.controller.as_ref();
        broker.min(controller.map_or(Monotonic::NEVER, |controller| controller.tick(self, now)))
    }
}
