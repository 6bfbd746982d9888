//! Iterates over the batches of a segment file, like Kafka's `FileLogInputStream`. Parses only the
//! headers unless the caller requests a whole batch.

use std::io;

use ottla_protocol::ids::{LeaderEpoch, Offset, Timestamp};
use ottla_protocol::records::{
    BATCH_HEADER_LEN, BatchError, BatchHeader, BatchView, CRC_START, LegacyMessage, crc32c_append,
    entry_bounds,
};

use crate::disk::DiskFile;
use crate::marker::parse_marker;
use crate::producers::{CompletedTxn, LastWrite, Producers, TxnEnd};
use crate::txn_index::AbortedTxn;
use crate::unreadable::UnreadablePage;

/// The read size for finding a batch near an index entry.
pub(crate) const SEEK_CHUNK: usize = 4096;
/// The read size for scanning a whole file.
pub(crate) const SCAN_CHUNK: usize = 256 << 10;
/// Batches larger than this are skipped rather than read when only headers are needed.
pub(crate) const HEADERS_ONLY: u32 = 8 << 10;
/// The read size for the next batch header after the scanner has skipped a large batch's records.
const SEEK_HEADER: usize = 512;

/// The header fields of a log entry: a record batch, or a message of format 0 or 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) base_offset: Offset,
    pub(crate) last_offset: Offset,
    pub(crate) size: u32,
    pub(crate) max_timestamp: Timestamp,
    pub(crate) leader_epoch: LeaderEpoch,
    /// The batch header; `None` for message formats 0 and 1.
    pub(crate) header: Option<BatchHeader>,
}

impl From<&BatchHeader> for Entry {
    fn from(header: &BatchHeader) -> Self {
        Self {
            base_offset: header.base_offset,
            last_offset: header.last_offset(),
            size: u32::try_from(header.size_in_bytes()).unwrap_or(u32::MAX),
            max_timestamp: header.max_timestamp,
            leader_epoch: header.partition_leader_epoch,
            header: Some(*header),
        }
    }
}

impl Entry {
    pub(crate) const fn next_offset(&self) -> Offset {
        self.last_offset.plus(1)
    }

    /// The number of offsets that the entry spans.
    pub(crate) const fn offset_count(&self) -> i64 {
        self.last_offset.0.saturating_sub(self.base_offset.0).saturating_add(1)
    }

    /// Returns an error message if the entry starts below `expected`, or ends too far from the
    /// segment's `base` offset. The CRC does not cover the base offset, so only this check detects
    /// a corrupt base offset.
    pub(crate) fn offset_error(&self, base: Offset, expected: Offset) -> Option<String> {
        // An offset above `expected` is valid. Compaction leaves offset gaps, and a compressed
        // message of format 0 or 1 carries only its last offset.
        if self.base_offset < expected {
            return Some(format!(
                "offset {} is out of order, expected at least {expected}",
                self.base_offset
            ));
        }
        let distance = self.last_offset.0.saturating_sub(base.0);
        (distance > i64::from(i32::MAX))
            .then(|| format!("offset {} is too far from base offset {base}", self.last_offset))
    }

    /// Whether compaction has removed all records of the batch.
    pub(crate) fn is_empty(&self) -> bool {
        self.header.is_some_and(|header| header.records_count == 0)
    }

    /// Whether the batch is empty by both its record count and its length, so that one corrupt field cannot hide
    /// its records.
    pub(crate) fn is_header_only(&self) -> bool {
        self.size as usize == BATCH_HEADER_LEN && self.is_empty()
    }

    /// Whether this is an empty batch that compaction left only to preserve a segment's last
    /// offset.
    pub(crate) fn is_placeholder(&self) -> bool {
        self.is_empty() && self.max_timestamp == Timestamp::NONE
    }

    /// Whether compaction has rewritten the batch. A producer sends a record for every offset, so a
    /// batch with fewer records than offsets was compacted. A delete horizon also shows compaction.
    pub(crate) fn is_compacted(&self) -> bool {
        self.header.is_some_and(|header| {
            header.records_count <= header.last_offset_delta || header.has_delete_horizon()
        })
    }

    /// Verifies the entry's checksum. `bytes` must start with the whole entry.
    pub(crate) fn verify(&self, bytes: &[u8]) -> Result<(), String> {
        let checked = match self.header {
            Some(_) => BatchView::parse(bytes).and_then(|batch| batch.verify_crc()),
            None => LegacyMessage::parse(bytes).and_then(|message| message.verify_crc()),
        };
        checked.map_err(|error| error.to_string())
    }

    /// Parses an entry's header from the start of `bytes`. The records need not be present.
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, String> {
        let bounds = entry_bounds(bytes)
            .map_err(|error| error.to_string())?
            .ok_or_else(|| format!("{} bytes are too few for a batch header", bytes.len()))?;
        if bounds.offset < Offset::ZERO {
            return Err(format!("offset {} is negative", bounds.offset));
        }
        if bounds.magic == 2 {
            let header = BatchHeader::parse(bytes).map_err(|error| error.to_string())?;
            if header.last_offset_delta < 0 {
                return Err(format!("last offset delta {} is negative", header.last_offset_delta));
            }
            return Ok(Self::from(&header));
        }
        // In message format 1, the timestamp starts at byte 18, after the offset, length, CRC,
        // magic and attributes.
        let timestamp_bytes = if bounds.magic == 1 { bytes.get(18..26) } else { None };
        let timestamp = timestamp_bytes.and_then(|b| b.try_into().ok()).map(i64::from_be_bytes);
        Ok(Self {
            base_offset: bounds.offset,
            last_offset: bounds.offset,
            size: u32::try_from(bounds.size).unwrap_or(u32::MAX),
            max_timestamp: timestamp.map_or(Timestamp::NONE, Timestamp),
            leader_epoch: LeaderEpoch::NONE,
            header: None,
        })
    }
}

/// The result of advancing a [`Scanner`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    /// A complete entry that starts at `position`. The scanner has moved past it.
    Entry { position: u32, entry: Entry },
    /// The scanner has reached the end of its range.
    End,
    /// The next bytes are not a valid entry.
    Invalid(Defect),
}

/// Why the bytes at a position of a segment are not a valid entry.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Defect {
    /// The header is valid, but the file ends inside its batch.
    #[error("the batch has {size} bytes, but only {remaining} remain")]
    Incomplete { size: u32, remaining: u32 },
    #[error("{0}")]
    Malformed(String),
}

/// A cursor over the entries of a file.
pub(crate) struct Scanner<'f> {
    file: &'f dyn DiskFile,
    next: u32,
    end: u32,
    chunk: usize,
    buffer: Vec<u8>,
    buffer_at: u32,
    is_uncached: bool,
    is_exact_after_error: bool,
}

impl<'f> Scanner<'f> {
    /// Creates a scanner that starts at file position `position`, which must be a batch boundary.
    pub(crate) const fn new(file: &'f dyn DiskFile, position: u32, end: u32, chunk: usize) -> Self {
        Self {
            file,
            next: position,
            end,
            chunk,
            buffer: Vec::new(),
            buffer_at: 0,
            is_uncached: false,
            is_exact_after_error: false,
        }
    }

    /// Makes the scanner read with [`DiskFile::read_uncached`], so that it does not fill the page
    /// cache.
    pub(crate) const fn uncached(mut self) -> Self {
        self.is_uncached = true;
        self
    }

    /// Makes the scanner repeat a failed read without reading ahead, so that it gets up to an unreadable page.
    pub(crate) const fn exact_after_error(mut self) -> Self {
        self.is_exact_after_error = true;
        self
    }

    /// Parses the next entry's header, and advances past the entry.
    pub(crate) fn step(&mut self) -> io::Result<Step> {
        if self.next >= self.end {
            return Ok(Step::End);
        }
        let remaining = self.end - self.next;
        let want = BATCH_HEADER_LEN.min(remaining as usize);
        let parsed = Entry::parse(self.bytes(self.next, want)?);
        Ok(match parsed {
            Ok(entry) if entry.size > remaining => {
                Step::Invalid(Defect::Incomplete { size: entry.size, remaining })
            }
            Ok(entry) => {
                let position = self.next;
                self.next += entry.size;
                Step::Entry { position, entry }
            }
            Err(reason) => Step::Invalid(Defect::Malformed(reason)),
        })
    }

    /// Like [`Self::step`], but does not advance.
    pub(crate) fn peek(&mut self) -> io::Result<Step> {
        let next = self.next;
        let step = self.step();
        self.next = next;
        step
    }

    /// Whether the next entry starts at or below the offsets of `entry`, which precedes it.
    pub(crate) fn is_overlapped(&mut self, entry: &Entry) -> io::Result<bool> {
        let next = self.peek()?;
        Ok(matches!(next, Step::Entry { entry: next, .. } if next.base_offset <= entry.last_offset))
    }

    /// Like [`Self::step`], for a scan that needs only headers. Uses small reads after large
    /// batches, to skip their records.
    pub(crate) fn step_headers(&mut self) -> io::Result<Step> {
        let step = self.step()?;
        if let Step::Entry { entry, .. } = &step {
            self.chunk = if entry.size > HEADERS_ONLY { SEEK_HEADER } else { SCAN_CHUNK };
        }
        Ok(step)
    }

    /// Reads the whole batch at file position `position`, including its header.
    pub(crate) fn read_entry(&mut self, position: u32, entry: &Entry) -> io::Result<&[u8]> {
        self.bytes(position, entry.size as usize)
    }

    /// Applies the batch at `position` to the producer state. If the batch is a transaction marker,
    /// returns the transaction that it completes.
    pub(crate) fn replay(
        &mut self,
        position: u32,
        entry: &Entry,
        producers: &mut Producers,
    ) -> io::Result<Option<CompletedTxn>> {
        if entry.is_padding() {
            producers.on_padding();
        }
        let Some(header) = entry.header.filter(|header| header.has_producer_id()) else {
            return Ok(None);
        };
        if !header.is_control() {
            producers.on_batch(&header, LastWrite::Loaded);
            return Ok(None);
        }
        let payload = self.read_entry(position, entry)?.get(BATCH_HEADER_LEN..).unwrap_or_default();
        let marker = parse_marker(&header, payload);
        Ok(marker
            .and_then(|marker| producers.on_marker(&marker, header.base_offset, LastWrite::Loaded)))
    }

    /// Like [`Self::replay`], but tracks only transactions. Returns the transaction index entry of an abort marker.
    pub(crate) fn replay_abort(
        &mut self,
        position: u32,
        entry: &Entry,
        producers: &mut Producers,
    ) -> io::Result<Option<AbortedTxn>> {
        if !entry.is_padding() && !entry.header.is_some_and(|header| header.is_transactional()) {
            return Ok(None);
        }
        let Some(txn) = self.replay(position, entry, producers)? else { return Ok(None) };
        producers.on_high_watermark(entry.next_offset());
        Ok((txn.end == TxnEnd::Abort).then(|| producers.index_entry(&txn)))
    }

    /// Verifies the checksum of the entry at `position`. The inner error describes a corrupt entry.
    ///
    /// A batch is read in chunks, because its length may be corrupt, and because a chunk stays in the CPU's cache.
    pub(crate) fn verify(
        &mut self,
        position: u32,
        entry: &Entry,
    ) -> io::Result<Result<(), String>> {
        let Some(header) = entry.header else {
            return Ok(entry.verify(self.read_entry(position, entry)?));
        };
        let (mut at, end) = (position + CRC_START as u32, position + entry.size);
        let mut computed = 0;
        while at < end {
            let buffered = self.buffered_from(at);
            let len = if buffered > 0 { buffered } else { SCAN_CHUNK }.min((end - at) as usize);
            computed = crc32c_append(computed, self.bytes(at, len)?);
            at += len as u32;
        }
        let error =
            BatchError::Crc { base_offset: header.base_offset, stored: header.crc, computed };
        Ok(if computed == header.crc { Ok(()) } else { Err(error.to_string()) })
    }

    fn fill(&mut self, position: u32, len: usize) -> io::Result<()> {
        self.buffer.resize(len, 0);
        let read = if self.is_uncached {
            self.file.read_uncached(&mut self.buffer, u64::from(position))
        } else {
            self.file.read_at(&mut self.buffer, u64::from(position))
        };
        self.buffer.truncate(*read.as_ref().unwrap_or(&0));
        self.buffer_at = position;
        read.map(drop)
    }

    /// The number of bytes from `position` on that the buffer holds.
    fn buffered_from(&self, position: u32) -> usize {
        let skip = position.checked_sub(self.buffer_at);
        skip.map_or(0, |skip| self.buffer.len().saturating_sub(skip as usize))
    }

    fn bytes(&mut self, position: u32, len: usize) -> io::Result<&[u8]> {
        if self.buffered_from(position) < len.max(1) {
            let want = len.max(self.chunk.min((self.end - position) as usize));
            match self.fill(position, want) {
                Err(error)
                    if self.is_exact_after_error && want > len && UnreadablePage::is_in(&error) =>
                {
                    self.fill(position, len)?;
                }
                filled => filled?,
            }
        }
        let skip = (position - self.buffer_at) as usize;
        let end = (skip + len).min(self.buffer.len());
        Ok(self.buffer.get(skip..end).unwrap_or_default())
    }
}
