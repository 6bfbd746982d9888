//! Computes what stopping each node would do to partitions and to the controller quorum.

use std::collections::BTreeMap;

use crate::{ClusterState, Partition, PartitionName, Quorum, Voter};

/// The effect that stopping one node would have on partitions and the quorum.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct StopImpact {
    /// Partitions whose only replica is on this node.
    pub only_replica: Vec<PartitionName>,
    /// Partitions that have replicas elsewhere but would be left without a leader.
    pub leaderless: Vec<PartitionName>,
    /// Partitions that would keep a leader but fall below `min.insync.replicas`.
    pub below_min_isr: Vec<PartitionName>,
    /// Why the cluster would have no active controller.
    pub controllers: Option<QuorumLoss>,
}

/// Why the cluster would have no active controller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QuorumLoss {
    /// The quorum already has no leader, or none is known.
    Leaderless,
    /// The remaining voters would not form a majority.
    Minority {
        /// The in-sync voters that would remain.
        left: usize,
        /// All voters.
        all: usize,
    },
}

impl StopImpact {
    /// Whether the node is safe to stop.
    #[must_use]
    pub fn is_none(&self) -> bool {
        *self == Self::default()
    }
}

/// For each node, the impact of stopping only that node. Stopping a node that is already down has no impact.
#[must_use]
pub fn stop_impact(state: &ClusterState) -> BTreeMap<i32, StopImpact> {
    let mut all: BTreeMap<i32, StopImpact> = BTreeMap::new();
    for &node in state.nodes.keys() {
        all.entry(node).or_default().controllers = controllers(state, node);
    }
    for part in &state.partitions {
        for node in part.isr.iter().filter(|node| !state.is_down(**node)) {
            if let Some(impact) = all.get_mut(node) {
                add(impact, part, *node, state);
            }
        }
    }
    all
}

fn add(impact: &mut StopImpact, part: &Partition, node: i32, state: &ClusterState) {
    let left = part.isr.iter().filter(|other| **other != node && state.is_up(**other)).count();
    let is_last_in_sync = left == 0;
    if is_last_in_sync && part.replicas.len() == 1 {
        impact.only_replica.push(part.name.clone());
    } else if is_last_in_sync {
        impact.leaderless.push(part.name.clone());
    } else if left < part.min_isr {
        impact.below_min_isr.push(part.name.clone());
    }
}

fn controllers(state: &ClusterState, node: i32) -> Option<QuorumLoss> {
    let voters = match &state.quorum {
        Quorum::Absent => return None,
        Quorum::Unknown(_) | Quorum::Leaderless { .. } => return Some(QuorumLoss::Leaderless),
        Quorum::Active { voters, .. } => voters,
    };
    // Do not count a voter whose broker is unresponsive: the process that runs both may be dead.
    let is_running =
        |id: i32| state.is_up(id) || state.nodes.get(&id).is_some_and(|node| node.broker.is_none());
    let in_sync = voters.iter().filter(|(id, voter)| **voter == Voter::InSync && is_running(**id));
    let left = in_sync.filter(|(id, _)| **id != node).count();
    let all = voters.len();
    let loses_majority = voters.contains_key(&node) && left <= all / 2;
    loses_majority.then_some(QuorumLoss::Minority { left, all })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Broker, Node};

    /// Builds the state of combined nodes 1 to 3. Each partition is (topic, replicas, ISR, min ISR).
    fn state(partitions: &[(&str, &[i32], &[i32], usize)]) -> ClusterState {
        let node = |id| (id, Node::broker(Broker::Up));
        let partition =
            |(name, replicas, isr, min_isr): &(&str, &[i32], &[i32], usize)| Partition {
                name: PartitionName::new(*name, 0),
                leader: isr[0],
                replicas: replicas.to_vec(),
                isr: isr.to_vec(),
                min_isr: *min_isr,
                missing: Vec::new(),
            };
        ClusterState {
            nodes: (1..=3).map(node).collect(),
            quorum: Quorum::Active {
                leader: 1,
                voters: (1..=3).map(|id| (id, Voter::InSync)).collect(),
            },
            topics: partitions.len(),
            partitions: partitions.iter().map(partition).collect(),
            stale: None,
        }
    }

    #[test]
    fn the_impact_lists_what_stopping_a_node_would_lose() {
        let state = state(&[
            ("fine", &[1, 2, 3], &[1, 2, 3], 2),
            ("alone", &[1], &[1], 1),
            ("last", &[1, 2], &[2], 1),
            ("few", &[2, 3], &[2, 3], 2),
        ]);
        let names = |all: &[PartitionName]| all.iter().map(|p| p.topic.clone()).collect::<Vec<_>>();
        let found = stop_impact(&state);
        let of = |node: i32| {
            let StopImpact { only_replica, leaderless, below_min_isr, controllers } = &found[&node];
            assert_eq!(*controllers, None);
            [only_replica, leaderless, below_min_isr].map(|all| names(all).join(","))
        };
        assert_eq!(of(1), ["alone", "", ""]);
        assert_eq!(of(2), ["", "last", "few"]);
        assert_eq!(of(3), ["", "", "few"]);
    }

    #[test]
    fn unresponsive_brokers_and_lagging_voters_do_not_count() {
        let mut state = state(&[("t", &[1, 2, 3], &[1, 2, 3], 2)]);
        assert!(stop_impact(&state).values().all(StopImpact::is_none));
        let silent = Node::broker(Broker::Unresponsive("gone".into()));
        state.nodes.insert(3, silent);
        let minority = Some(QuorumLoss::Minority { left: 1, all: 3 });
        let found = stop_impact(&state);
        assert_eq!((found[&1].controllers, found[&1].below_min_isr.len()), (minority, 1));
        assert!(found[&3].is_none(), "the others do without it");
        let node = Node::broker(Broker::Up);
        state.nodes.insert(3, node);
        let late = [(1, Voter::InSync), (2, Voter::InSync), (3, Voter::Lagging(9))];
        state.quorum = Quorum::Active { leader: 1, voters: late.into() };
        let found = stop_impact(&state);
        assert_eq!((found[&1].controllers, found[&1].below_min_isr.len()), (minority, 0));
        state.quorum = Quorum::Leaderless { why: "lost".into(), reachable: BTreeMap::new() };
        assert_eq!(stop_impact(&state)[&3].controllers, Some(QuorumLoss::Leaderless));
    }
}
