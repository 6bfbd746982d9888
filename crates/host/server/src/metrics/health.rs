//! The findings of the health model, by cause.

use std::collections::BTreeMap;

use ottla_health::cause;

use crate::metrics::{Page, declared};
use crate::status::NodeStatus;

pub(super) fn render(page: &mut Page, status: &NodeStatus) {
    let findings = status.health.findings(&status.broker);
    let mut counts: BTreeMap<&str, usize> =
        cause::ALL.iter().map(|cause| (cause.name, 0)).collect();
    for finding in &findings {
        *counts.entry(&finding.cause).or_default() += finding.partition_count.max(1);
    }
    page.family(declared::HEALTH_ISSUES).samples(counts);
}
