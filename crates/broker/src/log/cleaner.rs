//! The log cleaner. Each of `log.cleaner.threads` workers compacts one log at a time, the dirtiest first, in
//! small steps, so that retention can run in between. The workers share the buffer and the I/O limit.

mod offsets;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_config::{BrokerConfig, TopicConfig, keys};
use ottla_protocol::ids::Now;
use ottla_replication::partition::{Partition, PartitionError, PartitionId};
use ottla_storage::{
    CleanError, CleanRules, CleanWork, Cleanable, Cleaning, DeleteWork, Installing, StorageError,
};
use parking_lot::Mutex;

pub(super) use self::offsets::CleanerOffsets;
use super::claims::{Claim, LogName, log_name};
use super::tasks::Task;
use super::throttle::Throttle;
use super::{LogManager, STEPS_PER_SECOND, id};

/// The maximum number of bytes read in one step.
const STEP_BYTES_MAX: f64 = 4_194_304.0;
/// The minimum size of a step, however low `log.cleaner.io.max.bytes.per.second` is.
const STEP_BYTES_MIN: f64 = 65_536.0;

/// The workers and their compactions.
#[derive(Default)]
pub(super) struct Cleaner {
    state: Mutex<State>,
    throttle: Throttle,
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
    /// Logs with batches that cannot be compacted; they are retried after a restart.
    uncleanable: BTreeSet<PartitionId>,
}

struct Compaction {
    partition: Arc<Partition>,
    work: CleanWork,
    /// The worker's share of `log.cleaner.dedupe.buffer.size` when the compaction began.
    buffer_bytes: u64,
}

impl Cleaner {
    /// Aborts the compactions. No step may be running.
    pub(super) fn stop(&self) {
        let paused = std::mem::take(&mut self.state.lock().paused);
        paused.into_values().for_each(|compaction| compaction.work.abandon());
    }

    fn mark_uncleanable(&self, partition: &Partition, error: &str) {
        tracing::warn!(partition = %partition.name, "failed to compact the log: {error}; it is uncleanable until the broker restarts");
        self.state.lock().uncleanable.insert(id(partition));
    }

    fn handle_storage_error(&self, partition: &Partition, error: &StorageError) {
        if matches!(error, StorageError::Corrupt { .. }) {
            self.mark_uncleanable(partition, &error.to_string());
        } else {
            partition.storage_failed(error);
        }
    }
}

impl State {
    fn is_reserved(&self, name: &LogName) -> bool {
        self.reserved.values().any(|reserved| reserved == name)
    }
}

impl LogManager {
    /// Starts the workers that `log.cleaner.threads` calls for. One always runs, to notice changed settings.
    pub(crate) fn start_cleaners(&self) {
        let wanted = 0..threads(&self.cache.config()).max(1);
        let mut state = self.cleaner.state.lock();
        let started: Vec<_> = wanted.filter(|worker| state.workers.insert(*worker)).collect();
        drop(state);
        started.into_iter().for_each(|worker| self.submit_step(0, Task::Clean(worker)));
    }

    /// Aborts a partition's compaction and discards its cleaner offset, because its log is being replaced.
    pub(super) fn forget_compaction(&self, partition: &Partition, _: &Claim<'_>) {
        let paused = self.cleaner.state.lock().paused.remove(&log_name(partition));
        if let Some(compaction) = paused {
            compaction.work.abandon();
        }
        self.set_cleaner_offset(partition, None);
    }

    /// Runs one step of a worker, and schedules the next.
    pub(super) fn run_cleaner(&self, worker: usize) {
        self.start_cleaners();
        let config = Arc::clone(&self.cache.config());
        let threads = threads(&config);
        if worker < threads && !self.cleaner.state.lock().reserved.contains_key(&worker) {
            self.start_compaction(worker, &config);
        }
        let wait_ms = self.continue_compaction(worker, &config);
        if worker < threads.max(1) {
            let backoff_ms = config.get(keys::LOG_CLEANER_BACKOFF_MS).max(1);
            self.submit_step(wait_ms.unwrap_or(backoff_ms), Task::Clean(worker));
        } else {
            self.cleaner.state.lock().workers.remove(&worker);
        }
    }

    /// Runs a step of the worker's compaction. Returns the delay before the next step, in milliseconds; `None`
    /// if the worker should back off.
    fn continue_compaction(&self, worker: usize, config: &BrokerConfig) -> Option<i64> {
        let name = self.cleaner.state.lock().reserved.get(&worker)?.clone();
        let _claim = self.claims.claim(name.clone());
        let paused = self.cleaner.state.lock().paused.remove(&name);
        let wait_ms = match paused {
            // Start again if the settings leave less memory for this worker, or none. Give way to a move, which
            // could copy an old value and then miss the tombstone that this compaction removes.
            Some(current)
                if worker >= threads(config)
                    || current.buffer_bytes > self.buffer_share(config)
                    || self.moves.has(id(&current.partition)) =>
            {
                current.work.abandon();
                Some(0)
            }
            Some(current) => self.clean_next_chunk(current, config),
            None => None,
        };
        let mut state = self.cleaner.state.lock();
        if !state.paused.contains_key(&name) {
            state.reserved.remove(&worker);
        }
        wait_ms
    }

    /// Runs one step, and pauses the compaction if more remain.
    fn clean_next_chunk(&self, mut current: Compaction, config: &BrokerConfig) -> Option<i64> {
        let now = self.runtime.now();
        let bytes_per_second = config.get(keys::LOG_CLEANER_IO_MAX_BYTES_PER_SECOND).max(1.0);
        let steps_per_second = STEPS_PER_SECOND * threads(config).max(1) as f64;
        let budget = (bytes_per_second / steps_per_second).clamp(STEP_BYTES_MIN, STEP_BYTES_MAX);
        let status = self.step(&mut current, budget as u64, now);
        let bytes = current.work.take_moved_bytes();
        let next = self.cleaner.throttle.charge(bytes, bytes_per_second, now.monotonic);
        match status {
            Ok(Cleaning::Working | Cleaning::Ready) => {
                self.cleaner.state.lock().paused.insert(log_name(&current.partition), current);
            }
            Ok(Cleaning::Finished) => {
                let (partition, progress) = (&current.partition, current.work.progress());
                tracing::debug!(partition = %partition.name, "compacted the log up to offset {}", progress.first_dirty);
                self.set_cleaner_offset(partition, Some(progress));
            }
            Err(reason) => {
                current.work.abandon();
                if let AbortReason::Uncleanable(error) = reason {
                    self.cleaner.mark_uncleanable(&current.partition, &error);
                }
                return None;
            }
        }
        Some(self.millis_until(next))
    }

    fn step(
        &self,
        current: &mut Compaction,
        budget: u64,
        now: Now,
    ) -> Result<Cleaning, AbortReason> {
        let Compaction { partition, work, .. } = current;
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
                Ok(Some(replaced)) => self.submit_deletion(replaced.due, replaced),
                Ok(None) | Err(PartitionError::NotLeader | PartitionError::Deleted) => {
                    return Err(AbortReason::Interrupted);
                }
                Err(error) => return Err(failed(error)),
            }
        }
        Ok(status)
    }

    /// Reserves the cleanable log with the highest priority (see [`filthier`]), and starts compacting it.
    fn start_compaction(&self, worker: usize, config: &BrokerConfig) {
        let buffer_bytes = self.buffer_share(config);
        let rules = |partition: &Partition| rules(&partition.topic_config(), config, buffer_bytes);
        let mut candidates: Vec<_> = (self.compacted_logs().into_iter())
            .filter_map(|log| Some((self.cleanable(&log, &rules(&log))?, log)))
            .collect();
        candidates.sort_by(|(a, _), (b, _)| filthier(b, a));
        for (_, partition) in candidates {
            let name = log_name(&partition);
            let mut state = self.cleaner.state.lock();
            if state.is_reserved(&name) {
                continue;
            }
            state.reserved.insert(worker, name.clone());
            drop(state);
            // Plan again under the claim: another worker, retention or a move may have changed the log.
            let _claim = self.claims.claim(name.clone());
            let work = self.plan_compaction(&partition, &rules(&partition));
            let mut state = self.cleaner.state.lock();
            if let Some(work) = work {
                state.paused.insert(name, Compaction { partition, work, buffer_bytes });
                return;
            }
            state.reserved.remove(&worker);
        }
    }

    /// Returns the logs of compacted topics that no worker has and that are not uncleanable.
    fn compacted_logs(&self) -> Vec<Arc<Partition>> {
        let mut all = self.partitions.all();
        all.retain(|partition| partition.topic_config().compact);
        let mut state = self.cleaner.state.lock();
        state.uncleanable.retain(|(topic, index)| self.partitions.get(*topic, index.0).is_some());
        all.retain(|p| !state.uncleanable.contains(&id(p)) && !state.is_reserved(&log_name(p)));
        all
    }

    fn cleanable(&self, partition: &Partition, rules: &CleanRules) -> Option<Cleanable> {
        let state = self.state_of(&partition.directory())?;
        if self.moves.has(id(partition)) || !self.ensure_cleaner_offsets(state) {
            return None;
        }
        let (progress, now) = (Self::cleaner_offset(state, partition), self.runtime.now());
        let found = partition.with_replica(|log, offsets| {
            log.cleanable(rules, progress, offsets.high_watermark, now)
        });
        found.ok()?.inspect_err(|error| self.cleaner.handle_storage_error(partition, error)).ok()?
    }

    fn plan_compaction(&self, partition: &Partition, rules: &CleanRules) -> Option<CleanWork> {
        let (cleanable, now) = (self.cleanable(partition, rules)?, self.runtime.now());
        let work = partition.replace_segments(|log| Ok(log.start_cleaning(rules, &cleanable, now)));
        work.ok()?.inspect_err(|error| self.cleaner.handle_storage_error(partition, error)).ok()
    }

    /// Returns one worker's share of the deduplication buffer, in bytes.
    fn buffer_share(&self, config: &BrokerConfig) -> u64 {
        let total = match config.is_set("log.cleaner.dedupe.buffer.size") {
            true => u64::try_from(config.get(keys::LOG_CLEANER_DEDUPE_BUFFER_SIZE)).unwrap_or(0),
            false => self.runtime.memory().cleaner_bytes() as u64,
        };
        total / threads(config).max(1) as u64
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

/// Compares priorities. Logs past `max.compaction.lag.ms` go first, then higher dirty ratios.
fn filthier(a: &Cleanable, b: &Cleanable) -> std::cmp::Ordering {
    a.overdue.cmp(&b.overdue).then(a.dirty_ratio.total_cmp(&b.dirty_ratio))
}

/// Returns how many logs may be compacted at once.
fn threads(config: &BrokerConfig) -> usize {
    match config.get(keys::LOG_CLEANER_ENABLE) {
        true => usize::try_from(config.get(keys::LOG_CLEANER_THREADS)).unwrap_or(0),
        false => 0,
    }
}

fn rules(topic: &TopicConfig, config: &BrokerConfig, buffer_bytes: u64) -> CleanRules {
    CleanRules {
        min_dirty_ratio: topic.min_cleanable_dirty_ratio,
        min_lag_ms: topic.min_compaction_lag_ms,
        max_lag_ms: topic.max_compaction_lag_ms,
        delete_retention_ms: topic.delete_retention_ms,
        buffer_bytes,
        load_factor: config.get(keys::LOG_CLEANER_IO_BUFFER_LOAD_FACTOR),
    }
}
