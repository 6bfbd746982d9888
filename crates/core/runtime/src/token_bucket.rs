//! A token bucket, for client quotas and replication throttles.

use std::time::Duration;

use ottla_protocol::ids::Monotonic;

/// Debt up to this many tokens is floating-point error and is ignored.
const ROUNDING: f64 = 1e-6;

/// The refill rate and capacity of a [`TokenBucket`].
#[derive(Debug, Clone, Copy)]
pub struct TokenRate {
    /// Tokens added per second.
    pub per_second: f64,
    /// The most tokens that the bucket holds.
    pub burst: f64,
}

/// A token bucket that starts full and may go into debt.
#[derive(Debug, Default)]
pub struct TokenBucket {
    /// The tokens missing from a full bucket. A value above the burst size means that the bucket is in debt.
    missing: f64,
    refilled_at: Monotonic,
    /// When the bucket will be full again.
    full_at: Monotonic,
}

impl TokenBucket {
    /// Takes `count` tokens, going into debt if needed. Returns the seconds until the debt is repaid.
    pub fn take(&mut self, count: f64, rate: TokenRate, now: Monotonic) -> f64 {
        self.refill(rate, now);
        let debt = self.missing + count - rate.burst;
        self.set_missing(self.missing + count, rate, now);
        if debt <= ROUNDING { 0.0 } else { debt / rate.per_second }
    }

    /// Takes `count` tokens if they are available. A full bucket grants any count, even above its capacity.
    ///
    /// # Errors
    /// Too few tokens are available. The error is the number of seconds until the call can succeed.
    pub fn try_take(&mut self, count: f64, rate: TokenRate, now: Monotonic) -> Result<(), f64> {
        self.refill(rate, now);
        let shortfall = (self.missing + count - rate.burst).min(self.missing);
        if shortfall > ROUNDING {
            return Err(shortfall / rate.per_second);
        }
        self.set_missing(self.missing + count, rate, now);
        Ok(())
    }

    /// Returns the available tokens; 0 while in debt.
    pub fn tokens(&mut self, rate: TokenRate, now: Monotonic) -> f64 {
        self.refill(rate, now);
        (rate.burst - self.missing).max(0.0)
    }

    /// Returns the seconds until the debt is repaid; 0 without debt.
    pub fn debt_seconds(&mut self, rate: TokenRate, now: Monotonic) -> f64 {
        self.refill(rate, now);
        let debt = self.missing - rate.burst;
        if debt <= ROUNDING { 0.0 } else { debt / rate.per_second }
    }

    /// Forgives the debt that would take longer than `seconds` to repay.
    pub fn limit_debt(&mut self, seconds: f64, rate: TokenRate, now: Monotonic) {
        self.refill(rate, now);
        self.set_missing(self.missing.min(rate.burst + seconds * rate.per_second), rate, now);
    }

    /// Whether the bucket is full at `now`, so that it can be dropped without losing state.
    pub fn is_full(&self, now: Monotonic) -> bool {
        self.full_at <= now
    }

    fn refill(&mut self, rate: TokenRate, now: Monotonic) {
        let refilled = now.since(self.refilled_at).as_secs_f64() * rate.per_second;
        self.missing = (self.missing - refilled).max(0.0);
        self.refilled_at = self.refilled_at.max(now);
    }

    fn set_missing(&mut self, missing: f64, rate: TokenRate, now: Monotonic) {
        self.missing = missing;
        let seconds = (self.missing / rate.per_second).clamp(0.0, 1e9);
        self.full_at = now.plus(Duration::from_secs_f64(seconds));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Monotonic {
        Monotonic(77_000_000 + millis * 1000)
    }

    const RATE: TokenRate = TokenRate { per_second: 5e6, burst: 5e7 };

    /// Returns the total sent by a client that sends `chunk` units and then waits out its throttle time.
    fn sent_in(seconds: u64, chunk: f64) -> f64 {
        let (mut bucket, mut now, mut sent) = (TokenBucket::default(), 0.0, 0.0);
        while now < seconds as f64 * 1e3 {
            sent += chunk;
            now += (bucket.take(chunk, RATE, at(now as u64)) * 1e3).ceil();
        }
        sent
    }

    #[test]
    fn a_throttled_client_gets_one_burst_and_its_rate() {
        for chunk in [16e3, 250e3, 1e6, 20e6] {
            for seconds in [1, 10, 100] {
                let expected = RATE.burst + seconds as f64 * RATE.per_second;
                let error = (sent_in(seconds, chunk) - expected) / expected;
                assert!(error.abs() < 0.01 + chunk / expected, "{chunk} in {seconds} s: {error}");
            }
        }
    }

    /// Models a consumer that retries as soon as its throttle time ends.
    #[test]
    fn a_rejected_take_succeeds_after_the_throttle_time() {
        let (mut bucket, mut now, mut granted) = (TokenBucket::default(), 0, 0.0f64);
        while now < 100_000 {
            match bucket.try_take(1e6, RATE, at(now)) {
                Ok(()) => granted += 1e6,
                Err(seconds) => {
                    now += (seconds * 1e3).ceil() as u64;
                    assert_eq!(bucket.try_take(1e6, RATE, at(now)), Ok(()), "at {now}");
                    granted += 1e6;
                }
            }
        }
        assert!((granted - 5.5e8).abs() < 5e6, "{granted}");
    }

    #[test]
    fn a_full_bucket_grants_more_than_its_capacity() {
        let mut bucket = TokenBucket::default();
        let rate = TokenRate { per_second: 10.0, burst: 100.0 };
        assert_eq!(bucket.try_take(500.0, rate, at(0)), Ok(()));
        assert_eq!(bucket.try_take(500.0, rate, at(0)), Err(50.0));
        assert_eq!(bucket.try_take(500.0, rate, at(50_000)), Ok(()));
    }

    #[test]
    fn a_bucket_starts_full_and_refills_after_debt() {
        let (mut bucket, rate) =
            (TokenBucket::default(), TokenRate { per_second: 2.0, burst: 22.0 });
        assert_eq!(bucket.take(22.0, rate, at(0)), 0.0);
        assert_eq!(bucket.take(8.0, rate, at(0)), 4.0);
        for (millis, seconds) in [(0, 4.0), (1000, 3.0), (4000, 0.0)] {
            assert_eq!(bucket.debt_seconds(rate, at(millis)), seconds, "after {millis} ms");
        }
        assert!(!bucket.is_full(at(14_999)) && bucket.is_full(at(15_000)));
    }
}
