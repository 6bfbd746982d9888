//! Walks the batches of a remote segment and verifies each one.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::Uuid;
use ottla_protocol::ids::{LeaderEpoch, Offset, Timestamp};
use ottla_protocol::records::{
    BATCH_HEADER_LEN, BatchView, LegacyMessage, correct_empty_batches, entry_bounds,
};

use super::downloads::Window;
use super::error::{RemoteReadError, Stop};
use super::part::Content;
use super::view::View;
use crate::layout::IndexKind;
use crate::{Located, RemoteSegment};

/// The size up to which a segment is scanned from its start, which saves the request for its index.
pub(super) const UNINDEXED_BYTES_MAX: u32 = 16 << 10;
const OFFSET_BYTES: u32 = 8;

/// The start of a batch in a segment.
#[derive(Debug, Clone, Copy)]
pub(super) struct Cursor {
    pub(super) segment: Uuid,
    pub(super) position: u32,
    /// The smallest base offset that the batch may have.
    offset_min: Offset,
    /// The offset that was looked up, while the position comes from the offset index and is unverified.
    hint_for: Option<Offset>,
}

/// A verified batch, or a message of format 0 or 1.
#[derive(Debug, Clone, Copy)]
pub(super) struct Batch {
    pub(super) size: u32,
    pub(super) base: Offset,
    pub(super) last: Offset,
    pub(super) max_timestamp: Timestamp,
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) is_transactional: bool,
    pub(super) is_legacy: bool,
    /// Whether the batch has no records.
    pub(super) is_empty: bool,
}

/// Consecutive batches.
pub(super) struct Run {
    pub(super) records: Bytes,
    pub(super) positions: Range<u32>,
    /// The offset and the cursor after the last batch.
    pub(super) next_offset: Offset,
    pub(super) next: Cursor,
    pub(super) is_transactional: bool,
}

/// Moves a cursor through one segment. The cursor keeps its progress when a poll ends.
pub(super) struct Scanner<'a> {
    view: View<'a>,
    located: &'a Located,
    cursor: &'a mut Cursor,
    window: Window,
    /// The position up to which the cache knows that this reader has passed.
    released: u32,
    block_bytes: u32,
    batch_bytes_max: u32,
}

enum Parsed {
    Batch(Batch),
    /// The number of bytes that parsing needs.
    Needs(u32),
}

impl Cursor {
    /// Returns `current` if it is in `segment`, otherwise a cursor at or before the batch with `offset`.
    pub(super) fn seek(
        view: View<'_>,
        segment: &Arc<RemoteSegment>,
        current: Option<Self>,
        offset: Offset,
    ) -> Result<Self, Stop> {
        if let Some(cursor) = current.filter(|cursor| cursor.segment == segment.id) {
            return Ok(cursor);
        }
        let start = Self::start_of(segment);
        if offset <= segment.start || segment.size_bytes <= UNINDEXED_BYTES_MAX {
            return Ok(start);
        }
        let Some(Content::Offsets(entries)) = hint(view, segment, IndexKind::Offset)? else {
            return Ok(start);
        };
        let count = entries.partition_point(|(last, _)| *last <= offset);
        Ok(match count.checked_sub(1).and_then(|at| entries.get(at)) {
            Some(&(_, position)) if position < segment.size_bytes => {
                Self { position, hint_for: Some(offset), ..start }
            }
            _ => start,
        })
    }

    const fn start_of(segment: &RemoteSegment) -> Self {
        Self { segment: segment.id, position: 0, offset_min: segment.start, hint_for: None }
    }

    const fn after(self, batch: &Batch) -> Self {
        let position = self.position + batch.size;
        Self { position, offset_min: batch.last.plus(1), hint_for: None, ..self }
    }
}

/// Returns an index that only speeds up a scan; `None` if it is missing or corrupt.
pub(super) fn hint(
    view: View<'_>,
    segment: &Arc<RemoteSegment>,
    kind: IndexKind,
) -> Result<Option<Content>, Stop> {
    match view.downloads.index(segment, kind, view.waiter) {
        Err(Stop::Failed(RemoteReadError::Unreadable(_) | RemoteReadError::Corrupt(_))) => Ok(None),
        result => result.map(Some),
    }
}

impl<'a> Scanner<'a> {
    pub(super) fn new(
        view: View<'a>,
        located: &'a Located,
        cursor: &'a mut Cursor,
        block_bytes: u32,
    ) -> Self {
        let released = cursor.position;
        let batch_bytes_max = view.downloads.limits().batch_bytes_max;
        let window = Window::default();
        Self { view, located, cursor, window, released, block_bytes, batch_bytes_max }
    }

    /// Moves to the first batch that ends at or above `offset`, and returns it. Returns `None` at the end of
    /// the segment's usable offsets.
    pub(super) fn find(&mut self, offset: Offset) -> Result<Option<Batch>, Stop> {
        while let Some(batch) = self.peek()? {
            if batch.last > self.located.end {
                break;
            }
            if batch.last >= offset {
                return Ok(Some(batch));
            }
            *self.cursor = self.cursor.after(&batch);
        }
        Ok(None)
    }

    /// Returns the bytes of the batch that [`Scanner::find`] returned.
    pub(super) fn bytes(&self, batch: &Batch) -> &[u8] {
        self.window.tail(self.cursor.position).get(..batch.size as usize).unwrap_or_default()
    }

    /// Returns `first`, which [`Scanner::find`] returned, and the valid batches after it in the same block
    /// that end below `bound` and fit into `bytes_max`. Like a consumer's local read, it omits the empty batches
    /// that are not the last.
    pub(super) fn run(&self, first: &Batch, bound: Offset, bytes_max: u32) -> Run {
        let start = self.cursor.position;
        let bound = bound.min(self.located.end.plus(1));
        let mut next = self.cursor.after(first);
        let mut is_transactional = first.is_transactional;
        // `kept` has the batches before the last omitted one, and `kept_from` is the position after it.
        let mut kept = Vec::new();
        let mut kept_from = start;
        let mut previous = *first;
        while let Ok(Parsed::Batch(batch)) =
            self.parse(next, bytes_max.saturating_sub(next.position - start))
            && batch.last < bound
        {
            if previous.is_empty {
                kept.extend_from_slice(&self.slice(kept_from..next.position - previous.size));
                kept_from = next.position;
            }
            previous = batch;
            next = next.after(&batch);
            is_transactional |= batch.is_transactional;
        }
        let mut records = self.slice(kept_from..next.position);
        if !kept.is_empty() {
            kept.extend_from_slice(&records);
            records = kept.into();
        }
        // A topic may have been compacted before it was tiered, and remote objects are never modified.
        let records = match correct_empty_batches(&records) {
            Cow::Owned(corrected) => Bytes::from(corrected),
            Cow::Borrowed(_) => records.clone(),
        };
        let positions = start..next.position;
        Run { records, positions, next_offset: next.offset_min, next, is_transactional }
    }

    fn slice(&self, positions: Range<u32>) -> Bytes {
        let skip = (positions.start - self.window.start) as usize;
        self.window.bytes.slice(skip..skip + positions.len())
    }

    /// Tells the cache that the reader has passed the bytes before the cursor.
    pub(super) fn release(&mut self) {
        self.view.downloads.release(self.cursor.segment, self.released..self.cursor.position);
        self.released = self.cursor.position;
    }

    /// Tells the cache that the reader does not need the rest of its block.
    pub(super) fn close(mut self) {
        self.release();
        self.view.downloads.abandon(self.cursor.segment, self.released..self.window.end());
    }

    /// Returns the batch at the cursor, without moving; `None` at the end of the file.
    fn peek(&mut self) -> Result<Option<Batch>, Stop> {
        let view = self.view;
        let segment = &self.located.segment;
        while self.cursor.position < segment.size_bytes {
            let Cursor { position, hint_for, .. } = *self.cursor;
            match self.parse(*self.cursor, u32::MAX) {
                Ok(Parsed::Needs(len)) => {
                    self.release();
                    let range = position..position + len;
                    self.window =
                        view.downloads.window(segment, range, self.block_bytes, view.waiter)?;
                }
                Ok(Parsed::Batch(batch)) if hint_for.is_none_or(|offset| batch.base <= offset) => {
                    self.cursor.hint_for = None;
                    return Ok(Some(batch));
                }
                Err(cause) if hint_for.is_none() => {
                    return Err(view.downloads.reject(
                        segment,
                        position..self.window.end(),
                        &cause,
                    ));
                }
                // The offset index is wrong, or the batch is corrupt. A scan from the start tells which.
                Ok(Parsed::Batch(_)) | Err(_) => {
                    view.downloads.abandon(segment.id, position..self.window.end());
                    *self.cursor = Cursor::start_of(segment);
                    self.released = 0;
                }
            }
        }
        Ok(None)
    }

    /// Parses and verifies the batch at `cursor` from the window, unless it is larger than `size_max`.
    fn parse(&self, cursor: Cursor, size_max: u32) -> Result<Parsed, String> {
        let segment = &self.located.segment;
        let bytes = self.window.tail(cursor.position);
        let left = segment.size_bytes - cursor.position;
        let header_len = left.min(BATCH_HEADER_LEN as u32);
        if left == 0 || bytes.len() < header_len as usize {
            return Ok(Parsed::Needs(header_len));
        }
        let bounds = entry_bounds(bytes).map_err(|error| error.to_string())?;
        let bounds = bounds.ok_or("the segment ends inside a batch header")?;
        let base = bounds.offset;
        let min = cursor.offset_min;
        let max = segment.end;
        if !(min..=max).contains(&base) {
            return Err(format!("the batch has offset {base}, expected {min} to {max}"));
        }
        let limit = left.min(self.batch_bytes_max);
        let size =
            u32::try_from(bounds.size).ok().filter(|size| *size <= limit).ok_or_else(|| {
                format!("the batch has {} bytes, expected at most {limit}", bounds.size)
            })?;
        // The CRC does not cover the base offset. One that is too large looks like a gap left by compaction,
        // but then collides with the next batch.
        let checks_next = base > min && left - size >= OFFSET_BYTES;
        let needed = if checks_next { size + OFFSET_BYTES } else { size };
        if size > size_max || bytes.len() < needed as usize {
            return Ok(Parsed::Needs(needed));
        }
        let batch = verify(bytes, size, bounds.magic)?;
        let mut last_max = max;
        if checks_next
            && let Some(field) = bytes.get(size as usize..).and_then(<[u8]>::first_chunk::<8>)
        {
            let next_base = Offset(i64::from_be_bytes(*field));
            last_max = max.min(next_base.plus(-1));
        }
        if !(base..=last_max).contains(&batch.last) {
            return Err(format!(
                "the batch ends at offset {}, expected {base} to {last_max}",
                batch.last
            ));
        }
        Ok(Parsed::Batch(batch))
    }
}

/// Checks the CRC of the batch at the start of `bytes`.
fn verify(bytes: &[u8], size: u32, magic: i8) -> Result<Batch, String> {
    let verified = if magic == 2 {
        BatchView::parse(bytes).and_then(|batch| {
            let header = batch.header();
            batch.verify_crc().map(|()| Batch {
                size,
                base: header.base_offset,
                last: header.last_offset(),
                max_timestamp: header.max_timestamp,
                leader_epoch: header.partition_leader_epoch,
                is_transactional: header.is_transactional(),
                is_legacy: false,
                is_empty: header.records_count == 0,
            })
        })
    } else {
        LegacyMessage::parse(bytes).and_then(|message| {
            message.verify_crc().map(|()| Batch {
                size,
                base: message.offset,
                last: message.offset,
                max_timestamp: message.timestamp.unwrap_or(Timestamp::NONE),
                leader_epoch: LeaderEpoch::NONE,
                is_transactional: false,
                is_legacy: true,
                is_empty: false,
            })
        })
    };
    verified.map_err(|error| error.to_string())
}
