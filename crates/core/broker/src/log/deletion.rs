//! Deletes the logs of removed replicas, and the segment files that retention and compaction have discarded.
//! A log that may hold the only copy of its records is renamed to `-stray` instead, and kept.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::removed_replicas::RemovedReplicas;
use ottla_config::keys;
use ottla_protocol::ids::{Monotonic, PartitionIndex};
use ottla_replication::partition::{Directory, Partition, RemovalReason};
use ottla_runtime::{LogSubject, info_if};
use ottla_storage::{DeleteWork, dirs, is_out_of_files, is_temporary};

use super::claims::{LogName, log_name};
use super::context::LogContext;
use super::tasks::{DirectoryState, Task};

/// The backoff before a deletion that failed for lack of disk space or file descriptors is retried.
const RETRY_BACKOFF_MS: i64 = 10_000;

/// The interval at which a kept replica is examined again.
const KEPT_CHECK_MS: i64 = 2000;

const DELETED_REPLICAS: LogSubject = LogSubject::per_ten_seconds("deleted replicas", 50);

/// Renames discarded logs and segments, and removes them after a delay.
pub(crate) struct Deleter {
    ctx: Arc<LogContext>,
    removed: RemovedReplicas,
}

impl Deleter {
    pub(super) fn new(ctx: &Arc<LogContext>) -> Self {
        Self { ctx: Arc::clone(ctx), removed: RemovedReplicas::new(ctx) }
    }

    /// Deletes the logs of removed replicas. Calls `unload` for each before it renames the log's directory. Later
    /// metadata changes wait for this, so each log directory is synced only once, and a hung one
    /// is left to a background task.
    pub(crate) fn delete_replicas(
        &self,
        partitions: &[Arc<Partition>],
        reason: RemovalReason,
        unload: impl Fn(&Partition),
    ) {
        for partition in partitions {
            self.log_deletion(partition, reason);
            partition.mark_removed(reason);
            unload(partition);
        }
        for state in &self.ctx.states {
            let directory = &state.directory;
            let local = partitions.iter().filter(|log| Arc::ptr_eq(&log.directory(), directory));
            let names: Vec<_> = local.map(|partition| log_name(partition)).collect();
            if names.is_empty() {
                continue;
            }
            if self.ctx.is_unresponsive(&directory.path) {
                state.deferred_deletions.lock().extend(names);
                self.ctx.runtime.submit(Task::DeleteDeferred(Arc::clone(state)).into());
            } else {
                self.delete_logs(directory, &names);
            }
        }
    }

    /// Logs a deletion. The message names no offsets, because a hung disk may hold the partition's lock.
    fn log_deletion(&self, partition: &Partition, reason: RemovalReason) {
        let reason = match reason {
            RemovalReason::TopicDeleted => "the topic was deleted",
            RemovalReason::MovedAway => "the partition was reassigned to other brokers",
        };
        let name = &partition.name;
        let now = self.ctx.runtime.monotonic();
        info_if!(
            self.ctx.cache.log_limits().allows(DELETED_REPLICAS, name.topic_id, now),
            partition = %name,
            topic_id = %name.topic_id,
            "deleting the replica with all its records: {reason}"
        );
    }

    /// Whether the deletion of a log with this name waits for a hung directory.
    pub(super) fn is_deferred(&self, name: &LogName) -> bool {
        let mut online = self.ctx.states.iter().filter(|state| state.directory.offline().is_none());
        online.any(|state| state.deferred_deletions.lock().contains(name))
    }

    /// Runs [`Task::DeleteDeferred`].
    pub(super) fn delete_deferred(&self, state: &DirectoryState) {
        let names: Vec<_> = state.deferred_deletions.lock().iter().cloned().collect();
        self.delete_logs(&state.directory, &names);
        state.deferred_deletions.lock().retain(|name| names.binary_search(name).is_err());
    }

    fn delete_logs(&self, directory: &Directory, names: &[LogName]) {
        directory.changed.everything();
        directory.lock_checkpoints().extend(names.iter().cloned());
        let mut renamed = Vec::new();
        for (topic, index) in names {
            let from = dirs::log_dir_name(topic, *index);
            match self.rename_deleted(directory, &from, topic, *index) {
                Ok(path) => renamed.push(path),
                Err(error) => directory.cleanup_failed(&format!("failed to delete {from}"), &error),
            }
        }
        if let Err(error) = self.finish_deletion(directory, renamed) {
            directory.cleanup_failed("failed to sync the deletion of logs", &error);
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
        let renamed = self.rename_deleted(directory, from, topic, index)?;
        self.finish_deletion(directory, vec![renamed])
    }

    /// Renames a log's directory to `-stray`, so that it is kept on disk but never loaded.
    pub(super) fn mark_stray(
        &self,
        directory: &Directory,
        topic: &str,
        index: PartitionIndex,
        why: &str,
    ) {
        if let Err(error) = self.try_mark_stray(directory, topic, index, why) {
            let what = format!("failed to rename the stray log of {topic}-{index}");
            directory.cleanup_failed(&what, &error);
        }
    }

    pub(super) fn try_mark_stray(
        &self,
        directory: &Directory,
        topic: &str,
        index: PartitionIndex,
        why: &str,
    ) -> Result<(), dirs::DirsError> {
        self.rename_stray(directory, &dirs::log_dir_name(topic, index), topic, index, why)
    }

    /// Like [`Self::try_mark_stray`], for the log in the subdirectory `from`.
    pub(super) fn rename_stray(
        &self,
        directory: &Directory,
        from: &str,
        topic: &str,
        index: PartitionIndex,
        why: &str,
    ) -> Result<(), dirs::DirsError> {
        let to = dirs::stray_dir_name(topic, index, self.ctx.runtime.random_uuid());
        dirs::rename_log(self.ctx.disk(), &directory.path, from, &to)?;
        tracing::warn!(
            "{topic}-{index} {why}; its log is kept as {}: delete it if you do not need its \
             records",
            directory.path.join(to).display()
        );
        Ok(())
    }

    fn rename_deleted(
        &self,
        directory: &Directory,
        from: &str,
        topic: &str,
        index: PartitionIndex,
    ) -> Result<PathBuf, dirs::DirsError> {
        let to = dirs::delete_dir_name(topic, index, self.ctx.runtime.random_uuid());
        dirs::rename_log_unsynced(self.ctx.disk(), &directory.path, from, &to)?;
        Ok(directory.path.join(to))
    }

    /// Makes the new names durable, and only then schedules the removals.
    fn finish_deletion(
        &self,
        directory: &Directory,
        renamed: Vec<PathBuf>,
    ) -> Result<(), dirs::DirsError> {
        if renamed.is_empty() {
            return Ok(());
        }
        match dirs::sync_names(self.ctx.disk(), &directory.path) {
            // Continue: if a power loss undoes a rename, the next start just finds a stray log.
            Err(error) if error.is_out_of_files() => {
                tracing::warn!("failed to sync the deletion of logs: {error}");
            }
            synced => synced?,
        }
        let delay_ms = self.ctx.cache.config().get(keys::LOG_SEGMENT_DELETE_DELAY_MS);
        for path in renamed {
            self.removed.on_renamed(&path);
            self.submit_removal(delay_ms, path);
        }
        Ok(())
    }

    /// Schedules the removal of segment files, in the sequence of their log directory.
    pub(super) fn submit_deletion(&self, at: Monotonic, work: DeleteWork) {
        if let Some(state) = work.files.first().and_then(|file| self.state_containing(file)) {
            self.ctx.runtime.submit_at(at, Task::Delete(Arc::clone(state), work).into());
        }
    }

    /// Schedules the removal of a `-delete` directory, in the sequence of its log directory.
    fn submit_removal(&self, delay_ms: i64, path: PathBuf) {
        if let Some(state) = self.state_containing(&path) {
            let task = Task::RemoveDirectory(Arc::clone(state), path);
            self.ctx.runtime.submit_after(delay_ms, task.into());
        }
    }

    /// Returns the innermost log directory that contains `path`.
    fn state_containing(&self, path: &Path) -> Option<&Arc<DirectoryState>> {
        let containing =
            self.ctx.states.iter().filter(|state| path.starts_with(&state.directory.path));
        containing.max_by_key(|state| state.directory.path.as_os_str().len())
    }

    /// Removes segment files that were renamed to `.deleted`.
    pub(crate) fn delete_segments(&self, work: DeleteWork) {
        if let Err(error) = work.run() {
            tracing::warn!("failed to delete segment files: {error}");
            if is_temporary(&error) {
                self.submit_deletion(
                    self.ctx.runtime.monotonic().plus_millis(RETRY_BACKOFF_MS),
                    work,
                );
            }
        }
    }

    /// Removes a directory that was renamed to `-delete`, unless it may have the last copy of its records.
    pub(super) fn remove_directory(&self, directory: &Directory, path: PathBuf) {
        if self.removed.must_keep(directory, &path) {
            return self.submit_removal(KEPT_CHECK_MS, path);
        }
        if let Err(error) = self.ctx.disk().remove_dir_all(&path) {
            tracing::warn!("failed to delete {}: {error}", path.display());
            if is_out_of_files(&error) {
                self.submit_removal(RETRY_BACKOFF_MS, path);
            }
        }
    }
}
