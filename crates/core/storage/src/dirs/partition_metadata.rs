//! The `partition.metadata` file, which holds a replica's topic id (KIP-516), like Kafka's
//! `PartitionMetadataFile`.

use std::path::Path;

use ottla_protocol::Uuid;

use super::{DirsError, files};
use crate::disk::Disk;

/// The name of the topic id file in a partition directory.
pub const PARTITION_METADATA: &str = "partition.metadata";

/// The content of `partition.metadata`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartitionMetadata {
    /// The topic's id.
    pub topic_id: Uuid,
}

impl PartitionMetadata {
    /// Reads `partition.metadata` in `log_dir`. Returns `None` if it does not exist.
    ///
    /// # Errors
    /// The file is unreadable or has no valid topic id.
    pub fn read(disk: &dyn Disk, log_dir: &Path) -> Result<Option<Self>, DirsError> {
        let path = log_dir.join(PARTITION_METADATA);
        let Some(text) = files::read_text(disk, &path)? else { return Ok(None) };
        let found = parse(&text).map_err(|what| DirsError::Malformed { path, what })?;
        Ok(Some(found))
    }

    /// Atomically and durably writes `partition.metadata` in `log_dir`.
    ///
    /// # Errors
    /// An I/O error.
    pub fn write(&self, disk: &dyn Disk, log_dir: &Path) -> Result<(), DirsError> {
        files::replace(disk, &log_dir.join(PARTITION_METADATA), self.to_text().as_bytes())
    }

    /// Writes `partition.metadata` for a new log, but leaves the sync to the log's first flush.
    /// Syncing here would take two fsyncs per partition, which would dominate the time to create
    /// thousands of partitions.
    ///
    /// # Errors
    /// A disk operation failed.
    pub fn write_unsynced(&self, disk: &dyn Disk, log_dir: &Path) -> Result<(), DirsError> {
        files::write_unsynced(disk, &log_dir.join(PARTITION_METADATA), self.to_text().as_bytes())
    }

    pub(crate) fn to_text(self) -> String {
        format!("version: 0\ntopic_id: {}", self.topic_id)
    }
}

fn parse(text: &str) -> Result<PartitionMetadata, String> {
    let mut lines = text.lines();
    match lines.next().and_then(|line| line.strip_prefix("version:")).map(str::trim) {
        Some("0") => {}
        Some(other) => return Err(format!("unsupported version {other:?}, expected 0")),
        None => return Err("line 1 is not \"version: 0\"".into()),
    }
    let id = lines.next().and_then(|line| line.strip_prefix("topic_id:")).map(str::trim);
    let id = id.ok_or("line 2 is not \"topic_id: …\"")?;
    let topic_id: Uuid = id.parse().map_err(|error| format!("topic_id: {error}"))?;
    if topic_id.is_zero() {
        return Err("the topic ID is zero".into());
    }
    Ok(PartitionMetadata { topic_id })
}
