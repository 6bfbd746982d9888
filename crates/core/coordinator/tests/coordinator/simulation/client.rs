//! A simulated classic consumer that joins, syncs, heartbeats, commits and handles errors.

use std::collections::{BTreeMap, BTreeSet};

use ottla_coordinator::{GroupOperation, GroupResponse};
use ottla_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use ottla_protocol::messages::leave_group_request::MemberIdentity;
use ottla_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use ottla_protocol::messages::{
    HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest, OffsetCommitRequest, SyncGroupRequest,
};
use ottla_protocol::{ByteString, ErrorCode};
use ottla_testkit::Rng;

/// The partition count of the simulated topic.
pub(super) const PARTITIONS: i32 = 12;

/// The client's request timeout, after which it retries.
const REQUEST_TIMEOUT_MS: u64 = 8_000;
/// The request timeout for JoinGroup, which can block for the whole rebalance timeout.
const JOIN_TIMEOUT_MS: u64 = REBALANCE_MS as u64 + 5_000;
const REBALANCE_MS: i32 = 15_000;

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Phase {
    /// The client must send JoinGroup.
    Out,
    /// The client waits for a JoinGroup response.
    Joining,
    /// The client must send SyncGroup. The leader has the list of members to assign.
    Joined(Option<Vec<ByteString>>),
    Syncing(Option<Vec<ByteString>>),
    /// The client is a stable member that owns these partitions.
    Member(BTreeSet<i32>),
    /// The client was fenced, and has stopped.
    Dead,
}

#[derive(Debug)]
pub(super) struct Client {
    /// The first call number since the client started, which identifies this incarnation.
    pub(super) first_call: u64,
    pub(super) instance: Option<ByteString>,
    /// The API version of the client's JoinGroup requests.
    version: i16,
    id: ByteString,
    pub(super) generation: i32,
    protocol: ByteString,
    pub(super) phase: Phase,
    /// The call number and send time of the request in flight.
    in_flight: Option<(u64, u64)>,
}

impl Client {
    pub(super) fn new(index: usize, rng: &mut Rng) -> Self {
        Self {
            first_call: 0,
            instance: index.is_multiple_of(3).then(|| format!("instance-{index}").into()),
            version: *rng.pick(&[9, 9, 9, 3, 5]),
            id: ByteString::new(),
            generation: -1,
            protocol: ByteString::new(),
            phase: Phase::Out,
            in_flight: None,
        }
    }

    pub(super) fn waits_for(&self, call: u64) -> bool {
        self.in_flight.is_some_and(|(in_flight, _)| in_flight == call)
    }

    /// Whether the client can send a request. Abandons the request in flight if it has timed out,
    /// or if `times_out_early` is set.
    pub(super) fn is_free(&mut self, now: u64, times_out_early: bool) -> bool {
        let Some((_, since)) = self.in_flight else { return true };
        let timeout =
            if self.phase == Phase::Joining { JOIN_TIMEOUT_MS } else { REQUEST_TIMEOUT_MS };
        if now - since < timeout && !times_out_early {
            return false;
        }
        self.in_flight = None;
        self.retry();
        true
    }

    /// Returns to the phase that sends the last request again.
    fn retry(&mut self) {
        self.phase = match std::mem::replace(&mut self.phase, Phase::Out) {
            Phase::Joining => Phase::Out,
            Phase::Syncing(members) => Phase::Joined(members),
            phase => phase,
        };
    }

    /// Builds the client's next request and marks it as in flight. A commit uses `offset`.
    pub(super) fn next(
        &mut self,
        call: u64,
        now: u64,
        rng: &mut Rng,
        offset: i64,
    ) -> Option<(GroupOperation, i16)> {
        let request = match self.phase.clone() {
            Phase::Out => (self.join(rng), self.version),
            Phase::Joined(members) => (self.sync(members), 5),
            Phase::Member(owned) => match owned.iter().next().filter(|_| rng.chance(1, 2)) {
                Some(partition) => (self.commit(*partition, offset), 9),
                None => (self.heartbeat(), 4),
            },
            Phase::Joining | Phase::Syncing(_) | Phase::Dead => return None,
        };
        self.in_flight = Some((call, now));
        Some(request)
    }

    fn join(&mut self, rng: &mut Rng) -> GroupOperation {
        self.phase = Phase::Joining;
        // A reload keeps only the group's selected protocol, so every client supports both.
        let offered = if rng.chance(1, 2) { ["range", "sticky"] } else { ["sticky", "range"] };
        let protocol =
            |name: &str| JoinGroupRequestProtocol { name: name.into(), ..Default::default() };
        GroupOperation::JoinGroup(JoinGroupRequest {
            group_id: "g".into(),
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: REBALANCE_MS,
            member_id: self.id.clone(),
            group_instance_id: self.instance.clone(),
            protocol_type: "test".into(),
            protocols: offered.into_iter().map(protocol).collect(),
            ..Default::default()
        })
    }

    fn sync(&mut self, members: Option<Vec<ByteString>>) -> GroupOperation {
        let mut assignments: BTreeMap<ByteString, Vec<u8>> = BTreeMap::new();
        if let Some(members) = members.as_ref().filter(|members| !members.is_empty()) {
            for partition in 0..PARTITIONS {
                let member = &members[partition as usize % members.len()];
                assignments.entry(member.clone()).or_default().push(partition as u8);
            }
        }
        self.phase = Phase::Syncing(members);
        let assignment = |(member_id, assignment): (_, Vec<u8>)| SyncGroupRequestAssignment {
            member_id,
            assignment: assignment.into(),
            ..Default::default()
        };
        GroupOperation::SyncGroup(SyncGroupRequest {
            group_id: "g".into(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            group_instance_id: self.instance.clone(),
            protocol_type: Some("test".into()),
            protocol_name: Some(self.protocol.clone()),
            assignments: assignments.into_iter().map(assignment).collect(),
            ..Default::default()
        })
    }

    fn heartbeat(&self) -> GroupOperation {
        GroupOperation::Heartbeat(HeartbeatRequest {
            group_id: "g".into(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            group_instance_id: self.instance.clone(),
            ..Default::default()
        })
    }

    fn commit(&self, partition_index: i32, committed_offset: i64) -> GroupOperation {
        let partition = OffsetCommitRequestPartition {
            partition_index,
            committed_offset,
            ..Default::default()
        };
        let topic = OffsetCommitRequestTopic {
            name: "t".into(),
            partitions: vec![partition],
            ..Default::default()
        };
        GroupOperation::OffsetCommit(OffsetCommitRequest {
            group_id: "g".into(),
            generation_id_or_member_epoch: self.generation,
            member_id: self.id.clone(),
            group_instance_id: self.instance.clone(),
            topics: vec![topic],
            ..Default::default()
        })
    }

    /// Builds a LeaveGroup request. The client does not wait for the response, and may rejoin
    /// later.
    pub(super) fn leave(&mut self) -> GroupOperation {
        let member = MemberIdentity {
            member_id: std::mem::take(&mut self.id),
            group_instance_id: self.instance.clone(),
            ..Default::default()
        };
        self.phase = Phase::Out;
        self.in_flight = None;
        GroupOperation::LeaveGroup(LeaveGroupRequest {
            group_id: "g".into(),
            members: vec![member],
            ..Default::default()
        })
    }

    /// Handles the response to the request in flight.
    pub(super) fn receive(&mut self, response: GroupResponse) {
        self.in_flight = None;
        match response {
            GroupResponse::JoinGroup(r) if r.error_code == 0 => {
                let leads = r.leader == r.member_id && !r.skip_assignment;
                let members = r.members.into_iter().map(|m| m.member_id).collect();
                self.id = r.member_id;
                self.generation = r.generation_id;
                self.protocol = r.protocol_name.unwrap();
                self.phase = Phase::Joined(leads.then_some(members));
            }
            GroupResponse::JoinGroup(r) => {
                if r.error_code == ErrorCode::MemberIdRequired.code() {
                    self.id = r.member_id;
                }
                self.failed(r.error_code);
            }
            GroupResponse::SyncGroup(r) if r.error_code == 0 => {
                self.phase = Phase::Member(r.assignment.iter().map(|p| i32::from(*p)).collect());
            }
            GroupResponse::SyncGroup(r) => self.failed(r.error_code),
            GroupResponse::Heartbeat(r) => {
                if r.error_code != 0 {
                    self.failed(r.error_code);
                }
            }
            GroupResponse::OffsetCommit(r) => {
                let code = r.topics[0].partitions[0].error_code;
                if code != 0 && code != ErrorCode::RebalanceInProgress.code() {
                    self.failed(code);
                }
            }
            other => panic!("{other:?}"),
        }
    }

    fn failed(&mut self, code: i16) {
        match ErrorCode::from_code(code).unwrap() {
            ErrorCode::UnknownMemberId | ErrorCode::GroupMaxSizeReached => {
                self.id = ByteString::new();
                self.phase = Phase::Out;
            }
            ErrorCode::FencedInstanceId => self.phase = Phase::Dead,
            // After a coordinator crash, a generation number can be reused with another protocol.
            ErrorCode::InconsistentGroupProtocol
            | ErrorCode::MemberIdRequired
            | ErrorCode::RebalanceInProgress
            | ErrorCode::IllegalGeneration => self.phase = Phase::Out,
            // These errors are retriable.
            ErrorCode::CoordinatorNotAvailable | ErrorCode::NotCoordinator => self.retry(),
            other => panic!("a well-behaved client got {other}: {self:?}"),
        }
    }
}
