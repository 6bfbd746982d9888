//! The persisted delivery state of a share partition's offset ranges. Overlapping ranges are merged
//! as by Kafka's `PersisterStateBatchCombiner`.

use std::collections::BTreeMap;

/// The delivery state of a record in a share partition. If two stored offset ranges overlap and
/// have the same delivery count, the state with the higher number applies to the overlap.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum DeliveryState {
    /// Any member of the group may acquire the record.
    #[default]
    Available = 0,
    /// A member holds the record's acquisition lock. This state is never persisted.
    Acquired = 1,
    /// A member has processed and accepted the record.
    Acknowledged = 2,
    /// The record will not be delivered again, and is being written to the dead-letter topic.
    Archiving = 3,
    /// The record will not be delivered again, although no member accepted it.
    Archived = 4,
}

impl DeliveryState {
    /// Decodes a persisted delivery state. `Acquired` and unknown values become `Available`.
    #[must_use]
    pub const fn from_number(number: i8) -> Self {
        match number {
            2 => Self::Acknowledged,
            3 => Self::Archiving,
            4 => Self::Archived,
            _ => Self::Available,
        }
    }

    /// Whether the state is terminal, so that the start offset may advance past the record.
    #[must_use]
    pub(crate) const fn is_final(self) -> bool {
        matches!(self, Self::Acknowledged | Self::Archived)
    }
}

/// A range of offsets with the same delivery state and delivery count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StateBatch {
    /// The first offset of the range.
    pub first: i64,
    /// The last offset of the range, inclusive.
    pub last: i64,
    /// The delivery state of every record in the range.
    pub state: DeliveryState,
    /// The delivery count of every record in the range.
    pub count: i16,
}

impl StateBatch {
    /// Whether the range is non-empty, has no negative offset, and `last + 1` does not overflow.
    pub(super) const fn is_valid(&self) -> bool {
        0 <= self.first && self.first <= self.last && self.last < i64::MAX
    }

    /// Whether this state applies where the batch overlaps `other` in the stored state.
    pub(super) fn supersedes(&self, other: &Self) -> bool {
        (self.count, self.state) >= (other.count, other.state)
    }

    /// Whether `next` begins right after this batch, with the same state and delivery count.
    fn is_continued_by(&self, next: &Self) -> bool {
        self.last + 1 == next.first && self.state == next.state && self.count == next.count
    }
}

/// Non-overlapping state batches, keyed by first offset. Adjacent ones differ in their state or delivery count.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct StateBatches(BTreeMap<i64, StateBatch>);

impl StateBatches {
    /// Inserts the state of an offset range. Where the range overlaps a stored range, the one with
    /// the higher delivery count wins. If the counts are equal, the higher [`DeliveryState`] wins.
    pub(super) fn put(&mut self, new: StateBatch) {
        if !new.is_valid() {
            return;
        }
        let below = self.0.range(..=new.last).rev();
        let mut overlapped: Vec<StateBatch> =
            below.map(|(_, batch)| *batch).take_while(|batch| batch.last >= new.first).collect();
        overlapped.reverse();
        let mut at = new.first;
        for old in &overlapped {
            self.0.remove(&old.first);
        }
        for old in overlapped {
            self.insert_non_empty(StateBatch { last: new.first - 1, ..old });
            self.insert_non_empty(StateBatch { first: at, last: old.first - 1, ..new });
            let (first, last) = (old.first.max(new.first), old.last.min(new.last));
            let wins = new.supersedes(&old);
            self.insert_non_empty(StateBatch { first, last, ..if wins { new } else { old } });
            self.insert_non_empty(StateBatch { first: new.last + 1, ..old });
            at = last + 1;
        }
        self.insert_non_empty(StateBatch { first: at, ..new });
    }

    fn insert_non_empty(&mut self, mut batch: StateBatch) {
        if batch.first > batch.last {
            return;
        }
        if let Some((_, before)) = self.0.range(..batch.first).next_back()
            && before.is_continued_by(&batch)
        {
            batch.first = before.first;
        }
        if let Some(&after) = self.0.get(&(batch.last + 1))
            && batch.is_continued_by(&after)
        {
            self.0.remove(&after.first);
            batch.last = after.last;
        }
        self.0.insert(batch.first, batch);
    }

    /// Returns the lowest offset from `start` on that is neither acknowledged nor archived.
    pub(super) fn first_unfinished(&self, mut start: i64) -> i64 {
        while let Some(batch) = self.0.get(&start).filter(|batch| batch.state.is_final()) {
            start = batch.last + 1;
        }
        start
    }

    /// Drops the state of all offsets below `start`.
    pub(super) fn prune_below(&mut self, start: i64) {
        while let Some(first) = self.0.first_entry().filter(|first| *first.key() < start) {
            let batch = first.remove();
            self.insert_non_empty(StateBatch { first: start, ..batch });
        }
    }

    /// Drops the state of `end` and all later offsets.
    pub(super) fn prune_from(&mut self, end: i64) {
        self.0.split_off(&end);
        if let Some(last) = self.0.values_mut().next_back() {
            last.last = last.last.min(end - 1);
        }
    }

    /// Returns the offset after the last batch.
    pub(super) fn end(&self) -> Option<i64> {
        self.0.values().next_back().map(|batch| batch.last.saturating_add(1))
    }

    /// Counts the offsets that are acknowledged or archived.
    pub(super) fn finished_offsets(&self) -> i64 {
        let finished = self.0.values().filter(|batch| batch.state.is_final());
        finished.fold(0, |sum, batch| sum.saturating_add(batch.last - batch.first + 1))
    }

    /// Returns the batches in order.
    pub(super) fn to_vec(&self) -> Vec<StateBatch> {
        self.0.values().copied().collect()
    }
}
