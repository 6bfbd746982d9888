//! A `.log` file with its indexes, like Kafka's `LogSegment`. The files are opened on first use.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::UNIX_EPOCH;

use ottla_protocol::ids::{Offset, Timestamp};

use crate::config::LogSettings;
use crate::disk::{DiskFile, OpenMode};
use crate::error::{Context, StorageError};
use crate::index_file::{IndexFile, OffsetEntry, TimeEntry};
use crate::location::{LogLocation, ext};
use crate::open_files::LazyFile;
use crate::read::EmptyBatches;
use crate::read_end::ReadEnd;
use crate::scan::{Entry, SEEK_CHUNK, Scanner, Step};

/// One segment of a log.
pub(crate) struct Segment {
    pub(crate) base: Offset,
    /// The total size in bytes of the valid batches in the `.log` file.
    pub(crate) size: u32,
    pub(crate) index: IndexFile<OffsetEntry>,
    pub(crate) time_index: IndexFile<TimeEntry>,
    /// The total size in bytes of the valid entries in the transaction index.
    pub(crate) txn_len: u32,
    /// The time at which the segment was created or loaded. Time-based rolling uses it if the
    /// records have no timestamps.
    pub(crate) created: Timestamp,
    /// Whether all files of this segment are synced. This applies only to inactive segments.
    pub(crate) durable: bool,
    /// Whether the producer snapshot at the segment's base offset, if there is one, is synced.
    pub(crate) snapshot_durable: bool,
    /// The number of bytes at the start of the `.log` file that may still contain empty batches
    /// that clients cannot parse. See [`crate::repair`].
    pub(crate) unrepaired_bytes: u32,
    /// Whether the segment's files existed before it, so that only they know its largest timestamp.
    pub(crate) is_loaded: bool,
    /// Whether an index file without a segment lies between this segment and the next.
    pub(crate) precedes_orphan: bool,
    /// Whether a gap between this segment and the next is known to be no loss.
    pub(crate) is_end_confirmed: bool,
    pub(crate) read_end: ReadEnd,
    pub(crate) empty_batches: EmptyBatches,
    /// Whether an append or a scan has come across an empty batch in this segment.
    pub(crate) has_shown_empty: AtomicBool,
    /// Whether the batches have confirmed the largest timestamp.
    pub(crate) is_largest_confirmed: AtomicBool,
    log: LazyFile,
    largest: OnceLock<TimeEntry>,
    /// The largest timestamp of the batches after the last offset index entry. It is -1 unless
    /// those batches were read when the log was opened.
    tail_largest: TimeEntry,
    first_timestamp: OnceLock<Timestamp>,
}

impl Segment {
    /// Creates the files of a new segment, overwriting any existing ones.
    pub(crate) fn create(
        loc: &LogLocation,
        base: Offset,
        settings: &LogSettings,
        created: Timestamp,
    ) -> Result<Self, StorageError> {
        let mut segment = Self::existing(base, 0, created);
        let path = loc.path(base, ext::LOG);
        let file = loc.open(&path, OpenMode::Create)?;
        if file.len().context("stat", &path)? > 0 {
            file.set_len(0).context("empty", &path)?;
        }
        if settings.topic.preallocate {
            file.set_len(u64::from(settings.topic.segment_bytes)).context("allocate", &path)?;
        }
        segment.index = IndexFile::create(loc, base, settings.topic.segment_index_bytes)?;
        segment.time_index = IndexFile::create(loc, base, settings.topic.segment_index_bytes)?;
        (segment.durable, segment.snapshot_durable) = (false, false);
        segment.is_loaded = false;
        Ok(segment)
    }

    /// Returns a segment for existing files, which are opened on first use.
    pub(crate) const fn existing(base: Offset, size: u32, created: Timestamp) -> Self {
        Self {
            base,
            size,
            index: IndexFile::existing(base),
            time_index: IndexFile::existing(base),
            txn_len: 0,
            created,
            durable: true,
            snapshot_durable: true,
            unrepaired_bytes: 0,
            is_loaded: true,
            precedes_orphan: false,
            is_end_confirmed: false,
            read_end: ReadEnd::new(),
            empty_batches: EmptyBatches::unseen(size),
            has_shown_empty: AtomicBool::new(false),
            is_largest_confirmed: AtomicBool::new(false),
            log: LazyFile::new(),
            largest: OnceLock::new(),
            tail_largest: TimeEntry { timestamp: Timestamp::NONE, offset: base },
            first_timestamp: OnceLock::new(),
        }
    }

    /// Returns the handle of the `.log` file, and opens the file if necessary.
    pub(crate) fn file(&self, loc: &LogLocation) -> Result<Arc<dyn DiskFile>, StorageError> {
        loc.open_lazily(&self.log, self.base, ext::LOG, OpenMode::ReadWrite)
    }

    /// Whether any of the segment's files was evicted from the open-file cache since the last call.
    pub(crate) fn take_evicted(&self) -> bool {
        // Use `|` instead of `||`, so that all three flags are cleared.
        self.log.take_evicted() | self.index.take_evicted() | self.time_index.take_evicted()
    }

    /// Closes the log file, so that the next access opens the file that has replaced it.
    pub(crate) fn release_log(&mut self) {
        self.log = LazyFile::new();
    }

    /// Closes the files until they are needed again.
    pub(crate) fn release(&mut self) {
        self.release_log();
        self.index.release();
        self.time_index.release();
    }

    /// Returns the file position and header of the first batch whose last offset is at least
    /// `target`.
    pub(crate) fn find(
        &self,
        loc: &LogLocation,
        target: Offset,
    ) -> Result<Option<(u32, Entry)>, StorageError> {
        let hint = self.index.last_where(loc, |entry| entry.offset <= target)?;
        if let Some(hint) = hint.filter(|hint| hint.position < self.size) {
            // Treat the index entry only as a hint, because a crash can leave index pages stale.
            match self.find_from(loc, hint.position, target)? {
                // If the indexed batch itself starts above `target`, the hint may have skipped the right batch.
                Found::At(position, entry)
                    if position > hint.position || entry.base_offset <= target =>
                {
                    return Ok(Some((position, entry)));
                }
                // All batches from the indexed position to the segment's end are valid and below
                // `target`, so the segment does not contain `target`.
                Found::End => return Ok(None),
                Found::At(..) | Found::Invalid(_) => {}
            }
        }
        match self.find_from(loc, 0, target)? {
            Found::At(position, entry) => Ok(Some((position, entry))),
            Found::End => Ok(None),
            Found::Invalid(what) => {
                Err(StorageError::Corrupt { path: loc.path(self.base, ext::LOG), what })
            }
        }
    }

    /// Like [`Self::find`], but skips the index if the latest read ended at `target`.
    pub(crate) fn find_for_read(
        &self,
        loc: &LogLocation,
        target: Offset,
    ) -> Result<Option<(u32, Entry)>, StorageError> {
        if let Some(start) = self.read_end.position(target)
            && let Found::At(position, entry) = self.find_from(loc, start, target)?
            && entry.base_offset == target
        {
            return Ok(Some((position, entry)));
        }
        self.find(loc, target)
    }

    fn find_from(
        &self,
        loc: &LogLocation,
        position: u32,
        target: Offset,
    ) -> Result<Found, StorageError> {
        let file = self.file(loc)?;
        let mut scanner = Scanner::new(file.as_ref(), position, self.size, SEEK_CHUNK);
        let mut next = self.base;
        loop {
            match scanner.step().at("read", || loc.path(self.base, ext::LOG))? {
                Step::Entry { position, entry } => {
                    if let Some(what) = entry.offset_error(self.base, next) {
                        return Ok(Found::Invalid(what));
                    }
                    if entry.last_offset >= target {
                        return Ok(Found::At(position, entry));
                    }
                    next = entry.next_offset();
                }
                Step::End => return Ok(Found::End),
                Step::Invalid(defect) => return Ok(Found::Invalid(defect.to_string())),
            }
        }
    }

    /// Returns the start of the batch that contains the byte at `limit`, for a read that begins with
    /// the batch at `first`. Returns `None` after an I/O error, a stale index entry or a corrupt
    /// header: only a read that needs that batch should fail.
    pub(crate) fn batch_start(
        &self,
        loc: &LogLocation,
        first: Range<u32>,
        limit: u32,
    ) -> Option<u32> {
        let hint = self.index.last_where(loc, |entry| entry.position <= limit).ok()?;
        let mut hint = hint.filter(|hint| (first.end..=limit).contains(&hint.position));
        let start = hint.map_or(first.start, |hint| hint.position);
        let file = self.file(loc).ok()?;
        let mut scanner = Scanner::new(file.as_ref(), start, self.size, SEEK_CHUNK);
        let mut next = None;
        // The index entry describes only the first batch of the scan, so `take` compares it once.
        while let Step::Entry { position, entry } = scanner.step().ok()?
            && hint.take().is_none_or(|hint| hint.offset == entry.last_offset)
            && entry.offset_error(self.base, next.unwrap_or(self.base)).is_none()
        {
            if position + entry.size > limit {
                // The CRC does not cover the base offset, so the index or the previous batch must confirm it.
                if next.is_none_or(|next| next == entry.base_offset) {
                    self.read_end.set(entry.base_offset, position);
                }
                return Some(position);
            }
            next = Some(entry.next_offset());
        }
        None
    }

    /// Returns the base offset of the batch that the index entry points to. Returns `None` if the
    /// entry does not match the log, which can happen after a crash.
    pub(crate) fn base_offset_at(
        &self,
        loc: &LogLocation,
        indexed: OffsetEntry,
    ) -> Result<Option<Offset>, StorageError> {
        let file = self.file(loc)?;
        let mut scanner = Scanner::new(file.as_ref(), indexed.position, self.size, SEEK_CHUNK);
        Ok(match scanner.step().at("read", || loc.path(self.base, ext::LOG))? {
            Step::Entry { entry, .. } if entry.last_offset == indexed.offset => {
                Some(entry.base_offset)
            }
            Step::Entry { .. } | Step::End | Step::Invalid(_) => None,
        })
    }

    /// Returns the segment's largest timestamp, and the last offset of the batch that has it. If no
    /// batch has a timestamp, returns -1 and the segment's base offset.
    pub(crate) fn largest(&self, loc: &LogLocation) -> Result<TimeEntry, StorageError> {
        if let Some(largest) = self.largest.get() {
            return Ok(*largest);
        }
        let none = TimeEntry { timestamp: Timestamp::NONE, offset: self.base };
        let last = if self.size == 0 { Ok(None) } else { self.time_index.last(loc) };
        let last = match last {
            Err(error @ StorageError::Unreadable(_)) => {
                self.scan_for_largest(loc, 0, none)?.ok_or(error)?
            }
            last => last?.unwrap_or(none),
        };
        let tail = Some(self.tail_largest).filter(|tail| tail.timestamp > last.timestamp);
        Ok(*self.largest.get_or_init(|| tail.unwrap_or(last)))
    }

    /// Computes the last time index entry from `largest` and the headers from `position` on. Returns `None` at a
    /// corrupt header, because the batches behind it may be newer, and retention would delete them early.
    fn scan_for_largest(
        &self,
        loc: &LogLocation,
        position: u32,
        mut largest: TimeEntry,
    ) -> Result<Option<TimeEntry>, StorageError> {
        let (file, path) = (self.file(loc)?, loc.path(self.base, ext::LOG));
        let mut scanner = Scanner::new(file.as_ref(), position, self.size, SEEK_CHUNK);
        loop {
            match scanner.step_headers().context("read", &path)? {
                Step::Entry { entry, .. } if entry.max_timestamp > largest.timestamp => {
                    largest =
                        TimeEntry { timestamp: entry.max_timestamp, offset: entry.last_offset };
                }
                Step::Entry { .. } => {}
                Step::End => return Ok(Some(largest)),
                Step::Invalid(_) => return Ok(None),
            }
        }
    }

    /// Reads all batch headers of the segment, and returns the largest timestamp of the non-empty
    /// batches.
    pub(crate) fn largest_of_records(
        &self,
        loc: &LogLocation,
    ) -> Result<Option<Timestamp>, StorageError> {
        let (file, path) = (self.file(loc)?, loc.path(self.base, ext::LOG));
        let (mut scanner, mut largest) =
            (Scanner::new(file.as_ref(), 0, self.size, SEEK_CHUNK), None);
        while let Step::Entry { entry, .. } = scanner.step_headers().context("read", &path)? {
            if !entry.is_empty() {
                largest = largest.max(Some(entry.max_timestamp));
            }
        }
        Ok(largest)
    }

    /// Returns the time from which the segment's age counts: its largest timestamp, or the file's
    /// modification time if no record has one.
    pub(crate) fn retention_timestamp(&self, loc: &LogLocation) -> Result<Timestamp, StorageError> {
        let largest = self.largest(loc)?.timestamp;
        if largest >= Timestamp(0) {
            return Ok(largest);
        }
        Ok(self.modified(loc)?.unwrap_or(self.created))
    }

    /// Like [`Self::retention_timestamp`], but compares the time index with the batches, which a deletion must not skip. An
    /// intact index costs two small reads.
    pub(crate) fn confirmed_retention_timestamp(
        &self,
        loc: &LogLocation,
    ) -> Result<Timestamp, StorageError> {
        let (claimed, largest) = (self.retention_timestamp(loc)?, self.largest(loc)?);
        if !self.is_loaded || self.size == 0 {
            return Ok(claimed);
        }
        let scanned = match self.is_largest(loc, largest) {
            Ok(true) => return Ok(claimed),
            Ok(false) | Err(StorageError::Corrupt { .. }) => self.scan_for_largest(loc, 0, largest),
            Err(error) => Err(error),
        };
        match scanned {
            Ok(Some(found)) => Ok(claimed.max(found.timestamp)),
            // The batches behind a corrupt one are unknown, but were not written later than the file.
            Ok(None) => Ok(claimed.max(self.modified(loc)?.unwrap_or(claimed))),
            Err(StorageError::Unreadable(_)) => Ok(claimed),
            Err(error) => Err(error),
        }
    }

    /// Whether the batch that `largest` names has that timestamp, and none of the last batches has a later one.
    fn is_largest(&self, loc: &LogLocation, largest: TimeEntry) -> Result<bool, StorageError> {
        let named = self.find(loc, largest.offset)?.map(|(_, entry)| entry.max_timestamp);
        let tail = self.index.last(loc)?.map_or(0, |entry| entry.position);
        Ok(named == Some(largest.timestamp)
            && self.scan_for_largest(loc, tail, largest)? == Some(largest))
    }

    /// Returns the modification time of the `.log` file, if the disk tracks it.
    pub(crate) fn modified(&self, loc: &LogLocation) -> Result<Option<Timestamp>, StorageError> {
        let modified = self.file(loc)?.modified().at("stat", || loc.path(self.base, ext::LOG))?;
        let millis = modified.and_then(|at| at.duration_since(UNIX_EPOCH).ok());
        let millis = millis.and_then(|since| i64::try_from(since.as_millis()).ok());
        Ok(millis.map(Timestamp))
    }

    /// Sets the cached largest timestamp. With `None`, the next use reloads it from the time index.
    pub(crate) fn set_largest(&mut self, largest: Option<TimeEntry>) {
        self.largest = largest.map_or_else(OnceLock::new, OnceLock::from);
        self.tail_largest.timestamp = Timestamp::NONE;
    }

    /// Tracks the largest timestamp of the batches after the last index entry, which are read when
    /// the log is opened.
    pub(crate) fn on_tail_entry(&mut self, entry: &Entry) {
        self.on_sample(entry);
        if entry.max_timestamp > self.tail_largest.timestamp {
            self.tail_largest =
                TimeEntry { timestamp: entry.max_timestamp, offset: entry.last_offset };
        }
    }

    /// Observes a batch at any position.
    pub(crate) fn on_sample(&self, entry: &Entry) {
        if entry.is_header_only() {
            self.has_shown_empty.store(true, Ordering::Relaxed);
        }
    }

    /// Whether [`Self::seal`] would change anything.
    pub(crate) fn needs_seal(&self, loc: &LogLocation) -> Result<bool, StorageError> {
        if self.index.needs_trim() || self.time_index.needs_trim() {
            return Ok(true);
        }
        let tail = Some(&self.tail_largest).filter(|tail| tail.timestamp > Timestamp::NONE);
        let Some(largest) = self.largest.get().or(tail) else {
            return Ok(false);
        };
        let indexed = self.time_index.last(loc)?;
        Ok(largest.timestamp > indexed.map_or(Timestamp::NONE, |last| last.timestamp))
    }

    /// Returns the largest timestamp of the segment's first batch, from which `segment.ms` is
    /// measured. Skips empty batches that compaction left without a timestamp.
    pub(crate) fn first_timestamp(&self, loc: &LogLocation) -> Result<Timestamp, StorageError> {
        if let Some(first) = self.first_timestamp.get() {
            return Ok(*first);
        }
        // Every append asks, and a mirror may append nothing but empty batches.
        if self.largest.get().is_some_and(|largest| largest.timestamp == Timestamp::NONE) {
            return Ok(Timestamp::NONE);
        }
        let Some(first) = self.timestamp_from(loc, self.base)? else { return Ok(Timestamp::NONE) };
        Ok(*self.first_timestamp.get_or_init(|| first))
    }

    /// Returns the largest timestamp of the first batch that ends at or after `offset`. Skips empty
    /// batches that compaction left without a timestamp.
    pub(crate) fn timestamp_from(
        &self,
        loc: &LogLocation,
        mut offset: Offset,
    ) -> Result<Option<Timestamp>, StorageError> {
        while let Some((_, entry)) = self.find(loc, offset)? {
            if !entry.is_placeholder() || entry.next_offset() <= offset {
                return Ok(Some(entry.max_timestamp));
            }
            offset = entry.next_offset();
        }
        Ok(None)
    }

    /// Clears the cached first timestamp, because a truncation may have removed the first batch.
    pub(crate) fn reset_first_timestamp(&mut self) {
        self.first_timestamp = OnceLock::new();
    }

    /// Updates the segment's size and timestamps for an appended or recovered batch, and adds index
    /// entries once `index.interval.bytes` is exceeded. Returns the new number of bytes since the
    /// last index entry.
    pub(crate) fn on_entry(
        &mut self,
        loc: &LogLocation,
        position: u32,
        entry: &Entry,
        indexing: Indexing,
    ) -> Result<u32, StorageError> {
        if position == 0 && !entry.is_placeholder() {
            self.first_timestamp = OnceLock::from(entry.max_timestamp);
        }
        let mut largest = self.largest(loc)?;
        if entry.max_timestamp > largest.timestamp {
            largest = TimeEntry { timestamp: entry.max_timestamp, offset: entry.last_offset };
            self.set_largest(Some(largest));
        }
        self.size = position + entry.size;
        self.empty_batches.on_entry(position, entry);
        self.on_sample(entry);
        let mut since = indexing.since;
        if since > indexing.interval && position > 0 {
            self.index.push(OffsetEntry { offset: entry.last_offset, position });
            self.push_largest(loc)?;
            since = 0;
        }
        Ok(since.saturating_add(entry.size))
    }

    /// Appends the segment's largest timestamp to the time index, unless it is already indexed.
    pub(crate) fn push_largest(&mut self, loc: &LogLocation) -> Result<(), StorageError> {
        let largest = self.largest(loc)?;
        let indexed = self.time_index.last(loc)?.map_or(Timestamp::NONE, |last| last.timestamp);
        if largest.timestamp > indexed {
            self.time_index.push(largest);
        }
        Ok(())
    }

    /// Writes the final time index entry and trims the files to their used size, when the segment
    /// is rolled or the log is closed.
    pub(crate) fn seal(
        &mut self,
        loc: &LogLocation,
        settings: &LogSettings,
    ) -> Result<(), StorageError> {
        self.push_largest(loc)?;
        self.index.trim(loc, settings.topic.segment_index_bytes)?;
        self.time_index.trim(loc, settings.topic.segment_index_bytes)?;
        self.trim_log(loc)
    }

    /// Whether the index files were changed since they were opened.
    pub(crate) const fn has_changed_indexes(&self) -> bool {
        self.index.is_changed() || self.time_index.is_changed()
    }

    /// Trims preallocated space and the remains of a failed append from the `.log` file.
    pub(crate) fn trim_log(&self, loc: &LogLocation) -> Result<(), StorageError> {
        let path = loc.path(self.base, ext::LOG);
        let file = self.file(loc)?;
        if file.len().context("stat", &path)? > u64::from(self.size) {
            file.set_len(u64::from(self.size)).context("truncate", &path)?;
        }
        Ok(())
    }
}

/// Whether a segment at `base` can hold all offsets below `end`; its relative offsets must fit an `i32`. If not,
/// records that it has lost cannot explain a gap that ends there.
pub(crate) fn can_reach(base: Offset, end: Offset) -> bool {
    end.0 - base.0 - 1 <= i64::from(i32::MAX)
}

/// The byte counts that decide whether a batch gets an index entry. It gets one if `since` exceeds
/// `interval`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Indexing {
    /// Bytes appended since the last index entry.
    pub(crate) since: u32,
    /// The number of bytes between index entries (`index.interval.bytes`).
    pub(crate) interval: u32,
}

enum Found {
    At(u32, Entry),
    End,
    Invalid(String),
}
