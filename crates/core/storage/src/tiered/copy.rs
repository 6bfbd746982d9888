//! Reads an inactive segment, its indexes and its producer snapshot for an upload to remote
//! storage. The reads do not hold the partition lock.

mod audit;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use bytes::Bytes;
use ottla_protocol::ids::{Offset, Timestamp};

pub use self::audit::SegmentAudit;
use super::SegmentSummary;
use crate::disk::{DiskFile, OpenMode};
use crate::epochs::EpochCache;
use crate::error::{Context, StorageError};
use crate::index_file::{Entry, OffsetEntry, TimeEntry};
use crate::location::{LogLocation, ext};
use crate::log::Log;
use crate::producers::Producers;
use crate::scan::{SCAN_CHUNK, Scanner, Step};

/// The files that accompany a segment in remote storage, in Kafka's formats and without padding.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SegmentIndexes {
    /// The offset index.
    pub offset: Bytes,
    /// The time index.
    pub time: Bytes,
    /// The producer snapshot at the next segment's base offset.
    pub producer_snapshot: Bytes,
    /// All leader epochs below the next segment's base offset, as the text of
    /// `leader-epoch-checkpoint`.
    pub leader_epochs: Bytes,
    /// The content of the transaction index; `None` if it has no entries.
    pub transactions: Option<Bytes>,
}

/// An inactive segment that is opened for an upload to remote storage. It has its own file
/// descriptors, so it stays readable if the files are renamed or deleted. Its methods block, and
/// must be called without the partition lock.
pub struct SegmentCopy {
    /// The base offset.
    pub base: Offset,
    /// The base offset of the next segment.
    pub next: Offset,
    /// The size of the segment's batches.
    pub size_bytes: u32,
    /// The largest timestamp, or the file's modification time if no record has one.
    pub max_timestamp: Timestamp,
    /// Whether the transaction index has entries.
    pub has_aborts: bool,
    files: OpenSegment,
    /// Whether the batches must have the leader epochs of the checkpoint.
    verifies_epochs: bool,
    /// Whether a gap behind the last batch is known to be a loss.
    is_gapless: bool,
    txn_index_bytes: u32,
    epochs: EpochCache,
    history: ProducerHistory,
    loc: LogLocation,
    truncations: Arc<AtomicU32>,
    truncations_seen: u32,
}

struct OpenSegment {
    log: Arc<dyn DiskFile>,
    offset_index: Arc<dyn DiskFile>,
    time_index: Arc<dyn DiskFile>,
    txn_index: Option<Arc<dyn DiskFile>>,
    /// The producer snapshot at the next segment's base offset. Crash recovery may have removed it.
    snapshot: Option<Arc<dyn DiskFile>>,
}

/// The earlier snapshots and segments from which a missing producer snapshot can be rebuilt. Their
/// files are opened one at a time, when needed.
struct ProducerHistory {
    /// The offsets of the producer snapshots below the end of the segment to upload, in increasing
    /// order.
    snapshots: Vec<Offset>,
    /// The segment to upload to remote storage and all local segments before it, oldest first.
    segments: Vec<SegmentSummary>,
    producers_max: u32,
}

impl Log {
    /// Opens the inactive segment with this base offset for an upload to remote storage. Returns
    /// `None` if there is no such segment.
    ///
    /// # Errors
    /// The log is offline, or a file cannot be opened.
    pub fn segment_to_copy(&self, base: Offset) -> Result<Option<SegmentCopy>, StorageError> {
        self.check_online()?;
        let at = self.segment_at(base);
        let segment = self.segments.get(at).filter(|found| found.base == base);
        let Some(segment) = segment else { return Ok(None) };
        let Some(next_segment) = self.segments.get(at + 1) else { return Ok(None) };
        if self.pending_truncation.is_some() {
            return Ok(None);
        }
        let next = next_segment.base;
        let has_aborts = segment.txn_len > 0;
        let open = |offset: Offset, suffix: &str| {
            self.loc.open(&self.loc.path(offset, suffix), OpenMode::Read)
        };
        let files = OpenSegment {
            log: open(base, ext::LOG)?,
            offset_index: open(base, ext::INDEX)?,
            time_index: open(base, ext::TIME_INDEX)?,
            txn_index: has_aborts.then(|| open(base, ext::TXN_INDEX)).transpose()?,
            snapshot: {
                let file = unless_missing(open(next, ext::SNAPSHOT))?;
                if self.has_snapshot(next) { file } else { None }
            },
        };
        let first = self.segments.first().map_or(base, |first| first.base);
        let earlier = self.snapshots.iter().copied();
        let history = ProducerHistory {
            snapshots: earlier.filter(|offset| (first..next).contains(offset)).collect(),
            segments: self.segment_summaries().take(at + 1).collect(),
            producers_max: self.settings.producers_max,
        };
        let mut epochs = self.epochs.clone();
        epochs.truncate_from_end(next);
        Ok(Some(SegmentCopy {
            base,
            next,
            size_bytes: segment.size,
            max_timestamp: segment.retention_timestamp(&self.loc)?,
            has_aborts,
            files,
            verifies_epochs: !self.epochs_to_verify().entries().is_empty(),
            is_gapless: self.extent(at)?.is_gapless,
            txn_index_bytes: segment.txn_len,
            epochs,
            history,
            loc: self.loc.clone(),
            truncations: Arc::clone(&self.truncations),
            truncations_seen: self.truncations.load(Ordering::Acquire),
        }))
    }
}

impl SegmentCopy {
    /// Reads `len` bytes at `position`, or fewer at the end of the segment. The read leaves no
    /// additional pages in the page cache.
    ///
    /// # Errors
    /// The log was truncated, the file is shorter than the segment, or the read failed.
    pub fn read_at(&self, position: u32, len: u32) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; len.min(self.size_bytes.saturating_sub(position)) as usize];
        let read = self.files.log.read_uncached(&mut bytes, u64::from(position));
        self.check_intact().map_err(io::Error::other)?;
        if read? < bytes.len() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(bytes)
    }

    /// Reads the indexes, producer snapshot and leader epochs that are uploaded with the segment.
    ///
    /// # Errors
    /// As [`SegmentCopy::producer_snapshot`].
    pub fn read_indexes(&self) -> Result<SegmentIndexes, StorageError> {
        let indexes = self.try_read_indexes();
        self.check_intact()?;
        indexes
    }

    /// Returns the producer snapshot at [`SegmentCopy::next`]. If its file is missing or corrupt,
    /// the snapshot is rebuilt by replaying batch headers. The replay starts at the nearest earlier
    /// snapshot or, without one, at the first local segment.
    ///
    /// # Errors
    /// [`StorageError::Changed`] if the log was truncated or an earlier segment was deleted; or a
    /// read failed.
    pub fn producer_snapshot(&self) -> Result<Bytes, StorageError> {
        let snapshot = self.try_producer_snapshot();
        self.check_intact()?;
        snapshot
    }

    /// Whether this segment was opened from `log`, and `log` has not been truncated since then.
    pub(super) fn is_current_in(&self, log: &Log) -> bool {
        Arc::ptr_eq(&self.truncations, &log.truncations) && self.check_intact().is_ok()
    }

    fn check_intact(&self) -> Result<(), StorageError> {
        if self.truncations.load(Ordering::Acquire) == self.truncations_seen {
            return Ok(());
        }
        Err(StorageError::Changed { path: self.loc.path(self.base, ext::LOG) })
    }

    fn try_read_indexes(&self) -> Result<SegmentIndexes, StorageError> {
        let transactions = self.files.txn_index.as_deref().map(|file| self.read_txn_index(file));
        Ok(SegmentIndexes {
            offset: self.read_index::<OffsetEntry>(self.files.offset_index.as_ref())?,
            time: self.read_index::<TimeEntry>(self.files.time_index.as_ref())?,
            producer_snapshot: self.try_producer_snapshot()?,
            leader_epochs: self.epochs.to_text().into(),
            transactions: transactions.transpose()?,
        })
    }

    /// Reads an index file without its zero padding. An inactive segment's index can still have
    /// padding if a crash prevented its trimming.
    fn read_index<E: Entry>(&self, file: &dyn DiskFile) -> Result<Bytes, StorageError> {
        let mut bytes = read_whole(file).at("read", || self.loc.path(self.base, E::EXT))?;
        let entries = bytes.chunks_exact(E::SIZE as usize);
        let used = entries.take_while(|entry| E::decode(entry, self.base).is_some()).count();
        bytes.truncate(used * E::SIZE as usize);
        Ok(bytes.into())
    }

    fn read_txn_index(&self, file: &dyn DiskFile) -> Result<Bytes, StorageError> {
        let path = self.loc.path(self.base, ext::TXN_INDEX);
        let mut bytes = vec![0; self.txn_index_bytes as usize];
        let read = file.read_at(&mut bytes, 0).context("read", &path)?;
        if read < bytes.len() {
            let what = format!("the file has {read} bytes, expected {}", bytes.len());
            return Err(StorageError::Corrupt { path, what });
        }
        Ok(bytes.into())
    }

    fn try_producer_snapshot(&self) -> Result<Bytes, StorageError> {
        if let Some(file) = self.files.snapshot.as_deref() {
            let bytes = read_whole(file).at("read", || self.loc.path(self.next, ext::SNAPSHOT))?;
            if Producers::from_snapshot(&bytes).is_ok() {
                return Ok(bytes.into());
            }
        }
        Ok(self.producers_at(self.next)?.to_snapshot().into())
    }

    /// Rebuilds the producer state at `end`, which is the start or the end of this segment.
    fn producers_at(&self, end: Offset) -> Result<Producers, StorageError> {
        let (from, mut producers) = self.nearest_snapshot(end)?;
        for segment in self.history.segments.iter().filter(|it| it.next > from && it.base < end) {
            self.replay(segment, from, &mut producers)?;
        }
        Ok(producers)
    }

    /// Loads the newest valid producer snapshot at or below `end`, with its offset. If
    /// there is none, returns offset 0 and an empty producer state.
    fn nearest_snapshot(&self, end: Offset) -> Result<(Offset, Producers), StorageError> {
        for &offset in self.history.snapshots.iter().rev().filter(|offset| **offset <= end) {
            let bytes = unless_missing(self.loc.read(&self.loc.path(offset, ext::SNAPSHOT)))?;
            if let Some(Ok(producers)) = bytes.as_deref().map(Producers::from_snapshot) {
                return Ok((offset, producers));
            }
        }
        Ok((Offset::ZERO, Producers::default()))
    }

    /// Applies the batches of `segment` at or above offset `from` to the producer state.
    fn replay(
        &self,
        segment: &SegmentSummary,
        from: Offset,
        producers: &mut Producers,
    ) -> Result<(), StorageError> {
        let path = self.loc.path(segment.base, ext::LOG);
        let Some(file) = unless_missing(self.loc.open(&path, OpenMode::Read))? else {
            return Err(StorageError::Changed { path });
        };
        let mut scanner = Scanner::new(file.as_ref(), 0, segment.size_bytes, SCAN_CHUNK);
        loop {
            let (position, entry) = match scanner.step_headers().context("read", &path)? {
                Step::Entry { position, entry } => (position, entry),
                Step::End => return Ok(()),
                Step::Invalid(defect) => {
                    return Err(StorageError::Corrupt { path, what: defect.to_string() });
                }
            };
            if entry.base_offset < from {
                continue;
            }
            scanner.replay(position, &entry, producers).context("read", &path)?;
            producers.on_high_watermark(self.next);
            producers.evict_excess(self.history.producers_max, Timestamp::NONE, i64::MAX);
        }
    }
}

impl std::fmt::Debug for SegmentCopy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SegmentCopy")
            .field("base", &self.base)
            .field("next", &self.next)
            .field("size_bytes", &self.size_bytes)
            .finish_non_exhaustive()
    }
}

/// Turns "file not found" into `None`.
fn unless_missing<T>(result: Result<T, StorageError>) -> Result<Option<T>, StorageError> {
    match result {
        Err(error) if error.is_missing_file() => Ok(None),
        other => other.map(Some),
    }
}

fn read_whole(file: &dyn DiskFile) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; usize::try_from(file.len()?).unwrap_or(0)];
    let read = file.read_at(&mut bytes, 0)?;
    bytes.truncate(read);
    Ok(bytes)
}
