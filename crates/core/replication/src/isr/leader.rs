//! A leader's view of its followers' progress, and the high and low watermarks that follow from it.
//!
//! The high watermark never decreases, and never advances past a member of the maximal ISR: the
//! committed ISR plus a pending proposal. Kafka's counterparts are `Replica` and
//! `Partition.maybeIncrementLeaderHW`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::ids::{BrokerId, Monotonic, Offset};

use super::IdleFetches;

/// The committed metadata of a partition that this broker leads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaderState {
    /// The leader's broker id.
    pub me: BrokerId,
    /// All assigned replicas.
    pub replicas: Vec<BrokerId>,
    /// The highest min ISR that applies, whatever the topic's setting is.
    pub min_isr_max: usize,
    /// The committed in-sync replicas.
    pub isr: BTreeSet<BrokerId>,
    /// The partition epoch, bumped by every partition change. An ISR proposal names the epoch it is based on.
    pub partition_epoch: i32,
}

/// The position that a follower reports in a fetch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FollowerFetch {
    /// The fetch offset, which is the follower's log end offset.
    pub offset: Offset,
    /// The follower's log start offset.
    pub log_start: Offset,
    /// The follower's broker epoch, which the controller validates (KIP-903); -1 if the fetch has none.
    pub broker_epoch: i64,
    /// Whether the follower is eligible for the ISR: neither fenced nor shutting down.
    pub may_join: bool,
}

/// The offsets and the time against which a leader checks its followers' progress.
#[derive(Debug, Clone, Copy)]
pub struct ProgressCheck {
    /// The current high watermark.
    pub high_watermark: Offset,
    /// The offset that a follower must reach to have all of the leader's records.
    pub leader_end: Offset,
    /// `replica.lag.time.max.ms`.
    pub lag_max: Duration,
    /// The time of the check.
    pub now: Monotonic,
}

#[derive(Debug, Clone)]
pub(super) struct Progress {
    log_start: Offset,
    pub(super) log_end: Offset,
    pub(super) broker_epoch: i64,
    /// Whether the follower was eligible for the ISR at its last fetch, and has neither left the ISR
    /// nor become ineligible since.
    pub(super) may_join: bool,
    /// The last time at which the follower was caught up with the leader's log end offset.
    caught_up: Option<Monotonic>,
    /// The follower's fetches that skipped this partition.
    idle_fetches: Option<Arc<IdleFetches>>,
    pub(super) fetched: Monotonic,
    /// The leader's log end offset at the follower's last fetch.
    leader_end: Offset,
    /// Whether the follower reported that it cannot store records, and min ISR is met without it.
    is_stalled: bool,
    /// Whether the follower has asked to leave the ISR, and min ISR is met without it.
    pub(super) is_leaving: bool,
}

impl Progress {
    /// Returns when the follower was last caught up, given a new fetch at `offset`, below the leader's log end offset.
    fn caught_up_after_fetch(&self, offset: Offset) -> Option<Monotonic> {
        let has_reached_previous_end = offset >= self.leader_end;
        if has_reached_previous_end {
            self.caught_up.max(Some(self.fetched))
        } else {
            self.caught_up
        }
    }

    /// Returns when an ISR member was last caught up. A session skips no partition for other followers.
    pub(super) fn member_caught_up(&self) -> Option<Monotonic> {
        self.caught_up.max(self.idle_fetches.as_ref().map(|fetches| fetches.latest()))
    }
}

/// The replicas of a partition as its leader sees them, in one leader epoch.
#[derive(Debug, Clone)]
pub struct Leader {
    pub(super) state: LeaderState,
    /// The first offset of this leader epoch. A follower must reach it to join the ISR.
    pub(super) epoch_start: Offset,
    pub(super) followers: BTreeMap<BrokerId, Progress>,
    /// The proposed ISR, while the controller's decision is unknown.
    pub(super) proposed: Option<BTreeSet<BrokerId>>,
    /// When this leader epoch began. Every ISR member counts as caught up at that time.
    pub(super) since: Monotonic,
}

impl Leader {
    /// Starts a leader epoch. `epoch_start` is the log end offset at that moment.
    #[must_use]
    pub fn new(state: LeaderState, epoch_start: Offset, now: Monotonic) -> Self {
        Self { state, epoch_start, followers: BTreeMap::new(), proposed: None, since: now }
    }

    /// Applies metadata unless its partition epoch is older. A newer epoch ends the pending ISR proposal.
    pub fn replace(&mut self, state: LeaderState) {
        if state.partition_epoch < self.state.partition_epoch {
            return;
        }
        if state.partition_epoch > self.state.partition_epoch {
            self.proposed = None;
        }
        self.followers.retain(|id, _| state.replicas.contains(id));
        // A follower joins at the high watermark, which may be far below the log end. It gets
        // `replica.lag.time.max.ms` to catch up, or the next ISR check would remove it again.
        for id in state.isr.difference(&self.state.isr) {
            if let Some(progress) = self.followers.get_mut(id) {
                progress.caught_up = progress.caught_up.max(Some(progress.fetched));
            }
        }
        for id in self.state.isr.difference(&state.isr) {
            if let Some(progress) = self.followers.get_mut(id) {
                progress.may_join = false;
            }
        }
        self.state = state;
    }

    /// Returns the committed replicas and ISR.
    #[must_use]
    pub fn state(&self) -> &LeaderState {
        &self.state
    }

    /// Returns the first offset of this leader epoch. A high watermark below this offset may be lower than
    /// the one that the previous leader reported.
    #[must_use]
    pub(crate) fn epoch_start(&self) -> Offset {
        self.epoch_start
    }

    /// Whether `id` is assigned a replica.
    #[must_use]
    pub(crate) fn is_replica(&self, id: BrokerId) -> bool {
        self.state.replicas.contains(&id)
    }

    /// Updates a follower's progress from its fetch. `leader_end` is the leader's log end offset.
    pub fn fetched(
        &mut self,
        from: BrokerId,
        fetch: FollowerFetch,
        leader_end: Offset,
        now: Monotonic,
    ) {
        // After a restart or a full disk, a follower may have a large backlog. Producers wait for it only once
        // it has caught up again.
        let known = self.followers.get_mut(&from);
        let previous =
            known.as_deref().filter(|previous| previous.may_join || self.state.isr.contains(&from));
        let caught_up = if fetch.offset >= leader_end {
            Some(now)
        } else {
            previous.and_then(|previous| previous.caught_up_after_fetch(fetch.offset))
        };
        let progress = Progress {
            log_start: fetch.log_start,
            log_end: fetch.offset,
            broker_epoch: fetch.broker_epoch,
            may_join: fetch.may_join,
            caught_up,
            idle_fetches: None,
            fetched: now,
            leader_end,
            is_stalled: false,
            is_leaving: false,
        };
        match known {
            Some(known) => {
                *known = Progress { idle_fetches: known.idle_fetches.take(), ..progress }
            }
            None => drop(self.followers.insert(from, progress)),
        }
    }

    /// Drops the progress of a follower outside the maximal ISR, so that it cannot join before its next fetch.
    pub(crate) fn forget_progress(&mut self, id: BrokerId) {
        self.followers.remove(&id);
    }

    /// Takes a follower's idle fetches from the session that its last fetch used, if any.
    pub(crate) fn track_idle_fetches(&mut self, id: BrokerId, fetches: Option<&Arc<IdleFetches>>) {
        let Some(progress) = self.followers.get_mut(&id) else { return };
        if progress.idle_fetches.as_ref().map(Arc::as_ptr) == fetches.map(Arc::as_ptr) {
            return;
        }
        if self.state.isr.contains(&id) {
            progress.caught_up = progress.member_caught_up();
        }
        if let Some(old) = std::mem::replace(&mut progress.idle_fetches, fetches.cloned()) {
            old.on_replaced(fetches);
        }
    }

    /// Records that a follower's last fetch reported a full or hung disk, so it may not join the ISR. An ISR
    /// member is removed as soon as it lacks a record, without waiting for `replica.lag.time.max.ms`, but
    /// only if `min_isr` other members remain. Otherwise it stays: all disks may be slow, and it may keep up.
    pub(crate) fn stalled(&mut self, id: BrokerId, min_isr: usize) {
        let is_needed = self.is_needed(id, min_isr);
        if let Some(progress) = self.followers.get_mut(&id) {
            progress.is_stalled = !is_needed;
            progress.may_join = false;
        }
    }

    /// Records that a follower's last fetch asked to leave the ISR. It is removed if `min_isr` other members remain.
    pub(crate) fn leaving(&mut self, id: BrokerId, min_isr: usize) {
        let is_needed = self.is_needed(id, min_isr);
        // Below the minimum ISR, a damaged replica is better than none.
        if self.has_quorum(min_isr)
            && let Some(progress) = self.followers.get_mut(&id)
        {
            progress.is_leaving = !is_needed;
            progress.may_join = false;
        }
    }

    /// Whether `id` is in the ISR, and fewer than `min_isr` other members are going to stay.
    fn is_needed(&self, id: BrokerId, min_isr: usize) -> bool {
        let stays = |other: &&BrokerId| {
            **other != id
                && self.followers.get(other).is_none_or(|it| !it.is_stalled && !it.is_leaving)
        };
        let isr = &self.state.isr;
        isr.contains(&id) && isr.iter().filter(stays).count() < min_isr.min(self.state.min_isr_max)
    }

    pub(super) fn is_stalled(&self, id: BrokerId) -> bool {
        self.followers.get(&id).is_some_and(|progress| progress.is_stalled)
    }

    /// Returns the log start offset from a follower's last fetch.
    #[must_use]
    pub(crate) fn log_start_of(&self, id: BrokerId) -> Option<Offset> {
        self.followers.get(&id).map(|progress| progress.log_start)
    }

    /// Returns the smallest log start offset of the leader and its live followers (KIP-107). A follower that
    /// has not fetched yet counts as offset 0, because it may still hold every record.
    #[must_use]
    pub(crate) fn low_watermark(
        &self,
        log_start: Offset,
        is_live: impl Fn(BrokerId) -> bool,
    ) -> Offset {
        let live = self.state.replicas.iter().filter(|id| **id != self.state.me && is_live(**id));
        // Skip followers outside the ISR with a full or hung disk: they cannot advance their log start
        // offset, and they learn the new one before they rejoin.
        let live = live.filter(|id| self.state.isr.contains(id) || !self.is_stalled(**id));
        live.map(|id| self.log_start_of(*id).unwrap_or(Offset::ZERO)).fold(log_start, Offset::min)
    }

    /// Selects a consumer's preferred read replica (KIP-392): of the in-sync followers that have `offset` and
    /// satisfy `is_close`, the one with the highest log end offset.
    #[must_use]
    pub fn closest(&self, offset: Offset, is_close: impl Fn(BrokerId) -> bool) -> Option<BrokerId> {
        let in_sync = self.followers.iter().filter(|(id, _)| self.state.isr.contains(id));
        let has_offset = in_sync.filter(|(_, f)| (f.log_start..=f.log_end).contains(&offset));
        let close = has_offset.filter(|(id, _)| is_close(**id));
        close.max_by_key(|(_, f)| (f.log_end, f.member_caught_up())).map(|(id, _)| *id)
    }

    /// Whether the ISR has at least `min_isr` members, or all established replicas if there are fewer.
    #[must_use]
    pub(crate) fn has_quorum(&self, min_isr: usize) -> bool {
        self.state.isr.len() >= min_isr.min(self.state.min_isr_max)
    }

    /// Computes the new high watermark: the smallest log end offset among the leader, the maximal ISR and the
    /// eligible followers that were caught up within `lag_max`.
    /// Returns the current high watermark while the ISR is below `min_isr` (KIP-966). `check.leader_end` is the
    /// leader's log end, or its synced end if acks wait for fsync.
    #[must_use]
    pub fn next_high_watermark(&self, check: ProgressCheck, min_isr: usize) -> Offset {
        let ProgressCheck { high_watermark: current, leader_end, lag_max, now } = check;
        if !self.has_quorum(min_isr) {
            return current;
        }
        let others = self.state.replicas.iter().filter(|id| **id != self.state.me);
        let ends = others.filter_map(|id| {
            // An ISR member that has not fetched from this leader yet blocks any advance.
            let end = || self.followers.get(id).map_or(current, |progress| progress.log_end);
            self.waits_for(*id, lag_max, now).then(end)
        });
        ends.fold(leader_end, Offset::min).max(current)
    }

    /// Whether the high watermark, and so every producer with `acks=all`, waits for a follower.
    pub(crate) fn waits_for(&self, id: BrokerId, lag_max: Duration, now: Monotonic) -> bool {
        // Wait even for a follower below the high watermark. Under steady load, its fetch offset is
        // always a round trip old, so it could never reach a high watermark that keeps advancing.
        let is_joining = |progress: &Progress| {
            progress.may_join && progress.caught_up.is_some_and(|at| now.since(at) <= lag_max)
        };
        self.is_in_maximal_isr(id) || self.followers.get(&id).is_some_and(is_joining)
    }

    pub(crate) fn is_in_maximal_isr(&self, id: BrokerId) -> bool {
        let proposed = self.proposed.as_ref().is_some_and(|proposed| proposed.contains(&id));
        proposed || self.state.isr.contains(&id)
    }
}
