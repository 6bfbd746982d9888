//! Delays the redelivery of records that a member has released. Kafka has no counterpart.
//!
//! A waiting record is in the Available state, and is stored as such; only its range in memory has the time of the
//! release. The delay follows from the current settings, so a change also applies to the records that already wait.

use ottla_protocol::ids::Monotonic;

use super::SharePartition;
use super::ranges::Delay;
use crate::share::batch::DeliveryState;

/// The delay before a released record is delivered again. `Default` gives none, as in Kafka.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RetryBackoff {
    /// The first delay, which doubles with each further delivery.
    pub initial_ms: i64,
    /// Whether the first release has no delay. Most groups never need one then, so they keep Kafka's window.
    pub spares_first_retry: bool,
    /// The longest delay.
    pub max_ms: i64,
}

/// A summary of the records that wait for a retry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WaitingRecords {
    /// The number of records.
    pub count: i64,
    /// The lowest offset.
    pub first_offset: i64,
    /// When the next record is due.
    pub next_due: Monotonic,
    /// Whether the in-flight window is full, mostly of waiting records, so that no new record is delivered.
    pub holds_window: bool,
}

impl RetryBackoff {
    /// Whether records that a member releases after `count` deliveries must wait.
    pub(super) const fn delays(self, count: i16) -> bool {
        self.initial_ms > 0 && (count > 1 || !self.spares_first_retry)
    }

    /// When records that a member released after `count` deliveries may be delivered again.
    fn due(self, count: i16, released_at: Monotonic) -> Monotonic {
        let doublings = count.saturating_sub(1 + i16::from(self.spares_first_retry)).clamp(0, 62);
        released_at.plus_millis(self.initial_ms.saturating_mul(1 << doublings).min(self.max_ms))
    }
}

impl SharePartition {
    /// Whether [`super::ShareLimits::window`] limits the unfinished records, instead of the window's length.
    pub(super) fn limits_unfinished_records(&self) -> bool {
        self.backoff.delays(1) || self.ranges.oldest_delays().next().is_some()
    }

    /// Replaces the retry backoff.
    pub fn set_backoff(&mut self, backoff: RetryBackoff) {
        self.backoff = backoff;
    }

    /// Returns when the next waiting record is due. That time has passed if [`Self::end_delays`] has not run since.
    #[must_use]
    pub fn next_due(&self) -> Option<Monotonic> {
        self.ranges.oldest_delays().map(|it| self.backoff.due(it.count, it.released_at)).min()
    }

    /// Lets fetches acquire the waiting records that are due.
    pub fn end_delays(&mut self, now: Monotonic) {
        while let Some((first, last)) = self.find_due(now) {
            self.ranges.update(first, last, |range| range.released_at = None);
        }
    }

    /// Returns the first and last offset of a waiting range that is due.
    fn find_due(&self, now: Monotonic) -> Option<(i64, i64)> {
        let is_due = |delay: &Delay| self.backoff.due(delay.count, delay.released_at) <= now;
        let range = self.ranges.at(self.ranges.oldest_delays().find(is_due)?.first)?;
        Some((range.first, range.last))
    }

    /// Summarizes the records that are not due at `now`, if there are any.
    #[must_use]
    pub fn waiting(&self, now: Monotonic) -> Option<WaitingRecords> {
        let ranges = self.ranges.iter().filter_map(|range| {
            let next_due = self.backoff.due(range.count, range.released_at?);
            (next_due > now).then_some(WaitingRecords {
                count: range.len(),
                first_offset: range.first,
                next_due,
                holds_window: false,
            })
        });
        let sum = ranges.reduce(|sum, next| WaitingRecords {
            count: sum.count + next.count,
            next_due: sum.next_due.min(next.next_due),
            ..sum
        })?;
        let holds_window = self.next_offset().is_none() && sum.count * 2 > self.limits.window;
        Some(WaitingRecords { holds_window, ..sum })
    }

    /// Copies the delays of an earlier state to one that has just been loaded. A record waits only if its delivery count is
    /// unchanged, so a reset of the group's offsets ends all delays.
    pub fn restore_delays(&mut self, earlier: &Self) {
        for earlier in earlier.ranges.iter().filter(|range| range.released_at.is_some()) {
            self.ranges.update(earlier.first, earlier.last, |range| {
                if range.state == DeliveryState::Available && range.count == earlier.count {
                    range.released_at = earlier.released_at;
                }
            });
        }
    }
}
