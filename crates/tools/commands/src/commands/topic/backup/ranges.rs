//! Finds the offsets to back up in each partition, and reads them.
//!
//! A `read_committed` consumer stops at the last stable offset, the start of the oldest open transaction. The
//! records of other producers after it are committed, so a backup must wait for them or report them.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use ottla_protocol::records::{BatchView, ControlType, Record, TimestampType, records};

use super::topics::Source;
use crate::client::admin::offsets::{IsolationLevel, OffsetSpec};
use crate::client::consume::{Fetcher, LIMITS, Next, Sink};
use crate::client::{Cluster, TopicPartition};
use crate::failure::{Failure, Outcome, check};

/// How long one fetch waits for records, and the pause between two checks for open transactions.
const WAIT: Duration = Duration::from_millis(250);

/// A range of offsets in each partition.
pub(super) type Ranges = BTreeMap<TopicPartition, Range<i64>>;

/// Returns the offsets from the log start to the last stable offset of each online partition. First waits up
/// to `wait` for the transactions that are open now.
pub(super) async fn find(
    cluster: &mut Cluster,
    sources: &BTreeMap<String, Source>,
    wait: Duration,
    skipped: &mut Vec<String>,
) -> Outcome<Ranges> {
    let partitions = sources.iter().flat_map(|(name, source)| {
        (0..source.topic.partitions).map(move |index| TopicPartition::new(name, index))
    });
    let wanted: Vec<_> = partitions.map(|partition| (partition, OffsetSpec::Earliest)).collect();
    let (starts, errors) = cluster.list_offsets_partial(&wanted, IsolationLevel::default()).await?;
    for (partition, code) in errors {
        let failure = check(format_args!("partition {partition} is offline"), code, None).err();
        skipped.extend(failure.map(|failure| failure.to_string()));
    }
    let empty = |start: Option<i64>| start.unwrap_or(0)..start.unwrap_or(0);
    let mut ranges: Ranges = starts.into_iter().map(|(p, start)| (p, empty(start))).collect();
    let online: Vec<_> = ranges.keys().cloned().collect();
    let high_watermarks = cluster.list_offsets_at(&online, OffsetSpec::Latest).await?;
    let deadline = Instant::now() + wait;
    loop {
        extend_to_stable(cluster, &mut ranges).await?;
        let unstable = ranges.iter().filter_map(|(partition, range)| {
            let unstable = range.end..*high_watermarks.get(partition)?;
            (!unstable.is_empty()).then(|| (partition.clone(), unstable))
        });
        let unstable: Ranges = unstable.collect();
        if unstable.is_empty() || Instant::now() >= deadline {
            skipped.extend(describe_unstable(cluster, &unstable, wait).await?);
            return Ok(ranges);
        }
        tokio::time::sleep(WAIT).await;
    }
}

/// Moves the end of each range to the partition's last stable offset.
pub(super) async fn extend_to_stable(cluster: &mut Cluster, ranges: &mut Ranges) -> Outcome {
    let wanted: Vec<_> = ranges.keys().map(|p| (p.clone(), OffsetSpec::Latest)).collect();
    let stable = cluster.list_offsets(&wanted, IsolationLevel::ReadCommitted).await?;
    for (partition, range) in ranges {
        let end = stable.get(partition).copied().flatten().ok_or_else(|| {
            Failure::Failed(format!("the broker returned no end offset for {partition}; try again"))
        })?;
        range.end = range.end.max(end);
    }
    Ok(())
}

/// Passes at least the records in `ranges` to the sink.
pub(super) async fn read(
    cluster: &mut Cluster,
    ranges: &Ranges,
    isolation: IsolationLevel,
    sink: &mut impl Sink,
) -> Outcome {
    let starts = ranges.iter().map(|(partition, range)| (partition.clone(), range.start));
    let mut fetcher = Fetcher::new(starts.collect(), isolation);
    let mut advanced = Instant::now();
    loop {
        fetcher.remove_finished(|p, at| ranges.get(p).is_none_or(|range| at >= range.end));
        let Some((partition, position)) = fetcher.positions.first_key_value() else {
            return Ok(());
        };
        // Twice the timeout, so that the fetcher's own error comes first if there is one.
        if advanced.elapsed() / 2 > cluster.target.timeout {
            return Err(Failure::Failed(format!(
                "{partition} returns no records from offset {position} on; try again"
            )));
        }
        let before: Vec<_> = fetcher.positions.values().copied().collect();
        fetcher.poll(cluster, WAIT, sink).await?;
        if !fetcher.positions.values().eq(&before) {
            advanced = Instant::now();
        }
    }
}

/// Describes each partition that has committed records in `unstable`.
async fn describe_unstable(
    cluster: &mut Cluster,
    unstable: &Ranges,
    wait: Duration,
) -> Outcome<Vec<String>> {
    let mut counter =
        CommittedCounter { ranges: unstable, open: BTreeMap::new(), committed: BTreeMap::new() };
    read(cluster, unstable, IsolationLevel::ReadUncommitted, &mut counter).await?;
    counter.committed.retain(|_, count| *count > 0);
    let partitions: Vec<_> = counter.committed.keys().cloned().collect();
    // The transactional ids only improve the message, and the user may be unable to see them.
    let producers = cluster.describe_producers(&partitions, None, true).await.unwrap_or_default();
    let describe = |(partition, count): (&TopicPartition, &i64)| {
        let Range { start, end } = unstable.get(partition)?;
        let open = producers.iter().filter(|open| open.partition == *partition);
        let owner = match open.min_by_key(|open| open.producer.current_txn_start_offset) {
            None => String::new(),
            Some(open) => match &open.transaction {
                Some(state) => format!(" of transactional id {}", state.transactional_id),
                None => format!(" of producer {}", open.producer.producer_id),
            },
        };
        Some(format!(
            "partition {partition}: {} offset(s) from {start} on, with {count} committed \
             record(s), are behind an open transaction{owner} that did not end within {} ms",
            end - start,
            wait.as_millis()
        ))
    };
    Ok(counter.committed.iter().filter_map(describe).collect())
}

/// Counts the records that are neither aborted nor part of an open transaction.
struct CommittedCounter<'a> {
    ranges: &'a Ranges,
    /// The records of each producer's open transaction, by partition and producer id.
    open: BTreeMap<(TopicPartition, i64), i64>,
    committed: BTreeMap<TopicPartition, i64>,
}

impl Sink for CommittedCounter<'_> {
    fn record(&mut self, _: &TopicPartition, _: &Record<'_>, _: TimestampType) -> Outcome<Next> {
        Ok(Next::More)
    }

    fn flush(&mut self) -> Outcome {
        Ok(())
    }

    fn on_batch(&mut self, partition: &TopicPartition, batch: &BatchView<'_>) {
        let header = batch.header();
        if self.ranges.get(partition).is_none_or(|range| header.base_offset.0 >= range.end) {
            return;
        }
        let producer = (partition.clone(), header.producer_id.0);
        let committed = if header.is_control() {
            let ended = self.open.remove(&producer).unwrap_or(0);
            if is_abort(batch) { 0 } else { ended }
        } else if header.is_transactional() {
            *self.open.entry(producer).or_default() += i64::from(header.records_count);
            0
        } else {
            header.records_count.into()
        };
        *self.committed.entry(partition.clone()).or_default() += committed;
    }

    fn on_out_of_range(&mut self, partition: &TopicPartition, _: Range<i64>) -> Outcome {
        let what = "was truncated or lost records to retention during the backup; try again";
        Err(Failure::Failed(format!("partition {partition} {what}")))
    }
}

fn is_abort(marker: &BatchView<'_>) -> bool {
    let record = records(marker, &LIMITS).ok().and_then(|mut records| records.next()?.ok());
    record.and_then(|record| ControlType::from_key(&record.key?)) == Some(ControlType::Abort)
}
