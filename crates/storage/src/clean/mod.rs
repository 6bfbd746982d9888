//! Log compaction, like Kafka's `Cleaner`: retains the latest record of each key, and eventually
//! removes tombstones and obsolete transaction markers (KIP-58, KIP-354, KIP-534).
//!
//! A compaction pass has three phases:
//!
//! 1. [`Log::cleanable`] and [`Log::start_cleaning`] run under the partition lock. They decide
//!    whether the log is dirty enough, and capture the sealed segments below the last stable
//!    offset.
//! 2. [`CleanWork::step`] runs without the lock, in bounded steps. It builds the offset map of the
//!    dirty range, then filters each group of segments into one `.cleaned` segment.
//! 3. [`Log::install_step`] runs under the lock. It swaps the new segment in, unless the log was
//!    truncated or the group was deleted meanwhile.
//!
//! A reader's slice of a replaced segment stays valid, because the slice holds the file open.

mod filter;
mod install;
mod offset_map;
mod output;
mod plan;
mod transactions;
mod work;

pub use install::Installing;
pub(crate) use install::Swap;
pub use plan::{CleanBacklog, CleanProgress, CleanRules, Cleanable};
pub use work::{CleanError, CleanStats, CleanWork, Cleaning};

#[cfg(doc)]
use crate::Log;
