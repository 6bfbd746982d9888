//! Keeps the segments of a damaged log while its replica copies the leader's log anew. Kafka has no counterpart.
//!
//! The segments get the suffix `.replaced`, which Kafka ignores. A marker file makes the renames atomic: the rest of a
//! compacted log could have values whose tombstones no other replica still has.
//!
//! The new copy can be damaged too before the replica is in sync. The first log then stays, and the copy gets the suffix
//! `.2.replaced`. It takes the place of any earlier such copy, which bounds the disk space.

use std::path::PathBuf;

use ottla_protocol::ids::{Offset, Timestamp};

use crate::disk::{DirEntry, OpenMode};
use crate::error::{Context, StorageError};
use crate::location::{LogLocation, ext, file_name, parse_name};
use crate::log::Log;
use crate::truncate::Truncation;

/// The file names of one log that is set aside.
#[derive(Clone, Copy)]
struct Slot {
    marker: &'static str,
    extension: &'static str,
}

const FIRST: Slot = Slot { marker: "ottla-setting-aside", extension: "log.replaced" };
const LATEST: Slot = Slot { marker: "ottla-setting-aside-2", extension: "log.2.replaced" };
const SLOTS: [Slot; 2] = [FIRST, LATEST];

impl Log {
    /// Renames all segments, and restarts the log at offset 0.
    ///
    /// # Errors
    /// See [`Log::truncate_to`].
    pub fn set_aside(&mut self) -> Result<(), StorageError> {
        self.begin_change()?;
        self.run_truncation(Truncation::Aside)
    }

    pub(crate) fn try_set_aside(&mut self) -> Result<(), StorageError> {
        self.finish_renames()?;
        let slot = match marked_slot(&self.loc)? {
            Some(interrupted) => interrupted,
            None => free_slot(&self.loc)?,
        };
        self.loc.open(&self.loc.dir.join(slot.marker), OpenMode::Create)?;
        self.loc.sync_dir()?;
        self.trusted.has_replaced_segments = true;
        self.begin_truncation(Offset::ZERO)?;
        rename_segments(&self.loc, slot)?;
        self.try_truncate_fully(Offset::ZERO, Timestamp::NONE)?;
        remove_marker(&self.loc, slot)
    }

    /// Whether the directory has segments that [`Log::set_aside`] has renamed.
    #[must_use]
    pub fn has_replaced_segments(&self) -> bool {
        self.trusted.has_replaced_segments
    }

    /// Deletes the segments that [`Log::set_aside`] has renamed.
    ///
    /// # Errors
    /// An I/O error.
    pub fn delete_replaced_segments(&mut self) -> Result<(), StorageError> {
        for slot in SLOTS {
            remove_files(&self.loc, slot.extension)?;
        }
        self.trusted.has_replaced_segments = false;
        Ok(())
    }
}

pub(crate) fn is_replaced(entry: &DirEntry) -> bool {
    parse_name(&entry.name).is_some_and(|(_, ext)| SLOTS.iter().any(|slot| slot.extension == ext))
}

pub(crate) fn is_marker(entry: &DirEntry) -> bool {
    SLOTS.iter().any(|slot| slot.marker == entry.name)
}

/// Completes the renames that a crash has interrupted.
pub(crate) fn complete(loc: &LogLocation) -> Result<(), StorageError> {
    let Some(slot) = marked_slot(loc)? else { return Ok(()) };
    rename_segments(loc, slot)?;
    remove_files(loc, ext::SNAPSHOT)?;
    loc.remove(&crate::flush::epoch_path(loc))?;
    remove_marker(loc, slot)
}

/// Returns the slot whose renames have begun.
fn marked_slot(loc: &LogLocation) -> Result<Option<Slot>, StorageError> {
    let entries = loc.disk.list(&loc.dir).context("list", &loc.dir)?;
    Ok(SLOTS.into_iter().find(|slot| entries.iter().any(|entry| entry.name == slot.marker)))
}

fn free_slot(loc: &LogLocation) -> Result<Slot, StorageError> {
    if files_of(loc, FIRST.extension)?.is_empty() {
        return Ok(FIRST);
    }
    remove_files(loc, LATEST.extension)?;
    // With the marker, a file that a crash restores would count as renamed.
    loc.sync_dir()?;
    Ok(LATEST)
}

fn rename_segments(loc: &LogLocation, slot: Slot) -> Result<(), StorageError> {
    for (base, path) in files_of(loc, ext::LOG)? {
        let replaced = loc.dir.join(file_name(base, slot.extension));
        // After an interruption, this may be the empty segment that follows the renames.
        if !loc.disk.exists(&replaced).context("stat", &replaced)? {
            loc.rename(&path, &replaced)?;
        }
    }
    Ok(())
}

fn remove_marker(loc: &LogLocation, slot: Slot) -> Result<(), StorageError> {
    loc.sync_dir()?;
    loc.remove(&loc.dir.join(slot.marker))?;
    loc.sync_dir()
}

fn remove_files(loc: &LogLocation, extension: &str) -> Result<(), StorageError> {
    files_of(loc, extension)?.iter().try_for_each(|(_, path)| loc.remove(path))
}

fn files_of(loc: &LogLocation, wanted: &str) -> Result<Vec<(Offset, PathBuf)>, StorageError> {
    let entries = loc.disk.list(&loc.dir).context("list", &loc.dir)?;
    let selected = entries.iter().filter_map(|entry| {
        let (base, ext) = parse_name(&entry.name)?;
        (ext == wanted).then(|| (base, loc.dir.join(&entry.name)))
    });
    Ok(selected.collect())
}
