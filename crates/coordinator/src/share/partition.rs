//! A partition as one share group reads it (KIP-932): which records are with whom, how often each was
//! handed out, and which are done with.
//!
//! What is in flight is a window over the log, in ranges of records with the same fate. It begins with
//! the first record that is not done with and ends behind the last one that was ever handed out.

use std::collections::BTreeMap;

use bytestring::ByteString;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::Monotonic;

use super::batch::{DeliveryState, StateBatch};

/// How a fetch counts records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AcquireMode {
    /// Whole batches of the log, as many as begin within the limit.
    Batches,
    /// Not one record more.
    Records,
}

/// What a member asks for.
#[derive(Debug, Clone, Copy)]
pub struct Acquire {
    /// How records are counted.
    pub mode: AcquireMode,
    /// Most records.
    pub records_max: i64,
    /// Ranges of the answer end at the batch that fills so many records.
    pub batch_size: i64,
}

/// What the group's settings say.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShareLimits {
    /// `share.delivery.count.limit`.
    pub delivery_count: i16,
    /// `share.partition.max.record.locks`: records of the window.
    pub window: i64,
    /// `share.record.lock.duration.ms`.
    pub lock_ms: i64,
    /// Whether the group has a dead-letter topic, where what is given up goes first (KIP-1191).
    pub dead_letters: bool,
}

/// Records that a member has now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Acquired {
    /// The first offset.
    pub first: i64,
    /// The last offset.
    pub last: i64,
    /// How often they were handed out, this time included.
    pub count: i16,
}

/// What a member says of records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Acknowledge {
    /// The first offset.
    pub first: i64,
    /// The last offset.
    pub last: i64,
    /// One type for all, or one for each.
    pub types: Vec<i8>,
}

/// Records that a group gave up, and that go to its dead-letter topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeadLetters {
    /// The first offset.
    pub first: i64,
    /// The last offset.
    pub last: i64,
    /// How often they were handed out.
    pub count: i16,
    /// A member rejected them; else they were handed out too often.
    pub rejected: bool,
}

/// What has to be stored.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShareChange {
    /// The start offset before the change.
    pub start_offset: i64,
    /// How many records from there on are done with, after it.
    pub complete_count: i32,
    /// The records that changed.
    pub batches: Vec<StateBatch>,
    /// Those of them that go to the dead-letter topic as soon as the change is stored.
    pub dead_letters: Vec<DeadLetters>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Range {
    last: i64,
    state: DeliveryState,
    count: i16,
    lock: Option<Lock>,
    /// The length of the range from which this one was split to isolate a failing record.
    whole: Option<i64>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Lock {
    member: ByteString,
    until: Monotonic,
}

/// See the module.
#[derive(Debug, Clone)]
pub struct SharePartition {
    limits: ShareLimits,
    start: i64,
    /// One past the last record that was ever handed out.
    end: i64,
    /// By their first offsets; they cover the window.
    ranges: BTreeMap<i64, Range>,
}

/// What a type of acknowledgement does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Done(DeliveryState),
    Reject,
    Release,
    Renew,
}

impl Verdict {
    const fn from_type(kind: i8) -> Option<Self> {
        Some(match kind {
            1 => Self::Done(DeliveryState::Acknowledged),
            2 => Self::Release,
            // A gap.
            0 => Self::Done(DeliveryState::Archived),
            3 => Self::Reject,
            4 => Self::Renew,
            _ => return None,
        })
    }
}

impl SharePartition {
    /// The partition as it is stored.
    #[must_use]
    pub fn new(limits: ShareLimits, start: i64, batches: &[StateBatch]) -> Self {
        let mut partition = Self { limits, start, end: start, ranges: BTreeMap::new() };
        let mut batches: Vec<&StateBatch> = batches.iter().filter(|b| b.is_valid()).collect();
        batches.sort_unstable_by_key(|batch| batch.first);
        for batch in batches {
            let first = batch.first.max(partition.end);
            if batch.last < first {
                continue;
            }
            // Locks are not stored: what is missing was with somebody.
            partition.append(first - 1, DeliveryState::Available, 0);
            partition.append(batch.last, batch.state, batch.count);
        }
        partition.advance();
        partition
    }

    fn append(&mut self, last: i64, state: DeliveryState, count: i16) {
        if last >= self.end {
            self.ranges.insert(self.end, Range { last, state, count, lock: None, whole: None });
            self.end = last + 1;
        }
    }

    /// Changes the limits from now on.
    pub fn set_limits(&mut self, limits: ShareLimits) {
        self.limits = limits;
    }

    /// The first offset that is not done with.
    #[must_use]
    pub fn start(&self) -> i64 {
        self.start
    }

    /// The offset after the in-flight window. No record from it on has been delivered.
    #[doc(hidden)]
    #[must_use]
    pub fn end(&self) -> i64 {
        self.end
    }

    /// From where on to read for the next one who asks. `None`: there is nothing to hand out until some of
    /// the window is done with.
    #[must_use]
    pub fn next_offset(&self) -> Option<i64> {
        let mut ranges = self.ranges.iter();
        let released = ranges.find(|(_, range)| range.state == DeliveryState::Available);
        match released {
            Some((first, _)) => Some(*first),
            None => (self.end - self.start < self.limits.window).then_some(self.end),
        }
    }

    /// The log begins at `offset` now: what was before it is gone.
    pub fn log_starts_at(&mut self, offset: i64) {
        if offset <= self.start {
            return;
        }
        self.split(offset);
        self.ranges = self.ranges.split_off(&offset);
        (self.start, self.end) = (offset, self.end.max(offset));
        self.advance();
    }

    /// Hands records of these batches of the log (first and last offsets, in order) to a member.
    pub fn acquire(
        &mut self,
        member: &ByteString,
        want: &Acquire,
        batches: &[(i64, i64)],
        now: Monotonic,
    ) -> Vec<Acquired> {
        let lock = Lock { member: member.clone(), until: now.plus_millis(self.limits.lock_ms) };
        let mut acquired: Vec<Acquired> = Vec::new();
        let mut total = 0;
        for (first, last) in batches {
            if total >= want.records_max {
                break;
            }
            let starts_anew =
                acquired.last().is_some_and(|a| a.last - a.first + 1 >= want.batch_size);
            let mut joins = !starts_anew;
            let mut last = *last;
            if last >= self.end && self.end - self.start >= self.limits.window {
                last = self.end - 1;
            }
            self.append(last, DeliveryState::Available, 0);
            let mut at = (*first).max(self.start);
            while at <= last && total < want.records_max {
                let Some((from, range)) = self.ranges.range(..=at).next_back() else { break };
                let (key, from, mut until) = (*from, at.max(*from), range.last.min(last));
                if range.state != DeliveryState::Available {
                    at = until + 1;
                    continue;
                }
                let count = range.count;
                let whole = range.whole.unwrap_or(range.last - from + 1);
                let piece = self.piece(count, whole);
                if let Some(piece) = piece {
                    if !acquired.is_empty() {
                        return acquired;
                    }
                    // A piece may span batches.
                    let read = batches.last().map_or(last, |(_, last)| *last);
                    let allowed = read.min(from.saturating_add(want.records_max - 1)).max(last);
                    until = range.last.min(allowed).min(from + piece - 1);
                    self.ranges.entry(key).and_modify(|range| range.whole = Some(whole));
                }
                if want.mode == AcquireMode::Records {
                    until = until.min(from + want.records_max - total - 1);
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
                if piece.is_some() {
                    return acquired;
                }
                (joins, at) = (true, until + 1);
            }
        }
        acquired
    }

    /// Records that were handed out often without success come in ever smaller pieces, in the end alone:
    /// one of them may be what makes the members fail. `None`: they are above suspicion.
    fn piece(&self, count: i16, whole: i64) -> Option<i64> {
        let limit = self.limits.delivery_count;
        let suspicious = 2.max(limit / 2 + limit % 2);
        if count < suspicious {
            return None;
        }
        if limit > 2 && count + 1 >= limit {
            return Some(1);
        }
        let halvings = u32::from((count - suspicious + 1).unsigned_abs()).min(62);
        Some((whole >> halvings).max(1))
    }

    /// Applies what a member says of records. One error undoes all.
    ///
    /// # Errors
    /// INVALID_REQUEST: what it says makes no sense. INVALID_RECORD_STATE: it does not have them.
    pub fn acknowledge(
        &mut self,
        member: &ByteString,
        said: &[Acknowledge],
        now: Monotonic,
    ) -> Result<Option<ShareChange>, ErrorCode> {
        let mut runs = Vec::new();
        for one in said {
            let distance = one.last.checked_sub(one.first).filter(|distance| *distance >= 0);
            let length = distance.and_then(|distance| distance.checked_add(1));
            let length = length.ok_or(ErrorCode::InvalidRequest)?;
            let is_single = one.types.len() == 1;
            if !is_single && i64::try_from(one.types.len()) != Ok(length) {
                return Err(ErrorCode::InvalidRequest);
            }
            let mut first = one.first;
            for types in one.types.chunk_by(|a, b| a == b) {
                let kind = types.first().and_then(|kind| Verdict::from_type(*kind));
                let verdict = kind.ok_or(ErrorCode::InvalidRequest)?;
                let run = i64::try_from(types.len()).unwrap_or(i64::MAX);
                let last = if is_single { one.last } else { first + (run - 1) };
                runs.push((first, last, verdict));
                first = last.saturating_add(1);
            }
        }
        for (first, last, _) in &runs {
            self.check_owner(member, (*first).max(self.start), *last)?;
        }
        // The same records twice: the second time they are not the member's any more.
        let mut order: Vec<(i64, i64)> =
            runs.iter().map(|(first, last, _)| (*first, *last)).collect();
        order.sort_unstable();
        if order.windows(2).any(|pair| matches!(pair, [a, b] if a.1 >= b.0.max(self.start))) {
            return Err(ErrorCode::InvalidRecordState);
        }
        let mut changed = ShareChange::default();
        for (first, last, verdict) in runs {
            self.settle((first.max(self.start), last), verdict, now, &mut changed);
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
        let is_its = |range: &Range| range.lock.as_ref().is_some_and(|lock| lock.member == *member);
        if ranges.all(|(_, range)| is_its(range)) {
            Ok(())
        } else {
            Err(ErrorCode::InvalidRecordState)
        }
    }

    fn settle(
        &mut self,
        (first, last): (i64, i64),
        verdict: Verdict,
        now: Monotonic,
        changed: &mut ShareChange,
    ) {
        if last < first {
            return;
        }
        self.split(first);
        self.split(last + 1);
        let (limit, lock_ms) = (self.limits.delivery_count, self.limits.lock_ms);
        let given_up = match self.limits.dead_letters {
            true => DeliveryState::Archiving,
            false => DeliveryState::Archived,
        };
        for (first, range) in self.ranges.range_mut(first..=last) {
            let state = match verdict {
                Verdict::Renew => {
                    if let Some(lock) = &mut range.lock {
                        lock.until = now.plus_millis(lock_ms);
                    }
                    continue;
                }
                Verdict::Release if range.count >= limit => given_up,
                Verdict::Reject => given_up,
                Verdict::Release => DeliveryState::Available,
                Verdict::Done(state) => state,
            };
            (range.state, range.lock) = (state, None);
            let (first, last, count) = (*first, range.last, range.count);
            changed.batches.push(StateBatch { first, last, state, count });
            if state == DeliveryState::Archiving {
                let rejected = verdict == Verdict::Reject;
                changed.dead_letters.push(DeadLetters { first, last, count, rejected });
            }
        }
    }

    /// What was on its way to the dead-letter topic when the state was stored.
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

    /// Records are in the dead-letter topic, or there is no way to it.
    pub fn archive(&mut self, first: i64, last: i64) -> Option<ShareChange> {
        self.finish(&[(first, last)], DeliveryState::Archiving)
    }

    /// Gives up batches of the log that nobody is to get, if nobody has them.
    pub fn give_up(&mut self, batches: &[(i64, i64)]) -> Option<ShareChange> {
        for (first, last) in batches {
            if *last >= (*first).max(self.start) && *first <= self.end {
                self.append(*last, DeliveryState::Available, 0);
            }
        }
        self.finish(batches, DeliveryState::Available)
    }

    /// Archives what is in a state.
    fn finish(&mut self, batches: &[(i64, i64)], of: DeliveryState) -> Option<ShareChange> {
        let mut changed = ShareChange::default();
        for (first, last) in batches {
            let first = (*first).max(self.start);
            if *last < first || self.end < first {
                continue;
            }
            self.split(first);
            self.split(last + 1);
            for (first, range) in self.ranges.range_mut(first..=*last) {
                if range.state == of {
                    range.state = DeliveryState::Archived;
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

    /// A member's session ends: what it has is free.
    pub fn release(&mut self, member: &ByteString, now: Monotonic) -> Option<ShareChange> {
        self.release_if(|lock| lock.member == *member, now)
    }

    /// Frees what members have had for too long.
    pub fn expire(&mut self, now: Monotonic) -> Option<ShareChange> {
        self.release_if(|lock| lock.until <= now, now)
    }

    fn release_if(&mut self, ends: impl Fn(&Lock) -> bool, now: Monotonic) -> Option<ShareChange> {
        let ranges = self.ranges.iter();
        let locked = ranges.filter(|(_, range)| range.lock.as_ref().is_some_and(&ends));
        let locked: Vec<(i64, i64)> = locked.map(|(first, range)| (*first, range.last)).collect();
        let mut changed = ShareChange::default();
        for range in locked {
            self.settle(range, Verdict::Release, now, &mut changed);
        }
        self.change(changed)
    }

    /// When the next lock runs out.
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

    /// The window begins behind what is done with, and neighbours with the same fate are one range.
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
                    if (last.state, last.count, &last.lock)
                        == (range.state, range.count, &range.lock) =>
                {
                    last.last = range.last;
                }
                _ => merged.extend(before.replace((first, range))),
            }
        }
        merged.extend(before);
        self.ranges = merged;
    }

    /// Has a range begin at `offset`, if there is one over it.
    fn split(&mut self, offset: i64) {
        let Some((first, range)) = self.ranges.range_mut(..offset).next_back() else { return };
        if *first < offset && range.last >= offset {
            let rest = range.clone();
            range.last = offset - 1;
            self.ranges.insert(offset, rest);
        }
    }
}
