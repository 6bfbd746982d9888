//! Finds the offsets that no segment holds.

use std::ops::Range;

/// Disjoint, non-empty ranges of offsets, in order.
#[derive(Debug, Default)]
pub(super) struct Gaps(pub(super) Vec<Range<i64>>);

impl Gaps {
    /// Returns the parts of `wanted` that are in none of `held`.
    pub(super) fn of(wanted: Range<i64>, held: impl IntoIterator<Item = Range<i64>>) -> Self {
        let mut held: Vec<_> = held.into_iter().collect();
        held.sort_unstable_by_key(|range| range.start);
        let (mut gaps, mut next) = (Vec::new(), wanted.start);
        for range in held {
            gaps.push(next..range.start.min(wanted.end));
            next = next.max(range.end);
        }
        gaps.push(next..wanted.end);
        gaps.retain(|gap| !gap.is_empty());
        Self(gaps)
    }

    /// Whether one of `offsets` is in a gap.
    pub(super) fn overlap(&self, offsets: &Range<i64>) -> bool {
        let first = self.0.partition_point(|gap| gap.end <= offsets.start);
        !offsets.is_empty() && self.0.get(first).is_some_and(|gap| gap.start < offsets.end)
    }
}

/// Formats a non-empty range for messages.
pub(super) fn show(offsets: &Range<i64>) -> String {
    format!("the offsets {} to {}", offsets.start, offsets.end - 1)
}
