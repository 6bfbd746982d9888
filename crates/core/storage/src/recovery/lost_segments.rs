//! Keeps the evidence that a segment's `.log` file was lost, so that reads stop there until a repair.
//!
//! Without its first segment, a log would start later, and its followers would delete the same records. The leader epoch
//! checkpoint shows the earlier start, because it is trimmed with the log. After a crash it may be outdated, so an index
//! file of the lost segment must agree. If both mislead, the peers have no records there either, and the log starts later
//! after all.

use ottla_protocol::ids::Offset;

use super::{FileSizes, Files};
use crate::config::OpenLog;
use crate::disk::OpenMode;
use crate::error::StorageError;
use crate::location::ext;
use crate::log::Log;
use crate::segment::{Segment, can_reach};

impl Log {
    /// Replaces a lost first segment with an empty one, and deletes the orphaned index files that prove nothing.
    pub(super) fn examine_orphans(
        &mut self,
        files: &mut Files,
        options: OpenLog,
    ) -> Result<(), StorageError> {
        // Retention and compaction also leave orphans if a crash interrupts them, but then with other leftovers.
        let is_examined = self.loc.policy.is_some() && self.is_dense() && !files.had_leftovers;
        if is_examined && let Some(base) = self.lost_first_segment(files, options) {
            self.insert_first_segment(base, files, options)?;
        }
        for (base, sizes) in std::mem::take(&mut files.orphans) {
            let at = self.segment_at(base);
            let is_sealed = at + 1 < self.segments.len();
            let previous =
                self.segments.get_mut(at).filter(|it| is_examined && is_sealed && it.base < base);
            let is_kept = previous.is_some() && sizes.index.is_some();
            if let Some(previous) = previous {
                previous.precedes_orphan |= is_kept;
            }
            let found = [
                (ext::INDEX, sizes.index),
                (ext::TIME_INDEX, sizes.time_index),
                (ext::TXN_INDEX, sizes.txn_index),
            ];
            for (ext, _) in found
                .into_iter()
                .filter(|(ext, len)| len.is_some() && !(is_kept && *ext == ext::INDEX))
            {
                self.loc.remove(&self.loc.path(base, ext))?;
            }
        }
        Ok(())
    }

    fn lost_first_segment(&self, files: &Files, options: OpenLog) -> Option<Offset> {
        let first = self.segments.first()?.base;
        let start = self.epochs.entries().first()?.start_offset.max(options.log_start_offset);
        // Crash recovery would truncate the log at a gap above the recovery point.
        if !self.settings.keeps_start_locally || start >= first || options.recovery_point <= first {
            return None;
        }
        let orphan = files.orphans.range(..=start).next_back().map(|(base, _)| *base);
        orphan.or(options.clean.then_some(start)).filter(|base| can_reach(*base, first))
    }

    fn insert_first_segment(
        &mut self,
        base: Offset,
        files: &mut Files,
        options: OpenLog,
    ) -> Result<(), StorageError> {
        let file = self.loc.open(&self.loc.path(base, ext::LOG), OpenMode::Create)?;
        // Retention deletes an empty segment by this time.
        if let Some(next) = self.segments.first()
            && let Ok(Some(written)) = next.file(&self.loc)?.modified()
        {
            let _ = file.set_modified(written);
        }
        self.unsynced.dir_entries.change();
        let sizes: FileSizes = files.orphans.remove(&base).unwrap_or_default();
        let mut segment = Segment::existing(base, 0, options.now.wall);
        segment.txn_len = u32::try_from(sizes.txn_index.unwrap_or(0)).unwrap_or(0);
        self.segments.insert(0, segment);
        files.segments.insert(base, sizes);
        Ok(())
    }
}
