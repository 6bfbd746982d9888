//! The part of compaction that runs without the partition lock: builds the offset map and writes
//! the new segments, like Kafka's `Cleaner.doClean`.

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use ottla_protocol::ids::{LeaderEpoch, Offset, ProducerId, Timestamp};
use ottla_protocol::records::{BatchHeader, BatchView, records, upconvert};

use super::filter::{Filter, Filtered, LIMITS, Retained};
use super::offset_map::OffsetMap;
use super::output::{CLEANED, Output, SEGMENT_BYTES_MAX};
use super::plan::CleanProgress;
use super::replacement::Replacement;
use super::replication::Replication;
use super::transactions::Transactions;
use super::verification::Verification;
use crate::disk::{DiskFile, OpenMode};
use crate::error::{Context, StorageError};
use crate::location::{LogLocation, ext};
use crate::scan::{Entry, SCAN_CHUNK, Scanner, Step};
use crate::txn_index::AbortedTxn;
use crate::verify::Damage;

/// The reason why a compaction pass failed. The log stays valid, and keeps the compacted segments
/// that were already installed.
#[derive(Debug, thiserror::Error)]
pub enum CleanError {
    /// A segment file disappeared because the log was truncated or deleted during the pass. This is
    /// harmless.
    #[error("the log changed during compaction")]
    Changed,
    /// A batch is unreadable. The log stays online, but cannot be compacted.
    #[error("failed to compact {path} at position {position}: {what}")]
    Unreadable {
        /// The log file.
        path: PathBuf,
        /// The file position of the batch.
        position: u32,
        /// The reason why the batch is unreadable.
        what: String,
    },
    /// An I/O error.
    #[error(transparent)]
    Storage(StorageError),
}

impl From<StorageError> for CleanError {
    fn from(error: StorageError) -> Self {
        match &error {
            StorageError::Damaged(_) if error.is_missing_file() => Self::Storage(error),
            _ if error.is_missing_file() => Self::Changed,
            StorageError::Corrupt { path, what } => {
                Self::Unreadable { path: path.clone(), position: 0, what: what.clone() }
            }
            StorageError::Damaged(damage) => {
                let Damage { path, position, what, .. } = Damage::clone(damage);
                Self::Unreadable { path, position, what }
            }
            _ => Self::Storage(error),
        }
    }
}

/// The state of a compaction pass after [`CleanWork::step`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cleaning {
    /// More work remains: call [`CleanWork::step`] again.
    Working,
    /// A compacted segment is complete. The caller must call [`crate::Log::install_cleaned`] under
    /// the partition lock.
    Ready,
    /// The compaction pass is complete. The caller must checkpoint [`CleanWork::progress`].
    Finished,
}

/// A segment to compact, as it was at the start of the compaction pass.
#[derive(Debug, Clone, Copy)]
pub(super) struct Source {
    pub(super) base: Offset,
    pub(super) next_base: Offset,
    pub(super) size: u32,
    pub(super) txn_len: u32,
    pub(super) created: Timestamp,
}

/// The statistics of one compaction pass.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct CleanStats {
    /// The total size in bytes of the batches that compaction has processed, retained or not.
    pub read_bytes: u64,
    /// The number of bytes written to the compacted segments.
    pub written_bytes: u64,
    /// The fraction of `log.cleaner.dedupe.buffer.size` that the offset map uses, from 0 to 1.
    pub buffer_utilization: f64,
}

pub(super) struct Settings {
    pub(super) segment_bytes: u32,
    pub(super) index_bytes: u32,
    pub(super) index_interval: u32,
    pub(super) started: Timestamp,
    pub(super) replication: Replication,
    pub(super) horizon: Option<Timestamp>,
    pub(super) retained_since: Option<Timestamp>,
    pub(super) buffer_bytes: u64,
    pub(super) load_factor: f64,
}

pub(super) struct Snapshot {
    pub(super) sources: Vec<Source>,
    pub(super) first_dirty: Offset,
    pub(super) upper_bound: Offset,
    pub(super) log_start: Offset,
    /// Empty until the segments are verified.
    pub(super) aborted: Vec<AbortedTxn>,
    /// The last offset of each known producer's last data batch.
    pub(super) producer_ends: BTreeMap<ProducerId, Offset>,
    pub(super) truncations: Arc<AtomicU32>,
    pub(super) truncations_seen: u32,
}

/// The location of the next batch that compaction reads: a segment and a position in its file.
#[derive(Debug, Clone, Copy)]
struct Cursor {
    source: usize,
    position: u32,
}

enum Phase {
    /// The cleaner is verifying the segments, and finding their aborted transactions.
    Verify(Box<Verification>),
    /// The cleaner is reading the dirty range to map each key to its latest offset.
    Map(Cursor),
    /// The cleaner is copying the retained records of the segments in `group` to one new segment.
    Copy { group: Range<usize>, at: Cursor, output: Replacement },
    /// The new segment `output` is complete, and is ready to replace the segments in `group`.
    Ready { group: Range<usize>, output: Replacement },
    /// No segment is being written. The cleaner next starts a new segment, or finishes the pass.
    Next,
}

/// One compaction pass over a log.
pub struct CleanWork {
    loc: LogLocation,
    settings: Settings,
    pub(super) snapshot: Snapshot,
    map: OffsetMap,
    /// The highest offset that was read into the key-to-offset map.
    latest: Offset,
    transactions: Transactions,
    /// The highest leader epoch that the copy phase has reached, from the log start offset on.
    reached_epoch: Option<LeaderEpoch>,
    /// Whether the pass may have removed records that a replica turned out to need.
    is_revoked: bool,
    phase: Phase,
    groups: VecDeque<Range<usize>>,
    /// The size that no compacted segment may exceed.
    output_bytes_max: u32,
    moved_bytes: u64,
    /// The size of the records that stay only because the ISR is incomplete.
    held_bytes: u64,
    stats: CleanStats,
    file: Option<(usize, Arc<dyn DiskFile>)>,
}

impl CleanWork {
    pub(super) fn new(
        loc: LogLocation,
        settings: Settings,
        snapshot: Snapshot,
        verification: Verification,
    ) -> Self {
        let first_dirty = snapshot.first_dirty;
        let span = u64::try_from(snapshot.upper_bound.0 - first_dirty.0).unwrap_or(0);
        Self {
            map: OffsetMap::new(settings.buffer_bytes, settings.load_factor, span),
            latest: first_dirty.plus(-1),
            transactions: Transactions::default(),
            reached_epoch: None,
            is_revoked: false,
            phase: Phase::Verify(Box::new(verification)),
            groups: VecDeque::new(),
            output_bytes_max: SEGMENT_BYTES_MAX,
            moved_bytes: 0,
            held_bytes: 0,
            stats: CleanStats::default(),
            file: None,
            loc,
            settings,
            snapshot,
        }
    }

    /// Sets what is known about the other replicas. Call this before the first step; by default, there are none.
    pub const fn set_replication(&mut self, replication: Replication) {
        self.settings.replication = replication;
    }

    /// Records that an assigned replica is outside the ISR. The pass becomes stale if it assumed the opposite, because a
    /// new replica may already have copied the values whose tombstones the pass removes.
    pub fn on_incomplete_isr(&mut self) {
        self.is_revoked |= self.settings.replication != Replication::Incomplete;
    }

    /// Lowers the size limit of a compacted segment from 2 GiB, for tests.
    pub fn limit_output_bytes(&mut self, bytes_max: u32) {
        self.output_bytes_max = bytes_max.min(SEGMENT_BYTES_MAX);
    }

    /// Continues the compaction until it has done about `budget` bytes of I/O, or has completed a
    /// new segment. This blocks on the disk, so call it without the partition lock.
    ///
    /// # Errors
    /// See [`CleanError`]. The caller must then call [`Self::abandon`].
    pub fn step(&mut self, budget: u64) -> Result<Cleaning, CleanError> {
        let until = self.moved_bytes.saturating_add(budget.max(1));
        while self.moved_bytes < until {
            match std::mem::replace(&mut self.phase, Phase::Next) {
                Phase::Verify(verification) => self.verify_step(verification, until)?,
                Phase::Map(at) => self.map_step(at, until)?,
                Phase::Copy { group, at, output } => self.copy_step(group, at, output, until)?,
                Phase::Ready { group, output } => {
                    self.phase = Phase::Ready { group, output };
                    return Ok(Cleaning::Ready);
                }
                Phase::Next => match self.groups.pop_front() {
                    Some(group) => self.begin_group(group)?,
                    None => return Ok(Cleaning::Finished),
                },
            }
        }
        Ok(match self.phase {
            Phase::Ready { .. } => Cleaning::Ready,
            _ => Cleaning::Working,
        })
    }

    /// Returns the bytes read and written since the last call, for the cleaner's I/O throttle.
    pub fn take_moved_bytes(&mut self) -> u64 {
        std::mem::take(&mut self.moved_bytes)
    }

    /// Returns the statistics of this compaction pass so far.
    #[must_use]
    pub fn stats(&self) -> CleanStats {
        let used = self.map.used_bytes() as f64 / self.settings.buffer_bytes.max(1) as f64;
        CleanStats { buffer_utilization: used.min(1.0), ..self.stats }
    }

    /// Returns the offset at which the next compaction of this log should start (the first dirty
    /// offset). The caller checkpoints this offset after the current compaction has finished.
    #[must_use]
    pub fn progress(&self) -> CleanProgress {
        CleanProgress {
            first_dirty: self.latest.plus(1),
            held_bytes: self.held_bytes,
            truncations: self.snapshot.truncations_seen,
        }
    }

    /// Aborts the compaction pass, and deletes the new segment if it is not installed in the log
    /// yet.
    pub fn abandon(self) {
        if let Phase::Copy { output, .. } | Phase::Ready { output, .. } = &self.phase {
            output.remove();
        }
    }

    /// Whether the log was truncated below its active segment since this compaction pass started, or has
    /// gained a replica that needs the records that the pass removes.
    #[must_use]
    pub fn is_stale(&self) -> bool {
        self.is_revoked
            || self.snapshot.truncations.load(Ordering::Acquire) != self.snapshot.truncations_seen
    }

    /// Whether a compacted segment is completely written and waits to be installed in the log.
    pub(super) const fn is_ready(&self) -> bool {
        matches!(self.phase, Phase::Ready { .. })
    }

    /// Takes the completed compacted segment, together with the old segments that it replaces.
    pub(super) fn take_ready(&mut self) -> Option<(Vec<Source>, Replacement)> {
        match std::mem::replace(&mut self.phase, Phase::Next) {
            Phase::Ready { group, output } => {
                Some((self.snapshot.sources.get(group)?.to_vec(), output))
            }
            other => {
                self.phase = other;
                None
            }
        }
    }

    fn verify_step(
        &mut self,
        mut verification: Box<Verification>,
        until: u64,
    ) -> Result<(), CleanError> {
        if let Some(bytes) = verification.step(&self.loc, until - self.moved_bytes)? {
            self.moved_bytes += bytes;
            self.phase = Phase::Verify(verification);
            return Ok(());
        }
        let Snapshot { sources, first_dirty, aborted, .. } = &mut self.snapshot;
        *aborted = verification.aborted;
        self.transactions = Transactions::new(aborted, *first_dirty);
        let source = sources.partition_point(|it| it.base <= *first_dirty).saturating_sub(1);
        self.phase = Phase::Map(Cursor { source, position: 0 });
        Ok(())
    }

    fn map_step(&mut self, mut at: Cursor, until: u64) -> Result<(), CleanError> {
        let Some(source) = self.snapshot.sources.get(at.source).copied() else {
            self.plan_groups();
            return Ok(());
        };
        let file = self.open(at.source)?;
        let mut scanner = Scanner::new(file.as_ref(), at.position, source.size, SCAN_CHUNK);
        while self.moved_bytes < until {
            let Some((position, entry)) = self.next_entry(&mut scanner, &source)? else {
                self.latest = self.latest.max(source.next_base.plus(-1));
                self.phase = Phase::Map(Cursor { source: at.source + 1, position: 0 });
                return Ok(());
            };
            self.moved_bytes += u64::from(entry.size);
            at.position = position + entry.size;
            if entry.last_offset < self.snapshot.first_dirty {
                continue;
            }
            let bytes = scanner.read_entry(position, &entry).at("read", || self.path(&source))?;
            let full = self
                .map_batch(bytes, &source)
                .map_err(|what| self.unreadable(&source, position, what))?;
            if full {
                self.plan_groups();
                return Ok(());
            }
            self.latest = self.latest.max(entry.last_offset);
        }
        self.phase = Phase::Map(at);
        Ok(())
    }

    /// Adds the keys of a batch to the offset map. Returns true, without adding any, if the map is
    /// too full for the batch.
    fn map_batch(&mut self, bytes: &[u8], source: &Source) -> Result<bool, String> {
        let bytes = as_batch(bytes, source)?;
        let batch = parse_verified(&bytes)?;
        let header = batch.header();
        if header.is_control() {
            self.transactions.on_control(&batch);
            return Ok(false);
        }
        let count = usize::try_from(header.records_count).unwrap_or(0);
        if count > self.map.remaining_capacity() && !self.map.is_empty() {
            return Ok(true);
        }
        if self.transactions.on_data(header) {
            return Ok(false);
        }
        for record in records(&batch, &LIMITS).map_err(|error| error.to_string())? {
            let record = record.map_err(|error| error.to_string())?;
            let is_dirty = record.offset >= self.snapshot.first_dirty;
            if is_dirty && let Some(key) = record.key {
                self.map.put(&key, record.offset);
            }
        }
        Ok(false)
    }

    /// Splits the segments to compact into groups of consecutive segments, such that each group
    /// fits into one new segment. Segments that start after the last offset in the offset map are
    /// omitted.
    fn plan_groups(&mut self) {
        let sources = &self.snapshot.sources;
        let end = sources.partition_point(|source| source.base <= self.latest);
        let Settings { segment_bytes, index_bytes, .. } = self.settings;
        let mut group = 0..0;
        let mut size = 0;
        let mut index_size = 0;
        for (at, source) in sources.iter().take(end).enumerate() {
            let first = sources.get(group.start).map_or(source.base, |first| first.base);
            let source_size = u64::from(source.size);
            let source_index_size = self.index_bytes(source);
            size += source_size;
            index_size += source_index_size;
            let fits = size <= u64::from(segment_bytes)
                && index_size <= u64::from(index_bytes)
                && source.next_base.0 - first.0 <= i64::from(i32::MAX);
            if !group.is_empty() && !fits {
                self.groups.push_back(group.clone());
                group.start = at;
                size = source_size;
                index_size = source_index_size;
            }
            group.end = at + 1;
        }
        if !group.is_empty() {
            self.groups.push_back(group);
        }
        let first = sources.first().map_or(Offset::ZERO, |source| source.base);
        self.transactions = Transactions::new(&self.snapshot.aborted, first);
        self.phase = Phase::Next;
    }

    /// Returns the size of the segment's offset index or time index, whichever is larger. An
    /// estimate is enough, because [`Output`] enforces the size limit on the indexes that it
    /// writes.
    fn index_bytes(&self, source: &Source) -> u64 {
        let size =
            |ext| self.loc.open(&self.loc.path(source.base, ext), OpenMode::Read).ok()?.len().ok();
        size(ext::INDEX).max(size(ext::TIME_INDEX)).unwrap_or(0)
    }

    fn begin_group(&mut self, group: Range<usize>) -> Result<(), CleanError> {
        let Some(first) = self.snapshot.sources.get(group.start) else { return Ok(()) };
        if group.start == 0 {
            self.remove_leftovers()?;
        }
        let first = Output::create(&self.loc, first.base, &self.settings, first.txn_len > 0)?;
        let sources = self.snapshot.sources.get(group.clone()).unwrap_or_default();
        let output = Replacement::new(first, sources, self.output_bytes_max);
        let at = Cursor { source: group.start, position: 0 };
        self.phase = Phase::Copy { group, at, output };
        Ok(())
    }

    /// Deletes the `.cleaned` files that a failed compaction left. With such a file, recovery would
    /// discard every later `.swap` segment, even one whose source segments are already deleted.
    fn remove_leftovers(&self) -> Result<(), StorageError> {
        let loc = &self.loc;
        let entries = loc.disk.list(&loc.dir).context("list", &loc.dir)?;
        let mut leftovers =
            entries.iter().filter(|entry| !entry.is_dir && entry.name.ends_with(CLEANED));
        leftovers.try_for_each(|entry| loc.remove(&loc.dir.join(&entry.name)))
    }

    fn copy_step(
        &mut self,
        group: Range<usize>,
        mut at: Cursor,
        mut output: Replacement,
        until: u64,
    ) -> Result<(), CleanError> {
        let copied = if at.source < group.end {
            self.copy_source(&group, &mut at, &mut output, until)
        } else {
            self.end_group(&group, &mut output)
        };
        // After an error, keep `output` in `self.phase`, so that `abandon` can delete its files.
        match copied {
            Ok(Copied::Same) => output.remove(),
            Ok(Copied::Changed) => self.phase = Phase::Ready { group, output },
            Ok(Copied::More) | Err(_) => self.phase = Phase::Copy { group, at, output },
        }
        copied.map(drop)
    }

    fn copy_source(
        &mut self,
        group: &Range<usize>,
        at: &mut Cursor,
        output: &mut Replacement,
        until: u64,
    ) -> Result<Copied, CleanError> {
        let Some(source) = self.snapshot.sources.get(at.source).copied() else {
            return Ok(Copied::More);
        };
        let rest = self.snapshot.sources.get(at.source + 1..group.end).unwrap_or_default();
        let has_last_batch = rest.iter().all(|later| later.size == 0);
        let file = self.open(at.source)?;
        let mut scanner = Scanner::new(file.as_ref(), at.position, source.size, SCAN_CHUNK);
        while self.moved_bytes < until {
            let Some((position, entry)) = self.next_entry(&mut scanner, &source)? else {
                *at = Cursor { source: at.source + 1, position: 0 };
                break;
            };
            self.moved_bytes += u64::from(entry.size);
            at.position = position + entry.size;
            self.stats.read_bytes += u64::from(entry.size);
            let ends_segment = has_last_batch && at.position == source.size;
            let bytes = scanner.read_entry(position, &entry).at("read", || self.path(&source))?;
            let Filtered { retained, aborted, held_bytes } = self
                .filter_batch(bytes, &source, ends_segment)
                .map_err(|what| self.unreadable(&source, position, what))?;
            self.held_bytes += held_bytes;
            match retained {
                Retained::Nothing => output.changed = true,
                Retained::Same => self.write(output, &entry, bytes)?,
                Retained::Changed(bytes) => {
                    let entry = Entry::parse(&bytes)
                        .map_err(|what| self.unreadable(&source, position, what))?;
                    output.changed = true;
                    self.write(output, &entry, &bytes)?;
                }
            }
            if let Some(txn) = aborted {
                output.push_aborted(&txn)?;
            }
        }
        Ok(Copied::More)
    }

    fn write(
        &mut self,
        output: &mut Replacement,
        entry: &Entry,
        bytes: &[u8],
    ) -> Result<(), CleanError> {
        self.moved_bytes += bytes.len() as u64;
        self.stats.written_bytes += bytes.len() as u64;
        Ok(output.push(entry, bytes)?)
    }

    /// Completes and syncs `output`, the new segment that was compacted from the segments in
    /// `group`. If `group` is a single segment and compaction changed nothing in it, returns
    /// [`Copied::Same`] instead, because that segment need not be replaced.
    fn end_group(
        &self,
        group: &Range<usize>,
        output: &mut Replacement,
    ) -> Result<Copied, CleanError> {
        let sources = self.snapshot.sources.get(group.clone()).unwrap_or_default();
        if let [only] = sources
            && !output.changed
            && output.txn_len() == u64::from(only.txn_len)
        {
            return Ok(Copied::Same);
        }
        output.finish()?;
        Ok(Copied::Changed)
    }

    fn filter_batch(
        &mut self,
        bytes: &[u8],
        source: &Source,
        ends_segment: bool,
    ) -> Result<Filtered, String> {
        let bytes = as_batch(bytes, source)?;
        let batch = parse_verified(&bytes)?;
        let producer_end = self.snapshot.producer_ends.get(&batch.header().producer_id).copied();
        // Recovery uses the last offset of a compacted segment to find the old segments that it replaces, and to confirm
        // that no records were lost at its end.
        let marks_boundary = self.must_keep_epoch_start(batch.header()) || ends_segment;
        let filter = Filter {
            map: &self.map,
            latest: self.latest,
            started: self.settings.started,
            replication: self.settings.replication,
            horizon: self.settings.horizon,
            retained_since: self.settings.retained_since,
        };
        let filtered = filter.batch(&batch, &mut self.transactions, producer_end, marks_boundary);
        let mut filtered = filtered.map_err(|error| error.to_string())?;
        if let (Retained::Same, Cow::Owned(converted)) = (&filtered.retained, bytes) {
            filtered.retained = Retained::Changed(converted);
        }
        Ok(filtered)
    }

    /// Observes the next batch, and returns whether it is the first of a leader epoch that an absent replica may ask about.
    ///
    /// A new replica learns the leader epochs from the batches. If it leads without knowing where an epoch starts, a
    /// returning replica truncates committed tombstones, or keeps uncommitted records.
    fn must_keep_epoch_start(&mut self, header: &BatchHeader) -> bool {
        if header.next_offset() <= self.snapshot.log_start {
            return false;
        }
        let epoch = Some(header.partition_leader_epoch);
        let starts_epoch = epoch > self.reached_epoch;
        self.reached_epoch = self.reached_epoch.max(epoch);
        starts_epoch && self.settings.replication == Replication::Incomplete
    }

    fn next_entry(
        &self,
        scanner: &mut Scanner<'_>,
        source: &Source,
    ) -> Result<Option<(u32, Entry)>, CleanError> {
        match scanner.step().at("read", || self.path(source))? {
            Step::Entry { position, entry } => Ok(Some((position, entry))),
            Step::End => Ok(None),
            Step::Invalid(defect) => Err(self.unreadable(source, 0, defect.to_string())),
        }
    }

    fn open(&mut self, at: usize) -> Result<Arc<dyn DiskFile>, CleanError> {
        if let Some((open, file)) = &self.file
            && *open == at
        {
            return Ok(Arc::clone(file));
        }
        let Some(source) = self.snapshot.sources.get(at) else { return Err(CleanError::Changed) };
        let file = self.loc.open(&self.path(source), OpenMode::Read)?;
        self.file = Some((at, Arc::clone(&file)));
        Ok(file)
    }

    fn path(&self, source: &Source) -> PathBuf {
        self.loc.path(source.base, ext::LOG)
    }

    fn unreadable(&self, source: &Source, position: u32, what: String) -> CleanError {
        CleanError::Unreadable { path: self.path(source), position, what }
    }
}

/// The progress of copying retained records from old segments into one compacted segment.
enum Copied {
    /// The old segments have more batches to copy.
    More,
    /// The compacted segment is complete, and must replace the old segments.
    Changed,
    /// Compaction read a single segment and changed nothing, so that segment stays in the log.
    Same,
}

/// Converts a message of format 0 or 1 to a record batch, as Kafka's cleaner does (KIP-724).
fn as_batch<'a>(bytes: &'a [u8], source: &Source) -> Result<Cow<'a, [u8]>, String> {
    upconvert(bytes, source.base, &LIMITS).map_err(|error| error.to_string())
}

/// Parses a batch and verifies its checksum.
fn parse_verified(bytes: &[u8]) -> Result<BatchView<'_>, String> {
    let batch = BatchView::parse(bytes).map_err(|error| error.to_string())?;
    batch.verify_crc().map_err(|error| error.to_string())?;
    Ok(batch)
}
