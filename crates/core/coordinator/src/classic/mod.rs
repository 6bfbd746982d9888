//! Classic groups, in which one member, the leader, computes the assignment (KIP-62, KIP-345,
//! KIP-394).

mod group;
mod join;
mod rebalance;
mod sync;

pub(crate) use group::{
    CONSUMER, ClassicGroup, GroupState, Member, Protocols, copy_protocols, rebalance_timeout,
};
pub(crate) use join::{Join, MEMBER_ID_REQUIRED_FROM, SKIP_ASSIGNMENT_FROM};
pub(crate) use rebalance::{Step, join_error};
pub(crate) use sync::leave_result;
