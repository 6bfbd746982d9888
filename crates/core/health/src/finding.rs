//! The result of an assessment.

use crate::cause::{self, Cause};
use crate::{Issue, PartitionName};

/// How serious a finding is, from least to most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// The cluster works, but a failure is likely later, or a single client is affected.
    Warning,
    /// A part of the cluster may have failed unnoticed.
    Unknown,
    /// The cluster works with less redundancy than configured.
    Degraded,
    /// Client requests fail.
    Critical,
}

impl Severity {
    /// The name in JSON output.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Warning => "warning",
            Self::Unknown => "unknown",
            Self::Degraded => "degraded",
            Self::Critical => "critical",
        }
    }
}

/// One problem of the cluster or of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// The stable name of the [cause].
    pub cause: String,
    /// How serious the problem is.
    pub severity: Severity,
    /// The affected nodes.
    pub nodes: Vec<i32>,
    /// The first 20 affected partitions.
    pub partitions: Vec<PartitionName>,
    /// The number of affected partitions.
    pub partition_count: usize,
    /// The description of the problem.
    pub message: String,
    /// The remedy, with the section of the manual.
    pub remedy: &'static str,
    /// The node-local issue behind the finding; `None` for a finding about the cluster.
    pub issue: Option<Issue>,
}

impl Finding {
    pub(crate) fn new(cause: Cause, nodes: Vec<i32>, message: String) -> Self {
        Self {
            cause: cause.name.to_owned(),
            severity: cause.severity,
            nodes,
            partitions: Vec::new(),
            partition_count: 0,
            message,
            remedy: cause.remedy,
            issue: None,
        }
    }

    pub(crate) fn of_issue(node: i32, issue: Issue) -> Self {
        let known = cause::find(&issue.cause);
        let severity = if issue.is_critical {
            Severity::Critical
        } else {
            known.map_or(Severity::Warning, |cause| cause.severity)
        };
        Self {
            cause: issue.cause.clone(),
            severity,
            nodes: vec![node],
            partitions: Vec::new(),
            partition_count: 0,
            message: issue.message.clone(),
            remedy: known.map_or(cause::OTHER_REMEDY, |cause| cause.remedy),
            issue: Some(issue),
        }
    }

    /// The node that a node-local finding belongs to.
    #[must_use]
    pub fn local_node(&self) -> Option<i32> {
        self.issue.as_ref().and(self.nodes.first().copied())
    }

    /// The message, preceded by the node of a node-local finding.
    #[must_use]
    pub fn summary(&self) -> String {
        match self.local_node() {
            Some(node) => format!("node {node}: {}", self.message),
            None => self.message.clone(),
        }
    }

    /// The message with advice. The message of a node-local finding already includes it.
    #[must_use]
    pub fn message_with_remedy(&self) -> String {
        match self.issue {
            Some(_) => self.message.clone(),
            None => format!("{}. {}", self.message, self.remedy),
        }
    }
}

/// All findings about a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Assessment {
    /// Root causes first, then their effects, then warnings.
    pub findings: Vec<Finding>,
}

impl Assessment {
    /// `healthy` without findings, and otherwise the name of the highest severity.
    #[must_use]
    pub fn status(&self) -> &'static str {
        self.findings.iter().map(|finding| finding.severity).max().map_or("healthy", Severity::name)
    }

    /// Whether the whole state is known, and has at most warnings.
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        self.findings.iter().all(|finding| finding.severity == Severity::Warning)
    }

    /// Whether a finding has this cause.
    #[must_use]
    pub fn has(&self, cause: Cause) -> bool {
        self.findings.iter().any(|finding| finding.cause == cause.name)
    }
}
