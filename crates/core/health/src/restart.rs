//! Tells whether a node would return after a restart, from the issue that it reports about its own keys.
//!
//! Apache Kafka and earlier releases report no such issue, and so count as able to return.

use crate::{ClusterState, Quorum, Voter, cause};

/// The subject of the `certificate` issue of a node that could not start or rejoin. Nodes and CLIs of
/// different releases exchange it.
pub const RESTART_SUBJECT: &str = "next start";

/// Why a node would not return after a restart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Obstacle<'a> {
    /// The node's message, with the remedy.
    pub message: &'a str,
    /// Whether the node still does work that a stop would end. Otherwise it is safe to stop.
    pub is_serving: bool,
}

/// The obstacle to a restart that `node` reports.
#[must_use]
pub fn obstacle(state: &ClusterState, node: i32) -> Option<Obstacle<'_>> {
    let mut issues = state.nodes.get(&node)?.report.known()?.issues.iter();
    let issue =
        issues.find(|it| it.cause == cause::CERTIFICATE.name && it.subject == RESTART_SUBJECT)?;
    Some(Obstacle { message: &issue.message, is_serving: is_serving(state, node) })
}

/// A broker serves unless it is fenced or outside all its ISRs, and a dedicated controller while it is in sync.
fn is_serving(state: &ClusterState, node: i32) -> bool {
    if state.broker(node).is_none() {
        return matches!(&state.quorum, Quorum::Active { voters, .. }
            if voters.get(&node) == Some(&Voter::InSync));
    }
    let mut own = state.partitions.iter().filter(|part| part.replicas.contains(&node)).peekable();
    let has_no_replicas = own.peek().is_none();
    !state.is_down(node) && (has_no_replicas || own.any(|part| part.isr.contains(&node)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Broker, Issue, Node, NodeReport, Observed, Partition};

    fn state(broker: Option<Broker>, voter: Voter, isr: &[i32], subject: &str) -> ClusterState {
        let issue =
            Issue { cause: "certificate".into(), subject: subject.into(), ..Issue::default() };
        let report = Observed::Known(NodeReport { directories: Vec::new(), issues: vec![issue] });
        let partition =
            Partition { replicas: vec![1, 2], isr: isr.to_vec(), ..Partition::default() };
        ClusterState {
            nodes: [(1, Node { broker, report }), (2, Node::broker(Broker::Up))].into(),
            quorum: Quorum::Active { leader: 2, voters: [(1, voter), (2, Voter::InSync)].into() },
            partitions: vec![partition],
            ..ClusterState::default()
        }
    }

    #[test]
    fn only_a_node_that_still_works_is_serving() {
        for (broker, voter, isr, want) in [
            (Some(Broker::Up), Voter::InSync, &[1, 2][..], true),
            (Some(Broker::Unresponsive("expired".into())), Voter::InSync, &[1, 2], true),
            (Some(Broker::Up), Voter::InSync, &[2], false),
            (Some(Broker::Down), Voter::Down(None), &[2], false),
            (None, Voter::InSync, &[2], true),
            (None, Voter::Down(None), &[2], false),
        ] {
            let state = state(broker, voter, isr, RESTART_SUBJECT);
            assert_eq!(obstacle(&state, 1).map(|it| it.is_serving), Some(want), "{state:?}");
        }
    }

    #[test]
    fn other_issues_and_nodes_without_a_report_have_no_obstacle() {
        let state = state(Some(Broker::Up), Voter::InSync, &[1, 2], "INTERNAL (expiry)");
        assert_eq!([1, 2, 3].map(|node| obstacle(&state, node)), [None; 3]);
    }
}
