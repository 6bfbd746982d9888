//! Tracks other brokers' heartbeat connections and the failed requests to them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::{BrokerRegistration, Image};
use ottla_protocol::ids::{BrokerId, Monotonic};
use ottla_runtime::{MetadataCache, Scheduler};
use parking_lot::Mutex;

use crate::probe::Probes;
use crate::{CallError, Probe, Transport};

/// How long clients wait for news of a leader to which this node's connection broke. If there are none then,
/// they are told of that leader as before.
const NEWS_WITHIN: Duration = Duration::from_millis(500);

/// Liveness signals of other brokers.
pub struct BrokerLiveness {
    pub(crate) runtime: Arc<dyn Scheduler<Probe>>,
    pub(crate) transport: Arc<dyn Transport<Self>>,
    pub(crate) cache: Arc<MetadataCache>,

    /// How many connections each broker sends its heartbeats through. Bounded by the connections.
    connections: Mutex<BTreeMap<BrokerId, u32>>,
    /// When this node's requests to a broker began to fail because the connection broke. Bounded by the
    /// brokers that were registered.
    broken: Mutex<BTreeMap<BrokerId, Monotonic>>,
    pub(crate) probes: Probes,
}

impl BrokerLiveness {
    /// Creates the tracker. It submits a [`Probe`] as a job when that proves a broker dead.
    pub fn new(
        runtime: Arc<dyn Scheduler<Probe>>,
        transport: Arc<dyn Transport<Self>>,
        cache: Arc<MetadataCache>,
    ) -> Self {
        let (connections, broken, probes) = <_>::default();
        Self { runtime, transport, cache, connections, broken, probes }
    }

    /// Sends the probes that are due. Returns the time of the next one.
    pub fn tick(&self, now: Monotonic) -> Monotonic {
        self.probes.tick(self, now)
    }

    /// Probes every broker: a new active controller has not heard from any.
    pub fn probe_all(&self) {
        for broker in self.cache.image().brokers() {
            self.probes.suspect(self, broker.id);
        }
    }

    /// Takes note of what became of a request to a broker.
    pub(crate) fn on_response<T>(&self, id: BrokerId, answer: &Result<T, CallError>) {
        let mut broken = self.broken.lock();
        match answer {
            Ok(_) if broken.is_empty() => {}
            Ok(_) => drop(broken.remove(&id)),
            Err(CallError::Refused(_) | CallError::Disconnected(_))
                if !broken.contains_key(&id) =>
            {
                broken.insert(id, self.runtime.monotonic());
                // A standby controller probes too: a container's address may be gone by the end of the election.
                self.probes.suspect(self, id);
            }
            Err(_) => {}
        }
    }

    /// Until when there may be news of brokers that the metadata calls active, and that seem to be gone.
    pub fn awaits_leader_change_until(&self, image: &Image, now: Monotonic) -> Option<Monotonic> {
        let broken = self.broken.lock();
        let is_active =
            |id: &BrokerId| image.broker(*id).is_some_and(BrokerRegistration::is_active);
        let active = broken.iter().filter(|(id, _)| is_active(id));
        active.map(|(_, since)| since.plus(NEWS_WITHIN)).filter(|until| *until > now).max()
    }

    /// Counts a new connection that carries a broker's heartbeats.
    pub fn connected(&self, id: BrokerId) {
        *self.connections.lock().entry(id).or_default() += 1;
    }

    /// Counts a closed heartbeat connection, and probes the broker if it has no other.
    pub fn disconnected(&self, id: BrokerId) {
        let mut connections = self.connections.lock();
        if let Some(left) = connections.get_mut(&id).filter(|count| **count > 1) {
            *left -= 1;
            return;
        }
        connections.remove(&id);
        drop(connections);
        self.probes.suspect(self, id);
    }

    /// Whether a broker has a heartbeat connection to this node.
    pub fn is_connected(&self, id: BrokerId) -> bool {
        self.connections.lock().contains_key(&id)
    }
}
