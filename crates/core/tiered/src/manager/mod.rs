//! The remote log manager: runs the periodic work of tiered storage for all local replicas.
//!
//! - `replicas`: tracks the tiered replicas, and applies remote retention on leaders.
//! - `append_hold`: bounds an empty leader's wait for the remote log metadata.
//! - `copy`: copies sealed segments.
//! - `delete`: deletes remote segments.
//! - `deletion_delay`: keeps objects after a takeover or a recovery.
//! - `leftovers`: deletes the objects of abandoned copies.
//! - `log_start`: lowers a follower's log start offset to its leader's.
//! - `orphans`: finds the segments of deleted topics, and reports stray ones.
//! - `presence`: checks that the store has a segment before local retention relies on it.
//! - `repair`: restores lost leader epochs, logs and metadata.
//! - `store_check`: reports an unusable or foreign store.
//!
//! Only the lock of [`Problems`] is taken under a lock here. The remote log metadata is the only record of what is in the store: nothing is
//! concluded from this broker's own writes until it has read them back.

mod append_hold;
mod copy;
mod delete;
mod deletion_delay;
mod leftovers;
mod log_start;
mod orphans;
mod presence;
mod repair;
mod replicas;
mod slots;
mod store_check;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use ottla_config::{RemoteStorageConfig, keys};
use ottla_locks::Mutex;
use ottla_protocol::Uuid;
use ottla_protocol::ids::{Monotonic, Offset};
use ottla_replication::partition::Partition;
use ottla_replication::{PartitionKey, Partitions, RemoteBoundary, RemoteLogs};
use ottla_runtime::rpc::ControllerClient;
use ottla_runtime::{MetadataCache, Scheduler};
use ottla_storage::RemoteState;

use self::append_hold::Outages;
use self::copy::Copies;
use self::delete::Deletions;
use self::leftovers::Leftovers;
use self::orphans::Orphans;
use self::presence::Presence;
use self::replicas::Replica;
use crate::evidence::Evidence;
use crate::identity::StoreIdentity;
use crate::layout::Layout;
use crate::metadata::RemoteLogMetadata;
use crate::quota::ByteQuota;
use crate::reader::{ReaderDeps, RemoteReader};
use crate::retention::RetentionHold;
use crate::scrub::{Scrub, ScrubDeps};
use crate::{
    MetadataEvent, ObjectStore, PartitionStatus, ProblemKind, Problems, RemoteJob, RemoteLog,
    RemoteSegment, RemoteStats, SegmentState,
};

/// How long metadata changes are collected before the replicas are listed again.
const REFRESH_DELAY_MS: i64 = 20;

/// The most segments that a follower considers as its starting point.
const BOUNDARIES_MAX: usize = 1000;

/// Applies local retention on request. The log manager implements it.
pub trait LocalCleanup: Send + Sync {
    /// Queues a retention pass for a replica whose highest remote offset or log start offset has advanced.
    fn request_retention(&self, partition: &Arc<Partition>);
}

/// The dependencies of a [`RemoteLogManager`].
pub struct RemoteDeps {
    /// Runs the jobs.
    pub runtime: Arc<dyn Scheduler<RemoteJob>>,
    /// The cluster metadata and the configuration.
    pub cache: Arc<MetadataCache>,
    /// The active controller.
    pub controller: Arc<dyn ControllerClient>,
    /// The local replicas.
    pub partitions: Arc<Partitions>,
    /// Deletes local segments.
    pub logs: Arc<dyn LocalCleanup>,
    /// The client of `__remote_log_metadata`.
    pub metadata: Arc<RemoteLogMetadata>,
    /// The object store.
    pub store: Arc<dyn ObjectStore>,
    /// The settings of the store and of the object layout.
    pub config: RemoteStorageConfig,
    /// Receives the failures.
    pub problems: Arc<Problems>,
}

/// Copies segments to remote storage, deletes them there, and owns the reader.
pub struct RemoteLogManager {
    this: Weak<Self>,
    deps: RemoteDeps,
    layout: Layout,
    reader: Arc<RemoteReader>,
    stats: Arc<RemoteStats>,
    replicas: Mutex<BTreeMap<PartitionKey, Replica>>,
    /// The local replicas whose tiering was disabled since this broker started.
    disabled: Mutex<BTreeSet<PartitionKey>>,
    copies: Mutex<Copies>,
    copy_quota: ByteQuota,
    deletions: Mutex<Deletions>,
    leftovers: Mutex<Leftovers>,
    orphans: Mutex<Orphans>,
    evidence: Mutex<Evidence>,
    presence: Mutex<Presence>,
    outages: Mutex<Outages>,
    retention_hold: Mutex<RetentionHold>,
    identity: Arc<StoreIdentity>,
    scrub: Arc<Scrub>,
    /// The segments that no leader's log includes, as problems of the kind [`ProblemKind::Object`].
    discarded: Problems,
    /// When the store is checked next; never while a check runs.
    store_check_at: Mutex<Monotonic>,
    is_refresh_queued: AtomicBool,
    is_running: AtomicBool,
}

impl RemoteLogManager {
    /// Creates a manager that does nothing until [`RemoteLogManager::start`].
    #[must_use]
    pub fn new(deps: RemoteDeps) -> Arc<Self> {
        let stats = Arc::new(RemoteStats::default());
        let reader = RemoteReader::new(ReaderDeps {
            runtime: deps.runtime.clone(),
            cache: deps.cache.clone(),
            store: deps.store.clone(),
            config: deps.config.clone(),
            metadata: deps.metadata.clone(),
            stats: stats.clone(),
            problems: deps.problems.clone(),
        });
        let judge = reader.clone();
        let scrub = Scrub::new(ScrubDeps {
            runtime: deps.runtime.clone(),
            store: deps.store.clone(),
            layout: Layout::new(&deps.config),
            problems: deps.problems.clone(),
            interval_ms: deps.cache.config().get(keys::OTTLA_REMOTE_STORAGE_CHECK_INTERVAL_MS),
            is_lost: Box::new(move |segment, since| judge.is_lost(segment, since)),
        });
        Arc::new_cyclic(|this| Self {
            scrub,
            this: this.clone(),
            layout: Layout::new(&deps.config),
            identity: StoreIdentity::new(&deps),
            deps,
            reader,
            stats,
            replicas: Mutex::default(),
            disabled: Mutex::default(),
            copies: Mutex::default(),
            copy_quota: ByteQuota::default(),
            deletions: Mutex::default(),
            leftovers: Mutex::default(),
            orphans: Mutex::default(),
            evidence: Mutex::default(),
            presence: Mutex::default(),
            outages: Mutex::default(),
            retention_hold: Mutex::new(RetentionHold::NONE),
            discarded: Problems::default(),
            store_check_at: Mutex::default(),
            is_refresh_queued: AtomicBool::new(false),
            is_running: AtomicBool::new(false),
        })
    }

    /// Starts the periodic work. Call it once the local logs are open.
    pub fn start(&self) {
        self.is_running.store(true, Ordering::Release);
        self.deps.runtime.submit(self.job("start tiered storage", None, Self::run_round));
    }

    /// Reacts to a change of topics, leaders or their configuration. Does not block.
    pub fn on_metadata_changed(&self) {
        if self.is_running() && !self.is_refresh_queued.swap(true, Ordering::AcqRel) {
            let job = self.job("list the tiered replicas", None, |manager| {
                manager.is_refresh_queued.store(false, Ordering::Release);
                manager.refresh_replicas();
                manager.find_orphans();
            });
            self.deps.runtime.submit_after(REFRESH_DELAY_MS, job);
        }
    }

    /// Cancels the uploads and writes the metadata snapshots. The next leader repeats what was interrupted.
    pub fn close(&self) {
        self.is_running.store(false, Ordering::Release);
        self.scrub.close();
        self.deps.metadata.close();
    }

    /// Returns the reader of remote records.
    #[must_use]
    pub const fn reader(&self) -> &Arc<RemoteReader> {
        &self.reader
    }

    /// Returns the counters.
    #[must_use]
    pub fn stats(&self) -> &RemoteStats {
        &self.stats
    }

    /// Returns the current failures.
    #[must_use]
    pub fn problems(&self) -> &Problems {
        &self.deps.problems
    }

    /// Describes the segments that no partition uses and that nobody has deleted, by subject.
    #[must_use]
    pub fn strays(&self) -> BTreeMap<String, String> {
        let mut all = self.discarded.of(ProblemKind::Object);
        all.extend(self.orphans.lock().strays.clone());
        all
    }

    /// Returns the remote segments that this broker knows of.
    #[must_use]
    pub(crate) fn remote_log(&self, partition: PartitionKey) -> RemoteLog {
        self.deps.metadata.log(partition)
    }

    /// Returns the status of every tiered partition that this broker leads.
    #[must_use]
    pub fn statuses(&self) -> Vec<PartitionStatus> {
        self.replicas.lock().values().filter_map(|replica| replica.status.clone()).collect()
    }

    /// Returns a partition's status; `None` unless this broker leads it and has loaded its metadata.
    #[must_use]
    pub fn status(&self, partition: PartitionKey) -> Option<PartitionStatus> {
        self.replicas.lock().get(&partition)?.status.clone()
    }

    /// Returns the number of running copies and its limit.
    #[must_use]
    pub fn task_counts(&self) -> (usize, usize) {
        let limit = self.deps.cache.config().get(keys::REMOTE_LOG_MANAGER_COPIER_THREAD_POOL_SIZE);
        (self.copies.lock().running(), usize::try_from(limit).unwrap_or(1))
    }

    fn run_round(&self) {
        self.refresh_replicas();
        self.check_replicas();
        self.find_orphans();
        self.delete_leftovers();
        self.check_store();
        self.expire_presence();
        self.expire_deletion_failure();
        self.reader.expire(self.deps.runtime.monotonic());
        self.scrub.suspect(self.reader.failing_segments());
        let image = self.deps.cache.image();
        self.stats.retain(|topic| image.topic(topic).is_some());
        self.stats.task_rounds.add(1);
        let next = self.job("run the tiered storage tasks", None, Self::run_round);
        self.deps.runtime.submit_after(self.task_interval_ms(), next);
    }

    fn is_running(&self) -> bool {
        self.is_running.load(Ordering::Acquire)
    }

    fn task_interval_ms(&self) -> i64 {
        self.deps.cache.config().get(keys::REMOTE_LOG_MANAGER_TASK_INTERVAL_MS).max(1)
    }

    /// Wraps a step that does nothing after [`RemoteLogManager::close`].
    fn callback<T: 'static>(
        &self,
        step: impl FnOnce(&Self, T) + Send + 'static,
    ) -> Box<dyn FnOnce(T) + Send> {
        let this = self.this.clone();
        Box::new(move |value| {
            if let Some(manager) = this.upgrade().filter(|manager| manager.is_running()) {
                step(&manager, value);
            }
        })
    }

    fn job(
        &self,
        name: &'static str,
        partition: Option<PartitionKey>,
        step: impl FnOnce(&Self) + Send + 'static,
    ) -> RemoteJob {
        let step = self.callback(|manager, ()| step(manager));
        RemoteJob::new(name, partition, move || step(()))
    }

    /// Creates a job that may take a partition's lock or read its files.
    fn replica_job(
        &self,
        name: &'static str,
        key: PartitionKey,
        step: impl FnOnce(&Self) + Send + 'static,
    ) -> RemoteJob {
        let job = self.job(name, Some(key), step);
        match self.partition(key) {
            Some(partition) => job.in_directory(partition.directory()),
            None => job,
        }
    }

    fn partition(&self, key: PartitionKey) -> Option<Arc<Partition>> {
        self.deps.partitions.get(key.topic_id, key.index.0)
    }

    fn event(&self, segment: &RemoteSegment, state: SegmentState) -> MetadataEvent {
        let (broker, now) = (self.deps.cache.node_id(), self.deps.runtime.now().wall);
        MetadataEvent::Update(segment.update(state, broker, now))
    }

    /// Returns a partition's remote segments; `None` while its metadata is loading or has lost records.
    fn loaded_log(&self, key: PartitionKey) -> Option<RemoteLog> {
        let metadata = &self.deps.metadata;
        if !metadata.is_intact(key) {
            return None;
        }
        let log = metadata.log(key);
        // The replay may have started over since the first check.
        metadata.is_intact(key).then_some(log)
    }

    /// Like [`Self::loaded_log`], but without the segments that this broker has found missing in the store.
    fn stored_log(&self, key: PartitionKey) -> Option<RemoteLog> {
        let log = self.loaded_log(key)?;
        Some(self.presence.lock().without_missing(key, log))
    }
}

impl RemoteLogs for RemoteLogManager {
    fn boundaries(&self, partition: PartitionKey, from: Offset) -> Vec<RemoteBoundary> {
        if !self.deps.metadata.is_loaded(partition) {
            return Vec::new();
        }
        let log = self.deps.metadata.log(partition);

        let boundaries = log
            .finished_from(from)
            .filter(|segment| !log.is_repeated(segment, segment.end))
            .map(|segment| RemoteBoundary {
                id: segment.id,
                end: segment.end,
                last_epoch: segment.last_epoch(),
            });
        boundaries.take(BOUNDARIES_MAX).collect()
    }

    fn download_state(
        &self,
        partition: PartitionKey,
        id: Uuid,
        then: Box<dyn FnOnce(Result<RemoteState, String>) + Send>,
    ) {
        match self.deps.metadata.log(partition).get(id) {
            Some(segment) => self.reader.download_state(Arc::clone(segment), then),
            None => then(Err(format!("remote segment {id} was deleted"))),
        }
    }
}
