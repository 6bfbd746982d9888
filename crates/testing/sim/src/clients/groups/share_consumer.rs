//! Consumes one partition for the share group. From the first accepted offset on, every record must be
//! delivered. No record may be delivered again after the broker has confirmed its acceptance or rejection.

use std::collections::BTreeSet;

use bytes::Bytes;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::share_acknowledge_request::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
};
use ottla_protocol::messages::share_fetch_request::{FetchPartition, FetchTopic};
use ottla_protocol::messages::share_fetch_response::AcquiredRecords;
use ottla_protocol::messages::{ShareAcknowledgeRequest, ShareFetchRequest};

use super::member::Protocol;
use super::share_fetch::check_records;
use crate::clients::{Client, Connections, Context, check_retriable};
use crate::model::{ANY, BrokerNumber, Model, PartitionId, SHARE_STATES, TOPIC};
use crate::time::SECOND;
use crate::violation::ViolationKind;

const VERSION: i16 = 1;
const GROUP: &str = Protocol::Share.group();
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;

pub(crate) struct ShareConsumer {
    connections: Connections,
    index: i32,
    leader: BrokerNumber,
    session_epoch: i32,
    in_flight: Option<Request>,
    acquired: Vec<AcquiredRecords>,
    delivered: BTreeSet<i64>,
    accepted: BTreeSet<i64>,
    last_error: i16,
    /// Whether a ShareFetch has succeeded since the last fault ended, with no error after it.
    has_recovered: bool,
}

enum Request {
    Fetch,
    Acknowledge(i8),
}

impl ShareConsumer {
    pub(crate) fn new(index: i32) -> Self {
        Self {
            connections: Connections::default(),
            index,
            leader: ANY,
            session_epoch: 0,
            in_flight: None,
            acquired: Vec::new(),
            delivered: BTreeSet::new(),
            accepted: BTreeSet::new(),
            last_error: 0,
            has_recovered: false,
        }
    }

    fn partition_id(&self, model: &Model) -> PartitionId {
        model.partitions_of(TOPIC)[self.index as usize]
    }

    fn send(&mut self, cx: &mut Context<'_>) -> Request {
        let partition_id @ (topic_id, partition_index) = self.partition_id(cx.model);
        if self.leader != cx.model.leader(partition_id) {
            self.leader = cx.model.leader(partition_id);
            self.reset();
        }
        let (group_id, member_id) =
            (Some(GROUP.into()), Some(format!("member-{}", self.index).into()));
        let share_session_epoch = self.session_epoch;
        self.session_epoch += 1;
        // Sometimes fetch again without acknowledging, so that some acquisition locks expire.
        if self.acquired.is_empty() || cx.rng.chance(1, 20) {
            let partitions = vec![FetchPartition { partition_index, ..Default::default() }];
            let request = ShareFetchRequest {
                group_id,
                member_id,
                share_session_epoch,
                max_wait_ms: 500,
                min_bytes: 1,
                max_bytes: if cx.load.is_some() {
                    1 << 20
                } else {
                    cx.traffic.response_limit(cx.rng)
                },
                max_records: 100,
                batch_size: 100,
                topics: vec![FetchTopic { topic_id, partitions, ..Default::default() }],
                ..Default::default()
            };
            self.connections.to(self.leader).send(cx, VERSION, &request);
            return Request::Fetch;
        }
        let may_reject = cx.model.dead_letters.is_enabled && !cx.model.is_settling;
        let kind = if may_reject && cx.rng.chance(1, 2) {
            REJECT
        } else if cx.rng.chance(1, 8) {
            RELEASE
        } else {
            ACCEPT
        };
        // Reject one record at a time, which causes the most writes of dead letters.
        let ranges = if kind == REJECT { &self.acquired[..1] } else { &self.acquired };
        if kind == REJECT {
            cx.model.dead_letters.requested.insert((self.index, ranges[0].first_offset));
        }
        let batch = |range: &AcquiredRecords| AcknowledgementBatch {
            first_offset: range.first_offset,
            last_offset: if kind == REJECT { range.first_offset } else { range.last_offset },
            acknowledge_types: vec![kind],
            ..Default::default()
        };
        let acknowledgement_batches = ranges.iter().map(batch).collect();
        let partitions = vec![AcknowledgePartition {
            partition_index,
            acknowledgement_batches,
            ..Default::default()
        }];
        let topics = vec![AcknowledgeTopic { topic_id, partitions, ..Default::default() }];
        let request = ShareAcknowledgeRequest {
            group_id,
            member_id,
            share_session_epoch,
            topics,
            ..Default::default()
        };
        self.connections.to(self.leader).send(cx, VERSION, &request);
        Request::Acknowledge(kind)
    }

    fn on_fetch(&mut self, cx: &mut Context<'_>, frame: Bytes) {
        let Some(mut response) = cx.decode::<ShareFetchRequest>(frame, VERSION) else { return };
        let data = response.responses.pop().and_then(|mut topic| topic.partitions.pop());
        let code = data.as_ref().map_or(response.error_code, |data| data.error_code);
        if code != 0 {
            self.reset();
            return self.on_error(cx, code);
        }
        if let Some(data) = &data {
            check_records(cx.model, self.partition_id(cx.model), data);
        }
        self.has_recovered = cx.model.stopping;
        self.acquired = data.map(|data| data.acquired_records).unwrap_or_default();
        self.delivered.extend(offsets(&self.acquired));
        if let Some(offset) = offsets(&self.acquired).find(|at| self.accepted.contains(at)) {
            let message = format!("{} received accepted offset {offset} again", self.name());
            cx.model.violate(ViolationKind::AcceptedRecordRedelivered.with(message));
        }
    }

    fn on_acknowledge(&mut self, cx: &mut Context<'_>, frame: Bytes, kind: i8) {
        let Some(response) = cx.decode::<ShareAcknowledgeRequest>(frame, VERSION) else { return };
        let data = response.responses.first().and_then(|topic| topic.partitions.first());
        match data.map_or(response.error_code, |data| data.error_code) {
            0 if kind == ACCEPT => self.accepted.extend(offsets(&self.acquired)),
            0 if kind == REJECT => return self.on_rejected(cx),
            0 => {}
            code => return self.on_error(cx, code),
        }
        self.acquired.clear();
    }

    fn on_rejected(&mut self, cx: &mut Context<'_>) {
        let offset = self.acquired[0].first_offset;
        self.accepted.insert(offset);
        cx.model.dead_letters.rejected.insert((self.index, offset));
        self.acquired[0].first_offset += 1;
        self.acquired.retain(|range| range.first_offset <= range.last_offset);
    }

    /// Handles an error. Session, record state and leader errors reset the share session. After other
    /// retriable errors the acknowledgement is sent again, as by the Java client's `commitSync`.
    fn on_error(&mut self, cx: &mut Context<'_>, code: i16) {
        self.last_error = code;
        self.has_recovered = false;
        match ErrorCode::from_code(code) {
            Some(
                ErrorCode::ShareSessionNotFound
                | ErrorCode::InvalidShareSessionEpoch
                | ErrorCode::InvalidRecordState
                | ErrorCode::FencedLeaderEpoch
                | ErrorCode::NotLeaderOrFollower
                | ErrorCode::UnknownTopicOrPartition,
            ) => self.reset(),
            Some(ErrorCode::UnknownServerError)
                if self.may_be_uninitialized(cx.model.leaders.leader_epoch(SHARE_STATES, 0)) => {}
            _ => check_retriable(cx, &self.name(), code),
        }
    }

    /// Whether an isolated former coordinator may have missed the partition's initialization. Kafka returns
    /// UNKNOWN_SERVER_ERROR then too, and the Java client retries.
    fn may_be_uninitialized(&self, coordinator_epoch: i32) -> bool {
        coordinator_epoch > 0 && self.delivered.is_empty()
    }

    fn reset(&mut self) {
        self.session_epoch = 0;
        self.acquired.clear();
    }
}

fn offsets(ranges: &[AcquiredRecords]) -> impl Iterator<Item = i64> {
    ranges.iter().flat_map(|range| range.first_offset..=range.last_offset)
}

impl Client for ShareConsumer {
    fn on_timer(&mut self, cx: &mut Context<'_>) {
        if self.in_flight.is_none() && cx.model.assignments.owner_count(GROUP, self.index) > 0 {
            self.in_flight = Some(self.send(cx));
        }
        cx.set_timer(SECOND / 100, SECOND / 3);
    }

    fn on_response(&mut self, cx: &mut Context<'_>, _correlation: i32, frame: Bytes) {
        match self.in_flight.take() {
            Some(Request::Fetch) => self.on_fetch(cx, frame),
            Some(Request::Acknowledge(kind)) => self.on_acknowledge(cx, frame, kind),
            None => {}
        }
    }

    fn on_disconnect(&mut self, cx: &mut Context<'_>) {
        self.connections.lost(cx);
        self.in_flight = None;
        self.reset();
    }

    fn pending(&self, model: &Model) -> Option<String> {
        if !self.has_recovered {
            return Some(format!("a successful fetch; the last error was {}", self.last_error));
        }
        let history = model.ledger.partitions.get(&self.partition_id(model))?;
        // Start at the first accepted offset: the group's start offset is durable only after an
        // acknowledgement.
        let first = history.start_max().max(*self.accepted.first()?);
        let is_retained = |id| history.survives_compaction(id);
        let mut offsets =
            history.acknowledged.iter().filter(|(id, _)| is_retained(**id)).map(|(_, at)| at);
        let missing =
            offsets.find(|offset| **offset >= first && !self.delivered.contains(offset))?;
        Some(format!("the delivery of offset {missing}"))
    }

    fn is_steady(&self) -> bool {
        true
    }

    fn name(&self) -> String {
        format!("share consumer of {TOPIC}-{}", self.index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_partition_may_be_unknown_only_after_a_failover_and_before_its_first_delivery() {
        let mut consumer = ShareConsumer::new(0);
        assert!(consumer.may_be_uninitialized(1) && !consumer.may_be_uninitialized(0));
        consumer.delivered.insert(0);
        assert!(!consumer.may_be_uninitialized(1));
    }
}
