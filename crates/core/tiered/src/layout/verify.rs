//! Verifies a segment file that arrives in pieces, without buffering its batches.

use std::ops::Range;

use bytes::Bytes;
use ottla_protocol::ids::Offset;
use ottla_protocol::records::{
    BATCH_OVERHEAD, CRC_START, MAGIC_END, crc32_append, crc32c_append, entry_bounds,
};

use super::{ChunkIndex, Manifest};
use crate::RemoteSegment;

/// The bytes that include the CRC field in every format. Even the smallest message is longer.
const HEAD_LEN: usize = CRC_START;
/// The size of one download of a log, before it is rounded up to whole chunks.
const PIECE_BYTES: u32 = 4 << 20;

/// Verifies the batches of a `.log` object, one range at a time.
pub struct LogCheck<'a> {
    chunks: &'a ChunkIndex,
    verifier: Verifier,
    position: u32,
}

/// Checks the framing, CRC and base offset of each batch. It also accepts the message formats 0 and 1.
pub(super) struct Verifier {
    /// The position of the current batch.
    position: u32,
    file_bytes: u32,
    /// The smallest and the largest offset that the current batch may have.
    offset_min: Offset,
    offset_max: Offset,
    head: Vec<u8>,
    open: Option<OpenBatch>,
}

/// A batch whose head has been read.
struct OpenBatch {
    size: u32,
    bytes_left: usize,
    stored_crc: u32,
    crc: u32,
    append: fn(u32, &[u8]) -> u32,
}

impl Manifest {
    /// Starts to verify the `.log` object of `segment`.
    pub fn log_check(&self, segment: &RemoteSegment) -> LogCheck<'_> {
        LogCheck { chunks: &self.chunks, verifier: Verifier::new(segment), position: 0 }
    }
}

impl LogCheck<'_> {
    /// Returns the range of the object to download next; `None` at the end.
    pub fn next_range(&self) -> Option<Range<u64>> {
        (self.position < self.chunks.file_bytes()).then(|| self.chunks.stored_range(&self.extent()))
    }

    /// Checks the bytes of [`LogCheck::next_range`].
    ///
    /// # Errors
    /// A chunk or a batch is corrupt.
    pub fn feed(&mut self, stored: Bytes) -> Result<(), String> {
        let extent = self.extent();
        self.verifier.feed(&self.chunks.restore(&extent, stored)?)?;
        self.position = extent.end;
        if self.next_range().is_some() { Ok(()) } else { self.verifier.finish() }
    }

    fn extent(&self) -> Range<u32> {
        self.chunks.extent(self.position..self.position.saturating_add(PIECE_BYTES))
    }
}

impl Verifier {
    pub(super) fn new(segment: &RemoteSegment) -> Self {
        Self {
            position: 0,
            file_bytes: segment.size_bytes,
            offset_min: segment.start,
            offset_max: segment.end,
            head: Vec::with_capacity(HEAD_LEN),
            open: None,
        }
    }

    /// Checks the next bytes of the file.
    pub(super) fn feed(&mut self, bytes: &[u8]) -> Result<(), String> {
        self.consume(bytes).map_err(|cause| format!("the batch at byte {} {cause}", self.position))
    }

    /// Checks that the file did not end inside a batch.
    pub(super) fn finish(&self) -> Result<(), String> {
        if self.position != self.file_bytes {
            return Err(format!("the batch at byte {} is truncated", self.position));
        }
        Ok(())
    }

    fn consume(&mut self, mut bytes: &[u8]) -> Result<(), String> {
        while !bytes.is_empty() {
            let wanted =
                self.open.as_ref().map_or(HEAD_LEN - self.head.len(), |open| open.bytes_left);
            let (taken, rest) = bytes.split_at(wanted.min(bytes.len()));
            bytes = rest;
            let Some(open) = &mut self.open else {
                self.head.extend_from_slice(taken);
                if self.head.len() == HEAD_LEN {
                    self.open = Some(self.begin()?);
                    self.head.clear();
                }
                continue;
            };
            open.crc = (open.append)(open.crc, taken);
            open.bytes_left -= taken.len();
            if open.bytes_left == 0 {
                let OpenBatch { size, stored_crc, crc, .. } = *open;
                if crc != stored_crc {
                    return Err(format!("has CRC {crc:#010x}, but stores {stored_crc:#010x}"));
                }
                self.position += size;
                self.open = None;
            }
        }
        Ok(())
    }

    fn begin(&mut self) -> Result<OpenBatch, String> {
        let bounds = entry_bounds(&self.head).map_err(|error| format!("is invalid: {error}"))?;
        let bounds = bounds.ok_or("is truncated")?;
        let left = self.file_bytes.saturating_sub(self.position);
        let size = u32::try_from(bounds.size).ok().filter(|size| *size <= left);
        let size = size.ok_or_else(|| format!("has {} bytes, but {left} remain", bounds.size))?;
        let (min, max) = (self.offset_min, self.offset_max);
        if !(min..=max).contains(&bounds.offset) {
            return Err(format!("has offset {}, expected {min} to {max}", bounds.offset));
        }
        self.offset_min = bounds.offset.plus(1);
        // In every format, the CRC covers all bytes after its own field.
        let is_legacy = bounds.magic < 2;
        let crc_at = if is_legacy { BATCH_OVERHEAD } else { MAGIC_END };
        let append: fn(u32, &[u8]) -> u32 = if is_legacy { crc32_append } else { crc32c_append };
        let field = self.head.get(crc_at..).and_then(<[u8]>::split_first_chunk::<4>);
        let (stored, covered) = field.ok_or("is truncated")?;
        Ok(OpenBatch {
            size,
            bytes_left: bounds.size - HEAD_LEN,
            stored_crc: u32::from_be_bytes(*stored),
            crc: append(0, covered),
            append,
        })
    }
}
