//! The cluster's health issues: offline and under-replicated partitions, unreachable brokers, and the issues
//! that each broker reports.

use std::collections::{BTreeMap, BTreeSet};

use ottla_broker::Broker;
use ottla_metadata::{Image, PartitionImage};
use ottla_protocol::ids::BrokerId;

use crate::api::HealthIssue;
use crate::cluster::{ByNode, ReportError};
use crate::reports::node::NodeReport;

/// The way in which a partition is unhealthy.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Degraded {
    /// The partition has no unfenced leader. The set holds all its replicas.
    Offline(BTreeSet<BrokerId>),
    /// The replicas in the set are not in the ISR.
    UnderReplicated(BTreeSet<BrokerId>),
}

/// Returns `None` for a healthy partition. Replicas that a reassignment is adding do not count as missing.
pub(super) fn degradation(image: &Image, partition: &PartitionImage) -> Option<Degraded> {
    if partition.leader().is_none_or(|leader| !image.is_alive(leader)) {
        return Some(Degraded::Offline(partition.replicas.iter().copied().collect()));
    }
    let is_missing = |id: &BrokerId| !partition.isr.contains(id) && !partition.adding.contains(id);
    let missing: BTreeSet<_> = partition.replicas.iter().copied().filter(is_missing).collect();
    (!missing.is_empty()).then_some(Degraded::UnderReplicated(missing))
}

/// Lists the health issues, critical ones first. Ignores partitions whose topic `is_visible` rejects.
pub(super) fn find(
    broker: &Broker,
    nodes: &ByNode<NodeReport>,
    is_visible: impl Fn(&str) -> bool,
) -> Vec<HealthIssue> {
    let image = broker.image();
    let mut issues = Vec::new();
    let mut degraded: BTreeMap<Degraded, (usize, String)> = BTreeMap::new();
    for topic in image.topics().filter(|topic| is_visible(&topic.name)) {
        for (index, partition) in topic.partitions() {
            if let Some(degradation) = degradation(&image, partition) {
                let first = || (0, format!("{}-{index}", topic.name));
                degraded.entry(degradation).or_insert_with(first).0 += 1;
            }
        }
    }
    let issue = |critical, message| HealthIssue { critical, message, node: None, since: None };
    for (degradation, (count, example)) in degraded {
        let subject = match count {
            1 => format!("partition {example} is"),
            _ => format!("{count} partitions, including {example}, are"),
        };
        let (critical, state, nodes) = match degradation {
            Degraded::Offline(nodes) => (true, "offline", nodes),
            Degraded::UnderReplicated(nodes) => (false, "under-replicated", nodes),
        };
        let reason = describe_replicas(&nodes, |id| image.is_alive(id));
        issues.push(issue(critical, format!("{subject} {state}: {reason}")));
    }
    for (id, report) in nodes {
        match report {
            Ok(node) => issues.extend(node.health_issues.iter().map(|issue| HealthIssue {
                critical: issue.critical,
                message: issue.message.clone(),
                node: Some(*id),
                since: Some(issue.since),
            })),
            Err(ReportError::Fenced) => issues
                .push(issue(false, format!("node {id} is down or cannot reach the controllers"))),
            Err(ReportError::Failed(error)) => {
                issues.push(issue(false, format!("node {id} is not responding: {error}")));
            }
            Err(ReportError::Unsupported) => {}
        }
    }
    issues.sort_by_key(|issue| !issue.critical);
    issues
}

/// Says which of `nodes` are down and which are still catching up.
pub(super) fn describe_replicas(
    nodes: &BTreeSet<BrokerId>,
    is_alive: impl Fn(BrokerId) -> bool,
) -> String {
    let (up, down): (Vec<_>, Vec<_>) = nodes.iter().copied().partition(|id| is_alive(*id));
    let clause = |ids: Vec<BrokerId>, singular: &str, plural: &str| {
        let ids: Vec<_> = ids.iter().map(|id| id.0.to_string()).collect();
        match &ids[..] {
            [] => None,
            [id] => Some(format!("node {id} {singular}")),
            ids => Some(format!("nodes {} {plural}", ids.join(", "))),
        }
    };
    let down = clause(down, "is down", "are down");
    let up = clause(up, "has not caught up yet", "have not caught up yet");
    down.into_iter().chain(up).collect::<Vec<_>>().join(", and ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_names_the_nodes() {
        let reason = |nodes: &[i32]| {
            describe_replicas(&nodes.iter().copied().map(BrokerId).collect(), |id| id.0 >= 3)
        };
        assert_eq!(reason(&[1]), "node 1 is down");
        assert_eq!(reason(&[1, 2]), "nodes 1, 2 are down");
        assert_eq!(reason(&[2, 3]), "node 2 is down, and node 3 has not caught up yet");
    }
}
