//! Relates findings to each other, so that a report can lead with the causes.

use crate::cause::{self, Cause};
use crate::{Assessment, Finding, Severity};

/// The causes that a client's request or configuration brings about, on a node that works.
const CLIENT_CAUSES: [&str; 8] = [
    "denied",
    "group-protocol",
    "log-in",
    "old-client",
    "other-protocol",
    "quota",
    "request-size",
    "wrong-listener",
];
/// The failures that take a node's replicas out of sync.
const NODE_FAILURES: [Cause; 4] =
    [cause::BROKER_DOWN, cause::NODE_UNRESPONSIVE, cause::DIRECTORY_OFFLINE, cause::DISK_FULL];

impl Finding {
    /// Whether the finding is a client's mistake or quota, and no problem of the cluster.
    #[must_use]
    pub fn is_about_client(&self) -> bool {
        self.severity == Severity::Warning
            && !self.subject().is_some_and(is_denial_of_node)
            && CLIENT_CAUSES.contains(&self.cause.as_str())
    }

    fn is(&self, causes: &[Cause]) -> bool {
        causes.iter().any(|cause| cause.name == self.cause)
    }

    fn subject(&self) -> Option<&str> {
        self.issue.as_ref().map(|issue| issue.subject.as_str())
    }
}

impl Assessment {
    /// The index of the finding that explains this one. That finding has no explanation itself.
    #[must_use]
    pub fn explanation(&self, effect: &Finding) -> Option<usize> {
        let find = |explains: &dyn Fn(&Finding) -> bool| self.findings.iter().position(explains);
        let failure_of = |node: &i32| find(&|it| it.is(&NODE_FAILURES) && it.nodes == [*node]);
        if effect.is(&[cause::METADATA_STALE]) {
            find(&|it| it.is(&[cause::NO_ACTIVE_CONTROLLER]))
        } else if effect.is(&[cause::VOTER_DOWN, cause::VOTER_LAGGING]) {
            find(&|it| {
                it.is(&[cause::BROKER_DOWN, cause::NODE_UNRESPONSIVE]) && it.nodes == effect.nodes
            })
        } else if effect.is(&[cause::DISK_LOW]) {
            find(&|it| {
                it.is(&[cause::DISK_FULL])
                    && it.nodes == effect.nodes
                    && it.subject() == effect.subject()
            })
        } else if effect.is(&[
            cause::PARTITION_OFFLINE,
            cause::UNDER_MIN_ISR,
            cause::UNDER_REPLICATED,
        ]) {
            // A replica that lags on a working node has a cause of its own. So every node must have failed:
            // `None` sorts first, and otherwise the failure that is listed first is the explanation.
            effect.nodes.iter().map(failure_of).min().flatten()
        } else if effect.cause == "in-sync-replicas" {
            let below = find(&|it| it.is(&[cause::UNDER_MIN_ISR]))?;
            Some(self.explanation(self.findings.get(below)?).unwrap_or(below))
        } else {
            None
        }
    }

    /// The index of the finding that already says what the one at `index` says. Reports for people omit a repetition.
    #[must_use]
    pub fn repetition_of(&self, index: usize) -> Option<usize> {
        let finding = self.findings.get(index)?;
        if finding.is(&[cause::DISK_LOW]) {
            self.explanation(finding)
        } else if finding.cause == "in-sync-replicas" {
            let names_topic = |it: &Finding| {
                it.partitions.iter().any(|part| Some(&*part.topic) == finding.subject())
            };
            self.findings.iter().position(|it| it.is(&[cause::UNDER_MIN_ISR]) && names_topic(it))
        } else if finding.is_about_client() {
            // A client makes the same mistake on each node.
            let is_same = |it: &Finding| it.is_about_client() && it.message == finding.message;
            self.findings.iter().take(index).position(is_same)
        } else {
            None
        }
    }
}

/// Whether the subject of an issue shows that a node was denied: only nodes forward requests and need
/// ClusterAction. The reports of released nodes tell this only by the text of the subject.
fn is_denial_of_node(subject: &str) -> bool {
    subject.ends_with(" Envelope") || subject.contains(" CLUSTER_ACTION ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_effect_is_explained_only_by_a_failure_of_its_own_nodes() {
        let rows = [
            ("disk-full", &[1][..], None),
            ("broker-down", &[3], None),
            ("voter-down", &[3], Some(1)),
            ("voter-down", &[1], None),
            ("under-min-isr", &[1, 3], Some(0)),
            ("under-replicated", &[2, 3], None),
            ("partition-offline", &[], None),
            ("in-sync-replicas", &[2], Some(0)),
            ("disk-low", &[1], Some(0)),
            ("disk-low", &[2], None),
            ("metadata-stale", &[], None),
        ];
        let finding = |(name, nodes, _): (&str, &[i32], _)| Finding {
            cause: name.to_owned(),
            ..Finding::new(cause::DISK_LOW, nodes.to_vec(), String::new())
        };
        let all = Assessment { findings: rows.map(finding).to_vec() };
        for (finding, (.., want)) in all.findings.iter().zip(rows) {
            assert_eq!(all.explanation(finding), want, "{finding:?}");
        }
    }

    #[test]
    fn a_denial_of_a_node_is_not_about_a_client() {
        for (subject, is_about_client) in [
            ("User:alice READ TOPIC orders", true),
            ("User:node Envelope", false),
            ("User:node CLUSTER_ACTION CLUSTER kafka-cluster", false),
        ] {
            let issue =
                crate::Issue { cause: "denied".into(), subject: subject.into(), ..<_>::default() };
            assert_eq!(Finding::of_issue(1, issue).is_about_client(), is_about_client, "{subject}");
        }
    }

    #[test]
    fn a_repetition_says_nothing_new() {
        let rows = [
            ("disk-full", 1, "", None),
            ("under-min-isr", 1, "", None),
            ("disk-low", 1, "", Some(0)),
            ("disk-low", 2, "", None),
            ("in-sync-replicas", 2, "orders", Some(1)),
            ("denied", 1, "alice", None),
            ("denied", 2, "bob", None),
            ("denied", 2, "alice", Some(5)),
            ("in-sync-replicas", 2, "clicks", None),
        ];
        let finding = |(name, node, subject, _): (&str, i32, &str, _)| Finding {
            cause: name.to_owned(),
            partitions: vec![crate::PartitionName::new("orders", 0)],
            issue: Some(crate::Issue { subject: subject.to_owned(), ..<_>::default() }),
            ..Finding::new(cause::DISK_LOW, vec![node], subject.to_owned())
        };
        let all = Assessment { findings: rows.map(finding).to_vec() };
        assert_eq!(std::array::from_fn(|at| all.repetition_of(at)), rows.map(|row| row.3));
    }
}
