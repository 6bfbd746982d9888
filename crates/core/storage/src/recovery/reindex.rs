//! Validates the batches of a segment, and rebuilds its offset index and time index from them.

use ottla_protocol::ids::{LeaderEpoch, Offset, Timestamp};

use crate::epochs::{EpochCache, EpochEntry};
use crate::error::{Context, StorageError};
use crate::location::{LogLocation, ext};
use crate::resync::{Place, resume_after};
use crate::scan::{Defect, Entry, SCAN_CHUNK, SEEK_CHUNK, Scanner, Step};
use crate::segment::{Indexing, Segment};
use crate::txn_index;

/// Scans a segment and rebuilds its offset and time indexes.
pub(super) struct Reindexer<'a> {
    pub(super) loc: &'a LogLocation,
    pub(super) interval: u32,
    /// Whether to verify each batch's CRC.
    pub(super) verify_crc: bool,
    /// An offset at which a flushed batch must end.
    pub(super) batch_end: Option<Offset>,
    /// The offset from which no gap may precede the last batch. No later batch shows whether that one is misplaced.
    pub(super) dense_from: Option<Offset>,
    /// The part in which the scan passes damage. `None` if it ends at any invalid batch.
    pub(super) durable: Option<Durable<'a>>,
}

/// The part of a segment that was synced, so that no crash explains an invalid batch in it.
#[derive(Clone, Copy)]
pub(super) struct Durable<'a> {
    pub(super) end: Offset,
    /// Whether `end` is the next segment's base offset.
    pub(super) is_whole: bool,
    /// The checkpointed leader epochs, which were synced with those batches.
    pub(super) epochs: &'a [EpochEntry],
}

/// The offsets and leader epochs that recovery collects while it reindexes a segment.
pub(super) struct ScanSummary {
    pub(super) next: Offset,
    /// The base offset of the first batch.
    pub(super) first: Option<Offset>,
    /// The last batch, unless damage follows it.
    pub(super) last: Option<Entry>,
    pub(super) since_index: u32,
    pub(super) epochs: Vec<(LeaderEpoch, Offset)>,
    /// The highest of `epochs` that has two witnesses: two batches, or a batch and the checkpoint.
    confirmed_epoch: Option<LeaderEpoch>,
    /// Why a batch's leader epoch is not among `epochs`.
    pub(super) disputed_epoch: Option<String>,
}

impl ScanSummary {
    pub(super) const fn new(base: Offset) -> Self {
        Self {
            next: base,
            first: None,
            last: None,
            since_index: 0,
            epochs: Vec::new(),
            confirmed_epoch: None,
            disputed_epoch: None,
        }
    }

    /// Takes the checkpoint's leader epoch for a durable last batch that alone has a higher one, until a peer decides.
    pub(super) fn doubt_last_epoch(&mut self, durable: Durable<'_>) {
        let Some((own, start)) = self.lone_last_epoch() else { return };
        let listed = durable.epochs.iter().rfind(|entry| entry.start_offset <= start);
        if let Some(listed) = listed
            && self.next <= durable.end
            && own > listed.epoch
        {
            self.replace_last_epoch(listed.epoch);
        }
    }

    /// Doubts a last batch that alone has a leader epoch above the metadata's, which is `reached`. The epochs that were
    /// `known` before the scan may show that the metadata is stale instead.
    pub(super) fn doubt_future_epoch(&mut self, reached: Option<LeaderEpoch>, known: &EpochCache) {
        let Some(((own, start), reached)) = self.lone_last_epoch().zip(reached) else { return };
        let previous = self.epochs.iter().rev().nth(1).map(|(epoch, _)| *epoch);
        let Some(previous) = previous.or_else(|| known.epoch_at(start.plus(-1))) else { return };
        let expected = known.epoch_at(start).unwrap_or(previous).max(previous);
        if own > reached.max(expected) {
            self.replace_last_epoch(expected);
        }
    }

    /// The last leader epoch and its start, if only the last batch has it.
    fn lone_last_epoch(&self) -> Option<(LeaderEpoch, Offset)> {
        self.epochs
            .last()
            .copied()
            .filter(|(_, start)| Some(*start) == self.last.map(|it| it.base_offset))
    }

    fn replace_last_epoch(&mut self, listed: LeaderEpoch) {
        let Some((own, start)) = self.epochs.pop() else { return };
        self.add_epoch(listed, start);
        self.disputed_epoch = Some(format!(
            "it lists epoch {listed} for the batch at offset {start}, which has epoch {own}"
        ));
    }

    /// Passes the damage that ends before `end`. Only the checkpoint knows its leader epochs.
    fn skip_to(&mut self, end: Offset, checkpointed: &[EpochEntry]) {
        let offsets = self.next..end;
        for entry in checkpointed.iter().filter(|entry| offsets.contains(&entry.start_offset)) {
            self.add_epoch(entry.epoch, entry.start_offset);
        }
        self.first.get_or_insert(self.next);
        (self.last, self.next) = (None, end);
    }

    fn add_epoch(&mut self, epoch: LeaderEpoch, start: Offset) {
        if self.epochs.last().is_none_or(|&(last, _)| last < epoch) {
            self.epochs.push((epoch, start));
        }
    }

    fn add(&mut self, entry: &Entry) {
        let epoch = entry.leader_epoch;
        if self.epochs.last().is_some_and(|(latest, _)| *latest == epoch) {
            self.confirmed_epoch = Some(epoch);
        }
        // Epochs never decrease, so an earlier, higher one with only one witness is corrupt.
        let is_outlier = |(previous, _): &mut (LeaderEpoch, Offset)| {
            (LeaderEpoch(0)..*previous).contains(&epoch) && Some(*previous) > self.confirmed_epoch
        };
        let start = self.epochs.pop_if(is_outlier).map_or(entry.base_offset, |(_, start)| start);
        self.add_epoch(epoch, start);
        self.first.get_or_insert(entry.base_offset);
        self.last = Some(*entry);
        self.next = entry.next_offset();
    }
}

impl Reindexer<'_> {
    /// Indexes the batches from position `start`, and sets the segment's size to the end of the
    /// last valid one, or of durable damage. If other invalid bytes follow, returns the reason.
    pub(super) fn index(
        &self,
        segment: &mut Segment,
        mut start: u32,
        end: u32,
        summary: &mut ScanSummary,
    ) -> Result<Option<Defect>, StorageError> {
        loop {
            let defect = self.index_run(segment, start, end, summary)?;
            let is_damage = |it: &Durable<'_>| defect.is_some() && summary.next < it.end;
            let Some(durable) = self.durable.filter(is_damage) else { return Ok(defect) };
            let damage = Place { position: segment.size, offset: summary.next };
            let Some(resumed) = self.end_of_damage(segment, damage, end, durable)? else {
                return Ok(defect);
            };
            summary.doubt_last_epoch(durable);
            summary.skip_to(resumed.offset, durable.epochs);
            start = resumed.position;
        }
    }

    /// Returns the place behind durable damage; `None` if the files do not show where the log ends.
    fn end_of_damage(
        &self,
        segment: &Segment,
        damage: Place,
        file_size: u32,
        durable: Durable<'_>,
    ) -> Result<Option<Place>, StorageError> {
        let (file, path) = (segment.file(self.loc)?, self.loc.path(segment.base, ext::LOG));
        let resumed = resume_after(&*file, damage, file_size, durable.end.plus(1));
        if let Some(resumed) = resumed.context("read", &path)? {
            return Ok(Some(resumed));
        }
        if durable.is_whole {
            return Ok(Some(Place { position: file_size, offset: durable.end }));
        }
        // The last durable batch has no successor, but its header may still confirm the recovery point.
        let step = Scanner::new(&*file, damage.position, file_size, SEEK_CHUNK).step();
        let Step::Entry { position, entry } = step.context("read", &path)? else { return Ok(None) };
        let is_last = damage.offset.plus(entry.offset_count()) == durable.end
            && position + entry.size == file_size;
        Ok(is_last.then_some(Place { position: file_size, offset: durable.end }))
    }

    /// Like [`Self::index`], up to the first invalid batch.
    fn index_run(
        &self,
        segment: &mut Segment,
        start: u32,
        end: u32,
        summary: &mut ScanSummary,
    ) -> Result<Option<Defect>, StorageError> {
        let path = self.loc.path(segment.base, ext::LOG);
        segment.size = start;
        if start >= end {
            return Ok(None);
        }
        let file = segment.file(self.loc)?;
        let mut scanner = Scanner::new(file.as_ref(), start, end, SCAN_CHUNK);
        // If `start` is not 0, recovery has just removed the index entry of the batch at `start`.
        // `u32::MAX` exceeds the index interval, so that batch is indexed again.
        let mut since = if start > 0 { u32::MAX } else { 0 };
        loop {
            let (position, entry) = match scanner.step().context("read", &path)? {
                Step::Entry { position, entry } => (position, entry),
                Step::End => return Ok(None),
                Step::Invalid(defect) => return Ok(Some(defect)),
            };
            if let Some(why) = entry.offset_error(segment.base, summary.next) {
                return Ok(Some(Defect::Malformed(why)));
            }
            let is_first_scanned = position == start && start > 0;
            if !is_first_scanned && entry.base_offset > summary.next {
                let next = scanner.peek().context("read", &path)?;
                let overlaps = matches!(next, Step::Entry { entry: next, .. } if (summary.next..=entry.last_offset).contains(&next.base_offset));
                let is_dense = self.dense_from.is_some_and(|from| summary.next >= from);
                if overlaps
                    || (is_dense && next == Step::End)
                    || self.batch_end.is_some_and(|end| has_raised_base(&entry, summary.next, end))
                {
                    let why = format!(
                        "offset {} is out of order, expected {}",
                        entry.base_offset, summary.next
                    );
                    return Ok(Some(Defect::Malformed(why)));
                }
            }
            if self.verify_crc
                && let Err(why) = scanner.verify(position, &entry).context("read", &path)?
            {
                return Ok(Some(Defect::Malformed(why)));
            }
            let indexing = Indexing { since, interval: self.interval };
            since = segment.on_entry(self.loc, position, &entry, indexing)?;
            summary.since_index = since;
            summary.add(&entry);
        }
    }

    /// Returns the file position from which recovery must validate the segment. This is the
    /// position of the last indexed batch below offset `indexed_to`, or 0 if the indexes are
    /// inconsistent. Also removes the index entries from that position on, because a crash may have
    /// left them stale.
    pub(super) fn trusted_start(
        &self,
        segment: &mut Segment,
        indexed_to: Option<Offset>,
    ) -> Result<u32, StorageError> {
        let hint = match indexed_to {
            Some(end) => self.verified_hint(segment, end)?,
            None => None,
        };
        let Some((position, offset)) = hint else {
            self.truncate_indexes(segment, segment.base)?;
            return Ok(0);
        };
        self.truncate_indexes(segment, offset)?;
        Ok(position)
    }

    /// Returns the position and the last offset of the last indexed batch below `indexed_to`, if that batch is
    /// intact and agrees with both indexes.
    fn verified_hint(
        &self,
        segment: &Segment,
        indexed_to: Offset,
    ) -> Result<Option<(u32, Offset)>, StorageError> {
        if segment.size == 0 {
            return Ok(None);
        }
        let offsets = segment.index.read_all(self.loc)?;
        let times = segment.time_index.read_all(self.loc)?;
        let below = offsets.partition_point(|entry| entry.offset < indexed_to);
        let (offsets, _) = offsets.split_at_checked(below).unwrap_or_default();
        let Some(hint) = offsets.last() else { return Ok(None) };
        let ordered = offsets.is_sorted_by(|a, b| a.offset < b.offset && a.position < b.position)
            && times.is_sorted_by(|a, b| a.timestamp < b.timestamp && a.offset <= b.offset);
        if !ordered || hint.position >= segment.size || hint.offset <= segment.base {
            return Ok(None);
        }
        let path = self.loc.path(segment.base, ext::LOG);
        let file = segment.file(self.loc)?;
        let mut scanner = Scanner::new(file.as_ref(), hint.position, segment.size, SEEK_CHUNK);
        let Step::Entry { position, entry } = scanner.step().context("read", &path)? else {
            return Ok(None);
        };
        let newest = times.iter().take_while(|time| time.offset <= hint.offset).last();
        let is_in_time_index =
            newest.map_or(Timestamp::NONE, |time| time.timestamp) >= entry.max_timestamp;
        let is_indexed_batch = entry.last_offset == hint.offset;
        let is_intact = scanner.verify(position, &entry).context("read", &path)?.is_ok();
        Ok((is_indexed_batch && is_in_time_index && is_intact)
            .then_some((hint.position, hint.offset)))
    }

    /// Truncates the transaction index at the first entry without a matching marker in the log.
    /// This check is needed because a partially written entry can look like a valid one for another
    /// offset.
    pub(super) fn check_aborted(&self, segment: &mut Segment) -> Result<(), StorageError> {
        if segment.txn_len == 0 {
            return Ok(());
        }
        let entries = txn_index::read(self.loc, segment.base)?;
        for (at, txn) in entries.iter().enumerate() {
            let found = match segment.find(self.loc, txn.last_offset) {
                // Damage hides the marker.
                Err(StorageError::Corrupt { .. }) if self.durable.is_some() => continue,
                found => found?,
            };
            let marker = found.and_then(|(_, entry)| entry.header).is_some_and(|header| {
                header.is_control()
                    && header.base_offset == txn.last_offset
                    && header.producer_id == txn.producer_id
            });
            if !marker && !self.is_damaged(segment, found, txn.last_offset)? {
                segment.txn_len = txn_index::keep_first(self.loc, segment.base, at)?;
                break;
            }
        }
        Ok(())
    }

    /// Whether damage explains that the batch that was `found` for a durable `offset` is not the expected one.
    fn is_damaged(
        &self,
        segment: &Segment,
        found: Option<(u32, Entry)>,
        offset: Offset,
    ) -> Result<bool, StorageError> {
        let Some((position, entry)) = found.filter(|_| self.durable.is_some()) else {
            return Ok(false);
        };
        let (file, path) = (segment.file(self.loc)?, self.loc.path(segment.base, ext::LOG));
        let mut scanner = Scanner::new(&*file, position, segment.size, SEEK_CHUNK);
        Ok(entry.base_offset > offset
            || scanner.verify(position, &entry).context("read", &path)?.is_err())
    }

    /// Drops index entries at or above `offset`.
    pub(super) fn truncate_indexes(
        &self,
        segment: &mut Segment,
        offset: Offset,
    ) -> Result<(), StorageError> {
        if offset == segment.base {
            segment.index.truncate(self.loc, 0)?;
            segment.time_index.truncate(self.loc, 0)?;
        } else {
            segment.index.truncate_to_offset(self.loc, offset)?;
            segment.time_index.truncate_to_offset(self.loc, offset)?;
        }
        segment.set_largest(None);
        Ok(())
    }
}

/// Whether a batch starts above `expected`, although it would end exactly at the recovery point if it started there.
pub(crate) fn has_raised_base(entry: &Entry, expected: Offset, recovery_point: Offset) -> bool {
    entry.header.is_some()
        && entry.base_offset > expected
        && expected.plus(entry.offset_count()) == recovery_point
}
