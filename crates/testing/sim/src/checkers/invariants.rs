//! Invariants, checked after every job and request in a cluster, and periodically on a single node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use ottla_broker::Partition;
use ottla_metadata::{Image, LeaderRecovery, PartitionImage};
use ottla_protocol::Uuid;
use ottla_protocol::ids::{BrokerId, PartitionIndex};

use crate::driver::Simulation;
use crate::driver::storage::batches::BatchKey;
use crate::faults::Faults;
use crate::model::{GROUPS, PartitionId, TOPIC, TRANSACTIONS};
use crate::mutation::ClusterMutation;
use crate::topology::NodeId;
use crate::violation::{Violation, ViolationKind};

#[derive(Default)]
pub(crate) struct InvariantChecker {
    mutation: ClusterMutation,
    /// The newest metadata that any node has published.
    pub(crate) image: Arc<Image>,
    /// The number of leaders elected from outside the ISR and ELR while both were empty.
    pub(crate) recoveries: usize,
    pub(crate) unclean_elections: usize,
    /// The leader of each partition and leader epoch.
    leaders: BTreeMap<(PartitionId, i32), usize>,
    high_watermarks: BTreeMap<(PartitionId, usize), ReplicaState>,
    /// The highest high watermark of each partition so far.
    pub(crate) committed: BTreeMap<PartitionId, i64>,
    /// The highest log start offset of each partition so far.
    log_starts: BTreeMap<PartitionId, i64>,
    /// The partitions that were allowed to lose committed records, so their followers may truncate them.
    pub(crate) lossy: BTreeSet<PartitionId>,
    /// The partitions in which a replica may have missed a tombstone or marker.
    pub(crate) has_lost_delete: BTreeSet<PartitionId>,
    /// The batches that a fault has removed from some disk.
    pub(crate) damaged: BTreeSet<BatchKey>,
}

/// The state of a replica at its last check.
struct ReplicaState {
    /// Identifies the replica object, which a restart or a reassignment replaces.
    replica: Weak<Partition>,
    leader_epoch: i32,
    high_watermark: i64,
    is_empty: bool,
}

/// The circumstances in which a replica has lowered its high watermark within a leader epoch.
#[derive(Debug, Clone, Copy, Default)]
struct Decrease {
    is_leader: bool,
    /// Whether the replica is in the ISR or the ELR.
    is_electable: bool,
    /// Whether the replica had no records, or the partition was allowed to lose some.
    may_lose_records: bool,
    /// Whether the replica has dropped all retained offsets of a compacted log.
    restarts_copy: bool,
    /// Whether a replica has deleted all offsets below the former high watermark.
    is_deleted: bool,
    /// Whether the log now ends where a fault has damaged it, so that it has dropped only offsets that it had lost.
    ends_at_damage: bool,
}

impl Decrease {
    const fn is_excused(self) -> bool {
        let starts_again =
            !self.is_electable && (self.restarts_copy || self.is_deleted || self.ends_at_damage);
        !self.is_leader && (self.may_lose_records || starts_again)
    }
}

impl InvariantChecker {
    pub(crate) fn new(mutation: ClusterMutation) -> Self {
        Self { mutation, ..Self::default() }
    }

    /// The number of leader epochs after each partition's first, including re-elections of the same leader.
    pub(crate) fn elections(&self) -> usize {
        let partitions: BTreeSet<_> =
            self.leaders.keys().map(|(partition_id, _)| partition_id).collect();
        self.leaders.len() - partitions.len()
    }

    pub(super) fn has_lossy_partition(&self, topic: Uuid) -> bool {
        self.lossy.iter().any(|(id, _)| *id == topic)
    }

    /// Continues with recovered metadata. A partition that it lacks may be created anew, in epoch 0.
    pub(crate) fn on_recovered(&mut self, image: Image) {
        self.leaders.retain(|((topic, index), _), _| {
            image.partition(*topic, PartitionIndex(*index)).is_some()
        });
        self.image = Arc::new(image);
    }

    /// Whether the replica still acts as leader although a later leader epoch already has a leader.
    fn is_deposed(&self, replica: &Partition) -> bool {
        let partition_id = (replica.name.topic_id, replica.name.index.0);
        let later = (partition_id, replica.leader_epoch().0 + 1)..(partition_id, i32::MAX);
        replica.is_leader() && self.leaders.range(later).next().is_some()
    }

    /// Checks that each leader epoch has one leader, and that the replica's high watermark does not decrease
    /// within an epoch.
    fn check_replica(
        &mut self,
        machine: usize,
        partition: &Arc<Partition>,
        faults: &Faults,
    ) -> Result<(), Violation> {
        let name = &partition.name;
        let partition_id = (name.topic_id, name.index.0);
        let epoch = partition.leader_epoch().0;
        if partition.is_leader() {
            let seen =
                if self.mutation == ClusterMutation::ConfusedEpochs { epoch / 2 } else { epoch };
            let leader = *self.leaders.entry((partition_id, seen)).or_insert(machine);
            if leader != machine {
                return Err(ViolationKind::TwoLeaders
                    .with(format!("{leader} and {machine} both lead {name} in epoch {seen}")));
            }
        }
        let mut high_watermark = partition.high_watermark().0;
        let committed = self.committed.entry(partition_id).or_default();
        *committed = high_watermark.max(*committed);
        if self.mutation == ClusterMutation::HighWatermarkGoesBack && high_watermark % 10 == 9 {
            high_watermark -= 5;
        }
        let seen =
            self.high_watermarks.entry((partition_id, machine)).or_insert_with(|| ReplicaState {
                replica: Weak::new(),
                leader_epoch: epoch,
                high_watermark,
                is_empty: false,
            });
        let is_same = seen.replica.as_ptr() == Arc::as_ptr(partition);
        let before = seen.high_watermark;
        if !is_same {
            seen.replica = Arc::downgrade(partition);
        }
        let is_same_epoch = is_same && seen.leader_epoch == epoch;
        (seen.leader_epoch, seen.high_watermark) = (epoch, high_watermark);
        // An empty follower restarts at the base of its leader's first batch, which may precede the log start offset.
        let offsets =
            partition.with_replica(|log, _| log.log_start_offset().0..log.log_end_offset().0);
        let is_empty = offsets.as_ref().is_ok_and(|offsets| offsets.is_empty());
        let known_start = self.log_starts.entry(partition_id).or_default();
        *known_start = offsets.map_or(0, |offsets| offsets.start).max(*known_start);
        let log_start_max = *known_start;
        // A follower that may have diverged below the log start offset first truncates to there, and then empties its log.
        let has_no_retained_offset = is_empty || partition.log_end_offset().0 < log_start_max;
        let was_empty = std::mem::replace(&mut seen.is_empty, is_empty);
        if !is_same_epoch || high_watermark >= before {
            return Ok(());
        }
        let id = BrokerId(machine as i32);
        let state = self.image.partition(name.topic_id, name.index);
        let decrease = Decrease {
            is_leader: partition.is_leader(),
            is_electable: state
                .is_some_and(|state| state.isr.contains(&id) || state.elr.contains(&id)),
            may_lose_records: was_empty || self.lossy.contains(&partition_id),
            restarts_copy: has_no_retained_offset
                && partition.topic_settings().cleanup_policy.compact,
            is_deleted: before <= log_start_max,
            ends_at_damage: faults
                .damaged_offsets(id, partition_id)
                .any(|it| it.start == high_watermark),
        };
        if !decrease.is_excused() {
            let is_truncated = partition.log_end_offset().0 < before;
            let kind = if is_truncated {
                ViolationKind::RecordLost
            } else {
                ViolationKind::OffsetRegressed
            };
            return Err(kind.with(format!(
                "the high watermark of {name} on {machine} went from {before} to \
                 {high_watermark} in epoch {epoch}"
            )));
        }
        Ok(())
    }
}

impl Simulation {
    pub(crate) fn check_node(&mut self, id: NodeId) -> Result<(), Violation> {
        let machine = &self.machines[id];
        let Some(broker) = machine.broker() else { return Ok(()) };
        for partition in broker.partitions.all() {
            self.invariants.check_replica(id, &partition, &self.faults)?;
            if partition.name.topic == TRANSACTIONS && self.invariants.is_deposed(&partition) {
                self.model.transactions.deposed_coordinator = Some(self.now);
            }
        }
        if !machine.storage.has_sync_error
            && machine.failed().is_none()
            && !machine.storage.has_failed()
            && let Some(reason) = broker.directories().iter().find_map(|dir| dir.offline())
        {
            let message = format!("node {id} took a working directory offline: {reason}");
            return Err(ViolationKind::HealthyNodeFailed.with(message));
        }
        self.quorum.check(machine, machine.clock(self.now))?;
        let image = broker.image();
        if image.provenance().offset <= self.invariants.image.provenance().offset {
            return Ok(());
        }
        let before = std::mem::replace(&mut self.invariants.image, Arc::clone(&image));
        self.excuse_removed_replicas(&before, &image);
        self.check_fencing(&before, &image)?;
        self.check_healing(&before, &image)?;
        self.check_elections(&before, &image)
    }

    fn check_elections(&mut self, before: &Image, image: &Image) -> Result<(), Violation> {
        for topic in image.topics() {
            for (index, new) in topic.partitions() {
                let (name, old) = (&topic.name, before.partition(topic.id, index));
                if old == Some(new) {
                    continue;
                }
                self.trace.note(self.now, format_args!("{name}-{index}: {}", describe(new)));
                if let Some(old) = old {
                    self.track_change(name, (topic.id, index.0), old, new);
                }
                let is_recovering =
                    new.leader_recovery == LeaderRecovery::Recovering && new.leader().is_some();
                let Some(old) =
                    old.filter(|old| is_recovering && old.leader_epoch != new.leader_epoch)
                else {
                    continue;
                };
                let tiering = self.profile.tiering();
                if tiering.is_some_and(|tiering| tiering.allows_unclean(self.topology, name)) {
                    self.model.archive.counts.unclean_elections += 1;
                    self.invariants.lossy.insert((topic.id, index.0));
                    self.clients.has_lost_history = true;
                    continue;
                }
                if self.topology.allows_unclean && &**name == TOPIC {
                    self.invariants.unclean_elections += 1;
                    self.model.archive.counts.unclean_elections += u64::from(tiering.is_some());
                    self.invariants.lossy.insert((topic.id, index.0));
                    // A partition that the clients do not know yet has no records.
                    if let Some(history) =
                        self.model.ledger.partitions.get_mut(&(topic.id, index.0))
                    {
                        history.had_unclean_election = true;
                    }
                    continue;
                }
                // A replica is no longer eligible if its broker registered again or lost its log directory.
                let is_eligible = |id: &BrokerId| {
                    let epoch = |image: &Image| image.broker(*id).map(|broker| broker.epoch);
                    epoch(before) == epoch(image) && !image.has_lost(new, *id)
                };
                let complete = [&old.isr[..], &old.elr[..]].concat();
                let is_next = new.partition_epoch == old.partition_epoch + 1;
                // Without ELR, `Recovering` means that the last ISR member restarted uncleanly, so the old
                // ISR may lack committed records.
                let is_trusted = old.leader_recovery != LeaderRecovery::Recovering;
                if is_next
                    && is_trusted
                    && !complete.contains(&new.leader)
                    && complete.iter().any(is_eligible)
                {
                    let message =
                        format!("{name}-{index} elected {} after {}", new.leader, describe(old));
                    return Err(ViolationKind::UncleanElection.with(message));
                }
                self.invariants.recoveries += 1;
                // Without a last leader, the controller must wait for every replica.
                if !(is_next && old.isr.is_empty() && old.last_known_elr.is_empty()) {
                    self.excuse_absent_replicas(name, (topic.id, index.0));
                }
            }
        }
        Ok(())
    }

    /// Records what the exceptions need to know about a change of a partition.
    fn track_change(
        &mut self,
        topic: &str,
        partition_id: PartitionId,
        old: &PartitionImage,
        new: &PartitionImage,
    ) {
        if [GROUPS, TRANSACTIONS].contains(&topic) && old.leader != new.leader {
            self.on_coordinator_moved();
        }
        for id in new.isr.iter().filter(|id| has_copied(old, new, **id)) {
            self.model.copied_at.insert((id.0, partition_id), self.now);
        }
        if self.topology.expires_deletes(topic) {
            self.track_removals(topic, partition_id, old, new);
        }
    }

    /// Allows unclean recovery to lose records if it may have timed out, and a fault has damaged a replica.
    fn excuse_absent_replicas(&mut self, topic: &str, partition_id: PartitionId) {
        let mut damaged = self.invariants.damaged.iter();
        if self.topology.has_recovery_timeout
            && damaged.any(|key| key.topic == topic && key.index == partition_id.1)
        {
            self.invariants.lossy.insert(partition_id);
            self.clients.has_lost_history = true;
            if let Some(history) = self.model.ledger.partitions.get_mut(&partition_id) {
                history.had_unclean_election = true;
            }
        }
    }

    /// Checks that every running ISR member has advanced its log start offset to each acknowledged
    /// DeleteRecords offset. Skips the check after the first fault and on a flaky network.
    pub(crate) fn check_deletions(&mut self) {
        for ((topic, index), offset) in std::mem::take(&mut self.model.ledger.deletions) {
            if self.availability.has_seen_fault() || self.network.flakiness.is_some() {
                continue;
            }
            let partition = self.invariants.image.partition(topic, PartitionIndex(index));
            for id in partition.iter().flat_map(|partition| &partition.isr) {
                let broker = self.machines[id.0 as NodeId].broker();
                let replica = broker.and_then(|broker| broker.partitions.get(topic, index));
                let start =
                    replica.and_then(|replica| replica.with_replica(|_, at| at.log_start.0).ok());
                if let Some(start) = start.filter(|start| *start < offset) {
                    let name = self.model.topics[&topic].name.clone();
                    self.model.violate(ViolationKind::InvalidResponse.with(format!(
                        "{name}-{index} starts at {start} on broker {id} after DeleteRecords to {offset}"
                    )));
                }
            }
        }
    }
}

/// Whether an ISR member of `new` has caught up, or has moved to another directory, since `old`.
fn has_copied(old: &PartitionImage, new: &PartitionImage, id: BrokerId) -> bool {
    !old.isr.contains(&id) || old.directory_of(id) != new.directory_of(id)
}

pub(crate) fn describe(partition: &PartitionImage) -> String {
    let PartitionImage { leader, leader_epoch, isr, elr, last_known_elr, replicas, .. } = partition;
    let [isr, elr, last_known, replicas] = [isr, elr, last_known_elr, replicas]
        .map(|ids| ids.iter().map(|id| id.0).collect::<Vec<_>>());
    format!(
        "leader {leader} in epoch {leader_epoch}, ISR {isr:?} of {replicas:?}, ELR {elr:?}, \
         last known ELR {last_known:?}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::fixtures::{ID, cluster};

    #[test]
    fn only_a_follower_that_may_lose_records_or_starts_again_may_lower_its_high_watermark() {
        let follower = Decrease::default();
        let lossy = Decrease { may_lose_records: true, is_electable: true, ..follower };
        assert!(!follower.is_excused());
        assert!(lossy.is_excused() && !Decrease { is_leader: true, ..lossy }.is_excused());
        for restart in [
            Decrease { restarts_copy: true, ..follower },
            Decrease { is_deleted: true, ..follower },
            Decrease { ends_at_damage: true, ..follower },
        ] {
            assert!(
                restart.is_excused() && !Decrease { is_electable: true, ..restart }.is_excused()
            );
        }
    }

    #[test]
    fn only_a_loss_in_the_topic_itself_ends_the_checks_that_rely_on_it() {
        let checker = InvariantChecker { lossy: [ID].into(), ..InvariantChecker::default() };
        assert!(checker.has_lossy_partition(ID.0));
        assert!(!checker.has_lossy_partition(Uuid::from_random([7; 16])));
    }

    #[test]
    fn unclean_recovery_may_lose_records_only_with_a_timeout_and_a_damaged_replica() {
        for (has_timeout, damaged_index, is_excused) in
            [(true, 0, true), (true, 1, false), (false, 0, false)]
        {
            let mut simulation = cluster();
            simulation.topology.has_recovery_timeout = has_timeout;
            let topic = TOPIC.to_owned();
            let key = BatchKey { topic, index: damaged_index, offset: 0, leader_epoch: 0, crc: 0 };
            simulation.invariants.damaged.insert(key);
            simulation.excuse_absent_replicas(TOPIC, ID);
            assert_eq!(simulation.invariants.lossy.contains(&ID), is_excused);
            assert_eq!(simulation.clients.has_lost_history, is_excused);
        }
    }
}
