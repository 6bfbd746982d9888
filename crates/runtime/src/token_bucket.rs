//! A token bucket, for client quotas and replication throttles.

use std::time::Duration;

use ottla_protocol::ids::Monotonic;

/// What a quota gives: tokens per second, and how many are kept for a burst.
#[derive(Debug, Clone, Copy)]
pub struct Supply {
    /// The refill rate.
    pub per_second: f64,
    /// The capacity.
    pub burst: f64,
}

/// Tokens of one client. Full at first.
#[derive(Debug, Default)]
pub struct Bucket {
    /// Missing from full; more than the burst when it is overdrawn.
    missing: f64,
    at: Monotonic,
    /// When it is full again.
    full_at: Monotonic,
}

/// What is left of a token by the arithmetic of a wait that is over.
const ROUNDING: f64 = 1e-6;

impl Bucket {
    /// Takes tokens, also such as are not there yet. Returns the seconds until the debt is paid.
    pub fn take(&mut self, count: f64, supply: Supply, now: Monotonic) -> f64 {
        self.fill(supply, now);
        let debt = self.missing + count - supply.burst;
        self.set(self.missing + count, supply, now);
        if debt <= ROUNDING { 0.0 } else { debt / supply.per_second }
    }

    /// Takes tokens if they are there, or if the bucket is full and never holds more.
    ///
    /// # Errors
    /// They are not; the seconds until then.
    pub fn try_take(&mut self, count: f64, supply: Supply, now: Monotonic) -> Result<(), f64> {
        self.fill(supply, now);
        let lacks = (self.missing + count - supply.burst).min(self.missing);
        if lacks > ROUNDING {
            return Err(lacks / supply.per_second);
        }
        self.set(self.missing + count, supply, now);
        Ok(())
    }

    /// How many there are, 0 if it is overdrawn.
    pub fn tokens(&mut self, supply: Supply, now: Monotonic) -> f64 {
        self.fill(supply, now);
        (supply.burst - self.missing).max(0.0)
    }

    /// The seconds until there is a token or none is owed, 0 if so now.
    pub fn overdrawn(&mut self, supply: Supply, now: Monotonic) -> f64 {
        self.fill(supply, now);
        let debt = self.missing - supply.burst;
        if debt <= ROUNDING { 0.0 } else { debt / supply.per_second }
    }

    /// Whether nothing is left to remember at `now`.
    pub fn is_full(&self, now: Monotonic) -> bool {
        self.full_at <= now
    }

    fn fill(&mut self, supply: Supply, now: Monotonic) {
        let came = now.since(self.at).as_secs_f64() * supply.per_second;
        self.missing = (self.missing - came).max(0.0);
        self.at = self.at.max(now);
    }

    fn set(&mut self, missing: f64, supply: Supply, now: Monotonic) {
        self.missing = missing;
        let seconds = (self.missing / supply.per_second).clamp(0.0, 1e9);
        self.full_at = now.plus(Duration::from_secs_f64(seconds));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Monotonic {
        Monotonic(77_000_000 + millis * 1000)
    }

    const SUPPLY: Supply = Supply { per_second: 5e6, burst: 5e7 };

    /// A client that sends as fast as it may: `chunk` units, then it waits as long as it is told.
    fn sent_in(seconds: u64, chunk: f64) -> f64 {
        let (mut bucket, mut now, mut sent) = (Bucket::default(), 0.0, 0.0);
        while now < seconds as f64 * 1e3 {
            sent += chunk;
            now += (bucket.take(chunk, SUPPLY, at(now as u64)) * 1e3).ceil();
        }
        sent
    }

    #[test]
    fn a_client_that_waits_as_told_gets_one_burst_and_its_rate() {
        for chunk in [16e3, 250e3, 1e6, 20e6] {
            for seconds in [1, 10, 100] {
                let want = SUPPLY.burst + seconds as f64 * SUPPLY.per_second;
                let off = (sent_in(seconds, chunk) - want) / want;
                assert!(off.abs() < 0.01 + chunk / want, "{chunk} in {seconds} s: {off}");
            }
        }
    }

    /// A consumer that asks again as soon as it may.
    #[test]
    fn tokens_that_were_refused_are_there_after_the_wait() {
        let (mut bucket, mut now, mut got) = (Bucket::default(), 0, 0.0f64);
        while now < 100_000 {
            match bucket.try_take(1e6, SUPPLY, at(now)) {
                Ok(()) => got += 1e6,
                Err(seconds) => {
                    now += (seconds * 1e3).ceil() as u64;
                    assert_eq!(bucket.try_take(1e6, SUPPLY, at(now)), Ok(()), "at {now}");
                    got += 1e6;
                }
            }
        }
        assert!((got - 5.5e8).abs() < 5e6, "{got}");
    }

    #[test]
    fn more_than_a_bucket_holds_is_given_from_a_full_one() {
        let mut bucket = Bucket::default();
        let supply = Supply { per_second: 10.0, burst: 100.0 };
        assert_eq!(bucket.try_take(500.0, supply, at(0)), Ok(()));
        assert_eq!(bucket.try_take(500.0, supply, at(0)), Err(50.0));
        assert_eq!(bucket.try_take(500.0, supply, at(50_000)), Ok(()));
    }

    #[test]
    fn a_bucket_is_full_at_first_and_again_when_everything_came_back() {
        let (mut bucket, supply) = (Bucket::default(), Supply { per_second: 2.0, burst: 22.0 });
        assert_eq!(bucket.take(22.0, supply, at(0)), 0.0);
        assert_eq!(bucket.take(8.0, supply, at(0)), 4.0);
        for (millis, seconds) in [(0, 4.0), (1000, 3.0), (4000, 0.0)] {
            assert_eq!(bucket.overdrawn(supply, at(millis)), seconds, "after {millis} ms");
        }
        assert!(!bucket.is_full(at(14_999)) && bucket.is_full(at(15_000)));
    }
}
