//! Clients of the group coordinator.

pub(crate) mod classic_member;
pub(crate) mod member;
pub(crate) mod offset_committer;
pub(crate) mod share_consumer;
