//! Changes that a machine has replayed but that are still above the high watermark.

use std::collections::VecDeque;

use ottla_protocol::ids::Offset;

use crate::machine::LogPosition;

/// Uncommitted changes, oldest first. Bounded by the records above the high watermark.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Uncommitted<T> {
    /// Each change with the base offset of its batch; a batch is committed as a whole.
    changes: VecDeque<(Offset, T)>,
    /// The base offset of the current step's batch; `None` while loading.
    batch: Option<Offset>,
}

impl<T> Default for Uncommitted<T> {
    fn default() -> Self {
        Self { changes: VecDeque::new(), batch: None }
    }
}

impl<T> Uncommitted<T> {
    /// Drops the committed changes and starts the next batch.
    pub(crate) fn advance(&mut self, position: LogPosition) {
        while self.changes.pop_front_if(|(at, _)| *at < position.high_watermark).is_some() {}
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
