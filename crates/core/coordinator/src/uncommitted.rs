//! Tracks the changes that a coordinator has applied in memory, but whose records are still above
//! the high watermark.

use std::collections::VecDeque;

use ottla_protocol::ids::Offset;

use crate::machine::LogPosition;

/// An empty queue frees a larger buffer, so that a mass expiry leaves none behind.
const IDLE_CAPACITY_MAX: usize = 16;

/// A queue of the changes whose records are still above the high watermark, oldest first. The
/// number of such records bounds the queue's length.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Uncommitted<T> {
    /// The changes, each with the base offset of its record batch. The base offset is enough,
    /// because the high watermark passes a whole batch at once.
    changes: VecDeque<(Offset, T)>,
    /// The base offset of the record batch that is appended next. New changes are stored with this
    /// offset. It is `None` while loading, when changes are not tracked.
    batch: Option<Offset>,
}

impl<T> Default for Uncommitted<T> {
    fn default() -> Self {
        Self { changes: VecDeque::new(), batch: None }
    }
}

impl<T> Uncommitted<T> {
    /// Drops the changes that are now below the high watermark. Changes that are pushed after this
    /// call belong to the record batch that starts at `position.log_end`.
    pub(crate) fn advance(&mut self, position: LogPosition) {
        while self.changes.pop_front_if(|(at, _)| *at < position.high_watermark).is_some() {}
        if self.changes.is_empty() && self.changes.capacity() > IDLE_CAPACITY_MAX {
            self.changes = VecDeque::new();
        }
        self.batch = Some(position.log_end);
    }

    pub(crate) fn push(&mut self, change: T) {
        self.changes.extend(self.batch.map(|batch| (batch, change)));
    }

    pub(crate) fn newest_first(&self) -> impl Iterator<Item = &T> {
        self.changes.iter().rev().map(|(_, change)| change)
    }

    pub(crate) fn contains(&self, change: &T) -> bool
    where
        T: PartialEq,
    {
        self.newest_first().any(|other| other == change)
    }
}
