//! Delays the redelivery of records that a member has released. Kafka has no counterpart.
//!
//! A waiting record is in the Available state, and is stored as such; only its range in memory has the time of the
//! release. The delay follows from the current settings, so a change also applies to the records that already wait.

use ottla_protocol::ids::Monotonic;

use super::{Range, SharePartition};
use crate::share::batch::DeliveryState;

/// The delay before a released record is delivered again. The default is none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RetryBackoff {
    /// The delay after the first delivery, which doubles with each further one.
    pub initial_ms: i64,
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
    /// Whether the in-flight window is full and begins with a waiting record, so that no new record is delivered.
    pub holds_window: bool,
}

impl RetryBackoff {
    pub(super) const fn is_enabled(self) -> bool {
        self.initial_ms > 0
    }

    /// When a range may be delivered again; `None` unless it waits.
    fn due(self, range: &Range) -> Option<Monotonic> {
        let doublings = range.count.saturating_sub(1).clamp(0, 62);
        let delay_ms = self.initial_ms.saturating_mul(1 << doublings).min(self.max_ms);
        Some(range.released_at?.plus_millis(delay_ms))
    }
}

#[doc(hidden)]
impl SharePartition {
    /// Replaces the retry backoff.
    pub fn set_backoff(&mut self, backoff: RetryBackoff) {
        self.backoff = backoff;
    }

    /// Returns when the next waiting record is due. That time has passed if [`Self::end_delays`] has not run since.
    #[must_use]
    pub fn next_due(&self) -> Option<Monotonic> {
        self.ranges.values().filter_map(|range| self.backoff.due(range)).min()
    }

    /// Lets fetches acquire the waiting records that are due.
    pub fn end_delays(&mut self, now: Monotonic) {
        let backoff = self.backoff;
        let is_due = |range: &&mut Range| backoff.due(range).is_some_and(|due| due <= now);
        let mut has_changed = false;
        for range in self.ranges.values_mut().filter(is_due) {
            range.released_at = None;
            has_changed = true;
        }
        if has_changed {
            self.advance();
        }
    }

    /// Summarizes the records that are not due at `now`, if there are any.
    #[must_use]
    pub fn waiting(&self, now: Monotonic) -> Option<WaitingRecords> {
        let is_full = self.end - self.start >= self.limits.window;
        let ranges = self.ranges.iter().filter_map(|(first, range)| {
            Some(WaitingRecords {
                count: range.last - first + 1,
                first_offset: *first,
                next_due: self.backoff.due(range).filter(|due| *due > now)?,
                holds_window: is_full && *first == self.start,
            })
        });
        ranges.reduce(|sum, next| WaitingRecords {
            count: sum.count + next.count,
            next_due: sum.next_due.min(next.next_due),
            ..sum
        })
    }

    /// Copies the delays of an earlier state to one that has just been loaded. A record waits only if its delivery count is
    /// unchanged, so a reset of the group's offsets ends all delays.
    pub fn restore_delays(&mut self, earlier: &Self) {
        for (first, earlier) in
            earlier.ranges.iter().filter(|(_, range)| range.released_at.is_some())
        {
            self.split(*first);
            self.split(earlier.last + 1);
            for (_, range) in self.ranges.range_mut(*first..=earlier.last) {
                if (range.state, range.count) == (DeliveryState::Available, earlier.count) {
                    range.released_at = earlier.released_at;
                }
            }
        }
        self.advance();
    }
}
