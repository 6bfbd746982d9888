//! Reports clients that a quota throttles heavily.

use ottla_protocol::ids::Now;

use super::Quotas;
use crate::observability::health::{Cause, HealthIssues, quoted};

/// A client whose requests pause for longer than this on average is slowed down hard.
const PAUSE_MS: f64 = 1000.0;

impl Quotas {
    /// Raises a health issue for each such client.
    pub(crate) fn report_throttled(&self, health: &HealthIssues, now: Now) {
        for usage in self.usage(now.monotonic) {
            if usage.throttle_ms < PAUSE_MS {
                continue;
            }
            let part = |name: &str, text: &Option<String>| {
                text.as_deref().map(|text| format!("{name} {}", quoted(text)))
            };
            let who = [part("user", &usage.user), part("client", &usage.client)];
            let who = who.into_iter().flatten().collect::<Vec<_>>().join(", ");
            let quota = usage.quota.name();
            health.raise(Cause::Quota, &format!("{quota} {who}"), now, || {
                format!(
                    "{who} is throttled by its {quota} quota, {:.0} ms per request; if this is not \
                     intended, raise the quota with `ottla quota`",
                    usage.throttle_ms
                )
            });
        }
    }
}
