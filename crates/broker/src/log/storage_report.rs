//! Measures disk space and replica sizes when the controller requests them for self-healing.
//!
//! The measurement takes partition locks and may block on a disk, so a job makes it and a later heartbeat sends it.

use ottla_metadata::StorageReport;

use super::{LogJob, LogManager};

/// The progress of the controller's request.
#[derive(Debug, Default)]
pub(super) enum ReportState {
    #[default]
    Idle,
    Requested,
    Ready(StorageReport),
}

impl LogManager {
    /// Starts a measurement, unless one is pending or waits to be sent.
    pub(crate) fn request_storage_report(&self) {
        let mut state = self.storage_report.lock();
        if matches!(*state, ReportState::Idle) {
            *state = ReportState::Requested;
            drop(state);
            self.runtime.submit(LogJob::CheckDisks);
        }
    }

    /// Takes the finished report, if there is one.
    pub(crate) fn take_storage_report(&self) -> Option<StorageReport> {
        let mut state = self.storage_report.lock();
        match std::mem::take(&mut *state) {
            ReportState::Ready(report) => return Some(report),
            other => *state = other,
        }
        None
    }

    /// Makes the report if one is requested. Call it after the disk usage was measured.
    pub(super) fn make_storage_report(&self) {
        if !matches!(*self.storage_report.lock(), ReportState::Requested) {
            return;
        }
        let mut report = StorageReport::default();
        for usage in self.disk_usage() {
            let directory = self.directories.iter().find(|directory| directory.path == usage.path);
            if directory.is_some_and(|dir| dir.holds_replicas() && !self.is_cordoned(dir)) {
                report.add_disk(usage.total, usage.available);
            }
        }
        for partition in self.partitions.all() {
            if let Ok(bytes @ 1..) = partition.with_replica(|log, _| log.size_bytes()) {
                report.add_replica(partition.name.topic_id, partition.name.index, bytes);
            }
        }
        *self.storage_report.lock() = ReportState::Ready(report);
    }
}
