//! Exponential backoff, like Kafka's `ExponentialBackoff`. A caller that needs jitter adds it.

use std::time::Duration;

/// A delay that doubles with each retry, up to a maximum.
#[derive(Debug, Clone, Copy)]
pub struct ExponentialBackoff {
    initial: Duration,
    max: Duration,
}

impl ExponentialBackoff {
    /// `max` also limits the initial delay.
    #[must_use]
    pub const fn new(initial: Duration, max: Duration) -> Self {
        Self { initial, max }
    }

    /// Like [`Self::new`]. A negative number counts as 0.
    #[must_use]
    pub const fn from_millis(initial: i64, max: i64) -> Self {
        const fn duration(millis: i64) -> Duration {
            Duration::from_millis(if millis < 0 { 0 } else { millis.unsigned_abs() })
        }
        Self::new(duration(initial), duration(max))
    }

    /// Returns the delay that follows this many earlier retries; the initial delay for 0.
    #[must_use]
    pub fn delay(self, retries: u32) -> Duration {
        self.initial.saturating_mul(2_u32.saturating_pow(retries)).min(self.max)
    }

    /// Returns the longest delay.
    #[must_use]
    pub const fn max(self) -> Duration {
        self.max
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_the_maximum() {
        for (initial, max, want) in
            [(100, 500, [100, 200, 400, 500]), (i64::MAX, 7, [7; 4]), (-1, 7, [0; 4])]
        {
            let backoff = ExponentialBackoff::from_millis(initial, max);
            assert_eq!([0, 1, 2, u32::MAX].map(|retries| backoff.delay(retries).as_millis()), want);
        }
    }
}
