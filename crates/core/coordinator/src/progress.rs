//! Measures how fast a committed offset advances, for the diagnosis of consumer lag.

/// The time constant of the average, which spans two commits at the usual interval.
const MEMORY_MS: u16 = 10_000;
/// A shorter measurement may cover only one burst of commits.
const MEASURED_MS_MIN: u16 = 4_000;
/// After a longer pause, as during a restart of the consumer, the measurement begins again.
const PAUSE_MS_MAX: i64 = 30_000;

/// A moving average of an offset's progress.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    rate: u32,
    /// The time that `rate` stands for.
    weight_ms: u16,
}

impl Progress {
    /// The progress in thousandths of an offset per second; 0 if it is unknown.
    pub(crate) fn rate(self) -> i64 {
        if self.weight_ms < MEASURED_MS_MIN { 0 } else { self.rate.into() }
    }

    /// Adds a commit that changed the offset by `advance`.
    pub(crate) fn after(self, advance: i64, elapsed_ms: i64) -> Self {
        if advance < 0 || elapsed_ms > PAUSE_MS_MAX {
            return Self::default();
        }
        let weight_ms = f64::from(self.weight_ms) + elapsed_ms.max(1) as f64;
        let sum = f64::from(self.rate) * f64::from(self.weight_ms) + advance as f64 * 1e6;
        Self { rate: (sum / weight_ms) as u32, weight_ms: (weight_ms as u16).min(MEMORY_MS) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_is_right_from_the_first_interval_and_unknown_after_a_burst_a_pause_or_a_rewind() {
        let steady = Progress::default().after(150, 5000);
        assert_eq!([steady.rate(), steady.after(150, 5000).rate()], [30_000; 2]);
        let slowed = (0..12).fold(steady, |progress, _| progress.after(10, 5000));
        assert!((2000..2500).contains(&slowed.rate()), "{slowed:?}");
        for unknown in
            [Progress::default().after(500, 1), steady.after(1, 600_000), steady.after(-1, 5000)]
        {
            assert_eq!(unknown.rate(), 0);
        }
    }
}
