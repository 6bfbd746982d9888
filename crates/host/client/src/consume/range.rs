//! Reads a range of one partition's offsets into memory, a part at a time.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use ottla_protocol::records::{BatchHeader, BatchView, Record, TimestampType};

use super::{Fetcher, LIMITS, Next, Sink};
use crate::admin::offsets::IsolationLevel;
use crate::failure::{Failure, Outcome, failed};
use crate::fetched::{Batch, Visibility};
use crate::produce::record_bytes;
use crate::{Cluster, TopicPartition};

/// How long the leader may wait for records, as it does while it loads them from remote storage.
const WAIT: Duration = Duration::from_millis(500);
/// The size at which a part ends.
const PART_BYTES_MAX: usize = 16 << 20;

/// Reads the records of one partition up to a fixed end offset.
#[derive(Debug)]
pub struct RangeReader {
    partition: TopicPartition,
    fetcher: Fetcher,
    end: i64,
    /// The number of records at which a part ends.
    pub records_max: usize,
    /// The most bytes that a compressed batch may decompress to.
    pub inflated_bytes_max: u64,
    /// The number of offsets that were deleted before the reader reached them.
    pub deleted: i64,
    transactional_batches: Vec<BatchHeader>,
    /// The visibility of the last batch that was passed.
    visibility: Visibility,
}

struct Part<'a> {
    records: Vec<Record<'static>>,
    bytes: usize,
    is_wanted: &'a (dyn Fn(i64) -> bool + Sync),
    records_max: usize,
    inflated_bytes_max: u64,
    end: i64,
    deleted: &'a mut i64,
    transactional_batches: &'a mut Vec<BatchHeader>,
    visibility: &'a mut Visibility,
}

impl RangeReader {
    /// Creates a reader for `offsets`, which must end at or below the partition's end offset.
    pub fn new(partition: &TopicPartition, offsets: Range<i64>, isolation: IsolationLevel) -> Self {
        let mut fetcher =
            Fetcher::new(BTreeMap::from([(partition.clone(), offsets.start)]), isolation);
        fetcher.ends.insert(partition.clone(), offsets.end);
        Self {
            partition: partition.clone(),
            fetcher,
            end: offsets.end,
            records_max: 10_000,
            inflated_bytes_max: LIMITS.inflated_bytes_max,
            deleted: 0,
            transactional_batches: Vec::new(),
            visibility: Visibility::Committed,
        }
    }

    /// The offset from which the next part is read.
    pub fn position(&self) -> i64 {
        self.fetcher
            .positions
            .get(&self.partition)
            .map_or(self.end, |position| self.end.min(*position))
    }

    /// The transactional batches and the markers that the last part has passed.
    pub fn transactional_batches(&self) -> &[BatchHeader] {
        &self.transactional_batches
    }

    /// Continues at `offset`.
    pub fn seek(&mut self, offset: i64) {
        self.fetcher.positions.insert(self.partition.clone(), offset);
    }

    /// Returns the next records, which may be none; `None` at the end.
    pub async fn next(&mut self, cluster: &mut Cluster) -> Outcome<Option<Vec<Record<'static>>>> {
        self.next_where(cluster, &|_| true).await
    }

    /// Like [`Self::next`], but keeps only the records whose offset is wanted.
    pub async fn next_where(
        &mut self,
        cluster: &mut Cluster,
        is_wanted: &(dyn Fn(i64) -> bool + Sync),
    ) -> Outcome<Option<Vec<Record<'static>>>> {
        let (start, deadline) = (self.position(), cluster.deadline());
        if start >= self.end {
            return Ok(None);
        }
        loop {
            self.transactional_batches.clear();
            let mut part = Part {
                records: Vec::new(),
                bytes: 0,
                is_wanted,
                records_max: self.records_max,
                inflated_bytes_max: self.inflated_bytes_max,
                end: self.end,
                deleted: &mut self.deleted,
                transactional_batches: &mut self.transactional_batches,
                visibility: &mut self.visibility,
            };
            let polled = self.fetcher.poll(cluster, WAIT, &mut part).await;
            let records = part.records;
            // After some progress, the next call meets a failure again.
            if self.position() > start {
                return Ok(Some(records));
            }
            polled?;
            if Instant::now() >= deadline {
                return Err(Failure::Unreachable(format!(
                    "failed to read {} at offset {start}: its leader returned no records in time",
                    self.partition
                )));
            }
        }
    }

    /// Returns the first record from the position on; `None` if the range has none.
    pub async fn first(mut self, cluster: &mut Cluster) -> Outcome<Option<Record<'static>>> {
        self.read_first(cluster).await
    }

    /// Like [`Self::first`], with the state of the record's transaction.
    pub async fn first_with_visibility(
        mut self,
        cluster: &mut Cluster,
    ) -> Outcome<Option<(Record<'static>, Visibility)>> {
        self.fetcher.settings.tracks_transactions = true;
        Ok(self.read_first(cluster).await?.map(|record| (record, self.visibility)))
    }

    async fn read_first(&mut self, cluster: &mut Cluster) -> Outcome<Option<Record<'static>>> {
        self.records_max = 1;
        self.fetcher.settings.partition_bytes_max = 16 << 10;
        while let Some(mut records) = self.next(cluster).await? {
            if let Some(record) = records.pop() {
                return Ok(Some(record));
            }
        }
        Ok(None)
    }
}

impl Sink for Part<'_> {
    fn record(
        &mut self,
        _: &TopicPartition,
        record: &Record<'_>,
        _: TimestampType,
    ) -> Outcome<Next> {
        if (self.is_wanted)(record.offset.0) {
            self.bytes += record_bytes(record);
            self.records.push(record.clone().into_owned());
        }
        let is_full = self.records.len() >= self.records_max || self.bytes >= PART_BYTES_MAX;
        Ok(if is_full { Next::Enough } else { Next::More })
    }

    fn on_batch(&mut self, _: &TopicPartition, batch: &BatchView<'_>) {
        let header = batch.header();
        if header.is_transactional() || header.is_control() {
            self.transactional_batches.push(*header);
        }
    }

    fn on_visibility(&mut self, _: &TopicPartition, batch: &Batch<'_>) {
        *self.visibility = batch.visibility;
    }

    fn flush(&mut self) -> Outcome {
        Ok(())
    }

    fn on_out_of_range(&mut self, partition: &TopicPartition, jump: Range<i64>) -> Outcome {
        if jump.is_empty() {
            return Err(failed(format_args!(
                "failed to read {partition}: offset {} is beyond its end",
                jump.start
            )));
        }
        *self.deleted += jump.end.min(self.end) - jump.start;
        Ok(())
    }

    fn inflated_bytes_max(&self) -> u64 {
        self.inflated_bytes_max
    }
}
