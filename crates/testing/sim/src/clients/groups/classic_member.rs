//! A member of a classic group. It joins, syncs, sends heartbeats, and commits offsets while it is the
//! leader.

use bytes::Bytes;
use ottla_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::messages::{LeaveGroupRequest, OffsetCommitRequest};

use super::find_coordinator;
use super::membership::{Membership, State};
use crate::clients::{Client, Connections, Context, LateDelivery};
use crate::model::{GROUPS, STABLE};
use crate::violation::ViolationKind;

const LEAVE: i16 = 3;
const COMMIT: i16 = 9;
const GROUP: &str = "members";

pub(crate) struct ClassicMember {
    index: usize,
    connections: Connections,
    member: Membership,
    in_flight: Option<Pending>,
}

enum Pending {
    Find,
    Join,
    Sync,
    Heartbeat,
    Leave,
    Commit(i64),
}

impl ClassicMember {
    pub(crate) fn new(index: usize) -> Self {
        Self {
            index,
            connections: Connections::default(),
            member: Membership::new(GROUP),
            in_flight: None,
        }
    }

    fn leave(&mut self, cx: &mut Context<'_>) {
        let member = ottla_protocol::messages::leave_group_request::MemberIdentity {
            member_id: self.member.id.clone(),
            ..Default::default()
        };
        let request = LeaveGroupRequest {
            group_id: GROUP.into(),
            members: vec![member],
            ..Default::default()
        };
        self.connections.send(cx, LEAVE, &request);
        self.in_flight = Some(Pending::Leave);
    }

    fn commit(&mut self, cx: &mut Context<'_>) {
        let value = cx.model.commits.next_offset(&key());
        let partition =
            OffsetCommitRequestPartition { committed_offset: value, ..Default::default() };
        let topic = OffsetCommitRequestTopic {
            name: STABLE.into(),
            partitions: vec![partition],
            ..Default::default()
        };
        let request = OffsetCommitRequest {
            group_id: GROUP.into(),
            generation_id_or_member_epoch: self.member.generation,
            member_id: self.member.id.clone(),
            topics: vec![topic],
            ..Default::default()
        };
        self.connections.send(cx, COMMIT, &request);
        self.in_flight = Some(Pending::Commit(value));
    }

    fn committed(&mut self, cx: &mut Context<'_>, frame: Bytes, value: i64) {
        let Some(response) = cx.decode::<OffsetCommitRequest>(frame, COMMIT) else { return };
        let mut codes = response.topics.iter().flat_map(|topic| &topic.partitions);
        match codes.next().map(|partition| partition.error_code) {
            Some(0) => {
                cx.model.counts.commits += 1;
                cx.model.commits.acknowledged(&key(), value);
            }
            Some(code) => self.member.failed(cx, "OffsetCommit", code),
            None => cx.model.violate(
                ViolationKind::InvalidResponse.with("the OffsetCommit response has no partition"),
            ),
        }
    }

    fn next(&mut self, cx: &mut Context<'_>) {
        let is_leader = !self.member.members.is_empty();
        match self.member.state {
            State::NoCoordinator => {
                find_coordinator(cx, &mut self.connections, GROUP);
                self.in_flight = Some(Pending::Find);
            }
            State::Unjoined => {
                cx.model.assignments.joining.entry(self.index).or_insert(cx.now);
                self.member.join(cx, &mut self.connections);
                self.in_flight = Some(Pending::Join);
            }
            State::Joined => {
                self.member.sync(cx, &mut self.connections);
                self.in_flight = Some(Pending::Sync);
            }
            State::Stable if cx.rng.chance(1, 30) => self.leave(cx),
            State::Stable if is_leader && cx.rng.chance(1, 2) => self.commit(cx),
            State::Stable => {
                self.member.heartbeat(cx, &mut self.connections);
                self.in_flight = Some(Pending::Heartbeat);
            }
        }
    }
}

fn key() -> (String, i32) {
    (GROUP.to_owned(), 0)
}

impl Client for ClassicMember {
    fn on_timer(&mut self, cx: &mut Context<'_>) {
        let ready = cx.model.topics.values().any(|topic| topic.name == STABLE);
        self.connections.to(cx.model.leaders.coordinator(GROUPS));
        if self.in_flight.is_none() && ready && !cx.model.stopping {
            self.next(cx);
        }
        if cx.rng.chance(1, 60) && self.connections.close(cx, LateDelivery::Lost) {
            self.on_disconnect(cx);
        }
        if !cx.model.stopping {
            let pause = if cx.rng.chance(1, 40) { 3_000_000 } else { 150_000 };
            cx.set_timer(5_000, pause);
        }
    }

    fn on_response(&mut self, cx: &mut Context<'_>, _correlation: i32, frame: Bytes) {
        match self.in_flight.take() {
            Some(Pending::Find) => self.member.found(cx, frame),
            Some(Pending::Join) => self.member.joined(cx, frame),
            Some(Pending::Sync) => {
                if self.member.synced(cx, frame).is_some() {
                    cx.model.assignments.joining.remove(&self.index);
                }
            }
            Some(Pending::Heartbeat) => self.member.on_heartbeat_response(cx, frame),
            Some(Pending::Leave) => self.member.forget(),
            Some(Pending::Commit(value)) => self.committed(cx, frame, value),
            None => cx.unsolicited_response(),
        }
    }

    fn on_disconnect(&mut self, cx: &mut Context<'_>) {
        self.connections.lost(cx);
        self.in_flight = None;
    }

    fn is_steady(&self) -> bool {
        true
    }

    fn name(&self) -> String {
        format!("member {}", self.index)
    }
}
