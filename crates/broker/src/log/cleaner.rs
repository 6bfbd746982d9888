//! The log cleaner. It compacts one log at a time, the dirtiest first, in small steps on the background
//! queue, so that deletions and checkpoints can run in between.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_config::{BrokerConfig, TopicConfig, keys};
use ottla_protocol::ids::Now;
use ottla_replication::partition::{Partition, PartitionError, PartitionId};
use ottla_runtime::MemoryPlan;
use ottla_storage::{
    CleanError, CleanProgress, CleanRules, CleanWork, Cleanable, Cleaning, DeleteWork, Installing,
    StorageError, checkpoint,
};
use parking_lot::Mutex;

use super::{LogJob, LogManager, STEPS_PER_SECOND, id};

/// The maximum number of bytes read in one step.
const STEP_BYTES_MAX: f64 = 4_194_304.0;
/// The minimum size of a step, however low `log.cleaner.io.max.bytes.per.second` is.
const STEP_BYTES_MIN: f64 = 65_536.0;

/// The running compaction and the cleaner offset of each local partition.
#[derive(Default)]
pub(super) struct Cleaner {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    loaded: bool,
    stopped: bool,
    progress: BTreeMap<PartitionId, CleanProgress>,
    /// Logs with batches that cannot be compacted; they are retried after a restart.
    uncleanable: BTreeSet<PartitionId>,
    current: Option<Compaction>,
}

struct Compaction {
    partition: Arc<Partition>,
    work: CleanWork,
}

impl Cleaner {
    /// Aborts the running compaction and prevents new ones. Blocks until the current step has finished.
    pub(super) fn stop(&self) {
        let mut state = self.state.lock();
        state.stopped = true;
        state.abandon();
    }

    /// Aborts a partition's compaction and discards its cleaner offset, because its log is being replaced.
    pub(super) fn forget(&self, partition: &Arc<Partition>) {
        let mut state = self.state.lock();
        if state.current.as_ref().is_some_and(|current| Arc::ptr_eq(&current.partition, partition))
        {
            state.abandon();
        }
        state.progress.remove(&id(partition));
    }
}

impl State {
    fn abandon(&mut self) {
        if let Some(current) = self.current.take() {
            current.work.abandon();
        }
    }
}

impl LogManager {
    /// Runs one step of compaction, and schedules the next.
    pub(crate) fn run_cleaner(&self) {
        let wait_ms = {
            let mut state = self.cleaner.state.lock();
            if state.stopped {
                return;
            }
            self.clean_next_chunk(&mut state)
        };
        self.submit_step(wait_ms, LogJob::Clean);
    }

    /// Starts or continues a compaction. Returns the delay before the next step, in milliseconds.
    fn clean_next_chunk(&self, state: &mut State) -> i64 {
        let config = self.cache.config();
        let backoff_ms = config.get(keys::LOG_CLEANER_BACKOFF_MS).max(1);
        if !config.get(keys::LOG_CLEANER_ENABLE) {
            state.abandon();
            return backoff_ms;
        }
        let now = self.runtime.now();
        if state.current.is_none() {
            if !self.load_progress(state) {
                return backoff_ms;
            }
            state.current = self.start_compaction(state, &config, now);
        }
        let Some(mut current) = state.current.take() else { return backoff_ms };
        let bytes_per_second = config.get(keys::LOG_CLEANER_IO_MAX_BYTES_PER_SECOND).max(1.0);
        let budget = (bytes_per_second / STEPS_PER_SECOND).clamp(STEP_BYTES_MIN, STEP_BYTES_MAX);
        match self.step(&mut current, budget as u64, now) {
            Ok(Cleaning::Working | Cleaning::Ready) => {
                let due_ms = current.work.take_moved_bytes() as f64 / bytes_per_second * 1000.0;
                state.current = Some(current);
                due_ms as i64 - self.elapsed_ms(now)
            }
            Ok(Cleaning::Finished) => {
                let Compaction { partition, work } = current;
                let progress = work.progress();
                tracing::debug!(partition = %partition.name, "compacted the log up to offset {}", progress.first_dirty);
                state.progress.insert(id(&partition), progress);
                self.checkpoint_progress(state);
                0
            }
            Err(stop) => {
                current.work.abandon();
                if let AbortReason::Uncleanable(error) = stop {
                    mark_uncleanable(state, &current.partition, &error);
                }
                backoff_ms
            }
        }
    }

    fn elapsed_ms(&self, since: Now) -> i64 {
        let elapsed = self.runtime.now().monotonic.since(since.monotonic);
        i64::try_from(elapsed.as_millis()).unwrap_or(i64::MAX)
    }

    fn step(
        &self,
        current: &mut Compaction,
        budget: u64,
        now: Now,
    ) -> Result<Cleaning, AbortReason> {
        let Compaction { partition, work } = current;
        // A compaction is stale, and is aborted, once its log has changed or been deleted.
        let is_stale =
            |work: &CleanWork| work.is_stale() || partition.with_replica(|_, _| ()).is_err();
        let failed = |error: PartitionError| {
            tracing::warn!(partition = %partition.name, "failed to compact the log: {error}");
            AbortReason::Interrupted
        };
        if is_stale(work) {
            return Err(AbortReason::Interrupted);
        }
        let status = work.step(budget).map_err(|error| match error {
            _ if is_stale(work) => AbortReason::Interrupted,
            CleanError::Changed => AbortReason::Interrupted,
            CleanError::Unreadable { .. } => AbortReason::Uncleanable(error.to_string()),
            CleanError::Storage(error) => failed(partition.storage_failed(&error)),
        })?;
        if status == Cleaning::Ready {
            match install(partition, work, now) {
                Ok(Some(replaced)) => {
                    self.runtime.submit_at(replaced.due, LogJob::Delete(replaced))
                }
                Ok(None) | Err(PartitionError::NotLeader | PartitionError::Deleted) => {
                    return Err(AbortReason::Interrupted);
                }
                Err(error) => return Err(failed(error)),
            }
        }
        Ok(status)
    }

    /// Removes deleted partitions from the cleaner checkpoints, before new logs reuse their names.
    pub(super) fn prune_cleaner_state(&self) {
        let mut state = self.cleaner.state.lock();
        self.load_progress(&mut state);
        self.prune_deleted(&mut state, &self.partitions.all());
    }

    fn prune_deleted(&self, state: &mut State, all: &[Arc<Partition>]) {
        let existing: BTreeSet<PartitionId> = all.iter().map(|partition| id(partition)).collect();
        state.uncleanable.retain(|id| existing.contains(id));
        let before = state.progress.len();
        state.progress.retain(|id, _| existing.contains(id));
        if state.progress.len() < before {
            self.checkpoint_progress(state);
        }
    }

    /// Starts compacting the log with the highest priority (see [`filthier`]), if any is cleanable.
    fn start_compaction(
        &self,
        state: &mut State,
        config: &BrokerConfig,
        now: Now,
    ) -> Option<Compaction> {
        let all = self.partitions.all();
        self.prune_deleted(state, &all);
        let mut best: Option<(Arc<Partition>, CleanRules, Cleanable)> = None;
        for partition in all {
            let topic = partition.topic_config();
            let id = id(&partition);
            if !topic.compact || state.uncleanable.contains(&id) || self.moves.has(id) {
                continue;
            }
            let rules = rules(&topic, config, self.runtime.memory());
            let progress = state.progress.get(&id).copied();
            let found = partition.with_replica(|log, offsets| {
                log.cleanable(&rules, progress, offsets.high_watermark, now)
            });
            match found {
                Ok(Ok(Some(found))) if best.as_ref().is_none_or(|b| filthier(&found, &b.2)) => {
                    best = Some((partition, rules, found));
                }
                Ok(Err(error)) => handle_storage_error(state, &partition, &error),
                _ => {}
            }
        }
        let (partition, rules, cleanable) = best?;
        match partition.replace_segments(|log| Ok(log.start_cleaning(&rules, &cleanable, now))) {
            Ok(Ok(work)) => Some(Compaction { partition, work }),
            Ok(Err(error)) => {
                handle_storage_error(state, &partition, &error);
                None
            }
            Err(_) => None,
        }
    }

    /// Loads every directory's `cleaner-offset-checkpoint` on first use. Returns false on a temporary error.
    fn load_progress(&self, state: &mut State) -> bool {
        if state.loaded {
            return true;
        }
        let all = self.partitions.all();
        for directory in self.directories.iter().filter(|d| d.offline().is_none()) {
            let found = match checkpoint::read(self.disk(), &directory.path, checkpoint::CLEANER) {
                Ok(found) => found,
                Err(error) if error.is_temporary() => {
                    tracing::warn!(
                        "failed to read the cleaner checkpoint: {error}; compaction is postponed"
                    );
                    return false;
                }
                Err(error) => {
                    directory.take_offline(&error.to_string());
                    continue;
                }
            };
            if let Some(damage) = found.damage {
                tracing::warn!("{damage}");
            }
            for partition in all.iter().filter(|p| p.directory().id == directory.id) {
                let key = (partition.name.topic.to_string(), partition.name.index);
                if let Some(&first_dirty) = found.offsets.get(&key) {
                    let progress = CleanProgress::from_checkpoint(first_dirty);
                    state.progress.insert(id(partition), progress);
                }
            }
        }
        state.loaded = true;
        true
    }

    fn checkpoint_progress(&self, state: &State) {
        let first_dirty = |log: &Partition| Some(state.progress.get(&id(log))?.first_dirty);
        for directory in &self.directories {
            let _written = self.write_checkpoint(directory, checkpoint::CLEANER, first_dirty);
        }
    }
}

enum AbortReason {
    /// The log changed, or a storage error occurred that has already been reported.
    Interrupted,
    /// The log cannot be compacted, for this reason.
    Uncleanable(String),
}

/// Swaps a compacted segment into the log, and returns the replaced files; `None` if the log changed. The
/// file renames may block on the disk, so they run without the partition's lock.
fn install(
    partition: &Partition,
    work: &mut CleanWork,
    now: Now,
) -> Result<Option<DeleteWork>, PartitionError> {
    loop {
        match partition.replace_segments(|log| log.install_step(work, now))? {
            Installing::Names(names) => {
                names.run().map_err(|error| partition.storage_failed(&error))?;
            }
            Installing::Done(replaced) => return Ok(Some(replaced)),
            Installing::Abandoned => return Ok(None),
        }
    }
}

/// Whether to compact `a` before `b`. Logs past `max.compaction.lag.ms` go first, then higher dirty ratios.
fn filthier(a: &Cleanable, b: &Cleanable) -> bool {
    (a.overdue, a.dirty_ratio) > (b.overdue, b.dirty_ratio)
}

fn rules(topic: &TopicConfig, config: &BrokerConfig, memory: MemoryPlan) -> CleanRules {
    let buffer = match config.is_set("log.cleaner.dedupe.buffer.size") {
        true => config.get(keys::LOG_CLEANER_DEDUPE_BUFFER_SIZE),
        false => i64::try_from(memory.cleaner_bytes()).unwrap_or(i64::MAX),
    };
    CleanRules {
        min_dirty_ratio: topic.min_cleanable_dirty_ratio,
        min_lag_ms: topic.min_compaction_lag_ms,
        max_lag_ms: topic.max_compaction_lag_ms,
        delete_retention_ms: topic.delete_retention_ms,
        buffer_bytes: u64::try_from(buffer).unwrap_or(0),
        load_factor: config.get(keys::LOG_CLEANER_IO_BUFFER_LOAD_FACTOR),
    }
}

fn handle_storage_error(state: &mut State, partition: &Partition, error: &StorageError) {
    if matches!(error, StorageError::Corrupt { .. }) {
        mark_uncleanable(state, partition, &error.to_string());
    } else {
        partition.storage_failed(error);
    }
}

fn mark_uncleanable(state: &mut State, partition: &Partition, error: &str) {
    tracing::warn!(partition = %partition.name, "failed to compact the log: {error}; it is uncleanable until the broker restarts");
    state.uncleanable.insert(id(partition));
}
