//! For a few seconds, the disks of all replicas return a wrong byte in the same batch. Clients must wait, and skip nothing.

use std::ops::Range;

use ottla_protocol::ids::Offset;
use ottla_protocol::records::{CRC_START, batches};

use super::{DamageStep, Victim};
use crate::driver::{Event, Simulation};
use crate::faults::AFTERMATH;
use crate::model::{JOURNAL, TOPIC};
use crate::time::SECOND;
use crate::topology::NodeId;

/// A byte of a segment whose bits are inverted.
pub(crate) struct WrongByte {
    node: NodeId,
    path: String,
    position: usize,
    value: u8,
}

/// A batch in a closed and synced segment.
struct StoredBatch {
    path: String,
    positions: Range<usize>,
    offsets: Range<i64>,
}

impl Simulation {
    pub(super) fn damage_all_copies(&mut self) {
        let node = self.random_broker();
        let mut logs = self.logs_on(node);
        // An only replica answers with CORRUPT_MESSAGE, which ends a Java consumer.
        logs.retain(|log| {
            [TOPIC, JOURNAL].contains(&log.topic.as_str()) && log.state.replicas.len() > 1
        });
        if logs.is_empty() {
            return;
        }
        let chosen = self.rng.pick(&logs);
        let candidates = self.synced_batches(chosen);
        if candidates.is_empty() {
            return;
        }
        let offsets = self.rng.pick(&candidates).offsets.clone();
        let end = self.now + self.rng.between(SECOND / 2, 4 * SECOND);
        for id in &chosen.state.replicas {
            let node = id.0 as NodeId;
            let copy = self.logs_on(node).into_iter().find(|log| log.id == chosen.id);
            if let Some(copy) = copy.filter(|_| self.may_damage(node)) {
                self.invert_byte(&copy, &offsets, end);
            }
        }
        self.faults.until = self.faults.until.max(end + AFTERMATH);
        self.faults.degraded_until = self.faults.degraded_until.max(end + AFTERMATH);
        self.update_health();
    }

    /// Restores the byte, unless its segment was repaired or replaced.
    pub(super) fn undo(&mut self, wrong: &WrongByte) {
        let WrongByte { node, path, position, value } = wrong;
        let disk = &self.machines[*node].storage.disk;
        let is_unchanged = |bytes: &Vec<u8>| bytes.get(*position) == Some(value);
        if let Some(mut bytes) = disk.get(path).filter(is_unchanged) {
            bytes[*position] ^= 0xff;
            disk.put(path, &bytes);
            self.trace.note(self.now, format_args!("the fault in {path} on {node} ends"));
        }
    }

    fn invert_byte(&mut self, victim: &Victim, offsets: &Range<i64>, until: u64) {
        let found = self.synced_batches(victim).into_iter().find(|it| it.offsets == *offsets);
        let Some(StoredBatch { path, positions, .. }) = found else { return };
        let (node, disk) = (victim.node, self.machines[victim.node].storage.disk.clone());
        let (first, last) = (positions.start + CRC_START, positions.end - 1);
        let position = self.rng.between(first as u64, last as u64) as usize;
        let mut bytes = disk.get(&path).expect("a listed file");
        bytes[position] ^= 0xff;
        disk.put(&path, &bytes);
        self.trace
            .note(self.now, format_args!("fault for a while at {offsets:?} of {path} on {node}"));
        self.on_damage(victim, offsets.clone());
        let wrong = WrongByte { node, path, position, value: bytes[position] };
        self.at(until, Event::Damage(DamageStep::Undo(wrong)));
    }

    /// Returns the intact batches of the closed segments below the recovery point, up to the first damage in each.
    fn synced_batches(&self, victim: &Victim) -> Vec<StoredBatch> {
        let disk = &self.machines[victim.node].storage.disk;
        let mut found = Vec::new();
        for path in victim.files.iter().filter(|it| it.ends_with(".log") && victim.is_closed(it)) {
            let (bytes, mut position) = (disk.get(path).unwrap_or_default(), 0);
            let recovery_point = self.recovery_point(victim, path);
            for batch in
                batches(&bytes).map_while(|it| it.ok().filter(|it| it.verify_crc().is_ok()))
            {
                let offsets = batch.header().base_offset.0..batch.header().next_offset().0;
                let positions = position..position + batch.size();
                position = positions.end;
                if Offset(offsets.end) < recovery_point {
                    found.push(StoredBatch { path: path.clone(), positions, offsets });
                }
            }
        }
        found
    }
}
