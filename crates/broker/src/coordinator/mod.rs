//! The coordinators.

pub mod group;
pub(crate) mod outbox;
pub(crate) mod producer_ids;
pub(crate) mod runtime;
pub(crate) mod shard_log;
pub(crate) mod share;
pub(crate) mod share_persister;
pub(crate) mod share_rpc;
pub mod transaction;
pub(crate) mod transaction_rpc;
