//! How rates are measured, and how they are kept to (KIP-13, 599).
//!
//! A rate is what was counted in the last windows of time. It is kept to by a bucket of tokens that
//! come at the quota's rate: who spends more than there is pauses until the debt is paid. Kafka has
//! buckets for partitions and compares rates for all else; a burst and an average are the same by
//! both, but who compares rates lets a fast client burst, then nothing, until the window of the burst
//! is forgotten.

use std::collections::VecDeque;

use ottla_protocol::ids::Monotonic;

/// How many windows of which length a rate is measured over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Span {
    windows: u64,
    window_us: u64,
}

impl Span {
    /// `*.quota.window.num` windows of `*.quota.window.size.seconds`.
    pub(crate) fn new(windows: i32, seconds: i32) -> Self {
        let positive = |number: i32| u64::try_from(number).unwrap_or(1).max(1);
        Self { windows: positive(windows), window_us: positive(seconds) * 1_000_000 }
    }

    /// The length of one window in seconds.
    pub(crate) fn window_seconds(self) -> f64 {
        self.window_us as f64 / 1e6
    }

    /// The length of all windows in seconds.
    pub(crate) fn seconds(self) -> f64 {
        self.windows as f64 * self.window_seconds()
    }

    /// The shortest time that a rate is taken over, in seconds: what is counted in a shorter time
    /// counts as if it had taken this long, which lets a client that was idle burst.
    pub(crate) fn seconds_min(self) -> f64 {
        self.windows.saturating_sub(1) as f64 * self.window_seconds()
    }

    fn micros(self) -> u64 {
        self.windows.saturating_mul(self.window_us)
    }
}

/// One window.
#[derive(Debug, Clone, Copy)]
struct Window {
    start: u64,
    total: f64,
}

/// What was counted in the last windows.
#[derive(Debug, Default)]
pub(crate) struct Windows {
    /// Oldest first; at most one more than the span has windows.
    windows: VecDeque<Window>,
}

impl Windows {
    /// Counts `value`.
    pub(crate) fn record(&mut self, value: f64, now: Monotonic, span: Span) {
        self.forget(now, span);
        match self.windows.back_mut() {
            Some(last) if now.0 < last.start.saturating_add(span.window_us) => last.total += value,
            last => {
                // Windows follow each other without a gap as long as there is one.
                let start = last.map_or(now.0, |last| {
                    now.0 - now.0.saturating_sub(last.start) % span.window_us
                });
                self.windows.push_back(Window { start, total: value });
            }
        }
    }

    /// The rate per second.
    pub(crate) fn rate(&mut self, now: Monotonic, span: Span) -> f64 {
        self.forget(now, span);
        let total: f64 = self.windows.iter().map(|window| window.total).sum();
        total / self.seconds(now, span)
    }

    /// What was counted in all windows.
    pub(crate) fn total(&mut self, now: Monotonic, span: Span) -> f64 {
        self.forget(now, span);
        self.windows.iter().map(|window| window.total).sum()
    }

    /// The time the rate is taken over: since the oldest window began, and no less than all windows
    /// but one.
    fn seconds(&self, now: Monotonic, span: Span) -> f64 {
        let elapsed = self.windows.front().map_or(0, |first| now.0.saturating_sub(first.start));
        let missing = span.windows.saturating_sub(1).saturating_sub(elapsed / span.window_us);
        let elapsed = elapsed.saturating_add(missing.saturating_mul(span.window_us));
        (elapsed as f64 / 1e6).max(1e-3)
    }

    /// Drops the windows that began a whole span ago.
    fn forget(&mut self, now: Monotonic, span: Span) {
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
    fn windows_are_forgotten_after_the_span_and_then_nothing_is_kept() {
        let mut windows = Windows::default();
        windows.record(100.0, at(0), SPAN);
        for (millis, total) in [(500, 100.0), (10_999, 100.0), (11_000, 0.0)] {
            assert_eq!(windows.total(at(millis), SPAN), total, "after {millis} ms");
        }
        assert_eq!(windows.windows.len(), 0);
    }
}
