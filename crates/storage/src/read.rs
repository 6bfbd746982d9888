//! Reads: file ranges for Fetch, and searches by timestamp.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use bytes::Bytes;
use ottla_protocol::ids::{Offset, Timestamp};

use crate::disk::DiskFile;
use crate::error::{ReadError, StorageError};
use crate::location::LogLocation;
use crate::log::Log;
use crate::repair::CorrectedFile;
use crate::search::FoundTimestamp;
use crate::segment::Segment;
use crate::tail_cache::TailBytes;
use crate::txn_index::{self, AbortedTxn};

/// A range of one segment file. It pins the file: renames and removals do not disturb it.
#[derive(Clone)]
pub struct LogSlice {
    /// The file.
    pub file: Arc<dyn DiskFile>,
    /// First byte.
    pub position: u64,
    /// Number of bytes; 0 when there is nothing to read.
    pub len: u32,
    /// Base offset of the first batch; it may lie below the offset asked for.
    pub base_offset: Offset,
    /// It was written so lately that it is in memory, as good as certainly.
    pub recent: bool,
    /// The range ends inside its first batch, because `max_bytes` is smaller than that.
    pub first_batch_incomplete: bool,
    /// It goes as far as the reader may see.
    pub is_last: bool,
    continues: bool,
    tail: Option<Arc<TailBytes>>,
    truncations: Arc<AtomicU32>,
    truncations_seen: u32,
}

impl LogSlice {
    /// Whether the reader's upper bound is in a later segment, so that waiting cannot add to this range.
    #[doc(hidden)]
    #[must_use]
    pub const fn continues(&self) -> bool {
        self.continues
    }

    /// Whether the log was not truncated since the slice was made. Check it after the bytes were
    /// read: bytes of a slice that is not intact may belong to other batches by now.
    #[must_use]
    pub fn is_intact(&self) -> bool {
        self.truncations.load(Ordering::Acquire) == self.truncations_seen
    }

    /// The bytes, if they are among the last ones of the log and still in memory (`tail_cache.rs`).
    #[must_use]
    pub fn cached(&self) -> Option<Bytes> {
        self.tail.as_ref()?.read(self.position, self.len).filter(|_| self.is_intact())
    }

    /// Reads the bytes.
    ///
    /// # Errors
    /// What the disk says; a file that ends early is `UnexpectedEof`.
    pub fn read(&self) -> std::io::Result<Vec<u8>> {
        let mut bytes = vec![0; self.len as usize];
        let read = self.file.read_at(&mut bytes, self.position)?;
        if read < bytes.len() {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
        Ok(bytes)
    }
}

impl std::fmt::Debug for LogSlice {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LogSlice")
            .field("position", &self.position)
            .field("len", &self.len)
            .field("base_offset", &self.base_offset)
            .finish_non_exhaustive()
    }
}

/// The start offset and the limits of one read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct ReadRequest {
    from: Offset,
    max_bytes: u32,
    upper_bound: Offset,
    at_least_one_batch: bool,
}

/// Reads of a log, which wait for the disk or do not.
#[derive(Clone, Copy)]
pub struct LogReader<'l> {
    pub(crate) log: &'l Log,
    pub(crate) loc: &'l LogLocation,
}

impl Log {
    /// Reads that wait for the disk.
    #[must_use]
    pub const fn reader(&self) -> LogReader<'_> {
        LogReader { log: self, loc: &self.loc }
    }

    /// Reads that fail with [`StorageError::Cold`] where they would have to wait for the disk.
    #[must_use]
    pub const fn cached_reader(&self) -> LogReader<'_> {
        LogReader { log: self, loc: &self.cached }
    }

    /// [`LogReader::read`], waiting for the disk.
    ///
    /// # Errors
    /// As there.
    pub fn read(
        &self,
        from: Offset,
        max_bytes: u32,
        upper_bound: Offset,
        at_least_one_batch: bool,
    ) -> Result<LogSlice, ReadError> {
        self.reader().read(from, max_bytes, upper_bound, at_least_one_batch)
    }

    /// [`LogReader::offset_for_timestamp`], waiting for the disk.
    ///
    /// # Errors
    /// As there.
    pub fn offset_for_timestamp(
        &self,
        target: Timestamp,
    ) -> Result<Option<FoundTimestamp>, StorageError> {
        self.reader().offset_for_timestamp(target)
    }

    /// [`LogReader::aborted_transactions`], waiting for the disk.
    ///
    /// # Errors
    /// As there.
    pub fn aborted_transactions(
        &self,
        from: Offset,
        upper_bound: Offset,
    ) -> Result<Vec<AbortedTxn>, StorageError> {
        self.reader().aborted_transactions(from, upper_bound)
    }
}

impl LogReader<'_> {
    /// The batches from the one that contains `from`, all of one segment, up to `max_bytes` and not
    /// beyond `upper_bound` (exclusive: high watermark, last stable offset or log end). The range
    /// may end inside a batch; with `at_least_one_batch` the first one is whole.
    ///
    /// # Errors
    /// [`ReadError::OutOfRange`] outside of the local log start and the log end, or what the disk says.
    pub fn read(
        &self,
        from: Offset,
        max_bytes: u32,
        upper_bound: Offset,
        at_least_one_batch: bool,
    ) -> Result<LogSlice, ReadError> {
        let log_start = self.log.local_log_start_offset();
        if from < log_start || from > self.log.next_offset {
            return Err(ReadError::OutOfRange {
                got: from,
                log_start,
                log_end: self.log.next_offset,
            });
        }
        let upper_bound = upper_bound.min(self.log.next_offset);
        let want = ReadRequest { from, max_bytes, upper_bound, at_least_one_batch };
        let mut at = self.log.segment_at(from);
        while let Some(segment) = self.log.segments.get(at).filter(|_| from < upper_bound) {
            let last = at + 1 == self.log.segments.len();
            if let Some(slice) = self.read_segment(segment, last, &want)? {
                return Ok(slice);
            }
            // Compaction may have left the end of a segment's range empty.
            at += 1;
        }
        let segment = self.log.active_segment()?;
        Ok(self.slice(segment, segment.size, 0, from)?)
    }

    /// When the batch was written that `offset` is in, or the next one: the newest time in it. `None` at the
    /// log's end, and if the batch is only in remote storage.
    ///
    /// # Errors
    /// What the disk says.
    pub fn written_at(&self, offset: Offset) -> Result<Option<Timestamp>, StorageError> {
        let served = offset.max(self.log.log_start);
        if offset >= self.log.next_offset || served < self.log.local_log_start_offset() {
            return Ok(None);
        }
        let from = self.log.segment_at(served);
        for segment in self.log.segments.iter().skip(from) {
            if let Some(timestamp) = segment.timestamp_from(self.loc, offset)? {
                return Ok(Some(timestamp));
            }
        }
        Ok(None)
    }

    fn read_segment(
        &self,
        segment: &Segment,
        last: bool,
        want: &ReadRequest,
    ) -> Result<Option<LogSlice>, StorageError> {
        let hot = if last { self.log.active.tail.find(want.from, segment.size) } else { None };
        let (position, first_end, base) = match hot {
            Some(hot) => (hot.position, hot.end, hot.base_offset),
            None => match segment.find(self.loc, want.from)? {
                Some((position, entry)) => (position, position + entry.size, entry.base_offset),
                None => return Ok(None),
            },
        };
        let end = self.end_position(segment, last, want.upper_bound)?;
        if position >= end {
            return Ok(Some(self.slice(segment, position, 0, base)?));
        }
        let first_len = first_end - position;
        let max =
            if want.at_least_one_batch { want.max_bytes.max(first_len) } else { want.max_bytes };
        let mut slice = self.slice(segment, position, max.min(end - position), base)?;
        slice.recent = hot.is_some();
        slice.first_batch_incomplete = slice.len < first_len;
        slice.is_last = last && slice.len == end - position;
        slice.continues = !last && end == segment.size;
        if last {
            slice.tail = self.log.active.tail.bytes(&self.loc.tail_cache, segment.size - position);
        }
        Ok(Some(slice))
    }

    /// Where the first batch at or above `bound` starts in `segment`, or where the segment ends.
    fn end_position(
        &self,
        segment: &Segment,
        last: bool,
        bound: Offset,
    ) -> Result<u32, StorageError> {
        let next = self.log.segments.get(self.log.segment_at(segment.base) + 1);
        let past = if last {
            bound >= self.log.next_offset
        } else {
            next.is_some_and(|n| n.base <= bound)
        };
        if past {
            return Ok(segment.size);
        }
        if last && let Some(hot) = self.log.active.tail.find(bound, segment.size) {
            return Ok(hot.position);
        }
        let found = segment.find(self.loc, bound)?;
        Ok(found.map_or(segment.size, |(position, _)| position))
    }

    fn slice(
        &self,
        segment: &Segment,
        position: u32,
        len: u32,
        base_offset: Offset,
    ) -> Result<LogSlice, StorageError> {
        let mut file = segment.file(&self.log.loc)?;
        if position < segment.unrepaired_bytes {
            file = Arc::new(CorrectedFile::new(file, position..segment.unrepaired_bytes));
        }
        Ok(LogSlice {
            file,
            position: u64::from(position),
            len,
            base_offset,
            recent: false,
            first_batch_incomplete: false,
            is_last: false,
            continues: false,
            tail: None,
            truncations: Arc::clone(&self.log.truncations),
            truncations_seen: self.log.truncations.load(Ordering::Acquire),
        })
    }

    /// The aborted transactions that a read-committed consumer needs to read from `from` up to
    /// `upper_bound` (exclusive), in the order of their markers.
    ///
    /// # Errors
    /// What the disk says.
    pub fn aborted_transactions(
        &self,
        from: Offset,
        upper_bound: Offset,
    ) -> Result<Vec<AbortedTxn>, StorageError> {
        let mut found = Vec::new();
        for segment in self.log.segments.iter().skip(self.log.segment_at(from)) {
            let whole = txn_index::scan(self.loc, segment.base, segment.txn_len, from, |txn| {
                if txn.first_offset < upper_bound {
                    found.push(txn);
                }
                txn.last_stable_offset < upper_bound
            })?;
            if !whole {
                break;
            }
        }
        Ok(found)
    }

    /// The aborted transactions that a consumer of `slice`, which was read up to `upper_bound`, needs:
    /// those that overlap the slice, and perhaps some that begin a little behind it.
    ///
    /// # Errors
    /// What the disk says.
    pub fn aborted_in(
        &self,
        slice: &LogSlice,
        upper_bound: Offset,
    ) -> Result<Vec<AbortedTxn>, StorageError> {
        let first = self.log.segment_at(slice.base_offset);
        if self.log.segments.iter().skip(first).all(|segment| segment.txn_len == 0) {
            return Ok(Vec::new());
        }
        let next_segment = self.log.segments.get(first + 1);
        let upper_bound = next_segment.map_or(upper_bound, |next| next.base.min(upper_bound));
        let bound = match self.log.segments.get(first) {
            Some(segment) => {
                self.end_of(slice, segment)?.map_or(upper_bound, |end| end.min(upper_bound))
            }
            None => upper_bound,
        };
        self.aborted_transactions(slice.base_offset, bound)
    }

    /// An offset that is not below the records of `slice`, from the index of its segment.
    fn end_of(&self, slice: &LogSlice, segment: &Segment) -> Result<Option<Offset>, StorageError> {
        let end = slice.position + u64::from(slice.len);
        let slot =
            segment.index.partition_point(self.loc, |entry| u64::from(entry.position) < end)?;
        match segment.index.get(self.loc, slot)? {
            Some(entry) => segment.base_offset_at(self.loc, entry),
            None => Ok(None),
        }
    }
}
