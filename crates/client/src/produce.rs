//! The producer: partitions records as Java's does, batches them, and retries without duplicates.

use std::collections::BTreeMap;
use std::time::Instant;

use ottla_protocol::ErrorCode;
use ottla_protocol::codec::Records;
use ottla_protocol::ids::{ProducerEpoch, ProducerId};
use ottla_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ottla_protocol::messages::produce_response::PartitionProduceResponse;
use ottla_protocol::messages::{InitProducerIdRequest, ProduceRequest, ProduceResponse};
use ottla_protocol::records::{BatchBuilder, BatchOptions, Compression, Record, sequence_plus};

#[allow(deprecated, reason = "a released name")]
pub use crate::compat::Produce;
use crate::failure::{Failure, Outcome, check, failed};
use crate::murmur2::partition_of;
use crate::partition::topic_entries;
use crate::{Cluster, RETRY_PAUSE, TopicPartition, is_retriable, is_retriable_at_leader};

/// The last version of Produce that names topics instead of using ids.
const PRODUCE_MAX: i16 = 12;
/// The uncompressed size at which a batch is sent, like `batch.size`. It is below the broker's default
/// `message.max.bytes` (1,048,588).
const BATCH_BYTES: usize = 512 << 10;
/// When the open batches reach this total size, all of them are sent.
const OPEN_BYTES: usize = 16 << 20;

/// The producer's settings.
#[derive(Debug, Clone, Copy)]
pub struct ProducerConfig {
    /// The compression codec of the batches.
    pub compression: Compression,
    /// The required acknowledgements: 0, 1, or -1 for all in-sync replicas.
    pub acks: i16,
}

/// Batches records and sends them. It is idempotent with `acks=all` if the broker supports that, so a retry
/// after a lost response writes no duplicates.
#[derive(Debug)]
pub struct Producer {
    config: ProducerConfig,
    id: Option<(ProducerId, ProducerEpoch)>,
    sequences: BTreeMap<TopicPartition, i32>,
    partition_counts: BTreeMap<String, usize>,
    /// By topic, the sticky partition for records without a key. It advances at each flush.
    sticky: BTreeMap<String, usize>,
    open: BTreeMap<TopicPartition, BatchBuilder>,
    open_bytes: usize,
    /// The number of records acknowledged so far or, with `acks=0`, sent.
    pub sent: u64,
}

/// An encoded batch that is not yet acknowledged.
#[derive(Debug)]
struct Batch {
    bytes: bytes::Bytes,
    count: usize,
}

impl Producer {
    /// Creates a producer, and obtains a producer id if it is idempotent.
    pub async fn new(cluster: &mut Cluster, config: ProducerConfig) -> Outcome<Self> {
        let id = if config.acks == -1 && cluster.supports::<InitProducerIdRequest>().await {
            Some(producer_id(cluster).await?)
        } else {
            None
        };
        Ok(Self {
            config,
            id,
            sequences: BTreeMap::new(),
            partition_counts: BTreeMap::new(),
            sticky: BTreeMap::new(),
            open: BTreeMap::new(),
            open_bytes: 0,
            sent: 0,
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
        let partition =
            self.choose_partition(cluster, topic, partition, record.key.as_deref()).await?;
        let target = TopicPartition::new(topic, partition);
        let options = self.options(&target);
        let builder = self.open.entry(target).or_insert_with(|| BatchBuilder::new(options));
        let before = builder.uncompressed_size();
        record.offset = builder.next_offset();
        builder.append_record(&record).map_err(failed)?;
        let size = builder.uncompressed_size();
        self.open_bytes += size - before;
        if size >= BATCH_BYTES || self.open_bytes >= OPEN_BYTES {
            self.flush(cluster).await?;
        }
        Ok(())
    }

    /// Sends all open batches and waits for their acknowledgement.
    pub async fn flush(&mut self, cluster: &mut Cluster) -> Outcome {
        let mut pending = BTreeMap::new();
        self.open_bytes = 0;
        for (partition, builder) in std::mem::take(&mut self.open) {
            let count = builder.count();
            let sequence = self.sequences.entry(partition.clone()).or_insert(0);
            *sequence = sequence_plus(*sequence, i32::try_from(count).unwrap_or(i32::MAX));
            let bytes = builder.build().map_err(failed)?.into();
            pending.insert(partition, Batch { bytes, count });
        }
        for (topic, at) in &mut self.sticky {
            *at = (*at + 1) % self.partition_counts.get(topic).copied().unwrap_or(1);
        }
        let deadline = cluster.deadline();
        while !pending.is_empty() {
            match self.send(cluster, &mut pending).await {
                Err(failure)
                    if (is_retriable(&failure)
                        || failure
                            .code()
                            .is_some_and(|code| is_retriable_at_leader(code.code())))
                        && Instant::now() < deadline =>
                {
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                result => result?,
            }
        }
        Ok(())
    }

    /// Chooses a record's partition: the explicit one, else by the key's hash, else the sticky partition.
    async fn choose_partition(
        &mut self,
        cluster: &mut Cluster,
        topic: &str,
        named: Option<i32>,
        key: Option<&[u8]>,
    ) -> Outcome<i32> {
        let count = match self.partition_counts.get(topic) {
            Some(&count) => count,
            None => {
                let count = cluster.topic(topic).await?.partitions.len();
                self.partition_counts.insert(topic.to_owned(), count);
                // Pick the first sticky partition by process id, so that short runs use different ones.
                let start = usize::from(std::process::id() as u16) % count.max(1);
                self.sticky.insert(topic.to_owned(), start);
                count
            }
        };
        if let Some(named) = named {
            let exists = usize::try_from(named).is_ok_and(|index| index < count);
            return exists.then_some(named).ok_or_else(|| {
                Failure::NotFound(format!(
                    "topic {topic} has no partition {named}; its partition count is {count}"
                ))
            });
        }
        let index = match key {
            Some(key) => partition_of(key, count),
            None => self.sticky.get(topic).copied().unwrap_or(0),
        };
        Ok(i32::try_from(index).unwrap_or(0))
    }

    /// The options for the partition's next batch.
    fn options(&self, partition: &TopicPartition) -> BatchOptions {
        let plain =
            BatchOptions { compression: self.config.compression, ..BatchOptions::default() };
        match self.id {
            None => plain,
            Some((producer_id, producer_epoch)) => BatchOptions {
                producer_id,
                producer_epoch,
                base_sequence: self.sequences.get(partition).copied().unwrap_or(0),
                ..plain
            },
        }
    }

    /// Tries once to send each pending batch to its leader, and removes those that succeed from `pending`. A
    /// failed call or a retriable error does not stop the other batches; the last such error is returned at
    /// the end.
    async fn send(
        &mut self,
        cluster: &mut Cluster,
        pending: &mut BTreeMap<TopicPartition, Batch>,
    ) -> Outcome {
        let partitions: Vec<_> = pending.keys().cloned().collect();
        let mut error = None;
        for (leader, partitions) in cluster.leaders(&partitions).await? {
            let batches = partitions.iter().filter_map(|p| Some((p, pending.get(p)?)));
            let request = self.request(cluster, batches);
            if self.config.acks == 0 {
                // The broker sends no response with `acks=0`.
                cluster.node(leader).await?.send(&request, PRODUCE_MAX).await?;
                for partition in &partitions {
                    self.sent += pending.remove(partition).map_or(0, |batch| batch.count as u64);
                }
                continue;
            }
            let response = match cluster.call_broker(leader, &request, PRODUCE_MAX).await {
                Ok(response) => response,
                Err(failure) => {
                    error = Some(failure);
                    continue;
                }
            };
            for (partition, part) in partition_responses(&response) {
                match check_acknowledged(&partition, part) {
                    Ok(()) => {
                        let done = pending.remove(&partition);
                        self.sent += done.map_or(0, |batch| batch.count as u64);
                    }
                    Err(failure) if is_retriable_at_leader(part.error_code) => {
                        error = Some(failure)
                    }
                    Err(failure) => return Err(failure),
                }
            }
        }
        error.map_or(Ok(()), Err)
    }

    fn request<'a>(
        &self,
        cluster: &Cluster,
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
            timeout_ms: cluster.timeout_ms(),
            topic_data: topic_entries(batches, partition, topic),
            ..Default::default()
        }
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
