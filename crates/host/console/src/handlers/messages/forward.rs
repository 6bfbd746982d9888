//! Scans a topic in offset order, one partition after another.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::{ControlFlow, Range};

use super::batches::{self, Entry};
use super::scan::{FETCH_PARTITIONS_MAX, Scan};
use super::source::{Bounds, Fetched, Source};
use crate::handlers::Handled;

/// Where to read a partition next. Only an unavailable partition keeps a position that is not an offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Position {
    Offset(i64),
    Time(i64),
    End,
}

/// The `next` value of a response: `PARTITION:OFFSET` or `PARTITION:tTIME`, separated by commas.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Positions(pub(super) BTreeMap<i32, Position>);

impl Positions {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let one = |part: &str| {
            let (partition, position) = part.split_once(':')?;
            let position = match position.strip_prefix('t') {
                Some(time) => Position::Time(time.parse().ok()?),
                None => Position::Offset(position.parse().ok()?),
            };
            Some((partition.parse().ok()?, position))
        };
        text.split(',').map(one).collect::<Option<_>>().map(Self)
    }

    /// The number of offsets that are left in the available partitions.
    pub(super) fn remaining(
        &self,
        bounds: &BTreeMap<i32, Bounds>,
        unavailable: &BTreeMap<i32, String>,
    ) -> i64 {
        let ranges = self.unread(bounds, unavailable);
        ranges.fold(0, |sum, (_, _, range)| sum.saturating_add(range.end - range.start))
    }

    /// The index, leader and unread offsets of each available partition that has any.
    fn unread(
        &self,
        bounds: &BTreeMap<i32, Bounds>,
        unavailable: &BTreeMap<i32, String>,
    ) -> impl Iterator<Item = (i32, i32, Range<i64>)> {
        bounds.iter().filter_map(move |(partition, bounds)| {
            let Position::Offset(offset) = self.0.get(partition)? else { return None };
            let range = bounds.start.max(*offset)..bounds.end;
            let is_unread = !range.is_empty() && !unavailable.contains_key(partition);
            is_unread.then_some((*partition, bounds.leader, range))
        })
    }
}

impl fmt::Display for Positions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = self.0.iter().filter_map(|(partition, position)| match position {
            Position::Offset(offset) => Some(format!("{partition}:{offset}")),
            Position::Time(time) => Some(format!("{partition}:t{time}")),
            Position::End => None,
        });
        f.write_str(&parts.collect::<Vec<_>>().join(","))
    }
}

/// Adds the matching records from `positions` on to the scan, and advances `positions`.
pub(super) async fn run(
    scan: &mut Scan<'_, impl Source>,
    bounds: &BTreeMap<i32, Bounds>,
    positions: &mut Positions,
) -> Handled<()> {
    for (partition, bounds) in bounds {
        if let Some(Position::Offset(offset)) = positions.0.get_mut(partition) {
            *offset = bounds.start.max(*offset);
        }
    }
    let mut has_advanced = false;
    while !(scan.is_full() || has_advanced && scan.is_exhausted()) {
        let unread: Vec<_> = positions.unread(bounds, &scan.unavailable).collect();
        let Some(&(_, leader, _)) = unread.first() else { break };
        let unread = unread.into_iter().filter(|(_, other, _)| *other == leader);
        let unread: Vec<_> = unread.take(FETCH_PARTITIONS_MAX).collect();
        let wanted: Vec<_> = unread.iter().map(|(p, _, range)| (*p, range.start)).collect();
        let mut results = scan.fetch(leader, &wanted).await?;
        for (partition, _, range) in unread {
            if scan.is_full() || has_advanced && scan.is_exhausted() {
                break;
            }
            if let Some(result) = results.remove(&partition) {
                let position = read(scan, partition, range, result);
                positions.0.insert(partition, Position::Offset(position));
                has_advanced |= !scan.unavailable.contains_key(&partition);
            }
        }
    }
    Ok(())
}

/// Scans one partition's part of a fetch response, and returns the first offset that it did not read.
fn read(
    scan: &mut Scan<'_, impl Source>,
    partition: i32,
    range: Range<i64>,
    result: Fetched,
) -> i64 {
    let start = range.start;
    let data = match result {
        Fetched::Data(data) => data,
        Fetched::Deleted(start) => return start,
        Fetched::Failed(error) => {
            scan.unavailable.insert(partition, error);
            return start;
        }
    };
    let progress = batches::read(&data, range, scan.isolation, |entry, batch| {
        scan.scanned += 1;
        let row = match entry {
            Entry::Record(record) => scan.builder.record(partition, record, batch),
            Entry::TooLarge(offset) => {
                Some(super::rows::too_large(partition, offset.max(start), batch))
            }
        };
        if let Some(row) = row {
            scan.push(row);
        }
        if scan.is_full() || scan.is_exhausted() {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    });
    scan.unavailable.extend(progress.error.map(|error| (partition, error)));
    progress.position
}
