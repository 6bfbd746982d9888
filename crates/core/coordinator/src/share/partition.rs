//! Tracks the acquisition locks, delivery counts and delivery states of one partition's records for
//! one share group (KIP-932), like Kafka's `SharePartition`.
//!
//! The in-flight window begins at the first record that is neither acknowledged nor archived. It
//! includes every later record that has been delivered. The window is stored as a sequence of
//! offset ranges without gaps or overlaps.
//!
//! Without a retry backoff, [`ShareLimits::window`] limits the window's length, as in Kafka. With one, a record may
//! stay unfinished for a long time, so the limit applies to the unfinished records; with the default one, only while a
//! record waits. The finished ones between them
//! then form single ranges, in memory and in the stored state, which bounds the ranges to twice the limit.

mod acquisition;
mod backoff;
mod ranges;
mod report;

use bytestring::ByteString;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::Monotonic;

pub use self::acquisition::Acquisition;
pub use self::backoff::{RetryBackoff, WaitingRecords};
use self::ranges::{Lock, Range, Ranges};
pub use self::report::{DeliveryFailures, UnfinishedRecords};
use super::batch::{DeliveryState, StateBatch};

/// The length of the window at which it admits no new record. The stored number of finished offsets has 32 bits.
const WINDOW_OFFSETS_MAX: i64 = 2_000_000_000;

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
    /// Whether records that reach the delivery count limit get dead letters even without such a topic.
    pub keeps_exhausted: bool,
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

/// The in-flight records of one partition for one share group, with their locks and delivery
/// counts.
#[derive(Debug, Clone)]
pub struct SharePartition {
    limits: ShareLimits,
    backoff: RetryBackoff,
    start: i64,
    /// The exclusive end offset of the in-flight window.
    end: i64,
    /// The ranges that cover `start..end`.
    ranges: Ranges,
    failures: DeliveryFailures,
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
            ranges: Ranges::default(),
            failures: DeliveryFailures::default(),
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
            self.ranges.add(Range::new(StateBatch { first: self.end, last, state, count }));
            self.end = last + 1;
        }
    }

    /// Extends the window towards `last`, as far as it has room.
    fn admit(&mut self, last: i64) {
        let last = last.min(self.end.saturating_add(self.room() - 1));
        self.append(last, DeliveryState::Available, 0);
    }

    /// Returns how many new offsets may enter the window.
    fn room(&self) -> i64 {
        let offsets = self.end - self.start;
        if offsets >= WINDOW_OFFSETS_MAX {
            return 0;
        }
        if self.limits_unfinished_records() {
            let unfinished = offsets - self.ranges.finished_offsets();
            return (self.limits.window - unfinished).max(0);
        }
        // A window that is not full admits a whole batch.
        let is_full = offsets - self.ranges.skipped_offsets() >= self.limits.window;
        if is_full { 0 } else { i64::MAX }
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
    #[must_use]
    pub fn end(&self) -> i64 {
        self.end
    }

    /// Returns the offset at which the next fetch reads the log. Returns `None` if the limit on
    /// in-flight records is reached and none of those records is available.
    #[must_use]
    pub fn next_offset(&self) -> Option<i64> {
        self.next_offset_from(self.start)
    }

    fn next_offset_from(&self, offset: i64) -> Option<i64> {
        let new_offset = (self.room() > 0).then_some(self.end.max(offset));
        self.ranges.next_deliverable(offset).or(new_offset)
    }

    /// Advances the start offset to the log start offset, dropping the state of deleted records.
    pub fn log_starts_at(&mut self, offset: i64) {
        if offset <= self.start {
            return;
        }
        for range in self.ranges.cut(self.start, offset - 1) {
            if range.state == DeliveryState::Available && range.count > 0 {
                self.failures.discarded += range.len().unsigned_abs();
            }
        }
        self.start = offset;
        self.end = self.end.max(offset);
        self.advance();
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
        let overlaps = |pair: &[(i64, i64)]| {
            let &[(_, last), (next_first, _)] = pair else { return false };
            last >= next_first.max(self.start)
        };
        if order.windows(2).any(overlaps) {
            return Err(ErrorCode::InvalidRecordState);
        }
        let mut change = self.begin_change();
        for (first, last, action) in runs {
            self.apply_action((first.max(self.start), last), action, now, &mut change);
        }
        Ok(self.finish_change(change))
    }

    fn check_owner(&self, member: &ByteString, first: i64, last: i64) -> Result<(), ErrorCode> {
        if last < first {
            return Ok(());
        }
        if last >= self.end {
            return Err(ErrorCode::InvalidRequest);
        }
        let is_owned =
            |range: &Range| range.lock.as_ref().is_some_and(|lock| lock.member == *member);
        if self.ranges.overlapping(first, last).all(is_owned) {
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
        change: &mut ShareChange,
    ) {
        for mut range in self.ranges.cut(first, last) {
            if action == AckAction::Renew {
                let until = now.plus_millis(self.limits.lock_ms);
                range.lock = range.lock.map(|lock| Lock { until, ..lock });
            } else {
                self.unlock(&mut range, action, now, change);
                change.batches.push(range.to_batch());
            }
            self.ranges.add(range);
        }
    }

    /// Ends the delivery of an acquired range.
    fn unlock(
        &mut self,
        range: &mut Range,
        action: AckAction,
        now: Monotonic,
        change: &mut ShareChange,
    ) {
        range.lock = None;
        if let AckAction::Done(state) = action {
            range.state = state;
            return;
        }
        let rejected = action == AckAction::Reject;
        let is_exhausted = range.count >= self.limits.delivery_count;
        if !rejected && !is_exhausted {
            let is_delayed = action == AckAction::Release && self.backoff.delays(range.count);
            range.state = DeliveryState::Available;
            range.released_at = is_delayed.then_some(now);
            return;
        }
        if self.limits.dead_letters || (self.limits.keeps_exhausted && !rejected) {
            range.state = DeliveryState::Archiving;
            let Range { first, last, count, .. } = *range;
            change.dead_letters.push(DeadLetters { first, last, count, rejected });
        } else {
            range.state = DeliveryState::Archived;
            self.failures.discarded += range.len().unsigned_abs();
        }
        if is_exhausted {
            self.failures.add_exhausted(range);
        }
    }

    /// Returns the offset ranges in the Archiving state. Their records may not have been written to
    /// the dead-letter topic yet.
    #[must_use]
    pub fn dead_letters(&self) -> Vec<DeadLetters> {
        let letters = self.ranges.archiving().map(|range| DeadLetters {
            first: range.first,
            last: range.last,
            count: range.count,
            // Without a dead-letter topic, only exhausted records wait here, even if the limit has risen since.
            rejected: self.limits.dead_letters && range.count < self.limits.delivery_count,
        });
        letters.collect()
    }

    /// Moves the Archiving records in these offset ranges to Archived. Call this after their write to
    /// the dead-letter topic has succeeded or has been abandoned.
    pub fn archive(&mut self, ranges: &[(i64, i64)]) -> Option<ShareChange> {
        let mut change = self.begin_change();
        for (first, last) in ranges {
            self.archive_in_state(*first, *last, DeliveryState::Archiving, &mut change);
        }
        self.finish_change(change)
    }

    /// Archives the available records in the offset ranges `batches`. Use this for records that
    /// must never be delivered, such as the records of aborted transactions.
    pub fn give_up(&mut self, batches: &[(i64, i64)]) -> Option<ShareChange> {
        let mut change = self.begin_change();
        for (first, last) in batches {
            self.skip(*first, *last, &mut change);
        }
        self.finish_change(change)
    }

    /// Archives the available offsets in `first..=last`, including new ones that adjoin the window.
    fn skip(&mut self, first: i64, last: i64, change: &mut ShareChange) {
        if first <= last && first <= self.end {
            self.append(last, DeliveryState::Available, 0);
            self.archive_in_state(first, last, DeliveryState::Available, change);
        }
    }

    /// Archives the records in `first..=last` whose state is `from`.
    fn archive_in_state(
        &mut self,
        first: i64,
        last: i64,
        from: DeliveryState,
        change: &mut ShareChange,
    ) {
        self.ranges.update(first, last, |range| {
            if range.state == from {
                range.state = DeliveryState::Archived;
                range.released_at = None;
                change.batches.push(range.to_batch());
            }
        });
    }

    /// Releases all records that a member has acquired, when its share session closes.
    pub fn release(&mut self, member: &ByteString, now: Monotonic) -> Option<ShareChange> {
        let is_owned =
            |range: &&Range| range.lock.as_ref().is_some_and(|lock| lock.member == *member);
        let owned = self.ranges.locked().filter(is_owned).cloned().collect();
        self.unlock_all(owned, now)
    }

    /// Releases the records whose acquisition locks have expired.
    pub fn expire(&mut self, now: Monotonic) -> Option<ShareChange> {
        let has_expired =
            |range: &&Range| range.lock.as_ref().is_some_and(|lock| lock.until <= now);
        let expired: Vec<Range> = self.ranges.locked().take_while(has_expired).cloned().collect();
        self.failures.expired_locks += expired.iter().map(Range::len).sum::<i64>().unsigned_abs();
        self.unlock_all(expired, now)
    }

    fn unlock_all(&mut self, mut locked: Vec<Range>, now: Monotonic) -> Option<ShareChange> {
        locked.sort_unstable_by_key(|range| range.first);
        let mut change = self.begin_change();
        for range in locked {
            self.apply_action((range.first, range.last), AckAction::Unlock, now, &mut change);
        }
        self.finish_change(change)
    }

    /// Returns the time at which the next acquisition lock expires.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Monotonic> {
        Some(self.ranges.locked().next()?.lock.as_ref()?.until)
    }

    fn begin_change(&self) -> ShareChange {
        ShareChange { start_offset: self.start, ..ShareChange::default() }
    }

    fn finish_change(&mut self, mut change: ShareChange) -> Option<ShareChange> {
        if change.batches.is_empty() {
            return None;
        }
        if self.limits_unfinished_records() {
            change.batches = self.merge_finished(change.batches);
        }
        self.advance();
        let finished = self.start - change.start_offset + self.ranges.finished_offsets();
        change.complete_count = i32::try_from(finished).unwrap_or(i32::MAX);
        Some(change)
    }

    /// Merges the finished ranges among `changed` with their finished neighbours, and returns the batches to store.
    fn merge_finished(&mut self, mut changed: Vec<StateBatch>) -> Vec<StateBatch> {
        changed.sort_unstable_by_key(|batch| batch.first);
        let mut merged: Vec<StateBatch> = Vec::new();
        for batch in changed {
            if merged.last().is_none_or(|previous| previous.last < batch.last) {
                merged.push(self.ranges.merge_finished(batch.last).unwrap_or(batch));
            }
        }
        merged
    }

    /// Moves the start offset past acknowledged and archived records.
    fn advance(&mut self) {
        while let Some(range) = self.ranges.remove_finished(self.start) {
            self.start = range.last + 1;
        }
    }
}
