//! Writes each log directory's checkpoint files, and closes its logs at shutdown.

use std::sync::Arc;

use ottla_protocol::ids::{Now, Offset, PartitionIndex};
use ottla_replication::partition::{Directory, Partition};
use ottla_storage::dirs::{CleanShutdown, DirsError, log_dir_name};
use ottla_storage::{Log, StorageError, checkpoint};

use super::LogManager;
use super::claims::LogName;
use super::tasks::DirectoryState;

/// The time limit for syncing a directory's logs one by one at shutdown: a supervisor may kill the process a
/// few seconds after its stop signal.
const CLOSE_TIMEOUT_MS: i64 = 4000;

/// The last offsets of a log that a move has replaced. A crash restores that log until the name of its
/// replacement is durable, so its directory's checkpoints must keep listing it.
#[derive(Clone, Copy)]
pub(super) struct ReplacedLog {
    log_start: Offset,
    recovery_point: Offset,
    high_watermark: Offset,
}

impl ReplacedLog {
    pub(super) fn new(log: &Log, high_watermark: Offset) -> Self {
        let (log_start, recovery_point) = (log.log_start_offset(), log.flushed_offset());
        Self { log_start, recovery_point, high_watermark }
    }

    /// Returns the log's offset for the checkpoint file `name`.
    fn entry(&self, name: &str) -> Option<Offset> {
        match name {
            checkpoint::LOG_START => Some(self.log_start),
            checkpoint::RECOVERY_POINT => Some(self.recovery_point),
            checkpoint::HIGH_WATERMARK => Some(self.high_watermark),
            _ => None,
        }
    }
}

impl LogManager {
    /// Writes `replication-offset-checkpoint` if a high watermark changed.
    pub(super) fn checkpoint_high_watermarks(&self, directory: &Arc<Directory>) {
        let _writing = directory.checkpoints.lock();
        self.write_high_watermarks(directory);
    }

    /// Returns whether the file is up to date. The caller holds the directory's checkpoint lock, so a clear
    /// flag cannot mean that another thread is still writing.
    fn write_high_watermarks(&self, directory: &Arc<Directory>) -> bool {
        let name = checkpoint::HIGH_WATERMARK;
        let is_stale = directory.changed.take_high_watermarks()
            && self.write_checkpoint(directory, name, |p| Some(p.high_watermark())).is_none();
        if is_stale {
            directory.changed.high_watermark();
        }
        !is_stale
    }

    /// Writes the recovery point, log start offset and cleaner checkpoints if they changed. After a deletion it
    /// also writes the high watermarks, so that none lists the deleted partition.
    pub(super) fn checkpoint_logs(&self, state: &DirectoryState) {
        let directory = &state.directory;
        if directory.offline().is_some() {
            // A hung write may hold the lock forever.
            return;
        }
        let mut deleted = directory.checkpoints.lock();
        let is_written = self.write_log_offsets(state);
        if is_written && !deleted.is_empty() && self.write_high_watermarks(directory) {
            deleted.clear();
        }
    }

    /// Writes the checkpoints that a truncation invalidates, if they changed. Returns whether they are up to date.
    pub(super) fn checkpoint_log_offsets(&self, state: &DirectoryState) -> bool {
        let directory = &state.directory;
        if directory.offline().is_some() {
            // A hung write may hold the lock forever.
            return false;
        }
        let _writing = directory.checkpoints.lock();
        self.write_log_offsets(state)
    }

    /// Like [`LogManager::checkpoint_log_offsets`], for a caller that holds the directory's checkpoint lock.
    fn write_log_offsets(&self, state: &DirectoryState) -> bool {
        let directory = &state.directory;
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
                Some(offsets) => {
                    let local = offsets.iter().filter(|(p, _)| p.directory().id == directory.id);
                    local.for_each(|(p, offset)| p.checkpointed(*offset));
                }
                None => {
                    directory.changed.recovery_point();
                    is_written = false;
                }
            }
        }
        // Before startup has opened the logs, every cleaner offset would look stale.
        (!self.is_serving() || self.write_cleaner_offsets(state)) && is_written
    }

    /// Removes a deleted partition's checkpoint entries before its name is reused. Otherwise crash recovery
    /// would apply the old log start offset to the new log and hide records. Returns true if no entry
    /// remains.
    pub(super) fn purge_checkpoints(&self, directory: &Directory, name: &LogName) -> bool {
        if !directory.checkpoints.lock().contains(name) {
            return true;
        }
        if let Some(state) = self.state_of(directory) {
            self.checkpoint_logs(state);
        }
        !directory.checkpoints.lock().contains(name)
    }

    /// Stops listing the log that a move has replaced in `directory`. Waits for a running checkpoint, which may
    /// have read the offsets of the replacement.
    pub(super) fn forget_replaced(&self, directory: &Directory, name: LogName) {
        let mut deleted = directory.checkpoints.lock();
        if let Some(state) = self.state_of(directory) {
            state.replaced.lock().remove(&name);
        }
        deleted.insert(name);
        directory.changed.everything();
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
        let local = self.replicas_in(directory).into_iter();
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

    /// Writes `entries` to a checkpoint file, with the entries of the logs that are not open yet and of each
    /// [`ReplacedLog`]. Without those, their deleted records would reappear after a crash.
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
        // Read these after `entries`: a move may switch a log at any time, but registers the old one first.
        let replaced = self.state_of(directory).map(|state| state.replaced.lock().clone());
        let replaced = replaced.unwrap_or_default();
        for ((topic, index), log) in &replaced {
            let topic: &str = topic;
            entries.retain(|entry| (entry.0, entry.1) != (topic, *index));
            entries.extend(log.entry(name).map(|offset| (topic, *index, offset)));
        }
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
        for state in &self.states {
            self.checkpoint_high_watermarks(&state.directory);
            self.checkpoint_logs(state);
        }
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
