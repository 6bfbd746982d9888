//! Collects and syncs the segment files of a flush, and limits how many of them are open at once.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use crate::disk::{DiskFile, OpenMode};
use crate::error::StorageError;
use crate::flush::fatal_sync_error;
use crate::location::{LogLocation, ext};
use crate::log::Log;
use crate::segment::Segment;

/// A flush holds the files of at most this many segments open. Without a limit, a log with very
/// many unflushed segments could need more descriptors than the process has, and could never be
/// flushed again.
const OPEN_SEGMENTS_MAX: usize = 16;

/// The files of a log's segments that are not durable yet.
#[derive(Default)]
pub(crate) struct UnsyncedFiles {
    /// The open files of the newest unsynced segments.
    open: Vec<Arc<dyn DiskFile>>,
    /// The files of the unsynced segments beyond the newest [`OPEN_SEGMENTS_MAX`]. The flush does
    /// not hold them open. Some of the paths may not exist.
    older: Vec<PathBuf>,
    /// Whether [`crate::OpenFiles`] closed one of the files before it was synced. If so, the flush
    /// syncs the whole file system, because an fsync of the reopened file could miss a writeback
    /// error.
    was_evicted: bool,
}

impl UnsyncedFiles {
    pub(crate) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// Whether the flush must also sync the partition directory. If a segment file that the flush
    /// does not hold open is deleted, the flush cannot sync that file. The deletion must then be
    /// durable, or a crash could restore the file with unsynced content.
    pub(crate) const fn needs_directory_sync(&self) -> bool {
        !self.older.is_empty()
    }

    pub(crate) fn make_durable(&self, loc: &LogLocation) -> io::Result<()> {
        for file in &self.open {
            file.sync().map_err(fatal_sync_error)?;
        }
        if !self.was_evicted && self.older.is_empty() {
            return Ok(());
        }
        let is_synced = loc.disk.sync_tree(&loc.dir, usize::MAX).map_err(fatal_sync_error)?;
        if is_synced { Ok(()) } else { self.sync_older(loc) }
    }

    /// Syncs the segment files that the flush did not hold open because of [`OPEN_SEGMENTS_MAX`].
    /// Opens only one file at a time.
    fn sync_older(&self, loc: &LogLocation) -> io::Result<()> {
        for path in &self.older {
            match loc.disk.open(path, OpenMode::ReadWrite) {
                Ok(file) => file.sync().map_err(fatal_sync_error)?,
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

impl Log {
    /// Collects the files that a flush must sync. With `indexes`, this includes the active
    /// segment's offset and time indexes.
    pub(crate) fn unsynced_files(&self, indexes: bool) -> Result<UnsyncedFiles, StorageError> {
        let mut files = UnsyncedFiles::default();
        let Some((active, sealed)) = self.segments.split_last() else { return Ok(files) };
        let records = self.unsynced.flushed < self.next_offset;
        self.open_unsynced(active, Parts { records, indexes }, &mut files)?;
        let sealed = sealed.iter().rev().filter(|segment| !segment.durable);
        for segment in sealed.clone().take(OPEN_SEGMENTS_MAX - 1) {
            self.open_unsynced(segment, Parts { records: true, indexes: true }, &mut files)?;
        }
        for segment in sealed.clone().skip(OPEN_SEGMENTS_MAX - 1) {
            let extensions = ext::SEGMENT.into_iter().chain([ext::SNAPSHOT]);
            files.older.extend(extensions.map(|ext| self.loc.path(segment.base, ext)));
        }
        // `take_evicted` clears the flags that it reads, so call it only after all files are open.
        // If an open fails, the next flush still sees which files the open-file cache closed.
        for segment in sealed.chain([active]) {
            files.was_evicted |= segment.take_evicted();
        }
        Ok(files)
    }

    fn open_unsynced(
        &self,
        segment: &Segment,
        parts: Parts,
        files: &mut UnsyncedFiles,
    ) -> Result<(), StorageError> {
        let loc = &self.loc;
        let open = |ext| loc.open(&loc.path(segment.base, ext), OpenMode::ReadWrite);
        if parts.records {
            loc.check_name_of(segment.base)?;
            files.open.push(segment.file(loc)?);
            if segment.txn_len > 0 {
                files.open.push(open(ext::TXN_INDEX)?);
            }
        }
        if parts.indexes {
            files.open.push(segment.index.handle(loc)?);
            files.open.push(segment.time_index.handle(loc)?);
        }
        if !segment.snapshot_durable && self.snapshots.binary_search(&segment.base).is_ok() {
            files.open.push(open(ext::SNAPSHOT)?);
        }
        Ok(())
    }
}

/// The parts of a segment to sync.
#[derive(Clone, Copy)]
struct Parts {
    /// Whether to sync the `.log` file and the transaction index.
    records: bool,
    /// Whether to sync the offset index and the time index.
    indexes: bool,
}
