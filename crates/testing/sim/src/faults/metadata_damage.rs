//! One file of one voter's metadata log is damaged while the voter is down. Any other report of damage is a false alarm.

use std::path::Path;

use ottla_storage::Disk;
use ottla_storage::dirs::METADATA_LOG;

use super::change::{Change, end_offset};
use crate::driver::Simulation;
use crate::driver::machine::Machine;
use crate::topology::NodeId;
use crate::{Mutation, ViolationKind};

/// The end of the name of the file that says up to where the log was synced.
const EVIDENCE: &str = "-synced-end.checkpoint.part";

impl Simulation {
    /// May damage a voter that is about to start, at most once per run.
    pub(crate) fn damage_metadata(&mut self, id: NodeId) {
        let dir = Path::new(self.topology.metadata_dir()).join(METADATA_LOG);
        let disk = self.machines[id].storage.disk.clone();
        let files = |suffix: &str| {
            let is_wanted =
                |it: &String| Path::new(it).parent() == Some(&dir) && it.ends_with(suffix);
            disk.tree().into_iter().filter(is_wanted).collect::<Vec<_>>()
        };
        if matches!(self.mutation.common(), Mutation::IgnoreSyncs(_) | Mutation::IgnoreDirSyncs(_))
        {
            // The checkers must detect these defects, so the node must not.
            for path in files(EVIDENCE) {
                let _deleted = disk.remove_file(Path::new(&path));
            }
            return;
        }
        if !self.may_damage_voter(id) || !self.rng.chance(1, 3) {
            return;
        }
        let suffix = *self.rng.pick(&[".log", ".log", ".checkpoint"]);
        let mut paths = files(suffix);
        paths.retain(|path| disk.get(path).is_some_and(|bytes| !bytes.is_empty()));
        // A power failure may leave the evidence a second behind the log, and the node then knows only a part of its loss.
        let log_end =
            files(".log").iter().filter_map(|it| disk.get(it)).map(|it| end_offset(&it)).max();
        let known_end = files(EVIDENCE).iter().find_map(|it| synced_end(&disk.get(it)?));
        if paths.is_empty() || known_end.is_none() || known_end < log_end {
            return;
        }
        let path = self.rng.pick(&paths).clone();
        let change = Change::draw(&mut self.rng);
        self.trace.note(self.now, format_args!("fault {change:?} in {path} on {id}"));
        self.faults.damaged_voter = Some(id);
        let changed = change.of(&disk.get(&path).expect("a listed file"), &mut self.rng);
        Change::store(&disk, &path, changed.as_deref());
    }

    /// Checks that a node that has started reports no damage, unless it had some.
    pub(crate) fn check_metadata_findings(&mut self, id: NodeId) {
        let findings = |it: &Machine| Some(it.broker()?.quorum.stats().counters.damage_findings);
        let has_lying_disk = self.mutation.common() != Mutation::None;
        if findings(&self.machines[id]) > Some(0)
            && self.faults.damaged_voter != Some(id)
            && !has_lying_disk
        {
            let message = format!("node {id} reports damage in its intact metadata log");
            self.model.violate(ViolationKind::HealthyNodeFailed.with(message));
        }
    }

    /// Whether the other voters run, and can form a majority without this one.
    fn may_damage_voter(&self, id: NodeId) -> bool {
        let (topology, machine) = (self.topology, &self.machines[id]);
        let mut others = topology.controllers().filter(|other| *other != id);
        let is_tolerated = topology.is_controller(id)
            && topology.controllers().count() >= 3
            && !topology.is_changing
            && !self.faults.has_wiped_voter
            && self.faults.damaged_voter.is_none();
        let has_other_fault = machine.pending_crash.is_some() || machine.storage.fault().is_some();
        is_tolerated
            && !has_other_fault
            && self.clients.has_workload
            && others.all(|other| self.machines[other].process.is_some())
    }
}

/// Returns the offset in that file, if it has a position and its checksum. A power failure may leave it torn.
fn synced_end(content: &[u8]) -> Option<i64> {
    let text = String::from_utf8_lossy(content);
    let (fields, checksum) = text.rsplit_once(' ')?;
    let end = fields.split(' ').next()?.parse().ok()?;
    let is_intact = checksum == format!("{:08x}\n", ottla_protocol::crc32c(fields.as_bytes()));
    (end > 0 && is_intact).then_some(end)
}
