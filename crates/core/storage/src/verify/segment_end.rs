//! Decides whether the offsets between a segment's last batch and the next segment were lost.
//!
//! Ottla leaves no such gap, but Kafka's compaction does, and `cleanup.policy` may have changed since. A gap is therefore
//! proven only by an index. Otherwise it is suspect while nothing shows a compaction, until a peer confirms or fills it.

use ottla_protocol::ids::Offset;

use super::{Cursor, Damage, DamageKind, Extent};
use crate::error::StorageError;
use crate::location::{LogLocation, ext};
use crate::log::Log;
use crate::segment::can_reach;

impl Extent {
    /// Whether the offsets from `end_of_batches` on need an explanation, if the log is dense.
    pub(super) fn suspects_gap_from(&self, end_of_batches: Offset) -> bool {
        end_of_batches < self.end
            && !self.is_active
            && !self.is_end_confirmed
            && can_reach(self.base, self.end)
    }
}

impl Cursor {
    /// Describes the gap that follows a cursor at the end of its segment.
    pub(super) fn gap(&self, loc: &LogLocation, kind: DamageKind) -> StorageError {
        let Self { extent, position, expected: offset, .. } = *self;
        let what =
            format!("the records up to the next segment at offset {} are missing", extent.end);
        let path = loc.path(extent.base, ext::LOG);
        StorageError::Damaged(Box::new(Damage { path, position, offset, kind, what }))
    }
}

impl Log {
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
        let last_indexed = match self.last_indexed_offset(at) {
            Err(StorageError::Unreadable(_)) => Offset::NONE,
            found => found?,
        };
        // A time index entry without a timestamp names the base offset of an empty segment.
        let is_indexed =
            (cursor.expected..extent.end).contains(&last_indexed) && last_indexed > extent.base;
        let precedes_orphan = self.segments.get(at).is_some_and(|segment| segment.precedes_orphan);
        if is_indexed || (precedes_orphan && self.is_dense()) {
            return Err(cursor.gap(&self.loc, DamageKind::Missing));
        }
        if self.is_dense() { Err(cursor.gap(&self.loc, DamageKind::Gap)) } else { Ok(()) }
    }
}
