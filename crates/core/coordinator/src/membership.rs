//! The membership and epoch rules that consumer, share and streams groups have in common. Kafka has
//! them in `ModernGroup` and in the validation methods of `GroupMetadataManager`.
//!
//! A change of members, subscriptions or topics bumps the group epoch. The assignment epoch reaches
//! the group epoch when a new target assignment is computed. A member's epoch reaches the
//! assignment epoch when the member has reconciled.

use std::collections::BTreeMap;

use bytestring::ByteString;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{Now, Timestamp};

use crate::commit::Committer;
use crate::timers::{Timer, Timers};

/// The member epoch of a heartbeat that joins or rejoins.
pub(crate) const JOIN_EPOCH: i32 = 0;
/// The member epoch of a heartbeat that leaves the group.
pub(crate) const LEAVE_EPOCH: i32 = -1;
/// The member epoch of a static member that has left temporarily, and keeps its assignment.
pub(crate) const STATIC_LEAVE_EPOCH: i32 = -2;
/// The epoch of a group before its first member joins.
const INITIAL_GROUP_EPOCH: i32 = 1;

/// The epochs of a group and of its target assignment.
#[derive(Debug, Clone, Copy)]
pub(crate) struct GroupEpochs {
    /// The group epoch, which increases with each change that requires a new target assignment.
    pub(crate) group: i32,
    /// The group epoch for which the target assignment was computed.
    pub(crate) assignment: i32,
    /// The time at which the target assignment was computed, in Unix milliseconds. With 0, the next
    /// target assignment does not wait for the assignment interval.
    pub(crate) assigned_at: i64,
    /// The timestamp of the record with the group epoch. In an empty group, the last member left at that time.
    pub(crate) changed_at: Timestamp,
}

impl Default for GroupEpochs {
    fn default() -> Self {
        Self {
            group: INITIAL_GROUP_EPOCH,
            assignment: INITIAL_GROUP_EPOCH,
            assigned_at: 0,
            changed_at: Timestamp::NONE,
        }
    }
}

impl GroupEpochs {
    /// Returns the next group epoch.
    pub(crate) fn bumped(self) -> i32 {
        self.group.saturating_add(1)
    }

    /// Whether the target assignment is older than the group epoch.
    pub(crate) fn is_assigning(self) -> bool {
        self.group > self.assignment
    }

    /// Whether a target assignment should be computed now for the group epoch `epoch`. The stored
    /// target assignment must be older than `epoch`, and the assignment interval must have passed.
    /// The interval counts as passed if the wall clock has moved back to before the last
    /// assignment.
    pub(crate) fn is_assignment_due(self, epoch: i32, now: Now, interval_ms: i32) -> bool {
        let elapsed_ms = now.wall.0.saturating_sub(self.assigned_at);
        let is_within_interval = (0..i64::from(interval_ms)).contains(&elapsed_ms);
        epoch > self.assignment && !is_within_interval
    }
}

/// A member's progress towards its target assignment. The discriminants are the values that
/// consumer group records store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum MemberState {
    #[default]
    Stable = 0,
    /// The member must revoke partitions or tasks before its member epoch can advance.
    Unrevoked = 1,
    /// Other members have yet to revoke partitions or tasks in this member's target assignment.
    Unreleased = 2,
}

impl MemberState {
    pub(crate) fn from_number(number: i8) -> Self {
        match number {
            1 => Self::Unrevoked,
            2 => Self::Unreleased,
            _ => Self::Stable,
        }
    }
}

/// A member's epochs and reconciliation state, without its assignment.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Progress {
    pub(crate) epoch: i32,
    /// The previous member epoch, which the member sends again if it missed a response.
    pub(crate) previous: i32,
    pub(crate) state: MemberState,
}

/// The fields of a heartbeat that identify its sender.
#[derive(Clone, Copy)]
pub(crate) struct Sender<'a> {
    pub(crate) group_id: &'a ByteString,
    pub(crate) member_id: &'a ByteString,
    pub(crate) instance_id: Option<&'a ByteString>,
    pub(crate) epoch: i32,
    /// Whether the heartbeat was converted from a classic member's JoinGroup.
    pub(crate) is_classic: bool,
}

impl Sender<'_> {
    /// Validates the ids and the member epoch, without regard to the group's state.
    pub(crate) fn validate(
        self,
        rack_id: Option<&str>,
        needs_member_id: bool,
    ) -> Result<(), Rejection> {
        if self.group_id.is_empty() {
            return Err(Rejection::invalid("GroupId can't be empty."));
        }
        if self.member_id.is_empty() && needs_member_id {
            return Err(Rejection::invalid("MemberId can't be empty."));
        }
        if self.instance_id.is_some_and(|id| id.is_empty()) {
            return Err(Rejection::invalid("InstanceId can't be empty."));
        }
        if rack_id == Some("") {
            return Err(Rejection::invalid("RackId can't be empty."));
        }
        if self.epoch == STATIC_LEAVE_EPOCH && self.instance_id.is_none() {
            return Err(Rejection::invalid("InstanceId can't be null."));
        }
        if self.epoch < STATIC_LEAVE_EPOCH {
            return Err(Rejection::invalid("MemberEpoch is invalid."));
        }
        Ok(())
    }
}

/// The error code and message of a rejected heartbeat.
pub(crate) struct Rejection(pub(crate) ErrorCode, pub(crate) String);

impl Rejection {
    pub(crate) fn new(error: ErrorCode, message: String) -> Self {
        Self(error, message)
    }

    pub(crate) fn invalid(message: &str) -> Self {
        Self::new(ErrorCode::InvalidRequest, message.to_owned())
    }

    pub(crate) fn group_not_found(id: &str) -> Self {
        Self::new(ErrorCode::GroupIdNotFound, format!("Group {id} not found."))
    }

    fn unknown_member(group: &str, id: &str) -> Self {
        Self::new(
            ErrorCode::UnknownMemberId,
            format!("Member {id} is not a member of group {group}."),
        )
    }

    pub(crate) fn group_limit() -> Self {
        let message = "The coordinator has reached its group limit.";
        Self::new(ErrorCode::CoordinatorNotAvailable, message.to_owned())
    }

    fn group_full(size_max: usize) -> Self {
        let message = format!("The group has reached its maximum size of {size_max} members.");
        Self::new(ErrorCode::GroupMaxSizeReached, message)
    }
}

/// The membership rules that consumer, share and streams groups have in common. Each group type
/// provides read access to its members and epochs, and the default methods implement the rules.
pub(crate) trait Membership {
    /// The value of a member's metadata record.
    type Member;
    /// The text that completes "The member must ..." in a FENCED_MEMBER_EPOCH error message.
    const FENCED_ADVICE: &str;

    fn members(&self) -> &BTreeMap<ByteString, Self::Member>;

    fn epochs(&self) -> GroupEpochs;

    fn progress(&self, member_id: &str) -> Option<Progress>;

    /// The id of the member that owns an instance id.
    fn static_member(&self, _instance_id: &str) -> Option<&ByteString> {
        None
    }

    /// The member's rebalance timeout, within which it must revoke partitions or tasks.
    fn rebalance_timeout_ms(&self, _member_id: &str) -> Option<i32> {
        None
    }

    /// The session timeout that a classic-protocol member requested; `None` for other members.
    fn classic_session_ms(&self, _member_id: &str) -> Option<i32> {
        None
    }

    fn is_classic(&self, member_id: &str) -> bool {
        self.classic_session_ms(member_id).is_some()
    }

    fn is_empty(&self) -> bool {
        self.members().is_empty()
    }

    /// Derives the name of the group's state by comparing the group epoch, the assignment epoch and
    /// the member epochs.
    fn reconciliation_state(&self) -> &'static str {
        let is_reconciled = |member: Progress| {
            member.state == MemberState::Stable && member.epoch == self.epochs().assignment
        };
        if self.is_empty() {
            "Empty"
        } else if self.epochs().is_assigning() {
            "Assigning"
        } else if self.members().keys().all(|id| self.progress(id).is_some_and(is_reconciled)) {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    /// Whether the member can join without exceeding `size_max`. A member whose member id or
    /// instance id is already in the group always can.
    fn has_capacity_for(
        &self,
        member_id: &str,
        instance_id: Option<&ByteString>,
        size_max: usize,
    ) -> bool {
        self.members().len() < size_max
            || self.members().contains_key(member_id)
            || instance_id.is_some_and(|id| self.static_member(id).is_some())
    }

    /// Checks that a request's instance id, if it has one, belongs to the member.
    fn check_instance(
        &self,
        member_id: &ByteString,
        instance_id: Option<&ByteString>,
    ) -> Result<(), Rejection> {
        let Some(instance) = instance_id else { return Ok(()) };
        let Some(owner) = self.static_member(instance) else {
            let message = format!("Instance id {instance} is unknown.");
            return Err(Rejection::new(ErrorCode::UnknownMemberId, message));
        };
        if owner == member_id {
            return Ok(());
        }
        let message = format!(
            "Static member {member_id} with instance id {instance} was fenced by member {owner}."
        );
        Err(Rejection::new(ErrorCode::FencedInstanceId, message))
    }

    /// Checks that the sender is a member of the group, whatever its epoch.
    fn check_member(&self, sender: Sender<'_>) -> Result<(), Rejection> {
        self.check_instance(sender.member_id, sender.instance_id)?;
        if !self.members().contains_key(sender.member_id) {
            return Err(Rejection::unknown_member(sender.group_id, sender.member_id));
        }
        Ok(())
    }

    /// Validates the heartbeat of a member that joins or stays in the group. Returns the id under
    /// which the group currently stores the member. That is `None` for a new member, and the old
    /// member id if the sender replaces a static member.
    ///
    /// A member that missed a response sends its previous member epoch. That epoch is accepted if
    /// `owns_only_assigned` confirms that the member owns nothing outside its assignment.
    fn resolve_member(
        &self,
        sender: Sender<'_>,
        size_max: usize,
        owns_only_assigned: impl FnOnce() -> bool,
    ) -> Result<Option<&ByteString>, Rejection> {
        let Sender { member_id, instance_id, epoch, .. } = sender;
        if !self.has_capacity_for(member_id, instance_id, size_max) {
            return Err(Rejection::group_full(size_max));
        }
        if epoch != JOIN_EPOCH {
            self.check_member(sender)?;
            let Progress { epoch: current, previous, .. } =
                self.progress(member_id).unwrap_or_default();
            let missed_response = epoch < current && epoch == previous && owns_only_assigned();
            if epoch != current && !missed_response {
                let message = format!(
                    "The member epoch {epoch} does not match the current epoch {current}. The \
                     member must {}.",
                    Self::FENCED_ADVICE
                );
                return Err(Rejection::new(ErrorCode::FencedMemberEpoch, message));
            }
        } else if let Some(instance) = instance_id
            && let Some(owner) = self.static_member(instance)
        {
            let has_left = self.progress(owner).is_none_or(|old| old.epoch == STATIC_LEAVE_EPOCH);
            // A classic-protocol member cannot announce that it has released its instance id. So
            // allow the replacement if the old or the new member uses the classic protocol.
            if owner == member_id || has_left || sender.is_classic || self.is_classic(owner) {
                return Ok(Some(owner));
            }
            let message = format!(
                "Static member {member_id} with instance id {instance} cannot join the group \
                 because the instance id is owned by member {owner}."
            );
            return Err(Rejection::new(ErrorCode::UnreleasedInstanceId, message));
        }
        Ok(self.members().get_key_value(member_id).map(|(id, _)| id))
    }

    /// Validates an offset commit. For each partition in the commit, `assignment_epochs` yields the
    /// epoch in which the member got the partition. A commit with an old member epoch is valid if
    /// the member already had all of the partitions in that epoch.
    fn check_commit(
        &self,
        committer: &Committer<'_>,
        mut assignment_epochs: impl Iterator<Item = Option<i32>>,
    ) -> Result<(), ErrorCode> {
        let epoch = committer.generation;
        if (epoch < 0 && self.is_empty()) || committer.is_anonymous_producer() {
            return Ok(());
        }
        let current = self.progress(committer.member_id).ok_or(ErrorCode::UnknownMemberId)?.epoch;
        let stale = if self.is_classic(committer.member_id) {
            ErrorCode::IllegalGeneration
        } else {
            committer.check_epoch_version()?;
            committer.stale_epoch()
        };
        let was_assigned = |since: Option<i32>| since.is_some_and(|since| since <= epoch);
        let is_valid = epoch == current || (epoch < current && assignment_epochs.all(was_assigned));
        if is_valid { Ok(()) } else { Err(stale) }
    }

    /// Validates a member's OffsetFetch, which requires the current member epoch.
    fn check_fetch(&self, member_id: &str, epoch: i32) -> Result<(), ErrorCode> {
        match self.progress(member_id) {
            None => Err(ErrorCode::UnknownMemberId),
            Some(member) if member.epoch == epoch => Ok(()),
            Some(_) if self.is_classic(member_id) => Err(ErrorCode::IllegalGeneration),
            Some(_) => Err(ErrorCode::StaleMemberEpoch),
        }
    }

    /// Restarts the member's rebalance timer if the member must revoke partitions or tasks.
    /// Otherwise cancels the timer.
    fn reset_rebalance_timeout(
        &self,
        group_id: &ByteString,
        member_id: &ByteString,
        timers: &mut Timers<Timer>,
        now: Now,
    ) {
        let timer = Timer::Revocation { group: group_id.clone(), member: member_id.clone() };
        let is_revoking =
            self.progress(member_id).is_some_and(|member| member.state == MemberState::Unrevoked);
        if is_revoking && let Some(millis) = self.rebalance_timeout_ms(member_id) {
            timers.set(timer, now.monotonic.plus_millis(millis.into()));
        } else {
            timers.cancel(timer);
        }
    }

    /// Starts each member's session and rebalance timers after the group has been loaded. The
    /// timers run for their full length, because the time of a member's last heartbeat is not
    /// persisted.
    fn schedule_timeouts(
        &self,
        group_id: &ByteString,
        session_ms: i32,
        timers: &mut Timers<Timer>,
        now: Now,
    ) {
        for id in self.members().keys() {
            self.reset_rebalance_timeout(group_id, id, timers, now);
            let session_ms = self.classic_session_ms(id).unwrap_or(session_ms);
            timers.renew_session(group_id, id, session_ms.into(), now);
        }
    }
}
