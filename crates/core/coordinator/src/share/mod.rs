//! Share groups (KIP-932): several members consume one partition and acknowledge individual
//! records.
//!
//! - A [`GroupCoordinatorShard`](crate::GroupCoordinatorShard) manages the members and their assignments.
//! - [`SharePartition`] tracks the in-flight records on the partition leader.
//! - [`ShareCoordinatorShard`] is the share coordinator, which persists their delivery state.

pub(crate) mod assignor;
mod batch;
mod group;
mod partition;
mod state;

pub use batch::{DeliveryState, StateBatch};
pub use group::ShareGroupState;
pub(crate) use group::{ShareGroup, ShareGroupChange, describe_error, share_group_change};
pub use partition::{
    Acknowledge, Acquire, AcquireMode, Acquired, Acquisition, DeadLetters, DeliveryFailures,
    RetryBackoff, ShareChange, ShareLimits, SharePartition, UnfinishedRecords, WaitingRecords,
};
pub use state::{
    ShareCoordinatorAction, ShareCoordinatorConfig, ShareCoordinatorShard, ShareKey, ShareState,
    ShareStateOperation, ShareStateRequest,
};
