//! Flushes and closes a log, like Kafka's `UnifiedLog.flush` and `close`.
//!
//! A flush has three phases. The log first collects the files to sync, under the partition lock.
//! Another thread then syncs them without the lock. Finally, [`Log::flushed`] advances the recovery
//! point.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use ottla_protocol::ids::{Now, Offset};

use crate::dirs::PARTITION_METADATA;
use crate::disk::{Disk, DiskFile, OpenMode};
use crate::error::{Context, StorageError, is_full};
use crate::location::{Directory, LogLocation, ext};
use crate::log::Log;
use crate::renames::NamesWork;
use crate::since_snapshot::SinceSnapshot;
use crate::unsynced_files::UnsyncedFiles;

/// Background flushes divide [`LogSettings::snapshot_bytes`](crate::LogSettings::snapshot_bytes) by
/// this number, so they write producer snapshots more often than other flushes do.
const BACKGROUND_SNAPSHOT_DIVISOR: u32 = 64;
/// The estimated number of fsyncs to flush one log. A flush syncs the `.log` file, and sometimes
/// the indexes, producer snapshot, leader epoch checkpoint and directory.
const SYNCS_PER_LOG: usize = 4;
/// The name of a log's leader epoch checkpoint.
pub const EPOCH_FILE: &str = "leader-epoch-checkpoint";

/// The log state that a flush makes durable. Pass it to [`Log::flushed`] after [`FlushWork::run`]
/// succeeds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Flushed {
    /// The flush covers all records below this offset.
    pub end_offset: Offset,
    log_start: Offset,
    dir_entries: u32,
    epochs: u32,
    truncations: u32,
    snapshot: Option<Offset>,
    /// The base offset of the segment that was active when the flush was prepared.
    active: Offset,
}

/// A prepared flush, which makes a log durable up to an offset. It holds the files open, so it can
/// run without the partition lock while appends continue.
///
/// All files of an inactive segment are synced. The active segment's offset and time indexes are
/// synced only if the flush writes a producer snapshot. This is enough, because recovery keeps only
/// the index entries below the latest snapshot's offset, and rebuilds the rest.
pub struct FlushWork {
    files: UnsyncedFiles,
    auxiliary: AuxiliaryFiles,
    needs_dir_sync: bool,
    sync_parent: bool,
    /// The log state that is durable once the flush succeeds.
    pub covers: Flushed,
}

/// A prepared flush of one log, which [`SharedFlush::run`] runs together with the flushes of other
/// logs. It holds no file open.
pub struct SharedFlush {
    auxiliary: AuxiliaryFiles,
    /// The log state that is durable once the flush succeeds.
    pub covers: Flushed,
}

/// The work of a flush besides syncing segments: pending renames, the leader epoch checkpoint and
/// the producer snapshot.
struct AuxiliaryFiles {
    loc: LogLocation,
    /// The pending renames to `.deleted` of the segments that retention removed. The flush runs
    /// them before the recovery point advances. These segments may never have been synced, and
    /// recovery assumes that any segment below the recovery point is intact.
    retention_renames: Option<NamesWork>,
    /// The leader epoch cache's change counter, and the text to write to `leader-epoch-checkpoint`.
    /// `None` if the file is up to date.
    epochs: Option<(u32, String)>,
    snapshot: Option<(Offset, Vec<u8>)>,
    /// The log's truncation counter.
    truncations: Arc<AtomicU32>,
    /// The counter's value when the flush was prepared.
    truncations_seen: u32,
}

/// The result of [`AuxiliaryFiles::publish`].
struct Published {
    /// The producer snapshot that was written, which the caller must sync.
    snapshot: Option<Arc<dyn DiskFile>>,
    /// Whether a file was created or renamed, so that the caller must sync the directory.
    dir_changed: bool,
}

/// Whether closing the log must sync the active segment's indexes and write a producer snapshot.
struct Closing {
    indexes: bool,
    snapshot: bool,
}

impl FlushWork {
    /// Whether the flush has nothing to write or sync.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.files.is_empty()
            && self.auxiliary.is_empty()
            && !self.needs_dir_sync
            && !self.sync_parent
    }

    /// Runs the flush. File contents are synced before the directory entries that refer to them.
    ///
    /// # Errors
    /// A full disk while writing the leader epoch checkpoint or the producer snapshot is retriable.
    /// After any other error, especially a failed sync, nothing may be assumed durable, and the
    /// directory must go offline.
    pub fn run(&self) -> io::Result<()> {
        let loc = &self.auxiliary.loc;
        self.files.make_durable(loc)?;
        self.auxiliary.retire()?;
        let mut directory = loc.directory.lock();
        if !directory.is_owned {
            return Ok(());
        }
        if let Some(file) = self.auxiliary.write_epochs(&directory)? {
            file.sync().map_err(fatal_sync_error)?;
        }
        if self.sync_parent {
            sync_topic_id(loc)?;
        }
        let Published { snapshot, dir_changed } = self.auxiliary.publish(&mut directory)?;
        if let Some(file) = snapshot {
            file.sync().map_err(fatal_sync_error)?;
        }
        drop(directory);
        if self.needs_dir_sync || dir_changed {
            loc.disk.sync_dir(&loc.dir).map_err(fatal_sync_error)?;
        }
        match loc.dir.parent() {
            Some(parent) if self.sync_parent => loc.disk.sync_dir(parent).map_err(fatal_sync_error),
            _ => Ok(()),
        }
    }
}

/// Syncs `partition.metadata`, which is written without an fsync when a log is created. If a crash
/// lost this file's topic id, the log's records could be attributed to a later topic with the same
/// name.
fn sync_topic_id(loc: &LogLocation) -> io::Result<()> {
    match loc.disk.open(&loc.dir.join(PARTITION_METADATA), OpenMode::Read) {
        Ok(file) => file.sync().map_err(fatal_sync_error),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

impl SharedFlush {
    /// Flushes many logs below `root` with one or two file system syncs, instead of several fsyncs
    /// per log. Returns false if [`Disk::sync_tree`] is unsupported or would be slower; the caller
    /// must then flush each log individually.
    ///
    /// # Errors
    /// See [`FlushWork::run`]. After an error, none of the logs may be assumed durable.
    pub fn run(disk: &dyn Disk, root: &Path, flushes: &[Self]) -> io::Result<bool> {
        let syncs = flushes.len().saturating_mul(SYNCS_PER_LOG);
        for SharedFlush { auxiliary, .. } in flushes {
            auxiliary.retire()?;
            let directory = auxiliary.loc.directory.lock();
            if directory.is_owned {
                auxiliary.write_epochs(&directory)?;
            }
        }
        if !disk.sync_tree(root, syncs).map_err(fatal_sync_error)? {
            return Ok(false);
        }
        let mut dir_changed = false;
        for SharedFlush { auxiliary, .. } in flushes {
            let mut directory = auxiliary.loc.directory.lock();
            if directory.is_owned {
                dir_changed |= auxiliary.publish(&mut directory)?.dir_changed;
            }
        }
        if dir_changed { disk.sync_tree(root, syncs).map_err(fatal_sync_error) } else { Ok(true) }
    }
}

impl AuxiliaryFiles {
    const fn is_empty(&self) -> bool {
        self.retention_renames.is_none() && self.epochs.is_none() && self.snapshot.is_none()
    }

    /// Returns the leader epoch checkpoint that this flush must write, if any. Returns `None` if a
    /// truncation has written a newer checkpoint since the flush was prepared.
    fn newer_epochs(&self, directory: &Directory) -> Option<&(u32, String)> {
        let epochs = self.epochs.as_ref()?;
        let (change, _) = epochs;
        if directory.has_later_epochs(*change) { None } else { Some(epochs) }
    }

    /// Runs the renames that retention has left pending.
    fn retire(&self) -> io::Result<()> {
        self.retention_renames.as_ref().map_or(Ok(()), NamesWork::run_for_io)
    }

    /// Writes the leader epoch checkpoint to a temporary file, which the caller syncs before
    /// [`Self::publish`].
    fn write_epochs(&self, directory: &Directory) -> io::Result<Option<Arc<dyn DiskFile>>> {
        let Some((_, text)) = self.newer_epochs(directory) else { return Ok(None) };
        let path = temporary(&epoch_path(&self.loc));
        write_whole(self.loc.disk.as_ref(), &path, text.as_bytes()).map(Some)
    }

    /// Renames the temporary leader epoch checkpoint to its final name, and writes the producer
    /// snapshot.
    ///
    /// The temporary checkpoint must already be synced. The indexes must be synced too, because
    /// recovery does not rebuild the index entries below a producer snapshot's offset.
    fn publish(&self, directory: &mut Directory) -> io::Result<Published> {
        let disk = self.loc.disk.as_ref();
        let epochs = self.newer_epochs(directory);
        if let Some((change, _)) = epochs {
            let path = epoch_path(&self.loc);
            disk.rename(&temporary(&path), &path)?;
            directory.epochs = *change;
        }
        // Skip the producer snapshot if the log was truncated after this flush was prepared,
        // because the snapshot may describe removed records.
        let is_current = self.truncations.load(Ordering::Acquire) == self.truncations_seen;
        let snapshot = if is_current { self.snapshot.as_ref() } else { None };
        let Some((offset, bytes)) = snapshot else {
            return Ok(Published { snapshot: None, dir_changed: epochs.is_some() });
        };
        let path = self.loc.path(*offset, ext::SNAPSHOT);
        Ok(Published { snapshot: Some(write_whole(disk, &path, bytes)?), dir_changed: true })
    }
}

impl Log {
    /// Prepares a flush of all records up to the current log end offset, for the caller to run.
    ///
    /// # Errors
    /// A segment file cannot be opened or written.
    pub fn flush_work(&mut self) -> Result<FlushWork, StorageError> {
        let snapshot = self.snapshot_due(1);
        self.flush_work_with(snapshot)
    }

    /// Like [`Log::flush_work`], for a flush that no request waits for. It writes producer
    /// snapshots more often, which shortens crash recovery.
    ///
    /// # Errors
    /// See [`Log::flush_work`].
    pub fn background_flush_work(&mut self) -> Result<FlushWork, StorageError> {
        let snapshot = self.snapshot_due(BACKGROUND_SNAPSHOT_DIVISOR);
        self.flush_work_with(snapshot)
    }

    /// Prepares a sync of the records alone, which needs no disk space. Crash recovery derives the other files
    /// from them, so the recovery point stays. Pass the result to [`Log::records_synced`].
    ///
    /// # Errors
    /// A segment file cannot be opened.
    pub fn record_sync_work(&mut self) -> Result<FlushWork, StorageError> {
        let (indexes, snapshot) = (false, false);
        let files = self.unsynced_files(indexes)?;
        let (auxiliary, covers) = self.auxiliary_files(snapshot)?;
        let nothing = AuxiliaryFiles { retention_renames: None, epochs: None, ..auxiliary };
        Ok(self.flush_of(files, nothing, covers))
    }

    /// Records the success of a [`Log::record_sync_work`], unless the log was truncated meanwhile.
    pub fn records_synced(&mut self, done: Flushed) {
        if done.truncations == self.truncations.load(Ordering::Acquire) {
            self.unsynced.synced_records = done.end_offset;
        }
    }

    /// Flushes the log synchronously on the calling thread.
    ///
    /// # Errors
    /// An I/O error.
    pub fn sync(&mut self, now: Now) -> Result<(), StorageError> {
        let work = self.background_flush_work()?;
        work.run().context("sync", &self.loc.dir)?;
        self.flushed(work.covers, now);
        Ok(())
    }

    /// Like [`Log::background_flush_work`], but prepares a flush for [`SharedFlush::run`].
    ///
    /// # Errors
    /// See [`Log::flush_work`].
    pub fn shared_flush(&mut self) -> Result<SharedFlush, StorageError> {
        let snapshot = self.snapshot_due(BACKGROUND_SNAPSHOT_DIVISOR);
        self.write_indexes_before(snapshot)?;
        let (auxiliary, covers) = self.auxiliary_files(snapshot)?;
        Ok(SharedFlush { auxiliary, covers })
    }

    fn flush_work_with(&mut self, snapshot: bool) -> Result<FlushWork, StorageError> {
        self.write_indexes_before(snapshot)?;
        let files = self.unsynced_files(snapshot)?;
        let (auxiliary, covers) = self.auxiliary_files(snapshot)?;
        Ok(self.flush_of(files, auxiliary, covers))
    }

    /// Writes the buffered index entries if the flush includes a producer snapshot, because
    /// recovery does not rebuild the index entries below a snapshot's offset.
    fn write_indexes_before(&mut self, snapshot: bool) -> Result<(), StorageError> {
        let bytes = self.settings.topic.segment_index_bytes;
        if snapshot && let Some(active) = self.segments.last_mut() {
            active.time_index.write_buffered(&self.loc, bytes)?;
            active.index.write_buffered(&self.loc, bytes)?;
        }
        Ok(())
    }

    fn flush_of(
        &self,
        files: UnsyncedFiles,
        auxiliary: AuxiliaryFiles,
        covers: Flushed,
    ) -> FlushWork {
        let needs_dir_sync = self.unsynced.dir_entries.pending() || files.needs_directory_sync();
        let sync_parent = self.unsynced.new_dir;
        FlushWork { files, auxiliary, needs_dir_sync, sync_parent, covers }
    }

    /// Deletes the producer snapshot that an unsuccessful flush may have written.
    pub(crate) fn discard_pending_snapshot(&mut self) -> Result<(), StorageError> {
        if let Some(offset) = self.pending_snapshot.filter(|offset| !self.has_snapshot(*offset)) {
            // A running flush holds this lock while it writes the snapshot file, so wait for the
            // lock.
            drop(self.loc.directory.lock());
            self.remove_snapshot(offset)?;
        }
        self.pending_snapshot = None;
        Ok(())
    }

    fn auxiliary_files(
        &mut self,
        snapshot: bool,
    ) -> Result<(AuxiliaryFiles, Flushed), StorageError> {
        if snapshot && self.pending_snapshot != Some(self.next_offset) {
            self.discard_pending_snapshot()?;
            self.pending_snapshot = Some(self.next_offset);
        }
        let truncations = self.truncations.load(Ordering::Acquire);
        self.retention_renames.take_if(|renames| renames.is_done());
        let unsynced = &self.unsynced;
        let end_offset = self.next_offset;
        let auxiliary = AuxiliaryFiles {
            loc: self.loc.clone(),
            retention_renames: self.retention_renames.clone(),
            epochs: (unsynced.epochs.pending())
                .then(|| (unsynced.epochs.made, self.epochs.to_text())),
            snapshot: snapshot.then(|| (end_offset, self.producers.to_snapshot())),
            truncations: Arc::clone(&self.truncations),
            truncations_seen: truncations,
        };
        let covers = Flushed {
            end_offset,
            log_start: self.log_start,
            dir_entries: unsynced.dir_entries.made,
            epochs: unsynced.epochs.made,
            truncations,
            snapshot: snapshot.then_some(end_offset),
            active: self.active_segment_base(),
        };
        Ok((auxiliary, covers))
    }

    /// Records a successful flush, and advances the recovery point.
    pub fn flushed(&mut self, done: Flushed, now: Now) {
        self.unsynced.last_flush = now.monotonic;
        self.unsynced.dir_entries.synced = done.dir_entries;
        self.unsynced.epochs.synced_to(done.epochs);
        self.unsynced.new_dir = false;
        if done.truncations != self.truncations.load(Ordering::Acquire) {
            // The log was truncated during the flush, so the flushed offsets may now hold new,
            // unsynced records. The recovery point must not advance.
            return;
        }
        self.unsynced.flushed = self.unsynced.flushed.max(done.end_offset);
        self.tier.synced_start = self.tier.synced_start.max(done.log_start);
        if let Some(offset) = done.snapshot {
            self.pending_snapshot.take_if(|pending| *pending == offset);
            self.register_snapshot(offset);
            self.active.since_snapshot = SinceSnapshot::default();
        }
        // A segment that was rolled during the flush has unsynced index entries, so it is not
        // durable yet.
        for segment in self.segments.iter_mut().take_while(|segment| segment.base <= done.active) {
            segment.durable |= segment.base < done.active;
            segment.snapshot_durable = true;
        }
        self.drop_old_snapshots();
    }

    /// Whether a flush is due under `flush.messages` or `flush.ms`.
    #[must_use]
    pub fn needs_flush(&self, now: Now) -> bool {
        let unflushed = self.next_offset.0 - self.unsynced.flushed.0;
        if unflushed <= 0 {
            return false;
        }
        let waited = now.monotonic.since(self.unsynced.last_flush).as_millis();
        unflushed >= self.settings.topic.flush_messages
            || i64::try_from(waited).unwrap_or(i64::MAX) >= self.settings.topic.flush_ms
    }

    /// Closes the log for a graceful shutdown: trims the active segment's files, writes a producer
    /// snapshot, and flushes. The log must not be modified afterwards.
    ///
    /// # Errors
    /// An I/O error.
    pub fn close(&mut self, now: Now) -> Result<(), StorageError> {
        self.begin_change()?;
        let closed = self.try_close(now);
        self.offline_if_fatal(closed)
    }

    fn try_close(&mut self, now: Now) -> Result<(), StorageError> {
        let closing = self.trim_active_segment()?;
        let (auxiliary, covers) = self.auxiliary_files(closing.snapshot)?;
        let work = self.flush_of(self.unsynced_files(closing.indexes)?, auxiliary, covers);
        if !work.is_empty() {
            work.run().context("sync", &self.loc.dir)?;
            self.flushed(work.covers, now);
        }
        self.release_files();
        Ok(())
    }

    /// Like [`Log::close`], but leaves the final flush to the caller, who runs it with
    /// [`SharedFlush::run`]. Returns `None` if the log is already durable.
    ///
    /// # Errors
    /// An I/O error.
    pub fn shared_close(&mut self) -> Result<Option<SharedFlush>, StorageError> {
        self.begin_change()?;
        let trimmed = self.trim_active_segment();
        let closing = self.offline_if_fatal(trimmed)?;
        let (auxiliary, covers) = self.auxiliary_files(closing.snapshot)?;
        let unsynced = &self.unsynced;
        let durable = auxiliary.is_empty()
            && !closing.indexes
            && unsynced.flushed >= self.next_offset
            && !unsynced.dir_entries.pending()
            && !unsynced.new_dir
            && self.segments.iter().rev().skip(1).all(|segment| segment.durable)
            && self.segments.last().is_none_or(|active| active.snapshot_durable);
        Ok((!durable).then_some(SharedFlush { auxiliary, covers }))
    }

    fn trim_active_segment(&mut self) -> Result<Closing, StorageError> {
        let base = self.active_segment_base();
        if self.loc.check_name_of(base).is_err_and(|error| error.is_missing_file()) {
            self.restore_missing_files(base)?;
        }
        self.finish_renames()?;
        self.discard_pending_abort()?;
        if self.segments.last().is_some_and(|active| active.size > 0) {
            self.replace_unreadable_time_index()?;
        }
        let settings = self.settings.clone();
        let mut indexes = false;
        if let Some(active) = self.segments.last_mut() {
            if active.needs_seal(&self.loc)? {
                active.seal(&self.loc, &settings)?;
            } else if self.active.has_partial_write {
                active.trim_log(&self.loc)?;
            }
            // The indexes of an empty segment need no sync.
            indexes = active.size > 0 && active.has_changed_indexes();
        }
        let end = self.next_offset;
        let snapshot = end > self.active_segment_base() && self.snapshots.last() < Some(&end);
        Ok(Closing { indexes, snapshot })
    }

    /// Writes the current producer state as the snapshot at `offset`, which is the log end offset.
    pub(crate) fn write_snapshot(&mut self, offset: Offset) -> Result<(), StorageError> {
        if self.snapshots.last().is_some_and(|&last| last >= offset) {
            return Ok(());
        }
        let path = self.loc.path(offset, ext::SNAPSHOT);
        let written = write_whole(self.loc.disk.as_ref(), &path, &self.producers.to_snapshot());
        if written.is_err() && self.pending_snapshot != Some(offset) {
            // Retention deletes only registered snapshots. If this fails too, recovery deletes the file.
            let _ = self.remove_snapshot(offset);
        }
        written.context("write", &path)?;
        self.register_snapshot(offset);
        self.unsynced.dir_entries.change();
        self.active.since_snapshot = SinceSnapshot::default();
        Ok(())
    }

    /// Inserts `offset` into the sorted list of producer snapshots. It may not be the highest
    /// offset, because a segment roll can write a later snapshot while a flush is running.
    pub(crate) fn register_snapshot(&mut self, offset: Offset) {
        if let Err(at) = self.snapshots.binary_search(&offset) {
            self.snapshots.insert(at, offset);
        }
    }

    /// Records the recovery point that is now durable in `recovery-point-offset-checkpoint`, and
    /// deletes the producer snapshots that recovery no longer needs.
    pub fn checkpointed(&mut self, recovery_point: Offset) {
        self.unsynced.checkpointed = recovery_point.min(self.unsynced.flushed);
        self.drop_old_snapshots();
    }

    /// Whether a flush should write a producer snapshot. That takes `snapshot_bytes / divisor`
    /// appended bytes since the previous snapshot, and more if the producer state is large.
    ///
    /// No snapshot is due while the previous one lies above the checkpointed recovery point,
    /// because recovery cannot use snapshots above that point. Nor is one due during an interrupted
    /// truncation, which leaves the producer state incomplete.
    fn snapshot_due(&mut self, divisor: u32) -> bool {
        let last = self.snapshots.last().copied().unwrap_or(Offset::NONE);
        let bytes_min = (self.settings.snapshot_bytes / divisor).max(1);
        self.pending_truncation.is_none()
            && last < self.next_offset
            && last <= self.unsynced.checkpointed
            && self.active.since_snapshot.justifies_snapshot(bytes_min, &self.producers)
    }

    /// Deletes obsolete producer snapshots. Keeps those at segment base offsets, the latest one,
    /// and the one that crash recovery would load.
    fn drop_old_snapshots(&mut self) {
        let newest = self.snapshots.last().copied();
        let below = self.snapshots.partition_point(|&at| at <= self.unsynced.checkpointed);
        let for_recovery = below.checked_sub(1).and_then(|at| self.snapshots.get(at)).copied();
        let loc = &self.loc;
        let segments = &self.segments;
        self.snapshots.retain(|&offset| {
            let is_needed = Some(offset) == newest
                || Some(offset) == for_recovery
                || segments.binary_search_by_key(&offset, |segment| segment.base).is_ok();
            if is_needed {
                return true;
            }
            // A snapshot whose deletion fails stays in the list, so that the next call retries it.
            loc.remove(&loc.path(offset, ext::SNAPSHOT)).is_err()
        });
    }

    /// Durably writes `leader-epoch-checkpoint` if the leader epochs have changed.
    pub(crate) fn write_epochs(&mut self) -> Result<(), StorageError> {
        if self.unsynced.epochs.pending() {
            let path = self.loc.dir.join(EPOCH_FILE);
            // Increment the change counter. A running flush then sees that its copy of the leader
            // epochs is older, and does not overwrite the checkpoint file.
            self.unsynced.epochs.change();
            let mut directory = self.loc.directory.lock();
            replace(self.loc.disk.as_ref(), &path, self.epochs.to_text().as_bytes())
                .context("write", &path)?;
            self.loc.sync_dir()?;
            directory.epochs = self.unsynced.epochs.made;
            self.unsynced.epochs.synced = self.unsynced.epochs.made;
            self.tier.synced_start = self.log_start;
        }
        Ok(())
    }

    /// Forgets the leader epochs, and durably deletes their checkpoint. This works on a full disk.
    pub(crate) fn remove_epochs(&mut self) -> Result<(), StorageError> {
        self.epochs.clear();
        self.unsynced.epochs.change();
        let mut directory = self.loc.directory.lock();
        self.loc.remove(&epoch_path(&self.loc))?;
        // Prevent a running flush from recreating the checkpoint file with the old leader epochs.
        directory.epochs = self.unsynced.epochs.made;
        self.loc.sync_dir()
    }
}

/// Returns the path of `leader-epoch-checkpoint`.
pub(crate) fn epoch_path(loc: &LogLocation) -> PathBuf {
    loc.dir.join(EPOCH_FILE)
}

/// Replaces the file at `path` through a synced temporary file. The caller must sync the directory.
pub(crate) fn replace(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temporary = temporary(path);
    write_whole(disk, &temporary, bytes)
        .and_then(|file| file.sync().map_err(fatal_sync_error))
        .and_then(|()| disk.rename(&temporary, path))
        // If this fails too, recovery deletes the file.
        .inspect_err(|_| drop(disk.remove_file(&temporary)))
}

pub(crate) fn temporary(path: &Path) -> PathBuf {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".tmp");
    PathBuf::from(temporary)
}

/// Makes a disk-full error from a sync fatal. A failed sync may have dropped dirty pages, so unlike
/// a failed write it cannot be retried.
pub(crate) fn fatal_sync_error(error: io::Error) -> io::Error {
    if is_full(&error) { io::Error::other(error) } else { error }
}

fn write_whole(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> io::Result<Arc<dyn DiskFile>> {
    let file = disk.open(path, OpenMode::Create)?;
    file.write_at(&[IoSlice::new(bytes)], 0)?;
    file.set_len(bytes.len() as u64)?;
    Ok(file)
}
