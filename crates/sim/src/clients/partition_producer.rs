//! An idempotent `acks=all` producer that writes to one partition, one batch at a time.

use bytes::Bytes;
use ottla_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ottla_protocol::messages::{InitProducerIdRequest, ProduceRequest};
use ottla_protocol::records::Compression;
use ottla_protocol::{ErrorCode, Records};

use super::route::Route;
use super::{Client, Connections, Context, check_retriable};
use crate::model::{Model, Sent};
use crate::mutation::ClusterMutation;
use crate::records::{self, ProducerFields, RecordId};
use crate::time::SECOND;

const INIT: i16 = 4;
const PRODUCE: i16 = 13;

pub(crate) struct PartitionProducer {
    connections: Connections,
    route: Route,
    mutation: ClusterMutation,
    in_flight: Option<Request>,
    identity: Option<ProducerFields>,
    batch: Vec<RecordId>,
    timestamp: i64,
    last_error: i16,
}

enum Request {
    Metadata,
    ProducerId,
    Produce,
}

impl PartitionProducer {
    pub(crate) fn new(route: Route, mutation: ClusterMutation) -> Self {
        Self {
            connections: Connections::default(),
            route,
            mutation,
            in_flight: None,
            identity: None,
            batch: Vec::new(),
            timestamp: 0,
            last_error: 0,
        }
    }

    fn send(&mut self, cx: &mut Context<'_>) -> Request {
        let Some(leader) = self.route.leader else {
            self.route.refresh(cx, &mut self.connections);
            return Request::Metadata;
        };
        let Some(identity) = self.identity else {
            let request = InitProducerIdRequest {
                transactional_id: None,
                transaction_timeout_ms: i32::MAX,
                producer_id: -1,
                producer_epoch: -1,
                ..Default::default()
            };
            self.connections.to(cx.model.leaders.any_healthy(cx.rng)).send(cx, INIT, &request);
            return Request::ProducerId;
        };
        if self.batch.is_empty() {
            self.fill_batch(cx, identity.id);
        }
        let (topic_id, index) = self.route.partition_id;
        let compression = if identity.id % 4 == 1 { Compression::Lz4 } else { Compression::None };
        let batch = records::batch(&self.batch, self.timestamp, Some(identity), compression);
        let records = Some(Records::Bytes(batch));
        let partition_data = vec![PartitionProduceData { index, records, ..Default::default() }];
        let request = ProduceRequest {
            acks: if self.mutation == ClusterMutation::OneIsEnough { 1 } else { -1 },
            timeout_ms: 3000,
            topic_data: vec![TopicProduceData { topic_id, partition_data, ..Default::default() }],
            ..Default::default()
        };
        self.connections.to(leader).send(cx, PRODUCE, &request);
        Request::Produce
    }

    fn fill_batch(&mut self, cx: &mut Context<'_>, producer_id: i64) {
        let count = cx.rng.between(1, 4) as usize;
        while self.batch.len() < count && records::has_room(&self.batch) {
            let id = cx.model.new_record(Sent::plain(self.route.partition_id, None));
            cx.model.ledger.of(self.route.partition_id).sent.insert(id, producer_id);
            self.batch.push(id);
        }
        self.timestamp = cx.wall;
        if self.mutation == ClusterMutation::ReverseBatches {
            self.batch.reverse();
        }
    }

    fn on_producer_id(&mut self, cx: &mut Context<'_>, frame: Bytes) {
        let Some(response) = cx.decode::<InitProducerIdRequest>(frame, INIT) else { return };
        if response.error_code != 0 {
            return check_retriable(cx, "InitProducerId", response.error_code);
        }
        let (id, epoch) = (response.producer_id, response.producer_epoch);
        cx.model.producer_id(id);
        self.identity = Some(ProducerFields { id, epoch, sequence: 0, transactional: false });
    }

    fn on_produce(&mut self, cx: &mut Context<'_>, frame: Bytes) {
        let Some(response) = cx.decode::<ProduceRequest>(frame, PRODUCE) else { return };
        let result = &response.responses[0].partition_responses[0];
        self.last_error = result.error_code;
        match ErrorCode::from_code(result.error_code) {
            Some(ErrorCode::None) => {
                if let Some(identity) = &mut self.identity {
                    identity.sequence += self.batch.len() as i32;
                }
                let offsets = self.batch.drain(..).zip(result.base_offset..);
                cx.model.ledger.of(self.route.partition_id).acknowledged.extend(offsets);
            }
            // Continue with a new producer id (KIP-360). The final check reports any lost records.
            Some(ErrorCode::OutOfOrderSequenceNumber) => self.reset(),
            Some(ErrorCode::RequestTimedOut) if self.route.is_sticky => {}
            _ => {
                check_retriable(cx, "Produce", result.error_code);
                self.retry();
            }
        }
    }

    /// Gives up the batch, whose outcome stays unknown, and continues with a new producer id.
    fn reset(&mut self) {
        self.batch.clear();
        self.identity = None;
    }

    fn retry(&mut self) {
        self.route.leader = None;
        if self.mutation == ClusterMutation::NewProducerOnRetry {
            self.identity = None;
        }
    }
}

impl Client for PartitionProducer {
    fn on_timer(&mut self, cx: &mut Context<'_>) {
        if cx.model.stopping && self.batch.is_empty() {
            return;
        }
        if self.in_flight.is_none() {
            self.in_flight = Some(self.send(cx));
        }
        cx.set_timer(SECOND / 100, SECOND / 3);
    }

    fn on_response(&mut self, cx: &mut Context<'_>, _correlation: i32, frame: Bytes) {
        match self.in_flight.take() {
            Some(Request::Metadata) => {
                let before = self.route.partition_id;
                self.route.update(cx, frame);
                if self.route.partition_id != before {
                    self.reset();
                }
            }
            Some(Request::ProducerId) => self.on_producer_id(cx, frame),
            Some(Request::Produce) => self.on_produce(cx, frame),
            None => {}
        }
    }

    fn on_disconnect(&mut self, cx: &mut Context<'_>) {
        self.connections.lost(cx);
        self.in_flight = None;
        self.retry();
    }

    fn pending(&self, _model: &Model) -> Option<String> {
        let Self { batch, route, last_error, .. } = self;
        (!batch.is_empty()).then(|| format!("records {batch:?}, error {last_error}, {route:?}"))
    }

    fn name(&self) -> String {
        format!("producer of {}-{}", self.route.topic, self.route.partition_id.1)
    }
}
