//! The leader's side of replication: `leader` tracks the followers, `shrink_expand` decides on ISR changes,
//! and `alter_partition` sends them to the controller.

mod alter_partition;
mod idle_fetches;
mod leader;
mod paused;
mod shrink_expand;

pub(crate) use alter_partition::Proposals;
pub use alter_partition::{alter_partition_command, alter_partition_errors};
pub use idle_fetches::{IdleFetches, SessionTime};
pub use leader::{FollowerFetch, Leader, LeaderState, ProgressCheck};
pub(crate) use shrink_expand::{IsrMember, IsrProposal};
