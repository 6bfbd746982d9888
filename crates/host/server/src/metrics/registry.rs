//! The built-in schema registry, if this node runs it.

use crate::metrics::{Page, declared};
use crate::status::NodeStatus;

pub(super) fn render(page: &mut Page, status: &NodeStatus) {
    let Some(stats) = status.registry.get().map(|registry| registry.statistics()) else { return };
    page.single(declared::REGISTRY_CURRENT, u8::from(stats.is_current));
    page.single(declared::REGISTRY_VERSIONS, stats.versions);
    page.single(declared::REGISTRY_STATE_BYTES, stats.bytes);
    page.single(declared::REGISTRY_STATE_LIMIT_BYTES, stats.bytes_max);
    page.single(declared::REGISTRY_SKIPPED_RECORDS, stats.skipped_records);
    let responses = ["2xx", "4xx", "5xx"].into_iter().zip(stats.responses);
    page.family(declared::REGISTRY_RESPONSES).samples(responses);
}
