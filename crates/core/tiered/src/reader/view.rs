//! A snapshot of a partition's lineage and remote segments, for one poll.

use std::sync::Arc;

use ottla_protocol::Uuid;
use ottla_protocol::ids::Offset;
use ottla_runtime::wait::Waiter;

use super::downloads::Downloads;
use super::error::{RemoteReadError, Stop};
use crate::{Lineage, Located, RemoteLog, RemoteSegment, SegmentState};

/// The most segments that are examined for an intact copy of a damaged one.
const ALTERNATIVES_MAX: usize = 8;

/// A snapshot of a partition's two tiers, and the request that reads them.
#[derive(Clone, Copy)]
pub(super) struct View<'a> {
    pub(super) downloads: &'a Arc<Downloads>,
    pub(super) log: &'a RemoteLog,
    pub(super) lineage: &'a Lineage,
    pub(super) waiter: &'a Arc<Waiter>,
}

impl View<'_> {
    /// Finds the segment to read `offset` from. Where segments overlap, it stays with the `current` one, and
    /// avoids damaged ones.
    pub(super) fn locate(&self, offset: Offset, current: Option<Uuid>) -> Result<Located, Stop> {
        let usable = |segment: &Arc<RemoteSegment>| {
            let end = self.lineage.shared_end(segment)?;
            (segment.state == SegmentState::CopyFinished && (segment.start..=end).contains(&offset))
                .then(|| Located { segment: Arc::clone(segment), end })
        };
        let is_intact = |located: &Located| {
            !self.downloads.inspect(|_, faults| faults.is_damaged(located.segment.id))
        };
        let found = current.and_then(|id| self.log.get(id)).and_then(usable);
        let found = found.or_else(|| self.log.find(offset, self.lineage));
        let found = found.ok_or(Stop::Failed(RemoteReadError::NoSegment(offset)))?;
        if is_intact(&found) {
            return Ok(found);
        }
        let mut others = self.log.finished_from(offset).take(ALTERNATIVES_MAX).filter_map(usable);
        Ok(others.find(is_intact).unwrap_or(found))
    }
}
