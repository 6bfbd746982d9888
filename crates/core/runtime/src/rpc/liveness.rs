//! Tracks other brokers' heartbeat connections and the failed requests to them.
//!
//! Lock order: `failed_since`, then the probes. No lock is taken while `observer` is locked.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::{MetadataCache, Scheduler};
use ottla_locks::Mutex;
use ottla_metadata::fast_failover::Observer;
use ottla_metadata::{BrokerRegistration, Image};
use ottla_protocol::ids::{BrokerId, Monotonic};

use crate::rpc::probe::Target;
use crate::rpc::{CallError, Probe, Transport};

/// How long clients' requests wait for a new leader after this node's connection to the leader broke. After
/// this time, responses name the old leader again.
const LEADER_CHANGE_WAIT: Duration = Duration::from_millis(500);

/// Detects dead brokers from broken connections, before their sessions expire.
pub struct BrokerLiveness {
    pub(crate) runtime: Arc<dyn Scheduler<Probe>>,
    pub(crate) transport: Arc<dyn Transport<Self>>,
    pub(crate) cache: Arc<MetadataCache>,

    /// The number of open heartbeat connections per broker. Bounded by the node's connections.
    connections: Mutex<BTreeMap<BrokerId, u32>>,
    /// When requests to each broker began to fail with connection errors. Bounded by the known brokers.
    failed_since: Mutex<BTreeMap<BrokerId, Monotonic>>,
    /// The probes of all other unfenced brokers.
    pub(crate) probes: Mutex<BTreeMap<BrokerId, Target>>,
    /// This broker's checks for fast failover.
    pub(crate) observer: Mutex<Observer>,
}

impl BrokerLiveness {
    /// Creates the tracker. It submits a [`Probe`] job for each broker that it finds dead.
    pub fn new(
        runtime: Arc<dyn Scheduler<Probe>>,
        transport: Arc<dyn Transport<Self>>,
        cache: Arc<MetadataCache>,
    ) -> Self {
        let (connections, failed_since, probes, observer) = <_>::default();
        Self { runtime, transport, cache, connections, failed_since, probes, observer }
    }

    /// Sends the probes and checks that are due, and submits a job for each dead broker. Returns the next deadline.
    pub fn tick(&self, now: Monotonic) -> Monotonic {
        self.send_probes(now).min(self.send_checks())
    }

    /// Records the outcome of a request to a broker. The first connection failure starts a probe.
    pub(crate) fn on_response<T>(&self, id: BrokerId, response: &Result<T, CallError>) {
        let mut failed_since = self.failed_since.lock();
        match response {
            Ok(_) if failed_since.is_empty() => {}
            Ok(_) => drop(failed_since.remove(&id)),
            Err(CallError::Refused(_) | CallError::Disconnected(_))
                if !failed_since.contains_key(&id) =>
            {
                failed_since.insert(id, self.runtime.monotonic());
                // Probe even on a standby controller: a dead container's address may be gone by the time this
                // node is elected.
                self.suspect(id);
            }
            Err(_) => {}
        }
    }

    /// If the connection to an active broker just broke, returns the deadline for awaiting a leader change.
    pub fn awaits_leader_change_until(&self, image: &Image, now: Monotonic) -> Option<Monotonic> {
        let failed_since = self.failed_since.lock();
        let is_active =
            |id: &BrokerId| image.broker(*id).is_some_and(BrokerRegistration::is_active);
        let active = failed_since.iter().filter(|(id, _)| is_active(id));
        active.map(|(_, since)| since.plus(LEADER_CHANGE_WAIT)).filter(|until| *until > now).max()
    }

    /// Counts a new connection that carries a broker's heartbeats.
    pub fn connected(&self, id: BrokerId) {
        *self.connections.lock().entry(id).or_default() += 1;
    }

    /// Records that a heartbeat connection closed, and probes the broker if that was its last one.
    pub fn disconnected(&self, id: BrokerId) {
        let mut connections = self.connections.lock();
        if let Some(count) = connections.get_mut(&id).filter(|count| **count > 1) {
            *count -= 1;
            return;
        }
        connections.remove(&id);
        drop(connections);
        self.suspect(id);
    }

    /// Returns the brokers that have a heartbeat connection to this node.
    pub fn connected_brokers(&self) -> BTreeSet<BrokerId> {
        self.connections.lock().keys().copied().collect()
    }

    /// Whether a broker has a heartbeat connection to this node.
    pub fn is_connected(&self, id: BrokerId) -> bool {
        self.connections.lock().contains_key(&id)
    }
}
