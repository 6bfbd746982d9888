//! Reduces the metadata log to the intact part that a [`Survey`] found, and logs each finding. Everything else gets
//! the suffix `.corrupt`, which Kafka and earlier releases ignore.
//!
//! After a crash at any step, the next survey finds the same intact part.

use std::io::IoSlice;
use std::ops::Range;
use std::path::{Path, PathBuf};

use ottla_storage::dirs::sync_names;
use ottla_storage::{Disk, OpenMode};

use super::segments::{self, Flaw, READ_BYTES, SegmentFile};
use super::survey::Survey;
use super::{QuorumError, snapshot};

impl Survey<'_> {
    /// Sets aside what is not intact, except a torn write, which [`ottla_storage::Log::open`] truncates. Returns the
    /// number of findings that prove damage.
    pub(super) fn set_aside(&self, disk: &dyn Disk) -> Result<u64, QuorumError> {
        let has_lost_records = self.lost_position().is_some();
        let mut findings = u64::from(has_lost_records);
        for corrupt in &self.corrupt_snapshots {
            let kept = rename(disk, &self.dir.join(snapshot::file_name(corrupt.id)))?;
            tracing::warn!("{}; moved it to {}", corrupt.error, kept.display());
            findings += 1;
        }
        let mut segments = self.segments.files.as_slice();
        if let Some(defect) = &self.defect
            && (has_lost_records || !matches!(defect.flaw, Flaw::Invalid(_)))
        {
            tracing::warn!(
                "truncating the metadata log, and keeping the rest as *.corrupt: {defect}"
            );
            segments = self.truncate(disk)?;
        }
        if let Some(defect) = &self.covered_defect {
            let is_damage = self.was_synced(defect);
            let has_later_records = self.end.offset > self.start.offset;
            if is_damage || has_later_records || !matches!(defect.flaw, Flaw::Invalid(_)) {
                let cause = if is_damage { "Check the disk" } else { "A crash can cause this" };
                tracing::warn!(
                    "{defect}. {cause}. The snapshot replaces those records, so the metadata log now starts at \
                     offset {}; keeping the older segments as *.corrupt",
                    self.start.offset
                );
                self.restart(disk, segments)?;
            }
            findings += u64::from(is_damage);
        }
        Ok(findings)
    }

    /// Removes the bytes after the intact batches. Returns the remaining segments.
    fn truncate(&self, disk: &dyn Disk) -> Result<&[SegmentFile], QuorumError> {
        let end = self.end.place;
        let count = end.segment + usize::from(end.position > 0);
        let (kept, later) = self.segments.files.split_at_checked(count).unwrap_or_default();
        later.iter().rev().try_for_each(|segment| remove(disk, segment))?;
        if let Some(last) = kept.get(end.segment).filter(|last| last.len > end.position) {
            let name = last.path.with_added_extension(end.position.to_string());
            copy(disk, &last.path, end.position..last.len, &unused_name(disk, &name)?)?;
            sync_names(disk, self.dir)?;
            let failed = |error| QuorumError::io("truncate", &last.path, error);
            let file = disk.open(&last.path, OpenMode::ReadWrite).map_err(failed)?;
            file.set_len(end.position).and_then(|()| file.sync()).map_err(failed)?;
        }
        Ok(kept)
    }

    /// Makes the log begin after the snapshot.
    fn restart(&self, disk: &dyn Disk, segments: &[SegmentFile]) -> Result<(), QuorumError> {
        let start = self.start;
        if let Some(home) = segments.get(start.place.segment).filter(|it| it.base < start.offset) {
            let path = self.dir.join(format!("{:020}.log", start.offset.0));
            let failed = |error| QuorumError::io("write", &path, error);
            let temporary = path.with_added_extension("tmp");
            copy(disk, &home.path, start.place.position..home.len, &temporary)?;
            disk.rename(&temporary, &path).map_err(failed)?;
            sync_names(disk, self.dir)?;
        }
        let mut older = segments.iter().filter(|segment| segment.base < start.offset);
        older.try_for_each(|segment| remove(disk, segment))
    }
}

/// Durably gives a file the suffix `.corrupt`, and returns its new path.
pub(super) fn rename(disk: &dyn Disk, path: &Path) -> Result<PathBuf, QuorumError> {
    let kept = unused_name(disk, path)?;
    disk.rename(path, &kept).map_err(|error| QuorumError::io("move", path, error))?;
    sync_names(disk, path.parent().unwrap_or(path))?;
    Ok(kept)
}

/// Durably takes a segment out of the log. Only an empty one is deleted.
fn remove(disk: &dyn Disk, segment: &SegmentFile) -> Result<(), QuorumError> {
    if segment.len > 0 {
        rename(disk, &segment.path)?;
    } else {
        ottla_storage::dirs::files::remove(disk, &segment.path)?;
    }
    Ok(())
}

/// Returns `path` with the suffix `.corrupt`, in a form that no file has yet.
fn unused_name(disk: &dyn Disk, path: &Path) -> Result<PathBuf, QuorumError> {
    let mut stem = path.to_owned();
    loop {
        let name = stem.with_added_extension("corrupt");
        if !disk.exists(&name).map_err(|error| QuorumError::io("look for", &name, error))? {
            return Ok(name);
        }
        stem.as_mut_os_string().push("~");
    }
}

/// Copies a range of the file `from`, as far as it still exists, and syncs the copy.
fn copy(disk: &dyn Disk, from: &Path, range: Range<u64>, to: &Path) -> Result<(), QuorumError> {
    let unreadable = |error| QuorumError::io("read", from, error);
    let source = disk.open(from, OpenMode::Read).map_err(unreadable)?;
    let failed = |error| QuorumError::io("write", to, error);
    let target = disk.open(to, OpenMode::Create).map_err(failed)?;
    target.set_len(0).map_err(failed)?;
    for position in range.clone().step_by(READ_BYTES as usize) {
        let len = READ_BYTES.min(range.end - position);
        let bytes = segments::read(&*source, position, len).map_err(unreadable)?;
        if !bytes.is_empty() {
            target.write_at(&[IoSlice::new(&bytes)], position - range.start).map_err(failed)?;
        }
    }
    target.sync().map_err(failed)
}
