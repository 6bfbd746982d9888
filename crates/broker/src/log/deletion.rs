//! Deletes the logs of removed replicas, and the segment files that retention and compaction have discarded.

use std::path::PathBuf;

use ottla_protocol::ids::PartitionIndex;
use ottla_replication::partition::{Directory, Partition, RemovalReason};
use ottla_storage::{DeleteWork, dirs, is_out_of_files, is_temporary};

use super::{LogJob, LogManager};

/// The backoff before a deletion that failed for lack of disk space or file descriptors is retried.
const RETRY_BACKOFF_MS: i64 = 10_000;

impl LogManager {
    /// Deletes a removed replica's log. Calls `unload` before it renames the log's directory.
    pub(crate) fn delete_replica(
        &self,
        partition: &Partition,
        reason: RemovalReason,
        unload: impl FnOnce(),
    ) {
        partition.mark_removed(reason);
        let name = &partition.name;
        let directory = partition.directory();
        directory.changed.everything();
        directory.checkpoints.lock().insert((name.topic.clone(), name.index));
        unload();
        let from = dirs::log_dir_name(&name.topic, name.index);
        if let Err(error) = self.mark_deleted(&directory, &from, &name.topic, name.index) {
            directory.cleanup_failed(&format!("failed to delete {name}"), &error);
        }
    }

    /// Renames the partition directory `from` to `*-delete`; it is removed after
    /// `log.segment.delete.delay.ms`.
    pub(super) fn mark_deleted(
        &self,
        directory: &Directory,
        from: &str,
        topic: &str,
        index: PartitionIndex,
    ) -> Result<(), dirs::DirsError> {
        let to = dirs::delete_dir_name(topic, index, self.runtime.random_uuid());
        let is_gone = || self.disk().exists(&directory.path.join(from)).is_ok_and(|exists| !exists);
        match dirs::rename_log(self.disk(), &directory.path, from, &to) {
            // The rename succeeded and only the directory sync failed, so continue. If a power loss undoes
            // the rename, the next start just finds a stray log.
            Err(error) if error.is_out_of_files() && is_gone() => {
                tracing::warn!("failed to sync the deletion of {from}: {error}");
            }
            renamed => renamed?,
        }
        let delay = self.cache.config().get(ottla_config::keys::LOG_SEGMENT_DELETE_DELAY_MS);
        self.runtime.submit_after(delay, LogJob::RemoveDirectory(directory.path.join(to)));
        Ok(())
    }

    /// Removes segment files that were renamed to `.deleted`.
    pub(crate) fn delete_segments(&self, work: DeleteWork) {
        if let Err(error) = work.run() {
            tracing::warn!("failed to delete segment files: {error}");
            if is_temporary(&error) {
                self.runtime.submit_after(RETRY_BACKOFF_MS, LogJob::Delete(work));
            }
        }
    }

    /// Removes a directory that was renamed to `-delete`.
    pub(crate) fn remove_directory(&self, path: PathBuf) {
        if let Err(error) = self.disk().remove_dir_all(&path) {
            tracing::warn!("failed to delete {}: {error}", path.display());
            if is_out_of_files(&error) {
                self.runtime.submit_after(RETRY_BACKOFF_MS, LogJob::RemoveDirectory(path));
            }
        }
    }
}
