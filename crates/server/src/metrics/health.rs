//! The findings of the health model, by cause.

use std::collections::BTreeMap;

use ottla_health::cause;

use crate::metrics::Page;
use crate::status::NodeStatus;

pub(super) fn render(page: &mut Page, status: &NodeStatus) {
    let findings = status.health.findings(&status.broker);
    let mut counts: BTreeMap<&str, usize> =
        cause::ALL.iter().map(|cause| (cause.name, 0)).collect();
    for finding in &findings {
        *counts.entry(&finding.cause).or_default() += finding.partition_count.max(1);
    }
    let help = "Health issues of the cluster and of this node, by cause: the number of affected \
                partitions, nodes or directories.";
    page.gauge_by("ottla_health_issues", help, "cause", counts);
}
