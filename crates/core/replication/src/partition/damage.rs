//! Reports the damage that reads find in a replica's log, and applies repairs to it.

use ottla_metadata::Demand;
use ottla_protocol::ids::Offset;
use ottla_runtime::wait::lock_and_wake;
use ottla_storage::{Checked, Damage, DamageKind, Log, StorageError};

use super::{Partition, PartitionError, State};

impl Partition {
    /// Makes the replica manager look for damage from `offset` on, and repair it.
    pub fn report_damage(&self, offset: Offset) {
        self.directory
            .load()
            .on_damage(((self.name.topic_id, self.name.index), offset), Demand::Past);
    }

    /// The base offset of the log's first segment.
    pub fn first_segment(&self) -> Option<Offset> {
        self.state.lock().log.segment_bases().next()
    }

    /// See [`Log::epochs_checksum`].
    pub fn epochs_checksum(&self) -> Option<Offset> {
        self.state.lock().log.epochs_checksum()
    }

    /// See [`Log::forget_verified_batches`].
    pub fn forget_verified_batches(&self) {
        self.state.lock().log.forget_verified_batches();
    }

    /// Completes a producer state that has passed damage, after the scrub has found the log intact.
    pub fn repeat_incomplete_replay(&self) {
        let is_incomplete = self.state.lock().log.has_unreplayed_batches();
        if is_incomplete && let Ok(Err(error)) = self.mend_log(Log::repeat_incomplete_replay) {
            self.storage_failed(&error);
        }
    }

    /// Verifies the files with the topic id and the leader epochs, and rewrites a wrong one. Blocks on the disk.
    pub fn scrub_identity(&self) {
        let topic_id = self.name.topic_id;
        let identity = self.with_replica(|log, _| log.identity(topic_id));
        if identity.is_ok_and(|identity| identity.wrong_file().is_some())
            && let Ok(Some(file)) = self.update_log(|log, _| log.restore_identity(topic_id))
        {
            tracing::warn!("rewrote the damaged file {file} of {}; check the disk", self.name);
        }
    }

    /// Reports the damage at which a read has failed, and returns the reader's error.
    pub(super) fn read_damaged(&self, state: &State, damage: &Damage) -> PartitionError {
        let id = (self.name.topic_id, self.name.index);
        self.directory.load().on_damage((id, damage.offset), Demand::Current);
        // The log may still have a deleted file open.
        let needs_peer = damage.kind.is_proven()
            && damage.kind != DamageKind::MissingFile
            && !state.log.has_remote_copy(damage.offset);
        if state.replicas.assigned == 1 && needs_peer {
            return PartitionError::Damaged(damage.to_string());
        }
        PartitionError::AwaitsRepair(damage.to_string())
    }

    /// Trusts the batches that a check has verified. A repair of what lies behind them begins before a reader gets there.
    pub(super) fn apply_check(&self, checked: Checked) {
        let mut state = self.state.lock();
        if state.removed.is_some() {
            return;
        }
        let error = state.log.apply_check(checked);
        drop(state);
        match error {
            Some(StorageError::Damaged(damage)) => self.report_damage(damage.offset),
            Some(error) if error.is_fatal() => drop(self.storage_failed(&error)),
            _ => {}
        }
    }

    /// Deletes the segments that were set aside, once their new copy is complete, durable and in sync.
    pub(super) fn delete_replaced_segments(&self, state: &mut State) {
        let log = &mut state.log;
        let is_complete = log.first_copy().is_none() && log.flushed_offset() > Offset::ZERO;
        if log.has_replaced_segments()
            && is_complete
            && state.is_in_sync
            && state.removed.is_none()
            && let Err(error) = log.delete_replaced_segments()
        {
            self.storage_failed(&error);
        }
    }

    /// Runs a repair under the partition lock, and wakes the readers.
    ///
    /// # Errors
    /// The replica was removed, or the directory is offline.
    pub fn mend_log<T>(&self, mend: impl FnOnce(&mut Log) -> T) -> Result<T, PartitionError> {
        let result = self.update_log(|log, offsets| {
            let result = mend(log);
            // A repair may replay the producer state, in which all markers then count as unreplicated.
            log.on_high_watermark(offsets.high_watermark);
            Ok(result)
        })?;
        lock_and_wake(&self.state, State::take_waiters);
        Ok(result)
    }
}
