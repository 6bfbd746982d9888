//! The built-in schema registry, if this node runs it.

use crate::metrics::Page;
use crate::status::NodeStatus;

pub(super) fn render(page: &mut Page, status: &NodeStatus) {
    let Some(stats) = status.registry.get().map(|registry| registry.statistics()) else { return };
    let help = "1 if the registry's last read of its topic reached the end.";
    page.gauge("ottla_schema_registry_current", help, u8::from(stats.is_current));
    let help = "Versions of all subjects, including the soft-deleted ones.";
    page.gauge("ottla_schema_registry_versions", help, stats.versions);
    page.gauge(
        "ottla_schema_registry_state_bytes",
        "Estimated memory of the schemas.",
        stats.bytes,
    );
    let help = "Size of the state at which registrations are rejected.";
    page.gauge("ottla_schema_registry_state_limit_bytes", help, stats.bytes_max);
    let help = "Records of the topic that are invalid or unsupported.";
    page.gauge("ottla_schema_registry_skipped_records", help, stats.skipped_records);
    let name = "ottla_schema_registry_responses_total";
    page.head(name, "counter", "Responses of the registry, by class of HTTP status.");
    for (class, count) in ["2xx", "4xx", "5xx"].into_iter().zip(stats.responses) {
        page.sample(name, &[("status", class)], count);
    }
}
