//! Damages the files of replicas, on running brokers and on those that are about to start. Another in-sync replica keeps an
//! intact copy of each damaged batch, so the checkers excuse no loss, and every replica must heal. Only [`all_copies`]
//! damages the last copy, for a while.

mod all_copies;
mod segments;

use std::ops::Range;
use std::path::Path;

use ottla_metadata::PartitionImage;
use ottla_protocol::ids::{BrokerId, Offset, PartitionIndex};
use ottla_storage::{Disk, EPOCH_FILE, Log, ScrubStart, StorageError, checkpoint};

use self::all_copies::WrongByte;
use super::Faults;
use super::change::Change;
use super::schedule::{Fault, FaultKind};
use crate::Mutation;
use crate::driver::storage::batches::BatchKey;
use crate::driver::{Event, Simulation};
use crate::model::{JOURNAL, PartitionId, TOPIC};
use crate::time::SECOND;
use crate::topology::NodeId;

/// The seeds from this one up to the busy ones damage logs.
pub const FIRST_DAMAGE_SEED: u64 = 1_200_000_000_000;

/// The ends of the names of a log's files, other than its segments.
const SIDE_FILES: [&str; 6] =
    [".index", ".timeindex", ".txnindex", ".snapshot", EPOCH_FILE, "partition.metadata"];
const CHECKPOINTS: [&str; 4] = [
    checkpoint::LOG_START,
    checkpoint::HIGH_WATERMARK,
    checkpoint::RECOVERY_POINT,
    checkpoint::CLEANER,
];

/// The offsets of a replica that a fault may have damaged.
pub(crate) struct LogDamage {
    node: NodeId,
    partition: PartitionId,
    offsets: Range<i64>,
}

pub(crate) enum DamageStep {
    /// Damages some logs of a broker, if it serves.
    Strike(NodeId),
    /// Damages one batch on all its replicas.
    StrikeAllCopies,
    /// The disk returns the right byte again.
    Undo(WrongByte),
}

/// A log on the disk of a broker.
struct Victim {
    node: NodeId,
    id: PartitionId,
    topic: String,
    state: PartitionImage,
    /// The files, in the order of their names.
    files: Vec<String>,
}

impl Faults {
    /// Returns the offsets that faults have damaged in a replica.
    pub(crate) fn damaged_offsets(
        &self,
        id: BrokerId,
        partition: PartitionId,
    ) -> impl Iterator<Item = &Range<i64>> {
        let all = self.log_damage.iter();
        let own = all.filter(move |it| (it.node, it.partition) == (id.0 as NodeId, partition));
        own.map(|damage| &damage.offsets).filter(|offsets| !offsets.is_empty())
    }
}

impl Simulation {
    /// Adds restarts and damage to running brokers, and removes the faults that may destroy the intact copies.
    pub(super) fn schedule_log_damage(&mut self, faults: &mut Vec<(u64, Fault)>) {
        use FaultKind as K;
        faults.retain(|(_, fault)| !matches!(fault.kind, K::WipedDisk | K::RestoredDisk));
        let mut at = 5 * SECOND;
        for _ in 0..self.rng.between(2, 5) {
            at += self.rng.between(SECOND / 2, 4 * SECOND);
            let kinds = [K::Restart, K::Restart, K::Kill, K::PowerLoss, K::CrashDuringWrite];
            let (kind, node) = (*self.rng.pick(&kinds), self.random_broker());
            faults.push((at, Fault::new(kind, node, self.rng.below(SECOND))));
        }
        for _ in 0..self.rng.below(5) {
            let step = if self.rng.chance(1, 4) {
                DamageStep::StrikeAllCopies
            } else {
                DamageStep::Strike(self.random_broker())
            };
            let due = self.rng.between(4 * SECOND, at);
            self.at(due, Event::Damage(step));
        }
    }

    pub(crate) fn run_damage_step(&mut self, step: DamageStep) {
        match step {
            DamageStep::Strike(id) if self.machines[id].serves() => self.damage_some_logs(id),
            DamageStep::Strike(_) => {}
            DamageStep::StrikeAllCopies => self.damage_all_copies(),
            DamageStep::Undo(wrong) => self.undo(&wrong),
        }
    }

    /// May damage some logs of a broker that is about to start.
    pub(crate) fn damage_logs(&mut self, id: NodeId) {
        if self.profile.is_single_node()
            && matches!(self.mutation.common(), Mutation::IgnoreSyncs(_))
        {
            // The checkers must detect this defect, so the node must not.
            for dir in self.topology.log_dirs() {
                let path = Path::new(dir).join(checkpoint::RECOVERY_POINT);
                let _deleted = self.machines[id].storage.disk.remove_file(&path);
            }
        }
        if self.may_damage(id) && self.rng.chance(1, 4) {
            self.damage_checkpoint(id);
        }
        self.damage_some_logs(id);
    }

    /// Describes a damaged replica that has not healed yet, unless its partition is `excused`.
    pub(crate) fn remaining_damage(&self, excused: &[PartitionId]) -> Option<String> {
        let all = self.faults.log_damage.iter();
        all.filter(|damage| !excused.contains(&damage.partition)).find_map(|damage| {
            let (topic, index) = damage.partition;
            let replica = self.machines[damage.node].broker()?.partitions.get(topic, index)?;
            let found = replica.with_replica(|log, _| describe_damage(log));
            let found = found.ok()?.unwrap_or_else(|error| Some(error.to_string()))?;
            let (node, name) = (damage.node, &replica.name);
            Some(format!("node {node} has not repaired {name}: {found}"))
        })
    }

    /// Returns the partitions in which a damaged batch has no intact copy left, because a deletion or a disaster has removed
    /// it from the other replicas.
    pub(crate) fn partitions_without_intact_copy(&self) -> Vec<PartitionId> {
        let lost = self.faults.log_damage.iter().filter(|damage| {
            let (id, (topic, index)) = (BrokerId(damage.node as i32), damage.partition);
            let found = self.next_damage(id, damage.partition, Offset(damage.offsets.start));
            let state = self.invariants.image.partition(topic, PartitionIndex(index));
            let (Some(offset), Some(state)) = (found, state) else { return false };
            let lacks_offset = |other: &BrokerId| {
                let replica = self.replica(*other, damage.partition);
                let offsets =
                    replica.and_then(|it| it.with_replica(|_, at| at.log_start..at.log_end).ok());
                let mut struck = self.faults.damaged_offsets(*other, damage.partition);
                let is_damaged_too = struck.any(|offsets| offsets.contains(&offset.0))
                    && self
                        .next_damage(*other, damage.partition, offset)
                        .is_some_and(|at| at <= offset);
                is_damaged_too || offsets.is_some_and(|offsets| !offsets.contains(&offset))
            };
            state.replicas.iter().filter(|other| **other != id).all(lacks_offset)
        });
        lost.map(|damage| damage.partition).collect()
    }

    /// Whether a replica still has damage that a fault has caused.
    pub(crate) fn is_unrepaired(&self, id: BrokerId, partition: PartitionId) -> bool {
        let mut struck = self.faults.damaged_offsets(id, partition);
        struck.any(|offsets| self.next_damage(id, partition, Offset(offsets.start)).is_some())
    }

    /// Returns the first offset that a replica cannot serve, when it is read from `from` on.
    fn next_damage(&self, id: BrokerId, partition: PartitionId, from: Offset) -> Option<Offset> {
        let find = |log: &Log| {
            let check = log.examine(from).ok()??;
            Some(log.damage_site(check.run()).ok()??.first_needed())
        };
        self.replica(id, partition)?.with_replica(|log, _| find(log)).ok()?
    }

    /// Whether a fault has damaged a file of one of the node's logs.
    pub(crate) fn has_log_damage(&self, id: NodeId) -> bool {
        self.faults.log_damage.iter().any(|damage| damage.node == id)
    }

    fn random_broker(&mut self) -> NodeId {
        self.rng.between(1, self.topology.brokers as u64) as NodeId
    }

    fn may_damage(&self, id: NodeId) -> bool {
        let machine = &self.machines[id];
        let has_other_fault = machine.pending_crash.is_some() || machine.storage.fault().is_some();
        self.topology.edge_cases.has_log_damage && !has_other_fault && self.now <= self.faults.until
    }

    fn damage_some_logs(&mut self, id: NodeId) {
        if !self.may_damage(id) {
            return;
        }
        let earlier = self.faults.log_damage.len();
        for victim in self.logs_on(id) {
            let is_main = [TOPIC, JOURNAL].contains(&victim.topic.as_str());
            if !self.rng.chance(if is_main { 3 } else { 1 }, 4) {
                continue;
            }
            let suffix = if self.rng.chance(1, 3) { *self.rng.pick(&SIDE_FILES) } else { ".log" };
            let paths = Vec::from_iter(victim.files.iter().filter(|path| path.ends_with(suffix)));
            if !paths.is_empty() {
                let path = (*self.rng.pick(&paths)).clone();
                self.damage_file(&victim, &path);
            }
        }
        // More damage may follow during the repairs.
        if self.faults.log_damage.len() > earlier && self.rng.chance(1, 4) {
            let (due, node) = (self.now + self.rng.below(2 * SECOND), self.random_broker());
            self.at(due, Event::Damage(DamageStep::Strike(node)));
        }
    }

    fn logs_on(&self, node: NodeId) -> Vec<Victim> {
        let tree = self.machines[node].storage.disk.tree();
        let mut victims = Vec::new();
        for topic in self.invariants.image.topics() {
            for (index, state) in topic.partitions() {
                let dir = format!("/{}-{index}/", topic.name);
                let files = Vec::from_iter(tree.iter().filter(|path| path.contains(&dir)).cloned());
                if state.replicas.contains(&BrokerId(node as i32)) && !state.is_reassigning() {
                    let (id, topic, state) =
                        ((topic.id, index.0), topic.name.to_string(), state.clone());
                    victims.push(Victim { node, id, topic, state, files });
                }
            }
        }
        victims
    }

    /// Draws a change of the file, and applies it if a repair is possible.
    fn damage_file(&mut self, victim: &Victim, path: &str) {
        let disk = self.machines[victim.node].storage.disk.clone();
        let Some(original) = disk.get(path).filter(|bytes| !bytes.is_empty()) else { return };
        let change = Change::draw(&mut self.rng);
        let changed = change.of(&original, &mut self.rng);
        let mut offsets = 0..0;
        if path.ends_with(".log") {
            let changed = changed.as_deref().unwrap_or_default();
            let Some(found) = self.repairable_offsets(victim, path, &original, changed) else {
                return;
            };
            offsets = found;
        }
        let node = victim.node;
        self.trace
            .note(self.now, format_args!("fault {change:?} at {offsets:?} of {path} on {node}"));
        Change::store(&disk, path, changed.as_deref());
        if changed.is_none() && path.ends_with(".log") && self.rng.chance(1, 2) {
            self.trace
                .note(self.now, format_args!("fault: the segment's other files are deleted too"));
            let stem = path.trim_end_matches("log");
            for other in victim.files.iter().filter(|it| it.starts_with(stem) && *it != path) {
                Change::store(&disk, other, None);
            }
        }
        self.on_damage(victim, offsets);
    }

    fn on_damage(&mut self, victim: &Victim, offsets: Range<i64>) {
        // The guarantee covers only bytes that change 30 s after their verification, so let that time pass.
        if let Some(replica) = self.replica(BrokerId(victim.node as i32), victim.id) {
            replica.forget_verified_batches();
        }
        if offsets.end == i64::MAX {
            // The replica may lose its end, which matters if an unclean recovery stops waiting for the others.
            let (topic, index, offset) = (victim.topic.clone(), victim.id.1, offsets.start);
            self.invariants.damaged.insert(BatchKey {
                topic,
                index,
                offset,
                leader_epoch: 0,
                crc: 0,
            });
        }
        self.model.disk_fault = true;
        self.faults.log_damage.push(LogDamage { node: victim.node, partition: victim.id, offsets });
    }

    /// Damages a checkpoint of a stopped broker. Without the recovery points, crash recovery truncates at any damage, so
    /// those stay intact once a segment is damaged.
    fn damage_checkpoint(&mut self, id: NodeId) {
        let (dir, name) = (*self.rng.pick(self.topology.log_dirs()), *self.rng.pick(&CHECKPOINTS));
        let (disk, path) = (self.machines[id].storage.disk.clone(), format!("{dir}/{name}"));
        let Some(original) = disk.get(&path).filter(|bytes| !bytes.is_empty()) else { return };
        if name == checkpoint::RECOVERY_POINT && self.has_log_damage(id) {
            return;
        }
        let change = Change::draw(&mut self.rng);
        self.trace.note(self.now, format_args!("fault {change:?} in {path} on {id}"));
        Change::store(&disk, &path, change.of(&original, &mut self.rng).as_deref());
        self.model.disk_fault = true;
    }
}

/// Describes the first damage in a log.
fn describe_damage(log: &Log) -> Result<Option<String>, StorageError> {
    for base in log.segment_bases() {
        match log.begin_scrub(base) {
            ScrubStart::Ready(mut scrub) => {
                scrub.step(u64::MAX);
                if scrub.has_wrong_index() {
                    return Ok(Some(format!("an index of segment {base} is wrong")));
                }
            }
            ScrubStart::Missing => {
                return Ok(Some(format!("the file of segment {base} is missing")));
            }
            ScrubStart::Gone | ScrubStart::Unavailable(_) => {}
        }
        let Some(check) = log.examine(base)? else { continue };
        if let Some(site) = log.damage_site(check.run())? {
            return Ok(Some(site.damage.to_string()));
        }
    }
    Ok(log.has_unreplayed_batches().then(|| "its producer state is incomplete".to_owned()))
}
