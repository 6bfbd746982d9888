//! An application whose producers are idle beyond `producer.id.expiration.ms`, while an operator moves its partitions.
//!
//! It starts once the cluster has recovered, because a short expiry would let the retries of other producers duplicate
//! records. No fault occurs meanwhile, so Kafka stores each of its records once.

mod kafkajs;
mod requests;

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::{
    IncrementalAlterConfigsRequest, InitProducerIdRequest, MetadataRequest, ProduceRequest,
};
use ottla_testkit::Rng;

use super::route::{METADATA, metadata_request};
use super::{Client, Command, Connections, Context};
use crate::model::{BrokerNumber, Model};
use crate::records::{self, ProducerFields, RecordId};
use crate::time::{MILLISECOND, SECOND};
use crate::violation::ViolationKind;

/// The topic of the records without keys.
const EVENTS: &str = "idle-events";
const EVENT_PARTITIONS: i32 = 4;
/// The compacted topic, which has one partition.
const STATE: &str = "idle-state";

const EXPIRY: u64 = 3 * SECOND;
/// After this long, every broker has expired the producers.
const IDLE_TIME: u64 = EXPIRY + 3 * SECOND;
/// After this long, every broker has applied a change of the metadata.
const METADATA_TIME: u64 = SECOND;
const RETRY_BACKOFF: u64 = 100 * MILLISECOND;
/// This many overwrites, half a second apart, last until compaction has run.
const OVERWRITES: usize = 20;

/// The brokers of a topic's partitions: partition `i` has the `count` brokers from position `first + i` on.
#[derive(Debug, Clone, Copy)]
struct Placement {
    topic: &'static str,
    first: usize,
    count: usize,
}

/// One step of the application's script. Each is repeated until it has succeeded.
#[derive(Debug, Clone, Copy)]
enum Step {
    Create(Placement),
    Reassign(Placement),
    /// Waits until the metadata shows the placement, with complete ISRs.
    Await(Placement),
    /// Writes to a partition of [`EVENTS`] without a producer id, until its followers have replaced any connection that a
    /// fault has left half open.
    Probe(i32),
    InitProducer(Library),
    ShortenExpiry,
    Sleep(u64),
    /// Writes a batch of one record with the shared key `key`.
    Write {
        library: Library,
        key: u64,
    },
    /// Writes the key of librdkafka's last batch again, without a producer id.
    Overwrite,
    /// Sends this many records without keys.
    Send(usize),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Library {
    /// Writes to [`EVENTS`]. It retries harmlessly, but needs no retry unless the leader has just changed.
    Java,
    /// Writes to [`STATE`]. OUT_OF_ORDER_SEQUENCE_NUMBER for its oldest batch is fatal.
    Librdkafka,
    KafkaJs,
}

pub(crate) struct IdleApplication {
    brokers: Vec<BrokerNumber>,
    script: VecDeque<Step>,
    connections: Connections,
    leaders: BTreeMap<(&'static str, i32), BrokerNumber>,
    /// When the application last saw a new leader of [`EVENTS`].
    moved_at: u64,
    producers: BTreeMap<Library, ProducerFields>,
    kafkajs: kafkajs::Producer,
}

impl IdleApplication {
    /// Draws the script for a cluster of at least two `brokers`.
    pub(crate) fn new(brokers: usize, rng: &mut Rng) -> Self {
        use Library::{Java, KafkaJs, Librdkafka};
        let events = |first, count| Placement { topic: EVENTS, first, count };
        let state = |first| Placement { topic: STATE, first, count: 1 };
        let move_to = |placement| [Step::Reassign(placement), Step::Await(placement)];
        let change_leaders = [move_to(events(1, 1)), move_to(events(1, 2))].concat();
        let changes_leaders_late = rng.chance(1, 2);

        let mut script = vec![Step::Create(events(0, 2)), Step::Create(state(0))];
        script.extend([Java, Librdkafka, KafkaJs].map(Step::InitProducer));
        script.extend([
            Step::Await(events(0, 2)),
            Step::Await(state(0)),
            Step::Sleep(METADATA_TIME),
        ]);
        script.extend((0..EVENT_PARTITIONS).map(Step::Probe));
        script
            .extend([Step::Write { library: Java, key: 0 }, Step::Send(EVENT_PARTITIONS as usize)]);
        script.extend([0, 1].map(|key| Step::Write { library: Librdkafka, key }));
        if !changes_leaders_late {
            script.extend(&change_leaders);
        }
        script.extend([Step::ShortenExpiry, Step::Sleep(IDLE_TIME)]);
        script.extend([Step::Overwrite, Step::Sleep(SECOND / 2)].repeat(OVERWRITES));
        script.extend(move_to(state(1)));
        script.push(Step::Write { library: Librdkafka, key: 2 });
        if changes_leaders_late {
            script.extend(&change_leaders);
            script.push(Step::Sleep(METADATA_TIME));
        }
        let count = rng.between(1, 2 * EVENT_PARTITIONS as u64) as usize;
        script.extend([Step::Send(count), Step::Write { library: Java, key: 0 }]);
        Self {
            brokers: (1..=brokers as BrokerNumber).collect(),
            script: script.into(),
            connections: Connections::default(),
            leaders: BTreeMap::new(),
            moved_at: 0,
            producers: BTreeMap::new(),
            kafkajs: kafkajs::Producer::default(),
        }
    }

    fn replicas(&self, placement: Placement) -> Vec<Vec<BrokerNumber>> {
        let partitions = if placement.topic == EVENTS { EVENT_PARTITIONS as usize } else { 1 };
        let of = |index| self.brokers.iter().cycle().skip(placement.first + index);
        (0..partitions).map(|index| of(index).take(placement.count).copied().collect()).collect()
    }

    fn begin(&mut self, cx: &mut Context<'_>, step: Step) {
        self.connections.to(cx.model.leaders.any_healthy(cx.rng));
        match step {
            Step::Create(placement) => {
                let request = requests::create(placement.topic, self.replicas(placement));
                self.connections.send(cx, requests::CREATE, &request);
            }
            Step::Reassign(placement) => {
                let request = requests::reassign(placement.topic, self.replicas(placement));
                self.connections.send(cx, requests::REASSIGN, &request);
            }
            Step::Await(placement) => {
                self.connections.send(cx, METADATA, &metadata_request(&[placement.topic]));
            }
            Step::InitProducer(_) => {
                let request =
                    InitProducerIdRequest { transactional_id: None, ..Default::default() };
                self.connections.send(cx, requests::INIT, &request);
            }
            Step::ShortenExpiry => {
                self.connections.send(cx, requests::ALTER, &requests::set_expiry(EXPIRY));
            }
            Step::Sleep(duration) => {
                self.script.pop_front();
                cx.commands.push(Command::SetExactTimer(cx.now + duration));
            }
            Step::Write { library, key } => {
                let topic = if library == Library::Java { EVENTS } else { STATE };
                self.write(cx, (topic, 0), key, Some(self.producers[&library]));
            }
            Step::Overwrite => self.write(cx, (STATE, 0), 1, None),
            Step::Probe(index) => self.write(cx, (EVENTS, index), 0, None),
            Step::Send(count) => {
                let leaders = (0..EVENT_PARTITIONS).map(|index| self.leaders[&(EVENTS, index)]);
                let producer = self.producers[&Library::KafkaJs];
                let (broker, request) =
                    self.kafkajs.request(cx, count, producer, leaders.collect());
                self.connections.to(broker).send(cx, kafkajs::PRODUCE, &request);
            }
        }
    }

    fn write(
        &mut self,
        cx: &mut Context<'_>,
        partition: (&'static str, i32),
        key: u64,
        producer: Option<ProducerFields>,
    ) {
        let id: RecordId = (0..)
            .find(|id| records::key(*id) == key && !records::is_tombstone(*id))
            .expect("a record with a shared key");
        let (topic, index) = partition;
        let request = requests::produce(cx, topic, [(index, vec![id], producer)]);
        self.connections.to(self.leaders[&partition]).send(cx, requests::PRODUCE, &request);
    }

    /// Returns whether the step has succeeded.
    fn complete(&mut self, cx: &mut Context<'_>, step: Step, frame: Bytes) -> Option<bool> {
        Some(match step {
            Step::Create(_) => requests::is_created(cx, frame)?,
            Step::Reassign(_) => requests::is_reassigning(cx, frame)?,
            Step::Await(placement) => self.has_placement(cx, placement, frame)?,
            Step::InitProducer(library) => {
                let response = cx.decode::<InitProducerIdRequest>(frame, requests::INIT)?;
                let (id, epoch) = (response.producer_id, response.producer_epoch);
                let producer = ProducerFields { id, epoch, sequence: 0, transactional: false };
                self.producers.insert(library, producer);
                response.error_code == 0
            }
            Step::ShortenExpiry => {
                let response =
                    cx.decode::<IncrementalAlterConfigsRequest>(frame, requests::ALTER)?;
                response.responses.iter().all(|result| result.error_code == 0)
            }
            Step::Write { library, .. } => {
                let code = requests::produce_error(cx, frame)?;
                self.on_written(cx, library, code)
            }
            Step::Overwrite | Step::Probe(_) => requests::produce_error(cx, frame)? == 0,
            Step::Send(_) => {
                let response = cx.decode::<ProduceRequest>(frame, kafkajs::PRODUCE)?;
                self.kafkajs.on_response(cx, &response)
            }
            Step::Sleep(_) => unreachable!("a sleep sends no request"),
        })
    }

    fn has_placement(
        &mut self,
        cx: &mut Context<'_>,
        placement: Placement,
        frame: Bytes,
    ) -> Option<bool> {
        let response = cx.decode::<MetadataRequest>(frame, METADATA)?;
        let wanted = self.replicas(placement);
        let partitions = &response.topics.first()?.partitions;
        let is_placed = partitions.len() == wanted.len()
            && partitions.iter().all(|partition| {
                let replicas = &wanted[partition.partition_index as usize];
                partition.replica_nodes == *replicas
                    && partition.isr_nodes.len() == replicas.len()
                    && partition.leader_id == replicas[0]
            });
        if is_placed {
            let leaders = (0..).zip(wanted).map(|(index, all)| ((placement.topic, index), all[0]));
            self.leaders.extend(leaders);
            if placement.topic == EVENTS {
                self.moved_at = cx.now;
            }
        }
        Some(is_placed)
    }

    /// Returns whether the batch is acknowledged.
    fn on_written(&mut self, cx: &mut Context<'_>, library: Library, code: i16) -> bool {
        let is_leader_new = cx.now < self.moved_at + EXPIRY + METADATA_TIME;
        match ErrorCode::from_code(code) {
            Some(ErrorCode::None) => {
                self.producers.entry(library).and_modify(|producer| producer.sequence += 1);
                return true;
            }
            Some(ErrorCode::OutOfOrderSequenceNumber) if library == Library::Librdkafka => {
                let message =
                    "an idle librdkafka producer gets OUT_OF_ORDER_SEQUENCE_NUMBER, which is fatal";
                cx.model.violate(ViolationKind::UnexpectedError.with(message));
            }
            Some(ErrorCode::NotLeaderOrFollower)
                if library == Library::Librdkafka || is_leader_new => {}
            _ => cx.unexpected("Produce of an idle producer", code),
        }
        false
    }
}

impl Client for IdleApplication {
    fn on_timer(&mut self, cx: &mut Context<'_>) {
        match self.script.front() {
            Some(step) => self.begin(cx, *step),
            None => cx.model.coverage.idle_applications += 1,
        }
    }

    fn on_response(&mut self, cx: &mut Context<'_>, _correlation: i32, frame: Bytes) {
        let Some(step) = self.script.front().copied() else { return cx.unsolicited_response() };
        if self.complete(cx, step, frame) == Some(true) {
            self.script.pop_front();
            return self.on_timer(cx);
        }
        cx.commands.push(Command::SetExactTimer(cx.now + RETRY_BACKOFF));
    }

    fn on_disconnect(&mut self, cx: &mut Context<'_>) {
        if let Some(step @ (Step::Write { .. } | Step::Send(_))) = self.script.front() {
            let message = format!("a healthy leader has not responded to {step:?}");
            return cx.model.violate(ViolationKind::NoProgress.with(message));
        }
        // The broker may have forwarded the request on a connection that a fault has left half open.
        self.connections.lost(cx);
        cx.commands.push(Command::SetExactTimer(cx.now + RETRY_BACKOFF));
    }

    fn pending(&self, _model: &Model) -> Option<String> {
        self.script.front().map(|step| format!("{step:?}"))
    }

    fn name(&self) -> String {
        "idle application".to_owned()
    }
}
