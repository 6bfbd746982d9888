//! Log compaction, like Kafka's `Cleaner`: retains the latest record of each key, and eventually
//! removes tombstones and obsolete transaction markers (KIP-58, KIP-354, KIP-534).
//!
//! A compaction pass has three phases:
//!
//! 1. [`Log::cleanable`] and [`Log::start_cleaning`] run under the partition lock. They decide
//!    whether the log is dirty enough, and list the inactive segments below the last stable offset.
//! 2. [`CleanWork::step`] runs without the lock, and does a bounded amount of I/O per call. It verifies
//!    the segments, and maps each key in the dirty range to its latest offset. It then splits the segments into groups,
//!    and copies the retained records of each group into one `.cleaned` segment, or into several
//!    if they have outgrown the size limit of a segment.
//! 3. [`Log::install_step`] runs under the lock. It replaces the old segments with the `.cleaned`
//!    segment, unless the log was truncated or the old segments were deleted meanwhile.
//!
//! A fetch that is reading a replaced segment can finish, because it holds the file open.

mod filter;
mod install;
mod offset_map;
mod output;
mod plan;
mod replacement;
mod replication;
mod transactions;
mod verification;
mod work;

pub use install::Installing;
pub(crate) use install::Swap;
pub use plan::{CleanBacklog, CleanProgress, CleanRules};
pub use replication::Replication;
pub use work::{CleanError, CleanStats, CleanWork, Cleaning};

#[cfg(doc)]
use crate::Log;
