//! Measures disk space and replica sizes when the controller requests them for self-healing.
//!
//! The measurement takes partition locks and may block on a disk, so each directory's disk usage check adds
//! its part, and a later heartbeat sends the report.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_locks::Mutex;
use ottla_metadata::StorageReport;

use super::context::LogContext;
use super::tasks::DirectoryState;
use super::{DirectoryWork, DiskUsage};

/// The progress of the controller's request.
#[derive(Debug, Default)]
enum ReportState {
    #[default]
    Idle,
    /// The report so far, and the numbers of the directories that it lacks.
    Requested { report: StorageReport, missing: BTreeSet<usize> },
}

/// Collects one storage report at a time.
pub(crate) struct StorageReporter {
    ctx: Arc<LogContext>,
    state: Mutex<ReportState>,
}

impl StorageReporter {
    pub(super) fn new(ctx: &Arc<LogContext>) -> Self {
        Self { ctx: Arc::clone(ctx), state: Mutex::default() }
    }

    /// Starts a measurement, unless one is pending or waits to be sent.
    pub(crate) fn request(&self) {
        let mut state = self.state.lock();
        if matches!(*state, ReportState::Idle) {
            let missing = (0..self.ctx.states.len()).collect();
            *state = ReportState::Requested { report: StorageReport::default(), missing };
            drop(state);
            for state in &self.ctx.states {
                self.ctx.submit_work(state, DirectoryWork::DiskUsage);
            }
        }
    }

    /// Takes the finished report, if there is one.
    pub(crate) fn take(&self) -> Option<StorageReport> {
        let mut state = self.state.lock();
        // The check of a directory that failed by hanging may never return.
        let is_offline =
            |at: &usize| self.ctx.directories.get(*at).is_none_or(|d| d.offline().is_some());
        match std::mem::take(&mut *state) {
            ReportState::Requested { report, missing } if missing.iter().all(is_offline) => {
                return Some(report);
            }
            other => *state = other,
        }
        None
    }

    /// Adds a directory to the report, if one is requested and lacks it.
    pub(super) fn add(&self, state: &DirectoryState, usage: Option<&DiskUsage>) {
        if matches!(*self.state.lock(), ReportState::Idle) {
            return;
        }
        let directory = &state.directory;
        let sizes: Vec<_> = (self.ctx.replicas_in(directory).into_iter())
            .filter_map(|replica| {
                Some((replica.with_replica(|log, _| log.size_bytes()).ok()?, replica))
            })
            .collect();
        let ReportState::Requested { report, missing } = &mut *self.state.lock() else {
            return;
        };
        if !missing.remove(&state.number) {
            return;
        }
        if let Some(usage) = usage
            && directory.holds_replicas()
            && !self.ctx.is_cordoned(directory)
        {
            report.add_disk(usage.total, usage.available);
        }
        for (bytes, replica) in sizes.iter().filter(|(bytes, _)| *bytes > 0) {
            report.add_replica(replica.name.topic_id, replica.name.index, *bytes);
        }
    }
}
