//! Sizes the fetches of lagging partitions to the link. A fetcher has one request in flight, so 1 MiB per
//! partition and fetch would limit a partition to 13 MB/s at a round trip of 80 ms.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::PartitionKey;

/// Below this round-trip time, larger fetches gain no throughput.
const ROUND_TRIP_MIN: Duration = Duration::from_millis(2);

/// The bytes that lagging partitions may request beyond `replica.fetch.max.bytes`.
///
/// They share a budget, which doubles while responses take little more than a round trip, and halves once
/// the transfer adds three quarters of one. That bounds the delay for the other partitions in the response.
#[derive(Debug, Clone, Default)]
pub(super) struct FetchSize {
    /// The partitions that got at least half of `replica.fetch.max.bytes` in the last response.
    large: BTreeSet<PartitionKey>,
    /// The partitions that got fewer bytes, directly after a large response. They still count as lagging: a
    /// response ends before a batch that does not fit, so a lagging partition can get one short response.
    short: BTreeSet<PartitionKey>,
    budget_bytes: i32,
}

/// The configured limits of a fetch.
#[derive(Debug, Clone, Copy)]
pub(super) struct FetchLimits {
    pub(super) partition_bytes: i32,
    pub(super) response_bytes: i32,
}

impl FetchSize {
    /// Adapts the budget to a response that took `elapsed`. `sizes` has the bytes of records per partition.
    pub(super) fn on_response(
        &mut self,
        sizes: impl Iterator<Item = (PartitionKey, usize)>,
        elapsed: Duration,
        round_trip: Duration,
        limits: FetchLimits,
    ) {
        let half = usize::try_from(limits.partition_bytes / 2).unwrap_or(0);
        let were_large = std::mem::take(&mut self.large);
        self.short.clear();
        for (key, bytes) in sizes.filter(|(_, bytes)| *bytes > 0) {
            if bytes >= half {
                self.large.insert(key);
            } else if were_large.contains(&key) {
                self.short.insert(key);
            }
        }
        // The duration of a short response says nothing about the bandwidth.
        if self.large.is_empty() {
            return;
        }
        let budget = self.budget_bytes.max(limits.partition_bytes);
        let budget = if round_trip < ROUND_TRIP_MIN || elapsed > round_trip * 7 / 4 {
            budget / 2
        } else if elapsed <= round_trip * 5 / 4 {
            budget.saturating_mul(2)
        } else {
            budget
        };
        // Leave a quarter of the response to the other partitions.
        self.budget_bytes = budget.min(limits.response_bytes / 4 * 3);
    }

    /// Returns the partition's share of the budget; 0 if it is not lagging.
    pub(super) fn share(&self, key: PartitionKey) -> i32 {
        if !self.large.contains(&key) && !self.short.contains(&key) {
            return 0;
        }
        self.budget_bytes / i32::try_from(self.large.len() + self.short.len()).unwrap_or(i32::MAX)
    }
}
