//! Snapshot retention. The log starts at the oldest retained snapshot, so a follower that was briefly offline
//! catches up without fetching a snapshot.

use std::path::Path;

use ottla_config::{BrokerConfig, keys};
use ottla_protocol::ids::Timestamp;
use ottla_protocol::records::{BATCH_HEADER_LEN, BatchHeader};
use ottla_raft::SnapshotKey;
use ottla_storage::{Disk, OpenMode};

use super::snapshot;

/// The limit on retained snapshots: more than a week of hourly ones.
const SNAPSHOTS_MAX: usize = 256;

/// Which snapshots stay after a new one, together with the log from the oldest of them on.
#[derive(Clone, Copy)]
pub(super) enum Kept {
    WithinLimits,
    /// The earlier files are damaged.
    OnlyNewest,
}

/// The size and age limits for snapshots, from `metadata.max.retention.bytes` and `.ms`.
pub(super) struct Retention {
    bytes_max: u64,
    not_before: Timestamp,
}

impl Retention {
    pub(super) fn new(config: &BrokerConfig, log_bytes: u64, now: Timestamp) -> Self {
        let bytes =
            u64::try_from(config.get(keys::METADATA_MAX_RETENTION_BYTES)).unwrap_or(u64::MAX);
        let not_before = match config.get(keys::METADATA_MAX_RETENTION_MS) {
            ..0 => i64::MIN,
            ms => now.0.saturating_sub(ms),
        };
        Self { bytes_max: bytes.saturating_sub(log_bytes), not_before: Timestamp(not_before) }
    }

    /// Returns the oldest snapshot to keep; the newest is always kept. `snapshots` is sorted oldest first.
    pub(super) fn oldest_retained(
        &self,
        disk: &dyn Disk,
        dir: &Path,
        snapshots: &[SnapshotKey],
    ) -> Option<SnapshotKey> {
        let mut bytes = 0_u64;
        let mut fits = |id: SnapshotKey| {
            let file = disk.open(&dir.join(snapshot::file_name(id)), OpenMode::Read).ok()?;
            bytes = bytes.saturating_add(file.len().ok()?);
            let mut header = [0; BATCH_HEADER_LEN];
            file.read_at(&mut header, 0).ok()?;
            let written = BatchHeader::parse(&header).ok()?.max_timestamp;
            Some(bytes <= self.bytes_max && written >= self.not_before)
        };
        let retained =
            snapshots.iter().rev().take(SNAPSHOTS_MAX).take_while(|id| fits(**id) == Some(true));
        retained.last().or(snapshots.last()).copied()
    }
}
