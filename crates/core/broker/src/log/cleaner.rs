//! The log cleaner. Each of `log.cleaner.threads` workers compacts one log at a time, the dirtiest first, in
//! small steps. The workers share the buffer and the I/O limit. While one waits for a paused disk, a further worker
//! takes its place.
//!
//! As in Kafka, retention waits for a log's compaction: deleting a source segment would discard its progress.

mod monitor;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ottla_config::{BrokerConfig, TopicSettings, keys};
use ottla_locks::Mutex;
use ottla_protocol::ids::{Monotonic, Now, Timestamp};
use ottla_replication::partition::{Partition, PartitionError, PartitionId};
use ottla_runtime::{LogSubject, info_if};
use ottla_storage::{
    CleanBacklog, CleanError, CleanRules, CleanWork, Cleaning, DeleteWork, Installing, Replication,
    StorageError,
};

pub(crate) use self::monitor::CleanerStatus;
use self::monitor::{Failure, Monitor};
use super::blocked_workers::{BlockedWorkers, RunningSteps};
use super::checkpoints::Checkpoints;
use super::claims::{Claim, LogName, log_name};
use super::context::LogContext;
use super::deletion::Deleter;
use super::moves::MoveTable;
use super::retention::{Retention, Scope};
use super::tasks::Task;
use super::throttle::Throttle;
use super::{STEPS_PER_SECOND, id};

const COMPACTIONS: LogSubject = LogSubject::per_minute("compactions", 3);

/// The maximum number of bytes read in one step.
const STEP_BYTES_MAX: f64 = 4_194_304.0;
/// The minimum size of a step, however low `log.cleaner.io.max.bytes.per.second` is.
const STEP_BYTES_MIN: f64 = 65_536.0;

/// Older metadata says nothing about the ISR. A healthy node confirms its metadata about twice a second.
const METADATA_AGE_MAX: Duration = Duration::from_secs(10);

/// The workers and their compactions, like Kafka's `LogCleaner` and `LogCleanerManager`.
pub(crate) struct Cleaner {
    ctx: Arc<LogContext>,
    checkpoints: Arc<Checkpoints>,
    deleter: Arc<Deleter>,
    retention: Arc<Retention>,
    moves: Arc<MoveTable>,
    state: Mutex<State>,
    steps: RunningSteps,
    throttle: Throttle,
    monitor: Monitor,
}

#[derive(Default)]
struct State {
    /// The workers that have a step submitted, scheduled or running.
    workers: BTreeSet<usize>,
    /// The log of each busy worker. No two have the same name: the compactions of a deleted topic and of its
    /// successor would write and remove the same `.cleaned` files.
    reserved: BTreeMap<usize, LogName>,
    /// The compactions between their steps. Only the holder of a log's claim takes one out.
    paused: BTreeMap<LogName, Compaction>,
    /// The logs whose retention pass runs when their compaction ends.
    deferred_retention: BTreeMap<LogName, DeferredPass>,
}

struct DeferredPass {
    partition: Arc<Partition>,
    scope: Scope,
}

/// A log that is due for compaction. Demoted logs come last; within each kind, the dirtiest comes first.
struct DueLog {
    is_demoted: bool,
    dirty_ratio: f64,
    partition: Arc<Partition>,
}

struct Compaction {
    partition: Arc<Partition>,
    work: CleanWork,
    /// The worker's share of `log.cleaner.dedupe.buffer.size` when the compaction began.
    buffer_bytes: u64,
    worker: usize,
    began: Monotonic,
}

impl State {
    fn is_reserved(&self, name: &LogName) -> bool {
        self.reserved.values().any(|reserved| reserved == name)
    }
}

impl Cleaner {
    pub(super) fn new(
        ctx: &Arc<LogContext>,
        checkpoints: &Arc<Checkpoints>,
        deleter: &Arc<Deleter>,
        retention: &Arc<Retention>,
        moves: &Arc<MoveTable>,
    ) -> Self {
        Self {
            ctx: Arc::clone(ctx),
            checkpoints: Arc::clone(checkpoints),
            deleter: Arc::clone(deleter),
            retention: Arc::clone(retention),
            moves: Arc::clone(moves),
            state: Mutex::default(),
            steps: RunningSteps::default(),
            throttle: Throttle::default(),
            monitor: Monitor::new(Arc::clone(&ctx.health), ctx.runtime.monotonic()),
        }
    }

    pub(crate) fn status(&self) -> CleanerStatus {
        self.monitor.status(&self.ctx.directories, self.ctx.runtime.monotonic())
    }

    /// Starts the workers that `log.cleaner.threads` calls for. One always runs, to notice changed settings.
    pub(crate) fn start_workers(&self) {
        let blocked = self.steps.blocked(&self.ctx);
        let wanted = 0..workers(&self.ctx.cache.config(), &blocked).max(1);
        let mut state = self.state.lock();
        let started: Vec<_> = wanted.filter(|worker| state.workers.insert(*worker)).collect();
        drop(state);
        started.into_iter().for_each(|worker| self.ctx.submit_step(0, Task::Clean(worker)));
    }

    /// Starts a further worker for each one that waits for a paused disk.
    pub(crate) fn replace_blocked_workers(&self) {
        if self.steps.blocked(&self.ctx).count > 0 {
            self.start_workers();
        }
    }

    /// Aborts a partition's compaction and discards its cleaner offset, because its log is being replaced.
    pub(super) fn forget_compaction(&self, partition: &Partition, _: &Claim<'_>) {
        let paused = self.state.lock().paused.remove(&log_name(partition));
        if let Some(compaction) = paused {
            compaction.work.abandon();
        }
        self.checkpoints.set_cleaner_offset(partition, None);
        self.monitor.resolve(self.ctx.runtime.now(), |log, _| log == id(partition));
    }

    /// Returns the logs in which the cleaner has found a corrupt batch since the last call.
    pub(super) fn take_corrupt(&self) -> Vec<PartitionId> {
        self.monitor.take_corrupt()
    }

    /// Lets the cleaner try a log again whose corrupt batch may be gone.
    pub(super) fn on_repaired(&self, repaired: PartitionId, now: Now) {
        self.monitor.resolve(now, |log, _| log == repaired);
    }

    /// Runs a partition's retention pass now or, if the log is being compacted, when that ends.
    pub(super) fn apply_retention(&self, partition: &Arc<Partition>, scope: Scope) {
        // A full disk cannot wait for a compaction.
        if partition.directory().is_stalled() || !self.defer_retention(partition, scope) {
            self.retention.run(partition, scope);
        }
    }

    /// Aborts the compactions. No step may be running.
    pub(super) fn stop(&self) {
        let paused = std::mem::take(&mut self.state.lock().paused);
        paused.into_values().for_each(|compaction| compaction.work.abandon());
    }

    /// Returns true if a worker has the log. That worker then applies retention before its next compaction.
    fn defer_retention(&self, partition: &Arc<Partition>, scope: Scope) -> bool {
        let name = log_name(partition);
        let mut state = self.state.lock();
        let is_reserved = state.is_reserved(&name);
        if is_reserved {
            let scope =
                state.deferred_retention.get(&name).map_or(scope, |pass| pass.scope.max(scope));
            state
                .deferred_retention
                .insert(name, DeferredPass { partition: Arc::clone(partition), scope });
        }
        is_reserved
    }

    fn on_storage_error(&self, partition: &Partition, error: &StorageError, now: Now) {
        let failure = match error {
            StorageError::Corrupt { .. } => Failure::Corrupt(error.to_string()),
            StorageError::Unreadable(_) => Failure::Retriable(error.to_string()),
            _ => Failure::Retriable(partition.storage_failed(error).to_string()),
        };
        self.monitor.on_failed(partition, failure, now);
    }

    /// Runs one step of a worker, and schedules the next.
    pub(super) fn run_worker(&self, worker: usize) {
        self.start_workers();
        let config = Arc::clone(&self.ctx.cache.config());
        let blocked = self.steps.blocked(&self.ctx);
        let is_needed = worker < workers(&config, &blocked);
        let wait_ms = self.steps.run(&self.ctx, worker, || {
            if is_needed && !self.state.lock().reserved.contains_key(&worker) {
                self.start_compaction(worker, &config, &blocked);
            }
            self.continue_compaction(worker, is_needed, &config)
        });
        if is_needed || worker == 0 {
            let backoff_ms = config.get(keys::LOG_CLEANER_BACKOFF_MS).max(1);
            self.ctx.submit_step(wait_ms.unwrap_or(backoff_ms), Task::Clean(worker));
        } else {
            self.state.lock().workers.remove(&worker);
        }
    }

    /// Runs a step of the worker's compaction. Returns the delay before the next step, in milliseconds; `None`
    /// if the worker should back off.
    fn continue_compaction(
        &self,
        worker: usize,
        is_needed: bool,
        config: &BrokerConfig,
    ) -> Option<i64> {
        let name = self.state.lock().reserved.get(&worker)?.clone();
        let claim = self.ctx.claims.claim(name.clone());
        let paused = self.state.lock().paused.remove(&name);
        let wait_ms = match paused {
            // Start again if the settings leave less memory for this worker, or none. Give way to a move, which
            // could copy an old value and then miss the tombstone that this compaction removes.
            Some(current)
                if !is_needed
                    || current.buffer_bytes > self.buffer_share(config)
                    || !current.partition.topic_settings().cleanup_policy.compact
                    || self.moves.has(id(&current.partition)) =>
            {
                current.work.abandon();
                Some(0)
            }
            Some(current) => self.clean_next_chunk(current, config),
            None => Some(0),
        };
        let has_ended = !self.state.lock().paused.contains_key(&name);
        drop(claim);
        if has_ended {
            self.release_log(worker, &name);
        }
        wait_ms
    }

    /// Applies the log's deferred retention, and then ends the worker's reservation.
    fn release_log(&self, worker: usize, name: &LogName) {
        let deferred = self.state.lock().deferred_retention.remove(name);
        if let Some(pass) = deferred {
            self.retention.run(&pass.partition, pass.scope);
        }
        let mut state = self.state.lock();
        state.reserved.remove(&worker);
        // Queue a pass that was deferred meanwhile: on a busy log, such passes could occupy the worker forever.
        if let Some(pass) = state.deferred_retention.remove(name) {
            drop(state);
            self.retention.queue(&pass.partition, pass.scope, 0);
        }
    }

    /// Runs one step, and pauses the compaction if more remain.
    fn clean_next_chunk(&self, mut current: Compaction, config: &BrokerConfig) -> Option<i64> {
        let now = self.ctx.runtime.now();
        let bytes_per_second = config.get(keys::LOG_CLEANER_IO_MAX_BYTES_PER_SECOND).max(1.0);
        if let Some(until) = self.throttle.pause(current.worker, bytes_per_second, now.monotonic) {
            self.state.lock().paused.insert(log_name(&current.partition), current);
            return Some(self.ctx.millis_until(until));
        }
        let steps_per_second = STEPS_PER_SECOND * threads(config).max(1) as f64;
        let budget = (bytes_per_second / steps_per_second).clamp(STEP_BYTES_MIN, STEP_BYTES_MAX);
        let status = self.step(&mut current, budget as u64, now);
        let bytes = current.work.take_moved_bytes();
        let next = self.throttle.charge(current.worker, bytes, now.monotonic);
        match status {
            Ok(Cleaning::Working | Cleaning::Ready) => {
                self.state.lock().paused.insert(log_name(&current.partition), current);
            }
            Ok(Cleaning::Finished) => {
                let partition = &current.partition;
                let progress = current.work.progress();
                let name = &partition.name;
                let stats = current.work.stats();
                info_if!(
                    self.ctx.cache.log_limits().allows(COMPACTIONS, name.topic_id, now.monotonic),
                    partition = %name,
                    "compacted the log below offset {}: read {} bytes and wrote {}",
                    progress.first_dirty,
                    stats.read_bytes,
                    stats.written_bytes
                );
                self.checkpoints.set_cleaner_offset(partition, Some(progress));
                let monitor = &self.monitor;
                let took = self.ctx.runtime.monotonic().since(current.began);
                monitor.on_finished(current.worker, stats, took);
                monitor.resolve(now, |log, _| log == id(partition));
            }
            Err(reason) => {
                current.work.abandon();
                if let AbortReason::Failed(failure) = reason {
                    self.monitor.on_failed(&current.partition, failure, now);
                    return None;
                }
            }
        }
        Some(self.ctx.millis_until(next))
    }

    fn step(
        &self,
        current: &mut Compaction,
        budget: u64,
        now: Now,
    ) -> Result<Cleaning, AbortReason> {
        let Compaction { partition, work, .. } = current;
        if !partition.has_complete_isr() {
            work.on_incomplete_isr();
        }
        // A compaction is stale, and is aborted, once its log has changed or been deleted, or its settings may be outdated.
        let is_stale = |work: &CleanWork| {
            work.is_stale()
                || partition.has_deferred_changes()
                || partition.with_replica(|_, _| ()).is_err()
        };
        let failed =
            |error: PartitionError| AbortReason::Failed(Failure::Retriable(error.to_string()));
        if is_stale(work) {
            return Err(AbortReason::Interrupted);
        }
        let status = work.step(budget).map_err(|error| {
            if is_stale(work) {
                return AbortReason::Interrupted;
            }
            match error {
                CleanError::Changed => {
                    AbortReason::Failed(Failure::Retriable("a segment file is missing".to_owned()))
                }
                CleanError::Unreadable { .. } => {
                    AbortReason::Failed(Failure::Corrupt(error.to_string()))
                }
                // No request needs the page, so the leadership stays.
                CleanError::Storage(StorageError::Unreadable(page)) => {
                    failed(PartitionError::Unreadable(page))
                }
                CleanError::Storage(error) => failed(partition.storage_failed(&error)),
            }
        })?;
        if status == Cleaning::Ready {
            if partition.has_deferred_changes() {
                return Err(AbortReason::Interrupted);
            }
            match install(partition, work, now) {
                Ok(Some(replaced)) => self.deleter.submit_deletion(replaced.due, replaced),
                Ok(None) | Err(PartitionError::NotLeader | PartitionError::Deleted) => {
                    return Err(AbortReason::Interrupted);
                }
                Err(error) => return Err(failed(error)),
            }
        }
        Ok(status)
    }

    /// Reserves the dirtiest log that is due, and starts compacting it.
    fn start_compaction(&self, worker: usize, config: &BrokerConfig, blocked: &BlockedWorkers) {
        let buffer_bytes = self.buffer_share(config);
        let rules =
            |partition: &Partition| rules(&partition.topic_settings(), config, buffer_bytes);
        for partition in self.due_logs(rules, workers(config, blocked), blocked) {
            let name = log_name(&partition);
            let mut state = self.state.lock();
            if state.is_reserved(&name) {
                continue;
            }
            state.reserved.insert(worker, name.clone());
            drop(state);
            // Plan again under the claim: another worker, retention or a move may have changed the log.
            let claim = self.ctx.claims.claim(name.clone());
            let now = self.ctx.runtime.now();
            match self.plan_compaction(&partition, &rules(&partition), now) {
                Ok(Some(work)) => {
                    let compaction =
                        Compaction { partition, work, buffer_bytes, worker, began: now.monotonic };
                    self.state.lock().paused.insert(name, compaction);
                    return;
                }
                Ok(None) => {}
                Err(error) => self.on_storage_error(&partition, &error, now),
            }
            drop(claim);
            self.release_log(worker, &name);
        }
    }

    /// Measures the logs of compacted topics, and returns those to compact in the order of their priority.
    fn due_logs(
        &self,
        rules: impl Fn(&Partition) -> CleanRules,
        workers: usize,
        blocked: &BlockedWorkers,
    ) -> Vec<Arc<Partition>> {
        let monitor = &self.monitor;
        let now = self.ctx.runtime.now();
        let mut due = Vec::new();
        let mut backlogs = BTreeMap::new();
        // Has an entry for every local log of a compacted topic.
        let mut has_work = BTreeMap::new();
        for partition in
            self.ctx.partitions.matching(|it| it.topic_settings().cleanup_policy.compact)
        {
            let log = id(&partition);
            let is_reserved = self.state.lock().is_reserved(&log_name(&partition));
            if is_reserved || blocked.is_paused(&partition.directory()) {
                has_work.insert(log, true);
                continue;
            }
            let found = self.backlog(&partition, &rules(&partition));
            let is_idle = matches!(found, Ok(None | Some(CleanBacklog { is_due: false, .. })));
            has_work.insert(log, !is_idle);
            match found {
                Ok(Some(backlog)) => {
                    backlogs.insert(log, backlog);
                    if backlog.is_due && !monitor.is_corrupt(log) {
                        due.push(DueLog {
                            is_demoted: monitor.is_demoted(log, now.monotonic),
                            dirty_ratio: backlog.dirty_ratio,
                            partition,
                        });
                    }
                }
                Ok(None) => {}
                Err(error) => self.on_storage_error(&partition, &error, now),
            }
        }
        monitor.on_search(backlogs, workers, now.monotonic);
        // Any failure ends once its log is removed, or its topic is no longer compacted. A retriable one also
        // ends once the log has nothing to compact.
        monitor.resolve(now, |log, failure| match failure {
            Failure::Corrupt(_) => !has_work.contains_key(&log),
            Failure::Retriable(_) => has_work.get(&log) != Some(&true),
        });
        // A log past `max.compaction.lag.ms` gets no priority: a busy one is past it again after each compaction.
        due.sort_by(|a, b| {
            a.is_demoted.cmp(&b.is_demoted).then(b.dirty_ratio.total_cmp(&a.dirty_ratio))
        });
        due.into_iter().map(|log| log.partition).collect()
    }

    fn backlog(
        &self,
        partition: &Partition,
        rules: &CleanRules,
    ) -> Result<Option<CleanBacklog>, StorageError> {
        let Some(state) = self.ctx.state_of(&partition.directory()) else { return Ok(None) };
        if self.moves.has(id(partition)) || !self.checkpoints.ensure_cleaner_offsets(state) {
            return Ok(None);
        }
        let (progress, now) =
            (Checkpoints::cleaner_offset(state, partition), self.ctx.runtime.now());
        // The wall clock decides when a tombstone goes, and when a record is old enough to be compacted.
        if self.ctx.suspends_expiry(&state.directory, now) {
            return Ok(None);
        }
        let replication = self.replication(partition, now);
        let found = partition.with_replica(|log, offsets| {
            log.clean_backlog(rules, progress, replication, offsets.high_watermark, now)
        });
        found.unwrap_or(Ok(None))
    }

    fn plan_compaction(
        &self,
        partition: &Partition,
        rules: &CleanRules,
        now: Now,
    ) -> Result<Option<CleanWork>, StorageError> {
        let Some(backlog) = self.backlog(partition, rules)?.filter(|backlog| backlog.is_due) else {
            return Ok(None);
        };
        // Crash recovery must not replay compacted segments: an older producer snapshot may hold an open
        // transaction whose marker is gone.
        let state = self.ctx.state_of(&partition.directory());
        if !state.is_some_and(|state| self.checkpoints.checkpoint_log_offsets(state)) {
            return Ok(None);
        }
        let started =
            partition.replace_segments(|log| Ok(log.start_cleaning(rules, &backlog, now)));
        let Ok(started) = started else { return Ok(None) };
        let mut work = started?;
        work.set_replication(self.replication(partition, now));
        Ok(Some(work))
    }

    /// Returns what the metadata proves about the other replicas. A broker that has just started, or has lost contact with
    /// the controller, may not know that one of them has left the ISR.
    fn replication(&self, partition: &Partition, now: Now) -> Replication {
        // Read the time first: the partition applies each image before that is published.
        let Some(as_of) = self.ctx.cache.current_as_of(now.monotonic) else {
            return Replication::Incomplete;
        };
        let age = now.monotonic.since(as_of);
        if age > METADATA_AGE_MAX || !partition.has_complete_isr() {
            return Replication::Incomplete;
        }
        let age_ms = i64::try_from(age.as_millis()).unwrap_or(0);
        Replication::CompleteAsOf(Timestamp(now.wall.0.saturating_sub(age_ms)))
    }

    /// Returns one worker's share of the deduplication buffer, in bytes.
    fn buffer_share(&self, config: &BrokerConfig) -> u64 {
        let total = if config.is_set("log.cleaner.dedupe.buffer.size") {
            u64::try_from(config.get(keys::LOG_CLEANER_DEDUPE_BUFFER_SIZE)).unwrap_or(0)
        } else {
            self.ctx.runtime.memory().cleaner_bytes() as u64
        };
        total / threads(config).max(1) as u64
    }
}

enum AbortReason {
    /// The log was truncated or deleted, or its ISR became incomplete.
    Interrupted,
    Failed(Failure),
}

/// Swaps a compacted segment into the log, and returns the replaced files; `None` if the log changed. The
/// file renames may block on the disk, so they run without the partition's lock.
fn install(
    partition: &Partition,
    work: &mut CleanWork,
    now: Now,
) -> Result<Option<DeleteWork>, PartitionError> {
    loop {
        match partition.install_compacted(work, now)? {
            Installing::Names(names) => {
                names.run().map_err(|error| partition.storage_failed(&error))?;
            }
            Installing::Done(replaced) => return Ok(Some(replaced)),
            Installing::Abandoned => return Ok(None),
        }
    }
}

/// Returns how many logs may be compacted at once.
fn threads(config: &BrokerConfig) -> usize {
    if config.get(keys::LOG_CLEANER_ENABLE) {
        usize::try_from(config.get(keys::LOG_CLEANER_THREADS)).unwrap_or(0)
    } else {
        0
    }
}

fn rules(topic: &TopicSettings, config: &BrokerConfig, buffer_bytes: u64) -> CleanRules {
    CleanRules {
        min_dirty_ratio: topic.min_cleanable_dirty_ratio,
        min_lag_ms: topic.min_compaction_lag_ms,
        max_lag_ms: topic.max_compaction_lag_ms,
        delete_retention_ms: topic.delete_retention_ms,
        buffer_bytes,
        load_factor: config.get(keys::LOG_CLEANER_IO_BUFFER_LOAD_FACTOR),
    }
}

/// Returns the number of workers that [`threads`] calls for, including the blocked ones.
fn workers(config: &BrokerConfig, blocked: &BlockedWorkers) -> usize {
    match threads(config) {
        0 => 0,
        threads => threads + blocked.count,
    }
}
