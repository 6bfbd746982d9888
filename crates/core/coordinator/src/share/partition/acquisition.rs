//! Acquires records for one ShareFetch, while the caller walks through the log in offset order.

use bytestring::ByteString;
use ottla_protocol::ids::Monotonic;

use super::ranges::{Lock, Range};
use super::{Acquire, AcquireMode, Acquired, ShareChange, SharePartition};
use crate::share::batch::DeliveryState;

/// An acquisition in progress. The caller reports each offset once, with [`Self::take`] or [`Self::skip`].
#[derive(Debug)]
pub struct Acquisition<'a> {
    partition: &'a mut SharePartition,
    request: Acquire,
    lock: Lock,
    acquired: Vec<Acquired>,
    total: i64,
    /// The last offset of a size-limited redelivery, which shares its fetch with no other records.
    isolated_last: Option<i64>,
    is_complete: bool,
    change: ShareChange,
}

impl SharePartition {
    /// Acquires available records for a member. `batches` has the first and last offset of each
    /// batch that was read from the log, in ascending order.
    pub fn acquire(
        &mut self,
        member: &ByteString,
        request: &Acquire,
        batches: &[(i64, i64)],
        now: Monotonic,
    ) -> Vec<Acquired> {
        let mut acquisition = self.begin_acquisition(member, request, now);
        for (first, last) in batches {
            acquisition.take(*first, *last);
        }
        acquisition.acquired
    }

    /// Like [`Self::acquire`], for a caller that reads only as much of the log as the acquisition needs.
    pub fn begin_acquisition(
        &mut self,
        member: &ByteString,
        request: &Acquire,
        now: Monotonic,
    ) -> Acquisition<'_> {
        Acquisition {
            request: *request,
            lock: Lock { member: member.clone(), until: now.plus_millis(self.limits.lock_ms) },
            acquired: Vec::new(),
            total: 0,
            isolated_last: None,
            is_complete: request.records_max <= 0,
            change: self.begin_change(),
            partition: self,
        }
    }

    /// Returns how many records with delivery count `count` one fetch may acquire; `None` means no
    /// limit. After repeated delivery failures, the limit halves with each further failure, and it
    /// is 1 for the last attempt. This isolates a record that makes consumers fail.
    fn redelivery_limit(&self, count: i16, original_len: i64) -> Option<i64> {
        let limit = self.limits.delivery_count;
        let throttle_from = 2.max(limit / 2 + limit % 2);
        if count < throttle_from {
            return None;
        }
        if limit > 2 && count + 1 >= limit {
            return Some(1);
        }
        let halvings = u32::from((count - throttle_from + 1).unsigned_abs()).min(62);
        Some((original_len >> halvings).max(1))
    }
}

impl Acquisition<'_> {
    /// Returns the lowest offset from `offset` on that this acquisition could take; `None` if it is complete.
    #[must_use]
    pub fn next_offset(&self, offset: i64) -> Option<i64> {
        if self.is_complete {
            return None;
        }
        self.partition.next_offset_from(offset)
    }

    /// The number of acquired records.
    #[must_use]
    pub const fn total(&self) -> i64 {
        self.total
    }

    /// Archives the available offsets in `first..=last`, which have no record to deliver. Leaves the acquired ones
    /// to their member, who may yet acknowledge them.
    pub fn skip(&mut self, first: i64, last: i64) {
        self.partition.skip(first, last, &mut self.change);
        self.partition.advance();
    }

    /// Acquires the available records in `first..=last`, which belong to one batch.
    pub fn take(&mut self, first: i64, last: i64) {
        if self.is_complete {
            return;
        }
        if let Some(isolated_last) = self.isolated_last {
            return self.continue_isolated(first, last, isolated_last);
        }
        self.partition.admit(last);
        let is_range_full = self
            .acquired
            .last()
            .is_some_and(|it| it.last - it.first + 1 >= self.request.batch_size);
        let mut may_join = !is_range_full;
        let mut at = first;
        while let Some(range) = self.next_range(at, last) {
            let from = at.max(range.first);
            let original_len = range.original_len.unwrap_or(range.last - from + 1);
            if let Some(limit) = self.partition.redelivery_limit(range.count, original_len) {
                let isolated = Range { original_len: Some(original_len), ..range };
                return self.begin_isolated(&isolated, from, last, limit);
            }
            let until = range.last.min(last).min(self.last_within_limit(from));
            self.lock(Acquired { first: from, last: until, count: range.count }, may_join);
            if self.total >= self.request.records_max {
                self.is_complete = true;
                return;
            }
            may_join = true;
            at = until + 1;
        }
    }

    /// Returns the acquired ranges, and the change that stores the skipped offsets.
    #[must_use]
    pub fn finish(self) -> (Vec<Acquired>, Option<ShareChange>) {
        (self.acquired, self.partition.finish_change(self.change))
    }

    /// Returns the first range with a deliverable record in `first..=last`.
    fn next_range(&self, first: i64, last: i64) -> Option<Range> {
        let ranges = &self.partition.ranges;
        let offset = ranges.next_deliverable(first).filter(|offset| *offset <= last)?;
        ranges.at(offset).cloned()
    }

    /// The last offset that the request's mode allows in a range that begins at `first`.
    fn last_within_limit(&self, first: i64) -> i64 {
        match self.request.mode {
            AcquireMode::Batches => i64::MAX,
            AcquireMode::Records => first.saturating_add(self.request.records_max - self.total - 1),
        }
    }

    /// Begins a redelivery of at most `limit` records of `range` at `first`, in a batch that ends at `batch_last`.
    fn begin_isolated(&mut self, range: &Range, first: i64, batch_last: i64, limit: i64) {
        if !self.acquired.is_empty() {
            self.is_complete = true;
            return;
        }
        let ranges = &mut self.partition.ranges;
        ranges.update(range.first, range.last, |it| it.original_len = range.original_len);
        let requested_last = first.saturating_add(self.request.records_max - 1).max(batch_last);
        let allowed_last = requested_last.min(self.last_within_limit(first));
        let isolated_last = range.last.min(allowed_last).min(first + limit - 1);
        self.isolated_last = Some(isolated_last);
        self.continue_isolated(first, batch_last, isolated_last);
    }

    /// The records of a size-limited redelivery may span several batches.
    fn continue_isolated(&mut self, first: i64, last: i64, isolated_last: i64) {
        let is_adjacent = self.acquired.last().is_none_or(|before| before.last + 1 == first);
        let next = if is_adjacent { self.next_range(first, first) } else { None };
        let Some(range) = next else {
            self.is_complete = true;
            return;
        };
        let last = last.min(isolated_last).min(range.last);
        self.lock(Acquired { first, last, count: range.count }, true);
        self.is_complete = last == isolated_last;
    }

    /// Locks records, whose delivery count does not include this delivery yet.
    fn lock(&mut self, records: Acquired, may_join: bool) {
        let Acquired { first, last, .. } = records;
        let count = records.count.saturating_add(1);
        self.partition.ranges.update(first, last, |range| {
            range.state = DeliveryState::Acquired;
            range.count = count;
            range.lock = Some(self.lock.clone());
        });
        self.total += last - first + 1;
        match self.acquired.last_mut() {
            Some(before) if may_join && before.last + 1 == first && before.count == count => {
                before.last = last;
            }
            _ => self.acquired.push(Acquired { first, last, count }),
        }
    }
}
