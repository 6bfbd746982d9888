//! Writes to one metadata partition. The state machine does no I/O.
//!
//! Batches are idempotent and one is in flight at a time, so a delayed retry cannot add a segment again after
//! its deletion. A batch is complete when the consumer replays it, which proves that it is committed and
//! visible. A Produce response only decides whether to send it again.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ottla_config::REMOTE_LOG_METADATA_TOPIC;
use ottla_metadata::ControllerResponse;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{Monotonic, Now, ProducerEpoch, ProducerId};
use ottla_protocol::records::{BatchBuilder, BatchHeader, BatchOptions, BuildError, sequence_plus};
use ottla_replication::PartitionKey;
use ottla_runtime::rpc::ControllerReply;

use super::RequestId;
use super::retry::Retry;
use crate::Problems;

/// A Produce version that Kafka 3.9 supports.
pub(super) const PRODUCE_VERSION: i16 = 11;

const WRITE_TIMEOUT_MS: i64 = 30_000;

/// How long a metadata partition stays subscribed, and its problem reported, after a write began.
const ACTIVE_MS: i64 = 90_000;

/// An upper bound on the size of a record, excluding its value.
const RECORD_OVERHEAD_BYTES: usize = 24;

pub(super) type OnWritten = Box<dyn FnOnce(Result<(), String>) + Send>;

/// The events of one call of [`super::RemoteLogMetadata::write`].
pub(super) struct Write {
    pub(super) partition: PartitionKey,
    pub(super) deadline: Monotonic,
    /// The encoded events that have not been replayed yet.
    values: VecDeque<Bytes>,
    events: usize,
    then: OnWritten,
}

/// A write whose callback is yet to run.
pub(super) struct Finished {
    pub(super) events: usize,
    pub(super) then: OnWritten,
    pub(super) result: Result<(), String>,
}

/// The reason why an attempt to append a batch failed.
pub(super) struct AppendFailure {
    pub(super) code: ErrorCode,
    pub(super) reason: String,
}

/// The queued writes of one metadata partition.
pub(super) struct Producer {
    pub(super) retry: Retry,
    index: i32,
    queue: VecDeque<Write>,
    id: Option<ProducerId>,
    sequence: i32,
    /// The batch in flight. It holds the first values of the queue.
    batch: Option<Batch>,
    last_failure: Option<String>,
    active_until: Monotonic,
}

struct Batch {
    bytes: Bytes,
    records: usize,
    attempts: u32,
    delivery: Delivery,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Delivery {
    Due,
    Sent(RequestId),
    /// The current leader has the batch.
    Appended,
}

impl Write {
    pub(super) fn new(
        partition: PartitionKey,
        values: VecDeque<Bytes>,
        now: Monotonic,
        then: OnWritten,
    ) -> Self {
        let deadline = now.plus_millis(WRITE_TIMEOUT_MS);
        Self { partition, deadline, events: values.len(), values, then }
    }

    pub(super) fn fail(self, reason: &str) -> Finished {
        self.finish(Err(write_error(reason)))
    }

    fn finish(self, result: Result<(), String>) -> Finished {
        Finished { events: self.events, then: self.then, result }
    }
}

impl Producer {
    pub(super) fn new(index: i32, problems: &Arc<Problems>) -> Self {
        Self {
            retry: Retry::new(problems, format!("{REMOTE_LOG_METADATA_TOPIC}-{index} writes")),
            index,
            queue: VecDeque::new(),
            id: None,
            sequence: 0,
            batch: None,
            last_failure: None,
            active_until: Monotonic(0),
        }
    }

    pub(super) fn push(&mut self, write: Write, now: Monotonic) {
        self.active_until = now.plus_millis(ACTIVE_MS);
        self.queue.push_back(write);
    }

    /// Whether the producer has writes, or recently had.
    pub(super) fn is_active(&self, now: Monotonic) -> bool {
        !self.queue.is_empty() || now < self.active_until
    }

    pub(super) fn needs_id(&self) -> bool {
        self.id.is_none() && !self.queue.is_empty()
    }

    /// Returns when the oldest write times out.
    pub(super) fn deadline(&self) -> Monotonic {
        self.queue.front().map_or(Monotonic::NEVER, |write| write.deadline)
    }

    /// Returns the batch to append now, if any. The caller must then call [`Producer::on_sent`] or
    /// [`Producer::on_result`].
    pub(super) fn next_batch(
        &mut self,
        ids: &mut Range<i64>,
        bytes_max: usize,
        now: Now,
    ) -> Option<Bytes> {
        if self.queue.is_empty() || !self.retry.is_due(now.monotonic) {
            return None;
        }
        if self.batch.is_none() {
            if self.id.is_none() {
                self.id = ids.next().map(ProducerId);
                self.sequence = 0;
            }
            match self.build(self.id?, bytes_max, now) {
                Ok(batch) => self.batch = Some(batch),
                Err(error) => self.fail(error.to_string(), now.monotonic),
            }
        }
        let batch = self.batch.as_mut().filter(|batch| batch.delivery == Delivery::Due)?;
        batch.attempts = batch.attempts.saturating_add(1);
        Some(batch.bytes.clone())
    }

    pub(super) fn on_sent(&mut self, request: RequestId) {
        self.set_delivery(Delivery::Sent(request));
    }

    pub(super) fn awaits(&self, request: RequestId) -> bool {
        self.batch.as_ref().is_some_and(|batch| batch.delivery == Delivery::Sent(request))
    }

    /// Handles the outcome of an attempt to append the batch.
    pub(super) fn on_result(
        &mut self,
        result: Result<(), AppendFailure>,
        now: Monotonic,
        finished: &mut Vec<Finished>,
    ) {
        let Err(AppendFailure { code, reason }) = result else {
            return self.set_delivery(Delivery::Appended);
        };
        if code == ErrorCode::DuplicateSequenceNumber {
            return self.set_delivery(Delivery::Appended);
        }
        let is_first_attempt = self.batch.as_ref().is_some_and(|batch| batch.attempts == 1);
        let is_sequence_error = matches!(
            code,
            ErrorCode::OutOfOrderSequenceNumber
                | ErrorCode::UnknownProducerId
                | ErrorCode::InvalidProducerEpoch
        );
        let is_invalid_batch = matches!(
            code,
            ErrorCode::MessageTooLarge
                | ErrorCode::RecordListTooLarge
                | ErrorCode::InvalidRecord
                | ErrorCode::InvalidTimestamp
        );
        if is_sequence_error && is_first_attempt {
            // No other copy of the batch exists, so its events can safely be sent under a new id.
            self.id = None;
            self.batch = None;
        } else if is_sequence_error || is_invalid_batch {
            self.abandon_batch(&reason, finished);
        } else {
            self.set_delivery(Delivery::Due);
        }
        self.fail(reason, now);
    }

    /// Sends the batch again, because the new leader may not have it.
    pub(super) fn on_leader_changed(&mut self) {
        self.set_delivery(Delivery::Due);
        self.retry.reset_backoff();
    }

    /// Completes the batch in flight if `header` is its header.
    pub(super) fn on_replayed(&mut self, header: &BatchHeader, finished: &mut Vec<Finished>) {
        let is_own = self.id == Some(header.producer_id) && self.sequence == header.base_sequence;
        if !is_own {
            return;
        }
        let Some(batch) = self.batch.take() else { return };
        self.sequence = sequence_plus(header.last_sequence(), 1);
        self.last_failure = None;
        self.retry.succeed();
        for _ in 0..batch.records {
            if let Some(write) = self.queue.front_mut() {
                write.values.pop_front();
            }
            let complete = self.queue.pop_front_if(|write| write.values.is_empty());
            finished.extend(complete.map(|write| write.finish(Ok(()))));
        }
    }

    /// Fails the writes that have timed out. `is_loaded` is the state of the partition's consumer.
    pub(super) fn expire(&mut self, is_loaded: bool, now: Monotonic, finished: &mut Vec<Finished>) {
        if !self.is_active(now) {
            self.last_failure = None;
            self.retry.succeed();
        }
        if now < self.deadline() {
            return;
        }
        let cause = if !is_loaded {
            "the partition is not loaded"
        } else if let Some(failure) = &self.last_failure {
            failure.as_str()
        } else if self.id.is_none() {
            "the controller allocated no producer id"
        } else {
            "the records were not committed; check the partition's in-sync replicas"
        };
        let reason = format!("timed out after {WRITE_TIMEOUT_MS} ms: {cause}");
        self.abandon_batch(&reason, finished);
        while let Some(write) = self.queue.pop_front_if(|write| write.deadline <= now) {
            finished.push(write.finish(Err(self.error(&reason))));
        }
        let message = self.error(&reason);
        self.retry.fail_permanently(now, message);
        self.retry.reset_backoff();
    }

    pub(super) fn fail_all(&mut self, reason: &str, finished: &mut Vec<Finished>) {
        self.id = None;
        self.batch = None;
        finished.extend(self.queue.drain(..).map(|write| write.fail(reason)));
    }

    /// Fails every write that has events in the batch. The batch may still be appended, so they must not be
    /// sent again, and its sequence numbers must not be reused.
    fn abandon_batch(&mut self, reason: &str, finished: &mut Vec<Finished>) {
        let Some(Batch { mut records, .. }) = self.batch.take() else { return };
        self.id = None;
        while records > 0
            && let Some(write) = self.queue.pop_front()
        {
            records = records.saturating_sub(write.values.len());
            finished.push(write.finish(Err(self.error(reason))));
        }
    }

    /// Builds a batch of the first queued values: at least one, and more while they fit in `bytes_max`.
    fn build(&self, id: ProducerId, bytes_max: usize, now: Now) -> Result<Batch, BuildError> {
        let mut builder = BatchBuilder::new(BatchOptions {
            producer_id: id,
            producer_epoch: ProducerEpoch(0),
            base_sequence: self.sequence,
            ..Default::default()
        });
        for value in self.queue.iter().flat_map(|write| &write.values) {
            let size = builder.uncompressed_size() + value.len() + RECORD_OVERHEAD_BYTES;
            if builder.count() > 0 && size > bytes_max {
                break;
            }
            builder.append(now.wall, None, Some(value.as_ref()))?;
        }
        let records = builder.count();
        Ok(Batch { bytes: builder.build()?.into(), records, attempts: 0, delivery: Delivery::Due })
    }

    fn set_delivery(&mut self, delivery: Delivery) {
        if let Some(batch) = &mut self.batch {
            batch.delivery = delivery;
        }
    }

    fn fail(&mut self, reason: String, now: Monotonic) {
        let message = self.error(&reason);
        self.retry.fail(now, message);
        self.last_failure = Some(reason);
    }

    fn error(&self, reason: &str) -> String {
        format!("failed to write to {REMOTE_LOG_METADATA_TOPIC}-{}: {reason}", self.index)
    }
}

/// Returns the error of a write that failed regardless of its metadata partition.
pub(super) fn write_error(reason: &str) -> String {
    format!("failed to write to {REMOTE_LOG_METADATA_TOPIC}: {reason}")
}

/// Returns the block of producer ids in the controller's response.
pub(super) fn allocated_ids(result: &ControllerReply) -> Result<Range<i64>, ErrorCode> {
    let ControllerResponse::AllocateProducerIds(block) = result.as_ref().map_err(|error| *error)?
    else {
        return Err(ErrorCode::UnknownServerError);
    };
    let start = block.producer_id_start;
    let len = i64::from(block.producer_id_len);
    match ErrorCode::from_code(block.error_code) {
        Some(ErrorCode::None) if start >= 0 && len > 0 => Ok(start..start.saturating_add(len)),
        Some(ErrorCode::None) | None => Err(ErrorCode::UnknownServerError),
        Some(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::ids::Timestamp;

    use super::*;
    use crate::ProblemKind;
    use crate::metadata::fixtures::PARTITION;

    /// A producer with a clock. Each value has 100 bytes, and a batch holds three.
    struct Fixture {
        producer: Producer,
        problems: Arc<Problems>,
        ids: Range<i64>,
        now: Monotonic,
        finished: Vec<Finished>,
    }

    impl Fixture {
        fn new(writes: &[usize]) -> Self {
            let problems = Arc::new(Problems::default());
            let (producer, now) = (Producer::new(0, &problems), Monotonic(0));
            let mut fixture = Self { producer, problems, ids: 5..9, now, finished: Vec::new() };
            for events in writes {
                fixture.write(*events);
            }
            fixture
        }

        fn write(&mut self, events: usize) {
            let values = vec![Bytes::from(vec![0_u8; 100]); events].into();
            self.producer.push(Write::new(PARTITION, values, self.now, Box::new(|_| {})), self.now);
        }

        fn send(&mut self) -> Option<BatchHeader> {
            self.now = self.now.plus_millis(1000);
            let now = Now { monotonic: self.now, wall: Timestamp(self.now.0.cast_signed()) };
            let bytes = self.producer.next_batch(&mut self.ids, 450, now)?;
            self.producer.on_sent(RequestId(0));
            Some(BatchHeader::parse(&bytes).unwrap())
        }

        fn reject(&mut self, code: ErrorCode) {
            let failure = AppendFailure { code, reason: code.to_string() };
            self.producer.on_result(Err(failure), self.now, &mut self.finished);
        }

        fn replay(&mut self, header: BatchHeader) {
            self.producer.on_replayed(&header, &mut self.finished);
        }

        fn results(&self) -> Vec<bool> {
            self.finished.iter().map(|finished| finished.result.is_ok()).collect()
        }
    }

    #[test]
    fn writes_share_batches_and_complete_when_replayed() {
        let mut f = Fixture::new(&[1, 3]);
        let first = f.send().unwrap();
        assert_eq!((first.producer_id, first.records_count), (ProducerId(5), 3));
        f.producer.on_result(Ok(()), f.now, &mut f.finished);
        f.replay(BatchHeader { producer_id: ProducerId(4), ..first });
        assert_eq!(f.send(), None);
        assert!(f.finished.is_empty());
        f.replay(first);
        assert_eq!(f.results(), [true]);
        let second = f.send().unwrap();
        assert_eq!((second.base_sequence, second.records_count), (3, 1));
        f.replay(second);
        assert_eq!(f.results(), [true, true]);
    }

    #[test]
    fn a_retry_sends_the_same_batch() {
        let mut f = Fixture::new(&[1]);
        let first = f.send().unwrap();
        f.write(1);
        f.reject(ErrorCode::NotEnoughReplicas);
        assert_eq!(f.send(), Some(first));
        f.producer.on_result(Ok(()), f.now, &mut f.finished);
        f.producer.on_leader_changed();
        assert_eq!(f.send(), Some(first));
    }

    #[test]
    fn events_get_a_new_id_only_if_no_earlier_attempt_can_succeed() {
        let mut f = Fixture::new(&[1]);
        f.send().unwrap();
        f.reject(ErrorCode::UnknownProducerId);
        assert_eq!(f.send().unwrap().producer_id, ProducerId(6));
        f.reject(ErrorCode::RequestTimedOut);
        f.send().unwrap();
        f.reject(ErrorCode::OutOfOrderSequenceNumber);
        assert_eq!((f.send(), f.results()), (None, vec![false]));
    }

    #[test]
    fn a_timeout_fails_the_whole_batch_and_is_a_problem_until_a_write_succeeds() {
        let mut f = Fixture::new(&[1]);
        f.now = f.now.plus_millis(20_000);
        f.write(1);
        f.send().unwrap();
        f.write(1);
        f.now = Monotonic(0).plus_millis(WRITE_TIMEOUT_MS);
        f.producer.expire(true, f.now, &mut f.finished);
        assert_eq!(f.results(), [false, false]);
        assert_eq!(f.problems.of(ProblemKind::Metadata).len(), 1);
        let next = f.send().unwrap();
        assert_eq!((next.producer_id, next.base_sequence), (ProducerId(6), 0));
        f.replay(next);
        assert_eq!(f.results(), [false, false, true]);
        assert!(f.problems.of(ProblemKind::Metadata).is_empty());
    }
}
