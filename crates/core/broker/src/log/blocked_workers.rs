//! Finds the cleaners and the movers that wait for a paused disk, so that others can take their places.
//!
//! A worker counts as blocked only until its step or the pause ends. A step that is slow for another reason can be
//! mistaken for blocked, which adds one worker for that time. No directory is avoided unless a worker is blocked, so a disk
//! that is always slow still gets its turns.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_locks::Mutex;
use ottla_protocol::Uuid;
use ottla_protocol::ids::Monotonic;
use ottla_replication::partition::Directory;

use super::context::LogContext;

/// A worker is blocked once both its step and a disk operation have been running for this long.
const BLOCKED_AFTER: Duration = Duration::from_secs(1);

/// The start time of each worker's running step.
#[derive(Default)]
pub(super) struct RunningSteps(Mutex<BTreeMap<usize, Monotonic>>);

/// The number of workers that wait for a paused disk, and the directories that the other workers must avoid.
#[derive(Default)]
pub(super) struct BlockedWorkers {
    pub(super) count: usize,
    paused_directories: Vec<Uuid>,
}

impl RunningSteps {
    pub(super) fn run<T>(&self, ctx: &LogContext, worker: usize, step: impl FnOnce() -> T) -> T {
        self.0.lock().insert(worker, ctx.runtime.monotonic());
        let result = step();
        self.0.lock().remove(&worker);
        result
    }

    pub(super) fn blocked(&self, ctx: &LogContext) -> BlockedWorkers {
        let now = ctx.runtime.monotonic();
        let is_long = |began: &&Monotonic| now.since(**began) >= BLOCKED_AFTER;
        let count = self.0.lock().values().filter(is_long).count();
        if count == 0 {
            return BlockedWorkers::default();
        }
        let paused =
            ctx.directories.iter().filter(|it| ctx.runtime.disk_stall(&it.path) >= BLOCKED_AFTER);
        let paused_directories: Vec<_> = paused.map(|directory| directory.id).collect();
        if paused_directories.is_empty() {
            return BlockedWorkers::default();
        }
        BlockedWorkers { count, paused_directories }
    }
}

impl BlockedWorkers {
    /// Whether work in `directory` would block another worker.
    pub(super) fn is_paused(&self, directory: &Directory) -> bool {
        self.paused_directories.contains(&directory.id)
    }
}
