//! Appends dead-letter batches locally or sends them to their leader, and waits until they are replicated.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ottla_config::keys;
use ottla_coordinator::TopicPartition;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Monotonic, Offset};
use ottla_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ottla_protocol::messages::{ProduceRequest, ProduceResponse};
use ottla_protocol::{ErrorCode, Records};
use ottla_replication::partition::{Partition, PartitionError};
use ottla_runtime::Scheduler;
use ottla_runtime::rpc::{Channel, Route, Sender, TrafficClass};
use ottla_runtime::wait::{Waiter, Wake};

use super::batch::{Batches, Parts};
use super::denial::Denial;
use super::target::{Destination, Target};
use super::{DeadLetterWork, DeadLetterWriter, Scope, Source, Step, WriteError};
use crate::log::append::{BatchValidator, Failure};
use crate::share::SharePartitionManager;

/// A Produce version that every broker in the cluster supports, and that identifies topics by name.
const PRODUCE_VERSION: i16 = 11;

/// The maximum connections to one broker. Further destinations share them.
const CHANNELS: u8 = 64;

/// The write that occupies a destination.
pub(super) struct InProgress {
    channel: Channel,
    /// The sources that are dispatched when the write ends, in order.
    waiting: Vec<Source>,
    replication: Option<Replication>,
}

/// A local write that waits for high watermarks.
struct Replication {
    batches: Vec<(Appended, Parts)>,
    deadline: Monotonic,
    waiter: Arc<Waiter>,
}

struct Appended {
    partition: Arc<Partition>,
    epoch: LeaderEpoch,
    end: Offset,
}

pub(super) struct Encoded {
    partition: TopicPartition,
    records: Bytes,
    parts: Parts,
}

impl DeadLetterWriter {
    /// Occupies a free destination and returns its channel. Otherwise, moves `sources` to its queue.
    pub(super) fn begin_or_queue(
        &self,
        destination: &Destination,
        sources: &mut Vec<(Source, Target)>,
    ) -> Option<Channel> {
        let mut writes = self.writes.lock();
        if let Some(write) = writes.get_mut(destination) {
            write.waiting.extend(sources.drain(..).map(|(source, _)| source));
            return None;
        }
        let to_leader = writes.iter().filter(|(other, _)| other.leader == destination.leader);
        let load = |channel: &Channel| {
            to_leader.clone().filter(|(_, write)| write.channel == *channel).count()
        };
        let channel = (0..CHANNELS).map(Channel).min_by_key(load).unwrap_or_default();
        writes.insert(
            destination.clone(),
            InProgress { channel, waiting: Vec::new(), replication: None },
        );
        Some(channel)
    }

    /// Queues a source at a destination that the caller occupies.
    pub(super) fn queue(&self, destination: &Destination, source: Source) {
        if let Some(write) = self.writes.lock().get_mut(destination) {
            write.waiting.push(source);
        }
    }

    /// Wakes the local writes that have timed out. Returns the next deadline.
    pub(in crate::share) fn tick(&self, now: Monotonic) -> Monotonic {
        let (mut expired, mut next) = (Vec::new(), Monotonic::NEVER);
        for replication in
            self.writes.lock().values().filter_map(|write| write.replication.as_ref())
        {
            if replication.deadline <= now {
                expired.push(Arc::clone(&replication.waiter));
            } else {
                next = next.min(replication.deadline);
            }
        }
        expired.iter().for_each(|waiter| waiter.fire());
        next
    }
}

impl SharePartitionManager {
    /// Writes to a destination that the caller occupies, and then frees it.
    pub(super) fn write_batches(
        &self,
        destination: Destination,
        channel: Channel,
        batches: Batches,
    ) {
        let [total, _] = &self.deps.metrics.dead_letter_batches;
        let mut encoded = Vec::new();
        for (partition, batch) in batches.by_partition {
            let (records, parts) = batch.build();
            total.add(u64::from(records.is_some()));
            match records.transpose() {
                Ok(Some(records)) => encoded.push(Encoded { partition, records, parts }),
                // The batch has no records or failed to encode, so there is nothing to write.
                result => self.complete_batch(&destination, parts, &result.map(drop)),
            }
        }
        let Some(first) = encoded.first() else { return self.end_write(&destination) };
        let Some((source, _)) = first.parts.first() else { return self.end_write(&destination) };
        if destination.leader != self.deps.cache.node_id() {
            return self.send_batches(destination, channel, encoded);
        }
        let directory = self.local_replica(&first.partition).ok().map(|it| it.directory());
        let scope = Scope { destination: directory, ..source.scope() };
        let step = Step::Append(destination, encoded);
        self.deps.runtime.submit(Box::new(DeadLetterWork { scope, step }));
    }

    fn send_batches(&self, destination: Destination, channel: Channel, batches: Vec<Encoded>) {
        let (mut topics, mut sent) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
        for Encoded { partition, records, parts } in batches {
            topics.entry(partition.topic.clone()).or_default().push(PartitionProduceData {
                index: partition.partition,
                records: Some(Records::from(records)),
                ..Default::default()
            });
            sent.push((partition, parts));
        }
        let topics = topics.into_iter().map(|(name, partition_data)| TopicProduceData {
            name,
            partition_data,
            ..Default::default()
        });
        let timeout = self.deps.cache.duration(keys::REQUEST_TIMEOUT_MS);
        let request = ProduceRequest {
            acks: -1,
            timeout_ms: i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX),
            topic_data: topics.collect(),
            ..Default::default()
        };
        let (route, to) = (Route { class: TrafficClass::DeadLetters, channel }, destination.leader);
        let on_response = move |shares: &Self, response: Option<ProduceResponse>| {
            for (partition, parts) in sent {
                shares.complete_batch(
                    &destination,
                    parts,
                    &produce_result(response.as_ref(), to, &partition),
                );
            }
            shares.end_write(&destination);
        };
        self.call_broker(route, to, PRODUCE_VERSION, &request, timeout, on_response);
    }

    pub(super) fn append_batches(
        &self,
        destination: &Destination,
        scope: Scope,
        batches: Vec<Encoded>,
    ) {
        let mut all = Vec::new();
        for Encoded { partition, records, parts } in batches {
            match self.append_batch(&partition, &records) {
                Ok(appended) => all.push((appended, parts)),
                Err(error) => self.complete_batch(destination, parts, &Err(error)),
            }
        }
        let timeout = self.deps.cache.duration(keys::REQUEST_TIMEOUT_MS);
        self.await_replication(
            destination,
            scope,
            all,
            self.deps.runtime.monotonic().plus(timeout),
        );
    }

    fn local_replica(&self, to: &TopicPartition) -> Result<Arc<Partition>, WriteError> {
        let image = self.deps.cache.image();
        let topic = image.topic(&to.topic).ok_or(ErrorCode::UnknownTopicOrPartition);
        let partition = topic.and_then(|topic| self.deps.partitions.find(topic, to.partition));
        partition.map_err(|error| WriteError::new(error, error.to_string()))
    }

    fn append_batch(&self, to: &TopicPartition, records: &[u8]) -> Result<Appended, WriteError> {
        let partition = self.local_replica(to)?;
        partition.check_in_sync()?;
        let (validator, now) = (&mut BatchValidator::default(), self.deps.runtime.now());
        match self.deps.logs.append_batch(
            validator,
            &partition,
            records,
            PRODUCE_VERSION,
            None,
            now,
        ) {
            Ok(outcome) => Ok(Appended {
                partition,
                epoch: outcome.epoch,
                end: outcome.appended.last_offset.plus(1),
            }),
            Err(Failure::Rejected(error)) => Err(error.into()),
            Err(error) => Err(WriteError::Permanent(error.to_string())),
        }
    }

    pub(super) fn check_replication(&self, destination: &Destination, scope: Scope) {
        let replication = self
            .dead_letters
            .writes
            .lock()
            .get_mut(destination)
            .and_then(|write| write.replication.take());
        if let Some(Replication { batches, deadline, waiter }) = replication {
            waiter.spend();
            self.await_replication(destination, scope, batches, deadline);
        }
    }

    /// Completes the batches that are replicated or have failed, and waits for the others.
    fn await_replication(
        &self,
        destination: &Destination,
        scope: Scope,
        appended: Vec<(Appended, Parts)>,
        deadline: Monotonic,
    ) {
        let runtime = &self.deps.runtime;
        let wake = Arc::new(CommitWake {
            runtime: Arc::clone(runtime),
            destination: destination.clone(),
            scope,
        });
        let (waiter, mut batches) = (Waiter::new(wake.clone()), Vec::new());
        for (batch, parts) in appended {
            match batch.poll(&waiter, runtime.monotonic() >= deadline) {
                Some(result) => self.complete_batch(destination, parts, &result),
                None => batches.push((batch, parts)),
            }
        }
        if batches.is_empty() {
            waiter.spend();
            return self.end_write(destination);
        }
        if let Some(write) = self.dead_letters.writes.lock().get_mut(destination) {
            write.replication =
                Some(Replication { batches, deadline, waiter: Arc::clone(&waiter) });
        }
        runtime.schedule(deadline);
        // The job of an earlier wakeup may have found nothing to check.
        if waiter.has_fired() {
            wake.wake();
        }
    }

    fn complete_batch(
        &self,
        destination: &Destination,
        parts: Parts,
        result: &Result<(), WriteError>,
    ) {
        let [_, failed] = &self.deps.metrics.dead_letter_batches;
        failed.add(u64::from(result.is_err()));
        for (mut source, last) in parts {
            if let Err(WriteError::Permanent(reason)) = result
                && !source.was_rejected
            {
                // Retry the first rejection: the topic's limits may have changed since the batch was built.
                source.was_rejected = true;
                self.retry_source(source, reason);
            } else if let Some(source) = self.complete_source(source, last, result) {
                self.dead_letters.queue(destination, source);
            }
        }
    }

    /// Frees a destination. Its sources look up their targets again, because the leaders may have changed.
    fn end_write(&self, destination: &Destination) {
        let write = self.dead_letters.writes.lock().remove(destination);
        self.submit_dispatch(write.map(|write| write.waiting).unwrap_or_default());
    }
}

impl Appended {
    /// Returns the result of the write, or `None` if it is pending; the next commit then wakes `waiter`.
    fn poll(&self, waiter: &Arc<Waiter>, is_expired: bool) -> Option<Result<(), WriteError>> {
        self.partition.on_commit(waiter);
        match self.partition.offsets_if_led_since(self.epoch) {
            Ok(offsets) if offsets.high_watermark >= self.end => Some(Ok(())),
            Ok(_) => is_expired.then(|| {
                let name = &self.partition.name;
                Err(WriteError::Retriable(format!(
                    "{name} was not replicated within request.timeout.ms"
                )))
            }),
            Err(error) => Some(Err(error.into())),
        }
    }
}

/// Submits [`Step::CheckReplication`].
struct CommitWake {
    runtime: Arc<dyn Scheduler<Box<DeadLetterWork>>>,
    destination: Destination,
    scope: Scope,
}

impl Wake for CommitWake {
    fn wake(&self) {
        let step = Step::CheckReplication(self.destination.clone());
        self.runtime.submit(Box::new(DeadLetterWork { scope: self.scope.clone(), step }));
    }
}

impl WriteError {
    /// Classifies the error of a Produce or CreateTopics request, other than a [`Denial`].
    pub(super) fn new(error: ErrorCode, reason: String) -> Self {
        match error {
            ErrorCode::InvalidReplicationFactor
            | ErrorCode::KafkaStorageError
            | ErrorCode::LeaderNotAvailable
            | ErrorCode::NotController
            | ErrorCode::NotEnoughReplicas
            | ErrorCode::NotEnoughReplicasAfterAppend
            | ErrorCode::NotLeaderOrFollower
            | ErrorCode::RequestTimedOut
            | ErrorCode::ThrottlingQuotaExceeded
            | ErrorCode::TopicAlreadyExists
            | ErrorCode::UnknownServerError
            | ErrorCode::UnknownTopicOrPartition => Self::Retriable(reason),
            _ => Self::Permanent(reason),
        }
    }
}

impl From<PartitionError> for WriteError {
    fn from(error: PartitionError) -> Self {
        Self::new(ErrorCode::from(&error), error.to_string())
    }
}

fn produce_result(
    response: Option<&ProduceResponse>,
    leader: BrokerId,
    to: &TopicPartition,
) -> Result<(), WriteError> {
    let topics = response.into_iter().flat_map(|response| &response.responses);
    let mut results =
        topics.filter(|topic| topic.name == to.topic).flat_map(|topic| &topic.partition_responses);
    let Some(result) = results.find(|result| result.index == to.partition) else {
        return Err(WriteError::Retriable(format!("broker {leader} did not respond")));
    };
    match ErrorCode::from_code(result.error_code).unwrap_or(ErrorCode::UnknownServerError) {
        ErrorCode::None => Ok(()),
        error => {
            let message = result.error_message.as_deref();
            if let Some(denial) = Denial::of("write", &to.topic, error, message) {
                return Err(WriteError::Denied(denial));
            }
            Err(WriteError::new(error, message.map_or_else(|| error.to_string(), str::to_owned)))
        }
    }
}
