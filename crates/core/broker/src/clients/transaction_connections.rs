//! Recognizes an EndTxn or a TxnOffsetCommit that arrives after its producer has given it up and reconnected.
//!
//! Below version 5, neither request names its transaction, so a late one would end the producer's next transaction
//! (KAFKA-17754), or replace its offsets. An older connection alone proves nothing, because a client with a connection pool may use any of them.
//! But Java and librdkafka continue their correlation ids after a reconnect. A request was therefore sent before a
//! connection was opened if its id is below all ids of that connection. The connections of a pool each start at the same id,
//! so the rule never applies to them. librdkafka starts its ids again when it bootstraps anew, and kafka-python with
//! each connection. But both name themselves, and have no pool.

use std::collections::BTreeMap;

use super::Software;
use ottla_locks::Mutex;
use ottla_protocol::ids::{ProducerEpoch, ProducerId};

use crate::clients::librdkafka::is_librdkafka;
use crate::clients::{ConnectionInfo, correlation_ids};
use crate::observability::names::shortened;

/// At this many transactional ids, a new one replaces another, whose late request is then not recognized.
const ENTRIES_MAX: usize = 100_000;

/// One instance of a transactional producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ProducerInstance {
    pub(crate) id: ProducerId,
    pub(crate) epoch: ProducerEpoch,
}

/// The connections of the transactional producers. librdkafka has a separate one, with its own correlation ids, for each
/// coordinator.
#[derive(Default)]
pub(crate) struct TransactionConnections {
    pub(crate) to_transaction_coordinator: NewestConnections,
    pub(crate) to_group_coordinator: NewestConnections,
}

/// The newest connection of each transactional id, [`shortened`].
#[derive(Default)]
pub(crate) struct NewestConnections(Mutex<BTreeMap<String, Newest>>);

struct Newest {
    producer: ProducerInstance,
    /// Connection ids increase in the order of their acceptance.
    connection_id: u64,
    lowest_correlation_id: i32,
}

impl NewestConnections {
    /// Records an authorized request of a transaction.
    pub(crate) fn record(
        &self,
        transactional_id: &str,
        producer: ProducerInstance,
        connection: &ConnectionInfo,
    ) {
        let key = shortened(transactional_id);
        let current = Newest {
            producer,
            connection_id: connection.id,
            lowest_correlation_id: connection.trail.lowest_correlation_id(),
        };
        let mut entries = self.0.lock();
        if let Some(newest) = entries.get_mut(&*key) {
            // A fenced instance on an older connection must not replace its successor.
            let is_successor =
                producer.id != newest.producer.id || producer.epoch > newest.producer.epoch;
            let is_on_newest_connection =
                producer == newest.producer && connection.id >= newest.connection_id;
            if is_successor || is_on_newest_connection {
                *newest = current;
            }
            return;
        }
        if entries.len() >= ENTRIES_MAX {
            entries.pop_first();
        }
        entries.insert(key.into_owned(), current);
    }

    /// Whether the producer sent a request before it opened the connection on which it has continued since.
    pub(crate) fn is_superseded(
        &self,
        transactional_id: &str,
        producer: ProducerInstance,
        connection: &ConnectionInfo,
        correlation_id: i32,
    ) -> bool {
        let entries = self.0.lock();
        let Some(newest) = entries.get(&*shortened(transactional_id)) else { return false };
        if newest.producer != producer || connection.id >= newest.connection_id {
            return false;
        }
        let precedes_newest_connection =
            correlation_ids::precedes(correlation_id, newest.lowest_correlation_id);
        precedes_newest_connection || has_no_pool(&connection.software)
    }
}

/// Whether the client has one connection to a coordinator at a time, and so has given up every older one.
fn has_no_pool(software: &Software) -> bool {
    let (name, _) = software.get();
    is_librdkafka(software) || name == "kafka-python"
}
