//! Tracks up to which time the published metadata image is known to be complete.

use ottla_protocol::ids::{Monotonic, Offset};

/// Evidence that all metadata that was committed before `at` lies below the offset `end`.
#[derive(Debug, Clone, Copy)]
struct Confirmation {
    end: Offset,
    at: Monotonic,
}

/// The confirmations of the metadata quorum, which apply once the published image has caught up with them.
#[derive(Debug, Default)]
pub(crate) struct Freshness {
    /// The oldest confirmation that the image has not reached. Newer ones could stay ahead of a slow publisher forever.
    pending: Option<Confirmation>,
    current_as_of: Option<Monotonic>,
}

impl Freshness {
    pub(crate) fn confirm(&mut self, end: Offset, at: Monotonic, published_end: Offset) {
        self.current_as_of(published_end);
        self.pending.get_or_insert(Confirmation { end, at });
    }

    /// Returns the time of the latest confirmation that an image up to `published_end` has reached.
    pub(crate) fn current_as_of(&mut self, published_end: Offset) -> Option<Monotonic> {
        if let Some(reached) = self.pending.take_if(|pending| pending.end <= published_end) {
            self.current_as_of = Some(reached.at);
        }
        self.current_as_of
    }
}
