//! The observed state of a cluster.

use std::collections::BTreeMap;

use crate::{NodeReport, Partition, Quorum, Voter};

/// The state of a cluster, as far as a collector could read it.
#[derive(Debug, Clone, Default)]
pub struct ClusterState {
    /// Every broker, running or not, and every voter.
    pub nodes: BTreeMap<i32, Node>,
    /// The controller quorum.
    pub quorum: Quorum,
    /// The number of topics.
    pub topics: usize,
    /// The partitions. [`assess`](crate::assess) needs only the unhealthy ones and those of internal topics.
    pub partitions: Vec<Partition>,
    /// Why the metadata may be out of date although the quorum has a leader.
    pub stale: Option<String>,
}

/// A broker, a controller or both.
#[derive(Debug, Clone, Default)]
pub struct Node {
    /// The state of the node's broker; `None` for a dedicated controller.
    pub broker: Option<Broker>,
    /// The node's log directories and issues.
    pub report: Observed<NodeReport>,
}

/// The state of a broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Broker {
    /// Unfenced.
    Up,
    /// Fenced or not registered.
    Down,
    /// Unfenced, but not responding to the observer; holds the error.
    Unresponsive(String),
}

/// A value that a collector may lack.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Observed<T> {
    /// The value is outside the collector's scope, as other nodes' disks are for a node's own metrics.
    #[default]
    NotCollected,
    /// The collector failed to get the value; holds the reason.
    Unknown(String),
    /// The value.
    Known(T),
}

impl<T> Observed<T> {
    /// The value, if it is known.
    pub const fn known(&self) -> Option<&T> {
        match self {
            Self::Known(value) => Some(value),
            _ => None,
        }
    }
}

impl Node {
    /// A broker without a report.
    #[must_use]
    pub fn broker(state: Broker) -> Self {
        Self { broker: Some(state), report: Observed::NotCollected }
    }
}

impl ClusterState {
    /// The state of a broker; `None` for an unknown node or a dedicated controller.
    #[must_use]
    pub fn broker(&self, node: i32) -> Option<&Broker> {
        self.nodes.get(&node)?.broker.as_ref()
    }

    /// The number of brokers, running or not.
    #[must_use]
    pub fn broker_count(&self) -> usize {
        self.nodes.values().filter(|node| node.broker.is_some()).count()
    }

    /// Whether the broker is running and responding.
    #[must_use]
    pub fn is_up(&self, node: i32) -> bool {
        self.broker(node) == Some(&Broker::Up)
    }

    /// Whether the broker is fenced or not registered.
    #[must_use]
    pub fn is_down(&self, node: i32) -> bool {
        self.nodes.get(&node).is_none_or(|node| node.broker == Some(Broker::Down))
    }

    /// Whether the node is running, its replicas are in sync and, if it is a voter, it follows the leader.
    #[must_use]
    pub fn is_caught_up(&self, node: i32) -> bool {
        let follows_quorum = match &self.quorum {
            Quorum::Absent => true,
            Quorum::Unknown(_) | Quorum::Leaderless { .. } => false,
            Quorum::Active { voters, .. } => voters.get(&node).is_none_or(|v| *v == Voter::InSync),
        };
        let lacks = |part: &Partition| part.missing.iter().any(|missing| missing.node == node);
        let is_broker = self.broker(node).is_some();
        let is_running = self.is_up(node) || !is_broker;
        follows_quorum && is_running && !self.partitions.iter().any(lacks)
    }

    /// The partitions whose ISR the broker can join now, but has not. Leaves out those that have no running
    /// leader and those that a reassignment is adding, which could keep a restarted broker waiting forever.
    pub fn partitions_to_join(&self, node: i32) -> impl Iterator<Item = &Partition> {
        self.partitions.iter().filter(move |part| {
            let is_missing = part.missing.iter().any(|one| one.node == node && !one.is_moving);
            is_missing && self.is_up(part.leader)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{MissingReplica, PartitionName, Reason};

    #[test]
    fn a_broker_waits_only_for_partitions_that_it_can_join() {
        let partition = |topic: &str, leader, node, is_moving| Partition {
            name: PartitionName::new(topic, 0),
            leader,
            missing: vec![MissingReplica { node, why: Reason::Lag, is_moving, behind: None }],
            ..Partition::default()
        };
        let brokers = [Broker::Up, Broker::Up, Broker::Down];
        let state = ClusterState {
            nodes: (1..).zip(brokers.map(Node::broker)).collect(),
            partitions: vec![
                partition("behind", 2, 1, false),
                partition("leaderless", -1, 1, false),
                partition("dead-leader", 3, 1, false),
                partition("reassigned", 2, 1, true),
                partition("other-replica", 1, 2, false),
            ],
            ..ClusterState::default()
        };
        let waiting: Vec<_> = state.partitions_to_join(1).map(|part| &part.name.topic).collect();
        assert_eq!(waiting, ["behind"]);
    }
}
