//! Keeps the segments of a damaged log while its replica copies the leader's log anew. Kafka has no counterpart.
//!
//! The segments get the suffix `.replaced`, which Kafka ignores. A marker file makes the renames atomic: the rest of a
//! compacted log could have values whose tombstones no other replica still has.

use std::path::PathBuf;

use ottla_protocol::ids::{Offset, Timestamp};

use crate::disk::{DirEntry, OpenMode};
use crate::error::{Context, StorageError};
use crate::location::{LogLocation, ext, file_name, parse_name};
use crate::log::Log;
use crate::truncate::Truncation;

const MARKER: &str = "ottla-setting-aside";
const REPLACED: &str = "log.replaced";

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
        self.loc.open(&self.loc.dir.join(MARKER), OpenMode::Create)?;
        self.loc.sync_dir()?;
        self.trusted.has_replaced_segments = true;
        self.begin_truncation(Offset::ZERO)?;
        rename_segments(&self.loc)?;
        self.try_truncate_fully(Offset::ZERO, Timestamp::NONE)?;
        remove_marker(&self.loc)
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
        for (_, path) in files_of(&self.loc, REPLACED)? {
            self.loc.remove(&path)?;
        }
        self.trusted.has_replaced_segments = false;
        Ok(())
    }
}

pub(crate) fn is_replaced(entry: &DirEntry) -> bool {
    parse_name(&entry.name).is_some_and(|(_, ext)| ext == REPLACED)
}

pub(crate) fn is_marker(entry: &DirEntry) -> bool {
    entry.name == MARKER
}

/// Completes the renames that a crash has interrupted.
pub(crate) fn complete(loc: &LogLocation) -> Result<(), StorageError> {
    rename_segments(loc)?;
    for (_, path) in files_of(loc, ext::SNAPSHOT)? {
        loc.remove(&path)?;
    }
    loc.remove(&crate::flush::epoch_path(loc))?;
    remove_marker(loc)
}

fn rename_segments(loc: &LogLocation) -> Result<(), StorageError> {
    for (base, path) in files_of(loc, ext::LOG)? {
        let replaced = loc.dir.join(file_name(base, REPLACED));
        // After an interruption, this may be the empty segment that follows the renames.
        if !loc.disk.exists(&replaced).context("stat", &replaced)? {
            loc.rename(&path, &replaced)?;
        }
    }
    Ok(())
}

fn remove_marker(loc: &LogLocation) -> Result<(), StorageError> {
    loc.sync_dir()?;
    loc.remove(&loc.dir.join(MARKER))?;
    loc.sync_dir()
}

fn files_of(loc: &LogLocation, wanted: &str) -> Result<Vec<(Offset, PathBuf)>, StorageError> {
    let entries = loc.disk.list(&loc.dir).context("list", &loc.dir)?;
    let selected = entries.iter().filter_map(|entry| {
        let (base, ext) = parse_name(&entry.name)?;
        (ext == wanted).then(|| (base, loc.dir.join(&entry.name)))
    });
    Ok(selected.collect())
}
