//! A log directory, and which of its checkpoints are to be written.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use bytestring::ByteString;
use ottla_config::BrokerConfig;
use ottla_protocol::Uuid;
use ottla_protocol::ids::PartitionIndex;
use ottla_runtime::Runtime;
use ottla_storage::dirs::DirsError;
use parking_lot::Mutex;

/// A log directory as its partitions see it. Once offline it stays so until a restart has recovered
/// it: after a failed fsync, pages may be marked clean that never reached the disk.
pub struct Directory {
    /// Its id in `meta.properties`.
    pub id: Uuid,
    /// Its path, as configured.
    pub path: PathBuf,
    purpose: Purpose,
    node: Arc<NodeDirs>,
    /// A write found no space, and none has been freed since.
    is_full: AtomicBool,
    /// A disk operation has not returned for half of `log.dir.failure.timeout.ms`.
    is_hung: AtomicBool,
    offline: OnceLock<String>,
    /// A stop did not wait until every log was synced.
    unclean: AtomicBool,
    /// Partitions whose flush was refused and has not succeeded since.
    refused: Mutex<BTreeSet<PartitionId>>,
    /// Partitions with records that no flush is asked for, each once.
    unsynced: Mutex<Vec<PartitionId>>,
    /// Held while its checkpoints are written: partitions of deleted topics that they may name.
    pub checkpoints: Mutex<BTreeSet<(ByteString, PartitionIndex)>>,
    /// What its checkpoints do not say yet.
    pub changed: Changed,
}

/// What a directory stores.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// One of `log.dirs`, with or without the metadata log.
    Replicas,
    /// A `metadata.log.dir` outside `log.dirs`.
    Metadata,
    /// The same with replicas that an earlier release placed there. They stay in service; no new ones join them.
    MetadataWithReplicas,
}

/// Whether `id` names a directory. The first hundred ids mean unassigned, lost and the like (KIP-858).
pub fn is_directory_id(id: Uuid) -> bool {
    u128::from_be_bytes(id.0) >= 100
}

/// What the node needs of its directories to go on.
pub struct NodeDirs {
    env: Arc<dyn Runtime>,
    /// `metadata.log.dir`.
    metadata: PathBuf,
    /// `log.dirs`, without those that failed.
    data: Mutex<BTreeSet<PathBuf>>,
}

/// Topic id and index.
pub type PartitionId = (Uuid, PartitionIndex);

/// Which checkpoints of a directory are to be written: set by what changes an offset, taken by who
/// writes.
#[derive(Debug, Default)]
pub struct Changed {
    high_watermarks: AtomicBool,
    recovery_points: AtomicBool,
    log_starts: AtomicBool,
    /// The directory stalled or recovered, which its followers have not reported to their leaders yet.
    condition: AtomicBool,
}

impl Changed {
    /// A high watermark moved. Cheap where it is set already.
    pub fn high_watermark(&self) {
        set(&self.high_watermarks);
    }

    /// A recovery point moved.
    pub fn recovery_point(&self) {
        set(&self.recovery_points);
    }

    /// A log start offset moved.
    pub fn log_start(&self) {
        set(&self.log_starts);
    }

    /// A partition came or went.
    pub fn everything(&self) {
        [&self.high_watermarks, &self.recovery_points, &self.log_starts].into_iter().for_each(set);
    }

    /// Whether recovery points are to be written.
    pub fn has_recovery_points(&self) -> bool {
        self.recovery_points.load(Ordering::Relaxed)
    }

    /// The followers in the directory have to report its condition again.
    pub fn condition(&self) {
        set(&self.condition);
    }

    pub(crate) fn take_condition(&self) -> bool {
        self.condition.swap(false, Ordering::AcqRel)
    }

    /// Clears the flag of the log start offset checkpoint. Returns whether it was set.
    pub fn take_log_starts(&self) -> bool {
        self.log_starts.swap(false, Ordering::AcqRel)
    }

    /// Clears the flag of the high watermark checkpoint. Returns whether it was set.
    pub fn take_high_watermarks(&self) -> bool {
        self.high_watermarks.swap(false, Ordering::AcqRel)
    }

    /// Clears the flag of the recovery point checkpoint. Returns whether it was set.
    pub fn take_recovery_points(&self) -> bool {
        self.recovery_points.swap(false, Ordering::AcqRel)
    }
}

fn set(flag: &AtomicBool) {
    if !flag.load(Ordering::Relaxed) {
        flag.store(true, Ordering::Release);
    }
}

impl Directory {
    /// A directory that is online.
    pub fn new(id: Uuid, path: PathBuf, purpose: Purpose, node: &Arc<NodeDirs>) -> Arc<Self> {
        Arc::new(Self {
            id,
            path,
            purpose,
            node: Arc::clone(node),
            is_full: AtomicBool::new(false),
            is_hung: AtomicBool::new(false),
            offline: OnceLock::new(),
            unclean: AtomicBool::new(false),
            refused: Mutex::default(),
            unsynced: Mutex::default(),
            checkpoints: Mutex::default(),
            changed: Changed::default(),
        })
    }

    /// Whether the controller and clients know it as a log directory.
    pub fn holds_replicas(&self) -> bool {
        self.purpose != Purpose::Metadata
    }

    /// Whether replicas may be created in it or moved to it.
    pub fn accepts_replicas(&self) -> bool {
        self.purpose == Purpose::Replicas
    }

    /// Whether this is `metadata.log.dir`.
    pub fn has_metadata_log(&self) -> bool {
        self.path == self.node.metadata
    }

    /// Whether the node can run without it.
    pub fn is_dispensable(&self) -> bool {
        !self.has_metadata_log() && self.node.data.lock().len() > 1
    }

    /// Whether it is full or hung. Unlike being offline, this ends without a restart.
    pub fn is_stalled(&self) -> bool {
        self.is_full() || self.is_hung.load(Ordering::Acquire)
    }

    /// Whether a write found no disk space and none has been freed since.
    pub fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Acquire)
    }

    /// Marks the directory as full or not. A change wakes the lifecycle and the replica fetchers.
    pub fn set_full(&self, is_full: bool) {
        self.set_condition(&self.is_full, is_full);
    }

    /// Returns whether that is a change.
    pub fn set_hung(&self, is_hung: bool) -> bool {
        self.set_condition(&self.is_hung, is_hung)
    }

    fn set_condition(&self, condition: &AtomicBool, value: bool) -> bool {
        let is_change = condition.swap(value, Ordering::AcqRel) != value;
        if is_change {
            self.changed.condition.store(true, Ordering::Release);
            self.node.wake_timers();
        }
        is_change
    }

    /// Why it is offline, if it is.
    #[must_use]
    pub fn offline(&self) -> Option<&str> {
        self.offline.get().map(String::as_str)
    }

    /// The next start is to recover the logs.
    pub fn leave_unclean(&self) {
        self.unclean.store(true, Ordering::Relaxed);
    }

    /// Why the directory is not to be marked as closed in order, if so.
    pub fn why_unclean(&self) -> Option<&str> {
        let unclean = self.unclean.load(Ordering::Relaxed);
        self.offline().or(unclean.then_some("it was not synced"))
    }

    /// A flush of this partition was refused for want of room or open files: the log says so when it
    /// begins.
    pub fn flush_refused(&self, id: PartitionId, error: &std::io::Error) {
        let mut refused = self.refused.lock();
        if refused.is_empty() {
            let path = self.path.display();
            tracing::warn!(
                "failed to flush logs in {path}: {error}; retrying until the flush succeeds"
            );
        }
        refused.insert(id);
        if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) {
            self.set_full(true);
        }
    }

    /// A flush of this partition succeeded, or it needs none any more.
    pub fn flush_done(&self, id: PartitionId) {
        let mut refused = self.refused.lock();
        if refused.remove(&id) && refused.is_empty() {
            tracing::info!("flushes in {} succeed again", self.path.display());
        }
    }

    /// Notes a partition that has records which no flush is asked for.
    pub fn add_unsynced(&self, id: PartitionId) {
        self.unsynced.lock().push(id);
    }

    /// Whether there are such partitions.
    pub fn has_unsynced(&self) -> bool {
        !self.unsynced.lock().is_empty()
    }

    /// Takes them; who still has such records is to be added again.
    pub fn take_unsynced(&self) -> Vec<PartitionId> {
        std::mem::take(&mut *self.unsynced.lock())
    }

    /// Handles the failure of a cleanup that the next start repeats: takes the directory offline, unless the
    /// process only ran out of file descriptors.
    pub fn cleanup_failed(&self, what: &str, error: &DirsError) {
        if error.is_out_of_files() {
            tracing::warn!("{what}: {error}; raise the open file limit; the next start retries");
        } else {
            self.take_offline(&format!("{what}: {error}"));
        }
    }

    /// Takes it offline; the first reason stays. Ends the node if that cannot go on without it.
    pub fn take_offline(&self, reason: &str) {
        if self.offline.set(reason.to_owned()).is_ok() {
            tracing::error!(
                directory = %self.path.display(),
                "log directory is offline: {reason}; its partitions reject requests until a \
                 restart recovers it"
            );
            self.node.failed(&self.path, reason);
        }
    }
}

impl std::fmt::Debug for Directory {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { id, path, offline, .. } = self;
        f.debug_tuple("Directory").field(id).field(path).field(offline).finish()
    }
}

impl NodeDirs {
    /// Those that `config` names, all of them usable.
    pub fn new(env: Arc<dyn Runtime>, config: &BrokerConfig) -> Arc<Self> {
        let data = Mutex::new(config.log_dirs().iter().map(PathBuf::from).collect());
        Arc::new(Self { env, metadata: config.metadata_log_dir().into(), data })
    }

    /// Whether `path` is one of `log.dirs` and has not failed.
    pub fn is_log_dir(&self, path: &Path) -> bool {
        self.data.lock().contains(path)
    }

    /// Lets the broker lifecycle and the replica fetchers react to a directory's new condition.
    fn wake_timers(&self) {
        let now = self.env.monotonic();
        self.env.schedule_control(now);
        self.env.schedule(now);
    }

    fn failed(&self, path: &Path, reason: &str) {
        self.wake_timers();
        let none_left = {
            let mut data = self.data.lock();
            data.remove(path) && data.is_empty()
        };
        let what = if path == self.metadata {
            "the metadata log directory (metadata.log.dir) has failed"
        } else if none_left {
            "all log directories (log.dirs) have failed"
        } else {
            return;
        };
        self.env.exit(&format!(
            "{what}: {reason}; exiting. Repair the disk and restart the node to recover the logs"
        ));
    }
}
