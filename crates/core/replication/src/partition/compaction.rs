//! Keeps the replicas of a compacted topic consistent, although each one compacts its log independently.
//!
//! Two rules ensure that a replica with a value also gets its tombstone, and one with a transaction its marker:
//!
//! 1. No replica removes either while an assigned replica is outside the ISR.
//! 2. Others may have removed them before a replica was assigned, or before it lost its disk. Such a replica takes all
//!    records of that time from one log, so it starts its first copy again unless the leader's
//!    [`Tenure`](ottla_metadata::Tenure) shows that this log is still the same.

use ottla_metadata::PartitionImage;
use ottla_protocol::ids::{BrokerId, Now};
use ottla_storage::{CleanWork, FirstCopy, Installing};

use super::{LeaderOffsets, Partition, PartitionError, State};

impl Partition {
    /// Whether all assigned replicas are in the ISR, and this replica has applied all published metadata.
    #[must_use]
    pub fn has_complete_isr(&self) -> bool {
        !self.has_deferred_changes() && self.state.lock().has_complete_isr()
    }

    /// Runs [`ottla_storage::Log::install_step`]. It checks the ISR under the same lock, so that a leader serves no
    /// new replica between the check and the removal of tombstones.
    ///
    /// # Errors
    /// As [`Partition::update_log`].
    pub fn install_compacted(
        &self,
        work: &mut CleanWork,
        now: Now,
    ) -> Result<Installing, PartitionError> {
        self.change_segments(|state| {
            if self.has_deferred_changes() || !state.has_complete_isr() {
                work.on_incomplete_isr();
            }
            state.log.install_step(work, now)
        })
    }

    /// Removes the record of a first copy that is complete and durable. It stays while a reassignment is adding
    /// the replica, as evidence that the log is not left over from an earlier assignment.
    pub(super) fn forget_complete_first_copy(&self, state: &mut State) {
        let Some(copy) = state.log.first_copy() else { return };
        if state.is_being_added || state.log.flushed_offset() < copy.end || state.removed.is_some()
        {
            return;
        }
        if let Err(error) = state.log.set_first_copy(None) {
            self.storage_failed(&error);
        }
    }
}

impl State {
    fn has_complete_isr(&self) -> bool {
        let has_metadata = self.leader_epoch.0 >= 0;
        has_metadata && self.replicas.in_sync >= self.replicas.assigned
    }

    pub(super) fn is_compacted(&self) -> bool {
        self.log.settings().topic.cleanup_policy.compact
    }

    /// Returns the first copy that an append from `leader` would begin, or continue in a later leader epoch.
    pub(super) fn first_copy_from(&self, leader: &LeaderOffsets) -> Option<FirstCopy> {
        if !self.is_compacted() {
            return None;
        }
        let leader_epoch = leader.leader_epoch;
        let end = self.log.log_end_offset();
        if self.log.log_start_offset() < end {
            // The record names the latest epoch, because a broker that restarts may not know the earlier ones.
            let copy = self.unfinished_copy().filter(|copy| copy.leader_epoch < leader_epoch)?;
            return Some(FirstCopy { leader_epoch, ..copy });
        }
        // The high watermark does not pass a member of the ISR, so such a member makes no first copy.
        let is_new = leader.high_watermark > end || self.is_being_added;
        is_new.then_some(FirstCopy { leader_epoch, end: leader.high_watermark })
    }

    fn unfinished_copy(&self) -> Option<FirstCopy> {
        let copy = self.log.first_copy()?;
        // A replica with a later epoch has led, or an earlier release has continued its copy.
        let is_unfinished = self.log.log_end_offset() < copy.end
            && self.log.latest_epoch() <= Some(copy.leader_epoch);
        is_unfinished.then_some(copy)
    }

    /// Whether this replica must empty its log before it follows the leader of `partition`.
    pub(super) fn must_restart_copy(&self, partition: &PartitionImage, me: BrokerId) -> bool {
        let is_electable = partition.isr.contains(&me) || partition.elr.contains(&me);
        if is_electable || !self.is_compacted() || self.log.size_bytes() == 0 {
            return false;
        }
        let is_same_log =
            |epoch| epoch >= partition.leader_epoch || partition.tenure.includes(epoch);
        if self.log.first_copy().is_some() {
            return self.unfinished_copy().is_some_and(|copy| !is_same_log(copy.leader_epoch));
        }
        // The replica may have been removed and added again while it was away.
        self.is_being_added && !self.log.latest_epoch().is_some_and(is_same_log)
    }
}
