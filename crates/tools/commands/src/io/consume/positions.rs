//! Resolves where a consumer starts and ends in each partition.

use super::open_transactions::Hidden;
use super::subscription::Resolved;
use super::{ReadOptions, Stop};
use crate::client::admin::offsets::{IsolationLevel, OffsetSpec};
use crate::client::{Cluster, TopicPartition};
use crate::failure::{Outcome, failed, print_error};
use crate::io::offsets_file::Offsets;
use crate::time::is_mistyped_time;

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

/// Where partitions start, as far as that is known without their leaders.
#[derive(Debug, Default)]
pub(super) struct Plan {
    known: Offsets,
    /// The partitions that start at the requested position.
    initial: Vec<TopicPartition>,
    /// The partitions that appeared later, and start at their first record.
    added: Vec<TopicPartition>,
}

/// The offsets at which partitions start and, for [`Stop::AtEnds`], end.
#[derive(Debug, Default)]
pub(super) struct Bounds {
    pub(super) starts: Offsets,
    pub(super) ends: Offsets,
    /// The wanted offsets that lie beyond `ends` because of open transactions.
    pub(super) hidden: Hidden,
}

impl Plan {
    /// Adds a partition with its committed or written offset.
    pub(super) fn add(
        &mut self,
        reading: &ReadOptions,
        resolved: &Resolved,
        partition: TopicPartition,
        offset: Option<i64>,
    ) -> Outcome {
        if let Some(offset) = offset {
            self.known.insert(partition, offset);
        } else if reading.settings.requires_commit {
            return Err(failed(format_args!(
                "{partition} has no committed offset, and auto.offset.reset is none"
            )));
        } else if resolved.is_initial(&partition) || matches!(reading.start, Start::Time(_)) {
            self.initial.push(partition);
        } else {
            self.added.push(partition);
        }
        Ok(())
    }

    pub(super) fn partitions(&self) -> impl Iterator<Item = &TopicPartition> {
        self.known.keys().chain(&self.initial).chain(&self.added)
    }

    /// Requests the missing offsets from the leaders.
    pub(super) async fn look_up(
        self,
        reading: &ReadOptions,
        mut cluster: Cluster,
    ) -> Outcome<Bounds> {
        let all: Vec<_> = self.partitions().cloned().collect();
        let mut bounds = Bounds { starts: self.known, ..Bounds::default() };
        for (partitions, start) in [(self.initial, reading.start), (self.added, Start::Earliest)] {
            if !partitions.is_empty() {
                bounds
                    .starts
                    .extend(starts(&mut cluster, &partitions, start, reading.isolation).await?);
            }
        }
        if reading.stop == Stop::AtEnds {
            bounds.look_up_ends(reading, &mut cluster, &all).await?;
        }
        Ok(bounds)
    }
}

impl Bounds {
    /// Sets each partition's end to its end offset, or to the requested end if that comes first.
    async fn look_up_ends(
        &mut self,
        reading: &ReadOptions,
        cluster: &mut Cluster,
        partitions: &[TopicPartition],
    ) -> Outcome {
        // In this order, a last stable offset below the high watermark proves an open transaction.
        let high_watermarks = ends(cluster, partitions, IsolationLevel::ReadUncommitted).await?;
        let last_stable = match reading.isolation {
            IsolationLevel::ReadCommitted => ends(cluster, partitions, reading.isolation).await?,
            IsolationLevel::ReadUncommitted => Offsets::new(),
        };
        let requested = match reading.settings.end {
            None => Offsets::new(),
            Some(End::Offset(offset)) => partitions.iter().map(|it| (it.clone(), offset)).collect(),
            Some(End::Time(millis)) => {
                cluster.list_offsets_at(partitions, OffsetSpec::Time(millis)).await?
            }
        };
        for (partition, last) in high_watermarks {
            let wanted = requested.get(&partition).map_or(last, |offset| last.min(*offset));
            let end = last_stable.get(&partition).map_or(wanted, |stable| wanted.min(*stable));
            let starts_before = self.starts.get(&partition).is_some_and(|start| *start < wanted);
            if end < wanted && starts_before {
                self.hidden.insert(partition.clone(), end..wanted);
            }
            self.ends.insert(partition, end);
        }
        Ok(())
    }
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
            if is_mistyped_time(offset) {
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
