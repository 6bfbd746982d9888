//! Decides whether the offsets between a segment's last batch and the next segment were lost.
//!
//! Ottla leaves no such gap, but Kafka's compaction does, and `cleanup.policy` may have changed since. A gap is therefore
//! proven only by an index, or by the evidence that this release has rolled the segment. Otherwise it is suspect while nothing shows a compaction, until a peer confirms or fills it.

use ottla_protocol::ids::Offset;

use super::cursor::Fault;
use super::{Cursor, DamageKind, Extent};
use crate::error::StorageError;
use crate::location::LogLocation;
use crate::log::Log;
use crate::segment::{Segment, can_reach};

impl Extent {
    /// Whether the offsets from `end_of_batches` on need an explanation, if the log is dense.
    pub(crate) fn suspects_gap_from(&self, end_of_batches: Offset) -> bool {
        end_of_batches < self.end
            && !self.is_active
            && !self.is_end_confirmed
            && can_reach(self.base, self.end)
    }
}

impl Cursor {
    /// Describes the gap that follows a cursor at the end of its segment.
    pub(crate) fn gap(&self, loc: &LogLocation, kind: DamageKind) -> StorageError {
        let end = self.extent.end;
        let what = format!("the records up to the next segment at offset {end} are missing");
        self.damage(loc, Fault { kind, what })
    }
}

impl Segment {
    /// Whether the gap behind `cursor`, which is at the end of this segment, is certainly a loss.
    pub(crate) fn proves_gap(
        &self,
        loc: &LogLocation,
        cursor: &Cursor,
    ) -> Result<bool, StorageError> {
        if cursor.extent.is_gapless {
            return Ok(true);
        }
        let last_indexed = match self.last_indexed_offset(loc) {
            Err(StorageError::Unreadable(_)) => Offset::NONE,
            found => found?,
        };
        // A time index entry without a timestamp names the base offset of an empty segment.
        Ok((cursor.expected..cursor.extent.end).contains(&last_indexed) && last_indexed > self.base)
    }

    /// Returns the largest offset in the indexes; -1 if there is none.
    pub(crate) fn last_indexed_offset(&self, loc: &LogLocation) -> Result<Offset, StorageError> {
        let by_position = self.index.last(loc)?.map(|entry| entry.offset);
        let by_time = self.time_index.last(loc)?.map(|entry| entry.offset);
        Ok(by_position.max(by_time).unwrap_or(Offset::NONE))
    }
}

impl Log {
    /// Returns the offset above which this release has rolled all segments; `None` if opening the log finds that anyway.
    #[must_use]
    pub fn gapless_from(&self) -> Option<Offset> {
        Some(self.trusted.gapless_from).filter(|from| *from < self.active_segment_base())
    }

    /// Restores [`Self::gapless_from`] in a log that no other program has changed since.
    pub fn restore_gapless_from(&mut self, from: Offset) {
        // An inferred first segment may stand for one that an operator has deleted.
        let second = self.segments.get(1).filter(|_| self.trusted.has_inferred_first_segment);
        let lowest = second.map_or(from, |second| second.base);
        self.trusted.gapless_from = self.trusted.gapless_from.min(from.max(lowest));
    }

    /// Whether every offset should have a record, as far as the settings and the batches show.
    pub(crate) fn is_dense(&self) -> bool {
        let topic = &self.settings.topic;
        !topic.cleanup_policy.compact
            && topic.ottla_mirror_state.is_none()
            && !self.trusted.was_compacted
    }

    /// Fails if `cursor` is at the end of segment `at`, and records may be missing behind it.
    pub(crate) fn check_segment_end(&self, at: usize, cursor: &Cursor) -> Result<(), StorageError> {
        let extent = self.extent(at)?;
        // The segment may have been active, and shorter, when the cursor was made.
        let is_at_end = cursor.position >= extent.size && extent.end > self.log_start;
        if !is_at_end || !extent.suspects_gap_from(cursor.expected) {
            return Ok(());
        }
        let segment = self.segments.get(at).ok_or_else(|| self.no_segment())?;
        if segment.proves_gap(&self.loc, &Cursor { extent, ..*cursor })? {
            return Err(cursor.gap(&self.loc, DamageKind::Missing));
        }
        if self.is_dense() || extent.is_inferred {
            Err(cursor.gap(&self.loc, DamageKind::Gap))
        } else {
            Ok(())
        }
    }
}
