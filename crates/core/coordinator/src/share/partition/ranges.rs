//! The offset ranges of a share partition's in-flight window, with the indexes that keep each operation from visiting
//! all of them.

use std::collections::{BTreeMap, BTreeSet};

use bytestring::ByteString;
use ottla_protocol::ids::Monotonic;

use crate::share::batch::{DeliveryState, StateBatch};

/// Consecutive offsets in the same state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Range {
    pub(super) first: i64,
    pub(super) last: i64,
    pub(super) state: DeliveryState,
    pub(super) count: i16,
    pub(super) lock: Option<Lock>,
    /// The length that this offset range had before repeated delivery failures caused it to be
    /// split. Each further redelivery acquires a smaller fraction of this length, to isolate the
    /// failing record.
    pub(super) original_len: Option<i64>,
    /// When a member released these records, while they wait for the retry backoff.
    pub(super) released_at: Option<Monotonic>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Lock {
    pub(super) member: ByteString,
    pub(super) until: Monotonic,
}

/// A waiting range. Among the ranges with one delivery count, the order is that in which they are due.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Delay {
    pub(super) count: i16,
    pub(super) released_at: Monotonic,
    pub(super) first: i64,
}

/// Ranges without gaps or overlaps. Each index holds first offsets.
#[derive(Debug, Clone, Default)]
pub(super) struct Ranges {
    by_first: BTreeMap<i64, Range>,
    deliverable: BTreeSet<i64>,
    archiving: BTreeSet<i64>,
    by_lock_deadline: BTreeSet<(Monotonic, i64)>,
    delays: BTreeSet<Delay>,
    finished_offsets: i64,
    skipped_offsets: i64,
}

impl Range {
    pub(super) const fn new(batch: StateBatch) -> Self {
        let StateBatch { first, last, state, count } = batch;
        Self { first, last, state, count, lock: None, original_len: None, released_at: None }
    }

    pub(super) const fn len(&self) -> i64 {
        self.last - self.first + 1
    }

    pub(super) const fn to_batch(&self) -> StateBatch {
        StateBatch { first: self.first, last: self.last, state: self.state, count: self.count }
    }

    pub(super) fn is_deliverable(&self) -> bool {
        self.state == DeliveryState::Available && self.released_at.is_none()
    }

    /// Whether these offsets were archived without a delivery, as transaction markers are.
    fn is_skipped(&self) -> bool {
        self.state == DeliveryState::Archived && self.count == 0
    }

    fn delay(&self) -> Option<Delay> {
        Some(Delay { count: self.count, released_at: self.released_at?, first: self.first })
    }

    fn is_like(&self, other: &Self) -> bool {
        self.state == other.state
            && self.count == other.count
            && self.lock == other.lock
            && self.released_at == other.released_at
    }
}

impl Ranges {
    /// The number of offsets that are acknowledged or archived.
    pub(super) const fn finished_offsets(&self) -> i64 {
        self.finished_offsets
    }

    /// The number of finished offsets that were never delivered.
    pub(super) const fn skipped_offsets(&self) -> i64 {
        self.skipped_offsets
    }

    /// Returns the range that contains `offset`.
    pub(super) fn at(&self, offset: i64) -> Option<&Range> {
        let (_, range) = self.by_first.range(..=offset).next_back()?;
        (offset <= range.last).then_some(range)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Range> {
        self.by_first.values()
    }

    /// Returns the ranges that contain any of the offsets `first..=last`, in descending order.
    pub(super) fn overlapping(&self, first: i64, last: i64) -> impl Iterator<Item = &Range> {
        let below = self.by_first.range(..=last).rev().map(|(_, range)| range);
        below.take_while(move |range| range.last >= first)
    }

    /// Returns the lowest offset from `offset` on that a fetch may acquire.
    pub(super) fn next_deliverable(&self, offset: i64) -> Option<i64> {
        if self.at(offset).is_some_and(Range::is_deliverable) {
            return Some(offset);
        }
        self.deliverable.range(offset..).next().copied()
    }

    pub(super) fn archiving(&self) -> impl Iterator<Item = &Range> {
        self.archiving.iter().filter_map(|first| self.by_first.get(first))
    }

    /// Returns the acquired ranges, in the order in which their locks expire.
    pub(super) fn locked(&self) -> impl Iterator<Item = &Range> {
        self.by_lock_deadline.iter().filter_map(|(_, first)| self.by_first.get(first))
    }

    /// Returns, for each delivery count, the waiting range that was released first.
    pub(super) fn oldest_delays(&self) -> impl Iterator<Item = Delay> {
        std::iter::successors(self.delays.first().copied(), |delay| {
            let count = delay.count.checked_add(1)?;
            let lowest = Delay { count, released_at: Monotonic(0), first: i64::MIN };
            self.delays.range(lowest..).next().copied()
        })
    }

    /// Adds a range whose offsets have none, and merges it with its neighbours if they are alike.
    pub(super) fn add(&mut self, mut range: Range) {
        if let Some(before) = self.remove_at(range.first - 1, |other| other.is_like(&range)) {
            range = Range { last: range.last, ..before };
        }
        if let Some(after) = self.remove_at(range.last + 1, |other| other.is_like(&range)) {
            range.last = after.last;
        }
        self.insert(range);
    }

    /// Applies `change` to each part of a range within `first..=last`, in ascending order. It must keep the offsets.
    pub(super) fn update(&mut self, first: i64, last: i64, mut change: impl FnMut(&mut Range)) {
        for mut range in self.cut(first, last) {
            change(&mut range);
            self.add(range);
        }
    }

    /// Removes and returns the offsets `first..=last`, in ascending order.
    pub(super) fn cut(&mut self, first: i64, last: i64) -> Vec<Range> {
        let mut parts = Vec::new();
        if last < first {
            return parts;
        }
        let overlapping: Vec<i64> = self.overlapping(first, last).map(|it| it.first).collect();
        for key in overlapping.into_iter().rev() {
            let Some(mut range) = self.remove(key) else { continue };
            if range.first < first {
                self.insert(Range { last: first - 1, ..range.clone() });
                range.first = first;
            }
            if range.last > last {
                self.insert(Range { first: last + 1, ..range.clone() });
                range.last = last;
            }
            parts.push(range);
        }
        parts
    }

    /// Removes and returns the range that contains `offset`, if it is finished.
    pub(super) fn remove_finished(&mut self, offset: i64) -> Option<Range> {
        self.remove_at(offset, |range| range.state.is_final())
    }

    /// Merges the finished range at `offset` with all adjacent finished ranges, whatever their states and delivery
    /// counts are. The result has the state that wins where stored ranges overlap, so that writing it merges those too.
    pub(super) fn merge_finished(&mut self, offset: i64) -> Option<StateBatch> {
        let mut merged = self.remove_finished(offset)?.to_batch();
        while let Some(neighbour) =
            self.remove_finished(merged.first - 1).or_else(|| self.remove_finished(merged.last + 1))
        {
            let neighbour = neighbour.to_batch();
            merged = StateBatch {
                first: merged.first.min(neighbour.first),
                last: merged.last.max(neighbour.last),
                ..if neighbour.supersedes(&merged) { neighbour } else { merged }
            };
        }
        self.insert(Range::new(merged));
        Some(merged)
    }

    fn remove_at(&mut self, offset: i64, is_wanted: impl Fn(&Range) -> bool) -> Option<Range> {
        let first = self.at(offset).filter(|range| is_wanted(range))?.first;
        self.remove(first)
    }

    fn insert(&mut self, range: Range) {
        self.set_indexed(&range, true);
        self.by_first.insert(range.first, range);
    }

    fn remove(&mut self, first: i64) -> Option<Range> {
        let range = self.by_first.remove(&first)?;
        self.set_indexed(&range, false);
        Some(range)
    }

    fn set_indexed(&mut self, range: &Range, is_present: bool) {
        if range.is_deliverable() {
            set_member(&mut self.deliverable, range.first, is_present);
        }
        if range.state == DeliveryState::Archiving {
            set_member(&mut self.archiving, range.first, is_present);
        }
        if let Some(lock) = &range.lock {
            set_member(&mut self.by_lock_deadline, (lock.until, range.first), is_present);
        }
        if let Some(delay) = range.delay() {
            set_member(&mut self.delays, delay, is_present);
        }
        let offsets = if is_present { range.len() } else { -range.len() };
        if range.state.is_final() {
            self.finished_offsets += offsets;
        }
        if range.is_skipped() {
            self.skipped_offsets += offsets;
        }
    }
}

fn set_member<T: Ord>(set: &mut BTreeSet<T>, value: T, is_member: bool) {
    if is_member {
        set.insert(value);
    } else {
        set.remove(&value);
    }
}
