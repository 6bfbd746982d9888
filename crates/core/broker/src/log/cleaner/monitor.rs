//! The cleaner's metrics and its failed logs, each of which is a health issue.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ottla_locks::Mutex;
use ottla_protocol::ids::{Monotonic, Now};
use ottla_replication::partition::{Directory, Partition, PartitionId};
use ottla_storage::{CleanBacklog, CleanStats};

use crate::log::id;
use crate::observability::health::{HealthIssues, NodeCause};

/// How long other logs go first after a compaction has failed.
const DEMOTION_MS: i64 = 5 * 60_000;

/// The values of Kafka's `LogCleaner` and `LogCleanerManager` metrics.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct CleanerStatus {
    /// The time since a worker last searched for a log to compact.
    pub since_last_run: Duration,
    /// The largest dirty ratio in that search.
    pub max_dirty_ratio: f64,
    /// The largest excess over `max.compaction.lag.ms` in that search.
    pub max_delay_ms: i64,
    /// The size of the expired tombstones and markers that the logs in that search had kept for absent replicas.
    pub held_bytes: u64,
    /// The longest of the workers' last compactions.
    pub max_clean_time: Duration,
    /// The fullest deduplication buffer of those compactions, from 0 to 1.
    pub max_buffer_utilization: f64,
    /// The part of the bytes that those compactions retained.
    pub recopy_ratio: f64,
    /// The logs whose last compaction failed, by log directory.
    pub uncleanable: BTreeMap<PathBuf, UncleanableLogs>,
}

/// The logs of a directory whose last compaction failed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct UncleanableLogs {
    /// The number of logs.
    pub count: u64,
    /// The size of their dirty parts.
    pub bytes: u64,
}

/// The reason why a compaction failed.
pub(super) enum Failure {
    /// A batch cannot be decoded, so another attempt would fail too.
    Corrupt(String),
    /// The disk or the process lacks a resource, or a file is missing.
    Retriable(String),
}

/// No other lock of the log manager is taken while this one is held.
pub(super) struct Monitor {
    health: Arc<HealthIssues>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    last_run: Monotonic,
    backlogs: BTreeMap<PartitionId, CleanBacklog>,
    /// The last finished compaction of each worker.
    finished: BTreeMap<usize, (CleanStats, Duration)>,
    failed: BTreeMap<PartitionId, FailedLog>,
    /// The logs with a [`Failure::Corrupt`] that the scrub has yet to learn of.
    corrupt: Vec<PartitionId>,
}

struct FailedLog {
    name: String,
    directory: PathBuf,
    failure: Failure,
    at: Monotonic,
}

impl Monitor {
    pub(super) fn new(health: Arc<HealthIssues>, now: Monotonic) -> Self {
        Self { health, state: Mutex::new(State { last_run: now, ..State::default() }) }
    }

    pub(super) fn status(&self, directories: &[Arc<Directory>], now: Monotonic) -> CleanerStatus {
        let state = self.state.lock();
        let log_dirs = directories.iter().filter(|directory| directory.holds_replicas());
        let mut status = CleanerStatus {
            since_last_run: now.since(state.last_run),
            held_bytes: state.backlogs.values().map(|backlog| backlog.held_bytes).sum(),
            uncleanable: log_dirs
                .map(|dir| (dir.path.clone(), UncleanableLogs::default()))
                .collect(),
            ..CleanerStatus::default()
        };
        for (_, backlog) in state.backlogs.iter().filter(|(log, _)| !state.failed.contains_key(log))
        {
            status.max_dirty_ratio = status.max_dirty_ratio.max(backlog.dirty_ratio);
            status.max_delay_ms = status.max_delay_ms.max(backlog.delay_ms);
        }
        let (mut read, mut written) = (0, 0);
        for (stats, took) in state.finished.values() {
            status.max_clean_time = status.max_clean_time.max(*took);
            status.max_buffer_utilization =
                status.max_buffer_utilization.max(stats.buffer_utilization);
            read += stats.read_bytes;
            written += stats.written_bytes;
        }
        status.recopy_ratio = written as f64 / read.max(1) as f64;
        for (log, failed) in &state.failed {
            let logs = status.uncleanable.entry(failed.directory.clone()).or_default();
            logs.count += 1;
            logs.bytes += state.backlogs.get(log).map_or(0, |backlog| backlog.dirty_bytes);
        }
        status
    }

    /// Records the result of a search for logs to compact.
    pub(super) fn on_search(
        &self,
        backlogs: BTreeMap<PartitionId, CleanBacklog>,
        workers: usize,
        now: Monotonic,
    ) {
        let mut state = self.state.lock();
        state.last_run = now;
        state.backlogs = backlogs;
        state.finished.retain(|worker, _| *worker < workers);
    }

    pub(super) fn on_finished(&self, worker: usize, stats: CleanStats, took: Duration) {
        self.state.lock().finished.insert(worker, (stats, took));
    }

    pub(super) fn on_failed(&self, partition: &Partition, failure: Failure, now: Now) {
        let (name, directory) = (partition.name.to_string(), partition.directory().path.clone());
        let mut state = self.state.lock();
        if matches!(failure, Failure::Corrupt(_)) {
            state.corrupt.push(id(partition));
        }
        state
            .failed
            .insert(id(partition), FailedLog { name, directory, failure, at: now.monotonic });
        self.publish(&state, now);
    }

    /// Clears the failures of the logs that match `is_resolved`.
    pub(super) fn resolve(&self, now: Now, is_resolved: impl Fn(PartitionId, &Failure) -> bool) {
        let mut state = self.state.lock();
        let resolved_count =
            state.failed.extract_if(.., |log, failed| is_resolved(*log, &failed.failure)).count();
        if resolved_count > 0 {
            self.publish(&state, now);
        }
    }

    pub(super) fn take_corrupt(&self) -> Vec<PartitionId> {
        std::mem::take(&mut self.state.lock().corrupt)
    }

    pub(super) fn is_corrupt(&self, log: PartitionId) -> bool {
        self.state
            .lock()
            .failed
            .get(&log)
            .is_some_and(|it| matches!(it.failure, Failure::Corrupt(_)))
    }

    /// Whether the log must yield to others. A failing log stays the dirtiest, and would starve them.
    pub(super) fn is_demoted(&self, log: PartitionId, now: Monotonic) -> bool {
        self.state.lock().failed.get(&log).is_some_and(|it| now < it.at.plus_millis(DEMOTION_MS))
    }

    fn publish(&self, state: &State, now: Now) {
        let messages = state.failed.values().map(|FailedLog { name, failure, .. }| {
            let (error, remedy) = match failure {
                Failure::Corrupt(error) => (
                    error,
                    "The cleaner skips it until a repair or a restart; see \
                     docs/DISASTER-RECOVERY.md#corrupt-log",
                ),
                Failure::Retriable(error) => (
                    error,
                    "The cleaner retries it after other logs. Check the disk space and the open file limit",
                ),
            };
            (name.clone(), format!("the log of {name} is uncleanable: {error}. {remedy}"))
        });
        self.health.replace_all(NodeCause::UncleanableLog, messages.collect(), now);
    }
}
