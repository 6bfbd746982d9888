//! Closes the logs at shutdown. A directory gets its clean shutdown marker only if all its logs are synced.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_protocol::ids::{Now, PartitionIndex};
use ottla_replication::partition::{Directory, Partition};
use ottla_storage::StorageError;
use ottla_storage::dirs::{CleanShutdown, log_dir_name};

use super::LogManager;

impl LogManager {
    /// Stops the background work, closes every log and writes the checkpoints.
    pub(crate) fn close_logs(&self, now: Now) {
        *self.is_closed.write() = true;
        self.ctx.has_own_rolls.store(false, Ordering::Release);
        self.cleaner.stop();
        self.ctx.states.iter().for_each(|state| state.scrub.stop());
        self.moves.stop();
        self.close_partitions(now);
        self.ctx.directories.iter().for_each(|directory| self.clock_hold.store(directory));
        self.ctx.states.iter().for_each(|state| state.repairer.stop(&self.ctx, &self.checkpoints));
    }

    /// Closes every log and writes the checkpoints.
    fn close_partitions(&self, now: Now) {
        let all = self.ctx.partitions.all();
        let postponed = self.ctx.postponed.names(&self.ctx.cache.image());
        for directory in &self.ctx.directories {
            let is_local = |(topic, index): &(Arc<str>, PartitionIndex)| {
                let path = directory.path.join(log_dir_name(topic, *index));
                self.ctx.disk().exists(&path).unwrap_or(true)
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
        for state in &self.ctx.states {
            self.checkpoints.checkpoint_high_watermarks(&state.directory);
            self.checkpoints.checkpoint_logs(state);
        }
    }

    fn close_together(
        &self,
        directory: &Directory,
        partitions: &[&Arc<Partition>],
        now: Now,
    ) -> Result<(), StorageError> {
        let mut open = Vec::new();
        let mut flushes = Vec::new();
        for partition in partitions {
            if let Some(flush) = partition.shared_close()? {
                open.push((partition, flush.covers));
                flushes.push(flush);
            }
        }
        if flushes.is_empty() {
            return Ok(());
        }
        let is_synced_together =
            ottla_storage::SharedFlush::run(self.ctx.disk(), &directory.path, &flushes)
                .map_err(|error| StorageError::io("sync", &directory.path, error))?;
        if is_synced_together {
            for (partition, covers) in open {
                partition.flushed(Ok(covers), now);
            }
            return Ok(());
        }
        for (partition, _) in open {
            partition.close(now)?;
        }
        Ok(())
    }

    /// Writes the clean shutdown markers and unlocks the directories. This must be the last write.
    pub(crate) fn close_directories(&self) {
        let Some(mut dirs) = self.dirs.lock().take() else { return };
        for directory in &self.ctx.directories {
            if let Some(reason) = directory.unclean_reason() {
                dirs.set_offline(&directory.path, reason.to_owned());
            } else {
                self.proof.close(directory);
            }
        }
        let epoch = self.ctx.cache.epoch();
        // The next process must not claim intact logs for an epoch in which records were found missing.
        let broker_epoch = if self.proof.is_refuted() { None } else { Some(epoch) };
        let clean = CleanShutdown { broker_epoch };
        for (path, error) in dirs.close(clean) {
            let path = path.display();
            tracing::warn!("failed to write the clean shutdown marker in {path}: {error}");
        }
    }
}
