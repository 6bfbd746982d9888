//! The producer: partitions records as Java's does, batches them, and retries without duplicates.

mod batch;
mod partitioner;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::{Duration, Instant};

use ottla_protocol::ErrorCode;
use ottla_protocol::codec::Records;
use ottla_protocol::ids::{ProducerEpoch, ProducerId};
use ottla_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ottla_protocol::messages::produce_response::PartitionProduceResponse;
use ottla_protocol::messages::{InitProducerIdRequest, ProduceRequest, ProduceResponse};
use ottla_protocol::records::{BatchBuilder, BatchOptions, Compression, Record, sequence_plus};

use self::batch::{Batch, record_bytes};
pub use self::partitioner::Partitioner;
use self::partitioner::Partitions;
#[allow(deprecated, reason = "a released name")]
pub use crate::compat::Produce;
use crate::failure::{Failure, Outcome, check, failed};
use crate::partition::topic_entries;
use crate::{
    Cluster, Connection, RETRY_PAUSE, TopicPartition, check_topic, is_retriable,
    is_retriable_leader_failure,
};

/// The last version of Produce that names topics instead of using ids.
const PRODUCE_MAX: i16 = 12;
/// The default batch size. It is below the broker's default `message.max.bytes` (1,048,588).
const BATCH_BYTES: usize = 512 << 10;
/// The Java producer's default `batch.size`.
#[doc(hidden)]
pub const JAVA_BATCH_BYTES: usize = 16 << 10;
/// When the open batches reach this total size, all of them are sent.
const OPEN_BYTES: usize = 16 << 20;
/// How many requests of a flush may time out without idempotence. Each retry of one can write a duplicate.
const TIMEOUTS_MAX: u32 = 3;

/// The producer's settings.
#[derive(Debug, Clone, Copy)]
pub struct ProducerConfig {
    /// The compression codec of the batches.
    pub compression: Compression,
    /// The required acknowledgements: 0, 1, or -1 for all in-sync replicas.
    pub acks: i16,
}

/// The producer's settings that have defaults.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct ProducerSettings {
    /// The `batch.size`, before compression; `None` lets the producer choose.
    pub batch_bytes: Option<usize>,
    /// The `max.request.size`: a larger record is rejected.
    pub request_bytes_max: usize,
    /// The compression level; `None` for the codec's default.
    pub compression_level: Option<i32>,
    /// The `partitioner.class`.
    pub partitioner: Partitioner,
    /// After how many bytes the sticky partition changes; `None` changes it at each flush.
    pub sticky_bytes: Option<usize>,
    /// The `enable.idempotence`, which takes effect only with `acks=all`.
    pub is_idempotent: bool,
    /// The `retries`.
    pub retries_max: u32,
    /// The `retry.backoff.ms`.
    pub retry_pause: Duration,
    /// The `delivery.timeout.ms`; `None` for the cluster's timeout.
    pub delivery_timeout: Option<Duration>,
    /// The `metadata.max.age.ms`.
    pub metadata_age_max: Duration,
    /// How long to wait for a missing topic, which the broker may then create; `None` fails at once.
    pub topic_wait: Option<Duration>,
    /// Receives the error for oversized or invalid records, after which the producer continues; `None` fails.
    pub on_rejected: Option<fn(&Failure)>,
    /// Whether to keep the offsets of acknowledged batches for [`Producer::take_offsets`].
    pub keeps_offsets: bool,
}

impl Default for ProducerSettings {
    fn default() -> Self {
        Self {
            batch_bytes: None,
            request_bytes_max: usize::MAX,
            compression_level: None,
            partitioner: Partitioner::KeyHash,
            sticky_bytes: None,
            is_idempotent: true,
            retries_max: u32::MAX,
            retry_pause: RETRY_PAUSE,
            delivery_timeout: None,
            metadata_age_max: Duration::from_secs(5),
            topic_wait: None,
            on_rejected: None,
            keeps_offsets: false,
        }
    }
}

/// Batches records and sends them. It is idempotent with `acks=all` if the broker supports that, so a retry
/// after a lost response writes no duplicates.
#[derive(Debug)]
pub struct Producer {
    config: ProducerConfig,
    settings: ProducerSettings,
    id: Option<(ProducerId, ProducerEpoch)>,
    sequences: BTreeMap<TopicPartition, Sequence>,
    topics: BTreeMap<String, Partitions>,
    open: BTreeMap<TopicPartition, BatchBuilder>,
    open_bytes: usize,
    /// The batch size. It shrinks when a broker rejects a batch as too large.
    batch_bytes: usize,
    /// The number of records acknowledged so far or, with `acks=0`, sent.
    pub sent: u64,
    /// The number of records skipped after [`ProducerSettings::on_rejected`].
    pub rejected: u64,
    offsets: Vec<(TopicPartition, Range<i64>)>,
}

/// The position of a partition's first unacknowledged batch.
#[derive(Debug, Clone, Copy, Default)]
struct Sequence {
    epoch_bumps: i16,
    next: i32,
}

/// The unacknowledged batches of each partition, in order. Only the first is in flight.
type Pending = BTreeMap<TopicPartition, VecDeque<Batch>>;

impl Producer {
    /// Creates a producer, and obtains a producer id if it is idempotent.
    pub async fn new(cluster: &mut Cluster, config: ProducerConfig) -> Outcome<Self> {
        Self::with_settings(cluster, config, ProducerSettings::default()).await
    }

    /// Like [`Self::new`], with other settings than the defaults.
    pub async fn with_settings(
        cluster: &mut Cluster,
        config: ProducerConfig,
        settings: ProducerSettings,
    ) -> Outcome<Self> {
        let is_idempotent = config.acks == -1 && settings.is_idempotent;
        let id = if is_idempotent && cluster.supports::<InitProducerIdRequest>().await {
            Some(producer_id(cluster).await?)
        } else {
            None
        };
        // Without acknowledgements, the producer cannot learn that a batch is too large.
        let default_bytes = if config.acks == 0 { JAVA_BATCH_BYTES } else { BATCH_BYTES };
        Ok(Self {
            config,
            settings,
            id,
            sequences: BTreeMap::new(),
            topics: BTreeMap::new(),
            open: BTreeMap::new(),
            open_bytes: 0,
            batch_bytes: settings.batch_bytes.unwrap_or(default_bytes),
            sent: 0,
            rejected: 0,
            offsets: Vec::new(),
        })
    }

    /// Appends a record to its partition's batch, ignoring the record's offset. Flushes when a batch is full.
    pub async fn append(
        &mut self,
        cluster: &mut Cluster,
        topic: &str,
        partition: Option<i32>,
        mut record: Record<'_>,
    ) -> Outcome {
        let (bytes, request_max) = (record_bytes(&record), self.settings.request_bytes_max);
        if bytes > request_max {
            let why = format!("a record of {bytes} bytes exceeds max.request.size={request_max}");
            let what = format!("failed to produce to {topic}");
            let too_large = check(what, ErrorCode::MessageTooLarge.code(), Some(&why));
            return too_large.or_else(|failure| self.reject(failure, 1));
        }
        self.refresh_topic(cluster, topic).await?;
        let mut target = self.choose_partition(topic, partition, &record)?;
        let filled = self.open.get(&target).map(BatchBuilder::uncompressed_size);
        if filled.is_some_and(|filled| filled + bytes > self.batch_bytes)
            || self.open_bytes + bytes > OPEN_BYTES.min(request_max)
        {
            self.flush(cluster).await?;
            if self.advances_at_flush() {
                target = self.choose_partition(topic, partition, &record)?;
            }
        }
        let options = self.options(&target);
        let builder = self.open.entry(target).or_insert_with(|| BatchBuilder::new(options));
        record.offset = builder.next_offset();
        self.open_bytes += bytes;
        builder.append_record(&record).map_err(failed)?;
        if builder.uncompressed_size() >= self.batch_bytes {
            self.flush(cluster).await?;
        }
        Ok(())
    }

    /// Sends all open batches and waits for their acknowledgement. Splits a batch that is too large.
    pub async fn flush(&mut self, cluster: &mut Cluster) -> Outcome {
        let mut pending = Pending::new();
        self.open_bytes = 0;
        for (partition, builder) in std::mem::take(&mut self.open) {
            let batch = Batch::new(builder, self.options(&partition))?;
            pending.insert(partition, [batch].into());
        }
        if self.advances_at_flush() {
            self.topics.values_mut().for_each(Partitions::advance);
        }
        let timeout = self.settings.delivery_timeout.unwrap_or(cluster.target.timeout);
        let (mut since, mut retries) = (Instant::now(), 0);
        let mut timeouts = 0;
        while !pending.is_empty() {
            let deadline = cluster.deadline();
            let sent = self.send(cluster, &mut pending).await;
            timeouts += u32::from(self.id.is_none() && sent.is_err() && Instant::now() >= deadline);
            match sent {
                Ok(()) => (since, retries) = (Instant::now(), 0),
                Err(failure)
                    if self.may_retry(&failure)
                        && retries < self.settings.retries_max
                        && timeouts <= TIMEOUTS_MAX
                        && since.elapsed() < timeout =>
                {
                    retries += 1;
                    tokio::time::sleep(self.settings.retry_pause.min(timeout)).await;
                }
                Err(failure) => {
                    // These batches may have been written, so later ones must not reuse their sequences.
                    pending.keys().for_each(|partition| self.bump_epoch(partition));
                    return Err(failure);
                }
            }
        }
        Ok(())
    }

    /// Returns the offsets that brokers have reported since the last call, one range for each batch.
    pub fn take_offsets(&mut self) -> Vec<(TopicPartition, Range<i64>)> {
        std::mem::take(&mut self.offsets)
    }

    fn advances_at_flush(&self) -> bool {
        self.settings.sticky_bytes.is_none() && self.settings.partitioner != Partitioner::RoundRobin
    }

    fn may_retry(&self, failure: &Failure) -> bool {
        is_retriable_leader_failure(failure)
            || failure.code() == Some(ErrorCode::RequestTimedOut)
            || (self.settings.topic_wait.is_some()
                && (failure.is_not_found() || is_sequence_lost(failure)))
    }

    /// Looks up a topic's partitions if they are unknown or older than the maximum age.
    async fn refresh_topic(&mut self, cluster: &mut Cluster, topic: &str) -> Outcome {
        let ProducerSettings { metadata_age_max, topic_wait, partitioner, .. } = self.settings;
        if self.topics.get(topic).is_some_and(|known| known.updated.elapsed() < metadata_age_max) {
            return Ok(());
        }
        let (started, may_create) = (Instant::now(), topic_wait.is_some());
        loop {
            let found = cluster.topic_metadata(&[topic.to_owned()], may_create).await;
            let found = found.and_then(|mut all| {
                let found = all.pop().ok_or_else(|| crate::topic_not_found(topic))?;
                check_topic(&found).map(|()| found)
            });
            match found {
                Ok(found) => {
                    let known = self.topics.entry(topic.to_owned());
                    known.or_insert_with(|| Partitions::new(partitioner)).update(&found);
                    return Ok(());
                }
                Err(failure)
                    if (is_retriable(&failure) || (may_create && failure.is_not_found()))
                        && started.elapsed() < topic_wait.unwrap_or(cluster.target.timeout) =>
                {
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                Err(failure) => return Err(failure),
            }
        }
    }

    /// Chooses a record's partition: the explicit one, or else the partitioner's.
    fn choose_partition(
        &mut self,
        topic: &str,
        named: Option<i32>,
        record: &Record<'_>,
    ) -> Outcome<TopicPartition> {
        let known = self.topics.get_mut(topic).ok_or_else(|| crate::topic_not_found(topic))?;
        let index = named.unwrap_or_else(|| {
            known.choose(&self.settings, record.key.as_deref(), record_bytes(record))
        });
        match usize::try_from(index).is_ok_and(|index| index < known.count) {
            true => Ok(TopicPartition::new(topic, index)),
            false => Err(Failure::NotFound(format!(
                "topic {topic} has no partition {index}; its partition count is {}",
                known.count
            ))),
        }
    }

    /// The options for the partition's next batch.
    fn options(&self, partition: &TopicPartition) -> BatchOptions {
        let (compression, level) = (self.config.compression, self.settings.compression_level);
        let plain = BatchOptions { compression, level, ..BatchOptions::default() };
        let Some((producer_id, epoch)) = self.id else { return plain };
        let sequence = self.sequences.get(partition).copied().unwrap_or_default();
        let producer_epoch = ProducerEpoch(epoch.0.wrapping_add(sequence.epoch_bumps));
        BatchOptions { producer_id, producer_epoch, base_sequence: sequence.next, ..plain }
    }

    /// Restarts a partition's sequence in a new epoch (KIP-360).
    fn bump_epoch(&mut self, partition: &TopicPartition) {
        let sequence = self.sequences.entry(partition.clone()).or_default();
        *sequence = Sequence { epoch_bumps: sequence.epoch_bumps.wrapping_add(1), next: 0 };
    }

    /// Tries once to send the first pending batch of each partition. An error does not stop the other batches.
    /// Returns a fatal error in preference to a retriable one.
    async fn send(&mut self, cluster: &mut Cluster, pending: &mut Pending) -> Outcome {
        for (partition, queue) in pending.iter_mut() {
            queue.front_mut().map_or(Ok(()), |batch| batch.resequence(self.options(partition)))?;
        }
        let partitions: Vec<_> = pending.keys().cloned().collect();
        let leaders = cluster.find_leaders(&partitions, false).await;
        if self.settings.topic_wait.is_some() && leaders.as_ref().is_err_and(Failure::is_not_found)
        {
            // The topic was deleted: let the broker create it again.
            cluster.topic_metadata(&Vec::from_iter(self.topics.keys().cloned()), true).await?;
        }
        let (leaders, mut errors) = (leaders?, Vec::new());
        // Without idempotence, repeating a slow request can write duplicates.
        let (limit, timeout_ms) = (self.id.and(cluster.attempt_timeout()), cluster.timeout_ms());
        let call = |partitions: &[TopicPartition], connection| {
            let batches = partitions.iter().filter_map(|p| Some((p, pending.get(p)?.front()?)));
            call_leader(connection, partitions.to_vec(), self.request(timeout_ms, batches))
        };
        let responses = cluster.call_leaders(&leaders, limit, call).await;
        for (partitions, response) in leaders.values().zip(responses) {
            match response {
                Ok(results) => {
                    for (partition, result) in partitions.iter().zip(results) {
                        let Some(queue) = pending.get_mut(partition) else { continue };
                        errors.extend(self.complete(partition, queue, result).err());
                    }
                }
                Err(failure) => errors.push(failure),
            }
        }
        pending.retain(|_, queue| !queue.is_empty());
        errors.into_iter().min_by_key(|failure| self.may_retry(failure)).map_or(Ok(()), Err)
    }

    /// Applies the result of the first batch in a partition's queue.
    fn complete(
        &mut self,
        partition: &TopicPartition,
        queue: &mut VecDeque<Batch>,
        result: Outcome<i64>,
    ) -> Outcome {
        use ErrorCode::{InvalidRecord, InvalidTimestamp, MessageTooLarge, RecordListTooLarge};
        let Some(batch) = queue.pop_front() else { return result.map(drop) };
        if let (true, &Ok(base @ 0..)) = (self.settings.keeps_offsets, &result) {
            self.offsets
                .push((partition.clone(), base..base.saturating_add_unsigned(batch.count as u64)));
        }
        let Err(failure) = result else {
            let sequence = &mut self.sequences.entry(partition.clone()).or_default().next;
            *sequence = sequence_plus(*sequence, i32::try_from(batch.count).unwrap_or(i32::MAX));
            self.sent += batch.count as u64;
            return Ok(());
        };
        match failure.code() {
            Some(MessageTooLarge | RecordListTooLarge) if batch.count > 1 => {
                self.batch_bytes = self.batch_bytes.min(batch.uncompressed_bytes / 2);
                batch.split()?.into_iter().rev().for_each(|half| queue.push_front(half));
                Ok(())
            }
            Some(MessageTooLarge | RecordListTooLarge | InvalidRecord | InvalidTimestamp) => {
                self.reject(failure, batch.count)
            }
            _ => {
                if is_sequence_lost(&failure) {
                    self.bump_epoch(partition);
                }
                queue.push_front(batch);
                Err(failure)
            }
        }
    }

    fn reject(&mut self, failure: Failure, count: usize) -> Outcome {
        let Some(report) = self.settings.on_rejected else { return Err(failure) };
        report(&failure);
        self.rejected += count as u64;
        Ok(())
    }

    fn request<'a>(
        &self,
        timeout_ms: i32,
        batches: impl Iterator<Item = (&'a TopicPartition, &'a Batch)>,
    ) -> ProduceRequest {
        let partition = |index, batch: &Batch| PartitionProduceData {
            index,
            records: Some(Records::Bytes(batch.bytes.clone())),
            ..Default::default()
        };
        let topic =
            |name, partition_data| TopicProduceData { name, partition_data, ..Default::default() };
        ProduceRequest {
            acks: self.config.acks,
            timeout_ms,
            topic_data: topic_entries(batches, partition, topic),
            ..Default::default()
        }
    }
}

/// Whether the leader has no state of this producer, as after its topic was recreated.
fn is_sequence_lost(failure: &Failure) -> bool {
    matches!(
        failure.code(),
        Some(ErrorCode::OutOfOrderSequenceNumber | ErrorCode::UnknownProducerId)
    )
}

/// Sends a request, and returns the base offset for each of its `partitions`; -1 if that is unknown.
async fn call_leader(
    mut connection: Connection,
    partitions: Vec<TopicPartition>,
    request: ProduceRequest,
) -> Outcome<(Connection, Vec<Outcome<i64>>)> {
    if request.acks == 0 {
        connection.send_one_way(&request, PRODUCE_MAX).await?;
        return Ok((connection, partitions.iter().map(|_| Ok(-1)).collect()));
    }
    let response = connection.call(&request, PRODUCE_MAX).await?;
    let found: BTreeMap<_, _> = partition_responses(&response).collect();
    let result = |partition| match found.get(partition) {
        Some(part) => check_acknowledged(partition, part).map(|()| part.base_offset),
        None => {
            Err(failed(format_args!("{} returned no result for {partition}", connection.address)))
        }
    };
    let results = partitions.iter().map(result).collect();
    Ok((connection, results))
}

async fn producer_id(cluster: &mut Cluster) -> Outcome<(ProducerId, ProducerEpoch)> {
    let request = InitProducerIdRequest {
        transactional_id: None,
        transaction_timeout_ms: i32::MAX,
        ..Default::default()
    };
    let response = crate::retry_until(cluster.deadline(), async || {
        let response = cluster.call_any(&request).await?;
        check("InitProducerId", response.error_code, None).map(|()| response)
    });
    let response = response.await?;
    Ok((ProducerId(response.producer_id), ProducerEpoch(response.producer_epoch)))
}

fn partition_responses(
    response: &ProduceResponse,
) -> impl Iterator<Item = (TopicPartition, &PartitionProduceResponse)> {
    response.responses.iter().flat_map(|topic| {
        let parts = topic.partition_responses.iter();
        parts.map(|part| (TopicPartition::new(&*topic.name, part.index), part))
    })
}

fn check_acknowledged(partition: &TopicPartition, part: &PartitionProduceResponse) -> Outcome {
    // A duplicate sequence number means that the batch was written but its response was lost.
    if part.error_code == ErrorCode::DuplicateSequenceNumber.code() {
        return Ok(());
    }
    let record = part.record_errors.first();
    let detail = record.and_then(|error| error.batch_index_error_message.as_deref());
    let message = part.error_message.as_deref().or(detail);
    check(format_args!("failed to produce to {partition}"), part.error_code, message)
}
