//! The rules by which a leader shrinks and expands the ISR, and the checks that apply them.
//!
//! A partition has at most one pending proposal. Kafka's counterparts are
//! `Partition.maybeShrinkIsr` and `maybeExpandIsr`.

use std::collections::BTreeSet;

use ottla_config::keys;
use ottla_metadata::Image;
use ottla_protocol::ids::{BrokerId, Monotonic, Now, Offset};

use super::leader::{Progress, ProgressCheck};
use crate::partition::PartitionId;
use crate::{Leader, LeaderState, ReplicaManager};

/// A replica of a proposed ISR.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct IsrMember {
    /// The replica's broker id.
    pub id: BrokerId,
    /// The broker epoch from the replica's last fetch; -1 skips the controller's check.
    pub broker_epoch: i64,
}

/// An ISR change that the leader proposes to the controller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IsrProposal {
    /// The whole new ISR, the leader included.
    pub isr: Vec<IsrMember>,
    /// The partition epoch that the proposal is based on.
    pub partition_epoch: i32,
}

impl Leader {
    /// Proposes a new ISR, or returns `None` if it would be unchanged or a proposal is pending.
    ///
    /// Removes the followers that have not caught up within `lag_max`, are behind with a full or hung
    /// disk, or ask to leave. Adds those that have reached the high watermark and the start of this leader epoch. `may_join`
    /// returns whether a broker is neither fenced nor shutting down; any other follower outside the ISR stops
    /// holding back the high watermark.
    pub fn propose_isr(
        &mut self,
        check: ProgressCheck,
        may_join: impl Fn(BrokerId) -> bool,
    ) -> Option<IsrProposal> {
        let ProgressCheck { high_watermark, leader_end, lag_max, now } = check;
        for (id, progress) in &mut self.followers {
            progress.may_join &= may_join(*id);
        }
        if self.proposed.is_some() {
            return None;
        }
        let me = self.state.me;
        let stays = |id: &BrokerId| {
            let progress = self.followers.get(id);
            let caught_up = progress
                .and_then(Progress::member_caught_up)
                .map_or(self.since, |at| at.max(self.since));
            let is_at_log_end = progress.is_some_and(|f| f.log_end >= leader_end);
            let is_within_lag = now.since(caught_up) <= lag_max;
            let is_in_sync = is_at_log_end || (is_within_lag && !self.is_stalled(*id));
            *id == me || (is_in_sync && !progress.is_some_and(|f| f.is_leaving))
        };
        let joins = |id: &BrokerId| {
            let progress = self.followers.get(id);
            let in_sync = progress
                .is_some_and(|f| f.log_end >= high_watermark && f.log_end >= self.epoch_start);
            // Also require a recent fetch: below min ISR the high watermark stands still, so a follower that
            // has stopped could still be at it.
            let is_fetching =
                progress.is_some_and(|f| f.may_join && now.since(f.fetched) <= lag_max);
            in_sync && is_fetching
        };
        let new_isr: BTreeSet<BrokerId> = (self.state.replicas.iter())
            .filter(|id| if self.state.isr.contains(id) { stays(id) } else { joins(id) })
            .copied()
            .collect();
        if new_isr == self.state.isr {
            return None;
        }
        let member = |id: &BrokerId| IsrMember {
            id: *id,
            broker_epoch: self.followers.get(id).map_or(-1, |f| f.broker_epoch),
        };
        let isr = new_isr.iter().map(member).collect();
        self.proposed = Some(new_isr);
        Some(IsrProposal { isr, partition_epoch: self.state.partition_epoch })
    }

    /// Whether every replica is in the ISR and at the log end, so that there is nothing to propose.
    pub(crate) fn is_fully_replicated(&self, leader_end: Offset) -> bool {
        let LeaderState { me, replicas, isr, .. } = &self.state;
        let is_at_log_end = |id| self.followers.get(id).is_some_and(|f| f.log_end >= leader_end);
        replicas.iter().all(|id| isr.contains(id) && (id == me || is_at_log_end(id)))
    }

    /// Whether a proposal that is based on this partition epoch is still undecided.
    #[must_use]
    pub(crate) fn is_proposing(&self, partition_epoch: i32) -> bool {
        self.proposed.is_some() && self.state.partition_epoch == partition_epoch
    }

    /// Whether the controller may have changed the ISR without this leader's knowledge.
    #[must_use]
    pub(crate) const fn has_undecided_proposal(&self) -> bool {
        self.proposed.is_some()
    }

    /// Drops the proposal after a definite rejection. Do not call this after a timeout: the controller may
    /// have committed the proposal, so its members must stay in the maximal ISR.
    pub fn on_proposal_rejected(&mut self) {
        self.proposed = None;
    }

    /// Bars each follower from joining the ISR until its next fetch, as its known broker epoch may be stale.
    pub(crate) fn await_fetches(&mut self) {
        self.followers.values_mut().for_each(|progress| progress.may_join = false);
    }
}

impl ReplicaManager {
    /// Proposes a new ISR for a partition if a follower has caught up or fallen behind.
    pub fn maybe_update_isr(&self, id: PartitionId, now: Now) {
        self.proposals.add_candidates([id]);
        let next = self.proposals.tick(self, now);
        if next != Monotonic::NEVER {
            self.runtime.schedule(next);
        }
    }

    /// Queues a follower lag check, for the next tick, on each led partition that is not fully replicated.
    pub fn maybe_shrink_isr(&self, now: Now) {
        self.proposals.check_lag(self, now.monotonic);
    }

    /// Queues an ISR check on each under-replicated partition that this broker leads, so that its high
    /// watermark stops waiting for a follower that can no longer join.
    pub fn on_brokers_changed(&self, image: &Image) {
        let all = self.partitions.all();
        let ids = all.iter().map(|local| (local.name.topic_id, local.name.index));
        self.proposals.add_candidates(ids.filter(|(topic, index)| {
            image.partition(*topic, *index).is_some_and(|state| {
                state.leader == self.cache.node_id() && state.isr.len() < state.replicas.len()
            })
        }));
        self.runtime.schedule(self.runtime.monotonic());
    }

    /// Returns the interval of [`ReplicaManager::maybe_shrink_isr`]: half of `replica.lag.time.max.ms`.
    pub fn isr_check_interval_ms(&self) -> i64 {
        (self.cache.config().get(keys::REPLICA_LAG_TIME_MAX_MS) / 2).max(1)
    }
}
