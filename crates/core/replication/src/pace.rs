//! Adaptive batching of follower fetch responses. Each append completes the follower's parked fetch, and for
//! small records that round trip costs both brokers more than the record. A short delay puts several appends
//! in one response. The delay is turned off if throughput drops, as when producers wait for each ack.

use std::time::Duration;

use ottla_protocol::ids::Monotonic;

/// The minimum delay of a response; the runtime's timers add up to a millisecond.
const PAUSE: Duration = Duration::from_micros(500);

/// The length of a measurement window.
const WINDOW: Duration = Duration::from_millis(50);

/// The responses per window needed to turn the delay on: one per millisecond.
const RESPONSES_MIN: u64 = 50;

/// The delay is turned on only if responses carry at most this many bytes of records on average.
const BYTES_MAX: u64 = 4 << 10;

/// How long the delay stays off after a throughput drop, and stays on before the baseline is measured again.
const REEVALUATE_AFTER: Duration = Duration::from_secs(1);

/// Decides whether to delay the fetch responses to one follower.
#[derive(Debug, Default)]
pub struct Pace {
    /// The start of the current window, in which `responses` and `bytes` are counted.
    window_start: Monotonic,
    responses: u64,
    bytes: u64,
    /// The bytes per second before the delay was turned on; `None` while it is off.
    baseline_rate: Option<u64>,
    /// When to reconsider the delay: turn it on if it is off, or turn it off to measure a new baseline.
    reevaluate_at: Monotonic,
}

impl Pace {
    /// Returns how long to delay the next response.
    #[must_use]
    pub fn pause(&self) -> Duration {
        if self.baseline_rate.is_some() { PAUSE } else { Duration::ZERO }
    }

    /// Records a response with `bytes` of records.
    pub fn answered(&mut self, bytes: u64, now: Monotonic) {
        self.responses += 1;
        self.bytes += bytes;
        let elapsed = now.since(self.window_start);
        if elapsed >= WINDOW {
            self.decide(elapsed, now);
            (self.window_start, self.responses, self.bytes) = (now, 0, 0);
        }
    }

    fn decide(&mut self, elapsed: Duration, now: Monotonic) {
        let millis = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX).max(1);
        let rate = self.bytes.saturating_mul(1000) / millis;
        match self.baseline_rate {
            None => {
                let windows = millis.div_ceil(u64::try_from(WINDOW.as_millis()).unwrap_or(1));
                let is_busy = self.responses >= RESPONSES_MIN.saturating_mul(windows);
                let is_small = self.bytes <= self.responses.saturating_mul(BYTES_MAX);
                if is_busy && is_small && now >= self.reevaluate_at {
                    (self.baseline_rate, self.reevaluate_at) =
                        (Some(rate), now.plus(REEVALUATE_AFTER));
                }
            }
            // Turn the delay off: throughput fell by over an eighth, so producers are waiting for responses.
            Some(baseline_rate) if rate.saturating_mul(8) < baseline_rate.saturating_mul(7) => {
                (self.baseline_rate, self.reevaluate_at) = (None, now.plus(REEVALUATE_AFTER));
            }
            Some(_) if now >= self.reevaluate_at => self.baseline_rate = None,
            Some(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the fraction of delayed responses over ten seconds. Records of 100 bytes arrive at a fixed
    /// rate or, with `is_awaited`, each after the previous one was fetched.
    fn paused(records_per_second: u64, is_awaited: bool) -> f64 {
        let mut pace = Pace::default();
        let (mut now, mut fetches, mut pauses, mut sent) = (0, 0.0, 0.0, 0);
        while now < 10_000_000 {
            let due = now * records_per_second / 1_000_000;
            let arrived = if is_awaited { 1 } else { due - sent };
            sent = due;
            pace.answered(100 * arrived, Monotonic(now));
            let pause = pace.pause();
            fetches += 1.0;
            pauses += f64::from(u8::from(!pause.is_zero()));
            // Doubled to model the latency of the runtime's timers.
            let pause = u64::try_from(pause.as_micros()).unwrap() * 2;
            now += (1_000_000 / records_per_second).max(pause);
        }
        pauses / fetches
    }

    #[test]
    fn small_responses_are_delayed_unless_producers_wait() {
        for (records, is_awaited, min, max) in [
            (5000, false, 0.7, 1.0),
            (100_000, false, 0.1, 1.0),
            (500, false, 0.0, 0.0),
            (5000, true, 0.0, 0.05),
        ] {
            let share = paused(records, is_awaited);
            assert!((min..=max).contains(&share), "{records} a second, {is_awaited}: {share}");
        }
    }

    #[test]
    fn large_responses_are_never_delayed() {
        let mut pace = Pace::default();
        for number in 0..10_000 {
            pace.answered(20 << 10, Monotonic(number * 200));
            assert!(pace.pause().is_zero());
        }
    }
}
