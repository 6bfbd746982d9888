//! Measures the lag in time: when was the last end of the source seen that the mirror has passed?

use std::collections::VecDeque;

/// The ends of a source partition that the mirror has yet to pass, each with the time when it was seen.
#[derive(Default)]
pub(super) struct Ends(VecDeque<(i64, i64)>);

/// An end of a source partition, from a fetch response.
#[derive(Clone, Copy)]
pub(super) struct End {
    pub(super) offset: i64,
    /// When the fetch was sent.
    pub(super) seen_ms: i64,
}

impl Ends {
    /// Adds the latest end, and moves `passed_ms` to the time of the last one that `position` has passed. Returns
    /// whether there is such an end.
    pub(super) fn advance(&mut self, end: End, position: i64, passed_ms: &mut Option<i64>) -> bool {
        if end.offset <= position {
            self.0.clear();
            self.0.shrink_to(4);
            *passed_ms = Some(end.seen_ms);
            return true;
        }
        let mut has_passed = false;
        while let Some((_, seen_ms)) = self.0.pop_front_if(|(offset, _)| *offset <= position) {
            *passed_ms = (*passed_ms).max(Some(seen_ms));
            has_passed = true;
        }
        // The spacing grows with the lag, so the queue is short, and the lag is exact to a sixteenth.
        let spacing_ms = (passed_ms.map_or(0, |it| end.seen_ms.saturating_sub(it)) / 16).max(100);
        if self.0.back().is_none_or(|(_, seen_ms)| end.seen_ms - seen_ms >= spacing_ms) {
            self.0.push_back((end.offset, end.seen_ms));
        }
        has_passed
    }
}
