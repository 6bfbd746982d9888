//! Restores the files that disappear from an open log, as after an operator's slip. Kafka keeps all its files open, and
//! notices nothing until its next start.
//!
//! Opening such a file fails with [`DamageKind::MissingFile`], and the repair of that damage begins here.

use std::path::Path;

use ottla_protocol::ids::Offset;

use crate::disk::{OpenMode, append_range};
use crate::error::{Context, StorageError};
use crate::flush::{fatal_sync_error, temporary};
use crate::location::{LogLocation, ext, parse_name};
use crate::log::Log;
use crate::verify::{Damage, DamageKind};

impl LogLocation {
    /// Describes a file that was not found. Returns `None` if no repair restores it, or if the directory is gone too.
    pub(crate) fn missing_file(&self, path: &Path) -> Option<StorageError> {
        let (offset, kind) = parse_name(path.file_name()?.to_str()?)?;
        let is_restorable = self.policy.is_some()
            && (ext::SEGMENT.contains(&kind) || kind == ext::SNAPSHOT)
            && self.disk.exists(&self.dir).unwrap_or(false);
        let (path, what) = (path.to_owned(), "the file is missing".to_owned());
        let damage = Damage { path, position: 0, offset, kind: DamageKind::MissingFile, what };
        is_restorable.then(|| StorageError::Damaged(Box::new(damage)))
    }

    /// Fails if the segment at `base` has lost its name. Its open file would accept records that no restart finds.
    pub(crate) fn check_name_of(&self, base: Offset) -> Result<(), StorageError> {
        if self.policy.is_none() || !self.lacks(base, ext::LOG)? {
            return Ok(());
        }
        // Compaction may be renaming the file.
        self.open_unwatched(&self.path(base, ext::LOG), OpenMode::Read).map(drop)
    }

    fn lacks(&self, offset: Offset, ext: &str) -> Result<bool, StorageError> {
        let path = self.path(offset, ext);
        Ok(!self.disk.exists(&path).context("stat", &path)?)
    }
}

impl Log {
    /// Restores the missing files of the segment that has `offset`, and returns whether there were any. The caller then
    /// examines the segment, and flushes the log.
    ///
    /// # Errors
    /// An I/O error.
    pub fn restore_missing_files(&mut self, offset: Offset) -> Result<bool, StorageError> {
        self.finish_renames()?;
        let at = self.segment_at(offset);
        let Some(segment) = self.segments.get(at) else { return Ok(false) };
        let lacks_segment = self.loc.lacks(segment.base, ext::LOG)?;
        let lacks_txn_index =
            segment.txn_len > 0 && self.loc.lacks(segment.base, ext::TXN_INDEX)?;
        let lacks_index = self.loc.lacks(segment.base, ext::INDEX)?
            || self.loc.lacks(segment.base, ext::TIME_INDEX)?;
        let lacks_snapshot = self.has_snapshot(offset) && self.loc.lacks(offset, ext::SNAPSHOT)?;
        if lacks_snapshot {
            self.snapshots.retain(|snapshot| *snapshot != offset);
        }
        if lacks_segment {
            self.restore_segment_file(at)?;
        }
        if lacks_index {
            self.unsynced.dir_entries.change();
            self.rebuild_indexes(at)?;
        }
        if lacks_txn_index {
            self.restore_txn_index(at)?;
        }
        Ok(lacks_segment || lacks_index || lacks_txn_index || lacks_snapshot)
    }

    /// Copies a deleted `.log` file that is still open, because it may be the last copy. Otherwise this creates an empty
    /// file, which a repair fills.
    fn restore_segment_file(&mut self, at: usize) -> Result<(), StorageError> {
        let (loc, Some(segment)) = (&self.loc, self.segments.get_mut(at)) else { return Ok(()) };
        let path = loc.path(segment.base, ext::LOG);
        let source = match segment.file(loc) {
            Err(StorageError::Damaged(_)) => None,
            opened => Some(opened?),
        };
        let copy = temporary(&path);
        let target = loc.open(&copy, OpenMode::Create)?;
        let written = target.set_len(0).and_then(|()| {
            if let Some(source) = source {
                append_range(&*source, 0..source.len()?.min(segment.size.into()), &*target)?;
            }
            target.sync().map_err(fatal_sync_error)
        });
        written.context("write", &copy).inspect_err(|_| drop(loc.remove(&copy)))?;
        loc.rename(&copy, &path)?;
        segment.release_log();
        self.trusted.on_rewrite();
        self.loc.sync_dir()
    }
}
