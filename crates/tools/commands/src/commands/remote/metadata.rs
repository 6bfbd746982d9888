//! Reads and appends to a cluster's `__remote_log_metadata`, as a client.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla_config::REMOTE_LOG_METADATA_TOPIC as TOPIC;
use ottla_protocol::Uuid;
use ottla_protocol::ids::{Offset, Timestamp};
use ottla_protocol::records::{Compression, Record, TimestampType};
use ottla_tiered::MetadataEvent;
use ottla_tiered::metadata::{decode, encode, partition_for};
use ottla_tiered::restore::Replay;

use crate::client::admin::offsets::{IsolationLevel, OffsetSpec};
use crate::client::advice::{OTTLA, kafka_tool};
use crate::client::consume::{Fetcher, Next, Sink};
use crate::client::produce::{Producer, ProducerConfig};
use crate::client::{Cluster, TopicPartition};
use crate::failure::{Failure, Outcome, failed};
use crate::shared::requests::until_known;
use crate::shared::store::bucket::Bucket;
use crate::time::now_millis;

/// Well below the size at which the producer would end a batch by itself.
const BATCH_BYTES: usize = 128 << 10;

/// The metadata topic, up to the offsets that were read.
pub(super) struct MetadataTopic {
    pub(super) replay: Replay,
    /// Zero if the topic does not exist.
    pub(super) topic_id: Uuid,
    /// Empty if the topic does not exist.
    positions: BTreeMap<TopicPartition, i64>,
    /// A partition whose first records were deleted.
    trimmed: Option<TopicPartition>,
}

impl MetadataTopic {
    /// Replays the topic. Taking the bucket ensures that this follows its listing, so that every upload of the
    /// cluster in the listing has its record.
    pub(super) async fn read(cluster: &mut Cluster, bucket: &Bucket) -> Outcome<Self> {
        let mut topic = Self {
            replay: Replay::new(&bucket.inventory),
            topic_id: Uuid::ZERO,
            positions: BTreeMap::new(),
            trimmed: None,
        };
        topic.catch_up(cluster).await?;
        Ok(topic)
    }

    pub(super) fn exists(&self) -> bool {
        !self.positions.is_empty()
    }

    /// Fails if the topic has lost its first records, which stops the brokers' replay.
    pub(super) fn check_complete(&self) -> Outcome {
        let Some(partition) = &self.trimmed else { return Ok(()) };
        Err(failed(format_args!(
            "the first records of {partition} were deleted; delete that topic with `{} --delete --topic {TOPIC}`, \
             and rebuild it with `{OTTLA} remote restore --all`",
            kafka_tool("kafka-topics")
        )))
    }

    /// Replays the records up to the current high watermarks.
    pub(super) async fn catch_up(&mut self, cluster: &mut Cluster) -> Outcome {
        let is_first_read = !self.exists();
        let partitions = match cluster.partitions_of(&[TOPIC.to_owned()]).await {
            Err(Failure::NotFound(_)) if is_first_read => return Ok(()),
            partitions => partitions?,
        };
        if is_first_read {
            self.topic_id = until_known(cluster, async |c| c.topic(TOPIC).await).await?.topic_id;
        }
        let mut offsets = async |at| {
            until_known(cluster, async |c| c.list_offsets_at(&partitions, at).await).await
        };
        if is_first_read {
            self.positions = offsets(OffsetSpec::Earliest).await?;
            self.trimmed =
                self.positions.iter().find(|(_, start)| **start > 0).map(|(it, _)| it.clone());
        }
        let ends = offsets(OffsetSpec::Latest).await?;
        if self.positions.len() != partitions.len() || ends.len() != partitions.len() {
            return Err(failed(format_args!(
                "failed to list the offsets of all partitions of {TOPIC}; try again"
            )));
        }
        let mut fetcher = Fetcher::new(self.positions.clone(), IsolationLevel::ReadUncommitted);
        let mut deadline = cluster.deadline();
        loop {
            fetcher.remove_finished(|partition, next| ends.get(partition) <= Some(&next));
            let before = fetcher.positions.clone();
            let Some((partition, next)) = before.first_key_value() else { return Ok(()) };
            fetcher.poll(cluster, Duration::from_millis(500), self).await?;
            if fetcher.positions != before {
                self.positions.extend(fetcher.positions.clone());
                deadline = cluster.deadline();
            } else if Instant::now() >= deadline {
                return Err(failed(format_args!(
                    "timed out reading {partition} at offset {next}; run `{OTTLA} cluster health`"
                )));
            }
        }
    }

    /// Appends groups of events in order. A group stays in one batch: a leader that saw a segment as started but
    /// not as finished would delete it as a failed upload.
    pub(super) async fn append(
        &self,
        cluster: &mut Cluster,
        groups: impl Iterator<Item = Vec<MetadataEvent>>,
    ) -> Outcome {
        let mut groups = groups.filter(|events| !events.is_empty()).peekable();
        if groups.peek().is_none() {
            return Ok(());
        }
        let count = i32::try_from(self.positions.len()).unwrap_or(i32::MAX);
        let mut producer =
            Producer::new(cluster, ProducerConfig { compression: Compression::None, acks: -1 })
                .await?;
        let mut bytes = 0;
        for events in groups {
            for event in events {
                let value = encode(&event).map_err(failed)?;
                bytes += value.len();
                let record = Record {
                    offset: Offset::ZERO,
                    timestamp: Timestamp(now_millis()),
                    key: None,
                    value: Some(Cow::Borrowed(&value)),
                    headers: Vec::new(),
                };
                producer
                    .append(cluster, TOPIC, Some(partition_for(event.partition(), count)), record)
                    .await?;
            }
            if bytes >= BATCH_BYTES {
                producer.flush(cluster).await?;
                bytes = 0;
            }
        }
        producer.flush(cluster).await
    }
}

impl Sink for MetadataTopic {
    fn record(
        &mut self,
        partition: &TopicPartition,
        record: &Record<'_>,
        _: TimestampType,
    ) -> Outcome<Next> {
        let value = Bytes::copy_from_slice(record.value.as_deref().unwrap_or_default());
        let event = decode(value).map_err(|error| {
            failed(format_args!(
                "failed to read {partition} at offset {}: {error}; inspect it with kafka-dump-log \
                 --remote-log-metadata-decoder",
                record.offset
            ))
        })?;
        event.into_iter().for_each(|event| self.replay.apply(event));
        Ok(Next::More)
    }

    fn flush(&mut self) -> Outcome {
        Ok(())
    }

    fn on_out_of_range(&mut self, partition: &TopicPartition, _: Range<i64>) -> Outcome {
        Err(failed(format_args!("{partition} lost records while it was read; try again")))
    }
}
