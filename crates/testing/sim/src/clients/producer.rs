//! A producer that writes to many partitions with up to five batches in flight for each. If it is idempotent,
//! it retries batches in order and with their original sequence numbers, also on a new leader.

mod eager;
mod steady;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use ottla_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ottla_protocol::messages::produce_response::PartitionProduceResponse;
use ottla_protocol::messages::{InitProducerIdRequest, ProduceRequest};
use ottla_protocol::records::Compression;
use ottla_protocol::{ErrorCode, Records};

use self::eager::Eager;
pub(crate) use self::steady::Library;
use self::steady::Steady;
use super::router::Router;
use super::{Client, Connections, Context, LateDelivery, check_retriable};
use crate::edge_cases::LATE_MAX;
use crate::model::{BrokerNumber, Model, PartitionId, Sent, TOPIC};
use crate::mutation::{ClusterMutation, Mutation};
use crate::records::{self, ProducerFields, RecordId};
use crate::time::SECOND;
use crate::violation::ViolationKind;

/// The most batches that a partition may have from its oldest unacknowledged batch on, because the broker
/// remembers five for deduplication. Acknowledged batches count too if an older one timed out.
const IN_FLIGHT_MAX: usize = 5;
const PRODUCE: i16 = 13;
const INIT: i16 = 4;

pub(crate) struct Producer {
    index: usize,
    connections: Connections,
    router: Router,
    mutation: ClusterMutation,
    steady: Option<Steady>,
    eager: Option<Eager>,
    last_error: i16,
    acks: i16,
    idempotent: bool,
    /// `None` until InitProducerId succeeds, and always without idempotence.
    identity: Option<ProducerSession>,
    /// The broker to which an InitProducerId is in flight.
    initializing: Option<BrokerNumber>,
    queues: BTreeMap<PartitionId, Queue>,
    /// The Produce requests in flight, by correlation id.
    requests: BTreeMap<i32, Request>,
}

#[derive(Clone, Copy)]
struct ProducerSession {
    id: i64,
    epoch: i16,
    /// The session number, which each record of this session stores in [`Sent::session`].
    number: u64,
}

impl ProducerSession {
    const fn at(self, sequence: i32) -> ProducerFields {
        ProducerFields { id: self.id, epoch: self.epoch, sequence, transactional: false }
    }
}

/// The unacknowledged batches of one partition, oldest first.
#[derive(Default)]
struct Queue {
    next_sequence: i32,
    batches: VecDeque<Batch>,
    /// Whether a batch has failed. If so, the queued batches are sent again once none is in flight.
    rewind: bool,
    /// Whether the last acknowledged batch was a retry whose first try the leader may not know. It then appends the batch
    /// again, and expects that batch's successor next.
    may_have_repeated: bool,
}

struct Batch {
    ids: Vec<RecordId>,
    sequence: i32,
    bytes: Bytes,
    first_sent_at: u64,
    /// The lowest offset at which the log can have this batch.
    offset_min: i64,
    in_flight: Option<i32>,
    tries: u32,
    /// The number of batches created after this one for the same partition.
    newer: usize,
    /// Whether a later batch was acknowledged, which librdkafka takes for an acknowledgement of this one.
    is_implied: bool,
    /// The broker that received the first try.
    first_broker: Option<BrokerNumber>,
}

struct Request {
    broker: BrokerNumber,
    sent: u64,
    timeout_ms: i32,
    partition_ids: Vec<PartitionId>,
}

/// How the producer handles a rejected batch.
enum ErrorAction {
    Retry,
    /// Discard the batches, because the partition no longer exists.
    Drop,
    /// Get a new producer id, because the broker lost this producer's state.
    Renew,
}

impl Producer {
    pub(crate) fn new(
        index: usize,
        router: Router,
        mutation: ClusterMutation,
        rng: &mut ottla_testkit::Rng,
    ) -> Self {
        let acks = match mutation {
            ClusterMutation::OneIsEnough => 1,
            // A failover may lose any record that was acknowledged with less than `acks=all`.
            _ if router.is_cluster() => -1,
            _ => *rng.pick(&[-1, -1, -1, 1, 1, 0]),
        };
        let idempotent = acks != 0 && (rng.chance(3, 4) || (router.is_cluster() && index == 0));
        Self {
            index,
            connections: Connections::default(),
            router,
            mutation,
            steady: None,
            eager: None,
            last_error: 0,
            acks,
            idempotent,
            identity: None,
            initializing: None,
            queues: BTreeMap::new(),
            requests: BTreeMap::new(),
        }
    }

    fn initialize(&mut self, cx: &mut Context<'_>) {
        if self.initializing.is_none() {
            let broker = self.router.any_broker(cx);
            self.initializing = Some(broker);
            let request = InitProducerIdRequest {
                transactional_id: None,
                transaction_timeout_ms: 1000,
                ..Default::default()
            };
            self.connections.to(broker).send(cx, INIT, &request);
        }
    }

    /// Creates batches for a random partition. In a cluster it does so for each, because each must make progress.
    fn produce(&mut self, cx: &mut Context<'_>) {
        let mut partition_ids = self.router.partitions(cx.model);
        if !self.router.is_cluster() && !partition_ids.is_empty() {
            partition_ids = vec![*cx.rng.pick(&partition_ids)];
        }
        let burst = if cx.rng.chance(1, 16) { IN_FLIGHT_MAX } else { 1 };
        for partition_id in partition_ids {
            (0..burst).for_each(|_| self.fill(cx, partition_id, 0));
        }
    }

    fn fill(&mut self, cx: &mut Context<'_>, partition_id: PartitionId, padding: usize) {
        let queue = self.queues.entry(partition_id).or_default();
        let is_paused = queue.rewind && self.steady.is_none();
        if is_paused || queue.batches.iter().any(|batch| batch.newer + 1 >= IN_FLIGHT_MAX) {
            return;
        }
        let session = self.identity.map(|session| session.number);
        let count = if cx.rng.chance(1, 5) { cx.rng.between(2, 30) as usize } else { 1 };
        let mut ids = Vec::new();
        while ids.len() < count && records::has_room(&ids) {
            ids.push(cx.model.new_record(Sent::plain(partition_id, session)));
        }
        if self.mutation == ClusterMutation::ReverseBatches {
            ids.reverse();
        }
        let sequence = queue.next_sequence;
        queue.next_sequence += ids.len() as i32;
        let identity = self.identity.map(|session| session.at(sequence));
        // Compressing all of a steady load would take most of a run's CPU time.
        let is_compressed = padding == 0 && (self.steady.is_none() || cx.rng.chance(1, 8));
        let codec = if is_compressed { cx.traffic.codec(cx.rng) } else { Compression::None };
        // The checks of a competing topic's retention take a record's timestamp for its age.
        let is_competing = cx.load.is_some() && self.router.topic(cx.model, partition_id) != TOPIC;
        let timestamp = if is_competing { cx.wall } else { cx.timestamp() };
        let bytes = records::padded_batch(&ids, timestamp, identity, codec, padding);
        let first_sent_at = cx.now;
        let history = cx.model.ledger.partitions.get(&partition_id);
        let offset_min = history.map_or(0, |history| history.next_offset_min());
        queue.batches.iter_mut().for_each(|batch| batch.newer += 1);
        queue.batches.push_back(Batch {
            ids,
            sequence,
            bytes,
            first_sent_at,
            offset_min,
            in_flight: None,
            tries: 0,
            newer: 0,
            is_implied: false,
            first_broker: None,
        });
    }

    fn send_pending(&mut self, cx: &mut Context<'_>) {
        let leaders: BTreeSet<_> =
            self.queues.keys().filter_map(|id| self.router.leader(*id)).collect();
        for broker in leaders {
            self.send_to(cx, broker);
        }
    }

    /// Sends a broker's waiting batches in order. Batches of different partitions share a request.
    fn send_to(&mut self, cx: &mut Context<'_>, broker: BrokerNumber) {
        loop {
            let mut partition_ids = Vec::new();
            let mut topic_data: Vec<TopicProduceData> = Vec::new();
            for (partition_id, queue) in &mut self.queues {
                if self.router.leader(*partition_id) != Some(broker) {
                    continue;
                }
                if queue.rewind && queue.batches.iter().all(|batch| batch.in_flight.is_none()) {
                    queue.rewind = false;
                }
                let next = queue.batches.iter_mut().find(|batch| batch.in_flight.is_none());
                let Some(batch) = next.filter(|_| !queue.rewind) else { continue };
                batch.tries += 1;
                batch.first_broker.get_or_insert(broker);
                cx.model.counts.retries += u64::from(batch.tries > 1);
                if batch.tries > 1 && cx.mutation == Mutation::NewSequenceOnRetry {
                    renumber(batch, self.identity, &mut queue.next_sequence, cx.wall);
                }
                batch.in_flight = Some(0);
                let data = PartitionProduceData {
                    index: partition_id.1,
                    records: Some(Records::Bytes(batch.bytes.clone())),
                    ..Default::default()
                };
                partition_ids.push(*partition_id);
                topic_data.push(TopicProduceData {
                    topic_id: partition_id.0,
                    partition_data: vec![data],
                    ..Default::default()
                });
            }
            if partition_ids.is_empty() {
                return;
            }
            self.request(cx, broker, partition_ids, topic_data);
        }
    }

    fn request(
        &mut self,
        cx: &mut Context<'_>,
        broker: BrokerNumber,
        partition_ids: Vec<PartitionId>,
        data: Vec<TopicProduceData>,
    ) {
        // In a cluster, stay below the timeout after which a client closes its connection.
        let longest_ms = if self.router.is_cluster() { 3000 } else { 30_000 };
        let timeout_ms =
            if self.steady.is_some() { longest_ms } else { *cx.rng.pick(&[100, 1500, longest_ms]) };
        let request =
            ProduceRequest { acks: self.acks, timeout_ms, topic_data: data, ..Default::default() };
        let expects_response = self.acks != 0;
        let correlation =
            self.connections.to(broker).send_with(cx, PRODUCE, &request, expects_response);
        for partition_id in &partition_ids {
            let Some(queue) = self.queues.get_mut(partition_id) else { continue };
            let sent = queue.batches.iter().position(|batch| batch.in_flight == Some(0));
            let Some(sent) = sent else { continue };
            if expects_response {
                queue.batches[sent].in_flight = Some(correlation);
            } else {
                queue.batches.remove(sent);
            }
        }
        if expects_response {
            self.requests
                .insert(correlation, Request { broker, sent: cx.now, timeout_ms, partition_ids });
        }
    }

    fn on_batch_result(
        &mut self,
        cx: &mut Context<'_>,
        correlation: i32,
        request: &Request,
        partition_id: PartitionId,
        response: &PartitionProduceResponse,
    ) {
        let Some(queue) = self.queues.get_mut(&partition_id) else { return };
        let found = queue.batches.iter().position(|b| b.in_flight == Some(correlation));
        let Some(position) = found else { return };
        if response.error_code == 0 {
            let Some(batch) = queue.batches.remove(position) else { return };
            queue.batches.iter_mut().take(position).for_each(|batch| batch.is_implied = true);
            queue.may_have_repeated =
                batch.tries > 1 && !cx.model.keeps_batch(partition_id, batch.offset_min);
            cx.model.counts.acknowledged += batch.ids.len() as u64;
            cx.model.coverage.pipelined_failovers += u64::from(
                batch.newer + 1 == IN_FLIGHT_MAX && batch.first_broker != Some(request.broker),
            );
            let base = response.base_offset;
            cx.model.check(partition_id, |partition, _| {
                partition.acknowledged(base, &batch.ids, batch.first_sent_at)
            });
            return;
        }
        queue.batches[position].in_flight = None;
        queue.rewind = true;
        self.last_error = response.error_code;
        if !(self.router.is_sticky && response.error_code == ErrorCode::RequestTimedOut.code()) {
            self.router.forget_leader(partition_id);
        }
        let action =
            self.librdkafka_action(cx, request.broker, partition_id, position, response.error_code);
        match action.unwrap_or_else(|| {
            self.action(cx, request, partition_id, position, response.error_code)
        }) {
            ErrorAction::Retry if self.idempotent => self.on_retry(),
            ErrorAction::Retry => drop(self.queues.remove(&partition_id)),
            ErrorAction::Drop if !self.idempotent => drop(self.queues.remove(&partition_id)),
            ErrorAction::Drop | ErrorAction::Renew => self.reset(),
        }
    }

    /// Starts over with a new producer id. Drops the unacknowledged batches: they may already be in the log.
    fn reset(&mut self) {
        self.identity = None;
        self.queues.clear();
    }

    fn on_retry(&mut self) {
        if self.mutation == ClusterMutation::NewProducerOnRetry {
            self.identity = None;
        }
    }

    /// Gives up the requests in flight to the brokers whose connections are closed.
    fn abandon(&mut self, is_closed: impl Fn(BrokerNumber) -> bool) {
        self.initializing.take_if(|broker| is_closed(*broker));
        self.requests.retain(|_, request| !is_closed(request.broker));
        for queue in self.queues.values_mut() {
            for batch in &mut queue.batches {
                queue.rewind |=
                    batch.in_flight.take_if(|id| !self.requests.contains_key(id)).is_some();
            }
        }
        self.queues.retain(|_, queue| self.idempotent || !queue.rewind);
        self.on_retry();
    }

    /// Sometimes closes the connections. Their requests still arrive, in some runs after their retries.
    fn maybe_disconnect(&mut self, cx: &mut Context<'_>) {
        let is_late = cx.edge_cases.has_late_requests && !cx.model.stopping;
        if !cx.rng.chance(1, if is_late { 10 } else { 60 }) {
            return;
        }
        let delay = if is_late { cx.rng.below(LATE_MAX) } else { 0 };
        if self.connections.close(cx, LateDelivery::By(delay)) {
            self.abandon(|_| true);
        }
    }

    fn is_busy(&self) -> bool {
        self.queues.values().any(|queue| !queue.batches.is_empty())
    }

    fn action(
        &self,
        cx: &mut Context<'_>,
        request: &Request,
        partition_id: PartitionId,
        position: usize,
        code: i16,
    ) -> ErrorAction {
        let is_oldest = position == 0;
        let batch = &self.queues[&partition_id].batches[position];
        let gone = !self.router.is_cluster() && !cx.model.is_usable(partition_id);
        match ErrorCode::from_code(code) {
            Some(
                ErrorCode::UnknownTopicOrPartition
                | ErrorCode::UnknownTopicId
                | ErrorCode::NotLeaderOrFollower,
            ) if gone => ErrorAction::Drop,
            Some(ErrorCode::KafkaStorageError) if cx.model.disk_fault => ErrorAction::Retry,
            Some(ErrorCode::NotLeaderOrFollower) if cx.model.disk_fault => ErrorAction::Retry,
            Some(ErrorCode::RequestTimedOut) => {
                let waited = cx.now.saturating_sub(request.sent);
                if waited < request.timeout_ms as u64 * 1000 {
                    cx.model.violate(
                        ViolationKind::InvalidResponse
                            .with(format!("Produce timed out early, after {waited} us")),
                    );
                }
                ErrorAction::Retry
            }
            // Retry: an earlier batch failed or timed out, which left a gap in the sequence numbers.
            Some(ErrorCode::OutOfOrderSequenceNumber) if self.idempotent && !is_oldest => {
                ErrorAction::Retry
            }
            Some(ErrorCode::OutOfOrderSequenceNumber) if self.idempotent => {
                self.check_out_of_order(cx, request.broker, partition_id, batch);
                ErrorAction::Renew
            }
            Some(code) if cx.model.leaders.is_retriable(code) => ErrorAction::Retry,
            _ => {
                cx.unexpected("Produce", code);
                ErrorAction::Drop
            }
        }
    }

    /// Reports that a broker has rejected the oldest unacknowledged batch as out of order, unless it may lack the
    /// producer's state.
    fn check_out_of_order(
        &self,
        cx: &mut Context<'_>,
        broker: BrokerNumber,
        partition_id: PartitionId,
        batch: &Batch,
    ) {
        if !cx.model.keeps_batch(partition_id, batch.offset_min)
            || self.queues[&partition_id].may_have_repeated
        {
            return;
        }
        if self.is_compacted_retry(cx, broker, partition_id, batch) {
            cx.model.coverage.compacted_retries += 1;
            return;
        }
        let (topic, index) = (self.router.topic(cx.model, partition_id), partition_id.1);
        let Batch { sequence, tries, is_implied, .. } = *batch;
        cx.model.violate(ViolationKind::RecordLost.with(format!(
            "{topic}-{index} rejects try {tries} of the oldest batch of {}, sequence {sequence}, as out of order; \
             a later batch was acknowledged: {is_implied}",
            self.name()
        )));
    }
}

/// Encodes a batch again with the next sequence number of `session`.
fn renumber(batch: &mut Batch, session: Option<ProducerSession>, next: &mut i32, wall: i64) {
    let Some(session) = session else { return };
    batch.sequence = *next;
    *next += batch.ids.len() as i32;
    let identity = session.at(batch.sequence);
    batch.bytes = records::batch(&batch.ids, wall, Some(identity), Compression::None);
}

impl Client for Producer {
    fn on_timer(&mut self, cx: &mut Context<'_>) {
        if self.eager.is_some() {
            return self.on_eager_timer(cx);
        }
        self.router.refresh(cx);
        if self.steady.is_some() {
            return self.on_steady_timer(cx);
        }
        // Sometimes restart, so that logs contain the last batches of former producers.
        if !self.is_busy() && !cx.model.stopping && cx.rng.chance(1, 40) {
            self.reset();
        }
        if self.idempotent && self.identity.is_none() {
            self.initialize(cx);
        } else {
            if !cx.model.stopping {
                self.produce(cx);
            }
            if cx.rng.chance(4, 5) || cx.model.stopping {
                self.send_pending(cx);
            }
            self.maybe_disconnect(cx);
        }
        if !cx.model.stopping || self.is_busy() {
            cx.set_timer(500, if self.router.is_cluster() { SECOND / 2 } else { SECOND / 8 });
        }
    }

    fn on_response(&mut self, cx: &mut Context<'_>, correlation: i32, frame: Bytes) {
        if self.router.owns(cx) {
            self.router.on_response(cx, frame);
            let current = self.router.partitions(cx.model);
            if self.queues.keys().any(|partition_id| !current.contains(partition_id)) {
                // The topic was created again.
                self.reset();
            }
            return;
        }
        let Some(request) = self.requests.remove(&correlation) else {
            return self.initialized(cx, frame);
        };
        let Some(response) = cx.decode::<ProduceRequest>(frame, PRODUCE) else { return };
        let responses = response.responses.iter().flat_map(|topic| {
            topic
                .partition_responses
                .iter()
                .map(|response| ((topic.topic_id, response.index), response))
        });
        let mut partition_ids = Vec::new();
        for (partition_id, response) in responses {
            partition_ids.push(partition_id);
            self.on_batch_result(cx, correlation, &request, partition_id, response);
        }
        if partition_ids != request.partition_ids {
            cx.model.violate(ViolationKind::InvalidResponse.with(format!(
                "a Produce to {:?} returned results for {partition_ids:?}",
                request.partition_ids
            )));
        }
    }

    fn on_disconnect(&mut self, cx: &mut Context<'_>) {
        if self.router.owns(cx) {
            return self.router.on_disconnect(cx);
        }
        let broker = self.connections.lost_one(cx);
        self.router.forget_broker(broker);
        self.abandon(|other| other == broker);
    }

    fn pending(&self, _model: &Model) -> Option<String> {
        let batch = self.queues.values().find_map(|queue| queue.batches.front())?;
        Some(format!(
            "records {:?}, error {}, {:?}",
            batch.ids, self.last_error, self.router.routes
        ))
    }

    fn is_steady(&self) -> bool {
        self.steady.is_some()
    }

    fn name(&self) -> String {
        let Self { index, acks, idempotent, .. } = self;
        format!("producer {index} acks={acks} idempotent={idempotent}")
    }
}

impl Producer {
    fn initialized(&mut self, cx: &mut Context<'_>, frame: Bytes) {
        if self.initializing.take().is_none() {
            return cx.unsolicited_response();
        }
        let Some(response) = cx.decode::<InitProducerIdRequest>(frame, INIT) else { return };
        match ErrorCode::from_code(response.error_code) {
            Some(ErrorCode::None) => {
                let (id, epoch) = (response.producer_id, response.producer_epoch);
                self.identity = Some(ProducerSession { id, epoch, number: cx.model.new_session() });
                cx.model.producer_id(response.producer_id);
                // Only `ClusterMutation::NewProducerOnRetry` leaves batches of the previous producer id.
                for Queue { batches, next_sequence, .. } in self.queues.values_mut() {
                    *next_sequence = 0;
                    for batch in batches {
                        renumber(batch, self.identity, next_sequence, cx.wall);
                    }
                }
            }
            Some(ErrorCode::NotCoordinator) if !self.router.is_cluster() => {
                cx.unexpected("InitProducerId", response.error_code)
            }
            _ => check_retriable(cx, "InitProducerId", response.error_code),
        }
    }
}
