//! The leader's side: how far each follower is, who is in sync, and what is committed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_protocol::ids::{BrokerId, Monotonic, Offset};

/// What the metadata says of a partition that this broker leads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaderState {
    /// The leader itself.
    pub me: BrokerId,
    /// All assigned replicas.
    pub replicas: Vec<BrokerId>,
    /// The committed in-sync replicas.
    pub isr: BTreeSet<BrokerId>,
    /// Grows with every change of the partition; a proposal names the one that it is based on.
    pub partition_epoch: i32,
}

/// A fetch by a follower: it holds everything below `offset`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FollowerFetch {
    /// Where its log ends.
    pub offset: Offset,
    /// Where its log begins.
    pub log_start: Offset,
    /// The epoch of its registration, which the controller compares; -1 if it says none.
    pub broker_epoch: i64,
    /// Whether the metadata has it neither fenced nor shutting down: others do not join the ISR.
    pub may_join: bool,
}

/// A replica of a proposed ISR.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct IsrMember {
    /// Who.
    pub id: BrokerId,
    /// The epoch with which it fetches; -1 if it is not compared.
    pub broker_epoch: i64,
}

/// A change that the leader asks the controller for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IsrWish {
    /// The whole new ISR, the leader included.
    pub isr: Vec<IsrMember>,
    /// The partition epoch that it is based on.
    pub partition_epoch: i32,
}

#[derive(Debug, Clone, Copy)]
struct Progress {
    log_start: Offset,
    log_end: Offset,
    broker_epoch: i64,
    /// Whether it may join the ISR, as of its last fetch; not since it left.
    may_join: bool,
    /// When it last had everything that the leader had then.
    caught_up: Monotonic,
    fetched: Monotonic,
    /// The leader's log end at its last fetch.
    leader_end: Offset,
    /// Its last fetch reported that it cannot store records, and the ISR can do without it.
    is_stalled: bool,
}

/// The replicas of a partition as its leader sees them, in one leader epoch.
#[derive(Debug, Clone)]
pub struct Leader {
    state: LeaderState,
    /// The first offset of this leader epoch: a follower joins the ISR only from there on.
    epoch_start: Offset,
    followers: BTreeMap<BrokerId, Progress>,
    /// An ISR that the controller was asked for and has not answered.
    proposed: Option<BTreeSet<BrokerId>>,
    since: Monotonic,
}

impl Leader {
    /// Begins to lead; `epoch_start` is the log end then.
    #[must_use]
    pub fn new(state: LeaderState, epoch_start: Offset, now: Monotonic) -> Self {
        Self { state, epoch_start, followers: BTreeMap::new(), proposed: None, since: now }
    }

    /// Takes over what the metadata says now. A proposal that it answers, or overtakes, is over.
    pub fn replace(&mut self, state: LeaderState) {
        if state.partition_epoch < self.state.partition_epoch {
            return;
        }
        if state.partition_epoch > self.state.partition_epoch {
            self.proposed = None;
        }
        self.followers.retain(|id, _| state.replicas.contains(id));
        for id in self.state.isr.difference(&state.isr) {
            if let Some(progress) = self.followers.get_mut(id) {
                progress.may_join = false;
            }
        }
        self.state = state;
    }

    /// The committed state.
    #[must_use]
    pub fn state(&self) -> &LeaderState {
        &self.state
    }

    /// The first offset of this leader epoch. Until that is committed, the high watermark may be below
    /// what the leader before told.
    #[must_use]
    pub fn epoch_start(&self) -> Offset {
        self.epoch_start
    }

    /// Whether `id` is assigned a replica.
    #[must_use]
    pub fn is_replica(&self, id: BrokerId) -> bool {
        self.state.replicas.contains(&id)
    }

    /// Takes in a fetch of a follower; the leader's log ends at `leader_end`.
    pub fn fetched(
        &mut self,
        from: BrokerId,
        fetch: FollowerFetch,
        leader_end: Offset,
        now: Monotonic,
    ) {
        let known = self.followers.get(&from).copied();
        let caught_up = match known {
            _ if fetch.offset >= leader_end => now,
            Some(known) if fetch.offset >= known.leader_end => known.caught_up.max(known.fetched),
            Some(known) => known.caught_up,
            None => Monotonic(0),
        };
        let progress = Progress {
            log_start: fetch.log_start,
            log_end: fetch.offset,
            broker_epoch: fetch.broker_epoch,
            may_join: fetch.may_join,
            caught_up,
            fetched: now,
            leader_end,
            is_stalled: false,
        };
        self.followers.insert(from, progress);
    }

    /// Records that a follower's last fetch reported a full or hung disk. The follower does not join the ISR, and
    /// leaves it as soon as it lacks a record, without the wait for `replica.lag.time.max.ms`, if `min_isr` other
    /// members remain. Otherwise it stays: all disks may be slow, and it may still keep up.
    pub fn stalled(&mut self, id: BrokerId, min_isr: usize) {
        let isr = &self.state.isr;
        let others = isr.iter().filter(|other| **other != id && !self.is_stalled(**other)).count();
        let is_needed = isr.contains(&id) && others < min_isr.min(self.state.replicas.len());
        if let Some(progress) = self.followers.get_mut(&id) {
            progress.is_stalled = !is_needed;
            progress.may_join = false;
        }
    }

    fn is_stalled(&self, id: BrokerId) -> bool {
        self.followers.get(&id).is_some_and(|progress| progress.is_stalled)
    }

    /// The log start offset in a follower's last fetch.
    #[must_use]
    pub fn log_start_of(&self, id: BrokerId) -> Option<Offset> {
        self.followers.get(&id).map(|progress| progress.log_start)
    }

    /// The smallest log start offset of the leader and its live followers (KIP-107). A follower that has not
    /// fetched yet may still hold every record.
    #[must_use]
    pub fn low_watermark(&self, log_start: Offset, is_live: impl Fn(BrokerId) -> bool) -> Offset {
        let live = self.state.replicas.iter().filter(|id| **id != self.state.me && is_live(**id));
        // A stalled follower outside the ISR cannot advance, and learns the offset before it rejoins.
        let live = live.filter(|id| self.state.isr.contains(id) || !self.is_stalled(**id));
        live.map(|id| self.log_start_of(*id).unwrap_or(Offset::ZERO)).fold(log_start, Offset::min)
    }

    /// The follower that a consumer is sent to which reads from `offset` on and is closer to those that
    /// `is_close` says (KIP-392): in sync, with that offset, and with the most of what follows.
    #[must_use]
    pub fn closest(&self, offset: Offset, is_close: impl Fn(BrokerId) -> bool) -> Option<BrokerId> {
        let in_sync = self.followers.iter().filter(|(id, _)| self.state.isr.contains(id));
        let has_it = in_sync.filter(|(_, f)| (f.log_start..=f.log_end).contains(&offset));
        let close = has_it.filter(|(id, _)| is_close(**id));
        close.max_by_key(|(_, f)| (f.log_end, f.caught_up)).map(|(id, _)| *id)
    }

    /// Whether replicas enough are in sync for `min.insync.replicas`, or all that there are.
    #[must_use]
    pub fn has_quorum(&self, min_isr: usize) -> bool {
        self.state.isr.len() >= min_isr.min(self.state.replicas.len())
    }

    /// The high watermark, which was `known` before: the smallest log end of the leader, of all that are
    /// in sync or proposed to be, and of those that are about to be. It stands still while too few are in
    /// sync (KIP-966). `counted` is the end of what the leader counts as its own.
    #[must_use]
    pub fn high_watermark(
        &self,
        (known, counted): (Offset, Offset),
        min_isr: usize,
        (lag_max, now): (Duration, Monotonic),
    ) -> Offset {
        if !self.has_quorum(min_isr) {
            return known;
        }
        let others = self.state.replicas.iter().filter(|id| **id != self.state.me);
        let ends = others.filter_map(|id| {
            let progress = self.followers.get(id);
            if self.is_in_maximal_isr(*id) {
                // Nothing is known of what a member has that did not fetch from this leader yet.
                return Some(progress.map_or(known, |progress| progress.log_end));
            }
            let progress = progress?;
            let joins = progress.log_end >= known && now.since(progress.caught_up) <= lag_max;
            (joins && progress.may_join && progress.caught_up > Monotonic(0))
                .then_some(progress.log_end)
        });
        ends.fold(counted, Offset::min).max(known)
    }

    /// The ISR that the leader wants, if it is another one: without those that have not caught up for
    /// `lag_max`, with those that have all that is committed and all of the epochs before. `may_join` says
    /// of a broker whether it is neither fenced nor shutting down. Nothing while an answer is awaited.
    pub fn wish(
        &mut self,
        (high_watermark, leader_end): (Offset, Offset),
        (lag_max, now): (Duration, Monotonic),
        may_join: impl Fn(BrokerId) -> bool,
    ) -> Option<IsrWish> {
        if self.proposed.is_some() {
            return None;
        }
        let me = self.state.me;
        let stays = |id: &BrokerId| {
            let progress = self.followers.get(id);
            let caught_up = progress.map_or(self.since, |f| f.caught_up.max(self.since));
            let has_all = progress.is_some_and(|f| f.log_end >= leader_end);
            *id == me || has_all || (!self.is_stalled(*id) && now.since(caught_up) <= lag_max)
        };
        let joins = |id: &BrokerId| {
            let progress = self.followers.get(id);
            let in_sync = progress
                .is_some_and(|f| f.log_end >= high_watermark && f.log_end >= self.epoch_start);
            // Below min ISR the high watermark stands still, so an old position alone proves nothing.
            let is_fetching =
                progress.is_some_and(|f| f.may_join && now.since(f.fetched) <= lag_max);
            in_sync && is_fetching && may_join(*id)
        };
        let wanted: BTreeSet<BrokerId> = (self.state.replicas.iter())
            .filter(|id| if self.state.isr.contains(id) { stays(id) } else { joins(id) })
            .copied()
            .collect();
        if wanted == self.state.isr {
            return None;
        }
        let member = |id: &BrokerId| IsrMember {
            id: *id,
            broker_epoch: self.followers.get(id).map_or(-1, |f| f.broker_epoch),
        };
        let isr = wanted.iter().map(member).collect();
        self.proposed = Some(wanted);
        Some(IsrWish { isr, partition_epoch: self.state.partition_epoch })
    }

    /// Whether a proposal that is based on this partition epoch is still undecided.
    #[must_use]
    pub fn is_proposing(&self, partition_epoch: i32) -> bool {
        self.proposed.is_some() && self.state.partition_epoch == partition_epoch
    }

    /// Whether the controller may have changed the ISR without this leader's knowledge.
    #[must_use]
    pub const fn has_undecided_proposal(&self) -> bool {
        self.proposed.is_some()
    }

    /// Drops the proposal after a definite rejection. After a timeout the controller may have committed it, so
    /// it must stay in the maximal ISR.
    pub fn refused(&mut self) {
        self.proposed = None;
    }

    /// Lets followers join the ISR only after their next fetch: the broker epoch of the last one may be stale.
    pub fn await_fetches(&mut self) {
        self.followers.values_mut().for_each(|progress| progress.may_join = false);
    }

    fn is_in_maximal_isr(&self, id: BrokerId) -> bool {
        let proposed = self.proposed.as_ref().is_some_and(|proposed| proposed.contains(&id));
        proposed || self.state.isr.contains(&id)
    }
}
