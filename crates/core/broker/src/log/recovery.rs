//! Identifies the log directories at startup, and reads their checkpoints and clean shutdown markers.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_config::BrokerConfig;
use ottla_locks::Mutex;
use ottla_metadata::TopicImage;
use ottla_protocol::Uuid;
use ottla_protocol::ids::{Offset, PartitionIndex};
use ottla_replication::partition::{Directory, NodeDirs, Purpose};
use ottla_runtime::Runtime;
use ottla_storage::dirs::{
    CleanShutdown, DirState, DirsError, Listing, LogDir, LogDirs, LogKind, files, list_logs,
    log_dir_name,
};
use ottla_storage::{Disk, EPOCH_FILE, EpochCache, Log, checkpoint};

use super::log_starts_by_id::LogStartsById;

/// A log directory's checkpoints and clean shutdown marker, as the previous process wrote them.
#[derive(Default)]
pub(super) struct RecoveryState {
    /// Whether the logs may skip recovery: `.kafka_cleanshutdown` existed, and nothing has overridden it.
    clean: AtomicBool,
    /// The logs that have a recovery point but no directory: they were deleted just before a crash, or
    /// removed while the broker was down.
    missing_logs: checkpoint::Offsets,
    /// Whether the recovery points have [`checkpoint::OWN_ROLLS`].
    has_own_rolls: bool,
    /// See [`checkpoint::Checkpoint::is_verified`].
    pub(super) has_verified_recovery_points: bool,
    recovery_points: Mutex<checkpoint::Offsets>,
    gapless: Mutex<checkpoint::Offsets>,
    first_segments: Mutex<checkpoint::Offsets>,
    topic_ids: Mutex<checkpoint::Offsets>,
    epoch_checksums: Mutex<checkpoint::Offsets>,
    log_starts: Mutex<checkpoint::Offsets>,
    pub(super) log_starts_by_id: Option<LogStartsById>,
    high_watermarks: Mutex<checkpoint::Offsets>,
}

impl RecoveryState {
    pub(super) fn is_clean(&self) -> bool {
        self.clean.load(Ordering::Relaxed)
    }

    /// Forces recovery of every log in the directory, even after a clean shutdown.
    pub(super) fn require_recovery(&self) {
        self.clean.store(false, Ordering::Relaxed);
    }

    /// Returns the offset that the checkpoint file `name` holds for a log that is not open yet.
    pub(super) fn entry(&self, name: &str, topic: &str, index: PartitionIndex) -> Option<Offset> {
        let offsets = match name {
            checkpoint::RECOVERY_POINT => &self.recovery_points,
            checkpoint::LOG_START => &self.log_starts,
            checkpoint::HIGH_WATERMARK => &self.high_watermarks,
            _ => return None,
        };
        offsets.lock().get(&(topic.to_owned(), index)).copied()
    }

    pub(super) fn high_watermark(&self, topic: &str, index: PartitionIndex) -> Offset {
        self.entry(checkpoint::HIGH_WATERMARK, topic, index).unwrap_or(Offset::ZERO)
    }

    /// Returns a log's checkpointed recovery point and log start offset; each defaults to zero.
    pub(super) fn offsets(&self, topic: &TopicImage, index: PartitionIndex) -> (Offset, Offset) {
        let find = |name| self.entry(name, &topic.name, index).unwrap_or(Offset::ZERO);
        // A deleted topic's recovery point would pass for the evidence of a lost log end.
        let is_own = !self.lists_predecessor(topic, index);
        let recovery_point = if is_own { find(checkpoint::RECOVERY_POINT) } else { Offset::ZERO };
        (recovery_point, find(checkpoint::LOG_START))
    }

    /// Whether this release has rolled a log's segments above its recovery point. A log without an entry may have been
    /// copied into the directory.
    pub(super) fn has_own_rolls(&self, topic: &str, index: PartitionIndex) -> bool {
        self.has_own_rolls && self.entry(checkpoint::RECOVERY_POINT, topic, index).is_some()
    }

    /// Restores a log's [`Log::gapless_from`]. After a crash without
    /// [`checkpoint::OWN_ROLLS`], another program may have run since the checkpoint.
    pub(super) fn restore_gapless_from(&self, topic: &str, index: PartitionIndex, log: &mut Log) {
        let from = self.gapless.lock().get(&(topic.to_owned(), index)).copied();
        if let Some(from) = from.filter(|_| self.is_clean() || self.has_own_rolls) {
            log.restore_gapless_from(from);
        }
    }

    /// Whether a log's leader epochs differ from those that this release has last checkpointed. A crash can explain that too.
    pub(super) fn has_other_epochs(&self, topic: &str, index: PartitionIndex, log: &Log) -> bool {
        let stored = self.epoch_checksums.lock().get(&(topic.to_owned(), index)).copied();
        self.has_verified_recovery_points && stored != log.epochs_checksum()
    }

    /// See [`OpenLog::known_start`](ottla_storage::OpenLog::known_start).
    pub(super) fn known_start(&self, topic: &TopicImage, index: PartitionIndex) -> Option<Offset> {
        let key = (topic.name.to_string(), index);
        let is_listed = self.topic_ids.lock().get(&key) == Some(&checkpoint::fingerprint(topic.id));
        let is_younger_than_checkpoint = self.has_verified_recovery_points
            && self.entry(checkpoint::RECOVERY_POINT, &topic.name, index).is_none();
        let first = self.first_segments.lock().get(&key).copied().unwrap_or(Offset::ZERO);
        (is_listed || is_younger_than_checkpoint).then_some(first)
    }

    /// Whether the directory last held a log of another topic with this name.
    pub(super) fn lists_predecessor(&self, topic: &TopicImage, index: PartitionIndex) -> bool {
        let stored = self.topic_ids.lock().get(&(topic.name.to_string(), index)).copied();
        stored.is_some_and(|stored| stored != checkpoint::fingerprint(topic.id))
    }

    pub(super) fn lacks_log(&self, topic: &str, index: PartitionIndex) -> bool {
        self.missing_logs.contains_key(&(topic.to_owned(), index))
    }

    pub(super) fn has(&self, topic: &str, index: PartitionIndex) -> bool {
        let key = (topic.to_owned(), index);
        let all = [&self.recovery_points, &self.log_starts, &self.high_watermarks];
        all.iter().any(|offsets| offsets.lock().contains_key(&key))
    }

    /// Removes a log's entries once it is open or deleted, so that a later log of that name ignores them.
    pub(super) fn forget(&self, topic: &str, index: PartitionIndex) {
        let key = (topic.to_owned(), index);
        for offsets in [
            &self.recovery_points,
            &self.gapless,
            &self.first_segments,
            &self.topic_ids,
            &self.epoch_checksums,
            &self.log_starts,
            &self.high_watermarks,
        ] {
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

fn directory(disk: &dyn Disk, dir: &LogDir, node: &Arc<NodeDirs>) -> Arc<Directory> {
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
    if let DirState::Offline(reason) = dir.state() {
        directory.take_offline(reason);
    }
    directory
}

/// Reads the recovery state of each directory, in the order of `directories`.
pub(super) fn read_all(
    disk: &dyn Disk,
    dirs: &LogDirs,
    directories: &[Arc<Directory>],
) -> Result<Vec<RecoveryState>, DirsError> {
    let read = |(dir, directory): (&LogDir, &Arc<Directory>)| {
        if !dir.is_online() {
            return Ok(RecoveryState::default());
        }
        match read_directory(disk, directory) {
            Err(error) if !error.is_temporary() && directory.is_dispensable() => {
                directory.take_offline(&error.to_string());
                Ok(RecoveryState::default())
            }
            read => read,
        }
    };
    dirs.dirs().iter().zip(directories).map(read).collect()
}

fn read_directory(disk: &dyn Disk, directory: &Directory) -> Result<RecoveryState, DirsError> {
    let read = |name| -> Result<checkpoint::Checkpoint, DirsError> {
        let found = checkpoint::read(disk, &directory.path, name)?;
        if let Some(damage) = &found.damage {
            tracing::warn!("{damage}");
        }
        Ok(found)
    };
    let checkpoint::Checkpoint {
        offsets: mut recovery_points,
        gapless,
        log_starts,
        first_segments,
        topic_ids,
        epoch_checksums,
        is_verified,
        ..
    } = read(checkpoint::RECOVERY_POINT)?;
    let log_starts = complete_log_starts(disk, directory, read(checkpoint::LOG_START)?, log_starts);
    let own_rolls = recovery_points.remove(&(checkpoint::OWN_ROLLS.to_owned(), PartitionIndex(0)));
    let mut missing_logs = recovery_points.clone();
    missing_logs.retain(|(topic, index), offset| {
        let path = directory.path.join(log_dir_name(topic, *index));
        *offset > Offset::ZERO && !disk.exists(&path).unwrap_or(false)
    });
    Ok(RecoveryState {
        missing_logs,
        has_own_rolls: own_rolls.is_some(),
        has_verified_recovery_points: is_verified,
        recovery_points: Mutex::new(recovery_points),
        gapless: Mutex::new(gapless),
        first_segments: Mutex::new(first_segments),
        topic_ids: Mutex::new(topic_ids),
        epoch_checksums: Mutex::new(epoch_checksums),
        log_starts: Mutex::new(log_starts),
        log_starts_by_id: LogStartsById::read(disk, &directory.path)?,
        high_watermarks: Mutex::new(read(checkpoint::HIGH_WATERMARK)?.offsets),
        clean: CleanShutdown::read(disk, &directory.path)?.is_some().into(),
    })
}

/// Returns the log start offsets. A lost entry is taken from its copy, which may be a few seconds older. A corrupt one
/// counts only as far as the log's leader epochs agree.
fn complete_log_starts(
    disk: &dyn Disk,
    directory: &Directory,
    found: checkpoint::Checkpoint,
    copies: checkpoint::Offsets,
) -> checkpoint::Offsets {
    let mut starts = copies;
    for ((topic, index), entry) in found.corrupt {
        let log = directory.path.join(log_dir_name(&topic, index));
        let confirmed = first_epoch_start(disk, &log).unwrap_or(Offset::ZERO).min(entry);
        let start = starts.entry((topic.clone(), index)).or_insert(confirmed);
        *start = confirmed.max(*start);
        tracing::warn!(
            "the offset {entry} of {topic}-{index} in {} has a wrong checksum; using {start}",
            checkpoint::LOG_START
        );
    }
    starts.extend(found.offsets);
    starts
}

/// Returns the log start offset at the last write of a log's leader epoch checkpoint.
fn first_epoch_start(disk: &dyn Disk, log: &Path) -> Option<Offset> {
    let text = files::read_text(disk, &log.join(EPOCH_FILE)).ok()??;
    Some(EpochCache::parse(&text).ok()?.entries().first()?.start_offset)
}
