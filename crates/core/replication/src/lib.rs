//! Partition replication, without threads, clocks or sockets.
//!
//! - [`ReplicaManager`]: shrinks and expands ISRs (`isr`), fetches from leaders (`follower_fetch`).
//! - [`partition::Partition`]: one replica's log, role and high watermark behind one lock.
//! - [`Leader`]: a leader's view of its followers, and the rules for the ISR (KIP-497, KIP-841, KIP-966).
//! - [`Fetcher`]: a follower's incremental fetch session with one leader (KIP-227, KIP-595).
//! - [`Repairs`]: replaces damaged batches with those of another replica.
//! - [`Pace`]: how long a leader delays a follower's fetch response to coalesce small batches.

mod directory_failures;
mod fetch_delay;
mod fetch_session;
mod follower_fetch;
mod isr;
mod leaderless;
mod manager;
mod pace;
pub mod partition;
mod partitions;
mod repair;
mod throttle;
mod unreadable_followers;

pub use fetch_session::{
    FetchPlan, FetchPosition, Fetcher, FollowerStep, PartitionKey, PartitionResponse,
};
pub use follower_fetch::{Fetched, RemoteBoundary, RemoteLogs};
pub use isr::{
    FollowerFetch, IdleFetches, Leader, LeaderState, ProgressCheck, SessionTime,
    alter_partition_command, alter_partition_errors,
};
pub(crate) use isr::{IsrMember, IsrProposal};
pub use manager::{DEBUGGING_REPLICA_ID, LocalLogs, ReplicaManager, STALLED_FETCH_BYTES};
pub use pace::Pace;
pub use partitions::{Partitions, TopicCounts, TopicReplicas};
pub use repair::{RepairStep, Repairs, Unrepaired};
pub use throttle::Side;
pub use {follower_fetch::Truncation, manager::ReplicationJob};
