//! Keeps the evidence that a segment's `.log` file or the log's end was lost, so that reads stop there until a repair.
//!
//! Without its first segment, a log would start later, and its followers would delete the same records. The leader epoch
//! checkpoint shows the earlier start, because retention trims it before it deletes a segment. The offset index of the lost
//! segment proves the loss, because no deletion leaves that behind. Without the index, the other replicas decide, and
//! the file `BASE.inferred` keeps that doubt across restarts.

use std::ops::Range;

use ottla_protocol::ids::Offset;

use super::{FileSizes, Files};
use crate::config::OpenLog;
use crate::disk::OpenMode;
use crate::error::StorageError;
use crate::location::ext;
use crate::log::{Active, Log};
use crate::segment::{Segment, can_reach};

/// The extension of the empty file that marks a first segment as [inferred](crate::verify::Extent::is_inferred).
pub(crate) const INFERRED: &str = "inferred";

impl Files {
    fn has_orphan_index(&self, base: Offset) -> bool {
        self.orphans.get(&base).is_some_and(|sizes| sizes.index.is_some())
    }
}

impl Log {
    /// Replaces a lost first segment with an empty one, and deletes the orphaned index files that prove nothing. Returns
    /// the options for the rest of the recovery.
    pub(super) fn examine_orphans(
        &mut self,
        files: &mut Files,
        options: OpenLog,
    ) -> Result<OpenLog, StorageError> {
        let is_mirror = self.settings.topic.ottla_mirror_state.is_some();
        let is_examined = self.loc.policy.is_some() && !is_mirror;
        if is_examined && let Some(base) = self.lost_first_segment(files, options) {
            if !files.has_orphan_index(base) {
                self.loc.open(&self.loc.path(base, INFERRED), OpenMode::Create)?;
                self.loc.sync_dir()?;
                files.inferred.push(base);
            }
            self.insert_first_segment(base, files, options)?;
        }
        for &base in &files.inferred {
            let is_current =
                self.segments.first().is_some_and(|it| it.base == base && it.size == 0);
            if is_current {
                self.trusted.has_inferred_first_segment = true;
            } else {
                self.loc.remove(&self.loc.path(base, INFERRED))?;
            }
        }
        let start = self.known_start(options).unwrap_or(options.log_start_offset);
        if self.segments.is_empty() && !self.is_tiered() && self.must_keep_lost_end(start, options)
        {
            self.insert_first_segment(start, files, options)?;
        }
        let options = self.after_lost_first_segment(options);
        for (base, sizes) in std::mem::take(&mut files.orphans) {
            let is_kept = is_examined && sizes.index.is_some() && self.mark_gap_at(base);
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
        Ok(options)
    }

    /// Crash recovery must not truncate the log at a lost first segment, because the loss may be only a suspicion. That
    /// segment's base offset may lie below the log start offset, whose checkpoint may be lost too.
    fn after_lost_first_segment(&self, options: OpenLog) -> OpenLog {
        let [first, second, ..] = self.segments.as_slice() else { return options };
        if !first.precedes_orphan && !self.trusted.has_inferred_first_segment {
            return options;
        }
        let start =
            self.known_start(options).filter(|start| *start < second.base && !self.is_tiered());
        OpenLog {
            recovery_point: options.recovery_point.max(second.base),
            log_start_offset: start.unwrap_or(options.log_start_offset),
            ..options
        }
    }

    /// Continues a log that ends below its recovery point in a new segment there, so that no offset is assigned twice.
    /// Returns the gap, at which reads stop.
    pub(super) fn keep_lost_end(
        &mut self,
        options: OpenLog,
    ) -> Result<Option<Range<Offset>>, StorageError> {
        let lost = self.next_offset..options.recovery_point;
        if lost.is_empty() || !self.must_keep_lost_end(self.active_segment_base(), options) {
            return Ok(None);
        }
        if let Some(last) = self.segments.last_mut() {
            last.seal(&self.loc, &self.settings)?;
        }
        self.segments.push(Segment::create(&self.loc, lost.end, &self.settings, options.now.wall)?);
        self.loc.sync_dir()?;
        self.active = Active::default();
        self.next_offset = lost.end;
        // With a lower recovery point, the next crash recovery would truncate the log at the gap.
        self.unsynced.flushed = lost.end;
        Ok(Some(lost))
    }

    /// Whether a log whose last segment is at `base` must reach its recovery point. A mirror copies its end again, and a
    /// blank tiered log continues after its remote segments.
    fn must_keep_lost_end(&self, base: Offset, options: OpenLog) -> bool {
        let has_other_source =
            self.settings.topic.ottla_mirror_state.is_some() || self.is_tiered_and_blank();
        let end = options.recovery_point;
        options.keeps_lost_end && !has_other_source && base < end && can_reach(base, end)
    }

    /// The log start offset as the checkpoints know it.
    fn known_start(&self, options: OpenLog) -> Option<Offset> {
        let by_epochs = self.epochs.entries().first().map(|entry| entry.start_offset);
        let marked = self.tier.start_markers.iter().copied().max().unwrap_or(Offset::ZERO);
        Some(by_epochs.or(options.known_start)?.max(options.log_start_offset).max(marked))
    }

    /// Marks the closed segment whose batches end before the orphan at `base`. Returns whether there is one.
    fn mark_gap_at(&mut self, base: Offset) -> bool {
        let at = self.segment_at(base);
        let Some([previous, _]) = self.segments.get_mut(at..at + 2) else { return false };
        let is_gap = previous.base < base && !matches!(previous.find(&self.loc, base), Ok(Some(_)));
        previous.precedes_orphan |= is_gap;
        is_gap
    }

    /// With tiered storage, earlier leader epochs may belong to remote records.
    pub(crate) fn infers_lost_first_segment(&self) -> bool {
        self.loc.policy.is_some() && self.settings.keeps_start_locally
    }

    fn lost_first_segment(&self, files: &Files, options: OpenLog) -> Option<Offset> {
        let first = self.segments.first()?.base;
        let start = self.known_start(options)?;
        if start >= first {
            return None;
        }
        if self.is_tiered() {
            let mut orphans = files.orphans.range(..first).map(|(base, _)| *base);
            return orphans.find(|base| files.has_orphan_index(*base) && can_reach(*base, first));
        }
        let orphan = files.orphans.range(..=start).next_back().map(|(base, _)| *base);
        let orphan = orphan.filter(|base| files.has_orphan_index(*base));
        // Kafka and earlier releases trim the checkpoint later, so their crashes leave it outdated.
        // So does a crash with a full disk, which an only replica has no peer to rule out.
        let has_peers = !options.keeps_lost_end;
        let is_current = options.clean || (options.known_start.is_some() && has_peers);
        // The log may have been restarted at `first` since the recovery point, so only its own files count then.
        let is_outdated = options.recovery_point < first && self.epochs.latest().is_none();
        let trusts_epochs = is_current && !is_outdated && self.infers_lost_first_segment();
        // The log start offset may lie inside a batch.
        let base = options.known_start.unwrap_or(start).min(start);
        orphan.or(trusts_epochs.then_some(base)).filter(|base| can_reach(*base, first))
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
        segment.precedes_orphan = sizes.index.is_some();
        segment.txn_len = u32::try_from(sizes.txn_index.unwrap_or(0)).unwrap_or(0);
        self.segments.insert(0, segment);
        files.segments.insert(base, sizes);
        Ok(())
    }
}
