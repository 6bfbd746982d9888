//! The producer: partitions records as Java's does, batches them, and retries without duplicates.

mod batch;
mod leaders;
mod partitioner;
mod queue;
mod send;

use std::collections::BTreeMap;
use std::future::pending;
use std::ops::Range;
use std::pin::{Pin, pin};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{ProducerEpoch, ProducerId};
use ottla_protocol::messages::InitProducerIdRequest;
use ottla_protocol::records::{BatchOptions, Compression, Record};

pub(crate) use self::batch::record_bytes;
use self::leaders::Leaders;
pub use self::partitioner::Partitioner;
use self::partitioner::Partitions;
use self::queue::Queue;
use crate::failure::{Failure, Outcome, check};
use crate::{Cluster, RETRY_PAUSE, TopicPartition, check_topic, is_retriable};

/// The default batch size. It is below the broker's default `message.max.bytes` (1,048,588).
const BATCH_BYTES: usize = 512 << 10;
/// The Java producer's default `batch.size`.
pub const JAVA_BATCH_BYTES: usize = 16 << 10;
/// When the open batches reach this total size, all of them are sent.
const OPEN_BYTES: usize = 16 << 20;
/// The [`ProducerSettings::buffer_bytes`] of the tools.
pub const BUFFER_BYTES: usize = 16 << 20;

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
    /// How many bytes may be unacknowledged before a full batch makes [`Producer::append`] wait. Up to this size, a slow
    /// leader delays no other.
    pub buffer_bytes: usize,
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
            buffer_bytes: 0,
        }
    }
}

/// Batches records and sends them. It is idempotent with `acks=all` if the broker supports that, so a retry
/// after a lost response writes no duplicates.
#[derive(Debug)]
pub struct Producer {
    config: ProducerConfig,
    settings: ProducerSettings,
    /// The options of a partition's first batch.
    options: BatchOptions,
    topics: BTreeMap<String, Partitions>,
    queues: BTreeMap<TopicPartition, Queue>,
    /// The mutex is never locked. It keeps the producer `Sync`, which connections are not.
    leaders: Mutex<Leaders>,
    /// Why records were abandoned, until the caller has learned it.
    failure: Option<Failure>,
    /// The size of the records that were appended since batches were last due.
    open_bytes: usize,
    /// The batch size. It shrinks when a broker rejects a batch as too large.
    batch_bytes: usize,
    /// The number of records acknowledged so far or, with `acks=0`, sent.
    pub sent: u64,
    /// The number of records skipped after [`ProducerSettings::on_rejected`].
    pub rejected: u64,
    /// The throttle time of the last response.
    pub throttle_time_ms: i32,
    offsets: Vec<(TopicPartition, Range<i64>)>,
}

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
        let (compression, level) = (config.compression, settings.compression_level);
        let mut options = BatchOptions { compression, level, ..BatchOptions::default() };
        if is_idempotent && cluster.supports::<InitProducerIdRequest>().await {
            (options.producer_id, options.producer_epoch) = producer_id(cluster).await?;
            options.base_sequence = 0;
        }
        // Without acknowledgements, the producer cannot learn that a batch is too large.
        let default_bytes = if config.acks == 0 { JAVA_BATCH_BYTES } else { BATCH_BYTES };
        Ok(Self {
            config,
            settings,
            options,
            topics: BTreeMap::new(),
            queues: BTreeMap::new(),
            leaders: Mutex::default(),
            failure: None,
            open_bytes: 0,
            batch_bytes: settings.batch_bytes.unwrap_or(default_bytes),
            sent: 0,
            rejected: 0,
            throttle_time_ms: 0,
            offsets: Vec::new(),
        })
    }

    /// Appends a record to its partition's batch, ignoring the record's offset. Sends the batches when one is full.
    pub async fn append(
        &mut self,
        cluster: &mut Cluster,
        topic: &str,
        partition: Option<i32>,
        record: Record<'_>,
    ) -> Outcome {
        self.enqueue(cluster, topic, partition, record).await.map(drop)
    }

    /// Like [`Self::append`], but returns the record's partition; `None` if the record is too large.
    pub async fn enqueue(
        &mut self,
        cluster: &mut Cluster,
        topic: &str,
        partition: Option<i32>,
        record: Record<'_>,
    ) -> Outcome<Option<i32>> {
        let (bytes, request_max) = (record_bytes(&record), self.settings.request_bytes_max);
        if bytes > request_max {
            let why = format!("a record of {bytes} bytes exceeds max.request.size={request_max}");
            let what = format!("failed to produce to {topic}");
            let too_large = check(what, ErrorCode::MessageTooLarge.code(), Some(&why));
            return too_large.or_else(|failure| self.reject(failure, 1)).map(|()| None);
        }
        self.refresh_topic(cluster, topic).await?;
        let mut target = self.choose_partition(topic, partition, &record)?;
        // Close the open batch if the record does not fit into it.
        let full = self
            .queues
            .get_mut(&target)
            .filter(|it| it.open_bytes().is_some_and(|filled| filled + bytes > self.batch_bytes));
        let is_full = full.map(Queue::close_batch).transpose()?.is_some();
        if is_full || self.open_bytes + bytes > OPEN_BYTES.min(request_max) {
            self.make_room(cluster).await?;
            if self.advances_at_flush() {
                // Making room has moved the sticky partition.
                target = self.choose_partition(topic, partition, &record)?;
            }
        }
        let index = target.partition;
        let queue = self.queues.entry(target).or_insert_with(|| Queue::new(self.options));
        queue.append(record)?;
        self.open_bytes += bytes;
        if queue.open_bytes() >= Some(self.batch_bytes) {
            queue.close_batch()?;
            self.make_room(cluster).await?;
        }
        Ok(Some(index))
    }

    /// Sends all batches and waits for their acknowledgement. Splits a batch that is too large.
    pub async fn flush(&mut self, cluster: &mut Cluster) -> Outcome {
        self.begin_flush();
        self.drain(cluster, 0).await;
        self.leaders().release(cluster);
        self.failure.take().map_or(Ok(()), Err)
    }

    /// Like [`Self::flush`], but returns the output of `stop` if that ends first and the buffer has room. The next call
    /// continues the requests, so do not block the thread in between.
    pub async fn flush_until<T>(
        &mut self,
        cluster: &mut Cluster,
        mut stop: Pin<&mut impl Future<Output = T>>,
    ) -> Outcome<Option<T>> {
        self.begin_flush();
        self.drain(cluster, self.settings.buffer_bytes).await;
        let mut output = None;
        while output.is_none() && self.failure.is_none() && self.buffered_bytes() > 0 {
            output = self.step(cluster, stop.as_mut()).await;
        }
        self.failure.take().map_or(Ok(output), Err)
    }

    /// Sends what the leaders can take now, and waits only while the buffer is full.
    async fn make_room(&mut self, cluster: &mut Cluster) -> Outcome {
        self.flush_until(cluster, pin!(tokio::task::yield_now())).await.map(drop)
    }

    fn begin_flush(&mut self) {
        self.open_bytes = 0;
        if self.advances_at_flush() {
            self.topics.values_mut().for_each(Partitions::advance);
        }
    }

    async fn drain(&mut self, cluster: &mut Cluster, bytes_max: usize) {
        while self.buffered_bytes() > bytes_max {
            self.step(cluster, pending::<()>()).await;
        }
    }

    fn buffered_bytes(&self) -> usize {
        self.queues.values().map(Queue::bytes).sum()
    }

    /// The number of unacknowledged records in each partition that has had a record.
    pub fn unacknowledged(&self) -> impl Iterator<Item = (&TopicPartition, usize)> {
        self.queues.iter().map(|(partition, queue)| (partition, queue.records()))
    }

    fn is_idempotent(&self) -> bool {
        self.options.producer_id.0 >= 0
    }

    /// Returns the offsets that brokers have reported since the last call, one range for each batch.
    pub fn take_offsets(&mut self) -> Vec<(TopicPartition, Range<i64>)> {
        std::mem::take(&mut self.offsets)
    }

    fn advances_at_flush(&self) -> bool {
        self.settings.sticky_bytes.is_none() && self.settings.partitioner != Partitioner::RoundRobin
    }

    /// Looks up a topic's partitions if they are unknown or older than the maximum age.
    async fn refresh_topic(&mut self, cluster: &mut Cluster, topic: &str) -> Outcome {
        let ProducerSettings { metadata_age_max, topic_wait, partitioner, .. } = self.settings;
        if self.topics.get(topic).is_some_and(|known| known.updated.elapsed() < metadata_age_max) {
            return Ok(());
        }
        let may_create = topic_wait.is_some();
        // A wait that is shorter than the pause between attempts still gets a second attempt.
        let wait = topic_wait.map_or(cluster.target.timeout, |wait| wait + crate::RETRY_PAUSE);
        let deadline = Instant::now() + wait;
        let may_appear = |it: &Failure| is_retriable(it) || (may_create && it.is_not_found());
        let found = crate::retry_if(may_appear, deadline, async || {
            let mut all = cluster.topic_metadata(&[topic.to_owned()], may_create).await?;
            let found = all.pop().ok_or_else(|| crate::topic_not_found(topic))?;
            check_topic(&found).map(|()| found)
        });
        let found = found.await?;
        let known = self.topics.entry(topic.to_owned());
        known.or_insert_with(|| Partitions::new(partitioner)).update(&found);
        for part in &found.partitions {
            let queue = self.queues.entry(TopicPartition::new(topic, part.partition_index));
            queue.and_modify(|it| _ = it.leader.take_if(|id| *id != part.leader_id));
        }
        Ok(())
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
        if usize::try_from(index).is_ok_and(|index| index < known.count) {
            Ok(TopicPartition::new(topic, index))
        } else {
            Err(Failure::NotFound(format!(
                "topic {topic} has no partition {index}; its partition count is {}",
                known.count
            )))
        }
    }

    fn reject(&mut self, failure: Failure, count: usize) -> Outcome {
        let Some(report) = self.settings.on_rejected else { return Err(failure) };
        report(&failure);
        self.rejected += count as u64;
        Ok(())
    }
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
