//! Exponential backoff between failed requests to an identity provider.

use std::time::Duration;

/// An exponential backoff: the pause doubles after each failure, up to a maximum.
#[derive(Debug, Clone, Copy)]
pub struct Backoff {
    first: Duration,
    max: Duration,
}

impl Backoff {
    /// Reads the settings `{prefix}.ms` and `{prefix}.max.ms`, with Kafka's defaults of 100 ms and 10 s.
    pub fn read(prefix: &str, number: impl Fn(&str) -> Option<i64>) -> Self {
        // The lower bound keeps a setting of 0 from becoming a busy loop.
        let read = |suffix: &str, default: i64| {
            let millis = number(&format!("{prefix}.{suffix}")).unwrap_or(default);
            Duration::from_millis(millis.clamp(10, i32::MAX.into()).unsigned_abs())
        };
        Self { first: read("ms", 100), max: read("max.ms", 10_000) }
    }

    /// The pause after this many consecutive failures.
    #[must_use]
    pub fn after(&self, failures: u32) -> Duration {
        self.first.saturating_mul(1 << failures.saturating_sub(1).min(30)).min(self.max)
    }

    /// The longest pause.
    #[must_use]
    pub fn max(&self) -> Duration {
        self.max
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_maximum() {
        let backoff = Backoff::read("retry", |key| (key == "retry.max.ms").then_some(300));
        let pauses = [1, 2, 3, u32::MAX].map(|failures| backoff.after(failures).as_millis());
        assert_eq!(pauses, [100, 200, 300, 300]);
    }
}
