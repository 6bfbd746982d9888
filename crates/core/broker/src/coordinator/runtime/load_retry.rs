//! The backoff between the attempts to load a shard.

use ottla_protocol::backoff::ExponentialBackoff;
use ottla_protocol::ids::Monotonic;

const BACKOFF: ExponentialBackoff = ExponentialBackoff::from_millis(1000, 30_000);

/// The failed loads of a shard that is not active yet.
#[derive(Default)]
pub(super) struct LoadRetry {
    failures: u32,
    /// `None` while no attempt waits for its backoff.
    retry_at: Option<Monotonic>,
}

impl LoadRetry {
    pub(super) const fn has_failed(&self) -> bool {
        self.failures > 0
    }

    /// Records a failure, and returns the time of the next attempt.
    pub(super) fn on_failure(&mut self, now: Monotonic) -> Monotonic {
        let backoff = BACKOFF.delay(self.failures);
        self.failures = self.failures.saturating_add(1);
        *self.retry_at.insert(now.plus(backoff))
    }

    /// Whether the caller must start the next attempt.
    pub(super) fn take_due(&mut self, now: Monotonic) -> bool {
        self.retry_at.take_if(|at| *at <= now).is_some()
    }

    pub(super) fn deadline(&self) -> Monotonic {
        self.retry_at.unwrap_or(Monotonic::NEVER)
    }
}
