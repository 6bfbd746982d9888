//! Offline recovery after quorum loss, diverged metadata or a restore. Kafka has no counterpart.
//!
//! Each [`StoppedNode`] yields a [`Report`]. The reports determine a [`Plan`], whose result is one metadata
//! snapshot, and [`StoppedNode::apply`] makes that snapshot the start of the node's metadata log.
//!
//! The plan empties every replicated partition's ISR and ELR, so that unclean recovery compares the opened logs
//! and no restart proof counts. The snapshot's offset depends on the plan's id, so Raft sees different plans as
//! diverged logs.

mod apply;
mod collect;
mod counters;
mod partitions;
mod plan;
mod report;
mod voters;

pub use apply::MARKER as INCOMPLETE_MARKER;
pub(super) use apply::check_complete;
pub use collect::StoppedNode;
pub(crate) use counters::Counters;
use ottla_storage::dirs::DirsError;
pub(crate) use partitions::PartitionPlan;
pub use partitions::Risk;
pub use plan::Plan;
pub use report::{Report, Restored};

use super::QuorumError;

/// The reason why a recovery cannot go on.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// A log directory is in use or unusable.
    #[error(transparent)]
    Dirs(#[from] DirsError),
    /// The metadata cannot be read or written.
    #[error(transparent)]
    Quorum(#[from] QuorumError),
    /// A precondition does not hold. The text includes the remedy.
    #[error("{0}")]
    Rejected(String),
}
