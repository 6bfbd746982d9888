//! Records a log's start offset on a full disk, in the name of an empty file.
//!
//! Retention deletes segments there although it can write no checkpoint. After a crash, the outdated leader epochs
//! would make their records look remote, and consumers and followers would wait for them forever. Without tiered storage,
//! they would pass for the evidence of a lost first segment.

use std::path::PathBuf;

use ottla_protocol::ids::Offset;

use crate::error::{Context, StorageError};
use crate::flush::replace;
use crate::log::Log;

const PREFIX: &str = "ottla-deleted-below-";

/// Returns the offset if `name` is that of a marker.
pub(crate) fn parse_start_marker(name: &str) -> Option<Offset> {
    name.strip_prefix(PREFIX)?.parse().ok().map(Offset)
}

impl Log {
    /// Creates a marker, which the next sync of the directory makes durable. A disk without room for one is no error.
    pub(super) fn mark_start(&mut self, start: Offset) -> Result<(), StorageError> {
        let path = self.marker_path(start);
        match replace(self.loc.disk.as_ref(), &path, &[]).context("create", &path) {
            Ok(()) => self.tier.start_markers.push(start),
            Err(error) if error.is_fatal() => return Err(error),
            Err(_) => {}
        }
        self.unsynced.dir_entries.change();
        Ok(())
    }

    /// Removes the markers once the leader epochs are durable.
    pub(crate) fn remove_start_markers(&mut self) -> Result<(), StorageError> {
        while !self.unsynced.epochs.pending()
            && let Some(start) = self.tier.start_markers.pop()
        {
            self.loc.remove(&self.marker_path(start))?;
        }
        Ok(())
    }

    pub(crate) fn marker_path(&self, start: Offset) -> PathBuf {
        self.loc.dir.join(format!("{PREFIX}{start}"))
    }
}
