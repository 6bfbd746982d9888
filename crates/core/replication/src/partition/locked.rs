//! Lets a request check, read and watch a replica while it takes the partition lock once.

use std::sync::Arc;

use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_runtime::wait::{Waiter, Wakes, lock_and_wake};

use super::{Offsets, Partition, PartitionError, State};

/// A replica in an online directory, with its lock held. Its methods mirror those of [`Partition`].
pub struct LockedPartition<'a> {
    pub(super) partition: &'a Partition,
    pub(super) state: &'a mut State,
    pub(super) wakes: &'a mut Wakes,
}

impl Partition {
    /// Runs `steps` under the partition lock. They must call no method of [`Partition`] that takes it.
    ///
    /// # Errors
    /// The directory is offline, or a step fails.
    pub fn locked<T, E: From<PartitionError>>(
        &self,
        steps: impl FnOnce(&mut LockedPartition<'_>) -> Result<T, E>,
    ) -> Result<T, E> {
        self.check_online()?;
        lock_and_wake(&self.state, |state, wakes| {
            steps(&mut LockedPartition { partition: self, state, wakes })
        })
    }
}

impl LockedPartition<'_> {
    /// Wakes `waiter` on the next append, or on another change that affects a follower's fetch response. A new high
    /// watermark alone does not wake it: followers learn the value with their next records. A removed replica takes no waiter, because it would never fire it.
    pub fn on_append(&mut self, waiter: &Arc<Waiter>) {
        if self.state.removed.is_none() {
            self.state.append_waiters.register(waiter);
        }
    }

    /// Like [`Partition::on_commit`], with the same exception.
    pub fn on_commit(&mut self, waiter: &Arc<Waiter>) {
        if self.state.removed.is_none() {
            self.state.commit_waiters.register(waiter);
        }
    }

    /// See [`Partition::offsets`].
    ///
    /// # Errors
    /// Wrong leader epoch, not leader.
    pub fn offsets(&self, leader_epoch: Option<LeaderEpoch>) -> Result<Offsets, PartitionError> {
        let leader_only = true;
        self.partition.check_readable(self.state, leader_epoch, leader_only)?;
        Ok(self.state.offsets())
    }

    /// See [`Partition::offsets_if_led_since`].
    ///
    /// # Errors
    /// Not the leader throughout.
    pub fn offsets_if_led_since(&self, epoch: LeaderEpoch) -> Result<Offsets, PartitionError> {
        let offsets = self.offsets(None)?;
        if epoch < self.state.first_led_epoch {
            return Err(PartitionError::NotLeader);
        }
        Ok(offsets)
    }

    /// Whether the records below `end` satisfy `acks=1`: they are synced or committed, or need no fsync.
    ///
    /// # Errors
    /// Not leader.
    pub fn satisfies_acks_one(&self, end: Offset) -> Result<bool, PartitionError> {
        let state = &*self.state;
        state.check_leader(None)?;
        if self.partition.has_deferred_changes() {
            return Ok(false);
        }
        Ok(state.acknowledgeable_end() >= end || state.high_watermark >= end)
    }

    /// Like [`Partition::end_of_epoch`], but also works on a follower unless `leader_only` is set.
    ///
    /// # Errors
    /// Wrong leader epoch, not leader.
    pub fn end_of_epoch(
        &self,
        (leader_epoch, leader_only): (Option<LeaderEpoch>, bool),
        epoch: LeaderEpoch,
    ) -> Result<((LeaderEpoch, Offset), Offsets), PartitionError> {
        let state = &*self.state;
        state.check_replica(leader_epoch, leader_only)?;
        let end = if state.is_leader {
            state.log.end_offset_as_leader(epoch, state.leader_epoch)
        } else {
            state.log.end_offset_for_epoch(epoch)
        };
        Ok((end, state.offsets()))
    }

    /// Checks that `epoch_end`, a result of [`Self::end_of_epoch`], is certain enough to confirm a follower's log.
    ///
    /// # Errors
    /// Damage hides where that epoch ends, until its repair.
    pub fn check_epoch_end(
        &self,
        epoch_end: Offset,
        follower_end: Offset,
    ) -> Result<(), PartitionError> {
        let checked = self.state.log.check_epoch_end(epoch_end, follower_end);
        checked.map_err(|damage| self.partition.read_damaged(self.state, &damage))
    }
}
