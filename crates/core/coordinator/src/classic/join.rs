//! JoinGroup for classic groups: admits members, generates member ids and triggers rebalances.
//! Kafka's counterpart is `GroupMetadataManager.classicGroupJoin`.

use bytestring::ByteString;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::JoinGroupRequest;

use super::group::{ClassicGroup, GroupState, Member, copy_protocols, rebalance_timeout};
use super::rebalance::{NEW_MEMBER_TIMEOUT_MS, Step};
use crate::command::{GroupUndo, Undo};
use crate::events::{Removal, Trigger};
use crate::machine::{CommandContext, Ticket};
use crate::records;

/// The first JoinGroup version in which a new dynamic member gets MEMBER_ID_REQUIRED (KIP-394).
pub(crate) const MEMBER_ID_REQUIRED_FROM: i16 = 4;
/// The first JoinGroup version that tells a rejoining static leader to skip the assignment
/// (KIP-814).
pub(crate) const SKIP_ASSIGNMENT_FROM: i16 = 9;
/// The maximum number of bytes that a generated member id copies from the client id or instance id.
/// The limit keeps the member id within the protocol's string limit of 32,767 bytes.
const MEMBER_ID_PREFIX_MAX: usize = 32_000;

/// A JoinGroup request, with its request context and the ticket that identifies its response.
#[derive(Clone, Copy)]
pub(crate) struct Join<'a> {
    pub(crate) ticket: Ticket,
    pub(crate) request: &'a JoinGroupRequest,
    pub(crate) ctx: &'a CommandContext,
}

impl ClassicGroup {
    /// Handles a JoinGroup whose group id and session timeout are valid.
    pub(crate) fn join(&mut self, step: &mut Step<'_>, join: Join<'_>) {
        let Join { ticket, request, .. } = join;
        if step.is_full() {
            step.reject_join(ticket, ErrorCode::CoordinatorNotAvailable, &request.member_id);
        } else if !self.has_capacity_for(&request.member_id, step.config.group_size_max) {
            step.reject_join(ticket, ErrorCode::GroupMaxSizeReached, &ByteString::new());
            self.evict(step, &request.member_id, Removal::GroupSize(step.config.group_size_max));
            self.maybe_complete_join(step);
        } else if !self.supports(request) {
            step.reject_join(ticket, ErrorCode::InconsistentGroupProtocol, &request.member_id);
        } else if request.member_id.is_empty() {
            self.join_new(step, join);
        } else {
            self.join_known(step, join);
        }
    }

    /// Whether the member can join without exceeding `group.max.size`.
    ///
    /// During the join phase, only members that have already rejoined count towards the limit. A
    /// rebalance therefore shrinks the group if the limit was lowered. In other states, an existing
    /// member is always accepted.
    fn has_capacity_for(&self, member_id: &str, size_max: usize) -> bool {
        let member = self.members.get(member_id);
        match self.state {
            GroupState::Empty => true,
            GroupState::PreparingRebalance => {
                member.is_some_and(|m| m.join.is_some()) || self.awaiting_joins < size_max
            }
            GroupState::CompletingRebalance | GroupState::Stable => {
                member.is_some() || self.members.len() < size_max
            }
        }
    }

    fn join_new(&mut self, step: &mut Step<'_>, join: Join<'_>) {
        let Join { ticket, request, ctx } = join;
        let id = new_member_id(request.group_instance_id.as_ref(), ctx);
        if let Some(instance) = &request.group_instance_id {
            match self.static_members.get(instance).cloned() {
                Some(old_id) => self.replace_static(step, join, &old_id, id),
                None => self.add_and_rebalance(step, join, id),
            }
        } else if ctx.api_version >= MEMBER_ID_REQUIRED_FROM {
            self.pending_joins.insert(id.clone());
            step.set_timer(self.session_timer(&id), request.session_timeout_ms);
            step.reject_join(ticket, ErrorCode::MemberIdRequired, &id);
        } else {
            self.add_and_rebalance(step, join, id);
        }
    }

    fn join_known(&mut self, step: &mut Step<'_>, join: Join<'_>) {
        let Join { ticket, request, .. } = join;
        let id = &request.member_id;
        let instance = request.group_instance_id.as_ref();
        if instance.is_none() && self.pending_joins.contains(id) {
            return self.add_and_rebalance(step, join, crate::machine::detach(id));
        }
        if let Err(error) = self.check_member(id, instance) {
            return step.reject_join(ticket, error, id);
        }
        let changed = self.members.get(id).is_some_and(|m| !m.matches(&request.protocols));
        let is_leader = self.is_leader(id);
        match self.state {
            GroupState::PreparingRebalance => self.rejoin_and_rebalance(step, join, id),
            // The member may have missed the JoinGroup response, so repeat it.
            GroupState::CompletingRebalance if !changed => {
                let response = self.join_response(id, is_leader);
                step.respond_to_join(ticket, response);
            }
            // A follower that rejoins with the same protocols gets the current generation. A leader
            // that rejoins triggers a rebalance, because it may have seen new topic metadata.
            GroupState::Stable if !changed && !is_leader => {
                let response = self.join_response(id, false);
                step.respond_to_join(ticket, response);
            }
            GroupState::CompletingRebalance | GroupState::Stable => {
                self.rejoin_and_rebalance(step, join, id);
            }
            GroupState::Empty => step.reject_join(ticket, ErrorCode::UnknownMemberId, id),
        }
    }

    fn add_and_rebalance(&mut self, step: &mut Step<'_>, join: Join<'_>, id: ByteString) {
        let Join { ticket, request, ctx } = join;
        if self.initial_delay.is_some() {
            self.new_member_added = true;
        }
        let member = Member::joining(request, ctx);
        let trigger = Trigger::Joined(member.name(&id), request.reason.clone());
        self.add(id.clone(), member, &request.protocol_type);
        self.park_join(&id, ticket);
        step.set_timer(self.session_timer(&id), NEW_MEMBER_TIMEOUT_MS);
        self.rebalance(step, trigger);
    }

    fn rejoin_and_rebalance(&mut self, step: &mut Step<'_>, join: Join<'_>, id: &ByteString) {
        self.update_from(join.request, id);
        self.park_and_rebalance(step, join, id);
    }

    fn park_and_rebalance(&mut self, step: &mut Step<'_>, join: Join<'_>, id: &ByteString) {
        self.park(step, join.ticket, id);
        let Some(member) = self.members.get(id) else { return };
        self.rebalance(step, Trigger::Rejoined(member.name(id), join.request.reason.clone()));
    }

    fn update_from(&mut self, request: &JoinGroupRequest, id: &str) {
        self.update(id, |member| {
            member.protocols = copy_protocols(&request.protocols);
            member.rebalance_ms = rebalance_timeout(request);
            member.session_ms = request.session_timeout_ms;
        });
    }

    /// Holds a member's JoinGroup until the join phase ends. If an earlier JoinGroup of the member
    /// is still waiting, the earlier request gets REBALANCE_IN_PROGRESS.
    fn park(&mut self, step: &mut Step<'_>, ticket: Ticket, id: &ByteString) {
        if let Some(old) = self.park_join(id, ticket) {
            step.reject_join(old, ErrorCode::RebalanceInProgress, id);
        }
    }

    /// Gives a restarted static member a new member id, and fences the old one. A stable group does
    /// not rebalance unless its selected protocol would change (KIP-345).
    fn replace_static(
        &mut self,
        step: &mut Step<'_>,
        join: Join<'_>,
        old_id: &ByteString,
        new_id: ByteString,
    ) {
        let Join { ticket, request, ctx } = join;
        let old_leader = self.leader.clone();
        if let Some(parked) = self.unpark_join(old_id) {
            step.reject_join(parked, ErrorCode::FencedInstanceId, old_id);
        }
        if let Some(parked) = self.unpark_sync(old_id) {
            step.reject_sync(parked, ErrorCode::FencedInstanceId);
        }
        let Some(old) = self.members.get(old_id).cloned() else { return };
        self.report_removal(step, old_id, Removal::Replaced);
        self.rename(old_id, new_id.clone());
        step.timers.cancel(self.session_timer(old_id));
        self.update_from(request, &new_id);
        self.update(&new_id, |member| member.is_new = false);
        self.renew_session(step, &new_id);
        if !self.is(GroupState::Stable) || self.protocol != self.select_protocol() {
            return self.park_and_rebalance(step, join, &new_id);
        }
        let skips = ctx.api_version >= SKIP_ASSIGNMENT_FROM;
        let is_leader = self.is_leader(&new_id);
        let mut response = self.join_response(&new_id, skips && is_leader);
        if skips {
            response.skip_assignment = is_leader;
        } else {
            // Return the old leader id, so that a client without KIP-814 does not consider itself
            // the leader. As the leader it would compute an assignment, which a stable group
            // ignores.
            response.leader = old_leader.unwrap_or_default();
        }
        step.out.records.push(records::group_metadata(self));
        step.out.undo = Some(GroupUndo(Undo::StaticMember {
            group: self.id.clone(),
            old_id: old_id.clone(),
            new_id,
            old: Box::new(old),
        }));
        step.respond_to_join(ticket, response);
    }

    /// Restores a static member's old id and state, after the record with its new member id failed
    /// to append.
    pub(crate) fn restore_static(
        &mut self,
        step: &mut Step<'_>,
        old_id: &str,
        new_id: &str,
        old: Member,
    ) {
        self.rename(new_id, ByteString::from(old_id));
        self.update(old_id, |member| *member = old);
        step.timers.cancel(self.session_timer(new_id));
        self.renew_session(step, old_id);
    }
}

/// Generates a member id in Kafka's format: the instance or client id, and a random UUID.
fn new_member_id(instance: Option<&ByteString>, ctx: &CommandContext) -> ByteString {
    let prefix = instance.unwrap_or(&ctx.client_id);
    let prefix = prefix.get(..prefix.floor_char_boundary(MEMBER_ID_PREFIX_MAX)).unwrap_or_default();
    // Set the version (4) and variant bits of a random UUID (RFC 9562).
    let bits = ctx.random & !(0xf << 76) & !(0x3 << 62) | (0x4 << 76) | (0x2 << 62);
    let hex = format!("{bits:032x}");
    let part = |range| hex.get::<std::ops::Range<usize>>(range).unwrap_or_default();
    let (a, b, c, d, e) = (part(0..8), part(8..12), part(12..16), part(16..20), part(20..32));
    format!("{prefix}-{a}-{b}-{c}-{d}-{e}").into()
}
