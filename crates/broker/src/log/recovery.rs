//! Identifies the log directories at startup, and reads what the previous process left in them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_config::BrokerConfig;
use ottla_protocol::Uuid;
use ottla_protocol::ids::{Offset, PartitionIndex};
use ottla_replication::partition::{Directory, NodeDirs, Purpose};
use ottla_runtime::Runtime;
use ottla_storage::dirs::{
    CleanShutdown, DirsError, Listing, LogDirs, LogKind, list_logs, log_dir_name,
};
use ottla_storage::{Disk, checkpoint};
use parking_lot::Mutex;

/// What the last run left in a directory.
#[derive(Default)]
pub(super) struct RecoveryState {
    /// `.kafka_cleanshutdown` was there, and covers every log.
    clean: AtomicBool,
    /// A log with records was removed while the broker was down. The broker then registers as after an unclean
    /// shutdown, or the controller might elect the empty replica.
    pub(super) lacks_log: bool,
    recovery_points: Mutex<checkpoint::Offsets>,
    log_starts: Mutex<checkpoint::Offsets>,
    high_watermarks: Mutex<checkpoint::Offsets>,
}

impl RecoveryState {
    pub(super) fn is_clean(&self) -> bool {
        self.clean.load(Ordering::Relaxed)
    }

    /// Has every log of the directory recovered, despite a clean shutdown.
    pub(super) fn require_recovery(&self) {
        self.clean.store(false, Ordering::Relaxed);
    }

    /// The entry of a log that is not open yet in the checkpoint file `name`.
    pub(super) fn entry(&self, name: &str, topic: &str, index: PartitionIndex) -> Option<Offset> {
        let offsets = match name {
            checkpoint::RECOVERY_POINT => &self.recovery_points,
            checkpoint::LOG_START => &self.log_starts,
            checkpoint::HIGH_WATERMARK => &self.high_watermarks,
            _ => return None,
        };
        offsets.lock().get(&(topic.to_owned(), index)).copied()
    }

    /// The high watermark that the last run wrote down.
    pub(super) fn high_watermark(&self, topic: &str, index: PartitionIndex) -> Offset {
        let known = self.high_watermarks.lock();
        known.get(&(topic.to_owned(), index)).copied().unwrap_or(Offset::ZERO)
    }

    /// What the checkpoints say of a log: recovery point and log start offset.
    pub(super) fn offsets(&self, topic: &str, index: PartitionIndex) -> (Offset, Offset) {
        let key = (topic.to_owned(), index);
        let find = |offsets: &Mutex<checkpoint::Offsets>| {
            offsets.lock().get(&key).copied().unwrap_or(Offset::ZERO)
        };
        (find(&self.recovery_points), find(&self.log_starts))
    }

    /// Whether a checkpoint names the log.
    pub(super) fn has(&self, topic: &str, index: PartitionIndex) -> bool {
        let key = (topic.to_owned(), index);
        let all = [&self.recovery_points, &self.log_starts, &self.high_watermarks];
        all.iter().any(|offsets| offsets.lock().contains_key(&key))
    }

    /// Forgets them, once the log is open or gone: they do not hold for a later one of that name.
    pub(super) fn forget(&self, topic: &str, index: PartitionIndex) {
        let key = (topic.to_owned(), index);
        for offsets in [&self.recovery_points, &self.log_starts, &self.high_watermarks] {
            offsets.lock().remove(&key);
        }
    }
}

/// Returns the node's log directories, in the order of the configuration.
pub(crate) fn directories(
    disk: &dyn Disk,
    dirs: &LogDirs,
    config: &BrokerConfig,
    runtime: Arc<dyn Runtime>,
) -> Vec<Arc<Directory>> {
    let node = NodeDirs::new(runtime, config);
    dirs.dirs().iter().map(|dir| directory(disk, dir, &node)).collect()
}

fn directory(
    disk: &dyn Disk,
    dir: &ottla_storage::dirs::LogDir,
    node: &Arc<NodeDirs>,
) -> Arc<Directory> {
    let id = dir.directory_id().unwrap_or(Uuid::LOST_DIRECTORY);
    let has_logs = |listing: Listing| listing.logs.iter().any(|log| log.kind == LogKind::Normal);
    let purpose = if node.is_log_dir(dir.path()) {
        Purpose::Replicas
    } else if list_logs(disk, dir.path()).map_or(true, has_logs) {
        Purpose::MetadataWithReplicas
    } else {
        Purpose::Metadata
    };
    let directory = Directory::new(id, dir.path().to_owned(), purpose, node);
    if let ottla_storage::dirs::DirState::Offline(reason) = dir.state() {
        directory.take_offline(reason);
    }
    directory
}

/// What the last run left, by directory.
pub(super) fn read_all(
    disk: &dyn Disk,
    dirs: &LogDirs,
    directories: &[Arc<Directory>],
) -> Result<Vec<RecoveryState>, DirsError> {
    let read = |(dir, directory): (&ottla_storage::dirs::LogDir, &Arc<Directory>)| {
        if !dir.is_online() {
            return Ok(RecoveryState::default());
        }
        match read_one(disk, directory) {
            Err(error) if !error.is_temporary() && directory.is_dispensable() => {
                directory.take_offline(&error.to_string());
                Ok(RecoveryState::default())
            }
            read => read,
        }
    };
    dirs.dirs().iter().zip(directories).map(read).collect()
}

fn read_one(disk: &dyn Disk, directory: &Directory) -> Result<RecoveryState, DirsError> {
    let read = |name| -> Result<checkpoint::Offsets, DirsError> {
        let found = checkpoint::read(disk, &directory.path, name)?;
        if let Some(damage) = found.damage {
            tracing::warn!("{damage}");
        }
        Ok(found.offsets)
    };
    let recovery_points = read(checkpoint::RECOVERY_POINT)?;
    let lacks_log = recovery_points.iter().any(|((topic, index), offset)| {
        let path = directory.path.join(log_dir_name(topic, *index));
        *offset > Offset::ZERO && !disk.exists(&path).unwrap_or(false)
    });
    Ok(RecoveryState {
        lacks_log,
        recovery_points: Mutex::new(recovery_points),
        log_starts: Mutex::new(read(checkpoint::LOG_START)?),
        high_watermarks: Mutex::new(read(checkpoint::HIGH_WATERMARK)?),
        clean: CleanShutdown::read(disk, &directory.path)?.is_some().into(),
    })
}
