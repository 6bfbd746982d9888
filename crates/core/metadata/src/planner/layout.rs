//! The planner's input: the brokers and the current replica assignment.

use std::collections::BTreeMap;
use std::sync::Arc;

/// The brokers and partitions of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Layout {
    /// The brokers by id. A broker that holds replicas but is missing here counts as down.
    pub brokers: BTreeMap<i32, Broker>,
    /// All partitions, including those that the goal does not concern: they count towards the brokers' loads.
    pub partitions: Vec<Partition>,
}

/// A registered broker.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Broker {
    /// `broker.rack`. As in Kafka, the brokers without one form a rack together.
    pub rack: Option<String>,
    /// Whether the broker runs and accepts new replicas.
    pub state: BrokerState,
    /// The log directories that accept new replicas; empty if their space is unknown, which sets no limit.
    pub disks: Vec<Disk>,
}

/// Whether a broker runs and accepts new replicas.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum BrokerState {
    /// The broker runs and accepts new replicas.
    #[default]
    Available,
    /// The broker runs, but accepts no new replicas or preferred leaderships (KIP-1066).
    Cordoned,
    /// The broker is fenced, shutting down or not responding. Only a drain moves its replicas.
    Down,
}

/// The space of one log directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Disk {
    /// The size of the directory's file system.
    pub total_bytes: u64,
    /// The space that the broker can still use.
    pub free_bytes: u64,
}

/// A partition and its replicas.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Partition {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The partition's index in its topic.
    pub index: i32,
    /// The assigned brokers, the preferred leader first; during a reassignment, its target.
    pub replicas: Vec<i32>,
    /// The in-sync replicas; empty if the partition has no leader.
    pub isr: Vec<i32>,
    /// The topic's `min.insync.replicas`.
    pub min_isr: usize,
    /// The size of one replica.
    pub bytes: u64,
    /// Whether a reassignment is in progress. The planner leaves such a partition unchanged.
    pub is_reassigning: bool,
}

impl Layout {
    /// The state of a broker; `Down` if it is not registered.
    #[must_use]
    pub fn state(&self, broker: i32) -> BrokerState {
        self.brokers.get(&broker).map_or(BrokerState::Down, |broker| broker.state)
    }

    /// The rack of a broker; `None` if it has none or is not registered.
    #[must_use]
    pub fn rack(&self, broker: i32) -> Option<&str> {
        self.brokers.get(&broker)?.rack.as_deref()
    }

    /// The number of `replicas` other than `except` that share the rack of `broker`.
    pub(crate) fn rack_mates(&self, replicas: &[i32], except: Option<i32>, broker: i32) -> usize {
        let rack = self.rack(broker);
        replicas.iter().filter(|id| Some(**id) != except && self.rack(**id) == rack).count()
    }

    /// Whether `broker` runs and holds an in-sync replica of `partition`.
    pub(crate) fn is_in_sync(&self, partition: &Partition, broker: i32) -> bool {
        partition.isr.contains(&broker) && self.state(broker) != BrokerState::Down
    }
}
