//! One file of a replica is damaged while its broker is down. Another in-sync replica keeps an intact copy of each
//! damaged batch, so the checkers excuse no loss, and every replica must heal.

use std::ops::Range;
use std::path::Path;

use ottla_metadata::PartitionImage;
use ottla_protocol::ids::{BrokerId, Offset, PartitionIndex};
use ottla_protocol::records::batches;
use ottla_storage::{Disk, Log, ScrubStart, StorageError, checkpoint};
use ottla_testkit::Rng;

use super::change::Change;
use super::schedule::{Fault, FaultKind};
use crate::Mutation;
use crate::driver::Simulation;
use crate::model::{JOURNAL, PartitionId, TOPIC};
use crate::time::SECOND;
use crate::topology::{NodeId, Topology};

/// The seeds from this one up to the busy ones damage logs.
pub const FIRST_DAMAGE_SEED: u64 = 1_200_000_000_000;

const DERIVED: [&str; 4] = [".index", ".timeindex", ".txnindex", ".snapshot"];

/// The offsets of a replica that a fault may have damaged.
pub(crate) struct LogDamage {
    node: NodeId,
    partition: PartitionId,
    offsets: Range<i64>,
}

/// A log on the disk of a stopped broker.
struct Victim {
    node: NodeId,
    id: PartitionId,
    topic: String,
    state: PartitionImage,
    /// The files, in the order of their names.
    files: Vec<String>,
}

/// Adds restarts, and removes the faults that may destroy the intact copies.
pub(super) fn add(faults: &mut Vec<(u64, Fault)>, topology: Topology, rng: &mut Rng) {
    use FaultKind as K;
    faults.retain(|(_, fault)| !matches!(fault.kind, K::WipedDisk | K::RestoredDisk));
    let mut at = 5 * SECOND;
    for _ in 0..rng.between(2, 5) {
        at += rng.between(SECOND / 2, 4 * SECOND);
        let kind = *rng.pick(&[K::Restart, K::Restart, K::Kill, K::PowerLoss, K::CrashDuringWrite]);
        let node = rng.between(1, topology.brokers as u64) as NodeId;
        faults.push((at, Fault::new(kind, node, rng.below(SECOND))));
    }
}

impl Simulation {
    /// May damage some logs of a broker that is about to start.
    pub(crate) fn damage_logs(&mut self, id: NodeId) {
        let machine = &self.machines[id];
        if self.profile.is_single_node()
            && matches!(self.mutation.common(), Mutation::IgnoreSyncs(_))
        {
            // The checkers must detect this defect, so the node must not.
            for dir in self.topology.log_dirs() {
                let path = Path::new(dir).join(checkpoint::RECOVERY_POINT);
                let _deleted = machine.storage.disk.remove_file(&path);
            }
        }
        let has_other_fault = machine.pending_crash.is_some() || machine.storage.fault().is_some();
        if !self.topology.edge_cases.has_log_damage
            || has_other_fault
            || self.now > self.faults.until
        {
            return;
        }
        for victim in self.logs_on(id) {
            let is_main = [TOPIC, JOURNAL].contains(&victim.topic.as_str());
            if !self.rng.chance(if is_main { 3 } else { 1 }, 4) {
                continue;
            }
            let suffix = if self.rng.chance(1, 4) { *self.rng.pick(&DERIVED) } else { ".log" };
            let paths = Vec::from_iter(victim.files.iter().filter(|path| path.ends_with(suffix)));
            if !paths.is_empty() {
                let (path, change) =
                    ((*self.rng.pick(&paths)).clone(), Change::draw(&mut self.rng));
                self.damage_file(&victim, &path, change);
            }
        }
    }

    /// Whether a fault has damaged a replica's batches from one of the `offsets` on.
    pub(crate) fn was_damaged(
        &self,
        id: BrokerId,
        partition: PartitionId,
        offsets: Range<Offset>,
    ) -> bool {
        self.faults.log_damage.iter().any(|damage| {
            (damage.node, damage.partition) == (id.0 as NodeId, partition)
                && !damage.offsets.is_empty()
                && offsets.contains(&Offset(damage.offsets.start))
        })
    }

    /// Describes a damaged replica that has not healed yet.
    pub(crate) fn remaining_damage(&self) -> Option<String> {
        self.faults.log_damage.iter().find_map(|damage| {
            let (topic, index) = damage.partition;
            let replica = self.machines[damage.node].broker()?.partitions.get(topic, index)?;
            let found = replica.with_replica(|log, _| -> Result<_, StorageError> {
                for base in log.segment_bases() {
                    if has_wrong_index(log, base) {
                        return Ok(Some(format!("an index of segment {base} is wrong")));
                    }
                    let Some(check) = log.examine(base)? else { continue };
                    if let Some(site) = log.damage_site(check.run())? {
                        return Ok(Some(site.damage.to_string()));
                    }
                }
                Ok(None)
            });
            let found = found.ok()?.unwrap_or_else(|error| Some(error.to_string()))?;
            Some(format!("node {} has not repaired its damage: {found}", damage.node))
        })
    }

    /// Whether a fault has damaged a file of one of the node's logs.
    pub(crate) fn has_log_damage(&self, id: NodeId) -> bool {
        self.faults.log_damage.iter().any(|damage| damage.node == id)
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

    /// Applies a change to a copy of the file, and keeps it if a repair is possible.
    fn damage_file(&mut self, victim: &Victim, path: &str, change: Change) {
        let disk = self.machines[victim.node].storage.disk.clone();
        let Some(original) = disk.get(path).filter(|bytes| !bytes.is_empty()) else { return };
        let changed = change.of(&original, &mut self.rng);
        let mut offsets = 0..0;
        if path.ends_with(".log") {
            let is_closed =
                victim.files.iter().any(|it| it.ends_with(".log") && it.as_str() > path);
            let is_shorter = changed.as_ref().is_none_or(|bytes| bytes.len() < original.len());
            offsets = changed_offsets(&original, changed.as_deref().unwrap_or_default());
            // A log whose end is in doubt is truncated, and the restored disks test that.
            if (is_shorter && !is_closed)
                || changed.as_deref().is_some_and(|it| is_moved_into_gap(&original, it))
                || !self.is_repairable(victim, path, &offsets)
            {
                return;
            }
        }
        let node = victim.node;
        self.trace
            .note(self.now, format_args!("fault {change:?} at {offsets:?} of {path} on {node}"));
        Change::store(&disk, path, changed.as_deref());
        self.model.disk_fault = true;
        self.faults.log_damage.push(LogDamage { node, partition: victim.id, offsets });
    }

    /// Whether the offsets are committed and synced, and another in-sync replica has them intact.
    fn is_repairable(&self, victim: &Victim, path: &str, offsets: &Range<i64>) -> bool {
        let (topic, index) = victim.id;
        let log_dir = Path::new(path).ancestors().nth(2).expect("a partition's file");
        let disk = &self.machines[victim.node].storage.disk;
        let points =
            checkpoint::read(disk, log_dir, checkpoint::RECOVERY_POINT).unwrap_or_default();
        let point = points.offsets.get(&(victim.topic.clone(), PartitionIndex(index)));
        let end = Offset(offsets.end);
        let earlier = || self.faults.log_damage.iter().filter(|it| it.partition == victim.id);
        let has_copy = |id: &BrokerId| {
            let node = id.0 as NodeId;
            let replica =
                self.machines[node].broker().and_then(|it| it.partitions.get(topic, index));
            let overlaps = |it: &LogDamage| {
                it.node == node && it.offsets.start < offsets.end && offsets.start < it.offsets.end
            };
            replica.is_some_and(|it| it.high_watermark().min(it.recovery_point()) >= end)
                && !earlier().any(overlaps)
        };
        // A compacted replica may need a new copy, which takes an undamaged leader and the minimum ISR.
        let may_copy = victim.state.replicas.len() > self.topology.min_isr
            && earlier().all(|it| it.node == victim.node || it.offsets.is_empty());
        let is_compacted =
            self.topology.cleanup(&victim.topic).compacts() || victim.topic.starts_with("__");
        !offsets.is_empty()
            && point.is_some_and(|point| *point >= end)
            && victim.state.isr.iter().any(has_copy)
            && (may_copy || !is_compacted)
    }
}

/// Whether a batch's base offset has changed into a gap that compaction has left. No file can show that.
fn is_moved_into_gap(original: &[u8], changed: &[u8]) -> bool {
    let offsets = |bytes| {
        let intact = batches(bytes).map_while(|it| it.ok().filter(|it| it.verify_crc().is_ok()));
        Vec::from_iter(intact.map(|it| it.header().base_offset..it.header().next_offset()))
    };
    let (before, after) = (offsets(original), offsets(changed));
    before != after
        && before.len() == after.len()
        && before.last() == after.last()
        && after.is_sorted_by(|left, right| left.end <= right.start)
}

fn has_wrong_index(log: &Log, base: Offset) -> bool {
    let ScrubStart::Ready(mut scrub) = log.begin_scrub(base) else { return false };
    scrub.step(u64::MAX);
    scrub.has_wrong_index()
}

/// Returns the offsets from the first to the last batch of a segment that differs in `changed`.
fn changed_offsets(original: &[u8], changed: &[u8]) -> Range<i64> {
    let (mut position, mut offsets) = (0, None::<Range<i64>>);
    for batch in batches(original).map_while(Result::ok) {
        let (header, end) = (batch.header(), position + batch.size());
        if changed.get(position..end) != Some(batch.bytes()) {
            offsets.get_or_insert(header.base_offset.0..0).end = header.next_offset().0;
        }
        position = end;
    }
    // Earlier damage hides the offsets of the rest.
    offsets.filter(|_| position == original.len()).unwrap_or(0..0)
}
