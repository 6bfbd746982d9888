//! Removes records from either end of a log, like Kafka's `UnifiedLog.truncateTo`,
//! `maybeIncrementLogStartOffset` and `deleteOldSegments`.
//!
//! Segments are deleted durably one at a time. Retention starts with the oldest segment and
//! truncation with the newest, so a crash cannot leave a gap in the log.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_protocol::ids::{Monotonic, Now, Offset, Timestamp};

use crate::config::{LocalRetention, LogSettings};
use crate::disk::Disk;
use crate::error::{Context, StorageError};
use crate::index_file::TimeEntry;
use crate::location::ext;
use crate::log::{Active, Log};
use crate::producers::Producers;
use crate::read_end::ReadEnd;
use crate::recovery::INFERRED;
use crate::renames::{Change, NamesWork, deleted_path};
use crate::scan::{SCAN_CHUNK, Scanner, Step};
use crate::segment::Segment;
use crate::txn_index;

/// An active segment whose records are all deleted is rolled and removed from this size on. A roll costs several fsyncs,
/// and some consumers delete their records after every commit.
const FREED_BYTES_MIN: u32 = 16 << 20;

/// The delayed deletion of files that were renamed to `.deleted`.
pub struct DeleteWork {
    pub(crate) disk: Arc<dyn Disk>,
    /// The renames that give `files` their `.deleted` suffix. If they are still pending, they run
    /// before the deletion.
    pub(crate) names: Option<NamesWork>,
    /// The earliest time to call [`DeleteWork::run`]: `file.delete.delay.ms` after the segments
    /// were removed from the log.
    pub due: Monotonic,
    /// The paths of the files to delete.
    pub files: Vec<PathBuf>,
}

impl DeleteWork {
    /// Deletes the files, and ignores those that no longer exist.
    ///
    /// # Errors
    /// An I/O error. A retry or the next startup deletes the remaining files.
    pub fn run(&self) -> std::io::Result<()> {
        self.names.as_ref().map_or(Ok(()), NamesWork::run_for_io)?;
        for file in &self.files {
            match self.disk.remove_file(file) {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }
}

/// The remaining file operations for segments that retention removed from the log.
pub struct Retired {
    /// The task that adds the `.deleted` suffix to the files of the removed segments. The caller
    /// must run it before the deletion task in `files`, and without holding the partition lock.
    pub names: NamesWork,
    /// Deletes the renamed files after `file.delete.delay.ms`.
    pub files: DeleteWork,
}

/// Specifies which records a truncation removes.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Truncation {
    /// Keeps the records below this offset.
    To(Offset),
    /// Removes all records. The log restarts at this offset, with a segment created at this time.
    Fully(Offset, Timestamp),
    /// See [`Log::set_aside`].
    Aside,
}

/// The age and total size above which retention deletes segments; -1 is unlimited.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) ms: i64,
    pub(crate) bytes: i64,
    /// Whether these are `local.retention.*`, which delete only segments that have a remote copy.
    pub(crate) is_local: bool,
}

impl Limits {
    const UNLIMITED: Self = Self { ms: -1, bytes: -1, is_local: false };

    /// Returns `retention.ms` and `retention.bytes`. Both are unlimited unless `cleanup.policy`
    /// contains `delete`.
    pub(crate) fn total(settings: &LogSettings) -> Self {
        if settings.topic.cleanup_policy.delete {
            Self {
                ms: settings.topic.retention_ms,
                bytes: settings.topic.retention_bytes,
                is_local: false,
            }
        } else {
            Self::UNLIMITED
        }
    }
}

/// Whether retention may wait for a flush before it deletes a tiered log's segments below the log
/// start offset. It does not wait on a full disk, because the flush may need disk space.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Urgency {
    Normal,
    DiskFull,
}

/// A truncation that has begun.
pub(crate) struct PendingTruncation {
    pub(crate) truncation: Truncation,
    /// A failed read that may have interrupted the reload of the producer state.
    blocked_by: Option<StorageError>,
}

impl Log {
    /// Removes all records at or above `end`. A batch that contains `end` is removed entirely, and
    /// the log then ends at that batch's base offset. The truncation is synced, so that a crash
    /// cannot restore the removed records. The caller must checkpoint the recovery point before it
    /// appends again.
    ///
    /// # Errors
    /// An I/O error. After a retriable one, such as a full disk, the next modification of the log
    /// first completes the truncation. Any other error takes the log offline.
    pub fn truncate_to(&mut self, end: Offset) -> Result<(), StorageError> {
        self.begin_change()?;
        if end >= self.next_offset {
            // No records need to be removed. However, a former leader may have started a leader
            // epoch at its log end without writing to it. The new leader does not know that epoch,
            // so remove it.
            if self.epochs.truncate_from_end(end) {
                self.unsynced.epochs.change();
            }
            return Ok(());
        }
        match self.restart_offset(end) {
            Some(start) => self.truncate_fully_and_start_at(start, Timestamp::NONE),
            None => self.run_truncation(Truncation::To(end)),
        }
    }

    /// If a truncation to `end` must delete all segments, returns the offset at which the empty log
    /// restarts. Otherwise returns `None`. A tiered log restarts no higher than its log start
    /// offset, because it has no producer state for offsets below its first local segment.
    #[must_use]
    pub fn restart_offset(&self, end: Offset) -> Option<Offset> {
        let first = self.segments.first()?.base;
        if !self.is_tiered() {
            return (end < first).then_some(end);
        }
        let lacks_producers = end == first && first > self.log_start && !self.has_snapshot(first);
        // All records that would remain lie below the log start offset, and may diverge from the leader's. A tiered
        // follower may lower that offset again, which would expose them, so they are deleted.
        let is_unverified = first < end && end <= self.log_start;
        (end < first || lacks_producers || is_unverified).then_some(end.min(self.log_start))
    }

    /// Records the truncation that must complete. The obstacle of an earlier attempt stays recorded.
    pub(crate) fn set_pending_truncation(&mut self, truncation: Truncation) {
        let blocked_by = self.pending_truncation.take().and_then(|pending| pending.blocked_by);
        self.pending_truncation = Some(Box::new(PendingTruncation { truncation, blocked_by }));
    }

    /// Runs a truncation, or repeats an interrupted one. It stays pending until it succeeds.
    pub(crate) fn run_truncation(&mut self, truncation: Truncation) -> Result<(), StorageError> {
        self.set_pending_truncation(truncation);
        let keeps_sealed_records = match truncation {
            Truncation::To(end) => end >= self.active_segment_base() && end > self.log_start,
            Truncation::Fully(..) | Truncation::Aside => false,
        };
        if !keeps_sealed_records {
            self.sealed_truncations.fetch_add(1, Ordering::AcqRel);
        }
        let done = match truncation {
            Truncation::To(end) => self.try_truncate(end),
            Truncation::Fully(start, created) => self.try_truncate_fully(start, created),
            Truncation::Aside => self.try_set_aside(),
        };
        if done.is_ok() {
            self.pending_truncation = None;
        }
        if let Some(pending) = &mut self.pending_truncation
            && let Err(
                error @ (StorageError::Unreadable(_)
                | StorageError::Damaged(_)
                | StorageError::TooManyFiles { .. }),
            ) = &done
        {
            pending.blocked_by = Some(error.repeated());
        }
        self.offline_if_fatal(done)
    }

    /// Checks that the producer state describes the records. A truncation that fails to read a file leaves it
    /// incomplete, so the last stable offset could expose open transactions.
    ///
    /// # Errors
    /// The error of that read, until a modification of the log has completed the truncation.
    pub fn check_producer_state(&self) -> Result<(), StorageError> {
        let obstacle = self.pending_truncation.as_ref().and_then(|it| it.blocked_by.as_ref());
        obstacle.map_or(Ok(()), |error| Err(error.repeated()))
    }

    fn try_truncate(&mut self, end: Offset) -> Result<(), StorageError> {
        self.finish_renames()?;
        self.begin_truncation(end)?;
        let keep = self.segment_at(end) + 1;
        while let Some(segment) = self.segments.get(keep..).and_then(<[Segment]>::last) {
            self.drop_segment(segment)?;
            self.segments.pop();
        }
        let mut end = end;
        if let Some(segment) = self.segments.last() {
            let found = segment.find_past_damage(&self.loc, end)?;
            let size = found.map_or(segment.size, |place| place.position);
            let last_end = self.end_of_batches(segment, size)?;
            end = match (found, last_end) {
                (Some(place), _) if place.offset <= end => place.offset,
                // A gap may be damage, so the follower fetches those offsets again.
                (_, Some(last_end)) if self.is_dense() || last_end >= self.log_start => {
                    last_end.min(end)
                }
                _ => end,
            };
            if last_end != Some(end) {
                // The next roll may leave this gap between two segments.
                self.trusted.gapless_from = self.trusted.gapless_from.max(end);
            }
            // `end` was rounded down to the base offset of the batch that contains it. Save the
            // rounded value, because a retry cannot compute it once that batch is removed.
            self.set_pending_truncation(Truncation::To(end));
            if let Some(segment) = self.segments.last_mut() {
                truncate_segment(segment, &self.loc, size, end)?;
            }
        }
        self.next_offset = end;
        self.log_start = self.log_start.min(end);
        self.unsynced.cap(end);
        self.finish_truncation(end)
    }

    /// Returns the offset after the last batch below position `size`; `None` at damage, or if the log verifies nothing.
    fn end_of_batches(&self, segment: &Segment, size: u32) -> Result<Option<Offset>, StorageError> {
        if self.loc.policy.is_none() {
            return Ok(None);
        }
        let (file, path) = (segment.file(&self.loc)?, self.loc.path(segment.base, ext::LOG));
        let mut hint = segment.index.last_where(&self.loc, |entry| entry.position < size)?;
        let mut scanner = Scanner::new(&*file, hint.map_or(0, |it| it.position), size, SCAN_CHUNK);
        let mut next = segment.base;
        loop {
            match scanner.step_headers().context("read", &path)? {
                Step::Entry { entry, .. }
                    if entry.base_offset >= next
                        && hint.take().is_none_or(|hint| hint.offset == entry.last_offset) =>
                {
                    next = entry.next_offset();
                }
                Step::End => return Ok(Some(next)),
                Step::Entry { .. } | Step::Invalid(_) => return Ok(None),
            }
        }
    }

    /// Deletes all segments, and restarts the log at offset `start`.
    ///
    /// # Errors
    /// See [`Log::truncate_to`].
    pub fn truncate_fully_and_start_at(
        &mut self,
        start: Offset,
        created: Timestamp,
    ) -> Result<(), StorageError> {
        self.begin_change()?;
        self.run_truncation(Truncation::Fully(start, created))
    }

    pub(crate) fn try_truncate_fully(
        &mut self,
        start: Offset,
        created: Timestamp,
    ) -> Result<(), StorageError> {
        self.finish_renames()?;
        self.begin_truncation(start)?;
        self.log_start = start;
        if self.is_tiered() {
            self.remove_tiered_files()?;
        } else {
            // Delete the producer snapshots first, so that no snapshot remains for records that are
            // deleted.
            self.remove_snapshots()?;
            self.remove_segments()?;
            if self.loc.policy.is_some() {
                // After a crash, the old leader epochs and indexes would pass for the evidence of a lost segment before the new one.
                self.remove_epochs()?;
            }
        }
        // A full disk may reject the new segment, and the log is still read then.
        self.producers = Producers::default();
        self.epochs.clear();
        self.unsynced.epochs.change();
        self.segments.push(Segment::create(&self.loc, start, &self.settings, created)?);
        self.unsynced.dir_entries.change();
        self.unsynced.flushed = start;
        self.unsynced.synced_records = start;
        self.finish_truncation(start)
    }

    pub(crate) fn remove_snapshots(&mut self) -> Result<(), StorageError> {
        while let Some(snapshot) = self.snapshots.last().copied() {
            self.remove_snapshot(snapshot)?;
            self.snapshots.pop();
        }
        Ok(())
    }

    pub(crate) fn remove_segments(&mut self) -> Result<(), StorageError> {
        while let Some(segment) = self.segments.last() {
            self.drop_segment(segment)?;
            self.segments.pop();
        }
        Ok(())
    }

    pub(crate) fn begin_truncation(&mut self, end: Offset) -> Result<(), StorageError> {
        self.discard_pending_abort()?;
        self.tier.highest_remote = None;
        self.tier.synced_start = Offset::default();
        self.truncations.fetch_add(1, Ordering::AcqRel);
        self.trusted.on_rewrite();
        self.discard_pending_snapshot()?;
        self.active = Active::default();
        self.unsynced.cap(end);
        self.next_offset = end;
        Ok(())
    }

    fn finish_truncation(&mut self, end: Offset) -> Result<(), StorageError> {
        while let Some(snapshot) = self.snapshots.last().copied().filter(|last| *last > end) {
            self.remove_snapshot(snapshot)?;
            self.snapshots.pop();
        }
        if self.epochs.truncate_from_end(end) {
            self.unsynced.epochs.change();
        }
        self.trusted.doubtful_epochs.retain(|range| range.start < end);
        match self.write_epochs() {
            Err(error) if error.is_fatal() => Err(error),
            // A log on a full disk is still read, so its producer state must not describe the removed records.
            written => self.load_producers(None).and(written),
        }
    }

    /// Raises the log start offset, for DeleteRecords or to follow the leader, and returns whether
    /// it changed. The next [`Log::enforce_retention`] deletes the segments below it.
    pub fn increase_log_start_offset(&mut self, start: Offset) -> bool {
        let start = start.min(self.next_offset);
        if start <= self.log_start {
            return false;
        }
        self.release_remembered_start(start);
        self.log_start = start;
        if self.epochs.truncate_from_start(start) {
            self.unsynced.epochs.change();
        }
        true
    }

    /// Removes old segments from the start of the log. Returns `None` if no segment is removed.
    ///
    /// A segment is removed if it lies below the log start offset. If `cleanup.policy` contains
    /// `delete`, a segment is also removed if it exceeds the retention time or size. Records at or
    /// above the high watermark are never removed.
    ///
    /// With tiered storage, the time and size limits remove only segments that were uploaded to
    /// remote storage. Their records stay readable, so the log start offset does not change. Call
    /// [`Log::retention_wait`] afterwards to learn whether further removals need a flush or a
    /// producer snapshot.
    ///
    /// # Errors
    /// An I/O error.
    pub fn enforce_retention(
        &mut self,
        high_watermark: Offset,
        now: Now,
    ) -> Result<Option<Retired>, StorageError> {
        self.begin_change()?;
        let done = self.try_retention(high_watermark, now, Urgency::Normal);
        self.offline_if_fatal(done)
    }

    /// Like [`Log::enforce_retention`], but a tiered log deletes the segments below its log start
    /// offset without waiting for a flush. The flush may need disk space, so it could fail on a
    /// full disk.
    ///
    /// # Errors
    /// As [`Log::enforce_retention`].
    pub fn enforce_retention_on_full_disk(
        &mut self,
        high_watermark: Offset,
        now: Now,
    ) -> Result<Option<Retired>, StorageError> {
        self.begin_change()?;
        self.is_low_on_space = true;
        let done = self.try_retention(high_watermark, now, Urgency::DiskFull);
        self.offline_if_fatal(done)
    }

    /// Like [`Log::enforce_retention`], but removes only the segments below the log start offset.
    ///
    /// # Errors
    /// An I/O error.
    pub fn retire_deleted_segments(&mut self, now: Now) -> Result<Option<Retired>, StorageError> {
        self.begin_change()?;
        let done =
            self.count_deleted_segments(now).and_then(|count| self.retire_oldest(count, now));
        self.offline_if_fatal(done)
    }

    fn count_deleted_segments(&mut self, now: Now) -> Result<usize, StorageError> {
        self.remove_start_markers()?;
        if !self.is_tiered() {
            return self.deletable(Limits::UNLIMITED, self.log_start, now);
        }
        let unlimited = LocalRetention { ms: -1, bytes: -1, is_copy_disabled: false };
        self.begin_local_retention(unlimited, self.log_start, now, Urgency::Normal)
    }

    /// Tells the log whether its disk is so full that even a small segment of deleted records must be removed.
    pub const fn set_low_on_space(&mut self, is_low: bool) {
        self.is_low_on_space = is_low;
    }

    /// Tells the log whether the wall clock is too doubtful for retention by time.
    pub const fn set_expiry_suspended(&mut self, is_suspended: bool) {
        self.is_expiry_suspended = is_suspended;
    }

    /// Whether the log start offset `start` deletes all records of the active segment, and its space is worth a roll.
    #[must_use]
    pub fn frees_active_segment(&self, start: Offset) -> bool {
        if start < self.next_offset {
            return false;
        }
        let size = self.segments.last().map_or(0, |active| active.size);
        size >= FREED_BYTES_MIN || (size > 0 && self.is_low_on_space)
    }

    /// Returns the size of the local segments that the settings do not keep. Retention deletes them once their records
    /// are committed and, in a tiered log, copied.
    ///
    /// # Errors
    /// An I/O error.
    pub fn expired_bytes(&self, now: Now) -> Result<u64, StorageError> {
        let local = self.settings.local_retention.map(|local| self.limits(local));
        let limits = local.unwrap_or_else(|| Limits::total(&self.settings));
        let count = self.deletable(limits, self.next_offset, now)?;
        Ok(self.segments.iter().take(count).map(|segment| u64::from(segment.size)).sum())
    }

    /// Returns the timestamp by which each local segment expires, and its size. No segment expires before an earlier one.
    ///
    /// # Errors
    /// An I/O error.
    pub fn retention_timestamps(&self) -> Result<Vec<(Timestamp, u64)>, StorageError> {
        let mut newest = Timestamp::NONE;
        let filled = self.segments.iter().filter(|segment| segment.size > 0);
        let dated = filled.map(|segment| {
            newest = newest.max(segment.retention_timestamp(&self.loc)?);
            Ok((newest, u64::from(segment.size)))
        });
        dated.collect()
    }

    /// Removes the sealed segments of a future log below `end`, its replica's local log start offset. A tiered log
    /// must be flushed first.
    ///
    /// # Errors
    /// An I/O error.
    pub fn retire_segments_below(
        &mut self,
        end: Offset,
        now: Now,
    ) -> Result<Option<Retired>, StorageError> {
        self.begin_change()?;
        let mut count = self.segment_at(end);
        if self.is_tiered() {
            count = self.restartable_without(count, Urgency::Normal);
        }
        let done = self.retire_oldest(count, now);
        self.offline_if_fatal(done)
    }

    fn try_retention(
        &mut self,
        high_watermark: Offset,
        now: Now,
        urgency: Urgency,
    ) -> Result<Option<Retired>, StorageError> {
        self.remove_start_markers()?;
        let count = match self.settings.local_retention {
            Some(local) => self.begin_local_retention(local, high_watermark, now, urgency)?,
            None => self.deletable(Limits::total(&self.settings), high_watermark, now)?,
        };
        self.retire_oldest(count, now)
    }

    fn retire_oldest(
        &mut self,
        mut count: usize,
        now: Now,
    ) -> Result<Option<Retired>, StorageError> {
        if count == 0 {
            return Ok(None);
        }
        self.finish_renames()?;
        if count == self.segments.len() {
            self.roll_expired(now)?;
            count = count.min(self.segments.len() - 1);
        }
        let mut changes = Vec::new();
        if let Some(first) = self.segments.get(count).filter(|first| !first.snapshot_durable) {
            // This snapshot becomes the only record of the deleted segments' producers.
            changes.push(Change::Persist(self.loc.path(first.base, ext::SNAPSHOT)));
        }
        let mut files = Vec::new();
        let deleted: Vec<Segment> = self.segments.drain(..count).collect();
        let first = self.segments.first().map_or(self.next_offset, |segment| segment.base);
        if !self.is_tiered() {
            self.increase_log_start_offset(first);
        }
        // After a crash, leader epochs that begin before the first segment would pass for the evidence of a lost one.
        let writes_epochs = self.infers_lost_first_segment() && self.unsynced.epochs.pending();
        if writes_epochs {
            self.unsynced.epochs.change();
            let (version, text) = (self.unsynced.epochs.made, self.epochs.to_text());
            changes.push(Change::WriteEpochs { version, text, marker: self.marker_path(first) });
            self.tier.start_markers.push(first);
        }
        if writes_epochs || self.unsynced.dir_entries.pending() {
            // Sync the directory first. Otherwise a crash could persist the deletion of the old
            // segments, but lose the creation of the remaining ones.
            changes.push(Change::Sync);
        }
        for (at, segment) in deleted.iter().enumerate() {
            let next = deleted.get(at + 1).map_or(first, |next| next.base);
            let paths = self.take_deleted_files(segment, next);
            files.extend(paths.iter().map(|path| deleted_path(path)));
            // The `.log` file's rename is synced before the others, because a segment that survives a
            // crash needs its producer snapshot and transaction index.
            let mut renames = paths.into_iter().map(Change::Retire);
            changes.extend(renames.next());
            // Sync after each segment. Otherwise a crash could leave an older segment followed by a
            // gap, and recovery would truncate the log there.
            changes.push(Change::Sync);
            changes.extend(renames);
        }
        // An index that outlasts its segment's renamed file would pass for the evidence of a lost segment.
        changes.push(Change::Sync);
        let names = NamesWork::new(&self.loc, changes);
        self.retention_renames = Some(names.clone());
        let due = now.monotonic.plus_millis(self.settings.topic.file_delete_delay_ms);
        let disk = Arc::clone(&self.loc.disk);
        let deletion = DeleteWork { disk, names: Some(names.clone()), due, files };
        Ok(Some(Retired { names, files: deletion }))
    }

    /// Rolls an expired active segment. If the disk is full and the log has older segments, the
    /// error is ignored. Deleting the older segments frees space for the next attempt to roll.
    pub(crate) fn roll_expired(&mut self, now: Now) -> Result<(), StorageError> {
        match self.roll_at(self.next_offset, now) {
            Err(error) if !error.is_fatal() && self.segments.len() > 1 => Ok(()),
            rolled => rolled,
        }
    }

    /// Counts the oldest segments that exceed the retention `limits` or lie below the log start
    /// offset.
    pub(crate) fn deletable(
        &self,
        limits: Limits,
        high_watermark: Offset,
        now: Now,
    ) -> Result<usize, StorageError> {
        let mut surplus =
            u64::try_from(limits.bytes).map_or(0, |keep| self.size_bytes().saturating_sub(keep));
        for (at, segment) in self.segments.iter().enumerate() {
            let next = self.segments.get(at + 1).map(|next| next.base);
            let end = next.unwrap_or(self.next_offset);
            if end > high_watermark || (next.is_none() && segment.size == 0) {
                return Ok(at);
            }
            let below_start = match next {
                Some(next) => next <= self.log_start,
                // Kafka keeps the active segment, so its DeleteRecords may free nothing.
                None => self.frees_active_segment(self.log_start),
            };
            let exceeds_size = surplus > 0 && surplus >= u64::from(segment.size);
            if !(below_start || exceeds_size || self.is_expired(segment, limits, now)?) {
                return Ok(at);
            }
            surplus = surplus.saturating_sub(u64::from(segment.size));
        }
        Ok(self.segments.len())
    }

    fn is_expired(
        &self,
        segment: &Segment,
        limits: Limits,
        now: Now,
    ) -> Result<bool, StorageError> {
        // Local retention deletes no records, because remote storage has them.
        if limits.ms < 0 || (self.is_expiry_suspended && !limits.is_local) {
            return Ok(false);
        }
        let mut newest = segment.retention_timestamp(&self.loc)?;
        // As in Kafka, a timestamp in the future does not keep an uploaded segment on the disk.
        if limits.is_local && newest > now.wall {
            newest = segment.modified(&self.loc)?.unwrap_or(segment.created);
        }
        let is_old = |newest: Timestamp| now.wall.0.saturating_sub(newest.0) > limits.ms;
        Ok(is_old(newest)
            && (limits.is_local || is_old(segment.confirmed_retention_timestamp(&self.loc)?)))
    }

    /// Returns the files to delete with `segment`. These include the producer snapshots below
    /// offset `next`, which are unusable without the segment. Also removes those snapshots from
    /// `self.snapshots`.
    fn take_deleted_files(&mut self, segment: &Segment, next: Offset) -> Vec<PathBuf> {
        let mut paths = self.segment_files(segment);
        if std::mem::take(&mut self.trusted.has_inferred_first_segment) {
            paths.push(self.loc.path(segment.base, INFERRED));
        }
        let old = self.snapshots.partition_point(|&snapshot| snapshot < next);
        let old = self.snapshots.drain(..old);
        paths.extend(old.map(|snapshot| self.loc.path(snapshot, ext::SNAPSHOT)));
        paths
    }

    /// Returns the files that a segment may have. A truncation can leave it an empty transaction index.
    pub(crate) fn segment_files(&self, segment: &Segment) -> Vec<PathBuf> {
        ext::SEGMENT.into_iter().map(|ext| self.loc.path(segment.base, ext)).collect()
    }

    /// Deletes a producer snapshot. The next flush makes the deletion durable, so that a crash
    /// cannot restore a stale snapshot after the log has grown past its offset again.
    pub(crate) fn remove_snapshot(&mut self, offset: Offset) -> Result<(), StorageError> {
        self.unsynced.dir_entries.change();
        self.loc.remove(&self.loc.path(offset, ext::SNAPSHOT))
    }

    /// Deletes the files of `segment`, which is the last segment of the log.
    ///
    /// The `.log` file is deleted first, and that deletion is synced, so that the file cannot
    /// reappear after a crash. A file that reappeared could lack its indexes. It could also leave
    /// an offset gap after the truncated log, or conflict with records appended after the
    /// truncation.
    fn drop_segment(&self, segment: &Segment) -> Result<(), StorageError> {
        self.loc.remove(&self.loc.path(segment.base, ext::LOG))?;
        self.loc.sync_dir()?;
        self.remove_segment_files(segment)
    }

    /// Deletes a segment's files immediately, without `file.delete.delay.ms`.
    pub(crate) fn remove_segment_files(&self, segment: &Segment) -> Result<(), StorageError> {
        self.segment_files(segment).iter().try_for_each(|path| self.loc.remove(path))
    }
}

/// Truncates a segment to `size` bytes and offset `end`, and syncs its `.log` file. The offset and
/// time indexes need no sync until the next producer snapshot is written, because recovery rebuilds
/// all index entries above the latest usable snapshot.
fn truncate_segment(
    segment: &mut Segment,
    loc: &crate::location::LogLocation,
    size: u32,
    end: Offset,
) -> Result<(), StorageError> {
    let path = loc.path(segment.base, ext::LOG);
    let file = segment.file(loc)?;
    file.set_len(u64::from(size)).context("truncate", &path)?;
    segment.size = size;
    segment.read_end = ReadEnd::new();
    segment.unrepaired_bytes = segment.unrepaired_bytes.min(size);
    segment.durable = false;
    file.sync().context("sync", &path)?;
    segment.index.truncate_to_offset(loc, end)?;
    segment.time_index.truncate_to_offset(loc, end)?;
    if segment.txn_len > 0 {
        segment.txn_len = txn_index::truncate(loc, segment.base, end)?;
    }
    segment.set_largest(None);
    let mut largest: Option<TimeEntry> = None;
    let start = segment.index.last(loc)?.map_or(0, |entry| entry.position);
    let mut scanner = Scanner::new(file.as_ref(), start, size, SCAN_CHUNK);
    let mut next = segment.base;
    while let Step::Entry { entry, .. } = scanner.step().context("read", &path)?
        && entry.offset_error(segment.base, next).is_none()
    {
        next = entry.next_offset();
        if largest.is_none_or(|largest| entry.max_timestamp > largest.timestamp) {
            largest = Some(TimeEntry { timestamp: entry.max_timestamp, offset: entry.last_offset });
        }
    }
    let indexed = segment.time_index.last(loc)?;
    segment.set_largest(match (indexed, largest) {
        (Some(indexed), Some(scanned)) if indexed.timestamp >= scanned.timestamp => Some(indexed),
        (indexed, scanned) => scanned.or(indexed),
    });
    if size == 0 {
        segment.set_largest(None);
    }
    segment.reset_first_timestamp();
    Ok(())
}
