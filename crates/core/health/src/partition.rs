//! The state of a partition and of its replicas.

use std::fmt;

/// A topic and a partition index.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartitionName {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
}

impl PartitionName {
    /// Creates a name.
    pub fn new(topic: impl Into<String>, partition: i32) -> Self {
        Self { topic: topic.into(), partition }
    }
}

impl fmt::Display for PartitionName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

/// A partition's leader and replicas.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Partition {
    /// The topic and index.
    pub name: PartitionName,
    /// The leader; negative if there is none.
    pub leader: i32,
    /// The assigned brokers.
    pub replicas: Vec<i32>,
    /// The in-sync replicas.
    pub isr: Vec<i32>,
    /// `min.insync.replicas`, capped at the replication factor.
    pub min_isr: usize,
    /// Replicas that are not in sync, or whose node is down.
    pub missing: Vec<MissingReplica>,
}

/// A replica that is not in sync.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MissingReplica {
    /// The replica's broker.
    pub node: i32,
    /// Why the replica is not in sync.
    pub why: Reason,
    /// Whether a reassignment is adding this replica.
    pub is_moving: bool,
    /// The lag behind the leader, in records.
    pub behind: Option<i64>,
}

/// Why a replica is not in sync.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// The broker is fenced or not registered.
    NodeDown,
    /// The broker does not respond to the observer.
    NoResponse,
    /// The replica is in no healthy log directory of its broker. Holds the failed directories, if known.
    Directory(Vec<String>),
    /// The broker has no log for the replica.
    NoReplica,
    /// Replication is throttled. Holds the rate in bytes per second.
    Throttled(i64),
    /// The replica has not caught up with the leader.
    Lag,
}

/// The state of an unhealthy partition. The variants are ordered from most to least severe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PartitionState {
    /// The partition has no leader.
    Offline,
    /// The ISR is smaller than `min.insync.replicas`.
    UnderMinIsr,
    /// A replica is not in sync.
    UnderReplicated,
}

impl PartitionState {
    /// The name in the output of `ottla cluster health`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Offline => "offline",
            Self::UnderMinIsr => "under-min-isr",
            Self::UnderReplicated => "under-replicated",
        }
    }
}

impl Reason {
    /// Whether the replica's broker or disk has failed, so that the replica cannot catch up.
    pub(crate) const fn is_failure(&self) -> bool {
        match self {
            Self::NodeDown | Self::NoResponse | Self::Directory(_) => true,
            Self::NoReplica | Self::Throttled(_) | Self::Lag => false,
        }
    }
}

impl Partition {
    /// Whether the partition lacks only replicas that a reassignment is adding.
    #[must_use]
    pub fn is_only_moving(&self) -> bool {
        self.state() == Some(PartitionState::UnderReplicated)
            && self.missing.iter().all(|one| one.is_moving)
    }

    /// How the partition is unhealthy; `None` if it is healthy.
    #[must_use]
    pub fn state(&self) -> Option<PartitionState> {
        if self.leader < 0 {
            Some(PartitionState::Offline)
        } else if self.isr.len() < self.min_isr {
            Some(PartitionState::UnderMinIsr)
        } else {
            (!self.missing.is_empty()).then_some(PartitionState::UnderReplicated)
        }
    }
}
