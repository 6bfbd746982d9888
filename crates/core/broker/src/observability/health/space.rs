//! The health issues about disk space. Their finding and their advice change separately while the issue lasts.

use std::fmt;

use ottla_protocol::ids::Now;
use ottla_replication::partition::Directory;

use super::{HealthIssues, NodeCause};

/// The advice until the next check of the disk usage has a specific one.
const GENERAL_ADVICE: &str = "Lower retention.ms, delete topics, or add disk space";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SpaceMessage {
    /// Whole sentences, each followed by a space.
    finding: String,
    advice: String,
}

impl SpaceMessage {
    fn new(finding: String) -> Self {
        Self { finding, advice: GENERAL_ADVICE.to_owned() }
    }
}

impl fmt::Display for SpaceMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}Retention deletes only whole segments. {}", self.finding, self.advice)
    }
}

impl HealthIssues {
    /// Records a write that failed for lack of disk space.
    pub(crate) fn on_disk_full(&self, directory: &Directory, reason: &str, now: Now) {
        let path = directory.path.display().to_string();
        let message = || {
            SpaceMessage::new(format!(
                "produce requests are rejected for {path}, but consumers can still fetch: {reason}. "
            ))
        };
        self.record(NodeCause::DiskFull, &path, now, || message().to_string());
        if let Some(issue) = self.current.lock().0.get_mut(&(NodeCause::DiskFull, path.clone())) {
            issue.space.get_or_insert_with(message);
        }
    }

    /// Raises the issue of a directory that is low on space, or replaces its finding.
    pub(crate) fn on_disk_low(&self, path: &str, finding: &str, now: Now) {
        let message = || SpaceMessage::new(finding.to_owned());
        self.raise(NodeCause::DiskLow, path, now, || message().to_string());
        if let Some(issue) = self.current.lock().0.get_mut(&(NodeCause::DiskLow, path.to_owned())) {
            let space = issue.space.get_or_insert_with(message);
            finding.clone_into(&mut space.finding);
            issue.message = space.to_string();
        }
    }

    /// Replaces the advice in the issues about a directory's space. `advice` runs only if there is one, without a lock.
    pub(crate) fn update_space_advice(&self, path: &str, advice: impl FnOnce() -> String) {
        let causes = [NodeCause::DiskFull, NodeCause::DiskLow];
        if causes.iter().all(|cause| self.message(*cause, path).is_none()) {
            return;
        }
        let advice = advice();
        let mut current = self.current.lock();
        for cause in causes {
            if let Some(issue) = current.0.get_mut(&(cause, path.to_owned()))
                && let Some(space) = &mut issue.space
            {
                space.advice.clone_from(&advice);
                issue.message = space.to_string();
            }
        }
    }
}
