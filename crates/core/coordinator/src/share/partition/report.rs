//! A share partition's report to operators: its unfinished records, and the deliveries that have failed.

use super::SharePartition;
use super::ranges::Range;
use crate::share::batch::StateBatch;

/// The most ranges that [`DeliveryFailures`] names.
const EXHAUSTED_RANGES_MAX: usize = 16;

/// The records of a share partition that members have received, but not finished.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnfinishedRecords {
    /// The number of records that members hold.
    pub acquired: i64,
    /// The number of records whose dead letters have yet to be written.
    pub archiving: i64,
    /// The offset at which the records begin that no member has received.
    pub undelivered_start: i64,
}

/// The failed deliveries since the last call of [`SharePartition::take_failures`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DeliveryFailures {
    /// The number of records whose acquisition lock has expired.
    pub expired_locks: u64,
    /// The number of failed records that were archived because the group has no dead-letter topic, or deleted before their retry.
    pub discarded: u64,
    /// The first ranges that have reached the delivery count limit.
    pub exhausted: Vec<StateBatch>,
}

impl DeliveryFailures {
    pub(super) fn add_exhausted(&mut self, range: &Range) {
        if self.exhausted.len() < EXHAUSTED_RANGES_MAX {
            self.exhausted.push(range.to_batch());
        }
    }
}

impl SharePartition {
    /// Whether [`Self::take_failures`] would return any.
    #[must_use]
    pub fn has_failures(&self) -> bool {
        self.failures != DeliveryFailures::default()
    }

    /// Returns the failed deliveries, and starts to count anew.
    pub fn take_failures(&mut self) -> DeliveryFailures {
        std::mem::take(&mut self.failures)
    }

    /// Counts the unfinished records. [`Self::waiting`] has those that wait for a retry.
    #[must_use]
    pub fn unfinished(&self) -> UnfinishedRecords {
        let undelivered = self.ranges.iter().find(|it| it.is_deliverable() && it.count == 0);
        UnfinishedRecords {
            acquired: self.ranges.locked().map(Range::len).sum(),
            archiving: self.ranges.archiving().map(Range::len).sum(),
            undelivered_start: undelivered.map_or(self.end, |range| range.first),
        }
    }
}
