//! Nodes that do not take the questions of a console: those of Apache Kafka, and of older releases.

use std::collections::BTreeMap;

use ottla_broker::Broker;
use ottla_protocol::ids::BrokerId;
use parking_lot::Mutex;

/// Each with the epoch of its registration: after a restart it may be another program.
#[derive(Debug, Default)]
pub(crate) struct UnsupportedPeers(Mutex<BTreeMap<BrokerId, i64>>);

impl UnsupportedPeers {
    pub(crate) fn contains(&self, broker: &Broker, node: BrokerId) -> bool {
        epoch(broker, node).is_some_and(|epoch| self.0.lock().get(&node) == Some(&epoch))
    }

    /// It closed the connection at the question.
    pub(crate) fn insert(&self, broker: &Broker, node: BrokerId) {
        if let Some(epoch) = epoch(broker, node) {
            self.0.lock().insert(node, epoch);
        }
    }
}

fn epoch(broker: &Broker, node: BrokerId) -> Option<i64> {
    broker.image().broker(node).map(|registration| registration.epoch)
}
