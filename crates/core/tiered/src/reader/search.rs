//! Searches the remote records by timestamp, for ListOffsets (KIP-1075).

use ottla_locks::Mutex;
use ottla_protocol::Uuid;
use ottla_protocol::ids::{Monotonic, Offset, Timestamp};
use ottla_protocol::records::{BatchView, WalkLimits, records};
use ottla_replication::PartitionKey;
use ottla_storage::{EpochEntry, FoundTimestamp};

use super::cache::fill_limit;
use super::downloads::IDLE;
use super::error::{RemoteReadError, Stop};
use super::part::Content;
use super::recent::Recent;
use super::scan::{Batch, Cursor, Scanner, UNINDEXED_BYTES_MAX, hint};
use super::view::View;
use crate::layout::IndexKind;
use crate::{Lineage, Located, RemoteLog};

/// The most that a batch may inflate to, as in a search of the local log.
const LIMITS: WalkLimits = WalkLimits { inflated_bytes_max: 1 << 30 };
/// The size of a search's first block. It doubles with each poll of a longer scan.
const FIRST_BLOCK_BYTES: u32 = 128 << 10;
const BLOCK_BYTES_MAX: u32 = 4 << 20;

/// The progress of the searches. Requests for the same timestamp share it.
#[derive(Default)]
pub(super) struct Searches {
    progress: Mutex<Recent<(PartitionKey, Goal), Search>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Goal {
    /// The first record at or after this timestamp.
    First(Timestamp),
    /// The largest timestamp.
    Largest,
}

#[derive(Debug, Clone, Copy)]
struct Search {
    /// The lineage's latest epoch and log start offset. The progress is void when they change.
    origin: (Option<EpochEntry>, Offset),
    /// The batches that end below this offset cannot change the result.
    next: Offset,
    /// The segment whose time index has been applied to `next`.
    segment: Option<Uuid>,
    cursor: Option<Cursor>,
    /// The largest timestamp so far, for [`Goal::Largest`].
    largest: Timestamp,
    block_bytes: u32,
}

impl Searches {
    /// Returns the first record below the local start offset whose timestamp is `target` or later.
    pub(super) fn first_at(
        &self,
        view: View<'_>,
        partition: PartitionKey,
        target: Timestamp,
    ) -> Result<Option<FoundTimestamp>, Stop> {
        let goal = Goal::First(target);
        self.resume(view, (partition, goal), |search| search.walk(view, goal))
    }

    /// Returns the first record with the largest timestamp below the local start offset (KIP-734).
    pub(super) fn largest(
        &self,
        view: View<'_>,
        partition: PartitionKey,
    ) -> Result<Option<FoundTimestamp>, Stop> {
        // The metadata is exact for a segment that lies wholly in the range. The others need a scan.
        let mut known = Timestamp::NONE;
        for_each_range(view.log, view.lineage, |Located { segment, end }| {
            if segment.start >= view.lineage.log_start && segment.end == end {
                known = known.max(segment.max_timestamp);
            }
        })
        .map_err(Stop::Failed)?;
        let largest = self.resume(view, (partition, Goal::Largest), |search| {
            search.largest = search.largest.max(known);
            search.walk(view, Goal::Largest).map(|_| search.largest)
        })?;
        if largest < Timestamp(0) {
            return Ok(None);
        }
        self.first_at(view, partition, largest)
    }

    pub(super) fn expire(&self, now: Monotonic) {
        self.progress.lock().expire(IDLE, now);
    }

    fn resume<T>(
        &self,
        view: View<'_>,
        key: (PartitionKey, Goal),
        work: impl FnOnce(&mut Search) -> T,
    ) -> T {
        let origin = (view.lineage.epochs.last().copied(), view.lineage.log_start);
        let known = self.progress.lock().get(&key).copied();
        let mut search = known.filter(|search| search.origin == origin).unwrap_or(Search {
            origin,
            next: view.lineage.log_start,
            segment: None,
            cursor: None,
            largest: Timestamp::NONE,
            block_bytes: FIRST_BLOCK_BYTES,
        });
        let before = search.cursor;
        let result = work(&mut search);
        if before.zip(search.cursor).is_some_and(|(old, new)| old.position != new.position) {
            search.block_bytes = BLOCK_BYTES_MAX.min(search.block_bytes * 2);
        }
        self.progress.lock().insert(key, search, view.downloads.now());
        result
    }
}

/// Passes `visit` the segments that cover the log start offset up to the local start offset.
pub(super) fn for_each_range(
    log: &RemoteLog,
    lineage: &Lineage,
    mut visit: impl FnMut(Located),
) -> Result<(), RemoteReadError> {
    let mut next = lineage.log_start;
    while next < lineage.local_start {
        let mut located = log.find(next, lineage).ok_or(RemoteReadError::NoSegment(next))?;
        located.end = located.end.min(lineage.local_start.plus(-1));
        next = located.end.plus(1);
        visit(located);
    }
    Ok(())
}

impl Search {
    /// Returns the smallest timestamp that matters.
    const fn target(&self, goal: Goal) -> Timestamp {
        match goal {
            Goal::First(target) => target,
            Goal::Largest => Timestamp(self.largest.0.saturating_add(1)),
        }
    }

    fn walk(&mut self, view: View<'_>, goal: Goal) -> Result<Option<FoundTimestamp>, Stop> {
        while self.next < view.lineage.local_start {
            let mut located = view.locate(self.next, self.segment)?;
            located.end = located.end.min(view.lineage.local_start.plus(-1));
            if located.segment.max_timestamp >= self.target(goal) {
                self.apply_time_index(view, &located, goal)?;
                if let Some(found) = self.scan(view, &located, goal)? {
                    return Ok(Some(found));
                }
            }
            (self.next, self.segment, self.cursor) = (located.end.plus(1), None, None);
        }
        Ok(None)
    }

    /// An entry of the time index has the largest timestamp up to its offset, and the batch that holds it.
    fn apply_time_index(
        &mut self,
        view: View<'_>,
        located: &Located,
        goal: Goal,
    ) -> Result<(), Stop> {
        let segment = &located.segment;
        if self.segment != Some(segment.id)
            && segment.size_bytes > UNINDEXED_BYTES_MAX
            && let Some(Content::Times(entries)) = hint(view, segment, IndexKind::Time)?
        {
            let count = entries.partition_point(|(timestamp, offset)| match goal {
                Goal::First(target) => *offset <= located.end && *timestamp < target,
                Goal::Largest => *offset <= located.end,
            });
            if let Some((_, offset)) = count.checked_sub(1).and_then(|at| entries.get(at)) {
                self.next = self.next.max(*offset);
            }
        }
        self.segment = Some(segment.id);
        Ok(())
    }

    fn scan(
        &mut self,
        view: View<'_>,
        located: &Located,
        goal: Goal,
    ) -> Result<Option<FoundTimestamp>, Stop> {
        let log_start = view.lineage.log_start;
        let share = (fill_limit(view.downloads.limits().block_bytes) / 4).max(1);
        let block_bytes = share.min(self.block_bytes.into()) as u32;
        let cursor = Cursor::seek(view, &located.segment, self.cursor, self.next)?;
        let mut scanner = Scanner::new(view, located, self.cursor.insert(cursor), block_bytes);
        let mut found = None;
        while let Some(batch) = scanner.find(self.next)? {
            let candidates = || records_from(&batch, scanner.bytes(&batch), log_start);
            match goal {
                Goal::First(target) if batch.max_timestamp >= target => {
                    found = candidates().find(|record| record.timestamp >= target);
                }
                Goal::First(_) => {}
                Goal::Largest if batch.base >= log_start => {
                    self.largest = self.largest.max(batch.max_timestamp);
                }
                Goal::Largest => {
                    let timestamps = candidates().map(|record| record.timestamp);
                    self.largest = timestamps.fold(self.largest, Timestamp::max);
                }
            }
            let is_settled = goal == Goal::Largest && self.largest >= located.segment.max_timestamp;
            if found.is_some() || is_settled {
                break;
            }
            self.next = batch.last.plus(1);
        }
        scanner.close();
        Ok(found)
    }
}

/// Returns a batch's records from `log_start` on. A message of format 0 or 1 counts as
/// one record, and a batch that cannot be decoded has none.
fn records_from<'a>(
    batch: &Batch,
    bytes: &'a [u8],
    log_start: Offset,
) -> impl Iterator<Item = FoundTimestamp> + use<'a> {
    let Batch { last, max_timestamp, leader_epoch, is_legacy, .. } = *batch;
    let decoded = BatchView::parse(bytes).ok().and_then(|view| records(&view, &LIMITS).ok());
    let decoded = decoded.into_iter().flatten().map_while(Result::ok);
    decoded
        .map(|record| (record.offset, record.timestamp))
        .chain(is_legacy.then_some((last, max_timestamp)))
        .filter(move |(offset, _)| *offset >= log_start)
        .map(move |(offset, timestamp)| FoundTimestamp { offset, timestamp, leader_epoch })
}
