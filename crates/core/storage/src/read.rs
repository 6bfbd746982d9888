//! Resolves a fetch to a range of a segment file and its aborted transactions, like Kafka's
//! `LocalLog.read`.

mod empty_batches;
mod spliced_file;

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use bytes::Bytes;
use ottla_protocol::ids::{Offset, Timestamp};
use ottla_protocol::records::BATCH_HEADER_LEN;

pub(crate) use self::empty_batches::EmptyBatches;
pub use self::empty_batches::is_exhausted_at;
use crate::disk::DiskFile;
use crate::error::{ReadError, StorageError};
use crate::location::{LogLocation, ext};
use crate::log::Log;
use crate::repair::CorrectedFile;
use crate::segment::Segment;
use crate::tail_cache::TailBytes;
use crate::txn_index::{self, AbortedTxn};
use crate::verify::{Aborts, Audience, Readable, Span, Want};

/// A byte range of one segment file. The slice holds the file open, so it survives renames and
/// deletions.
#[derive(Clone)]
pub struct LogSlice {
    /// The segment's `.log` file.
    pub file: Arc<dyn DiskFile>,
    /// The file position at which the range starts.
    pub position: u64,
    /// The length of the range in bytes; 0 if there is nothing to read.
    pub len: u32,
    /// The base offset of the first batch, which may be below the requested offset.
    pub base_offset: Offset,
    /// Whether the range was appended so recently that it is almost certainly in the page cache.
    pub recent: bool,
    /// Whether the range ends inside its first batch, because the batch exceeds `max_bytes`.
    pub first_batch_incomplete: bool,
    /// Whether this slice is in the active segment and extends to the read's upper bound, such as
    /// the high watermark.
    pub is_last: bool,
    continues: bool,
    /// Whether the first batch may lack records at and above the requested offset.
    may_start_empty: bool,
    /// The index of the slice's segment in the log, at the time of the read.
    segment: usize,
    trimmed_bytes: u32,
    aborts: Aborts,
    tail: Option<Arc<TailBytes>>,
    truncations: Arc<AtomicU32>,
    truncations_seen: u32,
    dir: Arc<Path>,
}

impl LogSlice {
    /// Whether the read's upper bound, such as the high watermark, lies in a later segment than
    /// this slice, or beyond its verified batches. A slice covers only one segment, so waiting for new records cannot make it
    /// longer.
    #[must_use]
    pub const fn continues(&self) -> bool {
        self.continues
    }

    /// The bytes that the read removed: an incomplete last batch, and for a consumer the empty batches
    /// behind the first record. Kafka sends them, so they count towards a fetch's size limits.
    #[must_use]
    pub const fn trimmed_bytes(&self) -> u32 {
        self.trimmed_bytes
    }

    /// Whether the log has not been truncated since the slice was created. Check this after reading
    /// the bytes, because appends after a truncation may overwrite them.
    #[must_use]
    pub fn is_intact(&self) -> bool {
        self.truncations.load(Ordering::Acquire) == self.truncations_seen
    }

    /// Returns the log directory of the slice's partition.
    #[must_use]
    pub fn log_directory(&self) -> &Path {
        self.dir.parent().unwrap_or(&self.dir)
    }

    /// Returns the slice's bytes if they are in the in-memory cache of recently appended bytes.
    #[must_use]
    pub fn cached(&self) -> Option<Bytes> {
        let bytes = self.tail.as_ref()?.read(self.position, self.len)?;
        if self.is_intact() { Some(bytes) } else { None }
    }

    /// Reads the slice's bytes from the file.
    ///
    /// # Errors
    /// An I/O error; `UnexpectedEof` if the file ends before the slice does.
    pub fn read(&self) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; self.len as usize];
        let read = self.file.read_at(&mut bytes, self.position)?;
        if read < bytes.len() {
            return Err(io::ErrorKind::UnexpectedEof.into());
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
    /// Whether to omit an incomplete batch after the first one.
    trims: bool,
}

/// A read-only view of a log, with either blocking or non-blocking I/O.
#[derive(Clone, Copy)]
pub struct LogReader<'l> {
    pub(crate) log: &'l Log,
    pub(crate) loc: &'l LogLocation,
    /// `None` if the reads are not verified.
    pub(crate) audience: Option<Audience>,
}

impl Log {
    /// Whether `bound` lies in a later segment than `from`. Unlike [`LogSlice::continues`], this needs no read.
    #[must_use]
    pub fn spans_segments(&self, from: Offset, bound: Offset) -> bool {
        self.segment_at(from) < self.segment_at(bound)
    }

    /// Returns a reader that blocks on the disk.
    #[must_use]
    pub const fn reader(&self) -> LogReader<'_> {
        LogReader { log: self, loc: &self.loc, audience: None }
    }

    /// Returns a reader that fails with [`StorageError::Cold`] instead of blocking on the disk.
    #[must_use]
    pub const fn cached_reader(&self) -> LogReader<'_> {
        LogReader { log: self, loc: &self.cached, audience: None }
    }

    /// Calls [`LogReader::read`] with blocking I/O.
    ///
    /// # Errors
    /// See [`LogReader::read`].
    pub fn read(
        &self,
        from: Offset,
        max_bytes: u32,
        upper_bound: Offset,
        at_least_one_batch: bool,
    ) -> Result<LogSlice, ReadError> {
        self.reader().read(from, max_bytes, upper_bound, at_least_one_batch)
    }
}

impl LogReader<'_> {
    /// Returns up to `max_bytes` of one segment, starting at the batch that contains `from`.
    /// `upper_bound` is exclusive: the high watermark, last stable offset or log end offset. The
    /// range may end inside a batch, but `at_least_one_batch` keeps the first batch whole.
    ///
    /// # Errors
    /// [`ReadError::OutOfRange`] if `from` is outside the local log, or an I/O error.
    pub fn read(
        &self,
        from: Offset,
        max_bytes: u32,
        upper_bound: Offset,
        at_least_one_batch: bool,
    ) -> Result<LogSlice, ReadError> {
        self.resolve(ReadRequest { from, max_bytes, upper_bound, at_least_one_batch, trims: false })
    }

    /// Like [`LogReader::read`], but omits an incomplete batch after the first one, which a client
    /// would discard and fetch again. The search for that batch uses only the page cache. If it
    /// fails, the slice stays untrimmed.
    ///
    /// # Errors
    /// See [`LogReader::read`].
    pub fn read_trimmed(
        &self,
        from: Offset,
        max_bytes: u32,
        upper_bound: Offset,
        at_least_one_batch: bool,
    ) -> Result<LogSlice, ReadError> {
        self.resolve(ReadRequest { from, max_bytes, upper_bound, at_least_one_batch, trims: true })
    }

    fn resolve(&self, request: ReadRequest) -> Result<LogSlice, ReadError> {
        let ReadRequest { from, upper_bound, .. } = request;
        let log_start = self.log.local_log_start_offset();
        if from < log_start || from > self.log.next_offset {
            return Err(ReadError::OutOfRange {
                got: from,
                log_start,
                log_end: self.log.next_offset,
            });
        }
        let upper_bound = upper_bound.min(self.log.next_offset);
        let request = ReadRequest { upper_bound, ..request };
        let mut at = self.log.segment_at(from);
        while from < upper_bound
            && let Some(segment) = self.log.segments.get(at)
        {
            let is_active = at + 1 == self.log.segments.len();
            let want = Want {
                from: from.max(segment.base),
                bytes: request.max_bytes.max(1),
                upper_bound,
                is_committed: false,
            };
            let readable =
                if want.from < upper_bound { self.readable(at, want)? } else { Readable::All };
            let slice = match readable {
                Readable::All => self.read_segment(segment, is_active, &request, None)?,
                Readable::Only(span) => {
                    self.read_segment(segment, is_active, &request, Some(&span))?
                }
                Readable::Nothing => None,
            };
            if let Some(slice) = slice {
                return Ok(LogSlice { segment: at, ..slice });
            }
            // Compaction may have removed the segment's last records, so continue in the next
            // segment.
            at += 1;
        }
        let segment = self.log.active_segment()?;
        Ok(self.slice(segment, segment.size, 0, from)?)
    }

    /// Returns the largest timestamp of the first batch that ends at or after `offset`. Returns
    /// `None` at the log end offset, or if the batch is only in remote storage.
    ///
    /// # Errors
    /// An I/O error.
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
        is_active: bool,
        request: &ReadRequest,
        verified: Option<&Span>,
    ) -> Result<Option<LogSlice>, StorageError> {
        let recent =
            if is_active { self.log.active.tail.find(request.from, segment.size) } else { None };
        let (position, first_end, base, may_be_compacted) = match recent {
            // The cached position does not show whether the batch was compacted, so assume that it was.
            Some(recent) => (recent.position, recent.end, recent.base_offset, true),
            None => match segment.find_for_read(self.loc, request.from)? {
                Some((position, entry)) => {
                    (position, position + entry.size, entry.base_offset, entry.is_compacted())
                }
                None => return Ok(None),
            },
        };
        let verified_end = self.verified_end(segment, position, verified)?;
        let end = match self.end_position(segment, is_active, request.upper_bound) {
            // The search has come to damage behind the verified batches.
            Err(StorageError::Corrupt { .. })
                if verified.is_some_and(|it| it.offsets.end <= request.upper_bound) =>
            {
                segment.size
            }
            end => end?,
        };
        if position >= end {
            return Ok(Some(self.slice(segment, position, 0, base)?));
        }
        let first_len = first_end - position;
        let max = if request.at_least_one_batch {
            request.max_bytes.max(first_len)
        } else {
            request.max_bytes
        };
        let wanted = max.min(end - position);
        let is_cut = verified_end < position + wanted;
        let len =
            self.readable_len(segment, position..first_end, wanted.min(verified_end - position))?;
        let mut slice = self.slice(segment, position, len, base)?;
        slice.aborts = verified.map(|span| span.aborts.clone()).unwrap_or_default();
        slice.recent = recent.is_some();
        slice.first_batch_incomplete = slice.len < first_len;
        slice.may_start_empty =
            first_len as usize == BATCH_HEADER_LEN || (may_be_compacted && base < request.from);
        slice.is_last = is_active && slice.len == end - position;
        slice.continues = is_cut || (!is_active && end == segment.size);
        let limit = position + slice.len;
        if request.trims && first_end < limit && limit < end.min(verified_end) {
            let boundary = match recent {
                Some(_) => self.log.active.tail.batch_start(limit),
                None => segment.batch_start(&self.log.cached, position..first_end, limit),
            };
            slice.trimmed_bytes = boundary.map_or(0, |boundary| limit - boundary.max(first_end));
            slice.len -= slice.trimmed_bytes;
        }
        if is_active {
            slice.tail = self.log.active.tail.bytes(&self.loc.tail_cache, segment.size - position);
        }
        Ok(Some(slice))
    }

    /// Returns the position up to which a read from `position` may go. Fails if a corrupt header has misled the search for it.
    fn verified_end(
        &self,
        segment: &Segment,
        position: u32,
        verified: Option<&Span>,
    ) -> Result<u32, StorageError> {
        let Some(Span { positions, .. }) = verified else { return Ok(segment.size) };
        if positions.contains(&position) {
            return Ok(positions.end);
        }
        let what = format!("the batch at position {position} has offsets that belong elsewhere");
        Err(StorageError::Corrupt { path: self.loc.path(segment.base, ext::LOG), what })
    }

    /// Shortens a read of `len` bytes that begins with the batch at `first`, so that it ends before any page that is known
    /// to be unreadable. Fails if that batch has such a page.
    fn readable_len(
        &self,
        segment: &Segment,
        first: Range<u32>,
        len: u32,
    ) -> Result<u32, StorageError> {
        let positions = u64::from(first.start)..u64::from(first.start + len);
        match self.loc.first_unreadable(segment.base, positions) {
            None => Ok(len),
            Some(page) if page.position < first.end.into() => Err(StorageError::Unreadable(page)),
            Some(page) => Ok(page.position as u32 - first.start), // The page starts within `len`.
        }
    }

    /// Returns the file position of the first batch whose last offset is at least `bound`, or the
    /// segment's size if there is none.
    fn end_position(
        &self,
        segment: &Segment,
        is_active: bool,
        bound: Offset,
    ) -> Result<u32, StorageError> {
        let next = self.log.segments.get(self.log.segment_at(segment.base) + 1);
        let is_past_segment = if is_active {
            bound >= self.log.next_offset
        } else {
            next.is_some_and(|n| n.base <= bound)
        };
        if is_past_segment {
            return Ok(segment.size);
        }
        if is_active && let Some(recent) = self.log.active.tail.find(bound, segment.size) {
            return Ok(recent.position);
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
            may_start_empty: false,
            segment: 0,
            trimmed_bytes: 0,
            aborts: Aborts::Indexed,
            tail: None,
            truncations: Arc::clone(&self.log.truncations),
            truncations_seen: self.log.truncations.load(Ordering::Acquire),
            dir: Arc::clone(&self.loc.dir),
        })
    }

    /// Returns the aborted transactions that overlap `from..upper_bound`, in marker order.
    ///
    /// # Errors
    /// An I/O error.
    pub fn aborted_transactions(
        &self,
        from: Offset,
        upper_bound: Offset,
    ) -> Result<Vec<AbortedTxn>, StorageError> {
        let mut found = Vec::new();
        for segment in self.log.segments.iter().skip(self.log.segment_at(from)) {
            let may_have_more =
                txn_index::scan(self.loc, segment.base, segment.txn_len, from, |txn| {
                    if txn.first_offset < upper_bound {
                        found.push(txn);
                    }
                    txn.last_stable_offset < upper_bound
                })?;
            if !may_have_more {
                break;
            }
        }
        Ok(found)
    }

    /// Returns the aborted transactions that overlap `slice`, which was read up to `upper_bound`.
    /// The offset index is sparse, so the result may include some that start shortly after the
    /// slice.
    ///
    /// # Errors
    /// An I/O error.
    pub fn aborted_in(
        &self,
        slice: &LogSlice,
        upper_bound: Offset,
    ) -> Result<Vec<AbortedTxn>, StorageError> {
        let first = self.log.segment_at(slice.base_offset);
        let from = slice.base_offset;
        let has_any = match &slice.aborts {
            Aborts::Indexed => {
                self.log.segments.iter().skip(first).any(|segment| segment.txn_len > 0)
            }
            Aborts::Recent => self.log.trusted.recent_aborts(from).next().is_some(),
            Aborts::Derived(all) => !all.is_empty(),
        };
        if !has_any {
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
        let overlaps = |txn: &&AbortedTxn| txn.last_offset >= from && txn.first_offset < bound;
        match &slice.aborts {
            Aborts::Indexed => self.aborted_transactions(from, bound),
            Aborts::Recent => {
                Ok(self.log.trusted.recent_aborts(from).filter(overlaps).copied().collect())
            }
            Aborts::Derived(all) => Ok(all.iter().filter(overlaps).copied().collect()),
        }
    }

    /// Returns an offset that is greater than all offsets in `slice`. This is the base offset of
    /// the first batch after the slice that has an offset index entry; `None` if there is no such
    /// batch.
    fn end_of(&self, slice: &LogSlice, segment: &Segment) -> Result<Option<Offset>, StorageError> {
        // With the trimmed bytes, the result does not depend on whether trimming succeeded.
        let end = slice.position + u64::from(slice.len) + u64::from(slice.trimmed_bytes);
        let slot =
            segment.index.partition_point(self.loc, |entry| u64::from(entry.position) < end)?;
        match segment.index.get(self.loc, slot)?.filter(|entry| u64::from(entry.position) >= end) {
            Some(entry) => segment.base_offset_at(self.loc, entry),
            None => Ok(None),
        }
    }
}
