//! The start offset of each leader epoch (KIP-101), like Kafka's `LeaderEpochFileCache`. It is
//! stored in `leader-epoch-checkpoint`.

use ottla_protocol::ids::{LeaderEpoch, Offset};

use crate::checkpoint::parse_lines;

/// A leader epoch and its start offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EpochEntry {
    /// The leader epoch.
    pub epoch: LeaderEpoch,
    /// The offset of the epoch's first record.
    pub start_offset: Offset,
}

/// The epochs of a log, oldest first; epochs and start offsets both increase.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EpochCache {
    entries: Vec<EpochEntry>,
}

impl EpochCache {
    pub(crate) const EMPTY: Self = Self { entries: Vec::new() };

    /// Parses the text of `leader-epoch-checkpoint`. An empty file has no entries.
    ///
    /// # Errors
    /// The text is malformed, or its entries are out of order.
    pub fn parse(text: &str) -> Result<Self, String> {
        let entries = parse_lines(text, "epoch offset", parse_line).map_err(|it| it.to_string())?;
        let is_ordered =
            |a: &EpochEntry, b: &EpochEntry| a.epoch < b.epoch && a.start_offset <= b.start_offset;
        if !entries.is_sorted_by(is_ordered) {
            return Err("its epochs or offsets are out of order".to_owned());
        }
        let mut cache = Self::default();
        for entry in entries {
            cache.assign(entry.epoch, entry.start_offset);
        }
        Ok(cache)
    }

    /// Formats the entries as the text of `leader-epoch-checkpoint`.
    #[must_use]
    pub fn to_text(&self) -> String {
        let mut text = format!("0\n{}\n", self.entries.len());
        for entry in &self.entries {
            text.push_str(&format!("{} {}\n", entry.epoch, entry.start_offset));
        }
        text
    }

    /// The entries, oldest first.
    #[must_use]
    pub fn entries(&self) -> &[EpochEntry] {
        &self.entries
    }

    /// The newest epoch.
    #[must_use]
    pub fn latest(&self) -> Option<LeaderEpoch> {
        self.entries.last().map(|entry| entry.epoch)
    }

    /// Records that `epoch` starts at offset `start`. As in Kafka, this first removes the entries
    /// that would make epochs or offsets non-monotonic. Returns whether the cache changed.
    pub fn assign(&mut self, epoch: LeaderEpoch, start: Offset) -> bool {
        if epoch < LeaderEpoch(0) || start < Offset::ZERO {
            return false;
        }
        if let Some(last) = self.entries.last()
            && last.epoch == epoch
            && last.start_offset <= start
        {
            return false;
        }
        while self.entries.pop_if(|e| e.epoch >= epoch || e.start_offset >= start).is_some() {}
        self.entries.push(EpochEntry { epoch, start_offset: start });
        true
    }

    /// The epoch of the record at `offset`.
    #[must_use]
    pub fn epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        let after = self.entries.partition_point(|e| e.start_offset <= offset);
        after.checked_sub(1).and_then(|i| self.entries.get(i)).map(|e| e.epoch)
    }

    /// Returns the largest known epoch that is at most `epoch`, with its end offset, for
    /// OffsetsForLeaderEpoch (KIP-101, KIP-279). Returns (-1, -1) if `epoch` is undefined or newer
    /// than all known epochs.
    #[must_use]
    pub fn end_offset_for(&self, epoch: LeaderEpoch, log_end: Offset) -> (LeaderEpoch, Offset) {
        const UNKNOWN: (LeaderEpoch, Offset) = (LeaderEpoch::NONE, Offset::NONE);
        if epoch == LeaderEpoch::NONE {
            return UNKNOWN;
        }
        let next = self.entries.partition_point(|e| e.epoch <= epoch);
        if self.latest() == Some(epoch) {
            return (epoch, log_end);
        }
        let Some(higher) = self.entries.get(next) else { return UNKNOWN };
        match next.checked_sub(1).and_then(|i| self.entries.get(i)) {
            Some(floor) => (floor.epoch, higher.start_offset),
            // The requested epoch precedes all known ones, so it ends where the oldest known epoch
            // starts.
            None => (epoch, higher.start_offset),
        }
    }

    /// Removes the epochs that start at or after `end`. Returns whether the cache changed.
    pub fn truncate_from_end(&mut self, end: Offset) -> bool {
        let before = self.entries.len();
        self.entries.retain(|e| e.start_offset < end);
        before != self.entries.len()
    }

    /// Removes the epochs that end at or before `start`, and raises the start offset of the epoch
    /// that contains `start`. Returns whether the cache changed.
    pub(crate) fn truncate_from_start(&mut self, start: Offset) -> bool {
        let after = self.entries.partition_point(|e| e.start_offset <= start);
        let Some(floor) = after.checked_sub(1) else { return false };
        let moved = self.entries.get_mut(floor).is_some_and(|entry| {
            let moved = entry.start_offset != start;
            entry.start_offset = start;
            moved
        });
        self.entries.drain(..floor);
        moved || floor > 0
    }

    /// Removes all entries.
    pub(crate) fn clear(&mut self) {
        self.entries.clear();
    }
}

fn parse_line(line: &str) -> Option<EpochEntry> {
    let (epoch, offset) = line.split_once(' ')?;
    let (epoch, offset) = (epoch.parse().ok()?, offset.trim().parse().ok()?);
    (epoch >= 0 && offset >= 0)
        .then_some(EpochEntry { epoch: LeaderEpoch(epoch), start_offset: Offset(offset) })
}

/// Collects the leader epochs of consecutive batches. No checksum covers them.
#[derive(Default)]
pub(crate) struct ObservedEpochs(Vec<Run>);

/// Consecutive batches with the same leader epoch.
struct Run {
    first: EpochEntry,
    is_one_batch: bool,
}

impl ObservedEpochs {
    pub(crate) fn add(&mut self, epoch: LeaderEpoch, start_offset: Offset) {
        match self.0.last_mut() {
            Some(run) if run.first.epoch == epoch => run.is_one_batch = false,
            _ => self.0.push(Run { first: EpochEntry { epoch, start_offset }, is_one_batch: true }),
        }
    }

    /// Leaves out each single batch whose epoch does not lie between its neighbors'. Its verification then fails.
    pub(crate) fn into_cache(self) -> EpochCache {
        let mut epochs = EpochCache::default();
        for (at, run) in self.0.iter().enumerate() {
            let EpochEntry { epoch, start_offset } = run.first;
            let (before, after) = (epochs.latest(), self.0.get(at + 1).map(|it| it.first.epoch));
            let is_lowered = before.is_some_and(|before| epoch < before);
            let is_raised = after.is_some_and(|after| epoch > after && before <= Some(after));
            if !run.is_one_batch || !(is_lowered || is_raised) {
                epochs.assign(epoch, start_offset);
            } else if let (None, Some(after)) = (before, after) {
                epochs.assign(after, start_offset);
            }
        }
        epochs
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cache(entries: &[(i32, i64)]) -> EpochCache {
        let mut cache = EpochCache::default();
        for &(epoch, start) in entries {
            cache.assign(LeaderEpoch(epoch), Offset(start));
        }
        cache
    }

    #[test]
    fn text_has_version_count_and_lines_and_reads_back() {
        let epochs = cache(&[(0, 0), (2, 10), (5, 11)]);
        assert_eq!(epochs.to_text(), "0\n3\n0 0\n2 10\n5 11\n");
        assert_eq!(EpochCache::parse(&epochs.to_text()), Ok(epochs));
        assert_eq!(EpochCache::parse(""), Ok(EpochCache::default()));
        for bad in ["1\n0\n", "0\n", "0\nx\n", "0\n1\n1 \n", "0\n1\n-1 3\n", "0\n1\n0 0\n1 1\n"] {
            assert!(EpochCache::parse(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn end_offset_is_where_the_next_known_epoch_begins() {
        let epochs = cache(&[(2, 5), (4, 10), (7, 20)]);
        for (requested, want) in [
            (-1, (-1, -1)),
            (1, (1, 5)),
            (2, (2, 10)),
            (3, (2, 10)),
            (4, (4, 20)),
            (6, (4, 20)),
            (7, (7, 33)),
            (8, (-1, -1)),
        ] {
            let got = epochs.end_offset_for(LeaderEpoch(requested), Offset(33));
            assert_eq!(got, (LeaderEpoch(want.0), Offset(want.1)), "epoch {requested}");
        }
    }

    #[test]
    fn truncation_keeps_the_epoch_that_contains_the_start() {
        let mut epochs = cache(&[(2, 5), (4, 10), (7, 20)]);
        assert!(epochs.truncate_from_start(Offset(12)));
        assert_eq!(epochs, cache(&[(4, 12), (7, 20)]));
        assert!(!epochs.truncate_from_start(Offset(12)));
        assert!(epochs.truncate_from_end(Offset(20)));
        assert_eq!(epochs, cache(&[(4, 12)]));
        assert_eq!(epochs.epoch_at(Offset(12)), Some(LeaderEpoch(4)));
        assert_eq!(epochs.epoch_at(Offset(11)), None);
    }

    #[test]
    fn an_assignment_that_contradicts_newer_entries_replaces_them() {
        let mut epochs = cache(&[(2, 5), (4, 10), (7, 20)]);
        assert!(epochs.assign(LeaderEpoch(5), Offset(15)));
        assert_eq!(epochs, cache(&[(2, 5), (4, 10), (5, 15)]));
        assert!(!epochs.assign(LeaderEpoch(5), Offset(15)));
        assert!(!epochs.assign(LeaderEpoch(5), Offset(16)), "a later batch of the same epoch");
    }

    #[test]
    fn a_shortened_checkpoint_is_rejected() {
        let text = "0\n2\n3 0\n4 59\n";
        for len in 1..text.len() {
            assert!(EpochCache::parse(&text[..len]).is_err(), "{len}");
        }
    }

    #[test]
    fn one_wrong_epoch_does_not_erase_the_others() {
        for (batches, expected) in [
            ([1, 1, 99, 1, 2], [(1, 0), (2, 4)]),
            ([1, 2, 2, 0, 2], [(1, 0), (2, 1)]),
            ([99, 1, 1, 2, 2], [(1, 0), (2, 3)]),
        ] {
            let mut observed = ObservedEpochs::default();
            for (offset, epoch) in (0..).zip(batches) {
                observed.add(LeaderEpoch(epoch), Offset(offset));
            }
            let epochs = observed.into_cache();
            let found = epochs.entries().iter().map(|it| (it.epoch.0, it.start_offset.0));
            assert_eq!(Vec::from_iter(found), expected, "{batches:?}");
        }
    }
}
