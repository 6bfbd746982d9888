//! A replica's history of leader epochs, which decides whether a remote record is one of its own.
//!
//! After an unclean election, remote storage holds records that the current leader has replaced. Two logs that
//! have the same epoch at an offset are identical up to that offset, so the epochs tell the two kinds apart.

use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_storage::{EpochEntry, Log};

use crate::RemoteSegment;

/// A snapshot of a replica's leader epochs and offsets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lineage {
    /// The leader epochs from the log start offset on, oldest first.
    pub epochs: Vec<EpochEntry>,
    /// The first offset in either tier.
    pub log_start: Offset,
    /// The first offset on the local disk.
    pub local_start: Offset,
    /// The log end offset.
    pub log_end: Offset,
}

impl Lineage {
    /// Takes a snapshot of a log.
    #[must_use]
    pub fn of(log: &Log) -> Self {
        Self {
            epochs: log.epochs().to_vec(),
            log_start: log.log_start_offset(),
            local_start: log.local_log_start_offset(),
            log_end: log.log_end_offset(),
        }
    }

    /// Returns the last offset of `segment` that belongs to this lineage. All earlier offsets of the segment
    /// then belong to it too. `None` if none at or above the log start offset does.
    #[must_use]
    pub(crate) fn shared_end(&self, segment: &RemoteSegment) -> Option<Offset> {
        let mut next_start = segment.end.plus(1);
        for entry in segment.epochs.iter().rev() {
            if let Some((start, end)) = self.range_of(entry.epoch) {
                let first = start.max(entry.start_offset).max(segment.start).max(self.log_start);
                let end = end.min(next_start);
                if first < end {
                    return Some(end.plus(-1));
                }
            }
            next_start = next_start.min(entry.start_offset);
        }
        None
    }

    /// Whether all of `segment` belongs to this lineage.
    #[must_use]
    pub fn contains(&self, segment: &RemoteSegment) -> bool {
        self.shared_end(segment) == Some(segment.end)
    }

    /// Whether the first remote records have no leader epoch. A follower takes its epochs from a remote segment, whose
    /// leader may have had a higher log start offset than the current one.
    pub(crate) fn lacks_first_epochs(&self) -> bool {
        self.epochs
            .first()
            .is_some_and(|first| self.log_start < first.start_offset.min(self.local_start))
    }

    /// Returns the epochs of the offsets `start..=end`, of which the first does not begin below `start`.
    #[must_use]
    pub(crate) fn epochs_between(&self, start: Offset, end: Offset) -> Vec<EpochEntry> {
        let first = self.epochs.partition_point(|entry| entry.start_offset <= start);
        let entries = self.epochs.iter().skip(first.saturating_sub(1));
        let mut epochs: Vec<_> =
            entries.take_while(|entry| entry.start_offset <= end).copied().collect();
        if let Some(first) = epochs.first_mut() {
            first.start_offset = first.start_offset.max(start);
        }
        epochs
    }

    /// Returns the first offset of `epoch` and the offset after its last.
    fn range_of(&self, epoch: LeaderEpoch) -> Option<(Offset, Offset)> {
        let at = self.epochs.binary_search_by_key(&epoch, |entry| entry.epoch).ok()?;
        let end = self.epochs.get(at + 1).map_or(self.log_end, |next| next.start_offset);
        Some((self.epochs.get(at)?.start_offset, end.min(self.log_end)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{lineage, segment};

    #[test]
    fn a_segment_is_shared_up_to_the_last_offset_with_the_same_epoch() {
        let lineage = lineage(&[(1, 10), (3, 20), (6, 30)], [10, 10, 40]);
        let cases: [(_, &[_], _); 8] = [
            ((12, 25), &[(1, 12), (3, 20)], Some(25)),
            ((0, 15), &[(0, 0), (1, 5)], Some(15)),
            ((12, 25), &[(1, 12)], Some(19)),
            ((12, 25), &[(1, 12), (2, 16)], Some(15)),
            ((20, 29), &[(2, 20)], None),
            ((22, 29), &[(1, 22)], None),
            ((0, 9), &[(1, 0)], None),
            ((35, 45), &[(6, 35)], Some(39)),
        ];
        for ((start, end), epochs, shared) in cases {
            let segment = segment(start, end, epochs);
            assert_eq!(lineage.shared_end(&segment), shared.map(Offset), "{segment:?}");
        }
    }

    #[test]
    fn a_copied_segment_lists_only_its_own_epochs() {
        let lineage = lineage(&[(0, 0), (2, 46), (5, 51)], [0, 0, 60]);
        let epochs = lineage.epochs_between(Offset(41), Offset(50));
        assert_eq!(epochs, segment(41, 50, &[(0, 41), (2, 46)]).epochs);
    }
}
