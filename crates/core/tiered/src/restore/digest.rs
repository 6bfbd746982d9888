//! Summarizes the batches at some offsets, to compare two segments or a segment and a leader's log.
//!
//! Each replica of a formerly compacted topic has compacted by itself. So only the batches that both sides have
//! count, and one that compaction has rewritten counts only by its last offset and its producer.

use std::ops::Range;

use bytes::Bytes;
use ottla_protocol::records::{BATCH_HEADER_LEN, BatchHeader, entry_bounds};

use super::examine::Contents;
use crate::layout::IndexKind;

/// How much of an overlap's end a quick comparison covers.
const TAIL_BYTES: u32 = 1 << 20;
/// The size of one download, before it is rounded up to whole chunks.
const PIECE_BYTES: u32 = 2 << 20;
/// The most batches in a digest.
const BATCHES_MAX: usize = 1 << 18;

/// The headers of the batches that hold some offsets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Digest {
    offsets: Range<i64>,
    batches: Vec<Batch>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Batch {
    offsets: Range<i64>,
    producer_id: i64,
    /// `None` if compaction has rewritten the batch.
    crc: Option<u32>,
}

/// A segment's manifest and offset index.
#[derive(Debug)]
pub struct IndexedSegment {
    contents: Contents,
    /// Offsets, each with a position at or before its batch.
    entries: Vec<(i64, u32)>,
}

/// Computes a [`Digest`] from ranges of a `.log` object. It skips messages of the formats 0 and 1.
pub struct DigestScan<'a> {
    contents: &'a Contents,
    position: u32,
    /// The result, once no range remains.
    pub digest: Digest,
}

impl Digest {
    /// Creates the digest of no batches.
    pub const fn new(offsets: Range<i64>) -> Self {
        Self { offsets, batches: Vec::new() }
    }

    /// Adds the log's next batch if it has one of the offsets. Returns whether later batches can have one.
    pub fn add(&mut self, batch: &BatchHeader) -> bool {
        let first = batch.base_offset.0;
        let length = i64::from(batch.last_offset_delta) + 1;
        let next = first.saturating_add(length);
        if first < self.offsets.end && next > self.offsets.start && batch.records_count > 0 {
            let is_whole = i64::from(batch.records_count) == length && !batch.has_delete_horizon();
            self.batches.push(Batch {
                offsets: first..next,
                producer_id: batch.producer_id.0,
                crc: is_whole.then_some(batch.crc),
            });
            if self.batches.len() >= BATCHES_MAX {
                self.offsets.end = self.offsets.end.min(next);
            }
        }
        next < self.offsets.end
    }

    /// Returns the offsets that the digest covers. A full one ends early, and the rest needs another.
    pub fn offsets(&self) -> Range<i64> {
        self.offsets.clone()
    }

    /// Whether both digests have the same batch wherever both have one.
    pub fn agrees_with(&self, other: &Self) -> bool {
        self.batches.iter().all(|own| {
            let first = other.batches.partition_point(|it| it.offsets.end <= own.offsets.start);
            let overlapping =
                other.batches.get(first).filter(|it| it.offsets.start < own.offsets.end);
            overlapping.is_none_or(|it| match it.crc.and(own.crc) {
                Some(_) => it == own,
                None => it.offsets.end == own.offsets.end && it.producer_id == own.producer_id,
            })
        })
    }
}

impl IndexedSegment {
    /// Returns the range of the `.indexes` object that [`Self::new`] needs.
    pub fn index_range(contents: &Contents) -> Range<u64> {
        contents.manifest.index_range(IndexKind::Offset)
    }

    /// Parses the offset index. Without a valid one, every scan begins at the first batch.
    pub fn new(contents: Contents, index: &Bytes) -> Self {
        let is_valid = IndexKind::Offset.check(index.clone(), &contents.segment).is_ok();
        let entries = index.as_chunks::<8>().0.iter().map(|entry| u64::from_be_bytes(*entry));
        let start = contents.segment.start.0;
        // A preallocated index ends with zeros.
        let entries = entries.filter(|entry| is_valid && *entry != 0);
        // An entry has the relative offset in its high 32 bits, and the file position in the low ones.
        let entries =
            entries.map(|it| (start.saturating_add((it >> 32).cast_signed()), it as u32)).collect();
        Self { contents, entries }
    }

    /// Returns about the last mebibyte of `offsets`.
    pub fn tail(&self, offsets: Range<i64>) -> Range<i64> {
        let from = self.position_of(offsets.end - 1).saturating_sub(TAIL_BYTES);
        let first = self.entries.iter().rfind(|(_, position)| *position < from);
        first.map_or(offsets.start, |(offset, _)| offsets.start.max(*offset).min(offsets.end - 1))
            ..offsets.end
    }

    /// Starts to compute the digest of `offsets`.
    pub fn scan(&self, offsets: Range<i64>) -> DigestScan<'_> {
        DigestScan {
            contents: &self.contents,
            position: self.position_of(offsets.start),
            digest: Digest::new(offsets),
        }
    }

    fn position_of(&self, offset: i64) -> u32 {
        self.entries.iter().rfind(|(at, _)| *at <= offset).map_or(0, |(_, position)| *position)
    }
}

impl DigestScan<'_> {
    /// Returns the range of the object to download next; `None` at the end.
    pub fn next_range(&self) -> Option<Range<u64>> {
        let chunks = &self.contents.manifest.chunks;
        (self.position < chunks.file_bytes()).then(|| chunks.stored_range(&self.extent()))
    }

    /// Reads the batch headers in the bytes of [`Self::next_range`].
    ///
    /// # Errors
    /// A chunk or a header is corrupt.
    pub fn feed(&mut self, stored: Bytes) -> Result<(), String> {
        let (chunks, extent) = (&self.contents.manifest.chunks, self.extent());
        let bytes = chunks.restore(&extent, stored)?;
        while self.position < extent.end {
            let rest = bytes.get((self.position - extent.start) as usize..).unwrap_or_default();
            if rest.len() < BATCH_HEADER_LEN && extent.end < chunks.file_bytes() {
                break;
            }
            let at = self.position;
            let invalid = |error| format!("the batch at byte {at} is invalid: {error}");
            let bounds = entry_bounds(rest).map_err(invalid)?;
            let bounds = bounds.ok_or_else(|| format!("the batch at byte {at} is truncated"))?;
            let continues =
                bounds.magic < 2 || self.digest.add(&BatchHeader::parse(rest).map_err(invalid)?);
            // `u32::MAX` is beyond the file, and so ends the scan.
            self.position =
                if continues { at.saturating_add(bounds.size as u32) } else { u32::MAX };
        }
        Ok(())
    }

    fn extent(&self) -> Range<u32> {
        self.contents
            .manifest
            .chunks
            .extent(self.position..self.position.saturating_add(PIECE_BYTES))
    }
}
