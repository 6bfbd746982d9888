//! Share groups (KIP-932): many members read one partition, and each record is acknowledged by itself.
//!
//! - The group with its members is part of a [`GroupShard`](crate::GroupShard).
//! - [`SharePartition`]: what the leader of a partition knows about the records in flight.
//! - [`ShareStateShard`]: the coordinator that keeps it.

pub(crate) mod assignor;
mod batch;
mod group;
mod partition;
mod state;

pub use batch::{DeliveryState, StateBatch};
pub use group::ShareGroupState;
pub(crate) use group::{ShareGroup, ShareGroupChange, share_group_change, undescribed_share};
pub use partition::{
    Acknowledge, Acquire, AcquireMode, Acquired, DeadLetters, ShareChange, ShareLimits,
    SharePartition,
};
pub use state::{
    ShareKey, ShareState, ShareStateAction, ShareStateAsk, ShareStateCommand, ShareStateConfig,
    ShareStateShard,
};
