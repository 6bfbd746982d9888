//! The log manager: opens, flushes, cleans, moves and deletes the logs in this node's log directories.
//!
//! Background tasks run in parallel (`tasks.rs`). These rules keep them apart:
//!
//! - A log's claim (`claims.rs`) excludes retention, compaction steps, the switch of a move and the opening of a
//!   log with the same name from each other. Flushes, the copy steps of a move and the scrubber need none: like
//!   fetches, they work on files that they open under the partition's lock.
//! - A directory's checkpoint lock guards all its checkpoint files. The switch of a move holds the target's
//!   until the new name is durable, and never that of the source at the same time.
//! - One cleaner at a time has a log name, and one mover at a time a future log.
//! - Every task holds `is_closed` for reading, so shutdown waits for running tasks and later ones do nothing.
//!
//! Lock order: `is_closed`, a claim, scrubber or repair pass, one checkpoint lock, replica moves, partition.
//! The other locks of this module are held neither during I/O nor while one of those is taken.

pub(crate) mod append;
mod assignments;
mod checkpoints;
mod claims;
mod cleaner;
mod deletion;
mod disk_usage;
mod flusher;
mod known_topics;
mod moves;
mod open;
mod record_times;
mod recovery;
mod repair;
mod retention;
mod scrub;
mod startup;
mod storage_report;
mod tasks;
#[cfg(test)]
mod tests;
mod throttle;
pub(crate) mod time_search;
pub mod topic_config;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

#[doc(hidden)]
pub use cleaner::{CleanerStatus, UncleanableLogs};
pub use disk_usage::DiskUsage;
pub use flusher::FLUSH_CHECK_MS;
pub(crate) use known_topics::KnownTopics;
use ottla_metadata::{Image, TopicImage};
use ottla_protocol::ids::{Monotonic, Now};
use ottla_replication::partition::{Directory, Partition, PartitionId};
use ottla_replication::{LocalLogs, Partitions};
use ottla_rpc::ControllerClient;
use ottla_runtime::{MetadataCache, Scheduler};
use ottla_storage::dirs::{DirsError, LogDirs};
use ottla_storage::{ColdRead, Disk, LogDisk, OpenFiles};
use parking_lot::{Mutex, RwLock};
pub use record_times::RecordTimes;
pub(crate) use recovery::directories;
pub use scrub::ScrubStatus;
pub use startup::{OpenTask, check_not_tiered};
pub(crate) use tasks::DirectoryWork;
pub use tasks::{JobSequence, LogTask};

use self::claims::Claims;
use self::cleaner::Cleaner;
use self::moves::{FutureReplica, Moves};
use self::open::Postponed;
use self::recovery::RecoveryState;
use self::scrub::ScrubSummaries;
use self::storage_report::ReportState;
use self::tasks::{DirectoryState, Task};
use crate::observability::health::HealthIssues;
use crate::observability::metrics::Metrics;

/// The cleaner and the replica moves divide their per-second I/O limit into this many steps.
const STEPS_PER_SECOND: f64 = 10.0;

/// The log manager's blocking work.
pub(crate) enum LogJob {
    Flush(Arc<Partition>),
    Fetch(Arc<Partition>, ColdRead),
    OpenPartitions,
    Task(LogTask),
}

/// A listener for log flushes. A flush can advance the high watermark of a partition without followers.
pub(crate) trait FlushListener: Send + Sync {
    /// Runs after each flush, successful or not, while no lock of the log manager is held.
    fn on_flushed(&self, partition: &Partition);
}

/// The components that the log manager depends on.
pub(crate) struct LogManagerDeps {
    pub(crate) runtime: Arc<dyn Scheduler<LogJob>>,
    pub(crate) cache: Arc<MetadataCache>,
    pub(crate) controller: Arc<dyn ControllerClient>,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) flush_listener: Arc<dyn FlushListener>,
    pub(crate) health: Arc<HealthIssues>,
    pub(crate) metrics: Arc<Metrics>,
}

/// Owns the log directories and the background work on the logs in them.
pub(crate) struct LogManager {
    runtime: Arc<dyn Scheduler<LogJob>>,
    cache: Arc<MetadataCache>,
    controller: Arc<dyn ControllerClient>,
    partitions: Arc<Partitions>,
    flush_listener: Arc<dyn FlushListener>,
    health: Arc<HealthIssues>,
    metrics: Arc<Metrics>,
    disk: Arc<dyn Disk>,
    /// Wraps `disk`, and enforces the limit on open files that all logs share.
    log_disk: LogDisk,
    directories: Vec<Arc<Directory>>,
    /// The state of the background work, in the order of `directories`.
    states: Vec<Arc<DirectoryState>>,
    claims: Claims,
    /// Whether shutdown has closed the logs.
    is_closed: RwLock<bool>,
    /// The checkpoints of the previous process, in the order of `directories`.
    recovery: Vec<RecoveryState>,
    /// The directory locks; `None` after shutdown.
    dirs: Mutex<Option<LogDirs>>,
    known_topics: KnownTopics,
    /// Holds an error from [`LogManager::prepare`] until [`LogManager::finish_opening`] returns it.
    start_error: Mutex<Option<DirsError>>,
    /// Logs that startup recovered and must sync before it serves them.
    recovered: Mutex<Vec<Arc<Partition>>>,
    /// Set once startup has opened its logs. A log opened later is recovered even after a clean shutdown.
    is_serving: AtomicBool,
    postponed: Postponed,
    /// The pending retry of failed AssignReplicasToDirs requests. Retries never stop: without the assignment,
    /// the controller cannot tell which leaderships to move when a directory fails.
    assignment_retry: Arc<Mutex<Option<assignments::Retry>>>,
    cleaner: Cleaner,
    scrub_summaries: ScrubSummaries,
    moves: Moves,
    storage_report: Mutex<ReportState>,
}

impl LogManager {
    /// Reads the checkpoints of `directories`. No log is open yet.
    pub(crate) fn open(
        deps: LogManagerDeps,
        disk: Arc<dyn Disk>,
        open_files: Arc<OpenFiles>,
        dirs: LogDirs,
        directories: Vec<Arc<Directory>>,
        known_topics: KnownTopics,
    ) -> Result<Self, DirsError> {
        Ok(Self {
            cleaner: Cleaner::new(Arc::clone(&deps.health), deps.runtime.monotonic()),
            runtime: deps.runtime,
            cache: deps.cache,
            controller: deps.controller,
            partitions: deps.partitions,
            flush_listener: deps.flush_listener,
            health: deps.health,
            metrics: deps.metrics,
            recovery: recovery::read_all(&*disk, &dirs, &directories)?,
            log_disk: LogDisk::new(Arc::clone(&disk), open_files),
            states: (0..)
                .zip(&directories)
                .map(|(at, dir)| DirectoryState::new(at, dir, &*disk))
                .collect(),
            disk,
            claims: Claims::default(),
            is_closed: RwLock::new(false),
            scrub_summaries: ScrubSummaries::new(directories.len()),
            directories,
            dirs: Mutex::new(Some(dirs)),
            known_topics,
            start_error: Mutex::default(),
            recovered: Mutex::default(),
            is_serving: AtomicBool::new(false),
            postponed: Postponed::default(),
            assignment_retry: Arc::default(),
            moves: Moves::default(),
            storage_report: Mutex::default(),
        })
    }

    pub(crate) fn disk(&self) -> &dyn Disk {
        &*self.disk
    }

    pub(crate) fn open_files_max(&self) -> usize {
        self.log_disk.open_files.max()
    }

    pub(crate) fn future_replicas(&self) -> Vec<FutureReplica> {
        self.moves.future_replicas()
    }

    /// Whether the logs that existed at startup are open.
    pub(crate) fn is_serving(&self) -> bool {
        self.is_serving.load(Ordering::Acquire)
    }

    /// Ends startup: from now on, the metadata publisher opens the logs of new replicas.
    pub(crate) fn set_serving(&self) {
        self.is_serving.store(true, Ordering::Release);
    }

    /// Loads a log range into the page cache in the background, unless the partition is already loading one.
    pub(crate) fn load_cold(&self, partition: &Arc<Partition>, cold: ColdRead) {
        if partition.begin_cold_read() {
            self.runtime.submit(LogJob::Fetch(Arc::clone(partition), cold));
        }
    }

    pub(crate) fn configure_topic(&self, image: &Image, topic: &TopicImage) {
        let config = self.cache.config();
        let topic_config = Arc::new(topic_config::config(image, &config, &topic.name));
        for (index, _) in topic.partitions() {
            if let Some(partition) = self.partitions.get(topic.id, index.0) {
                let jitter = self.runtime.random();
                let log_config = topic_config::log_config(&topic_config, &config, jitter);
                let was_tiered = partition.topic_config().tiering().is_some();
                partition.configure(log_config, Arc::clone(&topic_config));
                if was_tiered != topic_config.tiering().is_some() {
                    // A tiered log derives its start offset from its leader epochs, which may be stale on disk.
                    // The retention pass repeats the request if a running flush has captured the stale ones.
                    self.request_flush(&partition);
                    self.request_retention_of(&partition);
                }
            }
        }
    }

    /// Submits a flush of the partition, unless one is running.
    fn request_flush(&self, partition: &Arc<Partition>) {
        if partition.request_flush() {
            self.runtime.submit(LogJob::Flush(Arc::clone(partition)));
        }
    }

    /// Submits the next step of a cleaner, scrubber or mover, after `wait_ms` if that is positive.
    fn submit_step(&self, wait_ms: i64, task: Task) {
        if wait_ms <= 0 {
            self.runtime.submit(task.into());
        } else {
            self.runtime.submit_after(wait_ms, task.into());
        }
    }

    /// Returns the whole milliseconds until `at`; 0 if it has passed.
    fn millis_until(&self, at: Monotonic) -> i64 {
        i64::try_from(at.since(self.runtime.monotonic()).as_millis()).unwrap_or(i64::MAX)
    }

    /// Stops the background work, closes every log and writes the checkpoints.
    pub(crate) fn close_logs(&self, now: Now) {
        *self.is_closed.write() = true;
        self.cleaner.stop();
        self.states.iter().for_each(|state| state.scrubber.stop());
        self.moves.stop(self.runtime.now());
        self.close_partitions(now);
        self.states.iter().for_each(|state| state.repairer.stop(self));
    }
}

impl LocalLogs for LogManager {
    fn directories(&self) -> &[Arc<Directory>] {
        &self.directories
    }

    fn flush(&self, partition: &Arc<Partition>) {
        Self::flush(self, partition);
    }

    fn checkpoint_recovery_points(&self) {
        self.run_all(DirectoryWork::RecoveryPoints);
    }

    fn checkpoint_directory(&self, directory: &Directory) -> bool {
        let is_closed = self.is_closed.read();
        let state = self.state_of(directory).filter(|_| !*is_closed);
        state.is_some_and(|state| self.checkpoint_log_offsets(state))
    }
}

fn id(partition: &Partition) -> PartitionId {
    (partition.name.topic_id, partition.name.index)
}
