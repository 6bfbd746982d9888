//! The report of a node's health and resource usage.

use ottla_broker::Broker;
use serde::{Deserialize, Serialize};

use super::Host;
use crate::api::LogDir;
use crate::process::Process;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeReport {
    pub(crate) version: String,
    pub(crate) ready: bool,
    #[serde(rename = "troubles")]
    pub(crate) health_issues: Vec<HealthIssue>,
    pub(crate) directories: Vec<LogDir>,
    pub(crate) process: Process,
    /// The days until each listener's certificate expires.
    pub(crate) certificates: Vec<(String, i64)>,
    pub(crate) connections: usize,
    /// The number of requests since the process started.
    pub(crate) requests: u64,
}

/// A current health issue of the node.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct HealthIssue {
    pub(crate) cause: String,
    pub(crate) subject: String,
    #[serde(rename = "grave")]
    pub(crate) critical: bool,
    /// The start of the issue, in milliseconds since the Unix epoch.
    pub(crate) since: i64,
    pub(crate) count: u64,
    #[serde(rename = "sentence")]
    pub(crate) message: String,
}

pub(crate) fn collect(broker: &Broker, host: &dyn Host) -> NodeReport {
    let issues = broker.health_issues().into_iter().map(|issue| HealthIssue {
        cause: issue.cause.name().to_owned(),
        critical: issue.is_critical(),
        since: issue.since.0,
        count: issue.count,
        subject: issue.subject,
        message: issue.message,
    });
    let spaces = broker.disk_usage();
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
        version: ottla_health::version::full(),
        ready: host.is_ready(),
        health_issues: issues.collect(),
        directories: directories.collect(),
        process: host.process(),
        certificates: host.certificates(),
        connections: broker.clients.len(),
        requests: broker.metrics.request_counts().map(|(_, count)| count).sum(),
    }
}
