//! Definitions that the heartbeats of consumer, share and streams groups have in common.

use ottla_protocol::ErrorCode;

/// The epoch of a group before its first member joins.
pub(crate) const FIRST_EPOCH: i32 = 1;
/// The member epoch of a heartbeat that joins or rejoins.
pub(crate) const JOINING: i32 = 0;
/// The member epoch of a static member that has left temporarily.
pub(crate) const AWAY: i32 = -2;

/// The error code and message of a rejected heartbeat.
pub(crate) struct Rejection(pub(crate) ErrorCode, pub(crate) String);

impl Rejection {
    pub(crate) fn invalid(message: &str) -> Self {
        Self(ErrorCode::InvalidRequest, message.to_owned())
    }

    pub(crate) fn no_group(id: &str) -> Self {
        Self(ErrorCode::GroupIdNotFound, format!("Group {id} not found."))
    }
}
