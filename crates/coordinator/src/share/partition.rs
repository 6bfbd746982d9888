//! Tracks the acquisition locks, delivery counts and delivery states of one partition's records for
//! one share group (KIP-932), like Kafka's `SharePartition`.
//!
//! The in-flight window begins at the first record that is neither acknowledged nor archived. It
//! includes every later record that has been delivered. The window is stored as a sequence of
//! offset ranges without gaps or overlaps.

mod backoff;

use std::collections::BTreeMap;

use bytestring::ByteString;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::Monotonic;

pub use self::backoff::{RetryBackoff, WaitingRecords};
use super::batch::{DeliveryState, StateBatch};

/// How a ShareFetch applies its record limit (`share.acquire.mode`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AcquireMode {
    /// `batch_optimized`: acquires whole batches, so the last one may exceed the record limit.
    Batches,
    /// `record_limit`: never acquires more records than the limit.
    Records,
}

/// The limits of a ShareFetch request on the records that it acquires.
#[derive(Debug, Clone, Copy)]
pub struct Acquire {
    /// Whether `records_max` may be exceeded to complete a batch.
    pub mode: AcquireMode,
    /// The maximum number of records to acquire, from the request's `max_records`.
    pub records_max: i64,
    /// The preferred size of an acquired range, in records. Ranges are split at batch boundaries.
    pub batch_size: i64,
}

/// The group settings that govern a share partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShareLimits {
    /// `share.delivery.count.limit`: the maximum delivery attempts per record.
    pub delivery_count: i16,
    /// `share.partition.max.record.locks`: the maximum records in the in-flight window.
    pub window: i64,
    /// `share.record.lock.duration.ms`: the timeout of an acquisition lock.
    pub lock_ms: i64,
    /// Whether failed records are written to a dead-letter topic before they are archived
    /// (KIP-1191).
    pub dead_letters: bool,
}

/// A range of records that a fetch has acquired for a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Acquired {
    /// The first offset of the range.
    pub first: i64,
    /// The last offset of the range, inclusive.
    pub last: i64,
    /// The records' delivery count, including this delivery.
    pub count: i16,
}

/// An acknowledgement batch of a ShareFetch or ShareAcknowledge request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Acknowledge {
    /// The first offset of the range.
    pub first: i64,
    /// The last offset of the range, inclusive.
    pub last: i64,
    /// The acknowledge types: either one for the whole range, or one per offset.
    pub types: Vec<i8>,
}

/// A range of records to write to the group's dead-letter topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeadLetters {
    /// The first offset of the range.
    pub first: i64,
    /// The last offset of the range, inclusive.
    pub last: i64,
    /// The delivery count of every record in the range.
    pub count: i16,
    /// `true` if a member rejected the records, `false` if they reached the delivery count limit.
    pub rejected: bool,
}

/// A change of a share partition's state that must be written to the share coordinator.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShareChange {
    /// The share-partition start offset (SPSO) before the record states in `batches` are applied.
    pub start_offset: i64,
    /// The number of records at or above `start_offset` that are acknowledged or archived after the
    /// change.
    pub complete_count: i32,
    /// The new state of the offset ranges that changed.
    pub batches: Vec<StateBatch>,
    /// The ranges to write to the dead-letter topic once the change is persisted.
    pub dead_letters: Vec<DeadLetters>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Range {
    last: i64,
    state: DeliveryState,
    count: i16,
    lock: Option<Lock>,
    /// The length that this offset range had before repeated delivery failures caused it to be
    /// split. Each further redelivery acquires a smaller fraction of this length, to isolate the
    /// failing record.
    original_len: Option<i64>,
    /// When a member released these records, while they wait for the retry backoff.
    released_at: Option<Monotonic>,
}

impl Range {
    fn is_deliverable(&self) -> bool {
        self.state == DeliveryState::Available && self.released_at.is_none()
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Lock {
    member: ByteString,
    until: Monotonic,
}

/// The in-flight records of one partition for one share group, with their locks and delivery
/// counts.
#[derive(Debug, Clone)]
pub struct SharePartition {
    limits: ShareLimits,
    backoff: RetryBackoff,
    start: i64,
    /// The exclusive end offset of the in-flight window.
    end: i64,
    /// The ranges that cover `start..end`, keyed by first offset.
    ranges: BTreeMap<i64, Range>,
}

/// The effect of an acknowledge type on an acquired record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AckAction {
    Done(DeliveryState),
    Reject,
    /// The member asks for another delivery.
    Release,
    /// The lock has expired, or its member's session has closed.
    Unlock,
    Renew,
}

impl AckAction {
    const fn from_type(kind: i8) -> Option<Self> {
        Some(match kind {
            1 => Self::Done(DeliveryState::Acknowledged),
            2 => Self::Release,
            // Acknowledge type 0 marks a gap: an offset that has no record to deliver.
            0 => Self::Done(DeliveryState::Archived),
            3 => Self::Reject,
            4 => Self::Renew,
            _ => return None,
        })
    }
}

impl SharePartition {
    /// Restores a share partition from its persisted start offset and state batches.
    #[must_use]
    pub fn new(limits: ShareLimits, start: i64, batches: &[StateBatch]) -> Self {
        let mut partition = Self {
            limits,
            backoff: RetryBackoff::default(),
            start,
            end: start,
            ranges: BTreeMap::new(),
        };
        let mut batches: Vec<&StateBatch> = batches.iter().filter(|b| b.is_valid()).collect();
        batches.sort_unstable_by_key(|batch| batch.first);
        for batch in batches {
            let first = batch.first.max(partition.end);
            if batch.last < first {
                continue;
            }
            // The Acquired state is never persisted, so the stored offset ranges can have gaps. The
            // offsets in a gap become available.
            partition.append(first - 1, DeliveryState::Available, 0);
            partition.append(batch.last, batch.state, batch.count);
        }
        partition.advance();
        partition
    }

    fn append(&mut self, last: i64, state: DeliveryState, count: i16) {
        if last >= self.end {
            self.ranges.insert(
                self.end,
                Range { last, state, count, lock: None, original_len: None, released_at: None },
            );
            self.end = last + 1;
        }
    }

    /// Replaces the group settings. Existing acquisition locks keep their deadlines.
    pub fn set_limits(&mut self, limits: ShareLimits) {
        self.limits = limits;
    }

    /// The share partition's start offset: the first offset that is neither acknowledged nor
    /// archived.
    #[must_use]
    pub fn start(&self) -> i64 {
        self.start
    }

    /// The exclusive end offset of the in-flight records. No record at or above this offset has
    /// been delivered.
    #[doc(hidden)]
    #[must_use]
    pub fn end(&self) -> i64 {
        self.end
    }

    /// Returns the offset at which the next fetch reads the log. Returns `None` if the limit on
    /// in-flight records is reached and none of those records is available.
    #[must_use]
    pub fn next_offset(&self) -> Option<i64> {
        let mut ranges = self.ranges.iter();
        let released = ranges.find(|(_, range)| range.is_deliverable());
        match released {
            Some((first, _)) => Some(*first),
            None => (self.end - self.start < self.limits.window).then_some(self.end),
        }
    }

    /// Advances the start offset to the log start offset, dropping the state of deleted records.
    pub fn log_starts_at(&mut self, offset: i64) {
        if offset <= self.start {
            return;
        }
        self.split(offset);
        self.ranges = self.ranges.split_off(&offset);
        (self.start, self.end) = (offset, self.end.max(offset));
        self.advance();
    }

    /// Acquires available records for a member. `batches` has the first and last offset of each
    /// batch that was read from the log, in ascending order.
    pub fn acquire(
        &mut self,
        member: &ByteString,
        request: &Acquire,
        batches: &[(i64, i64)],
        now: Monotonic,
    ) -> Vec<Acquired> {
        let lock = Lock { member: member.clone(), until: now.plus_millis(self.limits.lock_ms) };
        let mut acquired: Vec<Acquired> = Vec::new();
        let mut total = 0;
        for (first, last) in batches {
            if total >= request.records_max {
                break;
            }
            let starts_new_range =
                acquired.last().is_some_and(|a| a.last - a.first + 1 >= request.batch_size);
            let mut joins = !starts_new_range;
            let mut last = *last;
            if last >= self.end && self.end - self.start >= self.limits.window {
                last = self.end - 1;
            }
            self.append(last, DeliveryState::Available, 0);
            let mut at = (*first).max(self.start);
            while at <= last && total < request.records_max {
                let Some((from, range)) = self.ranges.range(..=at).next_back() else { break };
                let (key, from, mut until) = (*from, at.max(*from), range.last.min(last));
                if !range.is_deliverable() {
                    at = until + 1;
                    continue;
                }
                let count = range.count;
                let original_len = range.original_len.unwrap_or(range.last - from + 1);
                let redelivery_limit = self.redelivery_limit(count, original_len);
                if let Some(redelivery_limit) = redelivery_limit {
                    if !acquired.is_empty() {
                        return acquired;
                    }
                    // The records of a size-limited redelivery may span several record batches, so
                    // look beyond the current batch, up to the last offset that was read.
                    let read = batches.last().map_or(last, |(_, last)| *last);
                    let allowed = read.min(from.saturating_add(request.records_max - 1)).max(last);
                    until = range.last.min(allowed).min(from + redelivery_limit - 1);
                    self.ranges
                        .entry(key)
                        .and_modify(|range| range.original_len = Some(original_len));
                }
                if request.mode == AcquireMode::Records {
                    until = until.min(from + request.records_max - total - 1);
                }
                self.split(from);
                self.split(until + 1);
                if let Some(range) = self.ranges.get_mut(&from) {
                    range.state = DeliveryState::Acquired;
                    range.count = count.saturating_add(1);
                    range.lock = Some(lock.clone());
                }
                total += until - from + 1;
                let count = count.saturating_add(1);
                match acquired.last_mut() {
                    Some(before) if joins && before.last + 1 == from && before.count == count => {
                        before.last = until;
                    }
                    _ => acquired.push(Acquired { first: from, last: until, count }),
                }
                if redelivery_limit.is_some() {
                    return acquired;
                }
                (joins, at) = (true, until + 1);
            }
        }
        acquired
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

    /// Applies a member's acknowledgements atomically: after an error, nothing has changed.
    ///
    /// # Errors
    /// INVALID_REQUEST if a batch is malformed or exceeds the in-flight window;
    /// INVALID_RECORD_STATE if the member does not hold the lock of every record.
    pub fn acknowledge(
        &mut self,
        member: &ByteString,
        acknowledgements: &[Acknowledge],
        now: Monotonic,
    ) -> Result<Option<ShareChange>, ErrorCode> {
        let mut runs = Vec::new();
        for batch in acknowledgements {
            let distance = batch.last.checked_sub(batch.first).filter(|distance| *distance >= 0);
            let length = distance.and_then(|distance| distance.checked_add(1));
            let length = length.ok_or(ErrorCode::InvalidRequest)?;
            let is_single = batch.types.len() == 1;
            if !is_single && i64::try_from(batch.types.len()) != Ok(length) {
                return Err(ErrorCode::InvalidRequest);
            }
            let mut first = batch.first;
            for types in batch.types.chunk_by(|a, b| a == b) {
                let kind = types.first().and_then(|kind| AckAction::from_type(*kind));
                let action = kind.ok_or(ErrorCode::InvalidRequest)?;
                let run = i64::try_from(types.len()).unwrap_or(i64::MAX);
                let last = if is_single { batch.last } else { first + (run - 1) };
                runs.push((first, last, action));
                first = last.saturating_add(1);
            }
        }
        for (first, last, _) in &runs {
            self.check_owner(member, (*first).max(self.start), *last)?;
        }
        // Reject overlapping batches: a record can be acknowledged only once per request.
        let mut order: Vec<(i64, i64)> =
            runs.iter().map(|(first, last, _)| (*first, *last)).collect();
        order.sort_unstable();
        if order.windows(2).any(|pair| matches!(pair, [a, b] if a.1 >= b.0.max(self.start))) {
            return Err(ErrorCode::InvalidRecordState);
        }
        let mut changed = ShareChange::default();
        for (first, last, action) in runs {
            self.apply_action((first.max(self.start), last), action, now, &mut changed);
        }
        Ok(self.change(changed))
    }

    fn check_owner(&self, member: &ByteString, first: i64, last: i64) -> Result<(), ErrorCode> {
        if last < first {
            return Ok(());
        }
        if last >= self.end {
            return Err(ErrorCode::InvalidRequest);
        }
        let mut ranges =
            self.ranges.range(..=last).rev().take_while(|(_, range)| range.last >= first);
        let is_owned =
            |range: &Range| range.lock.as_ref().is_some_and(|lock| lock.member == *member);
        if ranges.all(|(_, range)| is_owned(range)) {
            Ok(())
        } else {
            Err(ErrorCode::InvalidRecordState)
        }
    }

    fn apply_action(
        &mut self,
        (first, last): (i64, i64),
        action: AckAction,
        now: Monotonic,
        changed: &mut ShareChange,
    ) {
        if last < first {
            return;
        }
        self.split(first);
        self.split(last + 1);
        let (limit, lock_ms) = (self.limits.delivery_count, self.limits.lock_ms);
        let failed_state = match self.limits.dead_letters {
            true => DeliveryState::Archiving,
            false => DeliveryState::Archived,
        };
        for (first, range) in self.ranges.range_mut(first..=last) {
            let state = match action {
                AckAction::Renew => {
                    if let Some(lock) = &mut range.lock {
                        lock.until = now.plus_millis(lock_ms);
                    }
                    continue;
                }
                AckAction::Release | AckAction::Unlock if range.count >= limit => failed_state,
                AckAction::Reject => failed_state,
                AckAction::Release => {
                    range.released_at = self.backoff.is_enabled().then_some(now);
                    DeliveryState::Available
                }
                AckAction::Unlock => DeliveryState::Available,
                AckAction::Done(state) => state,
            };
            (range.state, range.lock) = (state, None);
            let (first, last, count) = (*first, range.last, range.count);
            changed.batches.push(StateBatch { first, last, state, count });
            if state == DeliveryState::Archiving {
                let rejected = action == AckAction::Reject;
                changed.dead_letters.push(DeadLetters { first, last, count, rejected });
            }
        }
    }

    /// Returns the offset ranges in the Archiving state. Their records may not have been written to
    /// the dead-letter topic yet.
    #[must_use]
    pub fn dead_letters(&self) -> Vec<DeadLetters> {
        let ranges = self.ranges.iter();
        let left = ranges.filter(|(_, range)| range.state == DeliveryState::Archiving);
        left.map(|(first, range)| DeadLetters {
            first: *first,
            last: range.last,
            count: range.count,
            rejected: range.count < self.limits.delivery_count,
        })
        .collect()
    }

    /// Moves the Archiving records in `first..=last` to Archived. Call this after their write to
    /// the dead-letter topic has succeeded or has been abandoned.
    pub fn archive(&mut self, first: i64, last: i64) -> Option<ShareChange> {
        self.archive_ranges(&[(first, last)])
    }

    /// Like [`Self::archive`], for several offset ranges in one change.
    #[doc(hidden)]
    pub fn archive_ranges(&mut self, ranges: &[(i64, i64)]) -> Option<ShareChange> {
        self.archive_in_state(ranges, DeliveryState::Archiving)
    }

    /// Archives the available records in the offset ranges `batches`. Use this for records that
    /// must never be delivered, such as the records of aborted transactions.
    pub fn give_up(&mut self, batches: &[(i64, i64)]) -> Option<ShareChange> {
        for (first, last) in batches {
            if *last >= (*first).max(self.start) && *first <= self.end {
                self.append(*last, DeliveryState::Available, 0);
            }
        }
        self.archive_in_state(batches, DeliveryState::Available)
    }

    /// Archives the records in `batches` whose state is `from`.
    fn archive_in_state(
        &mut self,
        batches: &[(i64, i64)],
        from: DeliveryState,
    ) -> Option<ShareChange> {
        let mut changed = ShareChange::default();
        for (first, last) in batches {
            let first = (*first).max(self.start);
            if *last < first || self.end < first {
                continue;
            }
            self.split(first);
            self.split(last + 1);
            for (first, range) in self.ranges.range_mut(first..=*last) {
                if range.state == from {
                    range.state = DeliveryState::Archived;
                    range.released_at = None;
                    let (last, count) = (range.last, range.count);
                    changed.batches.push(StateBatch {
                        first: *first,
                        last,
                        state: range.state,
                        count,
                    });
                }
            }
        }
        self.change(changed)
    }

    /// Releases all records that a member has acquired, when its share session closes.
    pub fn release(&mut self, member: &ByteString, now: Monotonic) -> Option<ShareChange> {
        self.release_if(|lock| lock.member == *member, now)
    }

    /// Releases the records whose acquisition locks have expired.
    pub fn expire(&mut self, now: Monotonic) -> Option<ShareChange> {
        self.release_if(|lock| lock.until <= now, now)
    }

    fn release_if(&mut self, ends: impl Fn(&Lock) -> bool, now: Monotonic) -> Option<ShareChange> {
        let ranges = self.ranges.iter();
        let locked = ranges.filter(|(_, range)| range.lock.as_ref().is_some_and(&ends));
        let locked: Vec<(i64, i64)> = locked.map(|(first, range)| (*first, range.last)).collect();
        let mut changed = ShareChange::default();
        for range in locked {
            self.apply_action(range, AckAction::Unlock, now, &mut changed);
        }
        self.change(changed)
    }

    /// Returns the time at which the next acquisition lock expires.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Monotonic> {
        self.ranges.values().filter_map(|range| range.lock.as_ref().map(|lock| lock.until)).min()
    }

    fn change(&mut self, changed: ShareChange) -> Option<ShareChange> {
        if changed.batches.is_empty() {
            return None;
        }
        let start_offset = self.start;
        let done = self.ranges.iter().filter(|(_, range)| range.state.is_final());
        let done: i64 = done.map(|(first, range)| range.last - first + 1).sum();
        let complete_count = i32::try_from(done).unwrap_or(i32::MAX);
        self.advance();
        Some(ShareChange { start_offset, complete_count, ..changed })
    }

    /// Moves the start offset past acknowledged and archived records. Also merges adjacent offset
    /// ranges that have the same state, delivery count, lock and delay.
    fn advance(&mut self) {
        while let Some(first) =
            self.ranges.first_entry().filter(|first| first.get().state.is_final())
        {
            self.start = first.remove().last + 1;
        }
        let mut before: Option<(i64, Range)> = None;
        let mut merged = BTreeMap::new();
        for (first, range) in std::mem::take(&mut self.ranges) {
            match &mut before {
                Some((_, last))
                    if (last.state, last.count, &last.lock, last.released_at)
                        == (range.state, range.count, &range.lock, range.released_at) =>
                {
                    last.last = range.last;
                }
                _ => merged.extend(before.replace((first, range))),
            }
        }
        merged.extend(before);
        self.ranges = merged;
    }

    /// Splits the range that contains `offset`, if any, so that a range begins at `offset`.
    fn split(&mut self, offset: i64) {
        let Some((first, range)) = self.ranges.range_mut(..offset).next_back() else { return };
        if *first < offset && range.last >= offset {
            let rest = range.clone();
            range.last = offset - 1;
            self.ranges.insert(offset, rest);
        }
    }
}
