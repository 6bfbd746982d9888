//! Writes each log directory's checkpoint files, and closes its logs at shutdown.

use std::sync::Arc;

use bytestring::ByteString;
use ottla_protocol::ids::{Now, Offset, PartitionIndex};
use ottla_replication::partition::{Directory, Partition};
use ottla_storage::dirs::{CleanShutdown, DirsError, log_dir_name};
use ottla_storage::{StorageError, checkpoint};

use super::LogManager;

/// The time limit for syncing a directory's logs one by one at shutdown: a supervisor may kill the process a
/// few seconds after its stop signal.
const CLOSE_TIMEOUT_MS: i64 = 4000;

impl LogManager {
    /// Writes `replication-offset-checkpoint` in every directory where a high watermark changed.
    pub(crate) fn checkpoint_high_watermarks(&self) {
        for directory in self.directories.iter().filter(|dir| dir.changed.take_high_watermarks()) {
            let _writing = directory.checkpoints.lock();
            let name = checkpoint::HIGH_WATERMARK;
            if self.write_checkpoint(directory, name, |p| Some(p.high_watermark())).is_none() {
                directory.changed.high_watermark();
            }
        }
    }

    /// Writes the recovery point and log start offset checkpoints in every directory where they changed.
    pub(crate) fn checkpoint_recovery_points(&self) {
        self.directories.iter().for_each(|directory| self.checkpoint_logs(directory));
    }

    fn checkpoint_logs(&self, directory: &Arc<Directory>) {
        let mut deleted = directory.checkpoints.lock();
        let mut is_written = true;
        if directory.changed.take_log_starts() {
            let start = Partition::log_start_to_checkpoint;
            if self.write_checkpoint(directory, checkpoint::LOG_START, start).is_none() {
                directory.changed.log_start();
                is_written = false;
            }
        }
        if directory.changed.take_recovery_points() {
            let point = |partition: &Partition| Some(partition.recovery_point());
            match self.write_checkpoint(directory, checkpoint::RECOVERY_POINT, point) {
                Some(offsets) => offsets.iter().for_each(|(p, offset)| p.checkpointed(*offset)),
                None => {
                    directory.changed.recovery_point();
                    is_written = false;
                }
            }
        }
        if is_written {
            deleted.clear();
        }
    }

    /// Removes a deleted partition's checkpoint entries before its name is reused. Otherwise crash recovery
    /// would apply the old log start offset to the new log and hide records. Returns true if no entry
    /// remains.
    pub(super) fn purge_checkpoints(
        &self,
        directory: &Arc<Directory>,
        name: &(ByteString, PartitionIndex),
    ) -> bool {
        if directory.checkpoints.lock().contains(name) {
            self.checkpoint_high_watermarks();
            self.checkpoint_logs(directory);
            self.prune_cleaner_state();
        }
        !directory.checkpoints.lock().contains(name)
    }

    /// Writes the checkpoint file `name`. Returns the offset written for each open log; `None` on failure.
    pub(super) fn write_checkpoint(
        &self,
        directory: &Arc<Directory>,
        name: &str,
        offset: impl Fn(&Partition) -> Option<Offset>,
    ) -> Option<Vec<(Arc<Partition>, Offset)>> {
        if directory.offline().is_some() {
            return None;
        }
        let all = self.partitions.all().into_iter();
        let local = all.filter(|partition| partition.directory().id == directory.id);
        let offsets: Vec<_> = local.filter_map(|p| offset(&p).map(|offset| (p, offset))).collect();
        let entries = offsets.iter().map(|(p, offset)| (&*p.name.topic, p.name.index, *offset));
        match self.write_entries(directory, name, entries) {
            Ok(()) => Some(offsets),
            Err(error) if error.is_temporary() => {
                tracing::warn!("failed to write a checkpoint: {error}");
                None
            }
            Err(error) => {
                directory.take_offline(&error.to_string());
                None
            }
        }
    }

    /// Writes `entries` to a checkpoint file, with the entries of the logs that are not open yet. Without those,
    /// their deleted records would reappear after a crash.
    pub(super) fn write_entries<'a>(
        &self,
        directory: &Directory,
        name: &str,
        entries: impl Iterator<Item = (&'a str, PartitionIndex, Offset)>,
    ) -> Result<(), DirsError> {
        let postponed = self.postponed.names(&self.cache.image());
        let mut all = self.directories.iter().zip(&self.recovery);
        let recovery = all.find(|(other, _)| other.id == directory.id).map(|(_, state)| state);
        let mut entries: Vec<_> = entries.collect();
        entries.extend(postponed.iter().filter_map(|(topic, index)| {
            Some((&**topic, *index, recovery?.entry(name, topic, *index)?))
        }));
        checkpoint::write(self.disk(), &directory.path, name, entries)
    }

    /// Closes every log and writes the checkpoints.
    pub(super) fn close_partitions(&self, now: Now) {
        let all = self.partitions.all();
        let postponed = self.postponed.names(&self.cache.image());
        for directory in &self.directories {
            let is_local = |(topic, index): &(Arc<str>, PartitionIndex)| {
                let path = directory.path.join(log_dir_name(topic, *index));
                self.disk().exists(&path).unwrap_or(true)
            };
            if postponed.iter().any(is_local) {
                // A log that could not be opened was never recovered, so make the next start recover it.
                directory.mark_unclean();
            }
            let local: Vec<_> = all.iter().filter(|p| p.directory().id == directory.id).collect();
            if directory.offline().is_none()
                && let Err(error) = self.close_together(directory, &local, now)
            {
                if error.is_fatal() {
                    directory.take_offline(&error.to_string());
                } else {
                    tracing::warn!(
                        "failed to close the logs: {error}; the next start recovers them"
                    );
                    directory.mark_unclean();
                }
            }
            // A clean shutdown writes every checkpoint, changed or not.
            directory.changed.everything();
        }
        self.checkpoint_high_watermarks();
        self.checkpoint_recovery_points();
    }

    fn close_together(
        &self,
        directory: &Directory,
        partitions: &[&Arc<Partition>],
        now: Now,
    ) -> Result<(), StorageError> {
        let (mut open, mut flushes) = (Vec::new(), Vec::new());
        for partition in partitions {
            if let Some(flush) = partition.shared_close()? {
                open.push((partition, flush.covers));
                flushes.push(flush);
            }
        }
        if flushes.is_empty() {
            return Ok(());
        }
        let done = ottla_storage::SharedFlush::run(self.disk(), &directory.path, &flushes);
        if done.map_err(|error| StorageError::io("sync", &directory.path, error))? {
            for (partition, covers) in open {
                partition.flushed(Ok(covers), now);
            }
            return Ok(());
        }
        let deadline = self.runtime.monotonic().plus_millis(CLOSE_TIMEOUT_MS);
        for (synced, (partition, _)) in open.iter().enumerate() {
            if self.runtime.monotonic() >= deadline {
                directory.mark_unclean();
                tracing::warn!(
                    "timed out syncing {}: {} of {} logs were synced; the next start recovers the \
                     others",
                    directory.path.display(),
                    synced,
                    open.len()
                );
                break;
            }
            partition.close(now)?;
        }
        Ok(())
    }

    /// Writes the clean shutdown markers and unlocks the directories. This must be the last write.
    pub(crate) fn close_directories(&self) {
        let Some(mut dirs) = self.dirs.lock().take() else { return };
        for directory in &self.directories {
            if let Some(reason) = directory.unclean_reason() {
                dirs.set_offline(&directory.path, reason.to_owned());
            }
        }
        let clean = CleanShutdown { broker_epoch: Some(self.cache.epoch()) };
        for (path, error) in dirs.close(clean) {
            let path = path.display();
            tracing::warn!("failed to write the clean shutdown marker in {path}: {error}");
        }
    }
}
