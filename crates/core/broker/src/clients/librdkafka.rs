//! Workarounds for a hang of librdkafka 2.10 and later. They do not affect other clients.
//!
//! librdkafka decommissions a broker that Metadata omits, but keeps it cached as a transactional producer's
//! group coordinator. `send_offsets_to_transaction` then waits, ignoring its timeout, until some connection
//! changes state. Ottla fences a dead broker within milliseconds, which makes the hang nearly certain, so:
//!
//! - Metadata lists a fenced broker for about as long as Kafka's session would last ([`FencedBrokers`]). A
//!   busy producer finds the new coordinator in that time.
//! - Closing an idle producer's connection to the transaction coordinator wakes it (`TransactionWatch`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_locks::Mutex;
use ottla_metadata::Image;
use ottla_protocol::ids::{BrokerId, Monotonic};

use crate::clients::Software;
use crate::observability::names::shortened;

/// How long Metadata lists a broker after it was fenced.
const LISTED_FOR: Duration = Duration::from_secs(10);

/// Whether the client is librdkafka or one of its bindings, by what it reported in ApiVersions (KIP-511).
pub(crate) fn is_librdkafka(software: &Software) -> bool {
    let (name, version) = software.get();
    name.starts_with("confluent-kafka") || name.contains("rdkafka") || version.contains("rdkafka")
}

/// The time until which Metadata still lists each fenced broker. Bounded by the brokers that ever registered.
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

    /// Whether a fenced broker may have disappeared from Metadata responses at some time after `since`.
    pub(crate) fn may_be_omitted(&self, since: Monotonic) -> bool {
        self.0.lock().values().any(|until| *until > since)
    }
}

/// The [`shortened`] transactional ids whose connection this broker closed. An id is removed at its next EndTxn.
#[derive(Default)]
pub(crate) struct DisconnectedProducers(Mutex<BTreeSet<String>>);

/// The maximum ids in [`DisconnectedProducers`]. An evicted producer may be disconnected once more.
const DISCONNECTED_MAX: usize = 10_000;

impl DisconnectedProducers {
    pub(crate) fn insert(&self, transactional_id: &str) {
        let id = shortened(transactional_id).into_owned();
        let mut ids = self.0.lock();
        if ids.len() >= DISCONNECTED_MAX {
            ids.pop_first();
        }
        ids.insert(id);
    }

    /// Removes a transactional id. Returns whether this broker had disconnected its producer.
    pub(crate) fn remove(&self, transactional_id: &str) -> bool {
        let id = shortened(transactional_id);
        self.0.lock().remove(&*id)
    }
}
