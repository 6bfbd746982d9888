//! A client's membership in a classic group.

use bytes::Bytes;
use bytestring::ByteString;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use ottla_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use ottla_protocol::messages::{HeartbeatRequest, JoinGroupRequest, SyncGroupRequest};

use crate::clients::{Connections, Context, check_retriable};

const JOIN: i16 = 9;
const SYNC: i16 = 5;
const HEARTBEAT: i16 = 4;

pub(crate) struct Membership {
    group: &'static str,
    pub(crate) id: ByteString,
    pub(crate) generation: i32,
    /// The members of the generation; empty unless this member is its leader.
    pub(crate) members: Vec<ByteString>,
    pub(crate) state: State,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    NoCoordinator,
    Unjoined,
    Joined,
    Stable,
}

impl Membership {
    pub(crate) fn new(group: &'static str) -> Self {
        Self {
            group,
            id: ByteString::new(),
            generation: -1,
            members: Vec::new(),
            state: State::NoCoordinator,
        }
    }

    pub(crate) fn join(&self, cx: &mut Context<'_>, connections: &mut Connections) {
        let protocol = JoinGroupRequestProtocol { name: "range".into(), ..Default::default() };
        let request = JoinGroupRequest {
            group_id: self.group.into(),
            session_timeout_ms: 2000,
            rebalance_timeout_ms: 1500,
            member_id: self.id.clone(),
            protocol_type: "consumer".into(),
            protocols: vec![protocol],
            ..Default::default()
        };
        connections.send(cx, JOIN, &request);
    }

    /// Sends SyncGroup. The leader assigns each member its index and the number of members.
    pub(crate) fn sync(&self, cx: &mut Context<'_>, connections: &mut Connections) {
        let assign = |(index, member): (u8, &ByteString)| SyncGroupRequestAssignment {
            member_id: member.clone(),
            assignment: Bytes::copy_from_slice(&[index, self.members.len() as u8]),
            ..Default::default()
        };
        let request = SyncGroupRequest {
            group_id: self.group.into(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            protocol_type: Some("consumer".into()),
            protocol_name: Some("range".into()),
            assignments: (0..).zip(&self.members).map(assign).collect(),
            ..Default::default()
        };
        connections.send(cx, SYNC, &request);
    }

    pub(crate) fn heartbeat(&self, cx: &mut Context<'_>, connections: &mut Connections) {
        let request = HeartbeatRequest {
            group_id: self.group.into(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            ..Default::default()
        };
        connections.send(cx, HEARTBEAT, &request);
    }

    /// Rejoins after a membership error. Reports a violation for any other error that is not retriable.
    pub(crate) fn failed(&mut self, cx: &mut Context<'_>, api: &str, code: i16) {
        match ErrorCode::from_code(code) {
            Some(ErrorCode::UnknownMemberId | ErrorCode::GroupIdNotFound) => self.forget(),
            Some(ErrorCode::IllegalGeneration | ErrorCode::RebalanceInProgress) => {
                self.state = State::Unjoined;
            }
            _ => check_retriable(cx, api, code),
        }
    }

    pub(crate) fn forget(&mut self) {
        self.id = ByteString::new();
        self.state = State::Unjoined;
    }

    pub(crate) fn found(&mut self, cx: &mut Context<'_>, frame: Bytes) {
        if super::is_coordinator_found(cx, frame) {
            self.state = State::Unjoined;
        }
    }

    pub(crate) fn joined(&mut self, cx: &mut Context<'_>, frame: Bytes) {
        let Some(response) = cx.decode::<JoinGroupRequest>(frame, JOIN) else { return };
        if response.error_code == ErrorCode::MemberIdRequired.code() {
            self.id = response.member_id;
            return;
        }
        if response.error_code != 0 {
            return self.failed(cx, "JoinGroup", response.error_code);
        }
        self.id = response.member_id;
        self.generation = response.generation_id;
        self.members = response.members.into_iter().map(|member| member.member_id).collect();
        self.state = State::Joined;
        if let Err(violation) =
            cx.model.generations.joined(self.group, self.generation, &response.leader)
        {
            cx.model.violate(violation);
        }
    }

    /// Returns the assignment if SyncGroup has succeeded.
    pub(crate) fn synced(&mut self, cx: &mut Context<'_>, frame: Bytes) -> Option<Bytes> {
        let response = cx.decode::<SyncGroupRequest>(frame, SYNC)?;
        if response.error_code != 0 {
            self.failed(cx, "SyncGroup", response.error_code);
            return None;
        }
        self.state = State::Stable;
        let generations = &mut cx.model.generations;
        if let Err(violation) =
            generations.assigned(self.group, self.generation, &self.id, &response.assignment)
        {
            cx.model.violate(violation);
        }
        Some(response.assignment)
    }

    pub(crate) fn on_heartbeat_response(&mut self, cx: &mut Context<'_>, frame: Bytes) {
        let response = cx.decode::<HeartbeatRequest>(frame, HEARTBEAT);
        if let Some(response) = response.filter(|response| response.error_code != 0) {
            self.failed(cx, "Heartbeat", response.error_code);
        }
    }
}
