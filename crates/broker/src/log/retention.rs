//! Deletes segments by `retention.*` or `local.retention.*`, and expires idle producers.

use std::sync::Arc;

use ottla_replication::partition::{Directory, Partition, PartitionError, PartitionId};
use ottla_storage::RetentionWait;

use super::claims::{CLAIM_TIMEOUT, log_name};
use super::tasks::{DirectoryState, Task};
use super::{DirectoryWork, LogManager, id};

/// The delay before local retention checks whether the flush that it needs has completed.
const FLUSH_WAIT_MS: i64 = 200;

impl LogManager {
    /// Queues a retention pass, which also deletes the segments below a new log start offset.
    pub(crate) fn request_retention(&self) {
        self.submit_all(DirectoryWork::Retention);
    }

    /// Queues a retention pass for one partition, unless one is queued. Takes no partition lock.
    pub(crate) fn request_retention_of(&self, partition: &Arc<Partition>) {
        self.queue_retention(partition, 0);
    }

    fn queue_retention(&self, partition: &Partition, wait_ms: i64) {
        let Some(state) = self.state_of(&partition.directory()) else { return };
        let is_new = state.retention_requests.lock().insert(id(partition));
        if is_new {
            self.submit_step(wait_ms, Task::Retention(Arc::clone(state), id(partition)));
        }
    }

    pub(super) fn run_requested_retention(
        &self,
        state: &DirectoryState,
        (topic_id, index): PartitionId,
    ) {
        state.retention_requests.lock().remove(&(topic_id, index));
        let Some(partition) = self.partitions.get(topic_id, index.0) else { return };
        if partition.directory().path == state.directory.path {
            self.run_retention_of(&partition);
        } else {
            self.request_retention_of(&partition);
        }
    }

    pub(super) fn run_retention(&self, directory: &Directory) {
        for partition in self.replicas_in(directory) {
            self.run_retention_of(&partition);
        }
    }

    fn run_retention_of(&self, partition: &Arc<Partition>) {
        // A full disk cannot wait for a compaction.
        if partition.directory().is_stalled() || !self.cleaner.defer_retention(partition) {
            self.run_retention_now(partition);
        }
    }

    pub(super) fn run_retention_now(&self, partition: &Arc<Partition>) {
        let applied = self.apply_retention(partition);
        if let Err(error) = applied.and_then(|()| self.unblock_local_retention(partition)) {
            tracing::warn!(partition = %partition.name, "failed to apply retention: {error}");
        }
    }

    /// Starts the work that the local retention of a tiered log waits for, and queues the next pass.
    ///
    /// Also flushes the stale lineage of any log, because its topic may become tiered while this broker is down.
    fn unblock_local_retention(&self, partition: &Arc<Partition>) -> Result<(), PartitionError> {
        let now = self.runtime.now();
        let (wait, is_stale) = partition.with_replica(|log, offsets| {
            (log.retention_wait(offsets.high_watermark, now), log.has_stale_lineage())
        })?;
        match wait.map_err(|error| partition.storage_failed(&error))? {
            None if !is_stale || !self.cache.config().has_tiered_storage() => {}
            None | Some(RetentionWait::Flush) => {
                self.request_flush(partition);
                self.queue_retention(partition, FLUSH_WAIT_MS);
            }
            Some(RetentionWait::ProducerSnapshot(segment)) => {
                let snapshot = segment
                    .producer_snapshot()
                    .map_err(|error| partition.storage_failed(&error))?;
                partition
                    .update_log(|log, _| log.restore_producer_snapshot(&segment, &snapshot))?;
                self.request_retention_of(partition);
            }
        }
        Ok(())
    }

    fn apply_retention(&self, partition: &Partition) -> Result<(), PartitionError> {
        let Some(_claim) = self.claims.try_claim(log_name(partition), CLAIM_TIMEOUT) else {
            tracing::info!(partition = %partition.name, "postponed retention until the next check: a compaction or a move is using the log");
            return Ok(());
        };
        let (now, is_stalled) = (self.runtime.now(), partition.directory().is_stalled());
        let retired = partition.update_log(|log, offsets| {
            if is_stalled {
                log.enforce_retention_on_full_disk(offsets.high_watermark, now)
            } else {
                log.enforce_retention(offsets.high_watermark, now)
            }
        });
        let Some(retired) = retired? else { return Ok(()) };
        let renamed = retired.names.run();
        self.submit_deletion(retired.files.due, retired.files);
        renamed.map_err(|error| partition.storage_failed(&error))
    }

    /// Evicts the producers that have been idle for `producer.id.expiration.ms`.
    pub(super) fn expire_producers(&self, directory: &Directory) {
        for partition in self.replicas_in(directory) {
            partition.expire_producers(self.runtime.now());
        }
    }
}
