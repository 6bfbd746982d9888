//! Reports clients that a quota throttles heavily.

use ottla_protocol::ids::Now;

use super::Quotas;
use crate::observability::health::{HealthIssues, NodeCause, quoted};

/// A client is reported if its average throttle time is at least this long.
const THROTTLE_THRESHOLD_MS: f64 = 1000.0;

impl Quotas {
    /// Raises a health issue for each heavily throttled quota entity.
    pub(crate) fn report_throttled(&self, health: &HealthIssues, now: Now) {
        for usage in self.usage(now.monotonic) {
            if usage.throttle_ms < THROTTLE_THRESHOLD_MS {
                continue;
            }
            let part = |name: &str, text: &Option<String>| {
                text.as_deref().map(|text| format!("{name} {}", quoted(text)))
            };
            let entity = [part("user", &usage.user), part("client", &usage.client)];
            let entity = entity.into_iter().flatten().collect::<Vec<_>>().join(", ");
            let quota = usage.quota.name();
            health.raise(NodeCause::Quota, &format!("{quota} {entity}"), now, || {
                format!(
                    "{entity} is throttled by its {quota} quota, {:.0} ms per request; if this is not \
                     intended, raise the quota with `ottla quota`",
                    usage.throttle_ms
                )
            });
        }
    }
}
