//! The directories, replicas and scheduler that the log manager's components share. It calls none of them.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::disk_usage::is_full;
use ottla_config::keys;
use ottla_protocol::ids::{Monotonic, Now};
use ottla_replication::Partitions;
use ottla_replication::partition::{Directory, PAUSE_PATIENCE, Partition, PartitionId};
use ottla_runtime::{MetadataCache, Scheduler};
use ottla_storage::{Disk, LogDisk};

use super::LogJob;
use super::claims::Claims;
use super::postponed::Postponed;
use super::recovery::RecoveryState;
use super::tasks::{DirectoryState, DirectoryWork, Task};
use crate::observability::health::HealthIssues;

pub(super) struct LogContext {
    pub(super) runtime: Arc<dyn Scheduler<LogJob>>,
    pub(super) cache: Arc<MetadataCache>,
    pub(super) partitions: Arc<Partitions>,
    pub(super) health: Arc<HealthIssues>,
    pub(super) disk: Arc<dyn Disk>,
    /// Wraps `disk`, and enforces the limit on open files that all logs share.
    pub(super) log_disk: LogDisk,
    pub(super) directories: Vec<Arc<Directory>>,
    /// The state of the background work, in the order of `directories`.
    pub(super) states: Vec<Arc<DirectoryState>>,
    /// The checkpoints of the previous process, in the order of `directories`.
    pub(super) recovery: Vec<RecoveryState>,
    pub(super) claims: Claims,
    /// The logs that have moved, while their old directory still has a log of that name.
    pub(super) vacating: Claims,
    /// Set once startup has opened its logs. A log opened later is recovered even after a clean shutdown.
    pub(super) is_serving: AtomicBool,
    /// Whether the recovery points have passed every record that an earlier process wrote. Shutdown clears it, so that
    /// the files are then exactly Kafka's.
    pub(super) has_own_rolls: AtomicBool,
    pub(super) postponed: Postponed,
}

impl LogContext {
    /// Whether an operation in the directory has hung for a tenth of `log.dir.failure.timeout.ms`, and at
    /// least a second. The metadata publisher then starts no other one there.
    pub(super) fn is_unresponsive(&self, dir: &Path) -> bool {
        let timeout_ms = self.cache.config().get(keys::LOG_DIR_FAILURE_TIMEOUT_MS);
        self.is_serving()
            && self.runtime.disk_stall(dir)
                > Duration::from_millis((timeout_ms.unsigned_abs() / 10).max(1000))
    }

    /// Whether an operation other than an fsync has been running in the directory for [`PAUSE_PATIENCE`].
    pub(super) fn is_paused(&self, dir: &Path) -> bool {
        self.is_serving() && self.runtime.disk_pause(dir) >= PAUSE_PATIENCE
    }

    /// Whether a doubtful wall clock must delete nothing in the directory. A full disk overrides that.
    pub(super) fn suspends_expiry(&self, directory: &Directory, now: Now) -> bool {
        self.cache.clock().suspends_expiry(now) && !self.is_full(directory)
    }

    pub(super) fn is_full(&self, directory: &Directory) -> bool {
        self.state_of(directory).is_some_and(|state| is_full(self, state))
    }

    pub(super) fn disk(&self) -> &dyn Disk {
        &*self.disk
    }

    pub(super) fn is_serving(&self) -> bool {
        self.is_serving.load(Ordering::Acquire)
    }

    /// Submits a flush of the partition, unless one is running.
    pub(super) fn request_flush(&self, partition: &Arc<Partition>) {
        if partition.request_flush() {
            self.runtime.submit(LogJob::Flush(Arc::clone(partition)));
        }
    }

    /// Submits the next step of a cleaner, scrubber or mover, after `wait_ms` if that is positive.
    pub(super) fn submit_step(&self, wait_ms: i64, task: Task) {
        if wait_ms <= 0 {
            self.runtime.submit(task.into());
        } else {
            self.runtime.submit_after(wait_ms, task.into());
        }
    }

    /// Returns the whole milliseconds until `at`; 0 if it has passed.
    pub(super) fn millis_until(&self, at: Monotonic) -> i64 {
        i64::try_from(at.since(self.runtime.monotonic()).as_millis()).unwrap_or(i64::MAX)
    }

    /// Queues `work` for a directory, unless it is queued already.
    pub(super) fn submit_work(&self, state: &Arc<DirectoryState>, work: DirectoryWork) {
        if state.mark_queued(work) {
            self.runtime.submit(Task::Directory(Arc::clone(state), work).into());
        }
    }

    pub(super) fn state_of(&self, directory: &Directory) -> Option<&Arc<DirectoryState>> {
        self.states.iter().find(|state| state.directory.path == directory.path)
    }

    /// Returns a snapshot of the replicas in a directory. A move may take one elsewhere at any time.
    pub(super) fn replicas_in(&self, directory: &Directory) -> Vec<Arc<Partition>> {
        self.partitions.all_in(directory.id)
    }

    /// Returns the local replica of a partition, if it is in `directory`.
    pub(super) fn replica_in(
        &self,
        directory: &Directory,
        (topic_id, index): PartitionId,
    ) -> Option<Arc<Partition>> {
        self.partitions.get(topic_id, index.0).filter(|found| found.directory().id == directory.id)
    }

    /// Whether `cordoned.log.dirs` excludes the directory from new replicas.
    pub(super) fn is_cordoned(&self, directory: &Directory) -> bool {
        let config = self.cache.config();
        let cordoned = config.get(keys::CORDONED_LOG_DIRS);
        cordoned.iter().any(|path| path == "*" || *directory.path == *path.as_str())
    }
}
