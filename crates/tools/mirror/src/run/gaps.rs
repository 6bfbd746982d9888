//! The offsets of a partition that the source deleted before they were copied.

use std::ops::Range;

const GAPS_MAX: usize = 16;

/// The skipped ranges, by offset. Beyond [`GAPS_MAX`], the last one also covers copied offsets.
#[derive(Debug, Default)]
pub(super) struct Gaps(Vec<Range<i64>>);

impl Gaps {
    pub(super) fn push(&mut self, gap: Range<i64>) {
        let is_full = self.0.len() >= GAPS_MAX;
        match self.0.last_mut() {
            Some(last) if is_full => last.end = gap.end,
            _ => self.0.push(gap),
        }
    }

    pub(super) fn overlaps(&self, offsets: &Range<i64>) -> bool {
        self.0.iter().any(|gap| gap.start < offsets.end && offsets.start < gap.end)
    }

    /// Removes the gaps that end at or before `offset`.
    pub(super) fn remove_before(&mut self, offset: i64) {
        self.0.retain(|gap| gap.end > offset);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_list_omits_no_skipped_offset() {
        let mut gaps = Gaps::default();
        (0..100).for_each(|at| gaps.push(at * 10..at * 10 + 1));
        assert_eq!(gaps.0.len(), GAPS_MAX);
        assert!((0..100).all(|at| gaps.overlaps(&(at * 10..at * 10 + 1))));
        assert!(!gaps.overlaps(&(1..10)));
        gaps.remove_before(991);
        assert!(gaps.0.is_empty());
    }
}
