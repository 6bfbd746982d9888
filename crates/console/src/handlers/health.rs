//! What is wrong in the cluster, each with its reason.

use std::collections::{BTreeMap, BTreeSet};

use ottla_broker::Broker;
use ottla_metadata::{Image, PartitionImage};
use serde::Serialize;

use crate::cluster::{ByNode, ReportError};
use crate::reports::node::Node;

/// Something that somebody should know.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct HealthIssue {
    /// Clients are kept from working.
    #[serde(rename = "grave")]
    pub(super) critical: bool,
    #[serde(rename = "sentence")]
    pub(super) message: String,
    /// The node that tells it.
    pub(super) node: Option<i32>,
    /// Milliseconds since 1970.
    pub(super) since: Option<i64>,
}

/// What is the matter with a partition.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Degraded {
    /// Nobody leads it; the nodes that could.
    Offline(BTreeSet<i32>),
    /// These nodes lack its newest records.
    UnderReplicated(BTreeSet<i32>),
}

/// What is the matter with a partition, if anything is. What a reassignment adds does not lack yet.
pub(super) fn degradation(image: &Image, partition: &PartitionImage) -> Option<Degraded> {
    if partition.leader().is_none_or(|leader| !image.is_alive(leader)) {
        return Some(Degraded::Offline(partition.replicas.iter().map(|id| id.0).collect()));
    }
    let degraded = |id: &&ottla_protocol::ids::BrokerId| {
        !partition.isr.contains(id) && !partition.adding.contains(id)
    };
    let missing: BTreeSet<i32> =
        partition.replicas.iter().filter(degraded).map(|id| id.0).collect();
    (!missing.is_empty()).then_some(Degraded::UnderReplicated(missing))
}

/// All marks, the grave ones first. Partitions count only if their topic `is_visible`.
pub(super) fn find(
    broker: &Broker,
    nodes: &ByNode<Node>,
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
    let down = |id: i32| !image.is_alive(ottla_protocol::ids::BrokerId(id));
    for (degradation, (count, example)) in degraded {
        let what = match count {
            1 => format!("partition {example}"),
            _ => format!("{count} partitions, including {example},"),
        };
        let verb = if count == 1 { "is" } else { "are" };
        let (critical, message) = match &degradation {
            Degraded::Offline(nodes) => {
                (true, format!("{what} {verb} offline: {}", describe_replicas(nodes, down)))
            }
            Degraded::UnderReplicated(nodes) => (
                false,
                format!("{what} {verb} under-replicated: {}", describe_replicas(nodes, down)),
            ),
        };
        issues.push(HealthIssue { critical, message, node: None, since: None });
    }
    for (id, reports) in nodes {
        match reports {
            Ok(node) => issues.extend(node.health_issues.iter().map(|issue| HealthIssue {
                critical: issue.critical,
                message: issue.message.clone(),
                node: Some(*id),
                since: Some(issue.since),
            })),
            Err(ReportError::Fenced) => issues.push(HealthIssue {
                critical: false,
                message: format!("node {id} is down or cannot reach the controllers"),
                node: None,
                since: None,
            }),
            Err(ReportError::Failed(error)) => issues.push(HealthIssue {
                critical: false,
                message: format!("node {id} is not responding: {error}"),
                node: None,
                since: None,
            }),
            Err(ReportError::Unsupported) => {}
        }
    }
    issues.sort_by_key(|issue| !issue.critical);
    issues
}

/// Why these nodes do not have what they should.
pub(super) fn describe_replicas(nodes: &BTreeSet<i32>, is_down: impl Fn(i32) -> bool) -> String {
    let (down, up): (Vec<i32>, Vec<i32>) = nodes.iter().copied().partition(|id| is_down(*id));
    let list = |ids: &[i32]| {
        let ids: Vec<_> = ids.iter().map(ToString::to_string).collect();
        format!("{} {}", if ids.len() == 1 { "node" } else { "nodes" }, ids.join(", "))
    };
    let verb = |ids: &[i32], one: &'static str, more: &'static str| {
        if ids.len() == 1 { one } else { more }
    };
    let mut parts = Vec::new();
    if !down.is_empty() {
        parts.push(format!("{} {} down", list(&down), verb(&down, "is", "are")));
    }
    if !up.is_empty() {
        parts.push(format!("{} {} not caught up yet", list(&up), verb(&up, "has", "have")));
    }
    parts.join(", and ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_names_the_nodes() {
        let describe_replicas =
            |nodes: &[i32]| describe_replicas(&nodes.iter().copied().collect(), |id| id < 3);
        assert_eq!(describe_replicas(&[1]), "node 1 is down");
        assert_eq!(describe_replicas(&[1, 2]), "nodes 1, 2 are down");
        assert_eq!(describe_replicas(&[2, 3]), "node 2 is down, and node 3 has not caught up yet");
    }
}
