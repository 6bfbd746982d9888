//! How a node is.

use ottla_broker::Broker;
use serde::{Deserialize, Serialize};

use super::Host;
use crate::api::LogDir;

/// How a node is.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeReport {
    pub(crate) version: String,
    pub(crate) ready: bool,
    #[serde(rename = "troubles")]
    pub(crate) health_issues: Vec<HealthIssue>,
    pub(crate) directories: Vec<LogDir>,
    pub(crate) process: Process,
    /// In how many days the certificate of each listener ends.
    pub(crate) certificates: Vec<(String, i64)>,
    pub(crate) connections: usize,
    /// Since the process began.
    pub(crate) requests: u64,
}

/// Something that does not work.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct HealthIssue {
    pub(crate) cause: String,
    #[serde(rename = "grave")]
    pub(crate) critical: bool,
    /// Milliseconds since 1970.
    pub(crate) since: i64,
    pub(crate) count: u64,
    #[serde(rename = "sentence")]
    pub(crate) message: String,
}

/// What a process uses.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Process {
    /// CPU time since its start, in seconds.
    pub cpu_seconds: f64,
    /// Resident memory.
    pub resident_bytes: u64,
    /// Address space.
    pub virtual_bytes: u64,
    /// Threads.
    pub threads: u64,
    /// Open descriptors.
    pub descriptors: u64,
    /// When it began, in milliseconds since 1970.
    pub started: i64,
}

/// Looks at this node.
pub(crate) fn collect(broker: &Broker, host: &dyn Host) -> NodeReport {
    let issues = broker.current_troubles().into_iter().map(|issue| HealthIssue {
        cause: issue.cause.name().to_owned(),
        critical: issue.is_grave(),
        since: issue.since.0,
        count: issue.count,
        message: issue.sentence,
    });
    let spaces = broker.spaces();
    let directories = broker.directories().iter().map(|directory| {
        let space = spaces.iter().find(|space| space.path == directory.path);
        LogDir {
            path: directory.path.display().to_string(),
            free: space.map_or(0, |space| space.available),
            size: space.map_or(0, |space| space.total),
            offline: directory.offline().map(|reason| reason.to_string()),
        }
    });
    NodeReport {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        ready: host.is_ready(),
        health_issues: issues.collect(),
        directories: directories.collect(),
        process: host.process(),
        certificates: host.certificates(),
        connections: broker.clients.len(),
        requests: broker.metrics.requests().map(|(_, count)| count).sum(),
    }
}
