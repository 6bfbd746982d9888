//! The source's leader epochs of the mirrored records, which show whether the source still has those records.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::checkpoint::{Cause, Stop};

/// The epoch of old message formats and of skipped offsets.
pub(crate) const UNKNOWN: i32 = -1;
/// Older entries matter only if the destination loses the end of its log.
const ENTRIES_MAX: usize = 16;

/// Each epoch with its start offset, by offset. Entries are stored before their batches, so the last ones may lie
/// beyond the destination's log end.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Epochs(Vec<(i32, i64)>);

/// The result of OffsetForLeaderEpoch: the log's latest epoch up to the requested one, and its end offset.
#[derive(Debug, Clone, Copy)]
pub(crate) struct EpochEnd {
    pub(crate) epoch: i32,
    pub(crate) offset: i64,
}

impl Epochs {
    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The epoch of the offset before `position`. If that entry was dropped, the oldest one stands in: a log that
    /// has an epoch also has the records before it.
    pub(crate) fn before(&self, position: i64) -> Option<i32> {
        let entry = self.0.iter().rfind(|(_, start)| *start < position).or(self.0.first());
        entry.map(|(epoch, _)| *epoch).filter(|epoch| *epoch >= 0 && position > 0)
    }

    /// The offsets of each entry that starts within `offsets`, up to their end.
    pub(crate) fn starting_within(&self, offsets: Range<i64>) -> Vec<Range<i64>> {
        let starts = self.0.iter().map(|(_, start)| *start).filter(|start| offsets.contains(start));
        let ends = starts.clone().skip(1).chain([offsets.end]);
        starts.zip(ends).map(|(start, end)| start..end).collect()
    }

    /// Records that `offsets` have this epoch. Later entries stay unless that contradicts them, because an earlier
    /// append of their batches may still succeed.
    pub(crate) fn assign(&mut self, epoch: i32, offsets: Range<i64>) {
        let last = self.0.iter().rfind(|(_, start)| *start < offsets.end);
        if last.is_some_and(|(known, _)| *known == epoch) {
            return;
        }
        self.0.retain(|(_, start)| *start < offsets.start);
        // An entry that repeats the previous epoch still marks where the removed entries' batches may arrive.
        self.0.push((epoch, offsets.start));
        self.0.drain(..self.0.len().saturating_sub(ENTRIES_MAX));
    }
}

impl EpochEnd {
    /// Checks that the source still has the mirrored records, whose last one is `mirrored`. Compaction can remove a
    /// whole epoch, so a compacted log may lack it.
    pub(crate) fn check(self, mirrored: Self, is_compacted: bool) -> Result<(), Stop> {
        let reaches_mirrored_offset = self.offset >= mirrored.offset;
        let has_mirrored_epoch = self.epoch >= mirrored.epoch;
        if reaches_mirrored_offset && (has_mirrored_epoch || is_compacted) {
            return Ok(());
        }
        let found = if self.epoch == mirrored.epoch {
            format!("that epoch now ends at offset {}", self.offset)
        } else {
            "the source no longer has that epoch".to_owned()
        };
        Err(Cause::SourceTruncated.with(format!(
            "the mirror has copied leader epoch {} up to offset {}, but {found}",
            mirrored.epoch, mirrored.offset
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_fetch_keeps_later_entries_unless_it_contradicts_them() {
        let mut epochs = Epochs(vec![(5, 0), (6, 200)]);
        epochs.assign(5, 100..150);
        assert_eq!([0, 200, 201].map(|at| epochs.before(at)), [None, Some(5), Some(6)]);
        epochs.assign(5, 150..250);
        assert_eq!(epochs.0, [(5, 0), (5, 150)]);
        epochs.assign(7, 120..130);
        epochs.assign(UNKNOWN, 130..500);
        assert_eq!([120, 130, 500].map(|at| epochs.before(at)), [Some(5), Some(7), None]);
    }

    #[test]
    fn the_oldest_entry_stands_in_for_dropped_ones() {
        let mut epochs = Epochs::default();
        (0..100).for_each(|epoch| epochs.assign(epoch, i64::from(epoch)..i64::from(epoch) + 1));
        assert_eq!((epochs.0.len(), epochs.before(3)), (ENTRIES_MAX, Some(84)));
    }

    #[test]
    fn a_shorter_or_missing_epoch_is_a_truncation() {
        for (epoch, offset, is_compacted, is_whole) in [
            (5, 100, false, true),
            (5, 99, true, false),
            (4, 300, false, false),
            (4, 300, true, true),
            (-1, -1, true, false),
        ] {
            let checked =
                EpochEnd { epoch, offset }.check(EpochEnd { epoch: 5, offset: 100 }, is_compacted);
            assert_eq!(checked.is_ok(), is_whole, "{epoch} {offset} {is_compacted}");
        }
    }
}
