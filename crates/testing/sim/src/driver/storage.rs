//! The disks of one machine: formatting, and faults that outlive a process.

pub(crate) mod batches;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use ottla_protocol::Uuid;
use ottla_protocol::ids::{BrokerId, Timestamp};
use ottla_storage::Disk;
use ottla_storage::dirs::{FormatParams, MetadataDir, format_dirs};
use ottla_testkit::{Errno, Fault, MemDisk, OpKind, Rng};

use super::startup::CLUSTER_ID;
use crate::model::TOPIC;
use crate::mutation::Mutation;
use crate::topology::{NodeId, Topology};

/// The operations that fail in a failed directory. Cached data stays readable.
const FAILING: [OpKind; 11] = [
    OpKind::Create,
    OpKind::CreateDir,
    OpKind::Rename,
    OpKind::RemoveFile,
    OpKind::RemoveDir,
    OpKind::SyncDir,
    OpKind::SyncTree,
    OpKind::Lock,
    OpKind::Write,
    OpKind::SetLen,
    OpKind::Sync,
];

pub(crate) struct Storage {
    pub(crate) disk: MemDisk,
    /// Whether an fsync has failed or is set to fail. Its data is then lost, even in a graceful shutdown.
    pub(crate) has_sync_error: bool,
    node: NodeId,
    topology: Topology,
    mutation: Mutation,
    ids: BTreeMap<&'static str, Uuid>,
    fault: Option<DiskFault>,
    backup: Option<MemDisk>,
    /// How often the files were restored from a copy.
    restores: u64,
    /// How often the page cache was lost.
    pub(crate) boots: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DiskFault {
    /// All directories share a volume of this size.
    Capacity(u64),
    Full(&'static str),
    /// Every write of the metadata log fails for lack of space, even one that fits into its last page.
    FullMetadataLog,
    Failed(&'static str),
    /// Reads of the directory's segments fail, as with bad sectors. Writes succeed.
    Unreadable(&'static str),
    /// One sector of the main topic's first segment in this directory is unreadable.
    BadSector(&'static str),
    Hung(&'static str),
}

fn random_id(rng: &mut Rng) -> Uuid {
    Uuid::from_random(rng.bytes(16).try_into().expect("16 bytes"))
}

impl Storage {
    pub(crate) fn new(node: NodeId, topology: Topology, mutation: Mutation, rng: &mut Rng) -> Self {
        let ids = topology.dirs().into_iter().map(|dir| (dir, random_id(rng))).collect();
        Self {
            disk: MemDisk::with_dirs(&topology.dirs()),
            node,
            topology,
            mutation,
            ids,
            has_sync_error: false,
            fault: None,
            backup: None,
            restores: 0,
            boots: 0,
        }
    }

    pub(crate) fn metadata_directory_id(&self) -> Uuid {
        self.ids[self.topology.metadata_dir()]
    }

    /// Formats the empty directories, as `kafka-storage format --ignore-formatted` does.
    pub(crate) fn format(&mut self, snapshot: &[u8]) {
        let dirs: Vec<_> = self.ids.iter().map(|(dir, id)| (PathBuf::from(dir), *id)).collect();
        let metadata = MetadataDir { path: Path::new(self.topology.metadata_dir()), snapshot };
        let params = FormatParams {
            cluster_id: CLUSTER_ID,
            node_id: BrokerId(self.node as i32),
            dirs: &dirs,
            metadata: self.topology.is_controller(self.node).then_some(metadata),
            ignore_formatted: true,
        };
        format_dirs(&self.disk, &params).expect("a working disk");
        self.set_fault(self.fault);
    }

    /// Sets the modification time that the following writes give their files.
    pub(crate) fn set_time(&self, wall: Timestamp) {
        self.disk.set_time(UNIX_EPOCH + Duration::from_millis(wall.0 as u64));
    }

    /// Makes all unsynced writes durable.
    pub(crate) fn write_back(&mut self) {
        self.replace(self.disk.crash_keep_all());
    }

    pub(crate) const fn fault(&self) -> Option<DiskFault> {
        self.fault
    }

    /// Whether a directory returns I/O errors.
    pub(crate) const fn has_failed(&self) -> bool {
        matches!(
            self.fault,
            Some(DiskFault::Failed(_) | DiskFault::Unreadable(_) | DiskFault::BadSector(_))
        )
    }

    pub(crate) fn set_fault(&mut self, fault: Option<DiskFault>) {
        self.fault = fault;
        self.disk.set_volume_id(self.restores, self.boots);
        self.disk.clear_faults();
        self.disk.set_capacity(None);
        self.disk.set_full_dir(None);
        match self.mutation {
            Mutation::IgnoreSyncs(glob) => self.disk.ignore_file_syncs(glob),
            Mutation::IgnoreDirSyncs(glob) => self.disk.ignore_dir_syncs(glob),
            _ => {}
        }
        match fault {
            Some(DiskFault::Capacity(bytes)) => self.disk.set_capacity(Some(bytes)),
            Some(DiskFault::Full(dir)) => self.disk.set_full_dir(Some(Path::new(dir))),
            Some(DiskFault::FullMetadataLog) => {
                let writes = Fault::on(OpKind::Write).path("*/__cluster_metadata-0/*");
                self.disk.fail(writes.error(Errno::NoSpace));
            }
            Some(DiskFault::Failed(dir)) => {
                for kind in FAILING {
                    self.disk.fail(Fault::on(kind).path(&format!("{dir}*")));
                }
            }
            Some(DiskFault::Unreadable(dir)) => {
                self.disk.fail(Fault::on(OpKind::Read).path(&format!("{dir}/*.log")));
            }
            Some(DiskFault::BadSector(dir)) => {
                self.disk.break_sector(&format!("{dir}/{TOPIC}-0/{:020}.log", 0), 100);
            }
            // A hung disk returns no errors. The driver simulates it by delaying the jobs that use it.
            Some(DiskFault::Hung(_)) | None => {}
        }
    }

    /// Sets or lifts a [`DiskFault::Capacity`]. Unlike [`Storage::set_fault`], it leaves a pending sync error
    /// or power loss in place.
    pub(crate) fn set_capacity(&mut self, bytes: Option<u64>) {
        self.fault = bytes.map(DiskFault::Capacity);
        self.disk.set_capacity(bytes);
    }

    /// Makes the next fsync of a file in `dir` fail.
    pub(crate) fn fail_next_sync(&mut self, dir: &str) {
        self.disk.fail(Fault::on(OpKind::Sync).path(&format!("{dir}/*")).times(1));
        self.has_sync_error = true;
    }

    pub(crate) fn used(&self) -> u64 {
        self.disk.space(Path::new("/")).map_or(0, |space| space.total - space.available)
    }

    /// Switches to the disk contents that a crash left behind. The current [`DiskFault`] stays in effect.
    pub(crate) fn replace(&mut self, disk: MemDisk) {
        self.disk = disk;
        self.has_sync_error = false;
        self.set_fault(self.fault);
    }

    /// Replaces directories with empty ones, which must be formatted next.
    pub(crate) fn wipe(&mut self, dirs: &[&'static str], rng: &mut Rng) {
        self.backup = None;
        for dir in dirs {
            self.disk.remove_dir_all(Path::new(dir)).expect("a working disk");
            self.ids.insert(dir, random_id(rng));
        }
    }

    /// Takes a crash-consistent snapshot of all volumes.
    pub(crate) fn back_up(&mut self) {
        self.backup = Some(self.disk.crash_keep_all());
    }

    /// Restores the snapshot. A controller keeps its metadata log, because Raft does not tolerate a voter
    /// that loses state.
    pub(crate) fn restore(&mut self) {
        let Some(backup) = self.backup.take() else { return };
        if self.topology.is_controller(self.node) {
            let log = format!("{}/__cluster_metadata-0", self.topology.metadata_dir());
            backup.remove_dir_all(Path::new(&log)).expect("a formatted disk");
            for path in self.disk.tree().iter().filter(|path| path.starts_with(&log)) {
                if let Some(bytes) = self.disk.get(path) {
                    backup.put(path, &bytes);
                }
            }
        }
        self.restores += 1;
        self.replace(backup.crash_keep_all());
    }
}
