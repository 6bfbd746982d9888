//! Loads a log and recovers it after a crash, like Kafka's `LogLoader`.
//!
//! Recovery truncates the log at the first invalid batch that it scans. Valid batches after that
//! point are preserved in `.corrupt` files.

mod gaps;
mod indexes;
mod invalid_tail;
mod leftovers;
mod lost_segments;
mod txn_indexes;
mod wrong_epochs;

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use ottla_protocol::ids::{LeaderEpoch, Offset, Timestamp};
use ottla_protocol::records::BATCH_HEADER_LEN;

use self::gaps::Gaps;
use self::invalid_tail::InvalidTail;
pub(crate) use self::invalid_tail::find_valid_batch;
use crate::config::{LogSettings, OpenLog};
use crate::disk::{DirEntry, OpenMode};
use crate::epochs::{EpochCache, EpochEntry};
use crate::error::{Context, StorageError};
use crate::first_copy::FirstCopy;
use crate::flush::epoch_path;
use crate::index_file::{Entry as _, OffsetEntry, TimeEntry};
use crate::location::{LogDisk, LogLocation, ext, parse_name};
use crate::log::{Active, Log, Unsynced};
use crate::producers::{Producers, TxnEnd};
use crate::scan::{Defect, Entry, SCAN_CHUNK, SEEK_CHUNK, Scanner, Step};
use crate::segment::{Indexing, Segment};
use crate::since_snapshot::SinceSnapshot;
use crate::tiered::{REMOTE_START_FILE, parse_start_marker};
use crate::txn_index;

/// A summary of the recovery work that [`Log::open`] did.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RecoveryReport {
    /// Bytes of records that were read and checked.
    pub scanned_bytes: u64,
    /// The truncation that recovery performed, if it found invalid or missing data.
    pub cut: Option<Cut>,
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
        log.load_epochs(&files, options, &mut recovery)?;
        log.examine_orphans(&mut files, options)?;
        let lineage_start = log.epochs.entries().first().map(|entry| entry.start_offset);
        if files.segments.is_empty() {
            log.create_first(&files, options)?;
            // A nonzero log start offset is recorded only in the new segment's file name, so the
            // caller must make that file durable.
            recovery.must_sync = log.log_start > Offset::ZERO;
            return Ok((log, recovery));
        }
        log.restore_txn_indexes(&files, options)?;
        log.check_index_files(&files, &mut recovery)?;
        // The offset from which crash recovery has scanned the log; `None` if the log needed no recovery.
        let mut last_batch = None;
        let rebuilt_from =
            if options.clean && log.find_clean_end(options.recovery_point, &mut last_batch)? {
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
        log.tier.opened_end = log.next_offset;
        log.check_last_epoch(
            last_batch.filter(|_| rebuilt_from.is_none() && !below_start),
            &mut recovery,
        )?;
        log.trim_epochs();
        log.extend_lineage()?;
        log.correct_local_epochs(rebuilt_from.unwrap_or(log.next_offset))?;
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
        self.trim_epochs();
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
        self.assume_lost_epochs(options, bytes.is_empty() || report.wrong_epochs.is_some())
    }

    fn trim_epochs(&mut self) {
        // A log without records keeps the epoch at its end, because no batch shows which history it belongs to.
        let is_empty = self.log_start == self.next_offset;
        let kept_end = if is_empty { self.next_offset.plus(1) } else { self.next_offset };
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
        let mut at = first;
        while at < self.segments.len() {
            let last_indexed = self.last_indexed_offset(at)?;
            // A flushed segment is only reindexed. The scrub reports its corrupt batches.
            let verify_crc =
                self.segments.get(at + 1).is_none_or(|next| next.base > recovery_point);
            let active = at + 1 == self.segments.len();
            let durable_end = (active && self.is_dense()).then_some(recovery_point);
            let Some(segment) = self.segments.get_mut(at) else { break };
            segment.durable = false;
            let file_size = segment.size;
            if segment.txn_len > 0 {
                // Transaction index entries below the recovery point are durable. Replaying the log
                // rebuilds the rest.
                segment.txn_len = txn_index::truncate(&self.loc, segment.base, recovery_point)?;
            }
            let reindexer = Reindexer { loc: &self.loc, interval, verify_crc, durable_end };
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
            self.rebuild_epochs(&summary);
            let invalid = match invalid {
                Some(defect) => {
                    let was_preallocated = self.trim_preallocated(at, file_size, recovery_point)?;
                    if was_preallocated { None } else { Some(defect) }
                }
                None => gaps.discontinuity(self, at, last_indexed)?.map(Defect::Malformed),
            };
            if let Some(defect) = invalid {
                self.truncate_invalid_tail(at, file_size, &defect, recovery)?;
            } else if !active {
                let settings = self.settings.clone();
                if let Some(segment) = self.segments.get_mut(at) {
                    segment.seal(&self.loc, &settings)?;
                }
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
                let Some((_, next)) = segment.find(&self.loc, start)? else { continue };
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

    /// Rebuilds the producer state from the latest usable snapshot and the batches after it.
    /// Aborted transactions whose markers are at or above `rebuilt_from` are added to the
    /// transaction index again.
    pub(crate) fn load_producers(
        &mut self,
        rebuilt_from: Option<Offset>,
    ) -> Result<(), StorageError> {
        self.producers = Producers::default();
        let newest_usable = rebuilt_from.unwrap_or(self.next_offset).min(self.next_offset);
        // Also replay batches below the log start offset: a marker there may complete a transaction
        // that is open in the snapshot.
        let first = self.segments.first().map_or(self.next_offset, |segment| segment.base);
        let mut start = first.min(self.next_offset);
        while let Some(&snapshot) = self.snapshots.last() {
            let path = self.loc.path(snapshot, ext::SNAPSHOT);
            // A producer snapshot below the first segment is unusable, because the batches between
            // the snapshot and that segment are deleted and cannot be replayed.
            if snapshot <= newest_usable
                && snapshot >= first
                && let Ok(producers) = Producers::from_snapshot(&self.loc.read(&path)?)
            {
                self.producers = producers;
                start = start.max(snapshot);
                break;
            }
            self.remove_snapshot(snapshot)?;
            self.snapshots.pop();
        }
        self.active.since_snapshot = SinceSnapshot::default();
        if start >= self.next_offset {
            return Ok(());
        }
        let mut next = start;
        for at in self.segment_at(start)..self.segments.len() {
            next = self.replay_producers(at, next, rebuilt_from)?;
            // Kafka's compaction leaves no trace of a segment's last batches.
            if self.segments.get(at + 1).is_some_and(|following| next < following.base) {
                self.producers.on_gap();
            }
            if rebuilt_from.is_some() {
                self.restore_base_snapshot(at + 1)?;
            }
        }
        Ok(())
    }

    /// Writes the producer snapshot at the base offset of segment `at` again, after recovery has discarded
    /// it. Once retention has deleted the earlier segments, nothing else holds their producers.
    fn restore_base_snapshot(&mut self, at: usize) -> Result<(), StorageError> {
        let Some(segment) = self.segments.get_mut(at) else { return Ok(()) };
        (segment.durable, segment.snapshot_durable) = (false, false);
        let base = segment.base;
        match self.write_snapshot(base) {
            // A full disk must not keep the log from opening.
            Err(error) if !error.is_fatal() => self.remove_snapshot(base),
            written => written,
        }
    }

    /// Applies the batches of segment `at` from offset `start` on. Returns the offset that follows them.
    fn replay_producers(
        &mut self,
        at: usize,
        start: Offset,
        rebuilt_from: Option<Offset>,
    ) -> Result<Offset, StorageError> {
        let Some(segment) = self.segments.get(at).filter(|segment| segment.size > 0) else {
            return Ok(start);
        };
        let (size, path) = (segment.size, self.loc.path(segment.base, ext::LOG));
        let Some((position, _)) = segment.find(&self.loc, start)? else { return Ok(start) };
        self.active.since_snapshot = SinceSnapshot::default();
        let file = segment.file(&self.loc)?;
        let mut scanner = Scanner::new(file.as_ref(), position, size, SCAN_CHUNK);
        let mut next = start;
        while let Step::Entry { position, entry } = scanner.step_headers().context("read", &path)? {
            self.active.since_snapshot.add_batch(entry.size);
            self.producers.check_for_gap(&entry, next);
            next = entry.next_offset();
            let completed = scanner.replay(position, &entry, &mut self.producers);
            let Some(txn) = completed.context("read", &path)? else { continue };
            let rebuild = rebuilt_from.is_some_and(|from| txn.last_offset >= from);
            if rebuild && txn.end == TxnEnd::Abort {
                self.on_completed(&txn)?;
            }
        }
        Ok(next)
    }
}

/// Scans a segment and rebuilds its offset and time indexes.
struct Reindexer<'a> {
    loc: &'a LogLocation,
    interval: u32,
    /// Whether to verify each batch's CRC.
    verify_crc: bool,
    /// The recovery point, if the segment is active and should have no gaps.
    durable_end: Option<Offset>,
}

/// The offsets and leader epochs that recovery collects while it reindexes a segment.
struct ScanSummary {
    next: Offset,
    /// The base offsets of the first and the last batch.
    first: Option<Offset>,
    last: Option<Offset>,
    since_index: u32,
    epochs: Vec<(LeaderEpoch, Offset)>,
}

impl ScanSummary {
    const fn new(base: Offset) -> Self {
        Self { next: base, first: None, last: None, since_index: 0, epochs: Vec::new() }
    }

    fn add(&mut self, entry: &Entry) {
        let epoch = entry.leader_epoch;
        // Epochs never decrease, so a higher one in only the previous batch is corrupt.
        let is_outlier = |(previous, start): &mut (LeaderEpoch, Offset)| {
            (LeaderEpoch(0)..*previous).contains(&epoch) && Some(*start) == self.last
        };
        let start = self.epochs.pop_if(is_outlier).map_or(entry.base_offset, |(_, start)| start);
        if self.epochs.last().is_none_or(|&(last, _)| last < epoch) {
            self.epochs.push((epoch, start));
        }
        self.first.get_or_insert(entry.base_offset);
        self.last = Some(entry.base_offset);
        self.next = entry.next_offset();
    }
}

impl Reindexer<'_> {
    /// Indexes the batches from position `start`, and sets the segment's size to the end of the
    /// last valid one. If invalid bytes follow, returns the reason.
    fn index(
        &self,
        segment: &mut Segment,
        start: u32,
        end: u32,
        summary: &mut ScanSummary,
    ) -> Result<Option<Defect>, StorageError> {
        let path = self.loc.path(segment.base, ext::LOG);
        segment.size = start;
        if start >= end {
            return Ok(None);
        }
        let file = segment.file(self.loc)?;
        let mut scanner = Scanner::new(file.as_ref(), start, end, SCAN_CHUNK);
        // If `start` is not 0, recovery has just removed the index entry of the batch at `start`.
        // `u32::MAX` exceeds the index interval, so that batch is indexed again.
        let mut since = if start > 0 { u32::MAX } else { 0 };
        loop {
            let (position, entry) = match scanner.step().context("read", &path)? {
                Step::Entry { position, entry } => (position, entry),
                Step::End => return Ok(None),
                Step::Invalid(defect) => return Ok(Some(defect)),
            };
            if let Some(why) = entry.offset_error(segment.base, summary.next) {
                return Ok(Some(Defect::Malformed(why)));
            }
            let is_first_scanned = position == start && start > 0;
            if !is_first_scanned && entry.base_offset > summary.next {
                let next = scanner.peek().context("read", &path)?;
                let overlaps = matches!(next, Step::Entry { entry: next, .. } if (summary.next..=entry.last_offset).contains(&next.base_offset));
                if overlaps
                    || self
                        .durable_end
                        .is_some_and(|end| has_raised_base(&entry, summary.next, end))
                {
                    let why = format!(
                        "offset {} is out of order, expected {}",
                        entry.base_offset, summary.next
                    );
                    return Ok(Some(Defect::Malformed(why)));
                }
            }
            if self.verify_crc
                && let Err(why) = scanner.verify(position, &entry).context("read", &path)?
            {
                return Ok(Some(Defect::Malformed(why)));
            }
            let indexing = Indexing { since, interval: self.interval };
            since = segment.on_entry(self.loc, position, &entry, indexing)?;
            summary.since_index = since;
            summary.add(&entry);
        }
    }

    /// Returns the file position from which recovery must validate the segment. This is the
    /// position of the last indexed batch below offset `indexed_to`, or 0 if the indexes are
    /// inconsistent. Also removes the index entries from that position on, because a crash may have
    /// left them stale.
    fn trusted_start(
        &self,
        segment: &mut Segment,
        indexed_to: Option<Offset>,
    ) -> Result<u32, StorageError> {
        let hint = match indexed_to {
            Some(end) => self.verified_hint(segment, end)?,
            None => None,
        };
        let Some((position, offset)) = hint else {
            self.truncate_indexes(segment, segment.base)?;
            return Ok(0);
        };
        self.truncate_indexes(segment, offset)?;
        Ok(position)
    }

    /// Returns the position and the last offset of the last indexed batch below `indexed_to`, if that batch is
    /// intact and agrees with both indexes.
    fn verified_hint(
        &self,
        segment: &Segment,
        indexed_to: Offset,
    ) -> Result<Option<(u32, Offset)>, StorageError> {
        if segment.size == 0 {
            return Ok(None);
        }
        let offsets = segment.index.read_all(self.loc)?;
        let times = segment.time_index.read_all(self.loc)?;
        let below = offsets.partition_point(|entry| entry.offset < indexed_to);
        let (offsets, _) = offsets.split_at_checked(below).unwrap_or_default();
        let Some(hint) = offsets.last() else { return Ok(None) };
        let ordered = offsets.is_sorted_by(|a, b| a.offset < b.offset && a.position < b.position)
            && times.is_sorted_by(|a, b| a.timestamp < b.timestamp && a.offset <= b.offset);
        if !ordered || hint.position >= segment.size || hint.offset <= segment.base {
            return Ok(None);
        }
        let path = self.loc.path(segment.base, ext::LOG);
        let file = segment.file(self.loc)?;
        let mut scanner = Scanner::new(file.as_ref(), hint.position, segment.size, SEEK_CHUNK);
        let Step::Entry { position, entry } = scanner.step().context("read", &path)? else {
            return Ok(None);
        };
        let newest = times.iter().take_while(|time| time.offset <= hint.offset).last();
        let is_in_time_index =
            newest.map_or(Timestamp::NONE, |time| time.timestamp) >= entry.max_timestamp;
        let is_indexed_batch = entry.last_offset == hint.offset;
        let is_intact = scanner.verify(position, &entry).context("read", &path)?.is_ok();
        Ok((is_indexed_batch && is_in_time_index && is_intact)
            .then_some((hint.position, hint.offset)))
    }

    /// Truncates the transaction index at the first entry without a matching marker in the log.
    /// This check is needed because a partially written entry can look like a valid one for another
    /// offset.
    fn check_aborted(&self, segment: &mut Segment) -> Result<(), StorageError> {
        if segment.txn_len == 0 {
            return Ok(());
        }
        let entries = txn_index::read(self.loc, segment.base)?;
        for (at, txn) in entries.iter().enumerate() {
            let found = segment.find(self.loc, txn.last_offset)?;
            let marker = found.and_then(|(_, entry)| entry.header).is_some_and(|header| {
                header.is_control()
                    && header.base_offset == txn.last_offset
                    && header.producer_id == txn.producer_id
            });
            if !marker {
                segment.txn_len = txn_index::keep_first(self.loc, segment.base, at)?;
                break;
            }
        }
        Ok(())
    }

    /// Drops index entries at or above `offset`.
    fn truncate_indexes(&self, segment: &mut Segment, offset: Offset) -> Result<(), StorageError> {
        if offset == segment.base {
            segment.index.truncate(self.loc, 0)?;
            segment.time_index.truncate(self.loc, 0)?;
        } else {
            segment.index.truncate_to_offset(self.loc, offset)?;
            segment.time_index.truncate_to_offset(self.loc, offset)?;
        }
        segment.set_largest(None);
        Ok(())
    }
}

/// Whether a batch starts above `expected`, although it would end exactly at the recovery point if it started there.
fn has_raised_base(entry: &Entry, expected: Offset, recovery_point: Offset) -> bool {
    let count = entry.next_offset().0 - entry.base_offset.0;
    entry.header.is_some() && entry.base_offset > expected && expected.plus(count) == recovery_point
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
    /// Whether a deletion or compaction had left files behind.
    had_leftovers: bool,
    snapshots: Vec<Offset>,
    has_epochs: bool,
    has_remote_start: bool,
    start_markers: Vec<Offset>,
    first_copies: Vec<FirstCopy>,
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
        let entries = if had_leftovers {
            leftovers::resolve(loc, &entries)?;
            loc.disk.list(&loc.dir).context("list", &loc.dir)?
        } else {
            entries
        };
        let mut files = Self { had_leftovers, ..Self::default() };
        let mut indexes = Vec::new();
        for entry in entries.iter().filter(|entry| !entry.is_dir) {
            files.has_epochs |= entry.name == "leader-epoch-checkpoint";
            files.has_remote_start |= entry.name == REMOTE_START_FILE;
            files.start_markers.extend(parse_start_marker(&entry.name));
            files.first_copies.extend(FirstCopy::from_file_name(&entry.name));
            match parse_name(&entry.name) {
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
