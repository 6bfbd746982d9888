//! The disks of one machine: formatting, faults that outlive a process, and the batches that they hold.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use ottla_protocol::Uuid;
use ottla_protocol::ids::{BrokerId, Timestamp};
use ottla_protocol::records::{BatchView, batches};
use ottla_storage::Disk;
use ottla_storage::dirs::{FormatParams, MetadataDir, format_dirs};
use ottla_testkit::{Errno, Fault, MemDisk, OpKind, Rng};

use super::startup::CLUSTER_ID;
use crate::model::TOPIC;
use crate::mutation::Mutation;
use crate::records::ProducerFields;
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

/// Identifies a batch on all replicas.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BatchKey {
    pub(crate) topic: String,
    pub(crate) index: i32,
    pub(crate) offset: i64,
    pub(crate) leader_epoch: i32,
    pub(crate) crc: u32,
}

/// Returns the batches that a log has in remote storage, given its topic, index and first local offset.
pub(crate) type RemoteBatches<'a> = &'a dyn Fn(&str, i32, i64) -> Vec<Bytes>;

impl BatchKey {
    fn new(topic: &str, index: i32, batch: &BatchView<'_>) -> Self {
        let header = batch.header();
        Self {
            topic: topic.to_owned(),
            index,
            offset: header.base_offset.0,
            leader_epoch: header.partition_leader_epoch.0,
            crc: header.crc,
        }
    }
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

    /// The batches on this disk. Each log is read up to its first gap or corrupt batch. A tiered log's remote
    /// batches count too, because only a replica's leader epochs make them reachable.
    pub(crate) fn batches(&self, remote: RemoteBatches<'_>) -> BTreeMap<BatchKey, Vec<u8>> {
        self.scan(|name| name, remote)
    }

    /// The producer fields of a log's local batches.
    pub(crate) fn producer_fields(&self, topic: &str, index: i32) -> Vec<ProducerFields> {
        let all = self.batches(&|_, _, _| Vec::new());
        let of_log = all.iter().filter(|(key, _)| key.topic == topic && key.index == index);
        let fields = of_log.map(|(_, bytes)| {
            let batch = BatchView::parse(bytes).expect("a batch that was parsed before");
            let header = batch.header();
            ProducerFields {
                id: header.producer_id.0,
                epoch: header.producer_epoch.0,
                sequence: header.base_sequence,
                transactional: header.is_transactional(),
            }
        });
        fields.collect()
    }

    /// Like [`Storage::batches`], but includes logs that were renamed for deletion or set aside as strays.
    pub(crate) fn batches_with_removed(
        &self,
        remote: RemoteBatches<'_>,
    ) -> BTreeMap<BatchKey, Vec<u8>> {
        self.scan(
            |name| {
                let is_removed =
                    ["-delete", "-stray", "-future"].iter().any(|suffix| name.ends_with(suffix));
                name.rsplit_once('.')
                    .filter(|_| is_removed)
                    .map_or(name, |(partition, _)| partition)
            },
            remote,
        )
    }

    fn scan(
        &self,
        partition_name: fn(&str) -> &str,
        remote: RemoteBatches<'_>,
    ) -> BTreeMap<BatchKey, Vec<u8>> {
        let (mut found, mut ends) = (BTreeMap::new(), BTreeMap::new());
        let paths = self.disk.tree();
        for path in paths.iter().filter(|path| path.trim_end_matches(".swap").ends_with(".log")) {
            let Some((dir, file)) = path.rsplit_once('/') else { continue };
            let name =
                dir.rsplit('/').next().and_then(|name| partition_name(name).rsplit_once('-'));
            let Some((topic, Ok(index))) = name.map(|(topic, index)| (topic, index.parse())) else {
                continue;
            };
            let base = file
                .trim_end_matches(".swap")
                .trim_end_matches(".log")
                .parse::<i64>()
                .expect("a segment name");
            let end = ends.entry(dir).or_insert_with(|| {
                for bytes in remote(topic, index, base) {
                    let batch = BatchView::parse(&bytes).expect("a batch that was parsed before");
                    found.insert(BatchKey::new(topic, index, &batch), bytes.to_vec());
                }
                base
            });
            // Compaction leaves gaps only inside segments. Its output overlaps the segments that it replaces.
            let is_compacted = self.topology.cleanup(topic).compacts() && base <= *end;
            let mut next = if is_compacted { base } else { *end };
            let bytes = self.disk.get(path).unwrap_or_default();
            for batch in batches(&bytes).map_while(Result::ok) {
                let header = batch.header();
                let gap = header.base_offset.0 - next;
                if gap < 0 || (gap > 0 && !is_compacted) || batch.verify_crc().is_err() {
                    break;
                }
                let mut key = BatchKey::new(topic, index, &batch);
                if is_compacted {
                    // Each replica rewrites the batch at its own time.
                    key.crc = 0;
                }
                found.entry(key).or_insert_with(|| batch.bytes().to_vec());
                next = header.last_offset().0 + 1;
                *end = next.max(*end);
            }
        }
        found
    }
}
