//! Logs the findings about the cluster when they begin and end. The broker logs its node-local issues itself.

use std::collections::BTreeMap;

use ottla_health::{Assessment, Finding, cause};
use ottla_protocol::ids::Now;

/// A finding is logged once it has lasted this long, which an election or a new partition does not.
const LOGGED_AFTER_MS: i64 = 5000;

/// The current findings by cause and subject.
#[derive(Debug, Default)]
pub(super) struct Journal(BTreeMap<(String, String), Entry>);

#[derive(Debug)]
struct Entry {
    since: Now,
    is_logged: bool,
}

impl Journal {
    /// Records the current findings. A node that is not ready logs only that it has no controller.
    pub(super) fn update(&mut self, assessment: &Assessment, is_ready: bool, now: Now) {
        let mut ended = std::mem::take(&mut self.0);
        for finding in assessment.findings.iter().filter(|finding| finding.issue.is_none()) {
            let key = key(finding);
            let mut entry = ended.remove(&key).unwrap_or(Entry { since: now, is_logged: false });
            let is_wanted = if is_ready {
                finding.cause != cause::REASSIGNMENT.name
            } else {
                finding.cause == cause::NO_ACTIVE_CONTROLLER.name
            };
            let is_due = now.monotonic >= entry.since.monotonic.plus_millis(LOGGED_AFTER_MS);
            if is_wanted && is_due && !entry.is_logged {
                tracing::warn!(
                    trouble = finding.cause.as_str(),
                    "{}",
                    finding.message_with_remedy()
                );
                entry.is_logged = true;
            }
            self.0.insert(key, entry);
        }
        for ((cause, subject), _) in ended.iter().filter(|(_, entry)| entry.is_logged) {
            tracing::info!(trouble = cause.as_str(), "health issue resolved: {subject}");
        }
    }

    /// When a finding began, in milliseconds since the Unix epoch.
    pub(super) fn since(&self, finding: &Finding) -> Option<i64> {
        Some(self.0.get(&key(finding))?.since.wall.0)
    }
}

fn key(finding: &Finding) -> (String, String) {
    (finding.cause.clone(), subject(finding))
}

/// The subject of a finding. It stays the same while the finding's counts change.
pub(crate) fn subject(finding: &Finding) -> String {
    if let Some(issue) = &finding.issue {
        return issue.subject.clone();
    }
    if finding.cause == cause::INTERNAL_TOPIC_REPLICAS.name
        && let Some(first) = finding.partitions.first()
    {
        return first.topic.clone();
    }
    let is_about_nodes =
        finding.partitions.is_empty() && finding.cause != cause::NO_ACTIVE_CONTROLLER.name;
    if is_about_nodes && let [node] = &finding.nodes[..] {
        return format!("node {node}");
    }
    "cluster".to_owned()
}
