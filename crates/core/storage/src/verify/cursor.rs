//! Verifies the consecutive batches of a segment: their lengths and checksums, and the offsets and leader epochs, which no
//! checksum covers.

use std::io;

use ottla_protocol::ids::{LeaderEpoch, Offset};

use super::{Damage, DamageKind};
use crate::epochs::EpochCache;
use crate::error::{Context, StorageError};
use crate::location::{LogLocation, ext};
use crate::log::Log;
use crate::scan::{Entry, SEEK_CHUNK, Scanner, Step};
use crate::segment::Segment;

/// A batch that declares more than this size is read only if another batch header or the segment's end follows it. The
/// CRC does not cover the length field, so a corrupt length could otherwise cause a read of a gigabyte.
const TRUSTED_BYTES_MAX: u32 = 8 << 20;

/// The bounds of a segment at one moment.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Extent {
    pub(crate) base: Offset,
    /// The next segment's base offset, or the log end offset.
    pub(crate) end: Offset,
    pub(crate) size: u32,
    pub(crate) is_active: bool,
    /// Whether a gap behind the last batch is known to be no loss.
    pub(crate) is_end_confirmed: bool,
    /// Whether a gap behind the last batch is known to be a loss.
    pub(crate) is_gapless: bool,
    /// Whether this is an empty first segment that may stand for a lost one. No compaction explains its gap.
    pub(crate) is_inferred: bool,
}

/// A position between two batches of a segment.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Cursor {
    pub(crate) extent: Extent,
    pub(crate) position: u32,
    /// The offset after the last valid batch.
    pub(crate) expected: Offset,
    pub(super) previous_epoch: Option<LeaderEpoch>,
    /// Whether two adjacent batches have contradicted the leader epoch checkpoint in the same way.
    pub(crate) has_wrong_epochs: bool,
}

/// The reason why a batch fails its verification.
pub(crate) struct Fault {
    pub(crate) kind: DamageKind,
    pub(crate) what: String,
}

impl Fault {
    const fn of_batch(what: String) -> Self {
        Self { kind: DamageKind::Batch, what }
    }
}

impl Cursor {
    pub(crate) const fn at_start(extent: Extent) -> Self {
        Self {
            extent,
            position: 0,
            expected: extent.base,
            previous_epoch: None,
            has_wrong_epochs: false,
        }
    }

    /// Returns a cursor at an indexed batch that lies wholly before `offset`. A wrong base offset of any later batch then
    /// shows as an overlap.
    pub(crate) fn before(
        segment: &Segment,
        extent: Extent,
        loc: &LogLocation,
        offset: Offset,
    ) -> Result<Self, StorageError> {
        let start = Self::at_start(extent);
        let mut slot = match segment.index.partition_point(loc, |entry| entry.offset < offset) {
            Err(StorageError::Unreadable(_)) => 0,
            slot => slot?,
        };
        let mut step = 1;
        while let Some(earlier) = slot.checked_sub(step)
            && let Some(hint) = segment.index.get(loc, earlier)?
        {
            let file = segment.file(loc)?;
            let mut scanner =
                Scanner::new(&*file, hint.position, extent.size, SEEK_CHUNK).exact_after_error();
            // Before Kafka 4.1, an index entry can name a later batch than the one at its position.
            if let Step::Entry { position, entry } =
                scanner.step().at("read", || loc.path(extent.base, ext::LOG))?
                && entry.base_offset >= extent.base
                && entry.last_offset < offset
                && (entry.last_offset == hint.offset || step > 1)
            {
                return Ok(Self { position, expected: entry.base_offset, ..start });
            }
            slot = earlier + 1;
            step = step.saturating_mul(2);
        }
        Ok(start)
    }

    /// Describes the fault of the batch at this cursor.
    pub(crate) fn damage(&self, loc: &LogLocation, Fault { kind, what }: Fault) -> StorageError {
        let Self { extent, position, expected: offset, .. } = *self;
        let path = loc.path(extent.base, ext::LOG);
        StorageError::Damaged(Box::new(Damage { path, position, offset, kind, what }))
    }

    /// Whether the segment has no further batch.
    pub(crate) fn is_at_end(&self) -> bool {
        self.position >= self.extent.size || self.expected >= self.extent.end
    }

    /// Verifies the next batch, and moves past it if its length is plausible. For a batch that ends before `from`, the
    /// next header may confirm all that matters.
    pub(crate) fn advance(
        &mut self,
        scanner: &mut Scanner<'_>,
        epochs: &EpochCache,
        from: Offset,
    ) -> io::Result<Result<Entry, Fault>> {
        let (position, entry) = match scanner.step()? {
            Step::Entry { position, entry } => (position, entry),
            Step::Invalid(defect) => return Ok(Err(Fault::of_batch(defect.to_string()))),
            Step::End => return Ok(Err(Fault::of_batch("the segment ends early".to_owned()))),
        };
        if entry.size > TRUSTED_BYTES_MAX && matches!(scanner.peek()?, Step::Invalid(_)) {
            return Ok(Err(Fault::of_batch(format!("no batch follows its {} bytes", entry.size))));
        }
        let is_skipped = entry.last_offset < from
            && entry.base_offset == self.expected
            && self.offset_after(&scanner.peek()?) == Some(entry.next_offset());
        let checksum = if is_skipped { Ok(()) } else { scanner.verify(position, &entry)? };
        let listed_epoch = contradicting_epoch(epochs, &entry).filter(|_| !is_skipped);
        let is_ordinary = checksum.is_ok()
            && entry.base_offset == self.expected
            && entry.last_offset < self.extent.end
            && listed_epoch.is_none();
        if is_ordinary {
            self.pass(position, &entry);
            return Ok(Ok(entry));
        }
        let next = scanner.peek()?;
        if let (Step::Invalid(_), Err(what)) = (&next, &checksum) {
            return Ok(Err(Fault::of_batch(what.clone())));
        }
        let after = self.offset_after(&next);
        let fault =
            checksum.err().or_else(|| self.offset_error(&entry, after)).map(Fault::of_batch);
        let Some(fault) = fault.or_else(|| self.epoch_fault(&entry, &next, epochs)) else {
            self.pass(position, &entry);
            return Ok(Ok(entry));
        };
        // The corrupt batch's offsets are unreliable, so continue from the next batch's base offset if that is plausible.
        let is_plausible = |after: &Offset| (self.expected..=self.extent.end).contains(after);
        self.expected = after.filter(is_plausible).unwrap_or(self.expected);
        self.position = position + entry.size;
        Ok(Err(fault))
    }

    fn pass(&mut self, position: u32, entry: &Entry) {
        self.position = position + entry.size;
        self.expected = entry.next_offset();
        self.previous_epoch = Some(entry.leader_epoch);
    }

    fn offset_after(&self, next: &Step) -> Option<Offset> {
        match next {
            Step::Entry { entry, .. } => Some(entry.base_offset),
            Step::End => Some(self.extent.end),
            Step::Invalid(_) => None,
        }
    }

    /// Returns an error message if the batch's offsets are out of order. `after` is the next batch's base offset.
    fn offset_error(&self, entry: &Entry, after: Option<Offset>) -> Option<String> {
        // If this batch's offsets overlap the next batch's, either base offset may be corrupt. This batch is reported only
        // if an offset gap also precedes it.
        let (end, last) = (self.extent.end, entry.last_offset);
        let has_gap = entry.base_offset > self.expected;
        let bound = if has_gap && let Some(after) = after { after.min(end) } else { end };
        entry.offset_error(self.extent.base, self.expected).or_else(|| {
            (last >= bound)
                .then(|| format!("offset {last} is out of order, expected below {bound}"))
        })
    }

    /// Judges a batch whose leader epoch may not be the listed one. If a neighbor contradicts the checkpoint in the same
    /// way, the checkpoint is wrong.
    fn epoch_fault(&mut self, entry: &Entry, next: &Step, epochs: &EpochCache) -> Option<Fault> {
        let (own, listed) = (entry.leader_epoch, contradicting_epoch(epochs, entry)?);
        let agrees = |other: &Entry| {
            other.leader_epoch == own && contradicting_epoch(epochs, other).is_some()
        };
        let is_continued = matches!(next, Step::Entry { entry, .. } if agrees(entry));
        if is_continued || (self.has_wrong_epochs && self.previous_epoch == Some(own)) {
            self.has_wrong_epochs = true;
            return None;
        }
        let what =
            format!("the batch has leader epoch {own}, but the log's checkpoint lists {listed}");
        Some(Fault { kind: DamageKind::Epoch, what })
    }
}

/// Returns the leader epoch that the checkpoint lists for a batch, if that is another than the batch's.
pub(crate) fn contradicting_epoch(epochs: &EpochCache, entry: &Entry) -> Option<LeaderEpoch> {
    let own = entry.leader_epoch;
    epochs.epoch_at(entry.last_offset).filter(|listed| *listed != own && own != LeaderEpoch::NONE)
}

impl Log {
    pub(crate) fn extent(&self, at: usize) -> Result<Extent, StorageError> {
        let segment = self.segments.get(at).ok_or_else(|| self.no_segment())?;
        let next = self.segments.get(at + 1).map(|next| next.base);
        let end = next.unwrap_or(self.next_offset);
        Ok(Extent {
            base: segment.base,
            end,
            size: segment.size,
            is_active: next.is_none(),
            is_end_confirmed: segment.is_end_confirmed,
            is_inferred: at == 0 && segment.size == 0 && self.trusted.has_inferred_first_segment,
            is_gapless: (end > self.trusted.gapless_from || segment.precedes_orphan)
                && self.settings.topic.ottla_mirror_state.is_none(),
        })
    }

    /// The leader epochs that the batches must have; none if the checkpoint is known to be inexact.
    pub(crate) fn epochs_to_verify(&self) -> &EpochCache {
        static NONE: EpochCache = EpochCache::EMPTY;
        if self.tier.has_assumed_epochs || self.trusted.ignores_epochs {
            &NONE
        } else {
            &self.epochs
        }
    }
}
