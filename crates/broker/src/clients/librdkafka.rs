//! Workarounds for a hang of librdkafka 2.10 and later. Other clients are not affected by them.
//!
//! librdkafka decommissions a broker that Metadata omits, but keeps it cached as a transactional producer's group
//! coordinator. `send_offsets_to_transaction` then waits, ignoring its timeout, until some connection changes state.
//! Fencing within milliseconds makes that nearly certain, so:
//!
//! - Metadata lists a fenced broker for about as long as Kafka's session would last ([`FencedBrokers`]). A busy
//!   producer finds the new coordinator in that time.
//! - An idle producer is woken by closing its connection to the transaction coordinator ([`TransactionWatch`]).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_metadata::Image;
use ottla_protocol::ApiKey;
use ottla_protocol::codec::Decoder;
use ottla_protocol::ids::{BrokerId, Monotonic};
use parking_lot::Mutex;

use crate::Broker;
use crate::request::connection::Software;
use crate::request::context::RequestInfo;

/// How long Metadata lists a broker after it was fenced.
const LISTED_FOR: Duration = Duration::from_secs(10);

/// How long after AddOffsetsToTxn a producer without a further step counts as stuck.
const STUCK_AFTER: Duration = Duration::from_secs(2);

/// Whether the client is librdkafka or one of its bindings, by what it reported in ApiVersions (KIP-511).
pub(crate) fn is_librdkafka(software: &Software) -> bool {
    let (name, version) = software.get();
    name.starts_with("confluent-kafka") || name.contains("rdkafka") || version.contains("rdkafka")
}

/// Until when Metadata lists each broker that was fenced. Bounded by the brokers that ever registered.
#[derive(Default)]
pub(crate) struct FencedBrokers(Mutex<BTreeMap<BrokerId, Monotonic>>);

impl FencedBrokers {
    pub(crate) fn update(&self, before: &Image, after: &Image, now: Monotonic) {
        for broker in before.brokers().filter(|broker| !broker.fenced && !after.is_alive(broker.id))
        {
            self.0.lock().insert(broker.id, now.plus(LISTED_FOR));
        }
    }

    pub(crate) fn is_listed(&self, id: BrokerId, now: Monotonic) -> bool {
        self.0.lock().get(&id).is_some_and(|until| now < *until)
    }

    /// Whether Metadata may have begun to omit a broker after `since`.
    fn may_be_omitted(&self, since: Monotonic) -> bool {
        self.0.lock().values().any(|until| *until > since)
    }
}

/// The transactional ids whose connection this broker closed, until their next EndTxn.
#[derive(Default)]
pub(crate) struct DisconnectedProducers(Mutex<BTreeSet<String>>);

/// Most ids in [`DisconnectedProducers`]. A producer that is evicted may be disconnected once more.
const DISCONNECTED_MAX: usize = 10_000;

/// Detects a stuck producer on one connection. It watches only the connection's first transaction and those around a
/// fencing, so an application with slow transactions is not disconnected again and again.
#[derive(Default)]
pub(crate) struct TransactionWatch {
    /// When the producer last got past AddOffsetsToTxn.
    progressed_at: Option<Monotonic>,
    stuck_at: Option<Monotonic>,
    /// The transactional id of the watched producer.
    id: String,
}

/// The first field of AddOffsetsToTxn and EndTxn, which are both flexible from version 3.
fn transactional_id(request: &RequestInfo, body: Option<&Decoder>) -> String {
    let id =
        body.and_then(|body| body.clone().string(request.version >= 3, "TransactionalId").ok());
    id.flatten().map(|id| id.to_string()).unwrap_or_default()
}

impl TransactionWatch {
    pub(crate) fn on_request(
        &mut self,
        broker: &Broker,
        software: &Software,
        (request, body): (&RequestInfo, Option<&Decoder>),
        now: Monotonic,
    ) {
        match request.row.key {
            ApiKey::AddOffsetsToTxn
                if is_librdkafka(software) && broker.image().broker_count() > 1 =>
            {
                let fenced = &broker.presence.fenced;
                let is_at_risk = self.progressed_at.is_none_or(|at| fenced.may_be_omitted(at));
                self.stuck_at = is_at_risk.then(|| now.plus(STUCK_AFTER));
                self.id = transactional_id(request, body);
            }
            ApiKey::EndTxn if is_librdkafka(software) => {
                // A transaction without offsets proves nothing, but one that a forced reconnect interrupted does.
                let disconnected = &broker.presence.disconnected.0;
                let has_progressed = self.stuck_at.is_some()
                    || (self.progressed_at.is_none()
                        && disconnected.lock().remove(&transactional_id(request, body)));
                if has_progressed {
                    *self = Self { progressed_at: Some(now), ..Self::default() };
                }
            }
            _ => {}
        }
    }

    /// Restarts the wait: the producer cannot proceed before it has this response.
    pub(crate) fn on_response(&mut self, key: ApiKey, now: Monotonic) {
        if key == ApiKey::AddOffsetsToTxn {
            self.stuck_at = self.stuck_at.map(|at| at.max(now.plus(STUCK_AFTER)));
        }
    }

    /// Records that the broker closes the connection to wake the producer.
    pub(crate) fn on_disconnect(&mut self, broker: &Broker) {
        let mut ids = broker.presence.disconnected.0.lock();
        if ids.len() >= DISCONNECTED_MAX {
            ids.pop_first();
        }
        ids.insert(std::mem::take(&mut self.id));
    }

    /// When to close the connection, unless a request is in flight.
    pub(crate) fn stuck_at(&self) -> Option<Monotonic> {
        self.stuck_at
    }
}
