//! Deletes segments by `retention.ms` and `retention.bytes`, and expires idle producers.

use ottla_replication::partition::{Directory, Partition, PartitionError};

use super::claims::{CLAIM_TIMEOUT, log_name};
use super::{DirectoryWork, LogManager};

impl LogManager {
    /// Queues a retention pass, which also deletes the segments below a new log start offset.
    pub(crate) fn request_retention(&self) {
        self.submit_all(DirectoryWork::Retention);
    }

    pub(super) fn run_retention(&self, directory: &Directory) {
        for partition in self.replicas_in(directory) {
            if let Err(error) = self.apply_retention(&partition) {
                tracing::warn!(partition = %partition.name, "failed to apply retention: {error}");
            }
        }
    }

    fn apply_retention(&self, partition: &Partition) -> Result<(), PartitionError> {
        let Some(_claim) = self.claims.try_claim(log_name(partition), CLAIM_TIMEOUT) else {
            tracing::info!(partition = %partition.name, "postponed retention until the next check: a compaction or a move is using the log");
            return Ok(());
        };
        let now = self.runtime.now();
        let retired =
            partition.update_log(|log, offsets| log.enforce_retention(offsets.high_watermark, now));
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
