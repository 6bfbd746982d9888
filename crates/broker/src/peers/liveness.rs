//! Tracks other brokers' heartbeat connections and the failed requests to them.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_metadata::{BrokerRegistration, Image};
use ottla_protocol::ids::{BrokerId, Monotonic};
use ottla_protocol::messages::BrokerRegistrationRequest;
use parking_lot::Mutex;

use crate::Broker;
use crate::clients::librdkafka::{DisconnectedProducers, FencedBrokers};
use crate::clients::listener::ListenerKind;
use crate::peers::CallError;
use crate::peers::probe::Probes;
use crate::request::connection::ConnectionInfo;

/// How long clients wait for news of a leader to which this node's connection broke. If there are none then,
/// they are told of that leader as before.
const NEWS_WITHIN: Duration = Duration::from_millis(500);

/// Liveness signals of other brokers.
#[derive(Default)]
pub(crate) struct Presence {
    /// How many connections each broker sends its heartbeats through. Bounded by the connections.
    connections: Mutex<BTreeMap<BrokerId, u32>>,
    /// When this node's requests to a broker began to fail because the connection broke. Bounded by the
    /// brokers that were registered.
    broken: Mutex<BTreeMap<BrokerId, Monotonic>>,
    pub(crate) probes: Probes,
    pub(crate) fenced: FencedBrokers,
    pub(crate) disconnected: DisconnectedProducers,
}

impl Presence {
    /// Takes note of what became of a request to a broker.
    pub(crate) fn asked<T>(&self, broker: &Broker, id: BrokerId, answer: &Result<T, CallError>) {
        let mut broken = self.broken.lock();
        match answer {
            Ok(_) if broken.is_empty() => {}
            Ok(_) => drop(broken.remove(&id)),
            Err(CallError::Refused(_) | CallError::Disconnected(_))
                if !broken.contains_key(&id) =>
            {
                broken.insert(id, broker.env().monotonic());
                // A standby controller probes too: a container's address may be gone by the end of the election.
                self.probes.suspect(broker, id);
            }
            Err(_) => {}
        }
    }

    /// Until when there may be news of brokers that the metadata calls active, and that seem to be gone.
    pub(crate) fn news_until(&self, image: &Image, now: Monotonic) -> Option<Monotonic> {
        let broken = self.broken.lock();
        let is_active =
            |id: &BrokerId| image.broker(*id).is_some_and(BrokerRegistration::is_active);
        let active = broken.iter().filter(|(id, _)| is_active(id));
        active.map(|(_, since)| since.plus(NEWS_WITHIN)).filter(|until| *until > now).max()
    }

    fn came(&self, id: BrokerId) {
        *self.connections.lock().entry(id).or_default() += 1;
    }

    /// Returns whether the broker has no other connection.
    fn went(&self, id: BrokerId) -> bool {
        let mut connections = self.connections.lock();
        if let Some(left) = connections.get_mut(&id).filter(|count| **count > 1) {
            *left -= 1;
            return false;
        }
        connections.remove(&id);
        true
    }

    pub(crate) fn is_here(&self, id: BrokerId) -> bool {
        self.connections.lock().contains_key(&id)
    }
}

impl Broker {
    /// A broker's heartbeat came through this connection.
    pub(crate) fn heard(&self, connection: &ConnectionInfo, id: BrokerId) {
        if connection.listener.kind == ListenerKind::Controller && connection.broker.set(id) {
            self.presence.came(id);
        }
    }

    /// A connection closed that brought the heartbeats of a broker.
    pub(crate) fn hung_up(&self, id: BrokerId) {
        if self.presence.went(id) {
            self.presence.probes.suspect(self, id);
        }
    }

    /// A new controller has heard of nobody yet: it tries all.
    pub(crate) fn probe_all(&self) {
        let image = self.image();
        for broker in image.brokers() {
            self.presence.probes.suspect(self, broker.id);
        }
    }

    /// A process that starts with a directory and at the address of an earlier one replaces it at once:
    /// no two can listen there.
    pub(crate) fn make_way(&self, request: &BrokerRegistrationRequest) {
        let id = BrokerId(request.broker_id);
        let image = self.image();
        let known = image.broker(id).filter(|known| known.incarnation != request.incarnation_id);
        let Some(known) = known.filter(|_| !self.presence.is_here(id)) else { return };
        let is_there = known.listeners.iter().any(|old| {
            let is_it = |new: &ottla_protocol::messages::broker_registration_request::Listener| {
                (&*new.name, &*new.host, new.port) == (&*old.name, &*old.host, old.port)
            };
            request.listeners.iter().any(is_it)
        });
        let has_disks = request.log_dirs.iter().any(|dir| known.log_dirs.contains(dir));
        if is_there && has_disks {
            self.quorum.end_session(self, id, known.epoch);
        }
    }
}
