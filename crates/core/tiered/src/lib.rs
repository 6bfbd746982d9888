//! Tiered storage (KIP-405), without threads, clocks or sockets.
//!
//! - [`RemoteLog`], [`Lineage`]: a partition's remote segments, and which of their offsets a replica may use.
//! - [`metadata`]: reads and writes `__remote_log_metadata`.
//! - [`layout`]: the objects of a segment, in the format of Aiven's plug-in.
//! - [`reader`]: serves Fetch and ListOffsets requests from a bounded cache of downloads.
//! - [`RemoteLogManager`]: copies segments, applies remote retention and deletes the segments of deleted topics.
//! - `scrub`: checks that the store still has the segments that are only remote.
//! - `catalog`: stores topic definitions and offsets beside the segments, for a restore.
//! - [`ObjectStore`]: the interface that the server and the simulation implement.

pub mod catalog;
mod evidence;
#[cfg(test)]
mod fixtures;
mod identity;
mod job;
pub mod layout;
mod lineage;
mod lineage_repair;
mod manager;
pub mod metadata;
mod problems;
mod quota;
pub mod reader;
mod remote_log;
pub mod restore;
mod retention;
mod scrub;
mod segment;
mod stats;
mod store;
#[cfg(test)]
mod test_host;
pub mod test_store;

pub use job::RemoteJob;
pub use lineage::Lineage;
pub use manager::{LocalCleanup, RemoteDeps, RemoteLogManager};
pub use problems::{ProblemKind, Problems};
pub(crate) use remote_log::Located;
pub use remote_log::RemoteLog;
pub use segment::{MetadataEvent, RemoteSegment, SegmentState, SegmentUpdate};
pub(crate) use stats::RemoteStats;
pub use stats::{PartitionStatus, TopicStats};
pub use store::{ObjectBody, ObjectStore, OnDone, StoreError, StoreErrorKind, StoreFingerprint};
