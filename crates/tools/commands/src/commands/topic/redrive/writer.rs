//! Writes records in their order, so that a rejected record has only written ones before it, and none after it.

use std::time::{Duration, Instant};

use ottla_protocol::ErrorCode;
use ottla_protocol::ids::Timestamp;
use ottla_protocol::records::{Compression, Record};

use crate::client::produce::{Producer, ProducerConfig};
use crate::client::{Cluster, TopicPartition};
use crate::failure::{Failure, Outcome};
use crate::time::now_millis;

/// A record to write.
pub(super) struct Outgoing {
    /// The offset of its dead letter.
    pub(super) source_offset: i64,
    pub(super) target: TopicPartition,
    pub(super) record: Record<'static>,
}

pub(super) struct Writer {
    /// The plain and the compressing producer, once they are needed.
    producers: [Option<Producer>; 2],
    /// The time that the rate allows for one record.
    interval: Duration,
    next_write: Instant,
}

impl Writer {
    pub(super) fn new(rate: Option<u32>) -> Self {
        let interval =
            rate.and_then(|rate| Duration::from_secs(1).checked_div(rate)).unwrap_or_default();
        Self { producers: [None, None], interval, next_write: Instant::now() }
    }

    /// Returns how many of the first records are acknowledged, and why the next one is not.
    pub(super) async fn write(
        &mut self,
        records: &[Outgoing],
        cluster: &mut Cluster,
    ) -> (usize, Outcome) {
        if records.is_empty() {
            return (0, Ok(()));
        }
        tokio::time::sleep_until(self.next_write.into()).await;
        self.next_write = Instant::now()
            + self.interval.saturating_mul(u32::try_from(records.len()).unwrap_or(u32::MAX));
        let mut written = 0;
        // Only one partition has records in flight: another one's could be written after a rejected record.
        for run in records.chunk_by(|a, b| a.target == b.target) {
            let (count, result) = self.write_run(run, cluster).await;
            written += count;
            if result.is_err() {
                return (written, result);
            }
        }
        (written, Ok(()))
    }

    /// Writes records of one partition.
    async fn write_run(&mut self, run: &[Outgoing], cluster: &mut Cluster) -> (usize, Outcome) {
        let (count, result) = self.send(run, Compression::None, cluster).await;
        if !result.as_ref().is_err_and(is_about_a_record) {
            return (count, result);
        }
        // The broker rejects a whole batch for one record.
        for (written, record) in run.iter().enumerate().skip(count) {
            let record = std::slice::from_ref(record);
            let (_, mut result) = self.send(record, Compression::None, cluster).await;
            if result.as_ref().is_err_and(is_too_large) {
                // The original may have fit because its producer compressed it. Every client reads gzip.
                (_, result) = self.send(record, Compression::Gzip, cluster).await;
            }
            if result.is_err() {
                return (written, result);
            }
        }
        (run.len(), Ok(()))
    }

    async fn send(
        &mut self,
        run: &[Outgoing],
        compression: Compression,
        cluster: &mut Cluster,
    ) -> (usize, Outcome) {
        let [plain, compressing] = &mut self.producers;
        let producer = match if compression == Compression::None { plain } else { compressing } {
            Some(producer) => producer,
            missing => match Producer::new(cluster, ProducerConfig { compression, acks: -1 }).await
            {
                Ok(producer) => missing.insert(producer),
                Err(failure) => return (0, Err(failure)),
            },
        };
        let before = producer.sent;
        let mut appended = Ok(());
        for Outgoing { target, record, .. } in run {
            // Retention counts from the timestamp, and could delete an old record at once.
            let record = Record { timestamp: Timestamp(now_millis()), ..record.clone() };
            appended =
                producer.append(cluster, &target.topic, Some(target.partition), record).await;
            if appended.is_err() {
                break;
            }
        }
        let result = producer.flush(cluster).await.and(appended);
        (usize::try_from(producer.sent - before).unwrap_or(run.len()), result)
    }
}

fn is_too_large(failure: &Failure) -> bool {
    matches!(failure.code(), Some(ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge))
}

fn is_about_a_record(failure: &Failure) -> bool {
    is_too_large(failure)
        || matches!(failure.code(), Some(ErrorCode::CorruptMessage | ErrorCode::InvalidRecord))
}
