//! Scans a topic from the newest records to the oldest.
//!
//! Kafka reads only forward, so each partition is read in windows of offsets, each below the previous one. A
//! window counts only if one fetch covers all of it and its matches fit in memory. It doubles while that
//! succeeds, which also crosses compaction gaps quickly, and shrinks when it fails.
//!
//! The partitions are merged by timestamp: a match is returned once every other partition has been scanned
//! back to its time. Within a partition, the order is always by descending offset.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::ops::ControlFlow;

use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::records::Record;

use super::batches::{self, Entry};
use super::rows::{self, Row, RowBuilder};
use super::scan::{FETCH_PARTITIONS_MAX, Scan};
use super::source::{Bounds, Fetched, Source};
use crate::handlers::Handled;

/// The smallest first window of a search, in offsets.
const SEARCH_WINDOW_MIN: usize = 64;
/// A window with this many records stops growing.
const WINDOW_RECORDS: usize = 5000;
/// The windows of up to this many partitions share half the size of a response.
const WINDOW_SHARES_MAX: usize = 64;
/// All lanes together hold matches for up to this many responses.
const BUFFERED_RESPONSES_MAX: usize = 4;

/// The `older` value of a response: `PARTITION:OFFSET:TIMESTAMP[:WINDOW]` for each unfinished partition,
/// separated by commas.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Cursor {
    /// With their timestamps, the next request can merge without first reading every partition.
    heads: BTreeMap<i32, Head>,
    /// The window of each partition that is crossing a gap, so that the next request does not start over.
    windows: BTreeMap<i32, i64>,
}

/// The upper bound of what a partition has yet to return. The order is that of the merge.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Head {
    timestamp: i64,
    /// Exclusive.
    offset: i64,
    partition: i32,
}

/// The state of one partition during a request.
struct Lane {
    bounds: Bounds,
    /// The bound of the records that have not been scanned.
    unscanned: Head,
    /// The matches that have not been returned, by ascending offset.
    matches: VecDeque<Row>,
    /// The number of offsets in the next window.
    window: i64,
    /// Whether the last window had no records.
    is_in_gap: bool,
}

/// The unfinished partitions, by their heads.
#[derive(Default)]
struct Lanes {
    by_head: BTreeMap<Head, Lane>,
    /// The size of all their matches.
    bytes: usize,
}

impl Cursor {
    /// The cursor at the end of each partition, wherever that is when the partition is first read.
    pub(super) fn newest<'a>(partitions: impl Iterator<Item = &'a i32>) -> Self {
        let head = |partition| Head { timestamp: i64::MAX, offset: i64::MAX, partition };
        let heads = partitions.map(|partition| (*partition, head(*partition))).collect();
        Self { heads, windows: BTreeMap::new() }
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let number = |text: &str| if text.is_empty() { Some(i64::MAX) } else { text.parse().ok() };
        let mut cursor = Self::default();
        for part in text.split(',') {
            let mut fields = part.splitn(4, ':');
            let partition = fields.next()?.parse().ok()?;
            let (offset, timestamp) = (number(fields.next()?)?, number(fields.next()?)?);
            cursor.heads.insert(partition, Head { timestamp, offset, partition });
            if let Some(window) = fields.next() {
                cursor.windows.insert(partition, window.parse().ok().filter(|size| *size > 0)?);
            }
        }
        Some(cursor)
    }

    pub(super) fn contains(&self, partition: i32) -> bool {
        self.heads.contains_key(&partition)
    }

    /// Whether every partition has been scanned back to its log start offset.
    pub(super) fn is_finished(&self) -> bool {
        self.heads.is_empty()
    }

    /// The number of offsets that are left in the available partitions.
    pub(super) fn remaining(
        &self,
        bounds: &BTreeMap<i32, Bounds>,
        unavailable: &BTreeMap<i32, String>,
    ) -> i64 {
        let heads = self.heads.values().filter(|head| !unavailable.contains_key(&head.partition));
        let counts =
            heads.filter_map(|head| Some(head.offset - bounds.get(&head.partition)?.start));
        counts.fold(0, i64::saturating_add)
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let number =
            |number| if number == i64::MAX { String::new() } else { i64::to_string(&number) };
        let parts = self.heads.values().map(|Head { timestamp, offset, partition }| {
            let window = self.windows.get(partition).map(|size| format!(":{size}"));
            let (offset, timestamp) = (number(*offset), number(*timestamp));
            format!("{partition}:{offset}:{timestamp}{}", window.unwrap_or_default())
        });
        f.write_str(&parts.collect::<Vec<_>>().join(","))
    }
}

/// Adds the matching records before `cursor` to the scan, and returns the cursor of the rest. Unavailable
/// partitions stay in the cursor, so that a later request tries them again.
pub(super) async fn run(
    scan: &mut Scan<'_, impl Source>,
    bounds: &BTreeMap<i32, Bounds>,
    cursor: Cursor,
) -> Handled<Cursor> {
    // A first window has four times its partition's even share of the rows, but not more than all of them.
    let share = (4 * scan.limits.rows / cursor.heads.len().max(1)).min(scan.limits.rows);
    let window = share.max(if scan.builder.has_filter() { SEARCH_WINDOW_MIN } else { 2 }) as i64;
    let (mut lanes, mut rest) = (Lanes::default(), Cursor::default());
    for (partition, head) in cursor.heads {
        if let Some(&bounds) = bounds.get(&partition) {
            let unscanned = Head { offset: head.offset.min(bounds.end), ..head };
            let gap_window = cursor.windows.get(&partition).copied();
            let (window, is_in_gap) = (gap_window.unwrap_or(window), gap_window.is_some());
            lanes.insert(Lane { bounds, unscanned, matches: VecDeque::new(), window, is_in_gap });
        } else if scan.unavailable.contains_key(&partition) {
            rest.heads.insert(partition, head);
        }
    }
    let mut has_advanced = false;
    while !scan.is_full() && !lanes.by_head.is_empty() {
        if let Some(row) = lanes.pop_match() {
            scan.push(row);
            has_advanced = true;
        } else if has_advanced && scan.is_exhausted() {
            break;
        } else {
            has_advanced |= read_windows(scan, &mut lanes, &mut rest).await?;
        }
    }
    for (head, lane) in lanes.by_head {
        rest.heads.insert(head.partition, head);
        rest.windows.extend(lane.is_in_gap.then_some((head.partition, lane.window)));
    }
    Ok(rest)
}

/// Reads a window of the partition that holds up the merge, and of others with the same leader. Moves those
/// that fail to `failed`. Returns whether a head has moved.
async fn read_windows(
    scan: &mut Scan<'_, impl Source>,
    lanes: &mut Lanes,
    failed: &mut Cursor,
) -> Handled<bool> {
    let Some(leader) = lanes.by_head.values().next_back().map(|lane| lane.bounds.leader) else {
        return Ok(false);
    };
    let newest_first = lanes.by_head.iter().rev();
    let (heads, wanted): (Vec<_>, Vec<_>) = newest_first
        .filter(|(_, lane)| lane.bounds.leader == leader && lane.matches.is_empty())
        .take(FETCH_PARTITIONS_MAX)
        .map(|(head, lane)| (*head, (head.partition, lane.window_start())))
        .unzip();
    let mut results = scan.fetch(leader, &wanted).await?;
    let window_bytes = scan.limits.bytes.div_ceil(2 * lanes.by_head.len().min(WINDOW_SHARES_MAX));
    let lanes_bytes_max = BUFFERED_RESPONSES_MAX * scan.limits.bytes;
    let mut has_advanced = false;
    for (index, head) in heads.into_iter().enumerate() {
        // Read ahead for one response only, except in partitions whose newest timestamp the merge still lacks.
        let ahead_bytes_max =
            if head.timestamp == i64::MAX { lanes_bytes_max } else { scan.limits.bytes };
        if index > 0 && (scan.is_exhausted() || lanes.bytes >= ahead_bytes_max) {
            break;
        }
        let Some(result) = results.remove(&head.partition) else { continue };
        let Some(mut lane) = lanes.remove(&head) else { continue };
        let error = match result {
            Fetched::Data(data) => lane.read_window(scan, &data, window_bytes).err(),
            Fetched::Failed(error) => Some(error),
            Fetched::Deleted(start) => {
                lane.bounds.start = start;
                None
            }
        };
        if let Some(error) = error {
            scan.unavailable.insert(head.partition, error);
            failed.heads.insert(head.partition, head);
            continue;
        }
        has_advanced |= lane.head() != head;
        lanes.insert(lane);
        lanes.shrink_to(lanes_bytes_max);
    }
    Ok(has_advanced)
}

impl Lanes {
    /// Adds a lane, unless it is finished.
    fn insert(&mut self, lane: Lane) {
        if !lane.matches.is_empty() || lane.unscanned.offset > lane.bounds.start {
            self.bytes += lane.bytes();
            self.by_head.insert(lane.head(), lane);
        }
    }

    fn remove(&mut self, head: &Head) -> Option<Lane> {
        self.by_head.remove(head).inspect(|lane| self.bytes -= lane.bytes())
    }

    /// Takes the newest match; `None` if a partition may still have a newer one.
    fn pop_match(&mut self) -> Option<Row> {
        let (&head, _) =
            self.by_head.last_key_value().filter(|(_, lane)| !lane.matches.is_empty())?;
        let mut lane = self.remove(&head)?;
        let row = lane.matches.pop_back();
        self.insert(lane);
        row
    }

    /// Drops the matches of the oldest lanes, which scan them again when it is their turn. The newest lane
    /// keeps its matches, or the merge could not advance.
    fn shrink_to(&mut self, bytes_max: usize) {
        let lanes = self.by_head.iter_mut().filter(|(_, lane)| !lane.matches.is_empty());
        let mut lanes = lanes.peekable();
        while self.bytes > bytes_max
            && let Some((head, lane)) = lanes.next()
            && lanes.peek().is_some()
        {
            self.bytes -= lane.bytes();
            lane.unscanned = *head;
            lane.matches.clear();
        }
    }
}

impl Lane {
    fn head(&self) -> Head {
        self.matches.back().map_or(self.unscanned, |row| Head {
            timestamp: row.timestamp,
            offset: row.offset + 1,
            ..self.unscanned
        })
    }

    fn bytes(&self) -> usize {
        self.matches.iter().map(|row| row.bytes).sum()
    }

    fn window_start(&self) -> i64 {
        (self.unscanned.offset - self.window).max(self.bounds.start)
    }

    /// The window to try instead, if `window` has no space for the matches from `next` on.
    fn smaller_window(
        &self,
        builder: &RowBuilder<'_>,
        next: &Record<'_>,
        window: &Window,
        bytes_max: usize,
    ) -> Option<i64> {
        let (read, unread) =
            (next.offset.0 - self.window_start(), self.unscanned.offset - next.offset.0);
        let is_full = window.bytes >= bytes_max;
        if self.is_in_gap {
            // The window must still reach across the gap.
            return is_full.then_some(unread);
        }
        // Without a filter every record is a row, so the first ones show whether the window is far too large.
        let is_predictable = !builder.has_filter();
        if is_predictable && unread > 1 && builder.exported_bytes(next) >= bytes_max {
            return Some(1);
        }
        // The number of offsets whose matches would fit into `bytes_max`, judging by those read so far.
        let fitting = read.saturating_mul(bytes_max as i64).checked_div(window.bytes as i64)?;
        (is_full || is_predictable && fitting < unread / 4).then(|| fitting.clamp(1, unread))
    }

    /// Scans the next window, or shrinks it if `data`, `bytes_max` or the time does not suffice.
    fn read_window(
        &mut self,
        scan: &mut Scan<'_, impl Source>,
        data: &PartitionData,
        bytes_max: usize,
    ) -> Result<(), String> {
        let Head { partition, offset: end, .. } = self.unscanned;
        let start = self.window_start();
        // A fetch that ends inside the window does not count.
        if let Some(reached) = batches::end_offset(data).filter(|at| (start + 1..end).contains(at))
        {
            self.window = (end - reached).min((end - start) / 2);
            return Ok(());
        }
        let (mut window, mut smaller) = (Window::default(), None);
        let progress = batches::read(data, start..end, scan.isolation, |entry, batch| {
            if let Entry::Record(record) = entry {
                smaller = self.smaller_window(&scan.builder, record, &window, bytes_max);
                if smaller.is_some() {
                    return ControlFlow::Break(());
                }
            }
            scan.scanned += 1;
            let (offset, timestamp, row) = match entry {
                Entry::Record(record) => {
                    (start, record.timestamp.0, scan.builder.record(partition, record, batch))
                }
                Entry::TooLarge(offset) => {
                    let row = rows::too_large(partition, offset.max(self.bounds.start), batch);
                    (row.offset.min(start), row.timestamp, Some(row))
                }
            };
            window.records += 1;
            window.unscanned.get_or_insert(Head { timestamp, offset, partition });
            if let Some(row) = row {
                window.push(row, partition, scan.limits.rows - scan.rows.len());
            }
            if scan.is_overdue() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        if let Some(smaller) = smaller {
            self.window = smaller;
            return Ok(());
        }
        // The read stopped early: at an error, or because the request is overdue.
        if progress.position < end {
            // Shrink after an error, too: the records after a corrupt batch are readable.
            self.window = if progress.error.is_some() { (end - start) / 2 } else { 1 };
            if self.window == 0
                && let Some(error) = progress.error
            {
                return Err(error);
            }
            return Ok(());
        }
        if window.records < WINDOW_RECORDS
            && window.matches.len() < scan.limits.rows
            && window.bytes <= bytes_max / 2
        {
            self.window = self.window.saturating_mul(2);
        }
        self.unscanned = window.unscanned.unwrap_or(Head { offset: start, ..self.unscanned });
        self.is_in_gap = window.records == 0;
        self.matches = window.matches;
        Ok(())
    }
}

/// The result of scanning a window.
#[derive(Default)]
struct Window {
    records: usize,
    matches: VecDeque<Row>,
    bytes: usize,
    /// The bound of the records below those that `matches` covers; `None` for a window without records.
    unscanned: Option<Head>,
}

impl Window {
    /// Adds a match. Drops the oldest ones that a response has no space for, and leaves them to a later window.
    fn push(&mut self, row: Row, partition: i32, rows_max: usize) {
        self.bytes += row.bytes;
        self.matches.push_back(row);
        while self.matches.len() > rows_max.max(1)
            && let Some(Row { timestamp, offset, bytes, .. }) = self.matches.pop_front()
        {
            self.bytes -= bytes;
            self.unscanned = Some(Head { timestamp, offset: offset + 1, partition });
        }
    }
}
