//! The dead letters that one progress group has written in a partition, as the metadata of its committed offset stores them.

use std::fmt;
use std::ops::Range;

use crate::client::admin::groups::CommittedOffset;

/// Begins the metadata, before ranges such as `3..17,20..21`.
const EXACT: &str = "written=";
/// The same, if the ranges also contain dead letters that were not written.
const INEXACT: &str = "written~";

/// This many ranges fit the default of `offset.metadata.max.bytes`, whatever their offsets are.
const RANGES_MAX: usize = 90;

/// Offset ranges that contain every written dead letter.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Written {
    /// In ascending order, without overlaps.
    ranges: Vec<Range<i64>>,
    /// Whether they may contain other dead letters too.
    pub(super) is_inexact: bool,
}

impl Written {
    /// An earlier release and a reset leave no metadata, so any earlier dead letter may have been written.
    pub(super) fn of(committed: &CommittedOffset) -> Self {
        Self::parse(&committed.metadata).unwrap_or_else(|| {
            let ranges = Vec::from_iter(Some(0..committed.offset).filter(|it| !it.is_empty()));
            Self { is_inexact: !ranges.is_empty(), ranges }
        })
    }

    fn parse(metadata: &str) -> Option<Self> {
        let list = metadata.strip_prefix(EXACT).or_else(|| metadata.strip_prefix(INEXACT))?;
        let range = |text: &str| {
            let (start, end) = text.split_once("..")?;
            Some(start.parse().ok()?..end.parse().ok()?)
        };
        let ranges: Vec<Range<i64>> =
            list.split_terminator(',').map(range).collect::<Option<_>>()?;
        let is_valid = ranges.iter().all(|range| 0 <= range.start && !range.is_empty())
            && ranges.is_sorted_by(|a, b| a.end <= b.start);
        is_valid.then(|| Self { ranges, is_inexact: metadata.starts_with(INEXACT) })
    }

    /// Returns the range that contains `offset`.
    pub(super) fn range_of(&self, offset: i64) -> Option<&Range<i64>> {
        let index = self.ranges.partition_point(|range| range.end <= offset);
        self.ranges.get(index).filter(|range| range.contains(&offset))
    }

    /// Adds a dead letter. The offsets between `previous` and `offset` have none.
    pub(super) fn add(&mut self, offset: i64, previous: i64) {
        if self.range_of(offset).is_some() {
            return;
        }
        let index = self.ranges.partition_point(|range| range.end <= offset);
        match index.checked_sub(1).and_then(|before| self.ranges.get_mut(before)) {
            Some(before) if before.end > previous => before.end = offset + 1,
            _ => self.ranges.insert(index, offset..offset + 1),
        }
        if self.ranges.len() > RANGES_MAX {
            // The oldest dead letters are the first that retention deletes.
            let oldest = self.ranges.remove(0);
            if let Some(next) = self.ranges.first_mut() {
                next.start = oldest.start;
            }
            self.is_inexact = true;
        }
    }
}

impl fmt::Display for Written {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ranges: Vec<_> =
            self.ranges.iter().map(|it| format!("{}..{}", it.start, it.end)).collect();
        write!(f, "{}{}", if self.is_inexact { INEXACT } else { EXACT }, ranges.join(","))
    }
}

#[cfg(test)]
mod tests {
    use ottla_testkit::Rng;

    use super::*;

    fn read(metadata: &str) -> Written {
        Written::of(&CommittedOffset {
            offset: 7,
            leader_epoch: None,
            metadata: metadata.to_owned(),
        })
    }

    #[test]
    fn the_metadata_has_every_written_dead_letter_and_says_whether_it_has_others() {
        for seed in 0..200 {
            let mut rng = Rng::new(seed);
            let mut written = Written::default();
            let mut letters: Vec<(i64, bool)> = Vec::new();
            for _ in 0..rng.below(700) {
                let previous = letters.last().map_or(i64::MAX / 2, |(offset, _)| *offset);
                let offset = previous + 1 + rng.below(3) as i64;
                letters.push((offset, rng.chance(2, 3)));
                if letters[letters.len() - 1].1 {
                    written.add(offset, previous);
                }
            }
            let metadata = written.to_string();
            assert!(metadata.len() <= 4096 && read(&metadata) == written, "seed {seed}");
            for (offset, is_written) in letters {
                let is_listed = written.range_of(offset).is_some();
                assert!(
                    is_listed == is_written || (is_listed && written.is_inexact),
                    "seed {seed}"
                );
            }
        }
    }

    #[test]
    fn other_metadata_means_that_any_earlier_dead_letter_may_be_written() {
        for metadata in ["", "written=5..3", "written=4..6,1..2", "written=x", "note"] {
            assert_eq!(read(metadata).to_string(), "written~0..7", "{metadata}");
        }
    }
}
