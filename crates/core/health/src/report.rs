//! A node's local health issues, and the format in which it reports them.
//!
//! Nodes and CLIs of different releases exchange these types as JSON: a field may be added, but not renamed.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The tagged field that carries a [`WireReport`] in DescribeLogDirs and DescribeQuorum. Kafka ignores it.
pub const REPORT_TAG: u32 = ottla_protocol::private_tags::HEALTH_REPORT;

/// A node's log directories and node-local issues.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeReport {
    /// The log directories.
    pub directories: Vec<LogDir>,
    /// The issues that the node raised. Apache Kafka reports none.
    pub issues: Vec<Issue>,
}

/// A log directory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LogDir {
    /// The path on its node.
    pub path: String,
    /// Whether the directory is offline.
    pub is_failed: bool,
    /// The disk space; `None` if the node has not measured it.
    pub space: Option<Space>,
}

/// The size of a file system.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Space {
    /// The available bytes.
    pub free_bytes: u64,
    /// The total bytes.
    pub total_bytes: u64,
}

/// A health issue that a node raised about itself or its clients.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Issue {
    /// The name of the cause.
    pub cause: String,
    /// The affected directory, topic, client or other resource; empty if it is not known.
    pub subject: String,
    /// Whether the issue makes client requests fail.
    pub is_critical: bool,
    /// The symptom, its cause and the remedy.
    pub message: String,
    /// The start of the issue, in milliseconds since the Unix epoch; `None` if it is not known.
    pub since_ms: Option<i64>,
    /// The number of times that clients were affected.
    pub count: u64,
}

/// The content of the tagged field [`REPORT_TAG`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WireReport {
    /// The sender.
    pub node: i32,
    /// The sender's own report.
    pub report: NodeReport,
    /// The sender's default `min.insync.replicas`, which a dedicated controller's configuration may lack.
    pub min_isr: usize,
    /// Whether each voter responds to the sender.
    pub reachable: BTreeMap<i32, bool>,
    /// The reports of nodes that the receiver may be unable to query: controllers and fenced brokers.
    pub relayed: BTreeMap<i32, NodeReport>,
}

impl NodeReport {
    /// The paths of the offline log directories.
    #[must_use]
    pub(crate) fn failed_directories(&self) -> Vec<String> {
        self.directories.iter().filter(|dir| dir.is_failed).map(|dir| dir.path.clone()).collect()
    }
}

impl WireReport {
    /// Serializes the report.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }

    /// Parses a report; `None` if it is malformed.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_has_its_released_bytes() {
        let space = Some(Space { free_bytes: 2, total_bytes: 3 });
        let directory = LogDir { path: "/a".to_owned(), is_failed: true, space };
        let issue = Issue {
            cause: "b".to_owned(),
            subject: "c".to_owned(),
            is_critical: true,
            message: "d".to_owned(),
            since_ms: Some(4),
            count: 5,
        };
        let report = WireReport {
            node: 1,
            report: NodeReport { directories: vec![directory], issues: vec![issue] },
            min_isr: 6,
            reachable: [(7, true)].into(),
            relayed: [(8, NodeReport::default())].into(),
        };
        assert_eq!((REPORT_TAG, report.encode()), ottla_testkit::released_field("WireReport"));
        assert_eq!(WireReport::decode(&report.encode()), Some(report));
    }
}
