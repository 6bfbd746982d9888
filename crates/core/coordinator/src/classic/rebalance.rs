//! The phases and timeouts of a classic group's rebalance. Kafka's counterparts are
//! `prepareRebalance` and `completeClassicGroupJoin` in `GroupMetadataManager`.

use bytestring::ByteString;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::Now;
use ottla_protocol::messages::{JoinGroupResponse, SyncGroupResponse};

use super::group::{ClassicGroup, GroupState};
use crate::command::{GroupResponse, Output};
use crate::config::GroupCoordinatorConfig;
use crate::events::{Observer, Removal, Trigger, What};
use crate::machine::Ticket;
use crate::records;
use crate::timers::{Timer, Timers};
use crate::type_conflicts::GroupType;

/// How long a new member may wait for its first JoinGroup response. The member cannot heartbeat
/// while it waits, so only this timeout removes a member whose client has died (KIP-394).
pub(crate) const NEW_MEMBER_TIMEOUT_MS: i32 = 5 * 60 * 1000;

/// The minimum time by which a join phase is extended. Without this minimum, a rebalance timeout of
/// 0 would make the join timer fire in an endless loop.
const JOIN_RETRY_MS_MIN: i32 = 100;

/// The parts of the coordinator shard that one operation on a classic group borrows: the
/// configuration, the timers, and the buffer for records and responses.
pub(crate) struct Step<'a> {
    pub(crate) config: &'a GroupCoordinatorConfig,
    pub(crate) now: Now,
    pub(crate) timers: &'a mut Timers<Timer>,
    pub(crate) out: &'a mut Output,
    pub(crate) observer: &'a mut Observer,
    /// The number of waiting JoinGroup and SyncGroup requests plus pending members, over all groups
    /// of the shard, when this `Step` was created.
    pub(crate) waiting: usize,
}

impl Step<'_> {
    /// Schedules `timer` to fire in `millis` milliseconds.
    pub(crate) fn set_timer(&mut self, timer: Timer, millis: i32) {
        self.timers.set(timer, self.now.monotonic.plus_millis(millis.into()));
    }

    /// Whether the shard has reached its limit on waiting JoinGroup and SyncGroup requests plus
    /// pending members (KIP-394).
    pub(crate) fn is_full(&self) -> bool {
        self.waiting >= self.config.waiting_max
    }

    pub(crate) fn respond_to_join(&mut self, ticket: Ticket, response: JoinGroupResponse) {
        self.out.complete(ticket, GroupResponse::JoinGroup(response));
    }

    pub(crate) fn reject_join(&mut self, ticket: Ticket, error: ErrorCode, member_id: &ByteString) {
        self.respond_to_join(ticket, join_error(error, member_id));
    }

    pub(crate) fn reject_sync(&mut self, ticket: Ticket, error: ErrorCode) {
        let response = SyncGroupResponse { error_code: error.code(), ..Default::default() };
        self.out.complete(ticket, GroupResponse::SyncGroup(response));
    }
}

/// Builds a JoinGroup error response.
pub(crate) fn join_error(error: ErrorCode, member_id: &ByteString) -> JoinGroupResponse {
    JoinGroupResponse {
        error_code: error.code(),
        member_id: member_id.clone(),
        protocol_name: None,
        ..Default::default()
    }
}

impl ClassicGroup {
    /// Starts a rebalance. If the group is already in the join phase, this instead completes that
    /// phase, provided that all members have joined.
    pub(crate) fn rebalance(&mut self, step: &mut Step<'_>, trigger: Trigger) {
        if self.is(GroupState::PreparingRebalance) {
            self.maybe_complete_join(step);
        } else {
            self.prepare_rebalance(step, trigger);
        }
    }

    /// Starts the join phase. If the group was empty, it first waits for more members during the
    /// initial rebalance delay (KIP-134).
    pub(crate) fn prepare_rebalance(&mut self, step: &mut Step<'_>, trigger: Trigger) {
        self.report(step.observer, What::RebalanceStarted { epoch: self.generation, trigger });
        if self.is(GroupState::CompletingRebalance) {
            self.reset_assignments(step, ErrorCode::RebalanceInProgress);
        }
        step.timers.cancel(Timer::Sync(self.id.clone()));
        let was_empty = self.is(GroupState::Empty);
        self.transition(GroupState::PreparingRebalance, step.now);
        if was_empty {
            let delay = step.config.initial_rebalance_delay_ms.max(0);
            let remaining = self.rebalance_ms().saturating_sub(delay).max(0);
            self.initial_delay = Some((delay, remaining));
            step.set_timer(Timer::Join(self.id.clone()), delay);
        } else if self.all_joined() {
            self.complete_join(step);
        } else {
            step.set_timer(Timer::Join(self.id.clone()), self.rebalance_ms());
        }
    }

    /// Completes the join phase if all members have joined and the initial rebalance delay is over.
    pub(crate) fn maybe_complete_join(&mut self, step: &mut Step<'_>) {
        if self.is(GroupState::PreparingRebalance)
            && self.initial_delay.is_none()
            && self.all_joined()
        {
            self.complete_join(step);
        }
    }

    /// Handles the join timer: extends the initial rebalance delay if members are still arriving,
    /// and otherwise completes the join phase.
    pub(crate) fn on_join_deadline(&mut self, step: &mut Step<'_>) {
        if !self.is(GroupState::PreparingRebalance) {
            return;
        }
        match self.initial_delay {
            Some((delay, remaining)) if self.new_member_added && remaining != 0 => {
                self.new_member_added = false;
                let next = step.config.initial_rebalance_delay_ms.min(remaining).max(0);
                self.initial_delay = Some((next, remaining.saturating_sub(delay).max(0)));
                step.set_timer(Timer::Join(self.id.clone()), next);
            }
            _ => self.complete_join(step),
        }
    }

    /// Removes the members that did not send SyncGroup within the rebalance timeout, and
    /// rebalances.
    pub(crate) fn on_sync_deadline(&mut self, step: &mut Step<'_>) {
        let running = self.is(GroupState::CompletingRebalance) || self.is(GroupState::Stable);
        if !running || self.pending_syncs.is_empty() {
            return;
        }
        let reason = Removal::RebalanceTimeout("send SyncGroup", self.rebalance_ms());
        for id in std::mem::take(&mut self.pending_syncs) {
            self.evict(step, &id, reason.clone());
        }
        self.prepare_rebalance(step, Trigger::Removal);
    }

    /// Handles the session timeout of a member or pending member.
    pub(crate) fn on_session_deadline(&mut self, step: &mut Step<'_>, id: &str) {
        if let Some(id) = self.pending_joins.take(id) {
            self.report(step.observer, What::PendingMemberExpired(id));
            self.maybe_complete_join(step);
            return;
        }
        let Some(member) = self.members.get(id) else { return };
        // A member that waits for a response cannot heartbeat, so it does not expire. A new member
        // does expire, because its timer limits the wait itself (`NEW_MEMBER_TIMEOUT_MS`).
        let waits = member.join.is_some() || member.sync.is_some();
        if member.is_new || !waits {
            let reason = if member.is_new {
                Removal::JoinTimeout(NEW_MEMBER_TIMEOUT_MS)
            } else {
                Removal::SessionTimeout(member.session_ms)
            };
            self.evict(step, id, reason);
            self.rebalance(step, Trigger::Removal);
        }
    }

    /// Removes a member. Its waiting JoinGroup and SyncGroup requests get UNKNOWN_MEMBER_ID.
    pub(crate) fn evict(&mut self, step: &mut Step<'_>, id: &str, reason: Removal) {
        self.report_removal(step, id, reason);
        if let Some(ticket) = self.unpark_join(id) {
            step.reject_join(ticket, ErrorCode::UnknownMemberId, &ByteString::new());
        }
        if let Some(ticket) = self.unpark_sync(id) {
            step.reject_sync(ticket, ErrorCode::UnknownMemberId);
        }
        self.remove(id);
        step.timers.cancel(self.session_timer(id));
    }

    pub(super) fn report_removal(&self, step: &mut Step<'_>, id: &str, reason: Removal) {
        if let Some((id, member)) = self.members.get_key_value(id) {
            self.report(step.observer, What::MemberRemoved(member.name(id), reason));
        }
    }

    pub(super) fn report_completion(&self, observer: &mut Observer) {
        let members = self.members.len();
        self.report(observer, What::RebalanceCompleted { epoch: self.generation, members });
    }

    fn report(&self, observer: &mut Observer, what: What) {
        observer.report(&self.id, GroupType::Classic, what);
    }

    /// Restarts a member's session timeout.
    pub(crate) fn renew_session(&self, step: &mut Step<'_>, id: &str) {
        if let Some((id, member)) = self.members.get_key_value(id) {
            let timer = Timer::Session { group: self.id.clone(), member: id.clone() };
            step.set_timer(timer, member.session_ms);
        }
    }

    pub(crate) fn session_timer(&self, id: &str) -> Timer {
        Timer::Session { group: self.id.clone(), member: ByteString::from(id) }
    }

    /// Clears all members' assignments, and fails waiting SyncGroup requests with `error`.
    pub(crate) fn reset_assignments(&mut self, step: &mut Step<'_>, error: ErrorCode) {
        let ids: Vec<ByteString> = self.members.keys().cloned().collect();
        for id in ids {
            if let Some(ticket) = self.unpark_sync(&id) {
                step.reject_sync(ticket, error);
                self.renew_session(step, &id);
            }
            if let Some(member) = self.members.get_mut(&id) {
                member.assignment.clear();
            }
        }
    }

    /// Builds a member's JoinGroup response for the current generation.
    pub(crate) fn join_response(
        &self,
        id: &ByteString,
        include_members: bool,
    ) -> JoinGroupResponse {
        JoinGroupResponse {
            generation_id: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol.clone(),
            leader: self.leader.clone().unwrap_or_default(),
            member_id: id.clone(),
            members: if include_members { self.members_for_leader() } else { Vec::new() },
            ..Default::default()
        }
    }

    /// Completes the join phase: removes the dynamic members that did not rejoin, and starts the
    /// next generation.
    fn complete_join(&mut self, step: &mut Step<'_>) {
        step.timers.cancel(Timer::Join(self.id.clone()));
        self.initial_delay = None;
        self.new_member_added = false;
        let late = self.members.iter().filter(|(_, m)| m.join.is_none() && m.instance.is_none());
        let late: Vec<ByteString> = late.map(|(id, _)| id.clone()).collect();
        let reason = Removal::RebalanceTimeout("rejoin", self.rebalance_ms());
        for id in late {
            self.evict(step, &id, reason.clone());
        }
        if !self.members.is_empty() && !self.elect_joined_leader() {
            // Only static members remain, and none has rejoined. Wait until one does or their
            // sessions expire.
            step.set_timer(
                Timer::Join(self.id.clone()),
                self.rebalance_ms().max(JOIN_RETRY_MS_MIN),
            );
            return;
        }
        self.next_generation(step.now);
        if self.is(GroupState::Empty) {
            step.out.records.push(records::group_metadata(self));
            self.report_completion(step.observer);
        } else {
            self.start_generation(step);
        }
    }

    fn start_generation(&mut self, step: &mut Step<'_>) {
        let ids: Vec<ByteString> = self.members.keys().cloned().collect();
        for id in ids {
            if let Some(ticket) = self.unpark_join(&id) {
                step.respond_to_join(ticket, self.join_response(&id, self.is_leader(&id)));
            }
            self.renew_session(step, &id);
            if let Some(member) = self.members.get_mut(&id) {
                member.is_new = false;
            }
            self.pending_syncs.insert(id);
        }
        step.set_timer(Timer::Sync(self.id.clone()), self.rebalance_ms());
    }

    /// Elects a new leader if the current leader has not rejoined. Returns false if no member has
    /// rejoined.
    fn elect_joined_leader(&mut self) -> bool {
        let joined = |id: &ByteString| self.members.get(id).is_some_and(|m| m.join.is_some());
        if self.leader.as_ref().is_some_and(joined) {
            return true;
        }
        let Some(next) = self.members.keys().find(|id| joined(id)) else { return false };
        self.leader = Some(next.clone());
        true
    }
}
