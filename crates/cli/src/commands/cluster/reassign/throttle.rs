//! The default replication throttle: it rises while brokers respond quickly and halves when they slow down.

use std::time::{Duration, Instant};

use crate::client::admin::offsets::OffsetSpec;
use crate::client::{Cluster, TopicPartition};
use crate::failure::Outcome;

/// Bytes per second of each broker: at first, and within what bounds.
const INITIAL_RATE: i64 = 20 << 20;
const MIN_RATE: i64 = 4 << 20;
const MAX_RATE: i64 = 4 << 30;

/// Answers are slow that take so many times as long as usual, and so much more.
const SLOW_FACTOR: u32 = 3;
const NOISE: Duration = Duration::from_millis(5);
/// What is usual grows by such a part with each look that was slower: a cluster may have more to do than before.
const AGING: u32 = 32;

/// Questions of one look.
const PROBES: usize = 5;

/// The rate at which brokers copy, and how quick they are.
#[derive(Debug)]
pub(super) struct AdaptiveThrottle {
    pub(super) rate: i64,
    baseline: Duration,
}

impl AdaptiveThrottle {
    /// Begins with how quick the leaders of these partitions are before anything moves.
    pub(super) async fn new(cluster: &mut Cluster, partitions: &[TopicPartition]) -> Outcome<Self> {
        Ok(Self { rate: INITIAL_RATE, baseline: probe_latency(cluster, partitions).await? })
    }

    /// Asks the leaders again. Returns another rate if there is to be one.
    pub(super) async fn next(
        &mut self,
        cluster: &mut Cluster,
        partitions: &[TopicPartition],
    ) -> Outcome<Option<i64>> {
        let took = probe_latency(cluster, partitions).await?;
        Ok(self.observe(took))
    }

    fn observe(&mut self, took: Duration) -> Option<i64> {
        let is_slow = took > self.baseline * SLOW_FACTOR + NOISE;
        self.baseline = took.min(self.baseline + self.baseline / AGING);
        let next =
            if is_slow { self.rate / 2 } else { self.rate / 4 * 5 }.clamp(MIN_RATE, MAX_RATE);
        (std::mem::replace(&mut self.rate, next) != next).then_some(next)
    }
}

/// How long a small question about one partition's log takes, which waits for the same processors, locks and
/// networks as what clients send: the median of several, spread over the partitions.
async fn probe_latency(cluster: &mut Cluster, partitions: &[TopicPartition]) -> Outcome<Duration> {
    let mut times = Vec::with_capacity(PROBES);
    for partition in partitions.iter().cycle().take(PROBES) {
        let began = Instant::now();
        cluster.list_offsets_at(std::slice::from_ref(partition), OffsetSpec::Latest).await?;
        times.push(began.elapsed());
    }
    times.sort_unstable();
    Ok(times.get(times.len() / 2).copied().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_responses_halve_the_rate_and_fast_ones_raise_it() {
        let mut throttle =
            AdaptiveThrottle { rate: INITIAL_RATE, baseline: Duration::from_millis(2) };
        assert_eq!(throttle.observe(Duration::from_millis(3)), Some(INITIAL_RATE / 4 * 5));
        assert_eq!(throttle.observe(Duration::from_millis(12)), Some(INITIAL_RATE / 8 * 5));
        // Quicker than before: what is slow is measured by that from now on.
        assert!(throttle.observe(Duration::from_millis(1)) > Some(INITIAL_RATE / 8 * 5));
        for _ in 0..10 {
            throttle.observe(Duration::from_millis(12));
        }
        assert_eq!((throttle.rate, throttle.observe(Duration::from_millis(12))), (MIN_RATE, None));
        // What stays slow is usual after a while.
        for _ in 0..100 {
            throttle.observe(Duration::from_millis(12));
        }
        assert!(throttle.rate > INITIAL_RATE);
    }
}
