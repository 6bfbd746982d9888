//! Loads a log and recovers it after a crash, like Kafka's `LogLoader`.
//!
//! Recovery truncates the log at the first invalid batch above the recovery point. Valid batches after that
//! point are preserved in `.corrupt` files. A log that verifies its reads keeps earlier damage for a repair.

mod epoch_survey;
mod gaps;
mod indexes;
mod invalid_tail;
mod leftovers;
mod lost_segments;
mod reindex;
mod replay;
mod txn_indexes;
mod wrong_epochs;

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_protocol::records::BATCH_HEADER_LEN;

use self::epoch_survey::DOUBTFUL_EPOCHS_FILE;
use self::gaps::Gaps;
use self::invalid_tail::InvalidTail;
pub(crate) use self::lost_segments::INFERRED;
pub(crate) use self::reindex::has_raised_base;
use self::reindex::{Durable, Reindexer, ScanSummary};
pub(crate) use self::replay::UNREPLAYED;
use crate::config::{LogSettings, OpenLog};
use crate::disk::{DirEntry, OpenMode};
use crate::epochs::{EpochCache, EpochEntry};
use crate::error::{Context, StorageError};
use crate::first_copy::FirstCopy;
use crate::flush::epoch_path;
use crate::index_file::{Entry as _, OffsetEntry, TimeEntry};
use crate::location::{LogDisk, LogLocation, ext, parse_name};
use crate::log::{Active, Log, Unsynced};
use crate::producers::Producers;
use crate::scan::{Defect, Entry, SCAN_CHUNK, SEEK_CHUNK, Scanner, Step};
use crate::segment::Segment;
use crate::tiered::{REMOTE_START_FILE, parse_start_marker};
use crate::{set_aside, txn_index};

/// A summary of the recovery work that [`Log::open`] did.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RecoveryReport {
    /// Bytes of records that were read and checked.
    pub scanned_bytes: u64,
    /// The truncation that recovery performed, if it found invalid or missing data.
    pub cut: Option<Cut>,
    /// The offsets that [`OpenLog::keeps_lost_end`] has kept as a gap.
    pub lost_end: Option<Range<Offset>>,
    /// The base offsets of the segments whose indexes were missing or malformed, and were rebuilt.
    pub rebuilt_indexes: Vec<Offset>,
    /// Whether the caller must flush the log, with [`Log::sync`] or [`crate::SharedFlush::run`],
    /// before serving it. Otherwise another crash could lose recovered records or restore truncated
    /// ones.
    pub must_sync: bool,
    /// Whether the recovery truncated more than the beginning of one batch, which is all that an interrupted
    /// write leaves.
    pub has_truncated_corrupt_data: bool,
    /// The error in `leader-epoch-checkpoint`. The log may then not know where it diverges from another.
    pub wrong_epochs: Option<String>,
    /// Why crash recovery has not adopted a batch's leader epoch.
    disputed_epoch: Option<String>,
    /// Whether `leader-epoch-checkpoint` lacks the epochs of synced batches, or was derived from damaged ones.
    lacks_epochs: bool,
    /// The log's last batch, unless damage follows it.
    last_batch: Option<Entry>,
}

/// A truncation by crash recovery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cut {
    /// The truncated segment file.
    pub path: PathBuf,
    /// The file position of the truncation.
    pub position: u32,
    /// The log end offset after the truncation.
    pub end_offset: Offset,
    /// The reason for the truncation.
    pub why: String,
    /// The number of bytes that the truncation removed, including any later segments that it
    /// deleted.
    pub removed_bytes: u64,
    /// The `.corrupt` files in which recovery saved the removed bytes. Empty if the removed bytes
    /// contained no valid batch, as after a torn write.
    pub kept: Vec<PathBuf>,
}

impl Log {
    /// Opens the log in `dir`, and creates the directory and first segment if they are missing.
    ///
    /// After a clean shutdown, this scans only the end of the active segment. Otherwise it
    /// validates every batch from the recovery point, truncates an invalid tail, and rebuilds the
    /// indexes and producer state from the latest usable producer snapshot. The caller must flush
    /// the log if [`RecoveryReport::must_sync`] is set.
    ///
    /// # Errors
    /// An I/O error, or [`StorageError::Corrupt`] for a file that cannot be parsed.
    pub fn open(
        disk: impl Into<LogDisk>,
        dir: PathBuf,
        settings: LogSettings,
        options: OpenLog,
    ) -> Result<(Self, RecoveryReport), StorageError> {
        let loc = LogLocation::new(disk.into(), dir);
        match Self::load(loc.clone(), settings.clone(), options) {
            Err(StorageError::Unreadable(page)) if indexes::is_index(&page.path) => {
                // A missing index is rebuilt. The first attempt may have changed files, as a crash would.
                loc.remove(&page.path)?;
                Self::load(loc, settings, OpenLog { clean: false, ..options })
            }
            loaded => loaded,
        }
    }

    fn load(
        loc: LogLocation,
        settings: LogSettings,
        options: OpenLog,
    ) -> Result<(Self, RecoveryReport), StorageError> {
        let (entries, new_dir) = list_or_create(&loc)?;
        let mut files = Files::classify(&loc, entries, options.clean)?;
        let mut log = Self::assemble(loc, settings, &files, options)?;
        // After a crash, the directory entries that the previous process created may still be
        // unsynced.
        log.unsynced.new_dir = new_dir || !options.clean;
        if !options.clean {
            log.unsynced.dir_entries.change();
        }
        let mut recovery = RecoveryReport::default();
        if files.has_remote_start {
            log.load_remote_start()?;
        }
        log.tier.start_markers.clone_from(&files.start_markers);
        log.load_first_copy(&files.first_copies)?;
        log.trusted.has_replaced_segments = files.has_replaced_segments;
        log.trusted.unreplayed_from = files.unreplayed_from;
        log.load_epochs(&files, options, &mut recovery)?;
        let options = log.examine_orphans(&mut files, options)?;
        let lineage_start = log.epochs.entries().first().map(|entry| entry.start_offset);
        if files.segments.is_empty() {
            log.create_first(&files, options)?;
            log.trusted.gapless_from = log.log_start;
            // A nonzero log start offset is recorded only in the new segment's file name, so the
            // caller must make that file durable.
            recovery.must_sync = log.log_start > Offset::ZERO;
            return Ok((log, recovery));
        }
        log.restore_txn_indexes(&files, options)?;
        log.check_index_files(&files, &mut recovery)?;
        // The offset from which crash recovery has scanned the log; `None` if the log needed no recovery.
        let rebuilt_from = if options.clean
            && log.find_clean_end(options.recovery_point, &mut recovery.last_batch)?
        {
            log.unsynced.flushed = log.next_offset;
            None
        } else {
            Some(log.recover(&options, &mut recovery)?)
        };
        log.log_start = options.log_start_offset.max(log.stored_log_start());
        log.tier.synced_start = lineage_start.unwrap_or(log.log_start).min(log.log_start);
        let below_start = log.log_start > log.next_offset;
        if below_start {
            // All remaining records are below the log start offset, so restart the log there.
            log.truncate_fully_and_start_at(log.log_start, options.now.wall)?;
        }
        log.trusted.gapless_from = log.active_segment_base();
        recovery.lost_end = log.keep_lost_end(options)?;
        let last_batch = recovery.last_batch.take().filter(|_| !below_start);
        log.check_last_epoch(last_batch, &mut recovery)?;
        recovery.wrong_epochs = recovery.wrong_epochs.or(recovery.disputed_epoch.take());
        log.trim_epochs(options);
        log.extend_lineage()?;
        log.correct_local_epochs(rebuilt_from.unwrap_or(log.next_offset), options.leader_epoch)?;
        log.load_producers(rebuilt_from.map(|from| from.max(options.recovery_point)))?;
        if !options.suspends_expiry {
            log.expire_producers(options.now.wall);
        }
        // The log needs a flush only if it was truncated or has records above the recovery point.
        // Otherwise an earlier flush has already synced its files and its directory.
        recovery.must_sync =
            log.unsynced.flushed < log.next_offset || recovery.cut.is_some() || below_start;
        Ok((log, recovery))
    }

    fn assemble(
        loc: LogLocation,
        settings: LogSettings,
        files: &Files,
        options: OpenLog,
    ) -> Result<Self, StorageError> {
        let mut segments = Vec::with_capacity(files.segments.len().max(1));
        for (&base, found) in &files.segments {
            let size = u32::try_from(found.log).map_err(|_| StorageError::Corrupt {
                path: loc.path(base, ext::LOG),
                what: format!("{} bytes exceed the maximum segment size", found.log),
            })?;
            let mut segment = Segment::existing(base, size, options.now.wall);
            segment.snapshot_durable = options.clean;
            segment.txn_len = u32::try_from(found.txn_index.unwrap_or(0)).unwrap_or(0);
            segments.push(segment);
        }
        Ok(Self {
            cached: loc.cached(),
            loc,
            settings,
            segments,
            log_start: options.log_start_offset,
            next_offset: options.log_start_offset,
            producers: Producers::default(),
            epochs: EpochCache::default(),
            snapshots: files.snapshots.clone(),
            pending_snapshot: None,
            active: Active::default(),
            unsynced: Unsynced {
                flushed: options.recovery_point,
                synced_records: Offset::ZERO,
                checkpointed: options.recovery_point,
                last_flush: options.now.monotonic,
                dir_entries: <_>::default(),
                epochs: <_>::default(),
                new_dir: false,
            },
            truncations: Arc::default(),
            sealed_truncations: Arc::default(),
            offline: false,
            is_low_on_space: false,
            is_expiry_suspended: false,
            first_copy: None,
            swap: None,
            retention_renames: None,
            pending_truncation: None,
            tier: <_>::default(),
            trusted: Box::default(),
        })
    }

    fn create_first(&mut self, files: &Files, options: OpenLog) -> Result<(), StorageError> {
        let start = options.log_start_offset.max(self.stored_log_start());
        (self.log_start, self.next_offset) = (start, start);
        if self.is_tiered() && (files.has_epochs || !files.snapshots.is_empty()) {
            // The tiered log has leader epochs or producer snapshots, but no segment. A crash
            // interrupted a full truncation or `install_remote_state`, so delete these stale files.
            self.remove_tiered_files()?;
        }
        self.segments.push(Segment::create(&self.loc, start, &self.settings, options.now.wall)?);
        self.unsynced.dir_entries.change();
        self.unsynced.flushed = start;
        self.unsynced.cap(start);
        self.trim_epochs(options);
        Ok(())
    }

    fn load_epochs(
        &mut self,
        files: &Files,
        options: OpenLog,
        report: &mut RecoveryReport,
    ) -> Result<(), StorageError> {
        let bytes =
            if files.has_epochs { self.loc.read(&epoch_path(&self.loc))? } else { Vec::new() };
        match EpochCache::parse(&String::from_utf8_lossy(&bytes)) {
            Ok(epochs) => self.epochs = epochs,
            Err(why) => self.set_epochs_aside(why, report)?,
        }
        let has_synced = options.clean || options.recovery_point > options.log_start_offset;
        report.lacks_epochs = (bytes.is_empty() && has_synced) || files.has_doubtful_epochs;
        self.assume_lost_epochs(options, bytes.is_empty() || report.wrong_epochs.is_some())
    }

    fn trim_epochs(&mut self, options: OpenLog) {
        // A log without records keeps the epoch at its end, because no batch shows which history it belongs to.
        // No batch confirms that epoch either, so the metadata must have reached it.
        let epochs = self.epochs.epoch_at(self.next_offset).zip(options.leader_epoch);
        let is_future_epoch = epochs.is_some_and(|(listed, reached)| listed > reached);
        let keeps_end = self.log_start == self.next_offset && !is_future_epoch;
        let kept_end = if keeps_end { self.next_offset.plus(1) } else { self.next_offset };
        let has_trimmed_end = self.epochs.truncate_from_end(kept_end);
        let has_trimmed_start = self.epochs.truncate_from_start(self.log_start);
        if has_trimmed_end || has_trimmed_start {
            self.unsynced.epochs.change();
        }
    }

    /// Finds the log end offset after a clean shutdown. Returns false if the log needs recovery
    /// anyway, because the active segment has an invalid tail, does not match its index, or has
    /// lost flushed records that its indexes may still list.
    fn find_clean_end(
        &mut self,
        recovery_point: Offset,
        last_batch: &mut Option<Entry>,
    ) -> Result<bool, StorageError> {
        let Some(segment) = self.segments.last_mut() else { return Ok(false) };
        let mut end = segment.base;
        if segment.size > 0 {
            let hint = segment.index.last(&self.loc)?;
            let start = hint.as_ref().map_or(0, |hint| hint.position);
            if start >= segment.size {
                return Ok(false); // The index points beyond the end of the segment.
            }
            let file = segment.file(&self.loc)?;
            let path = self.loc.path(segment.base, ext::LOG);
            let mut scanner = Scanner::new(file.as_ref(), start, segment.size, SEEK_CHUNK);
            loop {
                match scanner.step().context("read", &path)? {
                    Step::Entry { position, entry } => {
                        let differs = |hint: &OffsetEntry| entry.last_offset != hint.offset;
                        let contradicts_index =
                            position == start && hint.as_ref().is_some_and(differs);
                        let is_first_scanned = position == start && start > 0;
                        let is_misplaced =
                            !is_first_scanned && has_raised_base(&entry, end, recovery_point);
                        if entry.offset_error(segment.base, end).is_some()
                            || contradicts_index
                            || is_misplaced
                        {
                            return Ok(false);
                        }
                        end = entry.next_offset();
                        segment.on_tail_entry(&entry);
                        *last_batch = Some(entry);
                    }
                    Step::End => break,
                    Step::Invalid(_) => return Ok(false),
                }
            }
        }
        self.next_offset = end;
        Ok(end >= recovery_point)
    }

    /// Validates and reindexes the batches at or above the recovery point. Returns the offset at
    /// which the scan started.
    fn recover(
        &mut self,
        options: &OpenLog,
        recovery: &mut RecoveryReport,
    ) -> Result<Offset, StorageError> {
        let recovery_point = options.recovery_point;
        // Also recover a segment that ends exactly at the recovery point. If that segment was
        // rolled after the last flush, the crash may have lost the time index entry that the roll
        // added.
        let first = self.segment_at(recovery_point.plus(-1));
        let mut from = self.segments.get(first).map_or(recovery_point, |segment| segment.base);
        let interval = self.settings.topic.index_interval_bytes;
        let indexed_to = self.indexes_synced_to(first, recovery_point);
        let checkpointed = self.epochs.entries().to_vec();
        let mut gaps = Gaps::new(self, first, options);
        recovery.last_batch = None;
        let mut at = first;
        while at < self.segments.len() {
            let last_indexed = self.last_indexed_offset(at)?;
            let active = at + 1 == self.segments.len();
            let next_base = self.segments.get(at + 1).map(|next| next.base);
            let flushed_end = next_base.filter(|base| *base <= recovery_point);
            let end = flushed_end.unwrap_or(recovery_point);
            let durable = Durable { end, is_whole: flushed_end.is_some(), epochs: &checkpointed };
            let reindexer = Reindexer {
                loc: &self.loc,
                interval,
                verify_crc: flushed_end.is_none() || self.loc.policy.is_some(),
                batch_end: (active || durable.is_whole).then_some(end),
                dense_from: (active && options.has_own_rolls && self.is_dense()).then_some(end),
                durable: self.loc.policy.as_ref().map(|_| durable),
            };
            let Some(segment) = self.segments.get_mut(at) else { break };
            segment.durable = false;
            let file_size = segment.size;
            if segment.txn_len > 0 {
                // Transaction index entries below the recovery point are durable. Replaying the log
                // rebuilds the rest.
                segment.txn_len = txn_index::truncate(&self.loc, segment.base, recovery_point)?;
            }
            let mut summary = ScanSummary::new(segment.base);
            let start = if at == first {
                reindexer.trusted_start(segment, indexed_to)?
            } else {
                reindexer.truncate_indexes(segment, segment.base)?;
                0
            };
            let invalid = reindexer.index(segment, start, file_size, &mut summary)?;
            reindexer.check_aborted(segment)?;
            recovery.scanned_bytes += u64::from(segment.size - start);
            if at == first && start > 0 {
                from = summary.first.unwrap_or(from);
            }
            self.active.since_index = summary.since_index;
            self.next_offset = summary.next.max(segment.base);
            self.adopt_epochs(summary, durable, options, recovery);
            let invalid = match invalid {
                Some(defect) => {
                    let was_preallocated = self.trim_preallocated(at, file_size, recovery_point)?;
                    if was_preallocated { None } else { Some(defect) }
                }
                None => gaps.discontinuity(self, at, last_indexed)?.map(Defect::Malformed),
            };
            if let Some(defect) = invalid {
                self.truncate_invalid_tail(at, file_size, &defect, recovery)?;
            } else if !active && let Some(segment) = self.segments.get_mut(at) {
                segment.seal(&self.loc, &self.settings)?;
            }
            at += 1;
        }
        self.restore_compacted_epochs(&checkpointed)?;
        self.unsynced.cap(self.next_offset);
        Ok(from)
    }

    /// Returns the offset below which the indexes of segment `at` are known to be durable. A flush
    /// syncs the indexes before it writes a producer snapshot (see [`crate::FlushWork`]). The
    /// result is therefore the offset of the segment's latest snapshot at or below the recovery
    /// point.
    fn indexes_synced_to(&self, at: usize, recovery_point: Offset) -> Option<Offset> {
        let base = self.segments.get(at)?.base;
        let next = self.segments.get(at + 1).map(|next| next.base);
        let inside = |&&snapshot: &&Offset| {
            snapshot > base && snapshot <= recovery_point && next.is_none_or(|next| snapshot < next)
        };
        self.snapshots.iter().rfind(inside).copied()
    }

    /// Trims unused preallocated space from the end of segment `at`, and returns whether it did.
    /// Trailing zeros are not trimmed if the recovery point or the next segment's base offset shows
    /// that records are missing, because the zeros then indicate data loss.
    fn trim_preallocated(
        &self,
        at: usize,
        file_size: u32,
        recovery_point: Offset,
    ) -> Result<bool, StorageError> {
        let known_end = self.segments.get(at + 1).map_or(recovery_point, |next| next.base);
        let may_be_unused = self.settings.topic.preallocate && self.next_offset >= known_end;
        if !may_be_unused {
            return Ok(false);
        }
        let Some(segment) = self.segments.get(at) else { return Ok(false) };
        let is_unused = InvalidTail::of(&self.loc, segment, file_size)?.is_zero()?;
        if is_unused {
            segment.trim_log(&self.loc)?;
        }
        Ok(is_unused)
    }

    /// Rebuilds the leader epoch cache for the recovered offsets from the batch headers. The
    /// entries from `leader-epoch-checkpoint` may describe records that the crash lost, so their
    /// start offsets may be wrong.
    fn rebuild_epochs(&mut self, summary: &ScanSummary) {
        let known = |&&(epoch, _): &&(LeaderEpoch, Offset)| epoch >= LeaderEpoch(0);
        let Some(&(_, first)) = summary.epochs.iter().find(known) else { return };
        let mut changed = self.epochs.truncate_from_end(first);
        for &(epoch, offset) in &summary.epochs {
            changed |= self.epochs.assign(epoch, offset);
        }
        if changed {
            self.unsynced.epochs.change();
        }
    }

    /// Restores the checkpointed epoch starts that lie in a gap between the batches. Compaction has
    /// removed their first batches, and the previous epoch would otherwise seem to end too late.
    fn restore_compacted_epochs(
        &mut self,
        checkpointed: &[EpochEntry],
    ) -> Result<(), StorageError> {
        let mut entries = self.epochs.entries().to_vec();
        for entry in checkpointed {
            let start = entry.start_offset;
            if start >= self.next_offset || self.epochs.epoch_at(start) >= Some(entry.epoch) {
                continue;
            }
            for segment in self.segments.iter().skip(self.segment_at(start)) {
                let next = match segment.find(&self.loc, start) {
                    Ok(Some((_, next))) => next,
                    Ok(None) => continue,
                    Err(StorageError::Corrupt { .. }) => break,
                    Err(error) => return Err(error),
                };
                if next.base_offset > start && next.leader_epoch >= entry.epoch {
                    entries.push(*entry);
                }
                break;
            }
        }
        if entries.len() > self.epochs.entries().len() {
            entries.sort_by_key(|entry| entry.start_offset);
            self.epochs.clear();
            for entry in entries {
                self.epochs.assign(entry.epoch, entry.start_offset);
            }
            self.unsynced.epochs.change();
        }
        Ok(())
    }

    /// Truncates segment `at` after its last valid batch, and deletes all later segments. If the
    /// removed data contains a valid batch, it is first preserved in `.corrupt` files.
    fn truncate_invalid_tail(
        &mut self,
        at: usize,
        file_size: u32,
        defect: &Defect,
        recovery: &mut RecoveryReport,
    ) -> Result<(), StorageError> {
        let later = self.segments.split_off(at + 1);
        let Some(segment) = self.segments.last() else { return Ok(()) };
        let path = self.loc.path(segment.base, ext::LOG);
        let position = segment.size;
        let file = segment.file(&self.loc)?;
        let tail = InvalidTail::of(&self.loc, segment, file_size)?;
        let mut has_valid_batches = tail.has_valid_batch()?;
        for segment in &later {
            let file = segment.file(&self.loc)?;
            let mut scanner = Scanner::new(file.as_ref(), 0, segment.size, SCAN_CHUNK);
            let step = scanner.step().context("read", &path)?;
            if let Step::Entry { position, entry } = step {
                has_valid_batches |=
                    scanner.verify(position, &entry).context("read", &path)?.is_ok();
            }
        }
        let mut kept = Vec::new();
        if has_valid_batches {
            let keep = suffixed(&path, &format!(".{position}.corrupt"));
            let copy = self.loc.open(&keep, OpenMode::Create)?;
            tail.copy_to(&*copy, &keep)?;
            copy.sync().context("sync", &keep)?;
            kept.push(keep);
        }
        let mut removed_bytes = u64::from(file_size - position);
        for segment in &later {
            removed_bytes += u64::from(segment.size);
            if has_valid_batches && segment.size > 0 {
                let log = self.loc.path(segment.base, ext::LOG);
                let keep = suffixed(&log, ".corrupt");
                self.loc.rename(&log, &keep)?;
                kept.push(keep);
            }
            self.remove_segment_files(segment)?;
        }
        // Make the `.corrupt` files durable before truncating. The truncation itself is synced
        // later, by the flush that `RecoveryReport::must_sync` requires.
        self.loc.sync_dir()?;
        file.set_len(u64::from(position)).context("truncate", &path)?;
        let end_offset = self.next_offset;
        let is_incomplete_header = (1..BATCH_HEADER_LEN as u64).contains(&removed_bytes);
        let is_incomplete = is_incomplete_header || matches!(defect, Defect::Incomplete { .. });
        recovery.has_truncated_corrupt_data = has_valid_batches || !is_incomplete;
        let why = defect.to_string();
        recovery.cut = Some(Cut { path, position, end_offset, why, removed_bytes, kept });
        Ok(())
    }
}

fn suffixed(path: &std::path::Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    PathBuf::from(name)
}

/// Returns the entries of the log's directory, and whether the directory had to be created.
fn list_or_create(loc: &LogLocation) -> Result<(Vec<DirEntry>, bool), StorageError> {
    match loc.disk.list(&loc.dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            loc.disk.create_dir_all(&loc.dir).context("create", &loc.dir)?;
            Ok((Vec::new(), true))
        }
        listed => Ok((listed.context("list", &loc.dir)?, false)),
    }
}

/// Sizes of a segment's files.
#[derive(Debug, Clone, Copy, Default)]
struct FileSizes {
    log: u64,
    index: Option<u64>,
    time_index: Option<u64>,
    txn_index: Option<u64>,
}

impl FileSizes {
    /// Whether the offset and time indexes exist and consist of whole entries.
    fn has_valid_indexes(&self) -> bool {
        self.index.is_some_and(|len| len.is_multiple_of(u64::from(OffsetEntry::SIZE)))
            && self.time_index.is_some_and(|len| len.is_multiple_of(u64::from(TimeEntry::SIZE)))
    }
}

/// The files of a log's directory.
#[derive(Debug, Default)]
struct Files {
    segments: BTreeMap<Offset, FileSizes>,
    /// The index files without a `.log` file.
    orphans: BTreeMap<Offset, FileSizes>,
    snapshots: Vec<Offset>,
    has_epochs: bool,
    has_doubtful_epochs: bool,
    has_remote_start: bool,
    start_markers: Vec<Offset>,
    first_copies: Vec<FirstCopy>,
    has_replaced_segments: bool,
    unreplayed_from: Option<Offset>,
    inferred: Vec<Offset>,
}

impl Files {
    /// Lists the segments and producer snapshots of a partition directory. First resolves the
    /// `.swap` files of an interrupted compaction, and deletes temporary files.
    fn classify(
        loc: &LogLocation,
        entries: Vec<DirEntry>,
        clean: bool,
    ) -> Result<Self, StorageError> {
        let leftover = |name: &str| {
            [".swap", ".cleaned", ".deleted", ".tmp"].iter().any(|suffix| name.ends_with(suffix))
        };
        let had_leftovers = entries.iter().any(|entry| leftover(&entry.name));
        let was_setting_aside = entries.iter().any(set_aside::is_marker);
        if had_leftovers {
            leftovers::resolve(loc, &entries)?;
        }
        if was_setting_aside {
            set_aside::complete(loc)?;
        }
        let entries = if had_leftovers || was_setting_aside {
            loc.disk.list(&loc.dir).context("list", &loc.dir)?
        } else {
            entries
        };
        let mut files = Self::default();
        let mut indexes = Vec::new();
        for entry in entries.iter().filter(|entry| !entry.is_dir) {
            files.has_epochs |= entry.name == "leader-epoch-checkpoint";
            files.has_doubtful_epochs |= entry.name == DOUBTFUL_EPOCHS_FILE;
            files.has_remote_start |= entry.name == REMOTE_START_FILE;
            files.start_markers.extend(parse_start_marker(&entry.name));
            files.first_copies.extend(FirstCopy::from_file_name(&entry.name));
            files.has_replaced_segments |= set_aside::is_replaced(entry);
            match parse_name(&entry.name) {
                Some((base, INFERRED)) => files.inferred.push(base),
                Some((offset, UNREPLAYED)) => files.unreplayed_from = Some(offset),
                Some((base, ext::LOG)) => files.segments.entry(base).or_default().log = entry.len,
                Some((offset, ext::SNAPSHOT)) => files.snapshots.push(offset),
                Some((base, ext)) if ext::SEGMENT.contains(&ext) => {
                    indexes.push((base, ext, entry))
                }
                _ => {}
            }
        }
        for (base, ext, entry) in indexes {
            let found = files
                .segments
                .get_mut(&base)
                .unwrap_or_else(|| files.orphans.entry(base).or_default());
            match ext {
                ext::INDEX => found.index = Some(entry.len),
                ext::TIME_INDEX => found.time_index = Some(entry.len),
                _ => found.txn_index = Some(entry.len),
            }
        }
        files.drop_stray_snapshots(loc, clean)?;
        Ok(files)
    }

    /// After a clean shutdown, deletes all producer snapshots except the latest and those at
    /// segment base offsets.
    fn drop_stray_snapshots(&mut self, loc: &LogLocation, clean: bool) -> Result<(), StorageError> {
        let newest = self.snapshots.last().copied();
        let mut kept = Vec::with_capacity(self.snapshots.len());
        for &offset in &self.snapshots {
            // After a crash, the latest producer snapshot may lie beyond the log end offset, so
            // older ones may still be needed.
            if !clean || self.segments.contains_key(&offset) || Some(offset) == newest {
                kept.push(offset);
            } else {
                loc.remove(&loc.path(offset, ext::SNAPSHOT))?;
            }
        }
        self.snapshots = kept;
        Ok(())
    }
}
