//! Deletes segments by `retention.ms` and `retention.bytes`, and expires idle producers.

use super::{LogJob, LogManager};

impl LogManager {
    /// Queues a retention pass, which also deletes the segments below a new log start offset.
    pub(crate) fn request_retention(&self) {
        self.runtime.submit(LogJob::Retention);
    }

    pub(crate) fn run_retention(&self) {
        for partition in self.partitions.all() {
            let now = self.runtime.now();
            let retired = partition
                .update_log(|log, offsets| log.enforce_retention(offsets.high_watermark, now));
            let result = match retired {
                Ok(None) => continue,
                Ok(Some(retired)) => {
                    let renamed = retired.names.run();
                    self.runtime.submit_at(retired.files.due, LogJob::Delete(retired.files));
                    renamed.map_err(|error| partition.storage_failed(&error))
                }
                Err(error) => Err(error),
            };
            if let Err(error) = result {
                tracing::warn!(partition = %partition.name, "failed to apply retention: {error}");
            }
        }
    }

    /// Evicts the producers that have been idle for `producer.id.expiration.ms`.
    pub(crate) fn expire_producers(&self) {
        for partition in self.partitions.all() {
            partition.expire_producers(self.runtime.now());
        }
    }
}
