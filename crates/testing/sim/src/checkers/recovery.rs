//! Checks recovery and durability. After the last fault the cluster must recover, and its logs must hold
//! every acknowledged record unless a fault destroyed all its copies.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use ottla_broker::Partition;
use ottla_metadata::{Image, PartitionImage};
use ottla_protocol::ids::{BrokerId, Offset, PartitionIndex};
use ottla_protocol::records::{BatchView, batches};
use ottla_testkit::Rng;

use super::invariants::describe;
use super::quorum;
use super::tiered::view_of;
use crate::driver::Simulation;
use crate::driver::machine::Machine;
use crate::driver::storage::Storage;
use crate::driver::storage::batches::BatchKey;
use crate::model::{Audit, COMPETING, PartitionId, RECREATED, SHARE_STATES, Survival, TOPIC};
use crate::mutation::ClusterMutation;
use crate::records::{self, Entry};
use crate::time::SECOND;
use crate::topology::NodeId;
use crate::violation::{Violation, ViolationKind};
use crate::workload::Activity;

/// The time that the cluster and its clients get to recover after the last fault.
const RECOVERY_TIME: u64 = 150 * SECOND;
/// The time that a run with tiered storage gets after each advance of copying or of the final readers. Every remote
/// segment costs several round trips, so the duration of a backlog or a whole read depends on their number.
const PROGRESS_TIME: u64 = 30 * SECOND;
/// Ends a run in which a client that never finishes keeps the copying busy.
const TIERED_RECOVERY_TIME_MAX: u64 = 3600 * SECOND;
/// How long a run that has lost remote log metadata goes on, so that the checkers see what the brokers delete.
const OBSERVATION_TIME: u64 = 30 * SECOND;
/// A read limit that exceeds the size of any log in a run.
const ALL_BYTES: u32 = 1 << 28;

impl Simulation {
    /// Applies `damage` to the disks of a stopped machine. If that destroys the last copy of a batch, the
    /// checkers allow the loss of that batch.
    pub(crate) fn damage_disk(&mut self, id: NodeId, damage: impl FnOnce(&mut Storage, &mut Rng)) {
        if self.restarts.is_some() {
            // Allow no loss on a single node: the restart checker requires all synced data to survive.
            return damage(&mut self.machines[id].storage, &mut self.rng);
        }
        let mut lost = self.batches_of(id);
        damage(&mut self.machines[id].storage, &mut self.rng);
        let kept = self.batches_of(id);
        self.note_rollbacks(id, &lost, &kept);
        let image = Arc::clone(&self.invariants.image);
        for ((topic, index), history) in &mut self.model.ledger.partitions {
            let partition = image.partition(*topic, PartitionIndex(*index));
            history.has_damaged_replica |=
                partition.is_some_and(|state| state.replicas.contains(&BrokerId(id as i32)));
        }
        let partition =
            |key: &BatchKey| image.topic(&key.topic)?.partition(PartitionIndex(key.index));
        lost.retain(|key, _| !kept.contains_key(key) && partition(key).is_some());
        // Allow no loss that `IgnoreSyncs` caused: the checkers must detect that deliberate defect.
        if lost.is_empty()
            || matches!(self.mutation, ClusterMutation::IgnoreSyncs(_)) && self.topology.is_synced
        {
            return;
        }
        self.invariants.damaged.extend(lost.keys().cloned());
        self.excuse_without_copy(lost);
    }

    fn batches_of(&self, id: NodeId) -> BTreeMap<BatchKey, Vec<u8>> {
        self.machines[id]
            .storage
            .batches(&|topic, index, end| self.archived_below(topic, index, end))
    }

    /// Allows the loss of batches whose only remaining copy was on a replica that a reassignment removed.
    pub(crate) fn excuse_removed_replicas(&mut self, before: &Image, image: &Image) {
        let is_replica = |image: &Image, key: &BatchKey, id: NodeId| {
            let partition = image.topic(&key.topic)?.partition(PartitionIndex(key.index))?;
            Some(partition.replicas.contains(&BrokerId(id as i32)))
        };
        for id in 1..=self.topology.brokers {
            let was_removed = |key: &BatchKey| {
                (is_replica(before, key, id), is_replica(image, key, id))
                    == (Some(true), Some(false))
            };
            if self.invariants.damaged.iter().any(was_removed) {
                let mut lost =
                    self.machines[id].storage.batches_with_removed(&|topic, index, end| {
                        self.archived_below(topic, index, end)
                    });
                lost.retain(|key, _| self.invariants.damaged.contains(key) && was_removed(key));
                self.excuse_without_copy(lost);
            }
        }
    }

    /// Makes the checkers accept the loss of each batch in `lost`, unless a current replica still has a copy
    /// on disk.
    fn excuse_without_copy(&mut self, mut lost: BTreeMap<BatchKey, Vec<u8>>) {
        let image = Arc::clone(&self.invariants.image);
        let partition =
            |key: &BatchKey| image.topic(&key.topic)?.partition(PartitionIndex(key.index));
        for other in 1..=self.topology.brokers {
            let copies = self.batches_of(other);
            lost.retain(|key, _| {
                !is_assigned_copy(copies.contains_key(key), partition(key), other)
            });
        }
        for (key, bytes) in lost {
            let partition_id = (image.topic(&key.topic).expect("it exists").id, key.index);
            let is_plain =
                [TOPIC, RECREATED].iter().chain(&COMPETING).any(|name| *name == key.topic);
            if is_plain {
                let entries = entries(&[bytes]).unwrap_or_default().into_iter();
                let records = entries.filter_map(|(offset, entry)| Some((offset, entry.record()?)));
                self.model.ledger.of(partition_id).destroyed.extend(records);
            }
            if self.invariants.committed.get(&partition_id).is_some_and(|end| key.offset < *end) {
                self.trace.note(self.now, format_args!("the last copy of {key:?} is destroyed"));
                self.faults.has_destroyed_records = true;
                self.invariants.lossy.insert(partition_id);
                self.clients.has_lost_history |=
                    !is_plain || (key.topic == TOPIC && self.workload.has(Activity::ShareGroup));
            }
        }
    }

    /// Returns whether the cluster has recovered and passed the final checks.
    pub(crate) fn check_recovery(&mut self) -> Result<bool, Violation> {
        if let Some(since) = self.clients.idle_since {
            return match self.clients.pending(&self.model) {
                None => Ok(true),
                Some(_) if self.now < since + RECOVERY_TIME => Ok(false),
                Some(pending) => Err(ViolationKind::NoProgress.with(pending)),
            };
        }
        if self.has_lost_remote_metadata() {
            return Ok(self.now >= self.faults.until + OBSERVATION_TIME);
        }
        let is_advancing = self.profile.tiering().is_some()
            && self.now < self.faults.until + TIERED_RECOVERY_TIME_MAX
            && self.now < self.model.archive.progress_at + PROGRESS_TIME;
        let is_overdue = self.now >= self.faults.until + RECOVERY_TIME && !is_advancing;
        match self.cluster_pending(&[]).or_else(|| self.clients.pending(&self.model)) {
            Some(_) if !is_overdue => Ok(false),
            Some(pending) => {
                // Check the logs first: lost records are the more serious finding, and often the cause.
                let excused = self.partitions_without_intact_copy();
                self.audit_logs(&excused)?;
                if !excused.is_empty() && self.cluster_pending(&excused).is_none() {
                    // The clients stop at the lost batch.
                    return Ok(true);
                }
                self.check_rebuilds()?;
                let seconds = (self.now - self.faults.until) / SECOND;
                let message = format!("{seconds} s after the last fault, {pending}");
                Err(ViolationKind::NoRecovery.with(message))
            }
            None if self.start_verifier() => Ok(false),
            None if !self.check_tiered_recovery(is_overdue)? => Ok(false),
            None => {
                quorum::compare(self.machines.all())?;
                self.audit_logs(&[])?;
                Ok(!self.start_idle_application())
            }
        }
    }

    pub(crate) fn replica(
        &self,
        id: BrokerId,
        (topic, index): PartitionId,
    ) -> Option<Arc<Partition>> {
        self.machines[id.0 as NodeId].broker()?.partitions.get(topic, index)
    }

    /// Describes a part of the cluster that has not recovered, other than the `excused` partitions.
    fn cluster_pending(&self, excused: &[PartitionId]) -> Option<String> {
        let (machines, image) = (self.machines.all(), &self.invariants.image);
        if !self.quorum.is_settled(machines, machines[0].clock(self.now)) {
            let known: Vec<_> = machines.iter().map(Machine::quorum).collect();
            return Some(format!("the quorum has not converged: {}", known.join("; ")));
        }
        if let Some(machine) = machines.iter().find(|machine| !machine.serves()) {
            let stage = machine.broker().map(|broker| broker.stage());
            return Some(format!("node {} is in stage {stage:?}", machine.id));
        }
        if let Some(broker) = image.brokers().find(|broker| !broker.is_active()) {
            return Some(format!("broker {} is fenced or shutting down", broker.id));
        }
        if let Some(pending) = self.remaining_throttle().or_else(|| self.remaining_damage(excused))
        {
            return Some(pending);
        }
        image.topics().find_map(|topic| {
            let mut partitions =
                topic.partitions().filter(|(index, _)| !excused.contains(&(topic.id, index.0)));
            partitions.find_map(|(index, partition)| {
                let pending = self.partition_pending((topic.id, index.0), partition)?;
                Some(format!("{}-{index} has {pending}", topic.name))
            })
        })
    }

    fn partition_pending(
        &self,
        partition_id: PartitionId,
        partition: &PartitionImage,
    ) -> Option<String> {
        let ends = partition.replicas.iter().map(|id| {
            self.replica(*id, partition_id)
                .map(|replica| (replica.high_watermark().0, replica.log_end_offset().0))
        });
        let ends: Vec<_> = ends.collect();
        let has_recovered = partition.leader().is_some()
            && !partition.is_reassigning()
            && partition.isr.len() == ends.len()
            && ends[0].is_some_and(|(_, end)| ends.iter().all(|other| *other == Some((end, end))));
        (!has_recovered)
            .then(|| format!("{}, high watermarks and ends {ends:?}", describe(partition)))
    }

    fn audit_logs(&mut self, excused: &[PartitionId]) -> Result<(), Violation> {
        // A retention job that is suspended has raised a log start offset without a check.
        (1..=self.topology.brokers).try_for_each(|id| self.check_expiry(id))?;
        let image = Arc::clone(&self.invariants.image);
        for topic in image.topics() {
            for (index, partition) in topic.partitions() {
                if excused.contains(&(topic.id, index.0)) {
                    continue;
                }
                let audited = self.audit_partition((topic.id, index.0), partition);
                audited.map_err(|violation| {
                    violation.context(format_args!("{}-{index}", topic.name))
                })?;
            }
        }
        Ok(())
    }

    /// The batches of a replica from its log start offset on.
    fn read_both_tiers(&self, replica: &Partition) -> Result<Vec<Vec<u8>>, Violation> {
        let mut log = self.remote_batches(replica)?;
        let (local, gap) = read_log(replica)?;
        // As in Kafka, the truncation after an unclean election can end a compacted log at offsets without a batch.
        let id = (replica.name.topic_id, replica.name.index.0);
        let is_excused = self.model.cleanup(id).compacts() && self.invariants.lossy.contains(&id);
        if !gap.is_empty() && !is_excused {
            return Err(
                ViolationKind::RecordLost.with(format!("a replica has no batch at {gap:?}"))
            );
        }
        log.extend(local);
        Ok(log)
    }

    fn audit_partition(
        &mut self,
        partition_id: PartitionId,
        partition: &PartitionImage,
    ) -> Result<(), Violation> {
        let Some(leader) = partition.leader().and_then(|id| self.replica(id, partition_id)) else {
            return Ok(());
        };
        let log = self.read_both_tiers(&leader)?;
        let is_level = self.partition_pending(partition_id, partition).is_none();
        if is_level {
            self.compare_committed_views(partition_id, partition)?;
        }
        for &id in partition.replicas.iter().filter(|id| is_level && **id != partition.leader) {
            let mut copy =
                self.read_both_tiers(&self.replica(id, partition_id).expect("an open replica"))?;
            if self.mutation == ClusterMutation::ShortReplica {
                copy.pop();
            }
            self.compare_replicas(partition_id, &log, &copy)
                .map_err(|violation| violation.context(format_args!("broker {id}")))?;
        }
        let Some(expected) = self.model.ledger.partitions.get(&partition_id) else {
            return Ok(());
        };
        if expected.is_transactional && self.clients.has_lost_history {
            return Ok(());
        }
        let log_start = view_of(&leader).map_or(0, |view| view.bounds.log_start);
        let mut records = entries(&log)?;
        records.retain(|(offset, _)| *offset >= log_start);
        if expected.tombstones.is_some() {
            let expired = expected.removed_from(&records).filter(|id| records::is_tombstone(*id));
            self.model.coverage.expired_tombstones += expired.count() as u64;
        }
        if expected.is_transactional && expected.cleanup.compacts() {
            self.model.coverage.expired_markers += expected.removed_markers(&records) as u64;
            self.model.keep_committed(partition_id, &mut records);
        }
        let audit = Audit {
            log_start,
            high_watermark: leader.log_end_offset().0,
            records,
            survival: Survival::All,
            // A cluster does not wait for a replica that is down.
            had_disk_fault: true,
            partition_id,
            retention: false,
        };
        self.model.ledger.of(partition_id).audited(&audit, &self.model.sent)
    }

    /// Compares the leader's `log` with a follower's `copy`.
    fn compare_replicas(
        &self,
        partition_id: PartitionId,
        log: &[Vec<u8>],
        copy: &[Vec<u8>],
    ) -> Result<(), Violation> {
        let start_max =
            self.model.ledger.partitions.get(&partition_id).map_or(0, |it| it.start_max());
        if self.model.cleanup(partition_id).compacts() {
            // The comparison of the committed views covers the topics with markers, and those of the coordinators.
            let history = self.model.ledger.partitions.get(&partition_id);
            let Some(history) = history.filter(|history| !history.is_transactional) else {
                return Ok(());
            };
            let (mut log, mut copy) = (entries(log)?, entries(copy)?);
            let must_remain = |&(offset, entry): &(i64, Entry)| !history.may_expire(offset, entry);
            log.retain(must_remain);
            copy.retain(must_remain);
            if self.invariants.lossy.contains(&partition_id) {
                // As in Kafka, a replica may have compacted a record in favor of one that it later truncated.
                let offsets = |entries: &[(i64, Entry)]| {
                    entries.iter().map(|(offset, _)| *offset).collect::<BTreeSet<_>>()
                };
                let common = &offsets(&log) & &offsets(&copy);
                log.retain(|(offset, _)| common.contains(offset));
                copy.retain(|(offset, _)| common.contains(offset));
            }
            return compare_compacted(&log, &copy, start_max);
        }
        // After DeleteRecords, retention or the pruning of share state, replicas may start at different offsets.
        let share_states = self.invariants.image.topic(SHARE_STATES);
        let may_start_later =
            start_max > 0 || share_states.is_some_and(|topic| topic.id == partition_id.0);
        if log == copy || (may_start_later && (log.ends_with(copy) || copy.ends_with(log))) {
            return Ok(());
        }
        let common = log.iter().zip(copy).take_while(|(a, b)| a == b).count();
        let [expected, found] = [log, copy].map(|log| {
            let batch = BatchView::parse(log.get(common)?).ok()?;
            Some((batch.header().base_offset.0, batch.header().partition_leader_epoch.0))
        });
        Err(ViolationKind::ReplicasDiverged.with(format!(
            "the log differs from the leader's after {common} batches: the next offset and epoch \
             are {found:?} instead of {expected:?}"
        )))
    }
}

/// Whether a broker's disk saves a batch. The log of a replica that a reassignment has removed does not.
fn is_assigned_copy(is_on_disk: bool, partition: Option<&PartitionImage>, id: NodeId) -> bool {
    is_on_disk
        && partition.is_some_and(|partition| partition.replicas.contains(&BrokerId(id as i32)))
}

/// Checks that two replicas, which compact independently, have the same last record for each key from `start` on.
fn compare_compacted(
    log: &[(i64, Entry)],
    copy: &[(i64, Entry)],
    start: i64,
) -> Result<(), Violation> {
    let [log, copy] = [log, copy].map(|entries| {
        let latest = records::latest_by_key(entries).into_values();
        latest.filter(|(offset, _)| *offset >= start).collect::<BTreeSet<_>>()
    });
    let Some(record @ (offset, id)) = log.symmetric_difference(&copy).next() else { return Ok(()) };
    let owner = if log.contains(record) { "leader" } else { "follower" };
    let message = format!("record {id} at offset {offset} is its key's last only on the {owner}");
    Err(ViolationKind::ReplicasDiverged.with(message))
}

pub(super) fn entries(log: &[Vec<u8>]) -> Result<Vec<(i64, Entry)>, Violation> {
    records::open_all(&log.concat()).map_err(|message| ViolationKind::RecordCorrupt.with(message))
}

/// The batches of a replica from its local log start offset on, and the offsets between them and the log end.
pub(super) fn read_log(replica: &Partition) -> Result<(Vec<Vec<u8>>, Range<Offset>), Violation> {
    let (mut found, mut at, mut end) = (Vec::new(), Offset::ZERO, Offset::ZERO);
    loop {
        let read = replica.with_replica(|log, offsets| {
            (at, end) = (at.max(log.local_log_start_offset()), offsets.log_end);
            (at < end).then(|| log.read(at, ALL_BYTES, end, true))
        });
        let Some(slice) = read.map_err(unreadable)? else { return Ok((found, at..end)) };
        let (bytes, from) = (slice.map_err(unreadable)?.read().map_err(unreadable)?, at);
        for batch in batches(&bytes).map_while(Result::ok) {
            if batch.header().last_offset() >= at {
                found.push(batch.bytes().to_vec());
                at = batch.header().last_offset().plus(1);
            }
        }
        if at == from {
            return Ok((found, at..end));
        }
    }
}

pub(super) fn unreadable(error: impl std::fmt::Display) -> Violation {
    ViolationKind::RecordLost.with(format!("a replica is unreadable: {error}"))
}

#[cfg(test)]
mod tests {
    use ottla_protocol::records::Compression;

    use super::*;
    use crate::checkers::fixtures::{ID, cluster, partition};
    use crate::model::PendingTopic;
    use crate::traffic::CleanupPolicy;

    /// A log with one batch for each of these records, whose ids are also their offsets.
    fn log(ids: &[u64]) -> Vec<Vec<u8>> {
        let batch = |id: &u64| {
            let mut bytes = records::batch(&[*id], 0, None, Compression::None).to_vec();
            bytes[..8].copy_from_slice(&id.to_be_bytes());
            bytes
        };
        ids.iter().map(batch).collect()
    }

    #[test]
    fn only_a_copy_on_an_assigned_replica_makes_a_loss_a_violation() {
        assert!(is_assigned_copy(true, Some(&partition(&[1])), 3));
        assert!(!is_assigned_copy(true, Some(&partition(&[1])), 4));
        assert!(!is_assigned_copy(false, Some(&partition(&[1])), 3));
    }

    #[test]
    fn replicas_may_start_at_different_offsets_only_after_a_deletion() {
        let mut simulation = cluster();
        assert!(simulation.compare_replicas(ID, &log(&[0, 1]), &log(&[1])).is_err());
        simulation.model.ledger.of(ID).delete_requested = 1;
        assert!(simulation.compare_replicas(ID, &log(&[0, 1]), &log(&[1])).is_ok());
        assert!(simulation.compare_replicas(ID, &log(&[0, 1]), &log(&[0])).is_err());
    }

    #[test]
    fn a_compacted_replica_may_lack_a_last_value_only_after_a_loss() {
        let mut simulation = cluster();
        let (cleanup, durability) = (CleanupPolicy::Compact, Default::default());
        let topic = PendingTopic { cleanup, count: 1, durability, retention: false };
        simulation.model.creating.insert(TOPIC.to_owned(), topic);
        simulation.model.created(TOPIC, ID.0);
        assert!(simulation.compare_replicas(ID, &log(&[0]), &[]).is_err());
        simulation.invariants.lossy.insert(ID);
        assert!(simulation.compare_replicas(ID, &log(&[0]), &[]).is_ok());
    }
}
