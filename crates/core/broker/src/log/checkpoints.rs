//! Writes each log directory's checkpoint files. No entry may outlive its log: a re-created topic would inherit it.

mod cleaner_offsets;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_protocol::ids::{Offset, PartitionIndex};
use ottla_replication::partition::{Directory, Partition};
use ottla_storage::dirs::DirsError;
use ottla_storage::{Log, checkpoint};

pub(super) use self::cleaner_offsets::CleanerOffsets;
use super::claims::LogName;
use super::context::LogContext;
use super::log_starts_by_id::LogStartsById;
use super::tasks::DirectoryState;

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
        let (log_start, recovery_point) = (log.released_end(), log.flushed_offset());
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

/// The only writer of Kafka's offset checkpoint files.
pub(super) struct Checkpoints {
    ctx: Arc<LogContext>,
}

impl Checkpoints {
    pub(super) fn new(ctx: &Arc<LogContext>) -> Self {
        Self { ctx: Arc::clone(ctx) }
    }

    /// Writes `replication-offset-checkpoint` if a high watermark changed.
    pub(super) fn checkpoint_high_watermarks(&self, directory: &Arc<Directory>) {
        let _writing = directory.lock_checkpoints();
        self.write_high_watermarks(directory);
    }

    /// Returns whether the file is up to date. The caller holds the directory's checkpoint lock, so a clear
    /// flag cannot mean that another thread is still writing.
    fn write_high_watermarks(&self, directory: &Arc<Directory>) -> bool {
        let name = checkpoint::HIGH_WATERMARK;
        let has_failed = directory.changed.take_high_watermarks()
            && self.write_checkpoint(directory, name, |p| Some(p.high_watermark())).is_none();
        if has_failed {
            // Mark the checkpoint as changed again, so that the next call retries the write.
            directory.changed.high_watermark();
        }
        !has_failed
    }

    /// Writes `log-start-offset-checkpoint` if a log start offset changed.
    pub(super) fn checkpoint_log_starts(&self, directory: &Arc<Directory>) {
        // A hung write may hold the lock of an offline directory forever.
        if directory.offline().is_none() {
            let _writing = directory.lock_checkpoints();
            self.write_log_starts(directory);
        }
    }

    /// Like [`Self::write_high_watermarks`], for the log start offsets.
    fn write_log_starts(&self, directory: &Arc<Directory>) -> bool {
        if !directory.changed.take_log_starts() {
            return true;
        }
        let mut advanced = Vec::new();
        for partition in self.ctx.replicas_in(directory) {
            advanced.extend(partition.uncheckpointed_log_start().map(|start| (partition, start)));
        }
        let start = Partition::log_start_to_checkpoint;
        let has_failed = self.write_checkpoint(directory, checkpoint::LOG_START, start).is_none();
        if has_failed {
            directory.changed.log_start();
        }
        // That checkpoint has a copy of these offsets.
        directory.changed.recovery_point();
        for (partition, start) in advanced {
            partition.log_start_checkpointed(start);
        }
        !has_failed
    }

    /// Writes the recovery point, log start offset and cleaner checkpoints if they changed. After a deletion it
    /// also writes the high watermarks, so that none lists the deleted partition.
    pub(super) fn checkpoint_logs(&self, state: &DirectoryState) {
        let directory = &state.directory;
        if directory.offline().is_some() {
            // A hung write may hold the lock forever.
            return;
        }
        // The lock guards the names of the deleted logs that a checkpoint file may still list.
        let mut deleted = directory.lock_checkpoints();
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
        let _writing = directory.lock_checkpoints();
        self.write_log_offsets(state)
    }

    /// Like [`Self::checkpoint_log_offsets`], for a caller that holds the directory's checkpoint lock.
    fn write_log_offsets(&self, state: &DirectoryState) -> bool {
        let directory = &state.directory;
        let has_log_starts = self.write_log_starts(directory);
        let is_written = self.write_recovery_points(directory) && has_log_starts;
        // Before startup has opened the logs, every cleaner offset would look stale.
        (!self.ctx.is_serving() || self.write_cleaner_offsets(state)) && is_written
    }

    /// Writes `recovery-point-offset-checkpoint` if a recovery point changed.
    pub(super) fn checkpoint_recovery_points(&self, directory: &Arc<Directory>) {
        // A hung write may hold the lock of an offline directory forever.
        if directory.offline().is_none() {
            let _writing = directory.lock_checkpoints();
            self.write_recovery_points(directory);
        }
    }

    /// Like [`Self::write_high_watermarks`], for the recovery points.
    fn write_recovery_points(&self, directory: &Arc<Directory>) -> bool {
        if !directory.changed.take_recovery_points() {
            return true;
        }
        let point = |partition: &Partition| Some(partition.recovery_point());
        let Some(offsets) = self.write_checkpoint(directory, checkpoint::RECOVERY_POINT, point)
        else {
            directory.changed.recovery_point();
            return false;
        };
        let local = offsets.iter().filter(|(p, _)| p.directory().id == directory.id);
        local.for_each(|(p, offset)| p.checkpointed(*offset));
        true
    }

    /// Removes a deleted partition's checkpoint entries before its name is reused. Otherwise crash recovery
    /// would apply the old log start offset to the new log and hide records. Returns true if no entry
    /// remains.
    pub(super) fn purge(&self, directory: &Directory, name: &LogName) -> bool {
        if !directory.lock_checkpoints().contains(name) {
            return true;
        }
        if let Some(state) = self.ctx.state_of(directory) {
            self.checkpoint_logs(state);
        }
        !directory.lock_checkpoints().contains(name)
    }

    /// Stops listing the log that a move has replaced in `directory`. Waits for a running checkpoint, which may
    /// have read the offsets of the replacement.
    pub(super) fn forget_replaced(&self, directory: &Directory, name: LogName) {
        let mut deleted = directory.lock_checkpoints();
        if let Some(state) = self.ctx.state_of(directory) {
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
        let local = self.ctx.replicas_in(directory).into_iter();
        let offsets: Vec<_> = local.filter_map(|p| offset(&p).map(|offset| (p, offset))).collect();
        let entries = offsets.iter().map(|(p, offset)| (&*p.name.topic, p.name.index, *offset));
        let with_evidence = offsets.iter().filter(|_| name == checkpoint::RECOVERY_POINT);
        let evidence =
            Vec::from_iter(with_evidence.flat_map(|(partition, _)| evidence_of(partition)));
        let evidence = evidence.iter().map(|(topic, index, at)| (topic.as_str(), *index, *at));
        match self.write_entries(directory, name, entries.chain(evidence)) {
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
        let image = self.ctx.cache.image();
        let postponed = self.ctx.postponed.names(&image);
        let mut all = self.ctx.directories.iter().zip(&self.ctx.recovery);
        let recovery = all.find(|(other, _)| other.id == directory.id).map(|(_, state)| state);
        let mut entries: Vec<_> = entries.collect();
        // Read these after `entries`: a move may switch a log at any time, but registers the old one first.
        let replaced = self.ctx.state_of(directory).map(|state| state.replaced.lock().clone());
        let replaced = replaced.unwrap_or_default();
        for ((topic, index), log) in &replaced {
            let topic: &str = topic;
            entries.retain(|entry| (entry.0, entry.1) != (topic, *index));
            entries.extend(log.entry(name).map(|offset| (topic, *index, offset)));
        }
        let unopened = postponed.iter().filter_map(|(topic, index)| {
            Some((&**topic, *index, recovery?.entry(name, topic, *index)?))
        });
        let unopened: Vec<_> = unopened.collect();
        if name == checkpoint::LOG_START && self.ctx.cache.config().has_tiered_storage() {
            let previous = recovery.and_then(|state| state.log_starts_by_id.as_ref());
            LogStartsById::new(&image, &entries, &unopened, previous)
                .write(self.ctx.disk(), &directory.path)?;
        }
        entries.extend(unopened);
        let has_own_rolls = self.ctx.has_own_rolls.load(Ordering::Acquire) && postponed.is_empty();
        if name == checkpoint::RECOVERY_POINT && has_own_rolls {
            entries.push((checkpoint::OWN_ROLLS, PartitionIndex(0), Offset::ZERO));
        }
        checkpoint::write(self.ctx.disk(), &directory.path, name, entries)
    }
}

/// Returns the entries that accompany a log's recovery point.
fn evidence_of(partition: &Partition) -> impl Iterator<Item = (String, PartitionIndex, Offset)> {
    let offsets = [
        (checkpoint::GAPLESS_PREFIX, partition.gapless_from()),
        (checkpoint::LOG_START_PREFIX, partition.log_start_to_checkpoint()),
        (checkpoint::FIRST_SEGMENT_PREFIX, partition.first_segment().filter(|base| base.0 > 0)),
        (checkpoint::TOPIC_ID_PREFIX, Some(checkpoint::fingerprint(partition.name.topic_id))),
        (checkpoint::EPOCHS_PREFIX, partition.epochs_checksum()),
    ];
    let name = &partition.name;
    offsets.into_iter().filter_map(move |(prefix, offset)| {
        offset.map(|offset| (format!("{prefix}{}", name.topic), name.index, offset))
    })
}
