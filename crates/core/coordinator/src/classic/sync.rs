//! SyncGroup, Heartbeat and LeaveGroup for classic groups. Kafka's counterparts are
//! `classicGroupSync`, `classicGroupHeartbeat` and `classicGroupLeave` in `GroupMetadataManager`.

use std::collections::BTreeMap;

use bytes::Bytes;
use bytestring::ByteString;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::leave_group_request::MemberIdentity;
use ottla_protocol::messages::leave_group_response::MemberResponse;
use ottla_protocol::messages::{HeartbeatRequest, SyncGroupRequest, SyncGroupResponse};

use super::group::{ClassicGroup, GroupState};
use super::rebalance::Step;
use crate::command::{GroupResponse, GroupUndo, Undo};
use crate::events::{Observer, Removal, Trigger};
use crate::machine::{Ticket, detach_bytes};
use crate::records;
use crate::timers::Timer;

impl ClassicGroup {
    /// Handles a SyncGroup. Followers wait until the leader's request delivers the assignment.
    pub(crate) fn sync(&mut self, step: &mut Step<'_>, ticket: Ticket, request: &SyncGroupRequest) {
        if let Err(error) = self.check_sync(request) {
            return step.reject_sync(ticket, error);
        }
        let id = &request.member_id;
        match self.state {
            GroupState::Empty => step.reject_sync(ticket, ErrorCode::UnknownMemberId),
            GroupState::PreparingRebalance => {
                step.reject_sync(ticket, ErrorCode::RebalanceInProgress);
            }
            GroupState::CompletingRebalance if step.is_full() && !self.is_leader(id) => {
                step.reject_sync(ticket, ErrorCode::CoordinatorNotAvailable);
            }
            GroupState::CompletingRebalance => {
                if let Some(old) = self.park_sync(id, ticket) {
                    step.reject_sync(old, ErrorCode::RebalanceInProgress);
                }
                self.mark_synced(step, id);
                if self.is_leader(id) {
                    self.assign(step, request);
                }
            }
            GroupState::Stable => {
                self.mark_synced(step, id);
                let assignment = self.members.get(id).map(|m| m.assignment.clone());
                let response = self.sync_response(assignment.unwrap_or_default());
                step.out.complete(ticket, GroupResponse::SyncGroup(response));
                self.renew_session(step, id);
            }
        }
    }

    fn check_sync(&self, request: &SyncGroupRequest) -> Result<(), ErrorCode> {
        self.check_member(&request.member_id, request.group_instance_id.as_ref())?;
        if request.generation_id != self.generation {
            return Err(ErrorCode::IllegalGeneration);
        }
        let differ = |theirs: &Option<ByteString>, ours: &Option<ByteString>| {
            theirs.is_some() && ours.is_some() && theirs != ours
        };
        if differ(&request.protocol_type, &self.protocol_type)
            || differ(&request.protocol_name, &self.protocol)
        {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        Ok(())
    }

    fn mark_synced(&mut self, step: &mut Step<'_>, id: &str) {
        self.pending_syncs.remove(id);
        if self.pending_syncs.is_empty() {
            step.timers.cancel(Timer::Sync(self.id.clone()));
        }
    }

    fn sync_response(&self, assignment: Bytes) -> SyncGroupResponse {
        SyncGroupResponse {
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol.clone(),
            assignment,
            ..Default::default()
        }
    }

    /// Emits the record with the leader's assignment, and responds to all waiting SyncGroup
    /// requests. The group becomes stable only after the record is appended, in
    /// [`ClassicGroup::apply_assignment`].
    fn assign(&mut self, step: &mut Step<'_>, request: &SyncGroupRequest) {
        let given: BTreeMap<&ByteString, &Bytes> =
            request.assignments.iter().map(|a| (&a.member_id, &a.assignment)).collect();
        let ids: Vec<ByteString> = self.members.keys().cloned().collect();
        for id in ids {
            let assignment = given.get(&id).map(|bytes| detach_bytes(bytes)).unwrap_or_default();
            if let Some(ticket) = self.unpark_sync(&id) {
                let response = self.sync_response(assignment.clone());
                step.out.complete(ticket, GroupResponse::SyncGroup(response));
                self.renew_session(step, &id);
            }
            if let Some(member) = self.members.get_mut(&id) {
                member.assignment = assignment;
            }
        }
        step.out.records.push(records::group_metadata(self));
        step.out.undo = Some(GroupUndo(Undo::Assignment(self.id.clone())));
    }

    /// Moves the group to `Stable`. Call this after the record with the assignment of `generation`
    /// has been appended.
    pub(crate) fn apply_assignment(&mut self, generation: i32, observer: &mut Observer) {
        if self.is(GroupState::CompletingRebalance) && generation == self.generation {
            self.state = GroupState::Stable;
            self.report_completion(observer);
        }
    }

    /// Handles a Heartbeat by renewing the member's session. Returns REBALANCE_IN_PROGRESS if the
    /// member must rejoin.
    pub(crate) fn heartbeat(&self, step: &mut Step<'_>, request: &HeartbeatRequest) -> ErrorCode {
        if let Err(error) =
            self.check_member(&request.member_id, request.group_instance_id.as_ref())
        {
            return error;
        }
        if request.generation_id != self.generation {
            return ErrorCode::IllegalGeneration;
        }
        self.renew_session(step, &request.member_id);
        match self.state {
            GroupState::Empty => ErrorCode::UnknownMemberId,
            GroupState::PreparingRebalance => ErrorCode::RebalanceInProgress,
            GroupState::CompletingRebalance | GroupState::Stable => ErrorCode::None,
        }
    }

    /// Handles a LeaveGroup: removes each listed member, then triggers a single rebalance.
    pub(crate) fn leave(
        &mut self,
        step: &mut Step<'_>,
        members: &[MemberIdentity],
    ) -> Vec<MemberResponse> {
        let mut responses = Vec::with_capacity(members.len());
        for identity in members {
            let error = self.leave_one(step, identity).err().unwrap_or(ErrorCode::None);
            responses.push(leave_result(identity, error));
        }
        if responses.iter().any(|a| a.error_code == 0) {
            match self.state {
                GroupState::Stable | GroupState::CompletingRebalance => {
                    self.prepare_rebalance(step, Trigger::Removal);
                }
                GroupState::PreparingRebalance => self.maybe_complete_join(step),
                GroupState::Empty => {}
            }
        }
        responses
    }

    fn leave_one(
        &mut self,
        step: &mut Step<'_>,
        identity: &MemberIdentity,
    ) -> Result<(), ErrorCode> {
        let instance = identity.group_instance_id.as_ref();
        let reason = Removal::LeaveGroup(identity.reason.clone());
        if identity.member_id.is_empty() {
            // An administrator removes a static member by its instance id (KIP-345).
            let id = instance.and_then(|i| self.static_members.get(i)).cloned();
            let id = id.ok_or(ErrorCode::UnknownMemberId)?;
            self.evict(step, &id, reason);
        } else {
            if !self.pending_joins.contains(&identity.member_id) {
                self.check_member(&identity.member_id, instance)?;
            }
            self.evict(step, &identity.member_id, reason);
        }
        Ok(())
    }
}

/// Builds a member's entry in a LeaveGroup response.
pub(crate) fn leave_result(identity: &MemberIdentity, error: ErrorCode) -> MemberResponse {
    MemberResponse {
        member_id: identity.member_id.clone(),
        group_instance_id: identity.group_instance_id.clone(),
        error_code: error.code(),
        ..Default::default()
    }
}
