//! Serves fetches, and reads ahead for consumers that fetch sequentially.

use std::time::Duration;

use ottla_locks::Mutex;
use ottla_protocol::ids::{Monotonic, Offset};
use ottla_replication::PartitionKey;
use ottla_replication::partition::{Isolation, Read};
use ottla_storage::{EpochEntry, is_exhausted_at};

use super::RemoteRecords;
use super::aborts::{AbortSearch, LocalAborts};
use super::cache::{ACTIVE, Limits, fill_limit};
use super::downloads::IDLE;
use super::error::Stop;
use super::recent::Recent;
use super::scan::{Cursor, Run, Scanner, UNINDEXED_BYTES_MAX};
use super::view::View;
use crate::Located;
use crate::layout::IndexKind;

const BLOCK_BYTES_MAX: u64 = 4 << 20;
/// The size of a consumer's first block, unless many consumers share the cache.
const FIRST_BLOCK_BYTES: u64 = 1 << 20;
/// Smaller blocks waste round trips. If the cache cannot hold one per consumer, the consumers take turns.
const BLOCK_BYTES_MIN: u64 = 256 << 10;
/// The bytes that are read ahead for each byte that a consumer has fetched.
const READ_AHEAD_GROWTH: u64 = 4;
const READ_AHEAD_SEGMENTS_MAX: usize = 64;
const RECOUNT_INTERVAL: Duration = Duration::from_millis(500);
/// The most streams that are examined for a response that includes a fetch offset.
const NEIGHBORS_MAX: usize = 16;

/// A fetch from one partition.
#[derive(Clone, Copy)]
pub(super) struct Fetch<'a> {
    pub(super) partition: PartitionKey,
    pub(super) read: &'a Read,
    /// The first offset that the isolation level hides.
    pub(super) bound: Offset,
    /// The first offset that the consumer does not need. Only the first batch may reach it.
    pub(super) wanted_end: Offset,
    pub(super) local_aborts: LocalAborts<'a>,
}

pub(super) enum Fetched {
    Records(RemoteRecords),
    /// No remote record is at or above the fetch offset. The local log continues at this offset.
    Local(Offset),
}

/// The consumers' positions. A consumer is recognized by fetching an offset within a response, or at its end.
#[derive(Default)]
pub(super) struct Streams {
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    streams: Recent<(PartitionKey, Offset), Stream>,
    active: u64,
    counted_at: Monotonic,
}

#[derive(Clone)]
struct Stream {
    /// The latest epoch of the lineage. With another one, the log may have other records.
    epoch: Option<EpochEntry>,
    /// The fetch offset, or a later one if no record lies between the two.
    next: Offset,
    cursor: Option<Cursor>,
    fetched_bytes: u64,
    aborts: AbortSearch,
    /// The previous fetch offset. Its entry stays for one more fetch, in case the response is discarded.
    previous: Option<Offset>,
    /// Whether the consumer has moved on from this fetch offset, so that the stream does not count as active.
    is_superseded: bool,
    /// The offset after the latest response to this fetch offset; -1 if there was none.
    served_until: Offset,
    /// The size of the first batch; 0 until it has been read.
    first_bytes: u32,
}

/// A consumer's part of the cache.
#[derive(Debug, Clone, Copy)]
struct Share {
    block_bytes: u64,
    read_ahead_bytes: u64,
}

/// The result of one poll, before its stream is saved.
enum Step {
    Run(Located, Run, RemoteRecords),
    Done(Fetched),
}

impl Streams {
    pub(super) fn fetch(&self, view: View<'_>, fetch: Fetch<'_>) -> Result<Fetched, Stop> {
        let (read, now) = (fetch.read, view.downloads.now());
        if read.offset >= fetch.bound || (read.bytes_max == 0 && !read.at_least_one_batch) {
            return Ok(Fetched::Records(RemoteRecords::default()));
        }
        let key = (fetch.partition, read.offset);
        let (mut stream, active) =
            self.table.lock().open(key, view.lineage.epochs.last().copied(), now);
        let share = Share::of(view.downloads.limits(), active);
        let (located, run, records) = match stream.step(view, fetch, share) {
            Ok(Step::Run(located, run, records)) => (located, run, records),
            Ok(Step::Done(fetched)) => {
                self.table.lock().streams.insert(key, stream, now);
                return Ok(fetched);
            }
            Err(stop) => {
                self.table.lock().streams.insert(key, stream, now);
                return Err(stop);
            }
        };
        let fetched_bytes = stream.fetched_bytes + run.records.len() as u64;
        let successor = Stream {
            next: run.next_offset,
            cursor: Some(run.next),
            fetched_bytes,
            previous: Some(read.offset),
            is_superseded: false,
            served_until: Offset::NONE,
            first_bytes: 0,
            ..stream.clone()
        };
        self.table.lock().advance(key, stream, successor, now);
        view.downloads.on_served(view.waiter);
        view.downloads.release(located.segment.id, run.positions);
        let window = share.read_ahead_bytes.min(fetched_bytes.saturating_mul(READ_AHEAD_GROWTH));
        let needs_aborts = run.is_transactional && read.isolation == Isolation::Committed;
        let block_bytes = share.read_ahead_block_bytes();
        ReadAhead { view, window, block_bytes, needs_aborts }.start(located, run.next.position);
        Ok(Fetched::Records(records))
    }

    pub(super) fn expire(&self, now: Monotonic) {
        self.table.lock().streams.expire(IDLE, now);
    }
}

impl Table {
    /// Returns the stream at a fetch offset, and the number of active streams.
    fn open(
        &mut self,
        key: (PartitionKey, Offset),
        epoch: Option<EpochEntry>,
        now: Monotonic,
    ) -> (Stream, u64) {
        if now.since(self.counted_at) >= RECOUNT_INTERVAL {
            let active = self.streams.within(ACTIVE, now).filter(|stream| !stream.is_superseded);
            self.active = active.count() as u64;
            self.counted_at = now;
        }
        if let Some(stream) = self.streams.get(&key).filter(|stream| stream.epoch == epoch) {
            return (stream.clone(), self.active);
        }
        if let Some(stream) = self.resume(key, epoch) {
            return (stream, self.active);
        }
        self.active += 1;
        let stream = Stream {
            epoch,
            next: key.1,
            cursor: None,
            fetched_bytes: 0,
            aborts: AbortSearch::default(),
            previous: None,
            is_superseded: false,
            served_until: Offset::NONE,
            first_bytes: 0,
        };
        (stream, self.active)
    }

    /// Continues the stream of a consumer that used only the beginning of a response, as share groups and
    /// paused consumers do. A new stream would need the offset index and shrink every consumer's [`Share`].
    fn resume(&mut self, key: (PartitionKey, Offset), epoch: Option<EpochEntry>) -> Option<Stream> {
        let (partition, offset) = key;
        let (previous, served) = self
            .streams
            .before(key)
            .take(NEIGHBORS_MAX)
            .find(|(at, it)| at.0 == partition && it.epoch == epoch && offset < it.served_until)
            .map(|(at, it)| (at.1, it.clone()))?;
        if let Some(unused) = self.streams.get_mut(&(partition, served.served_until)) {
            unused.is_superseded = true;
        }
        Some(Stream {
            next: served.next.max(offset),
            previous: Some(previous),
            is_superseded: false,
            served_until: Offset::NONE,
            first_bytes: 0,
            ..served
        })
    }

    fn advance(
        &mut self,
        key: (PartitionKey, Offset),
        stream: Stream,
        successor: Stream,
        now: Monotonic,
    ) {
        // Another consumer may have arrived at the previous offset meanwhile.
        if let Some(previous) = stream.previous.map(|offset| (key.0, offset))
            && self.streams.get(&previous).is_some_and(|stream| stream.is_superseded)
        {
            self.streams.remove(&previous);
        }
        let served = Stream { is_superseded: true, served_until: successor.next, ..stream };
        self.streams.insert(key, served, now);
        self.streams.insert((key.0, successor.next), successor, now);
    }
}

impl Stream {
    fn step(&mut self, view: View<'_>, fetch: Fetch<'_>, share: Share) -> Result<Step, Stop> {
        let read = fetch.read;
        let fits = |size: u32| read.at_least_one_batch || size <= read.bytes_max;
        // A large batch waits for its partition's turn to come first, and is not verified on every fetch.
        if !fits(self.first_bytes) {
            return Ok(Step::Done(Fetched::Records(RemoteRecords::default())));
        }
        let block_bytes = share.block_bytes.min(self.fetched_bytes.max(FIRST_BLOCK_BYTES)) as u32;
        while self.next < view.lineage.local_start {
            let located = view.locate(self.next, self.cursor.map(|cursor| cursor.segment))?;
            let cursor = Cursor::seek(view, &located.segment, self.cursor, self.next)?;
            let mut scanner = Scanner::new(view, &located, self.cursor.insert(cursor), block_bytes);
            let mut found = scanner.find(self.next)?;
            // Some clients make no progress on a response without records.
            while let Some(empty) = found.filter(|it| it.last.plus(1) < fetch.bound)
                && (empty.is_empty || is_exhausted_at(scanner.bytes(&empty), self.next))
            {
                let after = empty.last.plus(1);
                if after >= view.lineage.local_start {
                    // The stream stays before the batch, because a consumer whose bound is here needs it.
                    return Ok(Step::Done(Fetched::Local(after)));
                }
                self.next = after;
                found = scanner.find(after)?;
            }
            let Some(first) = found else {
                // Compaction may have emptied the end of the segment's range (KAFKA-15388).
                scanner.close();
                self.next = located.end.plus(1);
                continue;
            };
            scanner.release();
            self.first_bytes = first.size;
            if !fits(first.size) || first.last >= fetch.bound {
                return Ok(Step::Done(Fetched::Records(RemoteRecords::default())));
            }
            let run = scanner.run(&first, fetch.bound.min(fetch.wanted_end), read.bytes_max);
            let aborted = if run.is_transactional && read.isolation == Isolation::Committed {
                self.aborts.collect(view, self.next..run.next_offset, fetch.local_aborts)?
            } else {
                Vec::new()
            };
            let records = RemoteRecords { records: run.records.clone(), aborted };
            return Ok(Step::Run(located, run, records));
        }
        Ok(Step::Done(Fetched::Local(self.next)))
    }
}

impl Share {
    /// Divides the cache so that every stream can hold its current block and at least two more.
    fn of(limits: Limits, streams: u64) -> Self {
        let total = fill_limit(limits.block_bytes);
        let share = total / streams.max(1);
        let block_bytes = (share / 3).clamp(BLOCK_BYTES_MIN, BLOCK_BYTES_MAX).min(total / 4).max(1);
        let spare = if share >= 3 * block_bytes { share - block_bytes } else { 0 };
        Self { block_bytes, read_ahead_bytes: limits.read_ahead_bytes.min(spare) }
    }

    /// Returns a block size that fits into the read-ahead twice.
    fn read_ahead_block_bytes(self) -> u32 {
        self.block_bytes.min(BLOCK_BYTES_MIN.max(self.read_ahead_bytes / 2)) as u32
    }
}

struct ReadAhead<'a> {
    view: View<'a>,
    window: u64,
    block_bytes: u32,
    needs_aborts: bool,
}

impl ReadAhead<'_> {
    /// Queues the blocks within the window after `position`, and the manifests within twice that distance.
    fn start(&self, mut located: Located, mut position: u32) {
        let View { downloads, log, lineage, .. } = self.view;
        let (mut distance, mut is_position_known) = (0, true);
        for _ in 0..READ_AHEAD_SEGMENTS_MAX {
            if distance >= self.window.saturating_mul(2) {
                return;
            }
            let segment = &located.segment;
            if is_position_known {
                let end = u64::from(position) + self.window.saturating_sub(distance);
                let end = u32::try_from(end).unwrap_or(u32::MAX);
                downloads.prefetch_blocks(segment, position..end, self.block_bytes);
            } else {
                downloads.prefetch_index(segment, Some(IndexKind::Offset));
            }
            if self.needs_aborts && !segment.is_txn_index_empty {
                downloads.prefetch_index(segment, Some(IndexKind::Transactions));
            }
            distance += u64::from(segment.size_bytes - position);
            let next = located.end.plus(1);
            if next >= lineage.local_start {
                return;
            }
            let Some(following) = log.find(next, lineage) else { return };
            is_position_known = following.segment.start == next
                || following.segment.size_bytes <= UNINDEXED_BYTES_MAX;
            (located, position) = (following, 0);
        }
    }
}
