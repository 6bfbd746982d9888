//! The requests of a transactional producer.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ottla_protocol::Records;
use ottla_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use ottla_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ottla_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use ottla_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, EndTxnRequest, FindCoordinatorRequest,
    InitProducerIdRequest, ProduceRequest, TxnOffsetCommitRequest,
};
use ottla_protocol::records::Compression;

use super::{
    Batch, Control, FENCE_LATE_MAX, IN_FLIGHT_MAX, InFlightProduce, Phase, TxnProtocol, TxnSession,
};
use crate::clients::Context;
use crate::model::{BrokerNumber, GROUPS, PartitionId, TRANSACTIONS};
use crate::mutation::Mutation;
use crate::records;

pub(super) const FIND: i16 = 4;
pub(super) const INIT: i16 = 5;
pub(super) const ADD_PARTITIONS: i16 = 3;
pub(super) const ADD_OFFSETS: i16 = 3;
/// The default of `transaction.max.timeout.ms`.
const TIMEOUT_MAX_MS: i32 = 900_000;
/// The FindCoordinator key type of a transactional id.
const TRANSACTION: i8 = 1;

impl TxnSession {
    pub(super) const fn end_version(&self) -> i16 {
        match self.txn_protocol {
            TxnProtocol::Explicit => 4,
            TxnProtocol::Implicit => 5,
        }
    }

    pub(super) const fn offsets_version(&self) -> i16 {
        match self.txn_protocol {
            TxnProtocol::Explicit => 4,
            TxnProtocol::Implicit => 5,
        }
    }

    /// Sends the requests that are due, including retries.
    pub(crate) fn send_pending(&mut self, cx: &mut Context<'_>) {
        if cx.now < self.pause_until {
            return;
        }
        if self.control.is_none() {
            self.control = self.next_control(cx);
            self.delay_control(cx);
        }
        if self.phase == Phase::Open {
            self.produce(cx);
        }
    }

    fn next_control(&mut self, cx: &mut Context<'_>) -> Option<Control> {
        self.connections.to(cx.model.leaders.coordinator(TRANSACTIONS));
        match self.phase {
            Phase::NoCoordinator => Some(self.find(cx)),
            Phase::NoId => Some(self.initialize(cx)),
            Phase::Ready if self.bump => Some(self.initialize(cx)),
            Phase::Open if self.splits(cx) => {
                self.split = true;
                Some(self.send_end(cx, true))
            }
            Phase::Open => self.add(cx),
            Phase::Ending { commit } => Some(self.send_end(cx, commit)),
            Phase::Ready | Phase::Fenced => None,
        }
    }

    /// Whether to commit the writes so far as a separate transaction, for [`Mutation::CommitInPart`].
    fn splits(&self, cx: &Context<'_>) -> bool {
        let written = self.open.since.is_some() && self.batches.is_empty();
        cx.mutation == Mutation::CommitInPart && written && !self.split
    }

    fn find(&mut self, cx: &mut Context<'_>) -> Control {
        let coordinator_keys = vec![self.id.clone()];
        let request = FindCoordinatorRequest {
            key_type: TRANSACTION,
            coordinator_keys,
            ..Default::default()
        };
        self.connections.send(cx, FIND, &request);
        Control::Find
    }

    fn initialize(&mut self, cx: &mut Context<'_>) -> Control {
        let (producer_id, producer_epoch) = self.producer;
        let endless = cx.mutation == Mutation::NoTimeout;
        let request = InitProducerIdRequest {
            transactional_id: Some(self.id.clone()),
            transaction_timeout_ms: if endless { TIMEOUT_MAX_MS } else { self.timeout_ms },
            producer_id,
            producer_epoch,
            ..Default::default()
        };
        if cx.now > self.since + FENCE_LATE_MAX {
            self.inits = 0;
        }
        self.inits += 1;
        self.since = cx.now;
        cx.model.transactions.initializing(&self.id, self.instance, cx.now);
        self.connections.send(cx, INIT, &request);
        Control::Init
    }

    /// Sends the next request that adds partitions or offsets to the open transaction, if one is needed.
    fn add(&mut self, cx: &mut Context<'_>) -> Option<Control> {
        let explicit = self.txn_protocol == TxnProtocol::Explicit;
        if explicit && self.batches.iter().any(|b| !self.open.added.contains(&b.partition_id)) {
            return Some(self.add_partitions(cx));
        }
        let offsets = self.open.offsets.as_ref().filter(|_| !self.open.offsets_committed)?;
        let (producer_id, producer_epoch) = self.producer;
        if explicit && !self.open.offsets_added {
            let request = AddOffsetsToTxnRequest {
                transactional_id: self.id.clone(),
                producer_id,
                producer_epoch,
                group_id: offsets.group.into(),
                ..Default::default()
            };
            self.connections.send(cx, ADD_OFFSETS, &request);
            self.mark_started(cx);
            return Some(Control::AddOffsets);
        }
        let position = |(index, offset): (&i32, &i64)| TxnOffsetCommitRequestPartition {
            partition_index: *index,
            committed_offset: *offset,
            ..Default::default()
        };
        let partitions = offsets.offsets.iter().map(position).collect();
        let name = offsets.topic.into();
        let topic = TxnOffsetCommitRequestTopic { name, partitions, ..Default::default() };
        let request = TxnOffsetCommitRequest {
            transactional_id: self.id.clone(),
            group_id: offsets.group.into(),
            producer_id,
            producer_epoch,
            generation_id_or_member_epoch: offsets.generation,
            member_id: offsets.member.clone(),
            topics: vec![topic],
            ..Default::default()
        };
        let version = self.offsets_version();
        self.connections.to(cx.model.leaders.coordinator(GROUPS)).send(cx, version, &request);
        self.mark_started(cx);
        Some(Control::CommitOffsets)
    }

    fn add_partitions(&mut self, cx: &mut Context<'_>) -> Control {
        let added = &self.open.added;
        let wanted = self
            .batches
            .iter()
            .map(|b| b.partition_id)
            .filter(|partition_id| !added.contains(partition_id));
        let wanted: BTreeSet<PartitionId> = wanted.collect();
        let mut topics = BTreeMap::new();
        for (topic, index) in &wanted {
            topics.entry(*topic).or_insert_with(Vec::new).push(*index);
        }
        let topics = topics.into_iter().map(|(topic, partitions)| AddPartitionsToTxnTopic {
            name: cx.model.topics[&topic].name.as_str().into(),
            partitions,
            ..Default::default()
        });
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.id.clone(),
            v3_and_below_producer_id: self.producer.0,
            v3_and_below_producer_epoch: self.producer.1,
            v3_and_below_topics: topics.collect(),
            ..Default::default()
        };
        self.connections.send(cx, ADD_PARTITIONS, &request);
        self.mark_started(cx);
        Control::AddPartitions(wanted.into_iter().collect())
    }

    fn send_end(&mut self, cx: &mut Context<'_>, commit: bool) -> Control {
        let (producer_id, producer_epoch) = self.producer;
        let request = EndTxnRequest {
            transactional_id: self.id.clone(),
            producer_id,
            producer_epoch,
            committed: commit,
            ..Default::default()
        };
        if commit && self.phase != Phase::Open {
            cx.model.transactions.commit_requested(self.open.number);
        }
        self.open.ends += 1;
        self.connections.send(cx, self.end_version(), &request);
        Control::End { commit }
    }

    /// Sends all waiting batches in order. Batches of different partitions may share a request.
    fn produce(&mut self, cx: &mut Context<'_>) {
        let in_flight = |batches: &VecDeque<Batch>, partition_id: PartitionId| {
            batches
                .iter()
                .filter(|b| b.in_flight.is_some() && b.partition_id == partition_id)
                .count()
        };
        let batches = &self.batches;
        self.rewind.retain(|&partition_id| in_flight(batches, partition_id) > 0);
        loop {
            let mut chosen = BTreeSet::new();
            for (at, batch) in self.batches.iter().enumerate() {
                let partition_id = batch.partition_id;
                let oldest = self.batches.iter().find(|other| other.partition_id == partition_id);
                let ready = batch.in_flight.is_none()
                    && !self.rewind.contains(&partition_id)
                    && oldest.is_some_and(|oldest| oldest.newer - batch.newer < IN_FLIGHT_MAX);
                let added = self.txn_protocol == TxnProtocol::Implicit
                    || self.open.added.contains(&partition_id);
                let first = !chosen
                    .iter()
                    .any(|&other: &usize| self.batches[other].partition_id == partition_id);
                if ready && added && first {
                    chosen.insert(at);
                }
            }
            let Some(first) = chosen.first() else { return };
            let leader = cx.model.leader(self.batches[*first].partition_id);
            chosen.retain(|at| cx.model.leader(self.batches[*at].partition_id) == leader);
            self.connections.to(leader);
            if cx.rng.chance(1, 3) {
                chosen = chosen.into_iter().take(1).collect();
            }
            self.send_batches(cx, leader, &chosen);
        }
    }

    fn send_batches(
        &mut self,
        cx: &mut Context<'_>,
        broker: BrokerNumber,
        chosen: &BTreeSet<usize>,
    ) {
        let (mut partition_ids, mut topic_data) = (Vec::new(), Vec::new());
        for &at in chosen {
            self.tried(cx, at);
            let batch = &self.batches[at];
            let name = cx.model.topics[&batch.partition_id.0].name.as_str().into();
            let data = PartitionProduceData {
                index: batch.partition_id.1,
                records: Some(Records::Bytes(batch.bytes.clone())),
                ..Default::default()
            };
            partition_ids.push((batch.partition_id, Clone::clone(&name)));
            let mut topic = TopicProduceData { partition_data: vec![data], ..Default::default() };
            match self.produce_version {
                13.. => topic.topic_id = batch.partition_id.0,
                _ => topic.name = name,
            }
            topic_data.push(topic);
        }
        let timeout_ms = *cx.rng.pick(&[300, 1500, 30_000]);
        let transactional_id = Some(self.id.clone());
        let request = ProduceRequest {
            transactional_id,
            acks: -1,
            timeout_ms,
            topic_data,
            ..Default::default()
        };
        let correlation = self.connections.send(cx, self.produce_version, &request);

        for &at in chosen {
            self.batches[at].in_flight = Some(correlation);
        }
        self.mark_started(cx);
        self.produces.insert(
            correlation,
            InFlightProduce { broker, sent: cx.now, timeout_ms, partition_ids },
        );
    }

    fn tried(&mut self, cx: &mut Context<'_>, at: usize) {
        let batch = &mut self.batches[at];
        batch.tries += 1;
        cx.model.counts.retries += u64::from(batch.tries > 1);
        if batch.tries > 1 && cx.mutation == Mutation::NewSequenceOnRetry {
            let next = self.sequences.entry(batch.partition_id).or_default();
            let (sequence, ids) = (*next, batch.ids.clone());
            *next += ids.len() as i32;
            let identity = self.identity(sequence);
            let batch = &mut self.batches[at];
            batch.sequence = sequence;
            batch.bytes = records::batch(&ids, cx.wall, Some(identity), Compression::None);
        }
    }
}
