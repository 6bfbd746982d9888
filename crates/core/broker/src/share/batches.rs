//! The record batches that one read of a share partition has found, in either tier.

use std::io;
use std::ops::Range;

use bytes::Bytes;
use ottla_protocol::ids::Offset;
use ottla_protocol::records::{BATCH_HEADER_LEN, BatchHeader, WalkLimits, entry_bounds, upconvert};
use ottla_storage::LogSlice;

/// Bounds the decompression of one batch.
pub(super) const INFLATE_LIMITS: WalkLimits = WalkLimits { inflated_bytes_max: 128 << 20 };

/// Consecutive record batches.
pub(crate) enum Batches {
    Local(LogSlice),
    /// Batches from remote storage, or copies with fewer records.
    Memory(Bytes),
}

/// One of the [`Batches`].
pub(super) struct Entry {
    pub(super) header: BatchHeader,
    /// Its position in the batches.
    pub(super) bytes: Range<u32>,
}

impl Entry {
    pub(super) const fn size(&self) -> u32 {
        self.bytes.end - self.bytes.start
    }
}

impl Batches {
    /// Returns the size in bytes.
    pub(crate) fn bytes(&self) -> u32 {
        match self {
            Self::Local(slice) => slice.len,
            Self::Memory(bytes) => u32::try_from(bytes.len()).unwrap_or(u32::MAX),
        }
    }

    /// Keeps the batches from `first` to `last`.
    pub(super) fn narrow(&mut self, first: &Entry, last: &Entry) {
        let range = first.bytes.start..last.bytes.end;
        match self {
            Self::Local(slice) => {
                slice.position += u64::from(range.start);
                slice.len = range.end - range.start;
                slice.base_offset = first.header.base_offset;
            }
            Self::Memory(bytes) => *bytes = bytes.slice(range.start as usize..range.end as usize),
        }
    }

    /// Returns the batch at position `at`; `None` if it is incomplete.
    pub(super) fn entry_at(&self, at: u32) -> io::Result<Option<Entry>> {
        let mut buffer = [0; BATCH_HEADER_LEN];
        let left = (self.bytes() - at) as usize;
        let start = buffer.get_mut(..left.min(BATCH_HEADER_LEN)).unwrap_or_default();
        self.read(start, at)?;
        let bounds = entry_bounds(start).map_err(io::Error::other)?;
        let Some(bounds) = bounds.filter(|bounds| bounds.size <= left) else { return Ok(None) };
        let bytes = at..at + bounds.size as u32;
        let header = if bounds.magic == 2 {
            BatchHeader::parse(start)
        } else {
            // A compressed message set has its first offset in its payload.
            let message_set = self.copy(&bytes)?;
            let batch = upconvert(&message_set, Offset::ZERO, &INFLATE_LIMITS);
            BatchHeader::parse(&batch.map_err(io::Error::other)?)
        };
        Ok(Some(Entry { header: header.map_err(io::Error::other)?, bytes }))
    }

    pub(super) fn copy(&self, range: &Range<u32>) -> io::Result<Vec<u8>> {
        let mut buffer = vec![0; range.len()];
        self.read(&mut buffer, range.start)?;
        Ok(buffer)
    }

    /// Fills `buffer` from position `at`.
    fn read(&self, buffer: &mut [u8], at: u32) -> io::Result<()> {
        let is_filled = match self {
            Self::Local(slice) => {
                buffer.is_empty()
                    || slice.file.read_at(buffer, slice.position + u64::from(at))? == buffer.len()
            }
            Self::Memory(bytes) => {
                let source = bytes.get(at as usize..at as usize + buffer.len());
                source.map(|source| buffer.copy_from_slice(source)).is_some()
            }
        };
        if is_filled { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
    }
}
