//! The log manager: opens, flushes, cleans, moves and deletes the logs in this node's log directories.
//!
//! Its counterpart is Kafka's `LogManager`. Each kind of background work is a component, which calls only the
//! components that `LogManager::open` passes to it.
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
mod blocked_workers;
mod checkpoints;
mod claims;
mod cleaner;
mod clock_hold;
mod context;
mod damage;
mod deletion;
mod disk_usage;
mod flusher;
mod hanging_transactions;
mod known_topics;
mod log_starts_by_id;
mod moves;
mod open;
mod postponed;
mod preferred_dirs;
mod read_policy;
mod record_times;
mod recovery;
mod rejections;
mod removed_replicas;
mod repair;
mod repair_status;
mod restart_proof;
mod retention;
mod scrub;
mod shutdown;
mod space_advice;
mod startup;
mod storage_report;
mod tasks;
#[cfg(test)]
mod tests;
mod throttle;
pub(crate) mod time_search;
pub mod topic_config;
mod truncated_records;
mod unreadable;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use self::clock_hold::ClockHold;
use self::hanging_transactions::HangingTransactions;
use self::read_policy::NodeReadPolicy;
pub use self::tasks::DirectoryWork;
use self::truncated_records::TruncatedRecords;
pub(crate) use cleaner::CleanerStatus;
pub(crate) use disk_usage::DiskUsage;
pub(crate) use flusher::FLUSH_CHECK_MS;
pub(crate) use known_topics::KnownTopics;
pub(crate) use open::NewReplica;
use ottla_config::TopicSettings;
use ottla_locks::{Mutex, RwLock};
use ottla_metadata::{Image, TopicImage};
use ottla_replication::partition::{Directory, Endangered, Partition, PartitionId};
use ottla_replication::{LocalLogs, Partitions};
use ottla_runtime::rpc::ControllerClient;
use ottla_runtime::{MetadataCache, Scheduler};
use ottla_storage::dirs::{DirsError, LogDirs};
use ottla_storage::{ColdRead, Disk, LogDisk, LogSettings, OpenFiles, UnreadablePages};
pub use record_times::RecordTimes;
pub(crate) use recovery::directories;
pub(crate) use retention::Retention;
pub(crate) use scrub::ScrubStatus;
pub use startup::{OpenTask, check_not_tiered};
pub(crate) use tasks::BackgroundTask;
pub use tasks::JobSequence;

use self::assignments::Assignments;
use self::checkpoints::Checkpoints;
use self::claims::Claims;
use self::cleaner::Cleaner;
use self::context::LogContext;
use self::deletion::Deleter;
use self::disk_usage::DiskMonitor;
use self::flusher::Flusher;
use self::moves::Moves;
use self::postponed::Postponed;
use self::preferred_dirs::PreferredDirs;
pub(crate) use self::rejections::RejectedTopic;
use self::rejections::Rejections;
use self::restart_proof::RestartProof;
use self::scrub::Scrubber;
use self::storage_report::StorageReporter;
use self::tasks::DirectoryState;
use self::unreadable::UnreadableSegments;
use crate::observability::health::HealthIssues;
use crate::observability::metrics::Metrics;

/// The cleaner and the replica moves divide their per-second I/O limit into this many steps.
const STEPS_PER_SECOND: f64 = 10.0;

/// The log manager's blocking work.
pub(crate) enum LogJob {
    /// Syncs a partition's log.
    Flush(Arc<Partition>),
    /// Loads a range of a partition's log into the page cache for a waiting reader.
    ColdRead(Arc<Partition>, ColdRead),
    /// Retries opening the logs that failed to open, usually because of a full disk, and announces the replicas that
    /// have applied deferred changes.
    OpenPartitions,
    /// Starts the cleaners that are not running.
    StartCleaners,
    Task(BackgroundTask),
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
    /// The unreadable pages of all logs, including the metadata log.
    pub(crate) unreadable_pages: Arc<UnreadablePages>,
    pub(crate) health: Arc<HealthIssues>,
    pub(crate) metrics: Arc<Metrics>,
}

/// Opens and closes the logs, and dispatches the background work to its components.
pub(crate) struct LogManager {
    ctx: Arc<LogContext>,
    checkpoints: Arc<Checkpoints>,
    pub(crate) deleter: Arc<Deleter>,
    pub(crate) flusher: Flusher,
    pub(crate) rejections: Rejections,
    pub(crate) retention: Arc<Retention>,
    pub(crate) assignments: Arc<Assignments>,
    pub(crate) cleaner: Arc<Cleaner>,
    pub(crate) moves: Moves,
    pub(crate) preferred_dirs: PreferredDirs,
    pub(crate) scrubber: Scrubber,
    pub(crate) unreadable: UnreadableSegments,
    pub(crate) reporter: Arc<StorageReporter>,
    pub(crate) disk_monitor: DiskMonitor,
    pub(crate) proof: RestartProof,
    pub(crate) clock_hold: ClockHold,
    truncated: TruncatedRecords,
    transactions: HangingTransactions,
    metrics: Arc<Metrics>,
    /// Whether shutdown has closed the logs.
    is_closed: RwLock<bool>,
    /// The directory locks; `None` after shutdown.
    dirs: Mutex<Option<LogDirs>>,
    known_topics: KnownTopics,
    /// Holds an error from [`LogManager::prepare`] until [`LogManager::finish_opening`] returns it.
    start_error: Mutex<Option<DirsError>>,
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
        let unreadable_pages = deps.unreadable_pages;
        let read_policy =
            NodeReadPolicy { runtime: Arc::clone(&deps.runtime), cache: Arc::clone(&deps.cache) };
        let ctx = Arc::new(LogContext {
            runtime: deps.runtime,
            cache: deps.cache,
            partitions: deps.partitions,
            health: deps.health,
            recovery: recovery::read_all(&*disk, &dirs, &directories)?,
            log_disk: LogDisk::new(Arc::clone(&disk), open_files)
                .remembering(Arc::clone(&unreadable_pages))
                .verifying(Arc::new(read_policy)),
            states: (0..)
                .zip(&directories)
                .map(|(at, dir)| DirectoryState::new(at, dir, &*disk))
                .collect(),
            disk,
            directories,
            claims: Claims::default(),
            vacating: Claims::default(),
            is_serving: AtomicBool::new(false),
            has_own_rolls: AtomicBool::new(false),
            postponed: Postponed::default(),
        });
        let checkpoints = Arc::new(Checkpoints::new(&ctx));
        let deleter = Arc::new(Deleter::new(&ctx));
        let retention = Arc::new(Retention::new(&ctx, &checkpoints, &deleter));
        let move_table = Arc::default();
        let assignments = Arc::new(Assignments::new(&ctx, &move_table, &deps.controller));
        let cleaner = Arc::new(Cleaner::new(&ctx, &checkpoints, &deleter, &retention, &move_table));
        let reporter = Arc::new(StorageReporter::new(&ctx));
        Ok(Self {
            flusher: Flusher::new(&ctx, &checkpoints, &deps.flush_listener),
            moves: Moves::new(&ctx, &checkpoints, &deleter, &cleaner, &assignments, &move_table),
            preferred_dirs: PreferredDirs::default(),
            scrubber: Scrubber::new(&ctx),
            unreadable: UnreadableSegments::new(&ctx, unreadable_pages),
            proof: RestartProof::new(&ctx),
            clock_hold: ClockHold::load(&ctx),
            truncated: TruncatedRecords::new(&ctx),
            transactions: HangingTransactions::new(&ctx),
            disk_monitor: DiskMonitor::new(&ctx, &reporter, &retention),
            ctx,
            checkpoints,
            deleter,
            retention,
            assignments,
            cleaner,
            reporter,
            rejections: Rejections::default(),
            metrics: deps.metrics,
            is_closed: RwLock::new(false),
            dirs: Mutex::new(Some(dirs)),
            known_topics,
            start_error: Mutex::default(),
        })
    }

    pub(crate) fn disk(&self) -> &dyn Disk {
        self.ctx.disk()
    }

    pub(crate) fn is_cordoned(&self, directory: &Directory) -> bool {
        self.ctx.is_cordoned(directory)
    }

    pub(crate) fn is_unresponsive(&self, dir: &Path) -> bool {
        self.ctx.is_unresponsive(dir)
    }

    pub(crate) fn open_files_max(&self) -> usize {
        self.ctx.log_disk.open_files.max()
    }

    /// Whether the logs that existed at startup are open.
    pub(crate) fn is_serving(&self) -> bool {
        self.ctx.is_serving()
    }

    /// Ends startup: from now on, the metadata publisher opens the logs of new replicas.
    pub(crate) fn set_serving(&self) {
        self.ctx.is_serving.store(true, Ordering::Release);
    }

    /// Loads a log range into the page cache in the background, unless the partition is already loading one.
    pub(crate) fn load_cold(&self, partition: &Arc<Partition>, cold: ColdRead) {
        if partition.begin_cold_read() {
            self.ctx.runtime.submit(LogJob::ColdRead(Arc::clone(partition), cold));
        }
    }

    /// Returns the settings for a topic's replicas.
    pub(crate) fn replica_settings(&self, image: &Image, topic: &TopicImage) -> Arc<TopicSettings> {
        let config = self.ctx.cache.config();
        self.proof
            .constrain(topic.id, &Arc::new(topic_config::resolve(image, &config, &topic.name)))
    }

    /// Applies the result of [`Self::replica_settings`]. The restart proof must review the topic afterwards.
    pub(crate) fn configure_replica(
        &self,
        partition: &Arc<Partition>,
        settings: &Arc<TopicSettings>,
    ) {
        let jitter = self.ctx.runtime.random();
        let log = LogSettings::new(Arc::clone(settings), &self.ctx.cache.config(), jitter);
        let was_tiered = partition.topic_settings().tiering().is_some();
        partition.set_settings(log, Arc::clone(settings));
        self.flusher.flush_if_awaited(partition);
        if was_tiered != settings.tiering().is_some() {
            // A tiered log derives its start offset from its leader epochs, which may be stale on disk.
            // The retention pass repeats the request if a running flush has captured the stale ones.
            self.ctx.request_flush(partition);
            self.retention.request(partition);
        }
    }
}

impl LocalLogs for LogManager {
    fn directories(&self) -> &[Arc<Directory>] {
        &self.ctx.directories
    }

    fn flush(&self, partition: &Arc<Partition>) {
        self.flusher.flush(partition);
    }

    fn keep_truncated(&self, partition: &Partition, records: Endangered) -> bool {
        let is_closed = self.is_closed.read();
        !*is_closed && self.truncated.keep(partition, records)
    }

    fn request_log_start_checkpoint(&self, directory: &Directory) {
        if let Some(state) = self.ctx.state_of(directory) {
            self.ctx.submit_work(state, DirectoryWork::LogStarts);
        }
    }

    fn checkpoint_directory(&self, directory: &Directory) -> bool {
        let is_closed = self.is_closed.read();
        if *is_closed {
            return false;
        }
        let state = self.ctx.state_of(directory);
        state.is_some_and(|state| self.checkpoints.checkpoint_log_offsets(state))
    }
}

fn id(partition: &Partition) -> PartitionId {
    (partition.name.topic_id, partition.name.index)
}
