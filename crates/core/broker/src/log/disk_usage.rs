//! Monitors the free space and the state of the log directories.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_protocol::ids::Now;
use ottla_replication::partition::Directory;

use super::context::LogContext;
use super::storage_report::StorageReporter;
use super::tasks::DirectoryState;
use super::{DirectoryWork, Retention, space_advice};
use crate::observability::health::{HEALTH_CHECK_INTERVAL_MS, NodeCause};

/// Disk space is low when the free space is below both this percentage and [`LOW_BYTES`]. The health issue
/// resolves once the free space is one percentage point above this, or reaches [`LOW_BYTES`].
const LOW_PERCENT: u64 = 5;
const LOW_BYTES: u64 = 5 << 30;

/// A disk-full issue stays active below this many free bytes, even if no write fails.
const FULL_BYTES: u64 = 1 << 20;

/// Replication to a full directory resumes once this many bytes, or 1% of its file system, are free.
const RESUME_BYTES: u64 = 16 << 20;

/// The last measured size and free space of a log directory's file system.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiskUsage {
    /// The log directory's path.
    pub path: PathBuf,
    /// The free space, in bytes.
    pub available: u64,
    /// The file system's size, in bytes.
    pub total: u64,
}

impl DiskUsage {
    fn is_full(&self) -> bool {
        self.available < (self.total / 100).min(RESUME_BYTES)
    }
}

/// Whether a directory was full at its last check, or rejects writes. A quota does not show in the free space.
pub(super) fn is_full(ctx: &LogContext, state: &DirectoryState) -> bool {
    let was_full = state.usage.lock().as_ref().is_some_and(DiskUsage::is_full);
    was_full || has_issue(ctx, NodeCause::DiskFull, &state.directory)
}

fn has_issue(ctx: &LogContext, cause: NodeCause, directory: &Directory) -> bool {
    ctx.health.message(cause, &directory.path.to_string_lossy()).is_some()
}

/// Measures the log directories and maintains their health issues.
pub(crate) struct DiskMonitor {
    ctx: Arc<LogContext>,
    reporter: Arc<StorageReporter>,
    retention: Arc<Retention>,
}

impl DiskMonitor {
    pub(super) fn new(
        ctx: &Arc<LogContext>,
        reporter: &Arc<StorageReporter>,
        retention: &Arc<Retention>,
    ) -> Self {
        Self {
            ctx: Arc::clone(ctx),
            reporter: Arc::clone(reporter),
            retention: Arc::clone(retention),
        }
    }

    /// Returns the disk usage of the online log directories, as of the last health check.
    #[must_use]
    pub(crate) fn usage(&self) -> Vec<DiskUsage> {
        let online = self.ctx.states.iter().filter(|state| state.directory.offline().is_none());
        online.filter_map(|state| state.usage.lock().clone()).collect()
    }

    /// Measures the free space of a directory and updates its health issues. May block.
    pub(super) fn check(&self, state: &Arc<DirectoryState>) {
        let directory = &state.directory;
        let usage = if directory.offline().is_none() { self.measure(directory) } else { None };
        let now = self.ctx.runtime.now();
        if let Some(space) = &usage {
            self.check_low_space(space, now);
        }
        if usage.as_ref().is_none_or(|space| space.available >= FULL_BYTES) {
            let path = directory.path.display().to_string();
            // The subject that stands for "all others" is the path of no directory.
            let is_elsewhere = |subject: &str| {
                subject != path
                    && self.ctx.directories.iter().any(|dir| dir.path == Path::new(subject))
            };
            self.ctx.health.resolve(now, |issue| {
                issue.cause == NodeCause::DiskFull
                    && !is_elsewhere(&issue.subject)
                    && issue.is_quiet(HEALTH_CHECK_INTERVAL_MS, now)
            });
        }
        self.reporter.add(state, usage.as_ref());
        *state.usage.lock() = usage;
        let is_full = is_full(&self.ctx, state);
        let is_low = is_full || has_issue(&self.ctx, NodeCause::DiskLow, directory);
        let has_changed = directory.set_low_on_space(is_low);
        let has_become_low = has_changed && is_low;
        if self.ctx.is_serving() {
            self.update_advice(directory, now);
            // This applies a lowered retention or a follower's new log start offset, without the usual interval. It also
            // frees the small active segments whose records are deleted.
            if is_full || has_become_low {
                self.ctx.submit_work(state, DirectoryWork::Retention);
            }
        }
    }

    fn update_advice(&self, directory: &Directory, now: Now) {
        let path = directory.path.display().to_string();
        self.ctx.health.update_space_advice(&path, || {
            space_advice::advise(&self.ctx.replicas_in(directory), &self.retention, now)
        });
    }

    /// Raises a health issue for each offline directory.
    pub(crate) fn report_offline_directories(&self, now: Now) {
        for directory in &self.ctx.directories {
            let Some(reason) = directory.offline() else { continue };
            let path = directory.path.display().to_string();
            self.ctx.health.raise(NodeCause::DirectoryOffline, &path, now, || {
                format!(
                    "{path} is offline: {reason}. Its partitions reject requests; repair the disk, \
                     then restart the node to recover them"
                )
            });
        }
    }

    fn measure(&self, directory: &Directory) -> Option<DiskUsage> {
        let space = self.ctx.disk().space(&directory.path).ok()?;
        let path = directory.path.clone();
        let usage = DiskUsage { path, available: space.available, total: space.total };
        if !usage.is_full() {
            directory.set_full(false);
        }
        Some(usage)
    }

    fn check_low_space(&self, space: &DiskUsage, now: Now) {
        let DiskUsage { path, available, total } = space;
        let is_below = |percent| *available < LOW_BYTES && *available < total / 100 * percent;
        let path = path.display().to_string();
        if is_below(LOW_PERCENT) {
            let finding = format!(
                "low disk space: {path} has {} MiB free of {} MiB, and produce requests are \
                 rejected when it is full. ",
                available >> 20,
                total >> 20
            );
            self.ctx.health.on_disk_low(&path, &finding, now);
        } else if !is_below(LOW_PERCENT + 1) {
            self.ctx
                .health
                .resolve(now, |issue| issue.cause == NodeCause::DiskLow && issue.subject == path);
        }
    }
}
