//! A member of a group whose coordinator computes the assignment: consumer (KIP-848), share (KIP-932) or
//! streams (KIP-1071). It joins, reconciles, leaves, and sometimes misses its session timeout.

use bytes::Bytes;
use bytestring::ByteString;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use ottla_protocol::messages::streams_group_heartbeat_request::{Subtopology, TaskIds, Topology};
use ottla_protocol::messages::{
    ConsumerGroupHeartbeatRequest, ShareGroupHeartbeatRequest, StreamsGroupHeartbeatRequest,
};

use crate::clients::{Client, Connections, Context, check_retriable};
use crate::model::{GROUPS, Model, TOPIC};
use crate::time::SECOND;

const CONSUMER: i16 = 1;
const SHARE: i16 = 1;
const STREAMS: i16 = 0;
const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;
const REBALANCE_TIMEOUT_MS: i32 = 4000;
const SUBTOPOLOGY: &str = "0";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    Consumer,
    Share,
    Streams,
}

pub(crate) struct GroupMember {
    connections: Connections,
    protocol: Protocol,
    index: usize,
    epoch: i32,
    owned: Vec<i32>,
    is_waiting: bool,
    /// Whether a heartbeat has succeeded since the last fault ended.
    has_recovered: bool,
}

/// The fields that the three heartbeat responses share.
struct Heartbeat {
    error_code: i16,
    epoch: i32,
    assignment: Option<Vec<i32>>,
}

impl Protocol {
    pub(crate) const fn group(self) -> &'static str {
        match self {
            Self::Consumer => "consumer-group",
            Self::Share => "share-group",
            Self::Streams => "streams-group",
        }
    }

    /// Whether each partition has one owner in the group, or several if it is a share group.
    pub(crate) fn has_assigned_all(self, model: &Model) -> bool {
        model.partitions_of(TOPIC).iter().all(|(_, index)| {
            let owners = model.assignments.owner_count(self.group(), *index);
            owners == 1 || (owners > 1 && self == Self::Share)
        })
    }

    fn decode(self, cx: &mut Context<'_>, frame: Bytes) -> Option<Heartbeat> {
        let (error_code, epoch, assignment) = match self {
            Self::Consumer => {
                let response = cx.decode::<ConsumerGroupHeartbeatRequest>(frame, CONSUMER)?;
                let topics = response.assignment.map(|all| all.topic_partitions.into_iter());
                let assigned = topics.map(|all| all.flat_map(|topic| topic.partitions).collect());
                (response.error_code, response.member_epoch, assigned)
            }
            Self::Share => {
                let response = cx.decode::<ShareGroupHeartbeatRequest>(frame, SHARE)?;
                let topics = response.assignment.map(|all| all.topic_partitions.into_iter());
                let assigned = topics.map(|all| all.flat_map(|topic| topic.partitions).collect());
                (response.error_code, response.member_epoch, assigned)
            }
            Self::Streams => {
                let response = cx.decode::<StreamsGroupHeartbeatRequest>(frame, STREAMS)?;
                let tasks = response.active_tasks.map(Vec::into_iter);
                let assigned = tasks.map(|all| all.flat_map(|tasks| tasks.partitions).collect());
                (response.error_code, response.member_epoch, assigned)
            }
        };
        Some(Heartbeat { error_code, epoch, assignment })
    }
}

impl GroupMember {
    pub(crate) fn new(protocol: Protocol, index: usize) -> Self {
        Self {
            connections: Connections::default(),
            protocol,
            index,
            epoch: JOIN_EPOCH,
            owned: Vec::new(),
            is_waiting: false,
            has_recovered: false,
        }
    }

    fn send(&mut self, cx: &mut Context<'_>, member_epoch: i32) {
        let group_id = self.protocol.group().into();
        let member_id = ByteString::from(format!("member-{}", self.index));
        let topics = vec![TOPIC.into()];
        let owned = (!self.owned.is_empty()).then(|| self.owned.clone()).into_iter();
        let connections = self.connections.to(cx.model.leaders.coordinator(GROUPS));
        match self.protocol {
            Protocol::Consumer => {
                let (topic_id, _) = cx.model.partitions_of(TOPIC)[0];
                let topic =
                    |partitions| TopicPartitions { topic_id, partitions, ..Default::default() };
                let request = ConsumerGroupHeartbeatRequest {
                    group_id,
                    member_id,
                    member_epoch,
                    rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
                    subscribed_topic_names: Some(topics),
                    topic_partitions: Some(owned.map(topic).collect()),
                    ..Default::default()
                };
                connections.send(cx, CONSUMER, &request);
            }
            Protocol::Share => {
                let request = ShareGroupHeartbeatRequest {
                    group_id,
                    member_id,
                    member_epoch,
                    subscribed_topic_names: Some(topics),
                    ..Default::default()
                };
                connections.send(cx, SHARE, &request);
            }
            Protocol::Streams => {
                let tasks = |partitions| TaskIds {
                    subtopology_id: SUBTOPOLOGY.into(),
                    partitions,
                    ..Default::default()
                };
                let subtopologies = vec![Subtopology {
                    subtopology_id: SUBTOPOLOGY.into(),
                    source_topics: topics,
                    ..Default::default()
                }];
                let topology = Topology { subtopologies, ..Default::default() };
                let request = StreamsGroupHeartbeatRequest {
                    group_id,
                    process_id: Some(member_id.clone()),
                    member_id,
                    member_epoch,
                    rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
                    topology: (member_epoch == JOIN_EPOCH).then_some(topology),
                    active_tasks: Some(owned.map(tasks).collect()),
                    standby_tasks: Some(Vec::new()),
                    warmup_tasks: Some(Vec::new()),
                    ..Default::default()
                };
                connections.send(cx, STREAMS, &request);
            }
        }
    }

    fn rejoin(&mut self, cx: &mut Context<'_>) {
        self.epoch = JOIN_EPOCH;
        self.owned.clear();
        cx.model.assignments.set(self.protocol.group(), self.index, &[]);
    }

    fn reconcile(&mut self, cx: &mut Context<'_>, heartbeat: Heartbeat) {
        self.epoch = heartbeat.epoch.max(JOIN_EPOCH);
        self.has_recovered = cx.model.stopping;
        let Some(assignment) = heartbeat.assignment else { return };
        self.owned = assignment;
        let (group, assignments) = (self.protocol.group(), &mut cx.model.assignments);
        assignments.set(group, self.index, &self.owned);
        if self.protocol != Protocol::Share
            && let Err(violation) = assignments.check_exclusive(group, self.index, self.epoch)
        {
            cx.model.violate(violation);
        }
    }
}

impl Client for GroupMember {
    fn on_timer(&mut self, cx: &mut Context<'_>) {
        let is_erratic = !cx.model.is_settling && cx.rng.chance(1, 15);
        *cx.model.assignments.disruptions.entry(self.protocol.group()).or_default() +=
            u64::from(is_erratic);
        if !std::mem::replace(&mut self.is_waiting, true) {
            if is_erratic && self.epoch > JOIN_EPOCH && cx.rng.chance(1, 2) {
                self.rejoin(cx);
                self.send(cx, LEAVE_EPOCH);
            } else {
                self.send(cx, self.epoch);
            }
        }
        cx.set_timer(SECOND / 10, if is_erratic { 6 * SECOND } else { SECOND / 2 });
    }

    fn on_response(&mut self, cx: &mut Context<'_>, _correlation: i32, frame: Bytes) {
        self.is_waiting = false;
        let Some(heartbeat) = self.protocol.decode(cx, frame) else { return };
        match ErrorCode::from_code(heartbeat.error_code) {
            Some(ErrorCode::None) => self.reconcile(cx, heartbeat),
            Some(ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch) => self.rejoin(cx),
            _ => check_retriable(cx, &self.name(), heartbeat.error_code),
        }
    }

    fn on_disconnect(&mut self, cx: &mut Context<'_>) {
        self.connections.lost(cx);
        self.is_waiting = false;
    }

    fn pending(&self, model: &Model) -> Option<String> {
        (!self.has_recovered || !self.protocol.has_assigned_all(model)).then(|| {
            format!("a complete assignment; it owns {:?} in epoch {}", self.owned, self.epoch)
        })
    }

    fn name(&self) -> String {
        format!("member {} of {}", self.index, self.protocol.group())
    }
}
