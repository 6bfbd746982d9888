//! A replica as leader: runs the follower tracking and the ISR rules of [`Leader`] under the partition lock.

use std::sync::Arc;

use ottla_protocol::ids::{BrokerId, LeaderEpoch, Monotonic, Now, Offset};
use ottla_runtime::wait::lock_and_wake;

use super::{LockedPartition, Partition, PartitionError, State};
use crate::isr::ProgressCheck;
use crate::{FollowerFetch, IdleFetches, IsrProposal, Leader};

impl LockedPartition<'_> {
    /// See [`Partition::record_follower_fetch`].
    ///
    /// # Errors
    /// Wrong leader epoch, not leader, or `from` is not a replica.
    pub fn record_follower_fetch(
        &mut self,
        from: BrokerId,
        fetch: FollowerFetch,
        leader_epoch: Option<LeaderEpoch>,
        is_stalled: bool,
        now: Now,
    ) -> Result<bool, PartitionError> {
        let Self { partition, state, wakes } = self;
        state.check_leader(leader_epoch)?;
        let end = state.log.log_end_offset();
        let min_isr = state.min_isr;
        state.latest_time = state.latest_time.max(now.monotonic);
        let leader = state.leader.as_mut().filter(|leader| leader.is_replica(from));
        let leader = leader.ok_or(PartitionError::NotLeader)?;
        let log_start = leader.log_start_of(from);
        if fetch.offset <= end {
            leader.fetched(from, fetch, end, now.monotonic);
        }
        if is_stalled {
            leader.stalled(from, min_isr);
        }
        let is_outside_isr = !leader.state().isr.contains(&from);
        if leader.log_start_of(from) != log_start {
            // Wake DeleteRecords requests: they wait for the low watermark, which may have moved.
            state.commit_waiters.take_into(wakes);
        }
        partition.advance_high_watermark(state, wakes);
        Ok(is_outside_isr)
    }

    /// Whether a follower's log may have diverged below the log start offset, where this leader has no epochs left to
    /// compare. The follower's producer state may then have transactions and sequences that were never committed.
    ///
    /// A member of the ISR has all committed records, and so has a follower that has applied this log start offset.
    #[must_use]
    pub fn may_have_diverged_below_start(
        &self,
        follower: BrokerId,
        last_epoch: LeaderEpoch,
        follower_start: Offset,
    ) -> bool {
        let State { leader: Some(leader), log, .. } = &*self.state else { return false };
        let Some(first) = log.epochs().first() else { return false };
        let start = log.log_start_offset();
        // A log that was copied after a compaction may have no batch, and so no epoch, at its log start offset.
        let has_no_earlier_records = first.start_offset <= start || self.state.is_compacted();
        last_epoch < first.epoch
            && has_no_earlier_records
            && log.released_end() == start
            && (Offset::ZERO..start).contains(&follower_start)
            && !leader.is_in_maximal_isr(follower)
    }

    /// Records that a follower asks for a new copy of the log. Returns whether it may empty its log now, which needs the
    /// minimum ISR without it.
    pub fn on_new_copy_request(&mut self, follower: BrokerId) -> bool {
        let min_isr = self.state.min_isr;
        let Some(leader) = &mut self.state.leader else { return false };
        leader.leaving(follower, min_isr);
        !leader.is_in_maximal_isr(follower) && leader.has_quorum(min_isr)
    }

    /// Records that a follower outside the ISR must restart its log. Its earlier fetches then no longer let it join.
    pub fn on_follower_restart(&mut self, follower: BrokerId) {
        if let Some(leader) = &mut self.state.leader {
            leader.forget_progress(follower);
        }
    }

    /// Whether the high watermark waits for a follower: it is in the ISR, or is about to join.
    #[must_use]
    pub fn waits_for(&self, follower: BrokerId) -> bool {
        let State { leader, lag_max, latest_time, .. } = &*self.state;
        leader.as_ref().is_some_and(|leader| leader.waits_for(follower, *lag_max, *latest_time))
    }

    /// Counts the later requests of the recorded fetch's session as fetches, while they skip this partition.
    pub fn track_idle_fetches(&mut self, from: BrokerId, fetches: Option<&Arc<IdleFetches>>) {
        if let Some(leader) = &mut self.state.leader {
            leader.track_idle_fetches(from, fetches);
        }
    }
}

impl Partition {
    /// Records a follower's fetch and advances the high watermark. `is_stalled` means that the follower
    /// cannot store records. Returns whether the follower is outside the ISR.
    ///
    /// # Errors
    /// Wrong leader epoch, not leader, directory offline, or `from` is not a replica.
    pub fn record_follower_fetch(
        &self,
        from: BrokerId,
        fetch: FollowerFetch,
        leader_epoch: Option<LeaderEpoch>,
        is_stalled: bool,
        now: Now,
    ) -> Result<bool, PartitionError> {
        self.locked(|locked| {
            locked.record_follower_fetch(from, fetch, leader_epoch, is_stalled, now)
        })
    }

    /// Selects a consumer's preferred read replica; see [`Leader::closest`].
    pub fn closest_replica(
        &self,
        offset: Offset,
        is_close: impl Fn(BrokerId) -> bool,
    ) -> Option<BrokerId> {
        self.state.lock().leader.as_ref()?.closest(offset, is_close)
    }

    /// Proposes a new ISR if it has to shrink or expand; see `Leader::propose_isr`.
    pub(crate) fn propose_isr(
        &self,
        now: Monotonic,
        may_join: impl Fn(BrokerId) -> bool,
    ) -> Option<(LeaderEpoch, IsrProposal)> {
        // An offline leader rejects fetches, so its healthy followers would seem to lag.
        self.check_online().ok()?;
        lock_and_wake(&self.state, |state, wakes| {
            let check = ProgressCheck {
                high_watermark: state.high_watermark,
                leader_end: state.log.log_end_offset(),
                lag_max: state.lag_max,
                now,
            };
            let proposal = state.leader.as_mut()?.propose_isr(check, may_join);
            self.advance_high_watermark(state, wakes);
            Some((state.leader_epoch, proposal?))
        })
    }

    /// Whether the ISR proposal that is based on these epochs is still undecided.
    pub(crate) fn is_proposing_isr(&self, leader_epoch: LeaderEpoch, partition_epoch: i32) -> bool {
        self.state.lock().proposing_leader(leader_epoch, partition_epoch).is_some()
    }

    /// Whether an ISR proposal is undecided. Returns false if the lock is taken, as a hung write may hold it.
    pub fn has_undecided_isr_proposal(&self) -> bool {
        let state = self.state.try_lock();
        state.is_some_and(|state| state.leader.as_ref().is_some_and(Leader::has_undecided_proposal))
    }

    /// Drops the ISR proposal that is based on these epochs: the controller definitely rejected it.
    pub(crate) fn isr_rejected(&self, leader_epoch: LeaderEpoch, partition_epoch: i32) {
        lock_and_wake(&self.state, |state, wakes| {
            if let Some(leader) = state.proposing_leader(leader_epoch, partition_epoch) {
                leader.on_proposal_rejected();
                leader.await_fetches();
                self.advance_high_watermark(state, wakes);
            }
        });
    }

    /// Returns the smallest log start offset of the live replicas. Wait for it with [`Partition::on_commit`].
    ///
    /// # Errors
    /// Not leader, directory offline.
    pub fn low_watermark(
        &self,
        is_live: impl Fn(BrokerId) -> bool,
    ) -> Result<Offset, PartitionError> {
        self.check_online()?;
        let state = self.state.lock();
        state.check_leader(None)?;
        let start = self.confirmed_log_start(&state);
        Ok(state.leader.as_ref().map_or(start, |leader| leader.low_watermark(start, is_live)))
    }

    /// Whether this broker leads the partition and it has other replicas.
    pub fn has_followers(&self) -> bool {
        self.state.lock().leader.is_some()
    }

    /// Recomputes the high watermark at `now`, so that a follower that stopped fetching just before it could
    /// join the ISR no longer holds it back. Returns whether this broker leads the partition and its
    /// ISR may have to change.
    pub(crate) fn expire_followers(&self, now: Monotonic) -> bool {
        lock_and_wake(&self.state, |state, wakes| {
            if state.leader.is_none() {
                return false;
            }
            state.latest_time = state.latest_time.max(now);
            self.advance_high_watermark(state, wakes);
            let end = state.log.log_end_offset();
            state.leader.as_ref().is_some_and(|leader| !leader.is_fully_replicated(end))
        })
    }
}

impl State {
    fn proposing_leader(
        &mut self,
        epoch: LeaderEpoch,
        partition_epoch: i32,
    ) -> Option<&mut Leader> {
        if self.leader_epoch != epoch {
            return None;
        }
        self.leader.as_mut().filter(|leader| leader.is_proposing(partition_epoch))
    }
}
