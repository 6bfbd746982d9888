//! Exponential backoff between failed requests to an identity provider.

use std::time::Duration;

use ottla_protocol::backoff::ExponentialBackoff;

/// An exponential backoff: the pause doubles after each failure, up to a maximum.
#[derive(Debug, Clone, Copy)]
pub struct Backoff {
    delays: ExponentialBackoff,
}

impl Backoff {
    /// Reads the settings `{prefix}.ms` and `{prefix}.max.ms`, with Kafka's defaults of 100 ms and 10 s.
    pub fn read(prefix: &str, number: impl Fn(&str) -> Option<i64>) -> Self {
        // The lower bound keeps a setting of 0 from becoming a busy loop.
        let read = |suffix: &str, default: i64| {
            number(&format!("{prefix}.{suffix}")).unwrap_or(default).clamp(10, i32::MAX.into())
        };
        Self { delays: ExponentialBackoff::from_millis(read("ms", 100), read("max.ms", 10_000)) }
    }

    /// The pause after this many consecutive failures.
    #[must_use]
    pub fn after(&self, failures: u32) -> Duration {
        self.delays.delay(failures.saturating_sub(1))
    }

    /// The longest pause.
    #[must_use]
    pub fn max(&self) -> Duration {
        self.delays.max()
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
