//! Definitions that the heartbeats of consumer, share and streams groups have in common.

use ottla_protocol::ErrorCode;

/// The epoch of a group before its first member joins.
pub(crate) const INITIAL_GROUP_EPOCH: i32 = 1;
/// The member epoch of a heartbeat that joins or rejoins.
pub(crate) const JOIN_EPOCH: i32 = 0;
/// The member epoch of a static member that has left temporarily.
pub(crate) const STATIC_LEAVE_EPOCH: i32 = -2;

/// The error code and message of a rejected heartbeat.
pub(crate) struct Rejection(pub(crate) ErrorCode, pub(crate) String);

impl Rejection {
    pub(crate) fn invalid(message: &str) -> Self {
        Self(ErrorCode::InvalidRequest, message.to_owned())
    }

    pub(crate) fn group_not_found(id: &str) -> Self {
        Self(ErrorCode::GroupIdNotFound, format!("Group {id} not found."))
    }

    pub(crate) fn unknown_member(group: &str, id: &str) -> Self {
        Self(ErrorCode::UnknownMemberId, format!("Member {id} is not a member of group {group}."))
    }

    pub(crate) fn group_limit() -> Self {
        let message = "The coordinator has reached its group limit.";
        Self(ErrorCode::CoordinatorNotAvailable, message.to_owned())
    }

    pub(crate) fn group_full(size_max: usize) -> Self {
        let message = format!("The group has reached its maximum size of {size_max} members.");
        Self(ErrorCode::GroupMaxSizeReached, message)
    }
}
