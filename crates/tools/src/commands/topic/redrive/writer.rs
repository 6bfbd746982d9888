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
    producer: Producer,
    /// The time that the rate allows for one record.
    interval: Duration,
    next_write: Instant,
}

impl Writer {
    pub(super) async fn new(rate: Option<u32>, cluster: &mut Cluster) -> Outcome<Self> {
        let producer =
            Producer::new(cluster, ProducerConfig { compression: Compression::None, acks: -1 })
                .await?;
        let interval =
            rate.and_then(|rate| Duration::from_secs(1).checked_div(rate)).unwrap_or_default();
        Ok(Self { producer, interval, next_write: Instant::now() })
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
            let (count, mut result) = self.send(run, cluster).await;
            written += count;
            let rest = run.get(count..).unwrap_or_default();
            if rest.len() > 1 && result.as_ref().is_err_and(is_about_a_record) {
                // The broker rejects a whole batch for one record.
                for record in rest {
                    let (count, sent) = self.send(std::slice::from_ref(record), cluster).await;
                    written += count;
                    result = sent;
                    if result.is_err() {
                        break;
                    }
                }
            }
            if result.is_err() {
                return (written, result);
            }
        }
        (written, Ok(()))
    }

    async fn send(&mut self, run: &[Outgoing], cluster: &mut Cluster) -> (usize, Outcome) {
        let before = self.producer.sent;
        let mut appended = Ok(());
        for Outgoing { target, record, .. } in run {
            // Retention counts from the timestamp, and could delete an old record at once.
            let record = Record { timestamp: Timestamp(now_millis()), ..record.clone() };
            appended =
                self.producer.append(cluster, &target.topic, Some(target.partition), record).await;
            if appended.is_err() {
                break;
            }
        }
        let result = self.producer.flush(cluster).await.and(appended);
        (usize::try_from(self.producer.sent - before).unwrap_or(run.len()), result)
    }
}

fn is_about_a_record(failure: &Failure) -> bool {
    use ErrorCode::{CorruptMessage, InvalidRecord, MessageTooLarge, RecordListTooLarge};
    matches!(
        failure.code(),
        Some(CorruptMessage | InvalidRecord | MessageTooLarge | RecordListTooLarge)
    )
}
