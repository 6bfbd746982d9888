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
        let is_mirror = self.settings.topic.ottla_mirror_state.is_some();
        let is_examined = self.loc.policy.is_some() && !is_mirror;
        if is_examined && let Some(base) = self.lost_first_segment(files, options) {
            self.insert_first_segment(base, files, options)?;
        }
        for (base, sizes) in std::mem::take(&mut files.orphans) {
            let is_evidence =
                is_examined && sizes.index.is_some() && !files.half_deleted.contains(&base);
            let is_kept = is_evidence && self.mark_gap_at(base);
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

    /// Marks the closed segment whose batches end before the orphan at `base`. Returns whether there is one.
    fn mark_gap_at(&mut self, base: Offset) -> bool {
        let at = self.segment_at(base);
        let Some([previous, _]) = self.segments.get_mut(at..at + 2) else { return false };
        let is_gap = previous.base < base && !matches!(previous.find(&self.loc, base), Ok(Some(_)));
        previous.precedes_orphan |= is_gap;
        is_gap
    }

    fn lost_first_segment(&self, files: &Files, options: OpenLog) -> Option<Offset> {
        let first = self.segments.first()?.base;
        let start = self.epochs.entries().first()?.start_offset.max(options.log_start_offset);
        // Crash recovery would truncate the log at a gap above the recovery point.
        if !self.settings.keeps_start_locally || start >= first || options.recovery_point < first {
            return None;
        }
        // A crash can interrupt retention anywhere, but a log without retention never loses its first segment.
        let may_be_retention = files.had_leftovers || options.recovery_point == first;
        if may_be_retention && self.settings.topic.cleanup_policy.delete {
            return None;
        }
        let orphan = files.orphans.range(..=start).next_back().map(|(base, _)| *base);
        let orphan = orphan.filter(|base| !files.half_deleted.contains(base));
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
        segment.precedes_orphan =
            sizes.index.is_some() && !self.settings.topic.cleanup_policy.delete;
        segment.txn_len = u32::try_from(sizes.txn_index.unwrap_or(0)).unwrap_or(0);
        self.segments.insert(0, segment);
        files.segments.insert(base, sizes);
        Ok(())
    }
}
