//! Timestamp lookups for ListOffsets, like Kafka's `UnifiedLog.fetchOffsetByTimestamp`.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::atomic::Ordering;

use ottla_protocol::ids::{LeaderEpoch, Offset, Timestamp};
use ottla_protocol::records::{BatchView, TimestampType, WalkLimits, records, upconvert};

use crate::error::{Context, StorageError};
use crate::location::ext;
use crate::read::LogReader;
use crate::scan::{Entry, SEEK_CHUNK, Scanner, Step};
use crate::segment::Segment;
use crate::verify::Want;

/// The decompression limit for a batch that a timestamp lookup searches.
const LIMITS: WalkLimits = WalkLimits { inflated_bytes_max: 1 << 30 };

/// A record found by its timestamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FoundTimestamp {
    /// The record's offset.
    pub offset: Offset,
    /// The record's timestamp.
    pub timestamp: Timestamp,
    /// The leader epoch of the record's batch; -1 for message formats 0 and 1.
    pub leader_epoch: LeaderEpoch,
}

impl LogReader<'_> {
    /// Returns the first record whose timestamp is at least `target`.
    ///
    /// # Errors
    /// An I/O error. A [verifying](Self::verifying) reader also fails at damage next to the result.
    pub fn offset_for_timestamp(
        &self,
        target: Timestamp,
    ) -> Result<Option<FoundTimestamp>, StorageError> {
        for segment in self.log.segments.iter().skip(self.log.segment_at(self.log.log_start)) {
            if !self.may_reach(segment, target)? {
                continue;
            }
            if let Some(found) = self.search_segment(segment, target, self.log.log_start)? {
                self.verify_batch(found.offset.plus(-1))?;
                self.verify_batch(found.offset)?;
                return Ok(Some(found));
            }
        }
        self.verify_batch(self.log.next_offset.plus(-1))?;
        Ok(None)
    }

    /// Whether a segment may have a timestamp of at least `target`. The time index has no checksum, so a verifying reader
    /// confirms its last entry once.
    fn may_reach(&self, segment: &Segment, target: Timestamp) -> Result<bool, StorageError> {
        if segment.size == 0 {
            return Ok(false);
        }
        let claimed = segment.largest(self.loc)?.timestamp;
        let is_trusted =
            self.audience.is_none() || segment.is_largest_confirmed.load(Ordering::Relaxed);
        if claimed >= target || is_trusted {
            return Ok(claimed >= target);
        }
        let confirmed = segment.confirmed_retention_timestamp(self.loc)?;
        segment.is_largest_confirmed.store(confirmed == claimed, Ordering::Relaxed);
        Ok(confirmed >= target)
    }

    /// Fails if this reader verifies, and the batch of a local `offset` is corrupt or missing.
    fn verify_batch(&self, offset: Offset) -> Result<(), StorageError> {
        let log = self.log;
        if !(log.local_log_start_offset()..log.next_offset).contains(&offset) {
            return Ok(());
        }
        let want =
            Want { from: offset, bytes: 1, upper_bound: log.next_offset, is_committed: false };
        self.readable(log.segment_at(offset), want).map(drop)
    }

    /// Returns the offset from which a search of `segment` may start, because all earlier records are older than `target`.
    fn search_start(&self, segment: &Segment, target: Timestamp) -> Result<Offset, StorageError> {
        let before = segment.time_index.last_where(self.loc, |entry| entry.timestamp < target)?;
        let Some(before) = before else { return Ok(segment.base) };
        if self.audience.is_none() {
            return Ok(before.offset);
        }
        let named = match segment.find(self.loc, before.offset) {
            Err(StorageError::Corrupt { .. }) => None,
            found => found?,
        };
        let is_confirmed = named.is_some_and(|(_, batch)| batch.max_timestamp == before.timestamp);
        Ok(if is_confirmed { before.offset } else { segment.base })
    }

    /// Returns the first record with the largest timestamp (KIP-734). As in Kafka, it may lie below
    /// the log start offset until its segment is deleted.
    ///
    /// # Errors
    /// An I/O error.
    pub fn max_timestamp(&self) -> Result<Option<FoundTimestamp>, StorageError> {
        // A segment's largest timestamp may belong to a record that no longer exists, because a
        // batch that compaction emptied keeps its timestamp. Treat the value only as an upper
        // bound.
        let mut candidates = BinaryHeap::new();
        for (at, segment) in self.log.segments.iter().enumerate().filter(|(_, it)| it.size > 0) {
            candidates.push((segment.largest(self.loc)?.timestamp, Reverse(at)));
        }
        while let Some((bound, Reverse(at))) = candidates.pop()
            && let Some(segment) = self.log.segments.get(at)
        {
            if let Some(found) = self.search_segment(segment, bound, segment.base)? {
                return Ok(Some(found));
            }
            let lower = segment.largest_of_records(self.loc)?.filter(|actual| *actual < bound);
            candidates.extend(lower.map(|actual| (actual, Reverse(at))));
        }
        Ok(None)
    }

    /// Finds the segment's first record with an offset of at least `start` and a timestamp of at
    /// least `target`.
    fn search_segment(
        &self,
        segment: &Segment,
        target: Timestamp,
        start: Offset,
    ) -> Result<Option<FoundTimestamp>, StorageError> {
        let loc = self.loc;
        let mut next = self.search_start(segment, target)?.max(start);
        let found = segment.find(loc, next);
        if let Err(StorageError::Corrupt { .. }) = found {
            self.verify_batch(next)?;
        }
        let Some((position, _)) = found? else { return Ok(None) };
        let path = loc.path(segment.base, ext::LOG);
        let file = segment.file(loc)?;
        let mut scanner = Scanner::new(file.as_ref(), position, segment.size, SEEK_CHUNK);
        // A backfill of older timestamps has no time index entries, so this scan can be long.
        let read_ahead = |error| match error {
            StorageError::Cold(cold) => StorageError::Cold(cold.doubled_from(position.into())),
            error => error,
        };
        while let Step::Entry { position, entry } =
            scanner.step_headers().context("read", &path).map_err(read_ahead)?
        {
            if entry.max_timestamp < target {
                next = entry.next_offset();
                continue;
            }
            let bytes = scanner.read_entry(position, &entry).context("read", &path)?;
            if let Some(found) = search_batch(bytes, &entry, target, start) {
                return Ok(Some(found));
            }
            self.verify_batch(next)?;
            next = entry.next_offset();
        }
        // The scan may have ended at a corrupt header.
        self.verify_batch(next)?;
        Ok(None)
    }
}

/// Returns the batch's first record at or above `log_start` whose timestamp is at least `target`.
/// An unreadable batch yields `None`.
fn search_batch(
    bytes: &[u8],
    entry: &Entry,
    target: Timestamp,
    log_start: Offset,
) -> Option<FoundTimestamp> {
    let found =
        |offset, timestamp| FoundTimestamp { offset, timestamp, leader_epoch: entry.leader_epoch };
    let bytes = upconvert(bytes, log_start, &LIMITS).ok()?;
    let batch = BatchView::parse(&bytes).ok()?;
    let header = batch.header();
    // With LogAppendTime, all records share one timestamp, so the header is enough to find the
    // offset. This holds only if compaction has removed none of the batch's records.
    let whole = i64::from(header.records_count) == i64::from(header.last_offset_delta) + 1;
    if whole && header.timestamp_type() == TimestampType::LogAppendTime {
        return Some(found(header.base_offset.max(log_start), header.max_timestamp));
    }
    records(&batch, &LIMITS)
        .ok()?
        .map_while(Result::ok)
        .find(|record| record.timestamp >= target && record.offset >= log_start)
        .map(|record| found(record.offset, record.timestamp))
}
