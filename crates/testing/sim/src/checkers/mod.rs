//! Checkers that inspect the nodes. What clients observe is checked in [`crate::model`].

pub(crate) mod availability;
mod committed_view;
pub(crate) mod compacted_retry;
pub(crate) mod deadlines;
pub(crate) mod expiry;
pub(crate) mod failover;
#[cfg(test)]
pub(crate) mod fixtures;
mod healing;
pub(crate) mod invariants;
pub(crate) mod lost_deletes;
mod open_transactions;
pub(crate) mod quorum;
pub(crate) mod readded_replicas;
mod recovery;
pub(crate) mod rejected_node;
mod responses;
pub(crate) mod restart;
pub(crate) mod tiered;
mod tiered_recovery;
