//! Decides whether an offset gap between two unflushed segments means that a power failure lost the
//! end of the first segment.
//!
//! Ottla's followers and cleaner leave no gaps between segments. Kafka and earlier Ottla releases
//! do leave gaps in compacted logs. `cleanup.policy` may have changed since the compaction, so
//! recovery also examines the files:
//!
//! 1. If the first segment's indexes contain an offset in the gap, records were lost.
//! 2. The same holds if no record follows the gap, because compaction keeps the last batch.
//! 3. Every gap is a loss if the checkpoint shows that this release rolled the segment.
//! 4. Otherwise, records count as lost only if nothing shows that the log was ever compacted.
//!
//! A mirror topic looks compacted under any policy, but only Ottla has written it. There, every gap is a loss
//! unless the next batch exceeds the first segment's offset range. That segment was synced before such a roll.

use crate::config::OpenLog;
use ottla_protocol::ids::Offset;

use crate::error::{Context, StorageError};
use crate::location::ext;
use crate::log::Log;
use crate::scan::{SCAN_CHUNK, Scanner, Step};
use crate::segment::{Segment, can_reach};

/// Classifies the offset gaps between segments during one recovery, and caches whether the log was
/// ever compacted.
pub(super) struct Gaps {
    /// The index of the first segment that recovery scans.
    first: usize,
    recovery_point: Offset,
    /// See [`OpenLog::has_own_rolls`].
    has_own_rolls: bool,
    was_compacted: bool,
}

impl Gaps {
    pub(super) fn new(log: &Log, first: usize, options: &OpenLog) -> Self {
        Self {
            first,
            recovery_point: options.recovery_point,
            has_own_rolls: options.has_own_rolls,
            was_compacted: log.settings.topic.cleanup_policy.compact,
        }
    }

    /// Returns a reason to truncate if the next segment overlaps the just-recovered segment `at`,
    /// or if records were lost between the two. `last_indexed` is the segment's highest indexed
    /// offset from before recovery.
    pub(super) fn discontinuity(
        &mut self,
        log: &Log,
        at: usize,
        last_indexed: Offset,
    ) -> Result<Option<String>, StorageError> {
        let Some([segment, next]) = log.segments.get(at..at + 2) else { return Ok(None) };
        let gap = log.next_offset..next.base;
        // Only the current `cleanup.policy` excuses an overlap. Signs of an earlier compaction excuse only a gap.
        let overlaps = gap.start > gap.end;
        if overlaps && !log.settings.topic.cleanup_policy.compact {
            return Ok(Some(format!(
                "the records up to offset {} overlap the next segment at offset {}",
                gap.start, gap.end
            )));
        }
        let is_loss = if log.settings.topic.ottla_mirror_state.is_some() {
            let lacks_unflushed_offsets =
                gap.end > gap.start.max(self.recovery_point).max(log.log_start);
            lacks_unflushed_offsets && !starts_out_of_range(log, next, segment.base)?
        } else {
            // Flushed records survive a power failure. The segment also cannot have held offsets beyond the range of
            // its 32-bit relative offsets, which `can_reach` checks.
            let may_be_loss = !gap.is_empty()
                && gap.end > self.recovery_point
                && can_reach(segment.base, gap.end);
            let is_gap_indexed = gap.contains(&last_indexed);
            let is_last_batch_missing =
                log.segments.iter().skip(at + 1).all(|later| later.size == 0);
            // A segment is also rolled, and synced, before a batch that its range cannot hold.
            let is_own_roll = may_be_loss
                && self.has_own_rolls
                && gap.end > log.log_start
                && !starts_out_of_range(log, next, segment.base)?;
            may_be_loss
                && (is_own_roll
                    || is_gap_indexed
                    || is_last_batch_missing
                    || !self.was_compacted(log)?)
        };
        if !is_loss {
            return Ok(None);
        }
        Ok(Some(format!(
            "the records from offset {} up to the next segment at offset {} are lost",
            gap.start, gap.end
        )))
    }

    /// Whether the segments under recovery show signs of compaction: a rewritten batch, or an
    /// offset gap inside a segment. The search runs at most once. A positive result is cached, and
    /// a negative result makes recovery truncate the log and stop.
    fn was_compacted(&mut self, log: &Log) -> Result<bool, StorageError> {
        let mut segments = log.segments.iter().skip(self.first);
        while !self.was_compacted
            && let Some(segment) = segments.next()
        {
            let (file, path) = (segment.file(&log.loc)?, log.loc.path(segment.base, ext::LOG));
            let mut scanner = Scanner::new(file.as_ref(), 0, segment.size, SCAN_CHUNK);
            let mut next = segment.base;
            while let Step::Entry { position, entry } =
                scanner.step_headers().context("read", &path)?
                && entry.offset_error(segment.base, next).is_none()
            {
                if entry.base_offset > next || entry.is_compacted() {
                    // Verify the CRC, because a partially written header can look like a compacted
                    // batch.
                    self.was_compacted =
                        scanner.verify(position, &entry).context("read", &path)?.is_ok();
                    break;
                }
                next = entry.next_offset();
            }
        }
        Ok(self.was_compacted)
    }
}

/// Whether `segment` starts with an intact batch that a segment at offset `base` cannot hold.
fn starts_out_of_range(log: &Log, segment: &Segment, base: Offset) -> Result<bool, StorageError> {
    let (file, path) = (segment.file(&log.loc)?, log.loc.path(segment.base, ext::LOG));
    let mut scanner = Scanner::new(file.as_ref(), 0, segment.size, SCAN_CHUNK);
    let Step::Entry { position, entry } = scanner.step().context("read", &path)? else {
        return Ok(false);
    };
    Ok(!can_reach(base, entry.next_offset())
        && entry.offset_error(segment.base, segment.base).is_none()
        && scanner.verify(position, &entry).context("read", &path)?.is_ok())
}

impl Log {
    /// Returns the largest offset in the indexes of segment `at`; -1 if there is none or the segment is active.
    pub(super) fn last_indexed_offset(&self, at: usize) -> Result<Offset, StorageError> {
        let Some([segment, _]) = self.segments.get(at..at + 2) else { return Ok(Offset::NONE) };
        segment.last_indexed_offset(&self.loc)
    }
}
