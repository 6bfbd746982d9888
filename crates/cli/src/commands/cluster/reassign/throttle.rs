//! How fast replicas move where nobody said: as fast as brokers still answer others quickly.

use std::time::{Duration, Instant};

use crate::client::offsets::At;
use crate::client::{Cluster, TopicPartition};
use crate::failure::Outcome;

/// Bytes per second of each broker: at first, and within what bounds.
const FIRST: i64 = 20 << 20;
const LEAST: i64 = 4 << 20;
const MOST: i64 = 4 << 30;

/// Answers are slow that take so many times as long as usual, and so much more.
const SLOWER: u32 = 3;
const NOISE: Duration = Duration::from_millis(5);
/// What is usual grows by such a part with each look that was slower: a cluster may have more to do than before.
const AGING: u32 = 32;

/// Questions of one look.
const QUESTIONS: usize = 5;

/// The rate at which brokers copy, and how quick they are.
#[derive(Debug)]
pub(super) struct Pace {
    pub(super) rate: i64,
    usual: Duration,
}

impl Pace {
    /// Begins with how quick the leaders of these partitions are before anything moves.
    pub(super) async fn new(cluster: &mut Cluster, partitions: &[TopicPartition]) -> Outcome<Self> {
        Ok(Self { rate: FIRST, usual: look(cluster, partitions).await? })
    }

    /// Asks the leaders again. Returns another rate if there is to be one.
    pub(super) async fn next(
        &mut self,
        cluster: &mut Cluster,
        partitions: &[TopicPartition],
    ) -> Outcome<Option<i64>> {
        let took = look(cluster, partitions).await?;
        Ok(self.saw(took))
    }

    fn saw(&mut self, took: Duration) -> Option<i64> {
        let is_slow = took > self.usual * SLOWER + NOISE;
        self.usual = took.min(self.usual + self.usual / AGING);
        let next = if is_slow { self.rate / 2 } else { self.rate / 4 * 5 }.clamp(LEAST, MOST);
        (std::mem::replace(&mut self.rate, next) != next).then_some(next)
    }
}

/// How long a small question about one partition's log takes, which waits for the same processors, locks and
/// networks as what clients send: the median of several, spread over the partitions.
async fn look(cluster: &mut Cluster, partitions: &[TopicPartition]) -> Outcome<Duration> {
    let mut times = Vec::with_capacity(QUESTIONS);
    for partition in partitions.iter().cycle().take(QUESTIONS) {
        let began = Instant::now();
        cluster.offsets_at(std::slice::from_ref(partition), At::Latest).await?;
        times.push(began.elapsed());
    }
    times.sort_unstable();
    Ok(times.get(times.len() / 2).copied().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_answers_halve_the_rate_and_quick_ones_raise_it() {
        let mut pace = Pace { rate: FIRST, usual: Duration::from_millis(2) };
        assert_eq!(pace.saw(Duration::from_millis(3)), Some(FIRST / 4 * 5));
        assert_eq!(pace.saw(Duration::from_millis(12)), Some(FIRST / 8 * 5));
        // Quicker than before: what is slow is measured by that from now on.
        assert!(pace.saw(Duration::from_millis(1)) > Some(FIRST / 8 * 5));
        for _ in 0..10 {
            pace.saw(Duration::from_millis(12));
        }
        assert_eq!((pace.rate, pace.saw(Duration::from_millis(12))), (LEAST, None));
        // What stays slow is usual after a while.
        for _ in 0..100 {
            pace.saw(Duration::from_millis(12));
        }
        assert!(pace.rate > FIRST);
    }
}
