//! Resolves where a consumer starts and ends in each partition.

use super::ReadOptions;
use super::subscription::Resolved;
use crate::client::admin::offsets::{IsolationLevel, OffsetSpec};
use crate::client::{Cluster, TopicPartition};
use crate::failure::{Outcome, failed, print_error};
use crate::io::offsets_file::Offsets;

/// From here on, an offset that no partition has reached is probably a mistyped time.
const UNIX_SECONDS_MIN: i64 = 1_000_000_000;

/// The start position in each partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Start {
    Earliest,
    Latest,
    /// This offset, or the nearest existing one.
    Offset(i64),
    /// An offset if a partition has reached it, and otherwise a time.
    OffsetOrTime(i64),
    /// This many records before the end.
    Last(i64),
    /// The first record at or after this timestamp.
    Time(i64),
}

/// The first position in each partition that is not consumed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    Offset(i64),
    /// The first record at or after this timestamp.
    Time(i64),
}

/// The committed or written offset of each partition, or else the requested start position.
pub(super) async fn start_positions(
    reading: &ReadOptions,
    resolved: &Resolved,
    uncommitted: &Offsets,
    cluster: &mut Cluster,
    partitions: &[TopicPartition],
) -> Outcome<Offsets> {
    let ReadOptions { group, start, isolation, settings, .. } = reading;
    let committed = match group {
        Some(group) => cluster.list_consumer_group_offsets(group).await?,
        None => Default::default(),
    };
    let (mut positions, mut initial, mut added) = (Offsets::new(), Vec::new(), Vec::new());
    for partition in partitions.iter().cloned() {
        let committed = committed.get(&partition).map(|committed| committed.offset);
        if let Some(offset) = committed.max(uncommitted.get(&partition).copied()) {
            positions.insert(partition, offset);
        } else if settings.requires_commit {
            return Err(failed(format_args!(
                "{partition} has no committed offset, and auto.offset.reset is none"
            )));
        } else if resolved.is_initial(&partition) || matches!(start, Start::Time(_)) {
            initial.push(partition);
        } else {
            added.push(partition);
        }
    }
    for (partitions, start) in [(initial, *start), (added, Start::Earliest)] {
        if !partitions.is_empty() {
            positions.extend(starts(cluster, &partitions, start, *isolation).await?);
        }
    }
    Ok(positions)
}

/// The end offset of each partition, or the requested end if that comes first.
pub(super) async fn end_positions(
    reading: &ReadOptions,
    cluster: &mut Cluster,
    partitions: &[TopicPartition],
) -> Outcome<Offsets> {
    let mut ends = ends(cluster, partitions, reading.isolation).await?;
    let requested = match reading.settings.end {
        None => Offsets::new(),
        Some(End::Offset(offset)) => partitions.iter().map(|it| (it.clone(), offset)).collect(),
        Some(End::Time(millis)) => {
            cluster.list_offsets_at(partitions, OffsetSpec::Time(millis)).await?
        }
    };
    for (partition, offset) in requested {
        ends.entry(partition).and_modify(|end| *end = offset.min(*end));
    }
    Ok(ends)
}

/// Resolves the start position to an offset in each partition.
async fn starts(
    cluster: &mut Cluster,
    partitions: &[TopicPartition],
    start: Start,
    isolation: IsolationLevel,
) -> Outcome<Offsets> {
    let first = cluster.list_offsets_at(partitions, OffsetSpec::Earliest).await?;
    if start == Start::Earliest {
        return Ok(first);
    }
    // Relative to the end, a `read_committed` consumer starts before the open transactions.
    let is_relative = matches!(start, Start::Latest | Start::Last(_));
    let isolation = if is_relative { isolation } else { IsolationLevel::ReadUncommitted };
    let last = ends(cluster, partitions, isolation).await?;
    let start = match start {
        Start::OffsetOrTime(number) if last.values().all(|end| *end < number) => {
            Start::Time(number)
        }
        Start::Offset(offset) if last.values().all(|end| *end < offset) => {
            let finding = format!(
                "offset {offset} is beyond the end offset {}",
                last.values().max().unwrap_or(&0)
            );
            if offset >= UNIX_SECONDS_MIN {
                return Err(failed(format_args!(
                    "{finding}; for a time, use a date or Unix milliseconds"
                )));
            }
            print_error(format_args!("ottla: warning: {finding}; starting at the end"));
            start
        }
        other => other,
    };
    let found = match start {
        Start::Time(millis) => {
            cluster.list_offsets_at(partitions, OffsetSpec::Time(millis)).await?
        }
        _ => Offsets::new(),
    };
    let position = |partition: &TopicPartition| {
        let of = |map: &Offsets| map.get(partition).copied();
        let (first, last) = (of(&first).unwrap_or(0), of(&last).unwrap_or(0));
        let offset = match start {
            Start::Earliest => first,
            Start::Latest => last,
            Start::Offset(offset) | Start::OffsetOrTime(offset) => offset,
            Start::Last(count) => last.saturating_sub(count),
            Start::Time(_) => of(&found).unwrap_or(last),
        };
        (partition.clone(), offset.min(last).max(first))
    };
    Ok(partitions.iter().map(position).collect())
}

async fn ends(
    cluster: &mut Cluster,
    partitions: &[TopicPartition],
    isolation: IsolationLevel,
) -> Outcome<Offsets> {
    let wanted: Vec<_> = partitions.iter().map(|p| (p.clone(), OffsetSpec::Latest)).collect();
    let found = cluster.list_offsets(&wanted, isolation).await?;
    Ok(found.into_iter().map(|(partition, end)| (partition, end.unwrap_or(0))).collect())
}
