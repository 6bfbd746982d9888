//! Finds the aborted transactions that overlap a response. Each is indexed in the segment of its marker,
//! which may be any later one.

use std::ops::Range;

use ottla_protocol::ids::Offset;
use ottla_storage::AbortedTxn;

use super::error::Stop;
use super::part::Content;
use super::view::View;
use crate::Located;
use crate::layout::IndexKind;

/// The most transactions that are kept for later responses.
const KEPT_MAX: usize = 128;
/// The most segments that one poll examines.
const SEGMENTS_PER_POLL_MAX: usize = 10_000;
/// The number of following segments whose manifests are read ahead while the search waits.
const PREFETCH_SEGMENTS: usize = 16;

/// Returns the aborted transactions of the local log whose markers are at or above the start of the range
/// and that begin below its end. It must fail if the local log no longer reaches back to that start.
pub(super) type LocalAborts<'a> = &'a dyn Fn(Range<Offset>) -> Result<Vec<AbortedTxn>, Stop>;

/// The progress of one consumer's search, so that it reads each index once (KAFKA-16780).
#[derive(Debug, Clone)]
pub(super) struct AbortSearch {
    /// The markers below this offset have been examined.
    next: Offset,
    /// The last stable offset at the latest examined marker. Later markers abort nothing below it.
    stable: Offset,
    /// `found` includes each examined transaction that begins below this offset.
    complete_below: Offset,
    found: Vec<AbortedTxn>,
}

impl Default for AbortSearch {
    fn default() -> Self {
        let complete_below = Offset(i64::MAX);
        Self { next: Offset::NONE, stable: Offset::NONE, complete_below, found: Vec::new() }
    }
}

impl AbortSearch {
    /// Returns the aborted transactions that overlap `offsets`, whose start never decreases between calls.
    pub(super) fn collect(
        &mut self,
        view: View<'_>,
        offsets: Range<Offset>,
        local: LocalAborts<'_>,
    ) -> Result<Vec<AbortedTxn>, Stop> {
        let Range { start, end } = offsets;
        if end > self.complete_below {
            *self = Self::default();
        }
        self.found.retain(|txn| txn.last_offset >= start);
        self.next = self.next.max(start);
        let mut segments = 0;
        while self.stable < end && self.next < view.lineage.local_start {
            segments += 1;
            if segments > SEGMENTS_PER_POLL_MAX {
                return Err(Stop::Later(view.downloads.now()));
            }
            let located = view.locate(self.next, None)?;
            self.examine(view, &located, end)?;
        }
        let mut aborted: Vec<_> =
            self.found.iter().filter(|txn| txn.first_offset < end).copied().collect();
        if self.stable < end {
            aborted.extend(local(self.next..end)?);
        }
        Ok(aborted)
    }

    fn examine(&mut self, view: View<'_>, located: &Located, end: Offset) -> Result<(), Stop> {
        let segment = &located.segment;
        if !segment.is_txn_index_empty {
            let index = view.downloads.index(segment, IndexKind::Transactions, view.waiter);
            let index = index.inspect_err(|_| prefetch_manifests(view, located.end.plus(1)))?;
            let Content::Aborts(entries) = index else { unreachable!("the index has this kind") };
            let first = entries.partition_point(|txn| txn.last_offset < self.next);
            let later = entries.get(first..).unwrap_or_default();
            for txn in later.iter().take_while(|txn| txn.last_offset <= located.end) {
                let is_full = self.found.len() >= KEPT_MAX;
                // This response needs no later marker, so the next search resumes at this one.
                if is_full && self.stable >= end {
                    self.next = txn.last_offset;
                    return Ok(());
                }
                // Only a later response needs this transaction. That response starts the search over.
                if is_full && txn.first_offset >= end {
                    self.complete_below = self.complete_below.min(txn.first_offset);
                } else {
                    self.found.push(*txn);
                }
                self.stable = txn.last_stable_offset;
            }
        }
        self.next = located.end.plus(1);
        Ok(())
    }
}

/// Segments from older Kafka versions lack `is_txn_index_empty`, so only their manifests tell that they have no aborts.
fn prefetch_manifests(view: View<'_>, from: Offset) {
    let following = view.log.finished_from(from).take(PREFETCH_SEGMENTS);
    let remote = following.filter(|segment| segment.start < view.lineage.local_start);
    for segment in remote.filter(|segment| !segment.is_txn_index_empty) {
        view.downloads.prefetch_index(segment, None);
    }
}
