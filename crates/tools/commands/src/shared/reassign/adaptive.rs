//! The default replication throttle: it rises while brokers respond quickly and halves when they slow down.

use std::time::{Duration, Instant};

use crate::client::admin::offsets::OffsetSpec;
use crate::client::{Cluster, TopicPartition};
use crate::shared::requests::probe;

/// The initial, minimum and maximum throttle rates, in bytes per second per broker.
const INITIAL_RATE: i64 = 20 << 20;
const MIN_RATE: i64 = 4 << 20;
const MAX_RATE: i64 = 4 << 30;

/// A probe is slow if it takes longer than `SLOW_FACTOR` times the baseline latency plus [`NOISE`].
const SLOW_FACTOR: u32 = 3;
const NOISE: Duration = Duration::from_millis(5);
/// A probe above the baseline latency raises it by up to 1/`AGING`, because client load may have grown.
const AGING: u32 = 32;

/// The number of requests in one probe (latency measurement).
const PROBES: usize = 5;

/// A replication throttle that adapts to the brokers' latency.
#[derive(Debug)]
pub(super) struct AdaptiveThrottle {
    rate: i64,
    /// The rate does not fall below this, which rises if the producers outpace the copying.
    floor: i64,
    baseline: Duration,
}

impl AdaptiveThrottle {
    /// Measures the baseline latency of the partitions' leaders, before any data moves.
    pub(super) async fn new(cluster: &mut Cluster, partitions: &[TopicPartition]) -> Self {
        let baseline = probe_latency(cluster, partitions).await.unwrap_or(NOISE);
        Self { rate: INITIAL_RATE, floor: MIN_RATE, baseline }
    }

    pub(super) const fn rate(&self) -> i64 {
        self.rate
    }

    /// Measures the latency again, and adjusts the rate to it.
    pub(super) async fn adapt(&mut self, cluster: &mut Cluster, partitions: &[TopicPartition]) {
        if let Some(took) = probe_latency(cluster, partitions).await {
            self.observe(took);
        }
    }

    /// Raises the rate regardless of the latency: a move that is slower than the producers never ends.
    pub(super) fn speed_up(&mut self) {
        self.rate = (self.rate / 2 * 3).min(MAX_RATE);
        self.floor = self.rate;
    }

    fn observe(&mut self, took: Duration) -> Option<i64> {
        let is_slow = took > self.baseline * SLOW_FACTOR + NOISE;
        self.baseline = took.min(self.baseline + self.baseline / AGING);
        let next =
            if is_slow { self.rate / 2 } else { self.rate / 4 * 5 }.clamp(self.floor, MAX_RATE);
        (std::mem::replace(&mut self.rate, next) != next).then_some(next)
    }
}

/// Measures the median latency of a few ListOffsets requests to the partitions' leaders. These requests
/// compete with client requests for the same processors, locks and network. Returns `None` if a leader
/// does not respond.
async fn probe_latency(cluster: &mut Cluster, partitions: &[TopicPartition]) -> Option<Duration> {
    let mut times = Vec::with_capacity(PROBES);
    for partition in partitions.iter().cycle().take(PROBES) {
        let began = Instant::now();
        let one = std::slice::from_ref(partition);
        probe(cluster, async |c| c.list_offsets_at(one, OffsetSpec::Latest).await).await.ok()??;
        times.push(began.elapsed());
    }
    times.sort_unstable();
    times.get(times.len() / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_responses_halve_the_rate_and_fast_ones_raise_it() {
        let mut throttle = AdaptiveThrottle {
            rate: INITIAL_RATE,
            floor: MIN_RATE,
            baseline: Duration::from_millis(2),
        };
        assert_eq!(throttle.observe(Duration::from_millis(3)), Some(INITIAL_RATE / 4 * 5));
        assert_eq!(throttle.observe(Duration::from_millis(12)), Some(INITIAL_RATE / 8 * 5));
        // A faster probe becomes the new baseline.
        assert!(throttle.observe(Duration::from_millis(1)) > Some(INITIAL_RATE / 8 * 5));
        for _ in 0..10 {
            throttle.observe(Duration::from_millis(12));
        }
        assert_eq!((throttle.rate, throttle.observe(Duration::from_millis(12))), (MIN_RATE, None));
        // Persistent slowness eventually becomes the baseline.
        for _ in 0..100 {
            throttle.observe(Duration::from_millis(12));
        }
        assert!(throttle.rate > INITIAL_RATE);
        // Slow responses do not undo what was needed to overtake the producers.
        throttle.speed_up();
        assert_eq!(throttle.observe(Duration::from_secs(1)), None);
    }
}
