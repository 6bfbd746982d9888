//! Reports the slow operations of one data directory.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Shorter operations are not counted, so that they write to no shared state.
const COUNTED_FROM: Duration = Duration::from_millis(2);
/// An operation that takes this long is logged.
const LOGGED_FROM: Duration = Duration::from_secs(1);
/// The shortest interval between two log lines of a directory.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct DiskPauses {
    /// `None` for the paths outside the data directories, which are not reported.
    directory: Option<PathBuf>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    blocked_time: Duration,
    /// The end of the latest counted time.
    counted_until: Option<Instant>,
    logged_at: Option<Instant>,
}

impl State {
    fn count(&mut self, started: Instant, now: Instant) {
        let uncounted_from = self.counted_until.map_or(started, |until| until.max(started));
        self.blocked_time += now.saturating_duration_since(uncounted_from);
        self.counted_until = self.counted_until.max(Some(now));
    }
}

impl DiskPauses {
    pub(super) fn new(directory: PathBuf) -> Self {
        Self { directory: Some(directory), state: Mutex::default() }
    }

    /// Returns the time in which at least one slow operation was running. `stall` is the age of the oldest current one.
    pub(super) fn blocked_time(&self, stall: Duration, now: Instant) -> Duration {
        let mut state = self.state.lock();
        if stall >= COUNTED_FROM
            && let Some(started) = now.checked_sub(stall)
        {
            state.count(started, now);
        }
        state.blocked_time
    }

    /// Records an operation that has just returned.
    pub(super) fn record(&self, operation: &str, started: Instant, now: Instant) {
        if now.saturating_duration_since(started) < COUNTED_FROM {
            return;
        }
        self.state.lock().count(started, now);
        self.log_if_long(operation, started, now);
    }

    /// Logs an operation that has just returned, if it was overdue for long since `due`.
    pub(super) fn log_if_long(&self, operation: &str, due: Instant, now: Instant) {
        let delay = now.saturating_duration_since(due);
        let Some(directory) = &self.directory else { return };
        if delay < LOGGED_FROM {
            return;
        }
        let mut state = self.state.lock();
        if state.logged_at.is_some_and(|at| now < at + LOG_INTERVAL) {
            return;
        }
        state.logged_at = Some(now);
        drop(state);
        tracing::warn!(
            "the disk of {} delayed {operation} by {} ms; check it for throttling, snapshots and errors",
            directory.display(),
            delay.as_millis()
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_operations_count_once_and_fast_ones_not_at_all() {
        let (pauses, origin) = (DiskPauses::default(), Instant::now());
        let at = |millis| origin + Duration::from_millis(millis);
        for (started, ended) in [(0, 1), (10, 310), (20, 311), (400, 420)] {
            pauses.record("a write", at(started), at(ended));
        }
        assert_eq!(pauses.blocked_time(Duration::ZERO, at(500)), Duration::from_millis(321));
    }

    #[test]
    fn an_operation_counts_while_it_runs_and_not_again_when_it_returns() {
        let (pauses, origin) = (DiskPauses::default(), Instant::now());
        let millis = Duration::from_millis;
        assert_eq!(pauses.blocked_time(millis(100), origin + millis(100)), millis(100));
        pauses.record("a write", origin, origin + millis(300));
        assert_eq!(pauses.blocked_time(Duration::ZERO, origin + millis(400)), millis(300));
    }
}
