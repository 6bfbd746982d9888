//! Writes the new segment that a compaction produces. As in Kafka, its files have the suffix
//! `.cleaned` until they are complete.

use std::io::IoSlice;
use std::path::PathBuf;
use std::sync::Arc;

use ottla_protocol::ids::{Offset, Timestamp};

use super::work::Settings;
use crate::disk::{DiskFile, OpenMode};
use crate::error::{Context, StorageError};
use crate::index_file::{Entry as _, OffsetEntry, TimeEntry};
use crate::location::{LogLocation, ext, file_name};
use crate::renames::Change;
use crate::scan::Entry;
use crate::txn_index::AbortedTxn;

/// The largest size of a segment, because the offset index stores positions as 32-bit integers.
pub(super) const SEGMENT_BYTES_MAX: u32 = i32::MAX as u32;
/// The size of the write buffer for each file of a compacted segment.
const BUFFER_BYTES: usize = 256 << 10;

/// One file of the segment that compaction is writing. Appends to it are buffered.
struct OutputFile {
    path: PathBuf,
    file: Arc<dyn DiskFile>,
    written: u64,
    buffered: Vec<u8>,
}

impl OutputFile {
    fn create(path: PathBuf, loc: &LogLocation) -> Result<Self, StorageError> {
        let file = loc.open(&path, OpenMode::Create)?;
        // An earlier, failed compaction may have left a file with this name.
        file.set_len(0).context("empty", &path)?;
        Ok(Self { path, file, written: 0, buffered: Vec::new() })
    }

    fn len(&self) -> u64 {
        self.written + self.buffered.len() as u64
    }

    fn flush_beyond(&mut self, threshold: usize) -> Result<(), StorageError> {
        if self.buffered.len() > threshold {
            self.file
                .write_at(&[IoSlice::new(&self.buffered)], self.written)
                .context("write", &self.path)?;
            self.written += self.buffered.len() as u64;
            self.buffered.clear();
        }
        Ok(())
    }

    fn finish(&mut self) -> Result<(), StorageError> {
        self.flush_beyond(0)?;
        self.buffered = Vec::new();
        self.file.sync().context("sync", &self.path)
    }
}

/// The values of `index.interval.bytes` and `segment.index.bytes`.
#[derive(Clone, Copy)]
struct IndexLimits {
    interval: u32,
    bytes_max: u32,
}

/// The segment that a compaction is writing. Batches must be added in offset order.
pub(crate) struct Output {
    pub(crate) base: Offset,
    loc: LogLocation,
    limits: IndexLimits,
    log: OutputFile,
    index: OutputFile,
    time_index: OutputFile,
    txn_index: Option<OutputFile>,
    /// The lowest offset that the next batch may have.
    next_offset: Offset,
    since_index: u32,
    largest: Option<TimeEntry>,
    indexed: Timestamp,
}

/// The suffix of a compacted segment's files until the whole segment is written and synced.
pub(crate) const CLEANED: &str = ".cleaned";

impl Output {
    /// Creates the `.cleaned` files of a new segment. If `txn_index` is true, a transaction index
    /// is created even if it stays empty, because it must overwrite the old segment's index.
    pub(crate) fn create(
        loc: &LogLocation,
        base: Offset,
        settings: &Settings,
        txn_index: bool,
    ) -> Result<Self, StorageError> {
        let Settings { index_interval, index_bytes, .. } = *settings;
        Self::with_limits(
            loc,
            base,
            IndexLimits { interval: index_interval, bytes_max: index_bytes },
            txn_index,
        )
    }

    /// Creates the segment that follows this one, like [`Self::create`].
    pub(crate) fn create_next(&self, base: Offset, txn_index: bool) -> Result<Self, StorageError> {
        Self::with_limits(&self.loc, base, self.limits, txn_index)
    }

    fn with_limits(
        loc: &LogLocation,
        base: Offset,
        limits: IndexLimits,
        txn_index: bool,
    ) -> Result<Self, StorageError> {
        let part = |ext| OutputFile::create(Self::name(loc, base, ext, CLEANED), loc);
        Ok(Self {
            base,
            loc: loc.clone(),
            limits,
            log: part(ext::LOG)?,
            index: part(ext::INDEX)?,
            time_index: part(ext::TIME_INDEX)?,
            txn_index: txn_index.then(|| part(ext::TXN_INDEX)).transpose()?,
            next_offset: Offset::ZERO,
            since_index: 0,
            largest: None,
            indexed: Timestamp::NONE,
        })
    }

    /// Returns the path of the segment file with extension `ext` and the temporary `suffix`.
    pub(crate) fn name(loc: &LogLocation, base: Offset, ext: &str, suffix: &str) -> PathBuf {
        loc.dir.join(format!("{}{suffix}", file_name(base, ext)))
    }

    /// Returns the extensions of this segment's files, with the `.log` file last.
    pub(crate) fn files(&self) -> impl Iterator<Item = &'static str> + use<> {
        let txn_index = self.txn_index.is_some().then_some(ext::TXN_INDEX);
        [ext::INDEX, ext::TIME_INDEX].into_iter().chain(txn_index).chain([ext::LOG])
    }

    /// Returns the renames of this segment's files from the suffix `from` to the suffix `to`.
    pub(crate) fn renames(&self, from: &str, to: &str) -> Vec<Change> {
        let name = |ext, suffix| Self::name(&self.loc, self.base, ext, suffix);
        self.files().map(|ext| Change::Rename(name(ext, from), name(ext, to))).collect()
    }

    /// Returns the size of the `.log` file in bytes.
    pub(crate) fn size(&self) -> u64 {
        self.log.len()
    }

    /// Returns the size of the transaction index in bytes.
    pub(crate) fn txn_len(&self) -> u32 {
        self.txn_index.as_ref().map_or(0, |part| u32::try_from(part.len()).unwrap_or(u32::MAX))
    }

    /// Appends a batch, and indexes it by the same rules as a normal append.
    pub(crate) fn push(&mut self, entry: &Entry, bytes: &[u8]) -> Result<(), StorageError> {
        let position = self.log.len();
        if position + bytes.len() as u64 > u64::from(SEGMENT_BYTES_MAX) {
            return Err(StorageError::Corrupt {
                path: self.log.path.clone(),
                what: format!("a compacted segment would exceed {SEGMENT_BYTES_MAX} bytes"),
            });
        }
        // Recovery accepts overlapping segments in a compacted log. Merging them would create a corrupt one.
        if entry.base_offset < self.next_offset {
            return Err(StorageError::Corrupt {
                path: self.log.path.clone(),
                what: format!(
                    "the batch at offset {} overlaps the previous one, which ends at {}",
                    entry.base_offset,
                    self.next_offset.plus(-1)
                ),
            });
        }
        self.next_offset = entry.next_offset();
        let newest = self.largest.map_or(Timestamp::NONE, |largest| largest.timestamp);
        if entry.max_timestamp > newest {
            self.largest =
                Some(TimeEntry { timestamp: entry.max_timestamp, offset: entry.last_offset });
        }
        // Reserve space in the time index for the final entry that `finish` adds.
        let index_bytes = self.index.len() + u64::from(OffsetEntry::SIZE);
        let time_index_bytes = self.time_index.len() + 2 * u64::from(TimeEntry::SIZE);
        let has_capacity = index_bytes.max(time_index_bytes) <= u64::from(self.limits.bytes_max);
        if self.since_index > self.limits.interval && position > 0 && has_capacity {
            let position = u32::try_from(position).unwrap_or(u32::MAX);
            let indexed = OffsetEntry { offset: entry.last_offset, position };
            indexed.encode(self.base, &mut self.index.buffered);
            self.index_time();
            self.since_index = 0;
        }
        let len = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
        self.since_index = self.since_index.saturating_add(len);
        self.log.buffered.extend_from_slice(bytes);
        self.log.flush_beyond(BUFFER_BYTES)?;
        self.index.flush_beyond(BUFFER_BYTES)?;
        self.time_index.flush_beyond(BUFFER_BYTES)
    }

    /// Adds an entry to the transaction index.
    pub(crate) fn push_aborted(&mut self, txn: &AbortedTxn) -> Result<(), StorageError> {
        if self.txn_index.is_none() {
            let path = Self::name(&self.loc, self.base, ext::TXN_INDEX, CLEANED);
            self.txn_index = Some(OutputFile::create(path, &self.loc)?);
        }
        if let Some(part) = &mut self.txn_index {
            part.buffered.extend_from_slice(&txn.encode());
            part.flush_beyond(BUFFER_BYTES)?;
        }
        Ok(())
    }

    /// Writes and syncs the compacted segment's files, so that they can replace the old segments.
    /// The directory is synced later, after the rename to `.swap`.
    pub(crate) fn finish(&mut self) -> Result<(), StorageError> {
        self.index_time();
        let parts = [&mut self.log, &mut self.index, &mut self.time_index];
        for part in parts.into_iter().chain(self.txn_index.as_mut()) {
            part.finish()?;
        }
        Ok(())
    }

    /// Deletes this segment's `.cleaned` files. Errors are ignored, because the next startup
    /// deletes leftovers.
    pub(crate) fn remove(&self) {
        for ext in self.files() {
            let _ = self.loc.remove(&Self::name(&self.loc, self.base, ext, CLEANED));
        }
    }

    fn index_time(&mut self) {
        if let Some(largest) = self.largest.filter(|largest| largest.timestamp > self.indexed) {
            largest.encode(self.base, &mut self.time_index.buffered);
            self.indexed = largest.timestamp;
        }
    }
}
