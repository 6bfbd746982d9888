//! Summarizes the batches at some offsets, to compare two segments or a segment and a leader's log.

use std::ops::Range;

use bytes::Bytes;
use ottla_protocol::records::{BATCH_HEADER_LEN, BatchHeader, crc32c_append, entry_bounds};

use super::examine::Contents;
use crate::layout::IndexKind;

/// How much of an overlap's end a quick comparison covers.
const TAIL_BYTES: u32 = 1 << 20;
/// The size of one download, before it is rounded up to whole chunks.
const PIECE_BYTES: u32 = 2 << 20;

/// A checksum of the base offsets and CRCs of the batches that hold some offsets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Digest {
    offsets: Range<i64>,
    checksum: u32,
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
        Self { offsets, checksum: 0 }
    }

    /// Adds the log's next batch if it has one of the offsets. Returns whether later batches can have one.
    pub fn add(&mut self, batch: &BatchHeader) -> bool {
        let (first, crc) = (batch.base_offset.0, batch.crc);
        let next = first.saturating_add(i64::from(batch.last_offset_delta) + 1);
        if first < self.offsets.end && next > self.offsets.start {
            self.checksum = crc32c_append(
                crc32c_append(self.checksum, &first.to_be_bytes()),
                &crc.to_be_bytes(),
            );
        }
        next < self.offsets.end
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
