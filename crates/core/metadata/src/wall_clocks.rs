//! Compares the nodes' wall clocks, so that a broker can tell that its own is ahead. Kafka has no counterpart.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::ids::{BrokerId, Monotonic, Now, Timestamp};
use ottla_protocol::private_tags::{PrivateField, WALL_CLOCK};

/// How long a node's clock counts after its last heartbeat.
const SAMPLE_AGE_MAX: Duration = Duration::from_mins(1);

/// The fewest nodes that can outvote one of them.
const NODES_MIN: usize = 3;

/// In a heartbeat: the broker's time. In the response: the earliest time that no clock of a majority has passed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WallClock(pub Timestamp);

impl PrivateField for WallClock {
    const TAG: u32 = WALL_CLOCK;

    fn encode(&self) -> Vec<u8> {
        self.0.0.to_be_bytes().to_vec()
    }

    fn decode(data: &[u8]) -> Option<Self> {
        Some(Self(Timestamp(i64::from_be_bytes(*data.first_chunk()?))))
    }
}

/// The last reading of each node's wall clock, with the controller's monotonic time at that moment.
#[derive(Debug, Default)]
pub(crate) struct WallClocks(BTreeMap<BrokerId, Now>);

impl WallClocks {
    pub(crate) fn record(&mut self, node: BrokerId, reading: Now) {
        self.0.insert(node, reading);
    }

    /// Returns the time for a heartbeat response; `None` if too few clocks are known.
    ///
    /// If only two nodes of a larger cluster run, the absent ones count for the earlier clock. A wrong guess then
    /// delays expiry until one of them returns; the opposite guess would delete records.
    pub(crate) fn majority(&mut self, brokers: usize, now: Monotonic) -> Option<WallClock> {
        self.0.retain(|_, reading| now.since(reading.monotonic) <= SAMPLE_AGE_MAX);
        let clocks = self.0.len();
        if clocks < 2 || clocks.max(brokers) < NODES_MIN {
            return None;
        }
        let current = |reading: &Now| {
            let age_ms = i64::try_from(now.since(reading.monotonic).as_millis()).unwrap_or(0);
            reading.wall.0.saturating_add(age_ms)
        };
        let mut times: Vec<_> = self.0.values().map(current).collect();
        let (_, time, _) =
            times.select_nth_unstable(if clocks < NODES_MIN { 0 } else { clocks / 2 });
        Some(WallClock(Timestamp(*time)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn majority(times: &[i64], after_ms: i64) -> Option<i64> {
        majority_among(times.len(), times, after_ms)
    }

    fn majority_among(brokers: usize, times: &[i64], after_ms: i64) -> Option<i64> {
        let mut clocks = WallClocks::default();
        for (node, time) in (1..).zip(times) {
            clocks.record(BrokerId(node), Now { monotonic: Monotonic(0), wall: Timestamp(*time) });
        }
        clocks.majority(brokers, Monotonic(0).plus_millis(after_ms)).map(|clock| clock.0.0)
    }

    #[test]
    fn only_a_majority_of_three_or_more_recent_clocks_has_a_time() {
        assert_eq!(majority(&[900, 100], 0), None);
        assert_eq!(majority(&[900, 100, 101], 0), Some(101));
        assert_eq!(majority(&[900, 100, 901], 0), Some(900), "one slow clock outvotes nobody");
        assert_eq!(majority(&[900, 100, 901, 101], 0), Some(900), "half is no majority");
        assert_eq!(majority(&[900, 100, 101], 5), Some(106));
        assert_eq!(majority(&[900, 100, 101], 60_001), None);
    }

    #[test]
    fn an_absent_node_counts_for_the_earlier_of_two_clocks() {
        assert_eq!(majority_among(3, &[900, 100], 0), Some(100));
        assert_eq!(majority_among(3, &[900], 0), None);
    }
}
