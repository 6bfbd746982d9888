//! Reports cordoned brokers and log directories as warnings.

use ottla_health::{Assessment, Finding, Severity, assess};

use super::joining;
use super::snapshot::Snapshot;

/// A broker's log directories that accept no new replicas.
pub(crate) struct Cordon {
    pub(crate) directories: Vec<String>,
    /// Whether the broker has no other directory.
    pub(crate) is_complete: bool,
}

impl Snapshot {
    /// The findings of the health model, the joining controllers and the cordons.
    pub(crate) fn assess(&self) -> Assessment {
        let mut findings = assess(&self.state).findings;
        findings.extend(self.joining.iter().copied().map(joining::finding));
        findings.extend(self.cordons.iter().map(|(node, cordon)| cordon.finding(*node)));
        Assessment { findings }
    }
}

impl Cordon {
    fn finding(&self, node: i32) -> Finding {
        Finding {
            cause: "broker-cordoned".to_owned(),
            severity: Severity::Warning,
            nodes: vec![node],
            partitions: Vec::new(),
            partition_count: 0,
            message: if self.is_complete {
                format!("broker {node} is cordoned and receives no new replicas")
            } else {
                format!(
                    "broker {node} has cordoned log directories: {}",
                    self.directories.join(", ")
                )
            },
            remedy: "Finish the maintenance, or run `ottla cluster uncordon ID`; see \
                     docs/OPERATIONS.md#decommission-a-broker",
            issue: None,
        }
    }
}
