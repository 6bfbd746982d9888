//! The brokers that do not accept the console's Envelope requests: Apache Kafka and older Ottla releases.

use std::collections::BTreeMap;

use ottla_broker::Broker;
use ottla_protocol::ids::BrokerId;
use parking_lot::Mutex;

/// The unsupported brokers with their broker epochs. An entry lapses when the epoch changes, because a
/// restarted broker may run other software.
#[derive(Debug, Default)]
pub(crate) struct UnsupportedPeers(Mutex<BTreeMap<BrokerId, i64>>);

impl UnsupportedPeers {
    pub(crate) fn contains(&self, broker: &Broker, node: BrokerId) -> bool {
        epoch(broker, node).is_some_and(|epoch| self.0.lock().get(&node) == Some(&epoch))
    }

    /// Records that `node` closed the connection on an Envelope request.
    pub(crate) fn insert(&self, broker: &Broker, node: BrokerId) {
        if let Some(epoch) = epoch(broker, node) {
            self.0.lock().insert(node, epoch);
        }
    }
}

fn epoch(broker: &Broker, node: BrokerId) -> Option<i64> {
    broker.image().broker(node).map(|registration| registration.epoch)
}
