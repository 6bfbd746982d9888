//! Timestamp lookups for ListOffsets, like Kafka's `UnifiedLog.fetchOffsetByTimestamp`.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use ottla_protocol::ids::{LeaderEpoch, Offset, Timestamp};
use ottla_protocol::records::{BatchView, TimestampType, WalkLimits, records, upconvert};

use crate::error::{Context, StorageError};
use crate::location::ext;
use crate::read::LogReader;
use crate::scan::{Entry, SEEK_CHUNK, Scanner, Step};
use crate::segment::Segment;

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
    /// An I/O error.
    pub fn offset_for_timestamp(
        &self,
        target: Timestamp,
    ) -> Result<Option<FoundTimestamp>, StorageError> {
        for segment in self.log.segments.iter().skip(self.log.segment_at(self.log.log_start)) {
            if segment.size == 0 || segment.largest(self.loc)?.timestamp < target {
                continue;
            }
            if let Some(found) = self.search_segment(segment, target, self.log.log_start)? {
                return Ok(Some(found));
            }
        }
        Ok(None)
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
        // All records up to this index entry's offset are older than `target`, so the scan can
        // start there.
        let before = segment.time_index.last_where(loc, |entry| entry.timestamp < target)?;
        let from = before.map_or(segment.base, |entry| entry.offset).max(start);
        let Some((position, _)) = segment.find(loc, from)? else { return Ok(None) };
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
                continue;
            }
            let bytes = scanner.read_entry(position, &entry).context("read", &path)?;
            if let Some(found) = search_batch(bytes, &entry, target, start) {
                return Ok(Some(found));
            }
        }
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
