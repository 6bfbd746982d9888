//! Measures the time in which the controller could not respond to heartbeats. That time does not count
//! against the sessions of brokers.

use std::time::Duration;

use ottla_protocol::ids::Monotonic;

/// How many times per session timeout the clock is sampled. A pause is undercounted by at most one interval.
const SAMPLES: u32 = 4;

#[derive(Debug, Default)]
pub(super) struct SessionClock {
    interval: Duration,
    sampled: Monotonic,
}

impl SessionClock {
    pub(super) fn new(session_timeout: Duration, now: Monotonic) -> Self {
        Self { interval: (session_timeout / SAMPLES).max(Duration::from_millis(1)), sampled: now }
    }

    /// The clock for fast failover, whose reviews sample it at least every half second.
    pub(super) fn for_fast_failover(now: Monotonic) -> Self {
        Self { interval: Duration::from_millis(500), sampled: now }
    }

    pub(super) fn next_sample(&self) -> Monotonic {
        self.sampled.plus(self.interval)
    }

    /// The time by which the next sample is late.
    pub(super) fn paused(&self, now: Monotonic) -> Duration {
        now.since(self.next_sample().min(now))
    }

    /// Returns how long the controller was unresponsive since the last call. That covers the time by which
    /// this call is late, and the time that a commit pending since `uncommitted_since` has taken beyond one
    /// interval: a broker sends no heartbeat while it waits for a response.
    pub(super) fn sample(
        &mut self,
        uncommitted_since: Option<Monotonic>,
        now: Monotonic,
    ) -> Duration {
        let stalled = uncommitted_since.map_or(Monotonic::NEVER, |since| since.plus(self.interval));
        let lost_from = stalled.clamp(self.sampled, self.next_sample());
        self.sampled = self.sampled.max(now);
        now.since(lost_from.min(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_and_slow_commits_are_counted_once() {
        let at = |seconds: i64| Monotonic(0).plus_millis(seconds * 1000);
        let mut clock = SessionClock::new(Duration::from_secs(8), at(0));
        for (now, uncommitted, lost) in [
            (2, None, 0),
            (12, None, 8),
            (13, Some(12), 0),
            (15, Some(12), 1),
            (25, Some(12), 10),
            (26, None, 0),
        ] {
            assert_eq!(clock.sample(uncommitted.map(at), at(now)).as_secs(), lost, "at {now}");
        }
    }
}
