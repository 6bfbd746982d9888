//! The health of a log directory, and which of its checkpoint files are out of date.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::ops::DerefMut;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use bytestring::ByteString;
use ottla_config::BrokerConfig;
use ottla_locks::Mutex;
use ottla_metadata::Demand;
use ottla_protocol::Uuid;
use ottla_protocol::ids::{Offset, PartitionIndex};
use ottla_runtime::Runtime;
use ottla_storage::dirs::DirsError;

/// A log directory. Once offline, it stays offline until a restart recovers it: after a failed fsync, the
/// kernel may mark pages clean that never reached the disk.
pub struct Directory {
    /// The directory id from `meta.properties`.
    pub id: Uuid,
    /// The configured path.
    pub path: PathBuf,
    purpose: Purpose,
    node: Arc<NodeDirs>,
    /// Whether a write failed for lack of disk space, and no space has been freed since.
    is_full: AtomicBool,
    /// Whether the last check found little free space.
    is_low: AtomicBool,
    /// Whether an operation that blocks requests has not returned for half of `log.dir.failure.timeout.ms`.
    is_hung: AtomicBool,
    /// The same for any operation, including an fsync that no request waits for.
    is_sync_hung: AtomicBool,
    /// Whether the ISR check has been unable to lock one of its partitions for seconds.
    blocks_partition: AtomicBool,
    offline: OnceLock<String>,
    on_failure: OnceLock<Box<dyn Fn() + Send + Sync>>,
    /// Whether shutdown stopped waiting before every log was synced.
    unclean: AtomicBool,
    /// Never cleared, so that it also covers a log that has moved to another directory.
    pub(super) had_log_ahead: AtomicBool,
    /// Partitions whose last flush failed for lack of disk space or file descriptors.
    deferred_flushes: Mutex<BTreeSet<PartitionId>>,
    /// Partitions that have needed an unreadable page, until the broker lifecycle takes them.
    failed_reads: Mutex<BTreeMap<PartitionId, Demand>>,
    /// The offsets at which partitions are damaged, until the replica manager takes them.
    damage: Mutex<BTreeMap<(PartitionId, Offset), Demand>>,
    /// Partitions that await a background flush, each listed once.
    unsynced: Mutex<Vec<PartitionId>>,
    /// Followers whose log start offset changed outside a fetch, until their fetchers read it.
    pub(crate) unreported_log_starts: Mutex<BTreeSet<PartitionId>>,
    /// Locked while checkpoints are written. The set holds the deleted partitions that a checkpoint file may
    /// still list.
    checkpoints: Mutex<BTreeSet<(ByteString, PartitionIndex)>>,
    /// The checkpoint files that are out of date.
    pub changed: DirtyFlags,
}

/// Whether a directory stores replicas, the metadata log, or both.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// One of `log.dirs`, with or without the metadata log.
    Replicas,
    /// A `metadata.log.dir` outside `log.dirs`.
    Metadata,
    /// A `metadata.log.dir` outside `log.dirs` that holds replicas created by an earlier release. These
    /// replicas stay in service, but no new ones are added.
    MetadataWithReplicas,
}

/// Whether `id` identifies a real directory. The first hundred ids are reserved, e.g. for "lost" (KIP-858).
pub fn is_directory_id(id: Uuid) -> bool {
    u128::from_be_bytes(id.0) >= 100
}

/// The directories that the node depends on. The node exits if the metadata directory or all `log.dirs` fail.
pub struct NodeDirs {
    runtime: Arc<dyn Runtime>,
    /// The path of `metadata.log.dir`.
    metadata: PathBuf,
    /// The entries of `log.dirs` that have not failed.
    data: Mutex<BTreeSet<PathBuf>>,
}

/// A partition's topic id and index.
pub type PartitionId = (Uuid, PartitionIndex);

/// The dirty flags of a directory's checkpoint files. Offset changes set them; the writer clears them.
#[derive(Debug, Default)]
pub struct DirtyFlags {
    high_watermarks: AtomicBool,
    recovery_points: AtomicBool,
    log_starts: AtomicBool,
    /// Set when the directory becomes or stops being full or hung, until the replica fetchers report that.
    condition: AtomicBool,
}

impl DirtyFlags {
    /// Marks the high watermark checkpoint dirty. Cheap if it already is.
    pub fn high_watermark(&self) {
        set(&self.high_watermarks);
    }

    /// Marks the recovery point checkpoint dirty.
    pub fn recovery_point(&self) {
        set(&self.recovery_points);
    }

    /// Marks the log start offset checkpoint dirty.
    pub fn log_start(&self) {
        set(&self.log_starts);
    }

    /// Marks all three checkpoints dirty, as when a partition is added or removed.
    pub fn everything(&self) {
        [&self.high_watermarks, &self.recovery_points, &self.log_starts].into_iter().for_each(set);
    }

    /// Whether the high watermark checkpoint is dirty.
    pub fn has_high_watermarks(&self) -> bool {
        self.high_watermarks.load(Ordering::Relaxed)
    }

    /// Whether the recovery point checkpoint is dirty.
    pub fn has_recovery_points(&self) -> bool {
        self.recovery_points.load(Ordering::Relaxed)
    }

    /// Makes the follower replicas in the directory tell their leaders again whether it is full or hung.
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
    /// Creates an online directory.
    pub fn new(id: Uuid, path: PathBuf, purpose: Purpose, node: &Arc<NodeDirs>) -> Arc<Self> {
        Arc::new(Self {
            id,
            path,
            purpose,
            node: Arc::clone(node),
            is_full: AtomicBool::new(false),
            is_low: AtomicBool::new(false),
            is_hung: AtomicBool::new(false),
            is_sync_hung: AtomicBool::new(false),
            blocks_partition: AtomicBool::new(false),
            offline: OnceLock::new(),
            on_failure: OnceLock::new(),
            unclean: AtomicBool::new(false),
            had_log_ahead: AtomicBool::new(false),
            deferred_flushes: Mutex::default(),
            failed_reads: Mutex::default(),
            damage: Mutex::default(),
            unsynced: Mutex::default(),
            unreported_log_starts: Mutex::default(),
            checkpoints: Mutex::default(),
            changed: DirtyFlags::default(),
        })
    }

    /// Whether the directory is reported to the controller and to clients as a log directory.
    pub fn holds_replicas(&self) -> bool {
        self.purpose != Purpose::Metadata
    }

    /// Whether replicas may be created in or moved to the directory.
    pub fn accepts_replicas(&self) -> bool {
        self.purpose == Purpose::Replicas
    }

    /// Whether this is `metadata.log.dir`.
    pub(crate) fn has_metadata_log(&self) -> bool {
        self.path == self.node.metadata
    }

    /// Whether the node can keep running if this directory fails.
    pub fn is_dispensable(&self) -> bool {
        !self.has_metadata_log() && self.node.data.lock().len() > 1
    }

    /// Whether the directory is full or hung. Unlike being offline, this can end without a restart.
    pub fn is_stalled(&self) -> bool {
        self.is_full.load(Ordering::Acquire) || self.is_hung.load(Ordering::Acquire)
    }

    /// Marks the directory as full or not. A change wakes the broker lifecycle and the replica fetchers.
    pub fn set_full(&self, is_full: bool) {
        self.set_condition(&self.is_full, is_full);
    }

    /// Whether the directory is full, or nearly so.
    pub(super) fn is_low_on_space(&self) -> bool {
        self.is_low.load(Ordering::Acquire) || self.is_full.load(Ordering::Acquire)
    }

    /// Records the result of a check of the free space. Returns whether the state changed.
    pub fn set_low_on_space(&self, is_low: bool) -> bool {
        self.is_low.swap(is_low, Ordering::AcqRel) != is_low
    }

    /// Marks the directory as hung or not. Returns whether the state changed.
    pub fn set_hung(&self, is_hung: bool) -> bool {
        self.set_condition(&self.is_hung, is_hung)
    }

    /// Whether a disk operation has held the lock of one of the directory's partitions for seconds.
    pub fn blocks_partition(&self) -> bool {
        self.blocks_partition.load(Ordering::Acquire)
    }

    pub(crate) fn set_blocks_partition(&self, blocks: bool) {
        self.blocks_partition.store(blocks, Ordering::Release);
    }

    /// Marks the directory's fsyncs as hung or not. Returns whether the state changed.
    pub fn set_sync_hung(&self, is_hung: bool) -> bool {
        self.set_condition(&self.is_sync_hung, is_hung)
    }

    /// Whether a hung operation blocks requests.
    pub fn is_hung(&self) -> bool {
        self.is_hung.load(Ordering::Acquire)
    }

    /// Whether the directory is stalled at least for the logs with `flush.messages=1`.
    pub fn is_stalled_for_syncs(&self) -> bool {
        self.is_stalled() || self.is_sync_hung.load(Ordering::Acquire)
    }

    fn set_condition(&self, condition: &AtomicBool, value: bool) -> bool {
        let is_change = condition.swap(value, Ordering::AcqRel) != value;
        if is_change {
            self.changed.condition.store(true, Ordering::Release);
            self.node.wake_timers();
        }
        is_change
    }

    /// Returns the reason why the directory is offline; `None` if it is online.
    #[must_use]
    pub fn offline(&self) -> Option<&str> {
        self.offline.get().map(String::as_str)
    }

    /// Whether a log here has had a higher leader epoch than the metadata since startup.
    pub fn had_log_ahead(&self) -> bool {
        self.had_log_ahead.load(Ordering::Acquire)
    }

    /// Prevents a clean shutdown marker, so that the next start recovers the logs.
    pub fn mark_unclean(&self) {
        self.unclean.store(true, Ordering::Relaxed);
    }

    /// Returns the reason why the clean shutdown marker must not be written, if any.
    pub fn unclean_reason(&self) -> Option<&str> {
        let unclean = self.unclean.load(Ordering::Relaxed);
        self.offline().or(unclean.then_some("it was not synced"))
    }

    /// Records a flush that failed for lack of disk space or file descriptors. Warns once until all succeed.
    pub fn flush_deferred(&self, id: PartitionId, error: &std::io::Error) {
        let mut deferred_flushes = self.deferred_flushes.lock();
        if deferred_flushes.is_empty() {
            let path = self.path.display();
            tracing::warn!(
                "failed to flush logs in {path}: {error}; retrying until the flush succeeds"
            );
        }
        deferred_flushes.insert(id);
        if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) {
            self.set_full(true);
        }
    }

    /// Records that a partition's flush succeeded or is no longer needed.
    pub fn flush_done(&self, id: PartitionId) {
        let mut deferred_flushes = self.deferred_flushes.lock();
        if deferred_flushes.remove(&id) && deferred_flushes.is_empty() {
            tracing::info!("flushes in {} succeed again", self.path.display());
        }
    }

    /// Records that a partition has needed an unreadable page. The next heartbeat reports that.
    pub(super) fn on_failed_read(&self, id: PartitionId, demand: Demand) {
        let mut failed_reads = self.failed_reads.lock();
        let highest = failed_reads.entry(id).or_insert(demand);
        *highest = demand.max(*highest);
    }

    /// Returns the partitions that have needed an unreadable page since the last call.
    pub fn take_failed_reads(&self) -> BTreeMap<PartitionId, Demand> {
        std::mem::take(&mut *self.failed_reads.lock())
    }

    /// Records damage in a partition, and wakes the replica manager.
    pub(super) fn on_damage(&self, place: (PartitionId, Offset), demand: Demand) {
        self.damage
            .lock()
            .entry(place)
            .and_modify(|highest| *highest = demand.max(*highest))
            .or_insert(demand);
        self.node.runtime.schedule(self.node.runtime.monotonic());
    }

    pub(crate) fn take_damage(&self) -> BTreeMap<(PartitionId, Offset), Demand> {
        std::mem::take(&mut *self.damage.lock())
    }

    /// Queues a partition for a background flush.
    pub fn add_unsynced(&self, id: PartitionId) {
        self.unsynced.lock().push(id);
    }

    /// Whether any partition awaits a background flush.
    pub fn has_unsynced(&self) -> bool {
        !self.unsynced.lock().is_empty()
    }

    /// Drains the background flush queue. The caller must add back the partitions that remain unsynced.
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

    /// Sets the action that runs when the directory goes offline, before the node may exit. It runs under
    /// the caller's locks. Only the first call has an effect.
    pub fn on_failure(&self, action: impl Fn() + Send + Sync + 'static) {
        self.on_failure.get_or_init(|| Box::new(action));
    }

    /// Takes the directory offline and records the first reason. Exits if the node cannot run without it.
    pub fn take_offline(&self, reason: &str) {
        if self.offline.set(reason.to_owned()).is_ok() {
            tracing::error!(
                directory = %self.path.display(),
                "log directory is offline: {reason}; its partitions reject requests until a \
                 restart recovers it"
            );
            self.on_failure.get().inspect(|action| action());
            self.node.failed(&self.path, reason);
        }
    }

    /// Takes the lock for writing checkpoints. It holds the deleted partitions that a checkpoint file may still list.
    pub fn lock_checkpoints(
        &self,
    ) -> impl DerefMut<Target = BTreeSet<(ByteString, PartitionIndex)>> {
        self.checkpoints.lock()
    }
}

impl std::fmt::Debug for Directory {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { id, path, offline, .. } = self;
        f.debug_tuple("Directory").field(id).field(path).field(offline).finish()
    }
}

impl NodeDirs {
    /// Creates the set from `config`, with every directory online.
    pub fn new(runtime: Arc<dyn Runtime>, config: &BrokerConfig) -> Arc<Self> {
        let data = Mutex::new(config.log_dirs().iter().map(PathBuf::from).collect());
        Arc::new(Self { runtime, metadata: config.metadata_log_dir().into(), data })
    }

    /// Whether `path` is one of `log.dirs` and has not failed.
    pub fn is_log_dir(&self, path: &Path) -> bool {
        self.data.lock().contains(path)
    }

    /// Wakes the broker lifecycle and the replica fetchers after a directory's health changed.
    fn wake_timers(&self) {
        let now = self.runtime.monotonic();
        self.runtime.schedule_control(now);
        self.runtime.schedule(now);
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
        self.runtime.exit(&format!(
            "{what}: {reason}; exiting. Fix that cause and restart the node to recover the logs"
        ));
    }
}
