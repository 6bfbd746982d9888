//! A member of a classic group. It joins, syncs, sends heartbeats, and commits offsets while it is the
//! leader.

use bytes::Bytes;
use bytestring::ByteString;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use ottla_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use ottla_protocol::messages::{
    HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest, OffsetCommitRequest, SyncGroupRequest,
};

use super::{find_coordinator, is_coordinator_found};
use crate::clients::{Client, Connections, Context, LateDelivery, check_retriable};
use crate::model::{GROUPS, STABLE};
use crate::violation::ViolationKind;

const JOIN: i16 = 9;
const SYNC: i16 = 5;
const HEARTBEAT: i16 = 4;
const LEAVE: i16 = 3;
const COMMIT: i16 = 9;
const GROUP: &str = "members";

pub(crate) struct ClassicMember {
    index: usize,
    connections: Connections,
    state: State,
    id: ByteString,
    generation: i32,
    /// The members of the generation; empty unless this member is its leader.
    members: Vec<ByteString>,
    is_leader: bool,
    in_flight: Option<Pending>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    NoCoordinator,
    Unjoined,
    Joined,
    Stable,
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
            state: State::NoCoordinator,
            id: ByteString::default(),
            generation: -1,
            members: Vec::new(),
            is_leader: false,
            in_flight: None,
        }
    }

    fn join(&mut self, cx: &mut Context<'_>) {
        cx.model.assignments.joining.entry(self.index).or_insert(cx.now);
        let protocol = JoinGroupRequestProtocol { name: "range".into(), ..Default::default() };
        let request = JoinGroupRequest {
            group_id: GROUP.into(),
            session_timeout_ms: 2000,
            rebalance_timeout_ms: 1500,
            member_id: self.id.clone(),
            protocol_type: "consumer".into(),
            protocols: vec![protocol],
            ..Default::default()
        };
        self.connections.send(cx, JOIN, &request);
        self.in_flight = Some(Pending::Join);
    }

    fn sync(&mut self, cx: &mut Context<'_>) {
        let assign = |(part, member): (u8, &ByteString)| SyncGroupRequestAssignment {
            member_id: member.clone(),
            assignment: Bytes::copy_from_slice(&[part]),
            ..Default::default()
        };
        let request = SyncGroupRequest {
            group_id: GROUP.into(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            protocol_type: Some("consumer".into()),
            protocol_name: Some("range".into()),
            assignments: (0..).zip(&self.members).map(assign).collect(),
            ..Default::default()
        };
        self.connections.send(cx, SYNC, &request);
        self.in_flight = Some(Pending::Sync);
    }

    fn heartbeat(&mut self, cx: &mut Context<'_>) {
        let request = HeartbeatRequest {
            group_id: GROUP.into(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            ..Default::default()
        };
        self.connections.send(cx, HEARTBEAT, &request);
        self.in_flight = Some(Pending::Heartbeat);
    }

    fn leave(&mut self, cx: &mut Context<'_>) {
        let member = ottla_protocol::messages::leave_group_request::MemberIdentity {
            member_id: self.id.clone(),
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
            generation_id_or_member_epoch: self.generation,
            member_id: self.id.clone(),
            topics: vec![topic],
            ..Default::default()
        };
        self.connections.send(cx, COMMIT, &request);
        self.in_flight = Some(Pending::Commit(value));
    }

    /// Rejoins after a membership error. Reports a violation for any other error that is not retriable.
    fn failed(&mut self, cx: &mut Context<'_>, api: &str, code: i16) {
        match ErrorCode::from_code(code) {
            Some(ErrorCode::UnknownMemberId | ErrorCode::GroupIdNotFound) => {
                self.id = ByteString::default();
                self.state = State::Unjoined;
            }
            Some(ErrorCode::IllegalGeneration | ErrorCode::RebalanceInProgress) => {
                self.state = State::Unjoined;
            }
            _ => check_retriable(cx, api, code),
        }
    }

    fn joined(&mut self, cx: &mut Context<'_>, frame: Bytes) {
        let Some(response) = cx.decode::<JoinGroupRequest>(frame, JOIN) else { return };
        match ErrorCode::from_code(response.error_code) {
            Some(ErrorCode::None) => {}
            Some(ErrorCode::MemberIdRequired) => {
                self.id = ByteString::from(response.member_id.to_string());
                return;
            }
            _ => return self.failed(cx, "JoinGroup", response.error_code),
        }
        self.id = ByteString::from(response.member_id.to_string());
        self.generation = response.generation_id;
        self.is_leader = response.leader == response.member_id;
        let members = response.members.iter();
        self.members = members.map(|m| ByteString::from(m.member_id.to_string())).collect();
        self.state = State::Joined;

        if let Err(violation) =
            cx.model.generations.joined(GROUP, self.generation, &response.leader)
        {
            cx.model.violate(violation);
        }
    }

    fn synced(&mut self, cx: &mut Context<'_>, frame: Bytes) {
        let Some(response) = cx.decode::<SyncGroupRequest>(frame, SYNC) else { return };
        if response.error_code != 0 {
            return self.failed(cx, "SyncGroup", response.error_code);
        }
        self.state = State::Stable;
        cx.model.assignments.joining.remove(&self.index);

        if let Err(violation) =
            cx.model.generations.assigned(GROUP, self.generation, &self.id, &response.assignment)
        {
            cx.model.violate(violation);
        }
    }

    fn committed(&mut self, cx: &mut Context<'_>, frame: Bytes, value: i64) {
        let Some(response) = cx.decode::<OffsetCommitRequest>(frame, COMMIT) else { return };
        let mut codes = response.topics.iter().flat_map(|topic| &topic.partitions);
        match codes.next().map(|partition| partition.error_code) {
            Some(0) => {
                cx.model.counts.commits += 1;
                cx.model.commits.acknowledged(&key(), value);
            }
            Some(code) => self.failed(cx, "OffsetCommit", code),
            None => cx.model.violate(
                ViolationKind::InvalidResponse.with("the OffsetCommit response has no partition"),
            ),
        }
    }

    fn next(&mut self, cx: &mut Context<'_>) {
        match self.state {
            State::NoCoordinator => {
                find_coordinator(cx, &mut self.connections, GROUP);
                self.in_flight = Some(Pending::Find);
            }
            State::Unjoined => self.join(cx),
            State::Joined => self.sync(cx),
            State::Stable if cx.rng.chance(1, 30) => self.leave(cx),
            State::Stable if self.is_leader && cx.rng.chance(1, 2) => self.commit(cx),
            State::Stable => self.heartbeat(cx),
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
            Some(Pending::Find) => {
                self.state =
                    if is_coordinator_found(cx, frame) { State::Unjoined } else { self.state };
            }
            Some(Pending::Join) => self.joined(cx, frame),
            Some(Pending::Sync) => self.synced(cx, frame),
            Some(Pending::Heartbeat) => {
                let response = cx.decode::<HeartbeatRequest>(frame, HEARTBEAT);
                match response.map(|response| response.error_code) {
                    None | Some(0) => {}
                    Some(code) => self.failed(cx, "Heartbeat", code),
                }
            }
            Some(Pending::Leave) => {
                self.id = ByteString::default();
                self.state = State::Unjoined;
            }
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
