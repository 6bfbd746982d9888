//! Measures rates over sliding time windows (KIP-13, 599).
//!
//! The rates are only reported. Quotas are enforced by token buckets that refill at the quota's rate: a
//! client that overdraws is throttled until the debt is repaid. Kafka uses buckets only for controller
//! mutations, and otherwise compares the measured rate with the quota. Both methods allow the same burst and
//! average, but Kafka's stalls a fast client after a burst until the window of that burst expires.

use std::collections::VecDeque;

use ottla_protocol::ids::Monotonic;

/// The number and length of the windows that a rate is measured over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Span {
    windows: u64,
    window_us: u64,
}

impl Span {
    /// Creates a span from `*.quota.window.num` and `*.quota.window.size.seconds`.
    pub(super) fn new(windows: i32, seconds: i32) -> Self {
        let positive = |number: i32| u64::try_from(number).unwrap_or(1).max(1);
        Self { windows: positive(windows), window_us: positive(seconds) * 1_000_000 }
    }

    /// The length of one window in seconds.
    pub(super) fn window_seconds(self) -> f64 {
        self.window_us as f64 / 1e6
    }

    /// The total length of all windows in seconds.
    pub(super) fn seconds(self) -> f64 {
        self.windows as f64 * self.window_seconds()
    }

    /// The shortest period that a rate is averaged over, in seconds: one window less than the total length.
    /// An idle client may use the allowance of this period in one burst.
    pub(super) fn seconds_min(self) -> f64 {
        self.windows.saturating_sub(1) as f64 * self.window_seconds()
    }

    fn micros(self) -> u64 {
        self.windows.saturating_mul(self.window_us)
    }
}

#[derive(Debug, Clone, Copy)]
struct Window {
    start: u64,
    total: f64,
}

/// The totals recorded in the most recent windows.
#[derive(Debug, Default)]
pub(super) struct Windows {
    /// The windows, oldest first. There is at most one more than the configured window count.
    windows: VecDeque<Window>,
}

impl Windows {
    /// Adds `value` to the current window.
    pub(super) fn record(&mut self, value: f64, now: Monotonic, span: Span) {
        self.expire(now, span);
        match self.windows.back_mut() {
            Some(last) if now.0 < last.start.saturating_add(span.window_us) => last.total += value,
            last => {
                // Start the new window a whole number of window lengths after the previous one, if any.
                let start = last.map_or(now.0, |last| {
                    now.0 - now.0.saturating_sub(last.start) % span.window_us
                });
                self.windows.push_back(Window { start, total: value });
            }
        }
    }

    pub(super) fn rate(&mut self, now: Monotonic, span: Span) -> f64 {
        self.total(now, span) / self.seconds(now, span)
    }

    /// Returns the sum of all windows.
    pub(super) fn total(&mut self, now: Monotonic, span: Span) -> f64 {
        self.expire(now, span);
        self.windows.iter().map(|window| window.total).sum()
    }

    /// Returns the seconds that the rate is averaged over: the age of the oldest window, padded with whole
    /// windows until it covers the window count minus one.
    fn seconds(&self, now: Monotonic, span: Span) -> f64 {
        let elapsed = self.windows.front().map_or(0, |first| now.0.saturating_sub(first.start));
        let missing = span.windows.saturating_sub(1).saturating_sub(elapsed / span.window_us);
        let elapsed = elapsed.saturating_add(missing.saturating_mul(span.window_us));
        (elapsed as f64 / 1e6).max(1e-3)
    }

    /// Drops the windows whose age has reached the window count times the window length.
    fn expire(&mut self, now: Monotonic, span: Span) {
        let is_old = |window: &mut Window| window.start.saturating_add(span.micros()) <= now.0;
        while self.windows.pop_front_if(is_old).is_some() {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SPAN: Span = Span { windows: 11, window_us: 1_000_000 };

    fn at(millis: u64) -> Monotonic {
        Monotonic(77_000_000 + millis * 1000)
    }

    #[test]
    fn a_first_burst_counts_as_if_it_had_taken_all_windows_but_one() {
        let mut windows = Windows::default();
        windows.record(100.0, at(0), SPAN);
        assert_eq!(windows.rate(at(0), SPAN), 10.0);
        windows.record(100.0, at(10_500), SPAN);
        assert_eq!(windows.rate(at(10_500), SPAN), 200.0 / 10.5);
    }

    #[test]
    fn windows_expire_after_the_span() {
        let mut windows = Windows::default();
        windows.record(100.0, at(0), SPAN);
        for (millis, total) in [(500, 100.0), (10_999, 100.0), (11_000, 0.0)] {
            assert_eq!(windows.total(at(millis), SPAN), total, "after {millis} ms");
        }
        assert_eq!(windows.windows.len(), 0);
    }
}
