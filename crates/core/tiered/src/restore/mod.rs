//! Plans the `ottla remote` commands from the contents of a store. The caller does all I/O.
//!
//! - [`Inventory`]: a listing, sorted into topics, partitions and segments.
//! - [`Catalog`]: what the clusters have written about their topics.
//! - [`Examined`], [`Contents`]: the checks of one segment's objects.
//! - [`Histories`], [`Digest`]: the segments that contradict each other.
//! - [`Chain`]: the segments that form a partition's log, and what that log lacks.
//! - [`TargetTopic`], [`Replay`]: the records that `__remote_log_metadata` needs, and those that it has.
//! - [`LivePartition`]: compares the store with a partition that a cluster serves.

mod attach;
mod catalog;
mod chain;
mod coverage;
mod digest;
mod examine;
mod history;
mod inventory;
mod live;
#[cfg(test)]
mod tests;

pub use attach::{Replay, TargetTopic};
pub use catalog::{Catalog, LEADER_EPOCH_MARGIN, TopicRecord, TopicStatus};
pub use chain::{Chain, Expected, Findings, Head, head_candidates, rank};
pub use digest::{Digest, IndexedSegment};
pub use examine::{Contents, Examined};
pub use history::{Agreement, Claim, Histories, Overlap, describe_unattached, last_segments};
pub use inventory::{Inventory, Part, StoredSegment, StoredTopic};
pub use live::{LeaderLog, LivePartition};
