//! Fetches records of partitions from their leaders.

mod pipeline;
mod range;
mod visibility;

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use ottla_protocol::ErrorCode;
use ottla_protocol::ids::Offset;
use ottla_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::messages::{FetchRequest, FetchResponse};
use ottla_protocol::records::{BatchView, Record, RecordError, TimestampType, WalkLimits, records};

pub use self::{pipeline::Pipeline, range::RangeReader, visibility::fetch_with_visibility};
use crate::admin::offsets::{IsolationLevel, OffsetSpec};
use crate::failure::{Failure, Outcome, check};
use crate::fetched::{Batch, Walk};
use crate::partition::topic_entries;
use crate::{Cluster, Connection, RETRY_PAUSE, TopicPartition, is_retriable_leader_failure};

/// The last version of Fetch that names topics instead of using ids.
const FETCH_MAX: i16 = 12;
/// The default limit on the decompressed size of one batch.
pub const LIMITS: WalkLimits = WalkLimits { inflated_bytes_max: 1 << 30 };

/// Whether a sink wants more records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Next {
    /// Continue consuming.
    More,
    /// Stop after this record.
    Enough,
}

/// Receives the fetched records.
pub trait Sink {
    /// Handles one record.
    ///
    /// # Errors
    /// The output failed.
    fn record(
        &mut self,
        partition: &TopicPartition,
        record: &Record<'_>,
        timestamp_type: TimestampType,
    ) -> Outcome<Next>;

    /// Writes out all buffered records. Their offsets are committed only afterwards.
    ///
    /// # Errors
    /// The output failed.
    fn flush(&mut self) -> Outcome;

    /// Announces the approximate number of records to come, for progress reports.
    fn expect(&mut self, _records: u64) {}

    /// Called before the records of each fetched batch, also for control batches and aborted batches.
    fn on_batch(&mut self, _: &TopicPartition, _: &BatchView<'_>) {}

    /// Called like [`Self::on_batch`], with the state of the batch's transaction, if
    /// [`FetchSettings::tracks_transactions`] is set.
    fn on_visibility(&mut self, _: &TopicPartition, _: &Batch<'_>) {}

    /// Called when the position `jump.start` is out of range, before the fetcher continues at
    /// `jump.end`, by default the log start offset. The range is empty if the log was truncated.
    ///
    /// # Errors
    /// The sink does not accept the jump.
    fn on_out_of_range(&mut self, partition: &TopicPartition, jump: Range<i64>) -> Outcome {
        let Range { start: position, end: start } = jump;
        eprintln!(
            "ottla: {partition}: offset {position} is out of range; resetting to offset {start}"
        );
        Ok(())
    }

    /// The most bytes that a compressed batch may decompress to.
    fn inflated_bytes_max(&self) -> u64 {
        LIMITS.inflated_bytes_max
    }

    /// Called when a batch exceeds `inflated_bytes_max`; `offset` is its first unread offset. Returns true to
    /// skip the rest of the batch, or false to fail the read.
    fn skips_large_batch(&mut self, _: &TopicPartition, _offset: i64, _: &BatchView<'_>) -> bool {
        false
    }
}

/// The sizes of fetches, and the handling of an invalid position.
#[derive(Debug, Clone, Copy)]
pub struct FetchSettings {
    /// The `fetch.min.bytes`.
    pub bytes_min: i32,
    /// The `fetch.max.bytes`.
    pub bytes_max: i32,
    /// The `max.partition.fetch.bytes`.
    pub partition_bytes_max: i32,
    /// Where to continue when a position is out of range; `None` fails instead.
    pub reset: Option<OffsetSpec>,
    /// Whether to call [`Sink::on_visibility`] and to maintain [`Fetcher::hidden`]. With `read_uncommitted`, this can
    /// take further requests.
    pub tracks_transactions: bool,
}

impl Default for FetchSettings {
    fn default() -> Self {
        let reset = Some(OffsetSpec::Earliest);
        Self {
            bytes_min: 1,
            bytes_max: 50 << 20,
            partition_bytes_max: 1 << 20,
            reset,
            tracks_transactions: false,
        }
    }
}

/// Fetches a set of partitions and tracks the position in each.
#[derive(Debug)]
pub struct Fetcher {
    /// The next offset of each partition.
    pub positions: BTreeMap<TopicPartition, i64>,
    /// The settings of later fetches.
    pub settings: FetchSettings,
    /// The offsets from which no record is delivered.
    pub ends: BTreeMap<TopicPartition, i64>,
    /// For each partition that waits at an open transaction, the offsets from there to the high watermark.
    pub hidden: BTreeMap<TopicPartition, Range<i64>>,
    isolation: IsolationLevel,
    leaders: BTreeMap<i32, Vec<TopicPartition>>,
    /// The start of the current run of failures; `None` after a poll in which every partition succeeded.
    failing_since: Option<Instant>,
}

impl Fetcher {
    /// Creates a fetcher that starts at the given offsets.
    pub fn new(positions: BTreeMap<TopicPartition, i64>, isolation: IsolationLevel) -> Self {
        let settings = FetchSettings::default();
        Self {
            positions,
            settings,
            ends: BTreeMap::new(),
            hidden: BTreeMap::new(),
            isolation,
            leaders: BTreeMap::new(),
            failing_since: None,
        }
    }

    /// Also fetches these partitions, from the given offsets.
    pub fn add(&mut self, positions: BTreeMap<TopicPartition, i64>) {
        self.positions.extend(positions);
        self.leaders.clear();
    }

    /// Stops fetching the partitions for which `is_done` holds at their current position.
    pub fn remove_finished(&mut self, is_done: impl Fn(&TopicPartition, i64) -> bool) {
        let before = self.positions.len();
        self.positions.retain(|partition, offset| !is_done(partition, *offset));
        if self.positions.len() < before {
            self.hidden.retain(|partition, _| self.positions.contains_key(partition));
            self.leaders.clear();
        }
    }

    /// Stops fetching the partitions that have reached their end.
    pub fn remove_ended(&mut self) {
        self.positions
            .retain(|partition, at| self.ends.get(partition).is_none_or(|end| *at < *end));
    }

    /// Fetches once from every leader and passes the records to `sink`. Brokers wait up to `wait` for
    /// records.
    pub async fn poll(
        &mut self,
        cluster: &mut Cluster,
        wait: Duration,
        sink: &mut impl Sink,
    ) -> Outcome<Next> {
        match self.poll_once(cluster, wait, sink).await {
            Err(failure) if is_retriable_leader_failure(&failure) => {
                let since = self.failing_since.get_or_insert_with(Instant::now);
                if since.elapsed() >= cluster.target.timeout {
                    return Err(failure);
                }
                tokio::time::sleep(RETRY_PAUSE).await;
                Ok(Next::More)
            }
            done => {
                self.failing_since = None;
                done
            }
        }
    }

    /// Like [`Self::poll`], but leaves retries to the caller. It returns a retriable failure after delivering the
    /// records of the other partitions.
    pub(crate) async fn poll_once(
        &mut self,
        cluster: &mut Cluster,
        wait: Duration,
        sink: &mut impl Sink,
    ) -> Outcome<Next> {
        if self.leaders.is_empty() {
            let partitions: Vec<_> = self.positions.keys().cloned().collect();
            self.leaders = cluster.find_leaders(&partitions, false).await?;
        }
        let mut parts = Vec::new();
        let call = |partitions: &[TopicPartition], connection| {
            fetch(connection, self.request(partitions.iter(), wait), self.settings)
        };
        for response in cluster.call_leaders(&self.leaders, None, call).await {
            match response {
                Ok(response) => parts.extend(partition_data(response).map(Ok)),
                Err(failure) => parts.push(Err(failure)),
            }
        }
        let mut result = Ok(Next::More);
        for part in parts {
            let delivered = match part {
                Ok((partition, data)) => self.deliver(cluster, &partition, data, sink).await,
                Err(failure) => Err(failure),
            };
            match delivered {
                Ok(Next::More) => {}
                Err(failure) if is_retriable_leader_failure(&failure) => {
                    self.leaders.clear();
                    result = Err(failure);
                }
                done => return done,
            }
        }
        result
    }

    fn request<'a>(
        &self,
        partitions: impl Iterator<Item = &'a TopicPartition>,
        wait: Duration,
    ) -> FetchRequest {
        let wanted = partitions.filter_map(|p| Some((p, *self.positions.get(p)?)));
        let partition = |partition, fetch_offset| FetchPartition {
            partition,
            fetch_offset,
            partition_max_bytes: self.settings.partition_bytes_max,
            ..Default::default()
        };
        let topic = |topic, partitions| FetchTopic { topic, partitions, ..Default::default() };
        FetchRequest {
            replica_id: -1,
            max_wait_ms: crate::millis(wait),
            min_bytes: self.settings.bytes_min,
            max_bytes: self.settings.bytes_max,
            isolation_level: self.isolation as i8,
            topics: topic_entries(wanted, partition, topic),
            ..Default::default()
        }
    }

    async fn deliver(
        &mut self,
        cluster: &mut Cluster,
        partition: &TopicPartition,
        part: PartitionData,
        sink: &mut impl Sink,
    ) -> Outcome<Next> {
        let is_out_of_range = part.error_code == ErrorCode::OffsetOutOfRange.code();
        let reset = if is_out_of_range { self.settings.reset } else { None };
        let Some(reset) = reset else {
            check(format_args!("failed to fetch from {partition}"), part.error_code, None)?;
            return self.deliver_records(partition, &part, sink);
        };
        let start = reset_offset(cluster, partition, reset, self.isolation).await?;
        self.reset(partition, start, sink).map(|()| Next::More)
    }

    /// Continues a partition whose position is out of range at `start`.
    pub fn reset(
        &mut self,
        partition: &TopicPartition,
        start: Option<i64>,
        sink: &mut impl Sink,
    ) -> Outcome {
        if let Some((position, start)) = self.positions.get_mut(partition).zip(start) {
            sink.on_out_of_range(partition, *position..start)?;
            *position = start;
        }
        Ok(())
    }

    fn deliver_records(
        &mut self,
        partition: &TopicPartition,
        part: &PartitionData,
        sink: &mut impl Sink,
    ) -> Outcome<Next> {
        let Some(position) = self.positions.get_mut(partition) else { return Ok(Next::More) };
        let end = self.ends.get(partition).copied().unwrap_or(i64::MAX);
        let corrupt = |error| Failure::Failed(format!("{partition}: {error}"));
        let limits = WalkLimits { inflated_bytes_max: sink.inflated_bytes_max() };
        let mut walk = Walk::new(part, self.isolation, limits);
        while let Some(batch) = walk.next_batch(Offset::ZERO).map_err(corrupt)? {
            sink.on_batch(partition, &batch.view);
            if self.settings.tracks_transactions {
                sink.on_visibility(partition, &batch);
            }
            if batch.is_visible
                && deliver_batch(partition, &batch.view, position, end, sink)? == Next::Enough
            {
                return Ok(Next::Enough);
            }
            *position = (*position).max(batch.view.header().next_offset().0.min(end));
            if *position >= end {
                break;
            }
        }
        if self.settings.tracks_transactions && self.isolation == IsolationLevel::ReadCommitted {
            let unstable = part.last_stable_offset..part.high_watermark;
            if unstable.start >= 0 && unstable.contains(position) {
                self.hidden.insert(partition.clone(), unstable);
            } else {
                self.hidden.remove(partition);
            }
        }
        Ok(Next::More)
    }
}

/// Looks up where a partition continues after its position was out of range.
pub async fn reset_offset(
    cluster: &mut Cluster,
    partition: &TopicPartition,
    reset: OffsetSpec,
    isolation: IsolationLevel,
) -> Outcome<Option<i64>> {
    // A timestamp after the last record has no offset.
    for spec in [reset, OffsetSpec::Latest] {
        let found = cluster.list_offsets(&[(partition.clone(), spec)], isolation).await?;
        if let Some(&Some(start)) = found.get(partition) {
            return Ok(Some(start));
        }
    }
    Ok(None)
}

async fn fetch(
    mut connection: Connection,
    request: FetchRequest,
    settings: FetchSettings,
) -> Outcome<(Connection, FetchResponse)> {
    let is_uncommitted = request.isolation_level == IsolationLevel::ReadUncommitted as i8;
    let response = if settings.tracks_transactions && is_uncommitted {
        fetch_with_visibility(&mut connection, &request).await?
    } else {
        connection.call(&request, FETCH_MAX).await?
    };
    check("Fetch", response.error_code, None).map(|()| (connection, response))
}

fn partition_data(
    response: FetchResponse,
) -> impl Iterator<Item = (TopicPartition, PartitionData)> {
    response.responses.into_iter().flat_map(|topic| {
        let parts = topic.partitions.into_iter();
        parts.map(move |part| (TopicPartition::new(&*topic.topic, part.partition_index), part))
    })
}

fn deliver_batch(
    partition: &TopicPartition,
    batch: &BatchView<'_>,
    position: &mut i64,
    end: i64,
    sink: &mut impl Sink,
) -> Outcome<Next> {
    let kind = batch.header().timestamp_type();
    let corrupt = |error| Failure::Failed(format!("{partition}: {error}"));
    let inflated_bytes_max = sink.inflated_bytes_max().max(batch.size() as u64);
    for record in records(batch, &WalkLimits { inflated_bytes_max }).map_err(corrupt)? {
        let offset = batch.header().base_offset.0.max(*position);
        if matches!(record, Err(RecordError::InflatedTooLarge { .. }))
            && sink.skips_large_batch(partition, offset, batch)
        {
            break;
        }
        let record = record.map_err(corrupt)?;
        if !(*position..end).contains(&record.offset.0) {
            continue;
        }
        // Advance only after the sink succeeds, so that a failed write is not committed as consumed.
        let next = sink.record(partition, &record, kind)?;
        *position = record.offset.0 + 1;
        if next == Next::Enough {
            return Ok(Next::Enough);
        }
    }
    Ok(Next::More)
}
