//! Computes what stopping each node would do to partitions and to the controller quorum.

use std::collections::BTreeMap;

use super::snapshot::{Partition, Quorum, Snapshot};
use crate::client::TopicPartition;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct StopImpact {
    /// Partitions whose only replica is on this node.
    pub(super) only_replica: Vec<TopicPartition>,
    /// Partitions that have replicas elsewhere but would be left without a leader.
    pub(super) leaderless: Vec<TopicPartition>,
    /// Partitions that would keep a leader but fall below `min.insync.replicas`.
    pub(super) below_min_isr: Vec<TopicPartition>,
    pub(super) controllers: Option<QuorumLoss>,
}

/// Why the cluster would have no active controller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum QuorumLoss {
    /// The quorum already has no leader.
    Leaderless,
    /// The remaining voters would not form a majority.
    Minority { left: usize, all: usize },
}

impl StopImpact {
    pub(super) fn is_none(&self) -> bool {
        *self == Self::default()
    }
}

/// For each node, the impact of stopping only that node. Stopping a node that is already down has no impact.
pub(super) fn impact(snapshot: &Snapshot) -> BTreeMap<i32, StopImpact> {
    let mut all: BTreeMap<i32, StopImpact> = BTreeMap::new();
    for &node in snapshot.nodes.keys() {
        all.entry(node).or_default().controllers = controllers(snapshot, node);
    }
    for part in &snapshot.partitions {
        for node in part.isr.iter().filter(|node| !snapshot.is_down(**node)) {
            if let Some(impact) = all.get_mut(node) {
                add(impact, part, *node, snapshot);
            }
        }
    }
    all
}

fn add(impact: &mut StopImpact, part: &Partition, node: i32, snapshot: &Snapshot) {
    let left = part.isr.iter().filter(|other| **other != node && snapshot.is_up(**other)).count();
    let list = match left {
        0 if part.replicas.len() == 1 => &mut impact.only_replica,
        0 => &mut impact.leaderless,
        _ if left < part.min_isr => &mut impact.below_min_isr,
        _ => return,
    };
    list.push(part.name.clone());
}

fn controllers(snapshot: &Snapshot, node: i32) -> Option<QuorumLoss> {
    let voters = match &snapshot.quorum {
        Quorum::Unknown => return None,
        Quorum::Leaderless(_) => return Some(QuorumLoss::Leaderless),
        Quorum::Voters(voters) => voters,
    };
    // Do not count a voter whose broker is unresponsive: the process that runs both may be dead.
    let is_running = |id: i32| {
        snapshot.is_up(id) || snapshot.nodes.get(&id).is_some_and(|node| node.broker.is_none())
    };
    let follow = voters.iter().filter(|(id, fault)| fault.is_none() && is_running(**id));
    let (left, all) = (follow.filter(|(id, _)| **id != node).count(), voters.len());
    let loses_majority = voters.contains_key(&node) && left <= all / 2;
    loses_majority.then_some(QuorumLoss::Minority { left, all })
}

#[cfg(test)]
mod tests {
    use super::super::snapshot::{Broker, Node};
    use super::*;

    /// Builds a snapshot of combined nodes 1 to 3. Each partition is (topic, replicas, ISR, min ISR).
    fn snapshot(partitions: &[(&str, &[i32], &[i32], usize)]) -> Snapshot {
        let node = |id| (id, Node { broker: Some(Broker::Up(Vec::new())) });
        let partition =
            |(name, replicas, isr, min_isr): &(&str, &[i32], &[i32], usize)| Partition {
                name: TopicPartition::new(*name, 0),
                leader: isr[0],
                replicas: replicas.to_vec(),
                isr: isr.to_vec(),
                min_isr: *min_isr,
                missing: Vec::new(),
            };
        Snapshot {
            nodes: (1..=3).map(node).collect(),
            quorum: Quorum::Voters((1..=3).map(|id| (id, None)).collect()),
            topics: partitions.len(),
            partitions: partitions.iter().map(partition).collect(),
        }
    }

    #[test]
    fn the_impact_lists_what_stopping_a_node_would_lose() {
        let snapshot = snapshot(&[
            ("fine", &[1, 2, 3], &[1, 2, 3], 2),
            ("alone", &[1], &[1], 1),
            ("last", &[1, 2], &[2], 1),
            ("few", &[2, 3], &[2, 3], 2),
        ]);
        let names =
            |all: &[TopicPartition]| all.iter().map(|p| p.topic.clone()).collect::<Vec<_>>();
        let found = impact(&snapshot);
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
        let mut snapshot = snapshot(&[("t", &[1, 2, 3], &[1, 2, 3], 2)]);
        assert!(impact(&snapshot).values().all(StopImpact::is_none));
        let silent = Node { broker: Some(Broker::Unresponsive("gone".into())) };
        snapshot.nodes.insert(3, silent);
        let minority = Some(QuorumLoss::Minority { left: 1, all: 3 });
        let found = impact(&snapshot);
        assert_eq!((found[&1].controllers, found[&1].below_min_isr.len()), (minority, 1));
        assert!(found[&3].is_none(), "the others do without it");
        let node = Node { broker: Some(Broker::Up(Vec::new())) };
        snapshot.nodes.insert(3, node);
        let late = [(1, None), (2, None), (3, Some("late".into()))];
        snapshot.quorum = Quorum::Voters(late.into());
        let found = impact(&snapshot);
        assert_eq!((found[&1].controllers, found[&1].below_min_isr.len()), (minority, 0));
        snapshot.quorum = Quorum::Leaderless("lost".into());
        assert_eq!(impact(&snapshot)[&3].controllers, Some(QuorumLoss::Leaderless));
    }
}
