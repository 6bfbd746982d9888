//! Rebuilds the offset index and the time index of a segment from its batches, if they are missing, malformed or unreadable.

use std::path::Path;

use super::reindex::{Durable, Reindexer, ScanSummary};
use super::txn_indexes::Replay;
use super::{Files, RecoveryReport};
use crate::error::StorageError;
use crate::location::ext;
use crate::log::Log;
use crate::resync::ANY_OFFSET;

pub(super) fn is_index(path: &Path) -> bool {
    path.extension().is_some_and(|suffix| suffix == ext::INDEX || suffix == ext::TIME_INDEX)
}

impl Log {
    /// Rebuilds the indexes of each segment for which either file is missing or has an invalid size.
    pub(super) fn check_index_files(
        &mut self,
        files: &Files,
        report: &mut RecoveryReport,
    ) -> Result<(), StorageError> {
        for (at, (&base, found)) in files.segments.iter().enumerate() {
            if found.has_valid_indexes() {
                continue;
            }
            if let Err(error) = self.rebuild_indexes(at) {
                // The next attempt would trust the incomplete files.
                self.loc.remove(&self.loc.path(base, ext::TIME_INDEX))?;
                return Err(error);
            }
            report.rebuilt_indexes.push(base);
        }
        Ok(())
    }

    /// Rebuilds the active segment's indexes if its time index is unreadable, because an append or a roll needs that.
    pub(crate) fn replace_unreadable_time_index(&mut self) -> Result<(), StorageError> {
        let Some(active) = self.segments.last() else { return Ok(()) };
        if !matches!(active.time_index.last(&self.loc), Err(StorageError::Unreadable(_))) {
            return Ok(());
        }
        let largest = active.largest(&self.loc)?;
        let rebuilt = self.rebuild_indexes(self.segments.len() - 1);
        // A rebuild that ends early has not seen the newest batches, and retention would delete them too soon.
        if let Some(active) = self.segments.last_mut() {
            active.set_largest(Some(largest));
        }
        rebuilt
    }

    /// Rebuilds all indexes of segment `at`, whose batches must be intact. This reads their headers under the partition lock.
    pub(crate) fn rebuild_indexes_of(&mut self, at: usize) -> Result<(), StorageError> {
        self.finish_renames()?;
        self.discard_pending_abort()?;
        self.unsynced.dir_entries.change();
        self.rebuild_indexes(at)?;
        let has_file = self.segments.get(at).is_some_and(|segment| segment.txn_len > 0);
        self.rebuild_txn_index(at, &mut Replay::default(), has_file)
    }

    pub(crate) fn rebuild_indexes(&mut self, at: usize) -> Result<(), StorageError> {
        let is_active = at + 1 == self.segments.len();
        let end = self.segments.get(at + 1).map_or(ANY_OFFSET.end, |next| next.base);
        let Some(segment) = self.segments.get_mut(at) else { return Ok(()) };
        let topic = &self.settings.topic;
        segment.index.reset(&self.loc, topic.segment_index_bytes)?;
        segment.time_index.reset(&self.loc, topic.segment_index_bytes)?;
        segment.set_largest(None);
        segment.durable = false;
        let size = segment.size;
        let reindexer = Reindexer {
            loc: &self.loc,
            interval: topic.index_interval_bytes,
            verify_crc: false,
            batch_end: None,
            dense_from: None,
            durable: Some(Durable { end, is_whole: true, epochs: &[] }),
        };
        let indexed = reindexer.index(segment, 0, size, &mut ScanSummary::new(segment.base));
        // A corrupt batch is no reason to shorten the segment here.
        segment.size = size;
        indexed?;
        if is_active { Ok(()) } else { segment.seal(&self.loc, &self.settings) }
    }
}
