//! Applies the metadata to a replica: makes it leader or follower and updates its ISR.
//!
//! Kafka's counterparts are `Partition.makeLeader` and `makeFollower`.

use std::sync::atomic::Ordering;
use std::time::Duration;

use ottla_config::keys;
use ottla_metadata::PartitionImage;
use ottla_protocol::ids::{BrokerId, Now, Offset};
use ottla_runtime::MetadataCache;
use ottla_runtime::wait::lock_and_wake;

use super::Partition;
use crate::{Leader, LeaderState};

/// The sizes of a partition's replica set and ISR.
#[derive(Debug, Clone, Copy)]
pub(super) struct Replicas {
    pub(super) assigned: usize,
    pub(super) in_sync: usize,
    /// See [`LeaderState::min_isr_max`].
    min_isr_max: usize,
}

impl Replicas {
    /// A single replica, which is in sync.
    pub(super) const SINGLE: Self = Self { assigned: 1, in_sync: 1, min_isr_max: 1 };

    /// Whether the ISR has at least `min_isr` members, or all established replicas if there are fewer.
    pub(super) fn has_min_isr(self, min_isr: usize) -> bool {
        self.in_sync >= min_isr.min(self.min_isr_max)
    }
}

fn leader_state(partition: &PartitionImage, me: BrokerId) -> LeaderState {
    LeaderState {
        me,
        replicas: partition.replicas.to_vec(),
        min_isr_max: partition.min_isr_max(),
        isr: partition.isr.iter().copied().collect(),
        partition_epoch: partition.partition_epoch,
    }
}

impl Partition {
    /// Applies the partition's leader, ISR and replicas. A leader or epoch change wakes the waiting requests.
    /// Call [`Partition::begin_awaited_flush`] afterwards.
    pub fn apply_metadata(&self, partition: &PartitionImage, cache: &MetadataCache, now: Now) {
        let me = cache.node_id();
        let lag_ms = cache.config().get(keys::REPLICA_LAG_TIME_MAX_MS);
        let leader_epoch = partition.leader_epoch;
        let is_leader = partition.leader == me;
        let replicas = leader_state(partition, me);
        lock_and_wake(&self.state, |state, wakes| {
            state.latest_time = state.latest_time.max(now.monotonic);
            state.lag_max = Duration::from_millis(u64::try_from(lag_ms).unwrap_or(0));
            let (assigned, in_sync) = (replicas.replicas.len(), replicas.isr.len());
            let had_min_isr = state.has_min_isr();
            let waited_for_sync = state.waits_for_sync();
            // The election may complete a reassignment that removes the former leader.
            let is_or_was_replicated = assigned > 1 || state.replicas.assigned > 1;
            state.replicas = Replicas { assigned, in_sync, min_isr_max: replicas.min_isr_max };
            if (had_min_isr && !state.has_min_isr()) || (waited_for_sync && !state.waits_for_sync())
            {
                // A transaction marker fails now instead of waiting for a commit, or `acks=1` needs no fsync.
                state.commit_waiters.take_into(wakes);
            }
            state.is_in_sync = partition.isr.contains(&me);
            state.is_being_added = partition.adding.contains(&me);
            self.forget_complete_first_copy(state);
            self.delete_replaced_segments(state);
            let changed = state.is_leader != is_leader || state.leader_epoch != leader_epoch;
            if changed {
                // Another broker may have led in an epoch that the metadata skipped.
                if !state.is_leader || leader_epoch.0 != state.leader_epoch.0.saturating_add(1) {
                    state.first_led_epoch = leader_epoch;
                    if is_leader && is_or_was_replicated && leader_epoch.0 > 0 {
                        self.begin_takeover(now.monotonic);
                    }
                }
                if state.is_leader != is_leader {
                    self.set_mirror_idle_since(is_leader.then_some(now.monotonic));
                }
                if is_leader {
                    state.is_recovery_candidate = false;
                } else {
                    state.must_sync_to = Offset::ZERO;
                }
                state.is_leader = is_leader;
                state.leader_epoch = leader_epoch;
                state.leader_high_watermark = Offset::ZERO;
                self.is_ahead_of_metadata.store(state.epoch_ahead().is_some(), Ordering::Relaxed);
                if let Some(latest) = state.epoch_ahead() {
                    self.directory().had_log_ahead.store(true, Ordering::Release);
                    tracing::error!(
                        partition = %self.name,
                        "rejecting writes: the log has leader epoch {latest}, but the metadata only \
                         {leader_epoch}, so the metadata is older than the log; stop all nodes and \
                         run `ottla storage recover`"
                    );
                } else if is_leader && state.log.log_end_offset() > Offset::ZERO {
                    state.log.assign_epoch_start(leader_epoch);
                }
                state.has_unverifiable_tail = state.log.latest_epoch().is_none()
                    && state.log.log_end_offset() > state.high_watermark;
                state.restarts_copy = state.must_restart_copy(partition, me);
                state.take_waiters(wakes);
            }
            let end = state.log.log_end_offset();
            let has_followers = is_leader && assigned > 1;
            if !has_followers {
                state.leader = None;
            } else if !changed && let Some(leader) = &mut state.leader {
                leader.replace(replicas);
            } else {
                state.leader = Some(Leader::new(replicas, end, now.monotonic));
            }
            self.advance_high_watermark(state, wakes);
        });
    }

    /// Whether the log accepts no records because its leader epoch is above the metadata's. Takes no lock.
    #[must_use]
    pub fn is_ahead_of_metadata(&self) -> bool {
        self.is_ahead_of_metadata.load(Ordering::Relaxed)
    }

    /// Restores a newly opened log's checkpointed high watermark. Records above it may be unreplicated.
    pub fn restore_high_watermark(&self, high_watermark: Offset) {
        let mut state = self.state.lock();
        // Only committed records leave the disk of a tiered log.
        let (start, end) = (state.log.local_log_start_offset(), state.log.log_end_offset());
        state.high_watermark = high_watermark.max(start).min(end);
    }
}
