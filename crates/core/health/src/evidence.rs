//! Decides why each out-of-sync replica is not in the ISR, from what the brokers say about their logs.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Broker, ClusterState, MissingReplica, NodeReport, Partition, PartitionName, Reason};

/// Details about the out-of-sync replicas.
#[derive(Debug, Default)]
pub struct Evidence {
    /// For each broker that responded, its out-of-sync partitions that exist in its log directories.
    pub present: BTreeMap<i32, BTreeSet<PartitionName>>,
    /// Log end offsets by broker and partition, for out-of-sync replicas and their leaders.
    pub ends: BTreeMap<i32, BTreeMap<PartitionName, i64>>,
    /// The brokers that reassignments are adding.
    pub adding: BTreeMap<PartitionName, Vec<i32>>,
    /// The throttle on what leaders send.
    pub leader_throttle: Throttle,
    /// The throttle on what followers fetch.
    pub follower_throttle: Throttle,
}

/// One side of the replication throttle.
#[derive(Debug, Default)]
pub struct Throttle {
    /// The value of each topic's throttled-replicas setting.
    pub replicas: BTreeMap<String, String>,
    /// Each broker's rate, in bytes per second.
    pub rates: BTreeMap<i32, i64>,
}

impl Throttle {
    /// The rate that applies to a partition's replica on `node`.
    fn rate(&self, name: &PartitionName, node: i32) -> Option<i64> {
        let list = self.replicas.get(&name.topic)?;
        let replica = format!("{}:{node}", name.partition);
        let is_listed = list.split(',').any(|one| one.trim() == "*" || one.trim() == replica);
        if is_listed { self.rates.get(&node).copied() } else { None }
    }
}

impl ClusterState {
    /// The brokers that hold a replica of the partition but are outside its ISR or down. An only replica that does
    /// not lead counts too, because it stays in the ISR when its log directory fails.
    pub fn out_of_sync(&self, part: &Partition) -> impl Iterator<Item = i32> {
        let is_offline = part.leader < 0 && part.replicas.len() == 1;
        let is_missing =
            move |node: &i32| is_offline || !part.isr.contains(node) || self.is_down(*node);
        part.replicas.iter().copied().filter(is_missing)
    }

    /// Fills in the missing replicas of every partition.
    pub fn explain_replicas(&mut self, evidence: &Evidence) {
        let mut parts = std::mem::take(&mut self.partitions);
        for part in &mut parts {
            part.missing =
                self.out_of_sync(part).map(|node| self.explain(part, node, evidence)).collect();
        }
        self.partitions = parts;
    }

    fn explain(&self, part: &Partition, node: i32, evidence: &Evidence) -> MissingReplica {
        let end = |node: i32| evidence.ends.get(&node)?.get(&part.name).copied();
        let behind = end(part.leader)
            .zip(end(node))
            .map(|(leader, here)| leader.saturating_sub(here).max(0));
        let is_present = evidence.present.get(&node).is_some_and(|all| all.contains(&part.name));
        let why = match self.broker(node) {
            None | Some(Broker::Down) => Reason::NodeDown,
            Some(Broker::Unresponsive(_)) => Reason::NoResponse,
            Some(Broker::Up) if !is_present => {
                let report = self.nodes.get(&node).and_then(|node| node.report.known());
                let failed = report.map(NodeReport::failed_directories).unwrap_or_default();
                if failed.is_empty() { Reason::NoReplica } else { Reason::Directory(failed) }
            }
            Some(Broker::Up) => {
                let sent = evidence.leader_throttle.rate(&part.name, part.leader);
                let rate =
                    sent.into_iter().chain(evidence.follower_throttle.rate(&part.name, node));
                match rate.min() {
                    Some(rate) if behind != Some(0) => Reason::Throttled(rate),
                    _ => Reason::Lag,
                }
            }
        };
        let is_moving = evidence.adding.get(&part.name).is_some_and(|all| all.contains(&node));
        MissingReplica { node, why, is_moving, behind }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{LogDir, Node, Observed};

    #[test]
    fn an_only_replica_that_does_not_lead_is_out_of_sync() {
        let nodes = [(1, Node::broker(Broker::Up))].into();
        let state = ClusterState { nodes, ..ClusterState::default() };
        for (leader, expected) in [(1, 0), (-1, 1)] {
            let part =
                Partition { leader, replicas: vec![1], isr: vec![1], ..Partition::default() };
            assert_eq!(state.out_of_sync(&part).count(), expected);
        }
    }

    #[test]
    fn each_replica_is_missing_for_a_reason() {
        let name = PartitionName::new("t", 4);
        let up = || Node::broker(Broker::Up);
        let failed = || {
            let directories = vec![LogDir { path: "/d".into(), is_failed: true, space: None }];
            Node { report: Observed::Known(NodeReport { directories, issues: Vec::new() }), ..up() }
        };
        let silent = Node::broker(Broker::Unresponsive("refused".into()));
        let nodes = [up(), Node::broker(Broker::Down), silent, failed(), up(), failed(), up()];
        let part = Partition {
            name: name.clone(),
            leader: 1,
            replicas: (1..=7).collect(),
            isr: vec![1],
            ..Partition::default()
        };
        let mut state = ClusterState {
            nodes: (1..).zip(nodes).collect(),
            partitions: vec![part],
            ..ClusterState::default()
        };
        let here = || BTreeSet::from([name.clone()]);
        let end = |end: i64| BTreeMap::from([(name.clone(), end)]);
        state.explain_replicas(&Evidence {
            present: [(6, here()), (7, here())].into(),
            ends: [(1, end(100)), (6, end(90)), (7, end(40))].into(),
            adding: [(name.clone(), vec![5])].into(),
            leader_throttle: Throttle::default(),
            follower_throttle: Throttle {
                replicas: [("t".into(), "3:6,4:7".into())].into(),
                rates: [(6, 10), (7, 1000)].into(),
            },
        });
        let found = &state.partitions[0].missing;
        let whys: Vec<_> = found.iter().map(|one| one.why.clone()).collect();
        let want = [
            Reason::NodeDown,
            Reason::NoResponse,
            Reason::Directory(vec!["/d".into()]),
            Reason::NoReplica,
            Reason::Lag,
            Reason::Throttled(1000),
        ];
        assert_eq!(whys, want);
        let behind: Vec<_> = found.iter().map(|one| one.behind).collect();
        assert_eq!(behind, [None, None, None, None, Some(10), Some(60)]);
        let moving = found.iter().filter(|one| one.is_moving).map(|one| one.node);
        assert_eq!(moving.collect::<Vec<_>>(), [5]);
    }
}
