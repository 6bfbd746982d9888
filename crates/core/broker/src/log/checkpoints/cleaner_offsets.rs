//! How far each log of a directory is compacted, and the `cleaner-offset-checkpoint` that stores it.
//!
//! An offset leaves the checkpoint before other records can replace those below it. The cleaner would take them for
//! compacted, and expire their tombstones without removing the older values.

use std::collections::BTreeMap;

use ottla_replication::partition::{Partition, PartitionId};
use ottla_storage::{CleanProgress, checkpoint};

use super::Checkpoints;
use crate::log::id;
use crate::log::tasks::DirectoryState;

/// The cleaner offsets of one directory. Their lock is never held during I/O; the directory's checkpoint lock
/// guards the file.
#[derive(Default)]
pub(in crate::log) struct CleanerOffsets {
    is_loaded: bool,
    /// Whether the file differs from `progress`.
    is_changed: bool,
    progress: BTreeMap<PartitionId, CleanProgress>,
}

impl Checkpoints {
    pub(in crate::log) fn cleaner_offset(
        state: &DirectoryState,
        log: &Partition,
    ) -> Option<CleanProgress> {
        state.cleaner_offsets.lock().progress.get(&id(log)).copied()
    }

    /// Records and checkpoints the result of a compaction or, for `None`, forgets the offset of a replica that
    /// leaves its directory; the next checkpoint then drops it. The caller holds the log's claim.
    pub(in crate::log) fn set_cleaner_offset(
        &self,
        log: &Partition,
        progress: Option<CleanProgress>,
    ) {
        let Some(state) = self.ctx.state_of(&log.directory()) else { return };
        let Some(progress) = progress else {
            let mut offsets = state.cleaner_offsets.lock();
            offsets.is_changed |= offsets.progress.remove(&id(log)).is_some();
            return;
        };
        // Lock first, so that a running checkpoint cannot write the offset unchecked.
        let _writing = state.directory.lock_checkpoints();
        let mut offsets = state.cleaner_offsets.lock();
        offsets.progress.insert(id(log), progress);
        offsets.is_changed = true;
        drop(offsets);
        self.write_cleaner_offsets(state);
    }

    /// Loads the checkpoint on first use. Returns false if the directory is offline.
    pub(in crate::log) fn ensure_cleaner_offsets(&self, state: &DirectoryState) -> bool {
        if state.directory.offline().is_some() {
            // A hung write may hold the checkpoint lock forever.
            return false;
        }
        if state.cleaner_offsets.lock().is_loaded {
            return true;
        }
        let _reading = state.directory.lock_checkpoints();
        self.load_cleaner_offsets(state)
    }

    /// Drops the offsets of truncated and removed replicas, and writes the checkpoint if it has changed.
    /// Returns whether the file is up to date. The caller holds the directory's checkpoint lock.
    pub(in crate::log) fn write_cleaner_offsets(&self, state: &DirectoryState) -> bool {
        if !self.load_cleaner_offsets(state) {
            return false;
        }
        // Check a copy, because a hung write may hold a partition's lock.
        let mut stale = state.cleaner_offsets.lock().progress.clone();
        stale.retain(|log, progress| {
            self.ctx
                .replica_in(&state.directory, *log)
                .is_none_or(|log| !log.is_compacted_to(*progress))
        });
        let progress = {
            let mut offsets = state.cleaner_offsets.lock();
            let before = offsets.progress.len();
            offsets.progress.retain(|log, progress| stale.get(log) != Some(progress));
            let has_dropped_offsets = offsets.progress.len() != before;
            let was_changed = std::mem::take(&mut offsets.is_changed);
            if !was_changed && !has_dropped_offsets {
                return true;
            }
            offsets.progress.clone()
        };
        let first_dirty = |log: &Partition| Some(progress.get(&id(log))?.first_dirty);
        let written = self.write_checkpoint(&state.directory, checkpoint::CLEANER, first_dirty);
        state.cleaner_offsets.lock().is_changed |= written.is_none();
        written.is_some()
    }

    /// The caller holds the directory's checkpoint lock.
    fn load_cleaner_offsets(&self, state: &DirectoryState) -> bool {
        let directory = &state.directory;
        if state.cleaner_offsets.lock().is_loaded {
            return true;
        }
        if directory.offline().is_some() {
            return false;
        }
        let found = match checkpoint::read(self.ctx.disk(), &directory.path, checkpoint::CLEANER) {
            Ok(found) => found,
            Err(error) if error.is_temporary() => {
                tracing::warn!(
                    "failed to read the cleaner checkpoint: {error}; compaction starts at the beginning of each log"
                );
                // After appends, a later read could not tell which offsets recovery has invalidated.
                *state.cleaner_offsets.lock() =
                    CleanerOffsets { is_loaded: true, is_changed: true, progress: BTreeMap::new() };
                return true;
            }
            Err(error) => {
                directory.take_offline(&error.to_string());
                return false;
            }
        };
        if let Some(damage) = &found.damage {
            tracing::warn!("{damage}");
        }
        let entry = |log: &Partition| {
            let first_dirty = found.offsets.get(&(log.name.topic.to_string(), log.name.index))?;
            Some((id(log), CleanProgress::from_checkpoint(*first_dirty)))
        };
        let progress: BTreeMap<_, _> =
            self.ctx.replicas_in(directory).iter().filter_map(|log| entry(log)).collect();
        let is_changed = progress.len() < found.offsets.len();
        *state.cleaner_offsets.lock() = CleanerOffsets { is_loaded: true, is_changed, progress };
        true
    }
}
