//! One kind of local file is emptied, deleted or replaced with an older copy while its broker is down.

use std::path::Path;

use ottla_config::REMOTE_LOG_METADATA_TOPIC;
use ottla_storage::Disk;
use ottla_storage::checkpoint::RECOVERY_POINT;
use ottla_testkit::{MemDisk, Rng};

use super::AFTERMATH;
use super::schedule::FaultKind;
use super::tiered::Step;
use crate::driver::{Event, Simulation};
use crate::model::{RECREATED, TOPIC};
use crate::tiering::{self, Retention};
use crate::time::SECOND;
use crate::topology::NodeId;
use crate::workload::Activity;

/// The files with which a broker claims to have all its records.
const PROOFS: [&str; 2] = [".kafka_cleanshutdown", ".ottla_restart_proof"];

#[derive(Debug, Clone, Copy)]
pub(crate) struct FileDamage {
    files: Files,
    change: Change,
    scope: Scope,
    stop: FaultKind,
    /// Whether the operator deletes the [`PROOFS`], as the manual requires after a restore.
    is_declared: bool,
}

/// Damage that waits for its node's next start.
pub(crate) struct PendingDamage {
    damage: FileDamage,
    older: MemDisk,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Files {
    LeaderEpochs,
    OffsetCheckpoints,
    ProducerSnapshots,
    Indexes,
    PartitionMetadata,
    MetadataSnapshots,
    Segments,
    Directories,
    MetadataLogs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Change {
    Emptied,
    Deleted,
    Older,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scope {
    /// One broker restarts, and returns as a follower if another replica is in sync.
    One,
    /// The other brokers stop first and return later, so the damaged one leads.
    Leader,
    /// All brokers have the damage.
    All,
}

impl FileDamage {
    pub(super) fn draw(retention: Retention, rng: &mut Rng) -> Self {
        use Files as F;
        let files = *rng.pick(&[
            F::LeaderEpochs,
            F::LeaderEpochs,
            F::OffsetCheckpoints,
            F::ProducerSnapshots,
            F::Indexes,
            F::PartitionMetadata,
            F::MetadataSnapshots,
            F::Segments,
            F::Directories,
            F::MetadataLogs,
            F::MetadataLogs,
        ]);
        // As in Kafka, retention by time trusts a well-formed time index.
        let change = if files == F::Indexes && retention.ms.is_some() {
            Change::Deleted
        } else {
            *rng.pick(&[Change::Emptied, Change::Deleted, Change::Older])
        };
        let is_on_all = files == F::MetadataLogs && rng.chance(1, 2);
        Self {
            files,
            change,
            scope: if is_on_all { Scope::All } else { *rng.pick(&[Scope::One, Scope::Leader]) },
            stop: *rng.pick(&[FaultKind::Kill, FaultKind::Restart]),
            is_declared: files.topic_with_lost_records().is_some() && rng.chance(1, 2),
        }
    }

    /// The topic that loses records while its broker still claims to have them.
    fn topic_with_unnoticed_loss(self) -> Option<&'static str> {
        self.files.topic_with_lost_records().filter(|_| !self.is_declared)
    }

    fn apply(self, disk: &MemDisk, older: &MemDisk) {
        let selected = |disk: &MemDisk| {
            disk.tree().into_iter().filter(|path| self.files.include(path)).collect::<Vec<_>>()
        };
        let (paths, tree) = (selected(disk), disk.tree());
        for path in paths.iter().rev() {
            match (self.change, self.files) {
                (Change::Deleted, _) if path.ends_with('/') => {
                    disk.remove_dir_all(Path::new(path)).expect("a working disk");
                }
                _ if path.ends_with('/') => {}
                (Change::Emptied, Files::Directories | Files::MetadataLogs) => remove(disk, path),
                // The checkers have no model of a log with a gap, so only the active segment is emptied.
                (Change::Emptied, Files::Segments) if has_later_sibling(&paths, path) => {}
                (Change::Emptied, _) => disk.put(path, &[]),
                (Change::Deleted | Change::Older, _) => remove(disk, path),
            }
        }
        for path in selected(older).iter().filter(|_| self.change == Change::Older) {
            let has_dir = tree.contains(&format!("{}/", split(path).0));
            if let Some(bytes) = older.get(path).filter(|_| has_dir) {
                disk.put(path, &bytes);
            }
        }
        for path in tree.iter().filter(|path| self.is_declared && PROOFS.contains(&split(path).1)) {
            remove(disk, path);
        }
    }
}

impl Files {
    /// Whether a path is of this kind. The path of a directory ends with a slash.
    fn include(self, path: &str) -> bool {
        let (dir, name) = split(path);
        let partition = split(dir).1.rsplit_once('-');
        let topic =
            partition.filter(|(_, index)| index.parse::<u32>().is_ok()).map_or("", |it| it.0);
        let extension = name.rsplit('.').next().unwrap_or_default();
        // An older file of a recreated topic would belong to another topic.
        let is_tiered = tiering::is_tiered(topic) && topic != RECREATED;
        match self {
            Self::LeaderEpochs => is_tiered && name == "leader-epoch-checkpoint",
            Self::OffsetCheckpoints => name.ends_with("-offset-checkpoint"),
            Self::ProducerSnapshots => topic == TOPIC && extension == "snapshot",
            Self::Indexes => is_tiered && matches!(extension, "index" | "timeindex"),
            Self::PartitionMetadata => is_tiered && name == "partition.metadata",
            Self::MetadataSnapshots => name.starts_with("remote-log-metadata-"),
            Self::Segments => topic == TOPIC && extension == "log",
            Self::Directories => topic == TOPIC,
            Self::MetadataLogs => topic == REMOTE_LOG_METADATA_TOPIC,
        }
    }

    const fn topic_with_lost_records(self) -> Option<&'static str> {
        match self {
            Self::Segments | Self::Directories => Some(TOPIC),
            Self::MetadataLogs => Some(REMOTE_LOG_METADATA_TOPIC),
            _ => None,
        }
    }
}

impl Simulation {
    /// Takes the older copies, and schedules the restarts.
    pub(super) fn prepare_file_damage(&mut self, damage: FileDamage) {
        let victims = self.victims(damage.scope == Scope::All);
        let at = self.now + self.rng.between(SECOND, 5 * SECOND);
        self.faults.until = self.faults.until.max(at + 3 * AFTERMATH);
        for id in 1..=self.topology.brokers {
            if victims.contains(&id) {
                let older = self.machines[id].storage.disk.crash_keep_all();
                self.at(at, Event::Tiered(Step::Stop(id, PendingDamage { damage, older })));
            } else if damage.scope == Scope::Leader {
                self.schedule_fault(FaultKind::Restart, id, at - SECOND / 2..at + 2 * SECOND);
            }
        }
    }

    pub(super) fn stop_for_damage(&mut self, id: NodeId, pending: PendingDamage) {
        self.stop_node(pending.damage.stop, id, SECOND / 2);
        self.faults.pending_damage.insert(id, pending);
    }

    /// Applies the damage that waits for a node that is about to start, unless its disk has another fault.
    pub(crate) fn damage_files(&mut self, id: NodeId) {
        let Some(PendingDamage { damage, older }) = self.faults.pending_damage.remove(&id) else {
            return;
        };
        let machine = &self.machines[id];
        if machine.pending_crash.is_some() || machine.storage.fault().is_some() {
            return;
        }
        self.trace.note(self.now, format_args!("fault {damage:?} on {id}"));
        self.model.archive.counts.damaged_disks += 1;
        // With its recovery points, an only replica stops its readers at a lost end until an operator discards it.
        let topic = self.invariants.image.topic(TOPIC);
        let hides_loss = damage.files == Files::Segments
            && topic.is_some_and(|it| it.partitions().any(|(_, state)| state.replicas.len() == 1));
        self.damage_disk(id, |storage, _| {
            damage.apply(&storage.disk, &older);
            for path in
                storage.disk.tree().iter().filter(|it| hides_loss && it.ends_with(RECOVERY_POINT))
            {
                remove(&storage.disk, path);
            }
            storage.write_back();
        });
        match damage.files {
            Files::LeaderEpochs => self.excuse_lost_epochs(id),
            Files::Indexes => {
                self.model.archive.has_wrong_time_indexes = damage.change != Change::Deleted
            }
            Files::ProducerSnapshots => {
                for partition_id in self.model.partitions_of(TOPIC) {
                    self.model.ledger.of(partition_id).has_lost_producers = true;
                }
            }
            _ => {}
        }
        if let Some(topic) = damage.topic_with_unnoticed_loss() {
            self.excuse_unnoticed_loss(topic);
        }
    }

    /// Until the epochs are repaired, replicas seem to diverge, and followers truncate and fetch records again.
    fn excuse_lost_epochs(&mut self, id: NodeId) {
        for (partition_id, branches) in &mut self.model.archive.partitions {
            if let Some(view) = branches.replicas.get(&id) {
                branches.before_damage.insert(id, view.clone());
                self.invariants.lossy.insert(*partition_id);
            }
        }
    }

    /// A replica that has lost records without noticing may lead, which amounts to an unclean election.
    fn excuse_unnoticed_loss(&mut self, name: &str) {
        let Some(topic) = self.invariants.image.topic(name) else { return };
        for (index, _) in topic.partitions() {
            self.invariants.lossy.insert((topic.id, index.0));
            if let Some(history) = self.model.ledger.partitions.get_mut(&(topic.id, index.0)) {
                history.had_unclean_election = true;
            }
        }
        self.clients.has_lost_history |= name == TOPIC && self.workload.has(Activity::ShareGroup);
    }
}

/// Splits a path into its directory and its last component.
fn split(path: &str) -> (&str, &str) {
    path.rsplit_once('/').unwrap_or_default()
}

fn has_later_sibling(paths: &[String], path: &str) -> bool {
    paths.iter().any(|other| split(other).0 == split(path).0 && other.as_str() > path)
}

fn remove(disk: &MemDisk, path: &str) {
    disk.remove_file(Path::new(path)).expect("a working disk");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_segments_that_are_restored_with_their_proof_count_as_an_unclean_election() {
        for (files, is_declared, topic) in [
            (Files::Segments, false, Some(TOPIC)),
            (Files::Segments, true, None),
            (Files::Indexes, false, None),
        ] {
            let damage = FileDamage {
                files,
                is_declared,
                ..FileDamage::draw(Retention::default(), &mut Rng::new(0))
            };
            assert_eq!(damage.topic_with_unnoticed_loss(), topic, "{damage:?}");
        }
    }
}
