//! Monitors the free space and the state of the log directories.

use std::path::PathBuf;

use ottla_protocol::ids::Now;
use ottla_replication::partition::Directory;
use parking_lot::Mutex;

use super::LogManager;
use crate::observability::health::{Cause, HEALTH_CHECK_INTERVAL_MS, HealthIssue};
/// A disk is low on room below this part of a hundred and these bytes, and no more above a hundredth
/// more.
const LOW_PERCENT: u64 = 5;

const LOW_BYTES: u64 = 5 << 30;

/// With less room than this a disk stays full, whether a producer tries or not.
const FULL_BYTES: u64 = 1 << 20;

/// Replication to a full directory resumes once this much, or a hundredth of its file system, is free.
const RESUME_BYTES: u64 = 16 << 20;

/// The space of a log directory's file system, in bytes, when it was looked at last.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiskUsage {
    /// The directory.
    pub path: PathBuf,
    /// What can still be written.
    pub available: u64,
    /// All of it.
    pub total: u64,
}

/// The latest look at the disks.
#[derive(Debug, Default)]
pub(crate) struct LastUsage(Mutex<Vec<DiskUsage>>);

impl LogManager {
    /// The space of the log directories that are online, at most some seconds old.
    #[must_use]
    pub(crate) fn disk_usage(&self) -> Vec<DiskUsage> {
        self.spaces.0.lock().clone()
    }

    /// Measures the free space of the online directories and updates their health issues. May block.
    pub(crate) fn check_disk_usage(&self) {
        let online = self.directories.iter().filter(|directory| directory.offline().is_none());
        let spaces: Vec<_> = online.filter_map(|directory| self.space_of(directory)).collect();
        let now = self.runtime.now();
        for space in &spaces {
            self.look_at_space(space, now);
        }
        self.health.resolve(now, |trouble| match trouble.cause {
            Cause::DiskFull => {
                let space = spaces.iter().find(|space| is_of(trouble, &space.path));
                let is_full = space.is_some_and(|space| space.available < FULL_BYTES);
                !is_full && trouble.is_quiet(HEALTH_CHECK_INTERVAL_MS, now)
            }
            _ => false,
        });
        *self.spaces.0.lock() = spaces;
    }

    /// Raises a health issue for each offline directory.
    pub(crate) fn report_offline_directories(&self, now: Now) {
        for directory in &self.directories {
            let Some(reason) = directory.offline() else { continue };
            let path = directory.path.display().to_string();
            self.health.raise(Cause::DirectoryOffline, &path, now, || {
                format!(
                    "{path} is offline: {reason}. Its partitions reject requests; repair the disk, \
                     then restart the node to recover them"
                )
            });
        }
    }

    fn space_of(&self, directory: &Directory) -> Option<DiskUsage> {
        let space = self.disk().space(&directory.path).ok()?;
        if space.available >= (space.total / 100).min(RESUME_BYTES) {
            directory.set_full(false);
        }
        let path = directory.path.clone();
        Some(DiskUsage { path, available: space.available, total: space.total })
    }

    fn look_at_space(&self, space: &DiskUsage, now: Now) {
        let DiskUsage { path, available, total } = space;
        let is_below = |percent| *available < LOW_BYTES && *available < total / 100 * percent;
        let path = path.display().to_string();
        if is_below(LOW_PERCENT) {
            self.health.raise(Cause::DiskLow, &path, now, || {
                format!(
                    "low disk space: {path} has {} MiB free of {} MiB, and produce requests are \
                     rejected when it is full. Lower retention.ms or retention.bytes, delete \
                     topics, or add disk space",
                    available >> 20,
                    total >> 20
                )
            });
        } else if !is_below(LOW_PERCENT + 1) {
            let is_it = |trouble: &HealthIssue| trouble.cause == Cause::DiskLow;
            self.health.resolve(now, |trouble| is_it(trouble) && trouble.subject == path);
        }
    }
}

fn is_of(trouble: &HealthIssue, path: &std::path::Path) -> bool {
    trouble.subject == path.display().to_string()
}
