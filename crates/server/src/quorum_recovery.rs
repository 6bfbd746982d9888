//! Disaster recovery: makes a surviving controller the only voter after a majority of the voters is lost for
//! good.

use std::io::IoSlice;
use std::path::{Path, PathBuf};

use ottla_config::BrokerConfig;
use ottla_protocol::Uuid;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset};
use ottla_protocol::records::batches;
use ottla_raft::{
    ControlPlace, ControlRecord, QuorumState, ReplicaKey, VoterSet, decode_control, encode_control,
};
use ottla_storage::dirs::{DirsError, LOCK, METADATA_LOG, MetaProperties, QUORUM_STATE, files};
use ottla_storage::{Disk, OpenMode};

use crate::clock::wall_time;
use crate::env::disk::RealDisk;
use crate::error::StartError;

/// How many epochs the recovery skips. The lost voters may have started later epochs than this node knows; if
/// one of those were reused, their records from that epoch would be mistaken for this log's.
const EPOCHS_SKIPPED: i32 = 1000;

/// A stopped controller's quorum state, as [`stand_alone`] found it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Standalone {
    /// The controller's node id.
    pub node: BrokerId,
    /// The voters before the recovery.
    pub voters: Vec<BrokerId>,
    /// The end offset of the metadata log. Of several surviving controllers, recover the one with the longest
    /// log.
    pub log_end: Offset,
    /// The leader epoch of the log's last record.
    pub epoch: LeaderEpoch,
}

/// A summary of the metadata log, read from its snapshot and segment files.
struct MetadataLog {
    /// The newest segment, and the byte position after its last valid batch.
    segment: (PathBuf, u64),
    voters: VoterSet,
    log_end: Offset,
    epoch: LeaderEpoch,
}

/// Reports a stopped controller's quorum state and, if `execute` is set, makes it the only voter. Its whole
/// log then counts as committed from its next start.
///
/// # Errors
/// The node is running or is not a voter of a dynamic quorum, or a disk operation fails.
pub fn stand_alone(config: &BrokerConfig, execute: bool) -> Result<Standalone, StartError> {
    let (disk, node) = (RealDisk::default(), BrokerId(config.node_id()));
    let data = Path::new(config.metadata_log_dir());
    let rejected = |reason: String| Err(StartError::Format(reason));
    if !config.is_controller() {
        return rejected(format!(
            "node {node} is not a controller: process.roles does not include controller"
        ));
    }
    let _lock = disk.lock(&data.join(LOCK)).map_err(|error| match error.kind() {
        std::io::ErrorKind::WouldBlock => DirsError::Locked { path: data.to_owned() },
        _ => io("lock", data, error),
    })?;
    let dir = data.join(METADATA_LOG);
    let found = MetadataLog::read(&disk, &dir)?;
    let directory_id = MetaProperties::read(&disk, data)?.and_then(|meta| meta.directory_id);
    let key = ReplicaKey { id: node, directory_id: directory_id.unwrap_or(Uuid::ZERO) };
    let Some(me) = found.voters.get(node).filter(|_| found.voters.contains(key)) else {
        return rejected(format!(
            "{} does not list node {node} with this directory as a voter. If \
             controller.quorum.voters defines the voters, remove the lost ones from that setting \
             instead",
            dir.display()
        ));
    };
    let voters = found.voters.iter().map(|voter| voter.key.id).collect();
    let summary = Standalone { node, voters, log_end: found.log_end, epoch: found.epoch };
    if !execute {
        return Ok(summary);
    }
    let path = dir.join(QUORUM_STATE);
    let state = match files::read_text(&disk, &path)? {
        Some(text) => QuorumState::parse(&text)
            .map_err(|error| StartError::Format(format!("{}: {error}", path.display())))?,
        None => QuorumState::default(),
    };
    let epoch = LeaderEpoch(state.epoch.max(found.epoch).0.saturating_add(EPOCHS_SKIPPED));
    let alone = VoterSet::new([me.clone()]);
    // Write the quorum state first, because the log's epoch must never be ahead of it.
    let state = QuorumState { epoch, leader: None, voted: None };
    files::replace(&disk, &path, state.to_text(1, &alone).as_bytes())?;
    let place = ControlPlace { base: found.log_end, epoch, timestamp: wall_time() };
    let batch = encode_control(&[ControlRecord::Voters(alone)], place);
    let batch = batch.map_err(|error| StartError::Format(error.to_string()))?;
    let (segment, end) = found.segment;
    let written = disk.open(&segment, OpenMode::ReadWrite).and_then(|file| {
        // Truncate any partial batch left by a crash.
        file.set_len(end)?;
        file.write_at(&[IoSlice::new(&batch)], end)?;
        file.sync()
    });
    written.map_err(|error| io("write", &segment, error))?;
    Ok(summary)
}

impl MetadataLog {
    fn read(disk: &RealDisk, dir: &Path) -> Result<Self, StartError> {
        // The list is sorted by name, and so by the 20-digit offset that starts each name.
        let names = disk.list(dir).map_err(|error| io("list", dir, error))?;
        let names: Vec<_> = names.into_iter().map(|entry| entry.name).collect();
        let of =
            |suffix: &str| names.iter().filter(|name| name.ends_with(suffix)).collect::<Vec<_>>();
        let mut voters: Option<VoterSet> = None;
        let (mut log_end, mut epoch) = (Offset::ZERO, LeaderEpoch(0));
        if let Some(snapshot) = of(".checkpoint").last() {
            let parts = snapshot.trim_end_matches(".checkpoint").split_once('-');
            let (end, at) = parts.unwrap_or_default();
            (log_end, epoch) =
                (Offset(end.parse().unwrap_or(0)), LeaderEpoch(at.parse().unwrap_or(0)));
            read(disk, &dir.join(snapshot), |_, found| voters = found.or(voters.take()))?;
        }
        let (snapshot_end, snapshot_epoch) = (log_end, epoch);
        let mut segment = None;
        for name in of(".log") {
            log_end = Offset(name.trim_end_matches(".log").parse().unwrap_or(0));
            let path = dir.join(name);
            let end = read(disk, &path, |(next, at), found| {
                (log_end, epoch) = (next, at);
                // Keep the latest voter set found, even in log records that the snapshot already covers.
                voters = found.or(voters.take());
            })?;
            segment = Some((path, end));
        }
        let none = || StartError::Format(format!("{} contains no metadata log", dir.display()));
        let segment = segment.ok_or_else(none)?;
        // Startup discards such a log, but not once a record of a newer epoch ends it.
        if log_end < snapshot_end || epoch < snapshot_epoch {
            return Err(StartError::Format(format!(
                "the log in {} is older than its newest snapshot; start and stop the node, then try again",
                dir.display()
            )));
        }
        Ok(Self { segment, voters: voters.unwrap_or_default(), log_end, epoch })
    }
}

/// Calls `on_batch` with the end offset, leader epoch and voter set, if any, of each batch up to the first
/// corrupt one. Returns the byte position after the last valid batch.
fn read(
    disk: &RealDisk,
    path: &Path,
    mut on_batch: impl FnMut((Offset, LeaderEpoch), Option<VoterSet>),
) -> Result<u64, StartError> {
    let bytes = files::read(disk, path)?.unwrap_or_default();
    let mut end = 0;
    for batch in batches(&bytes) {
        let Ok(batch) = batch.and_then(|batch| batch.verify_crc().map(|()| batch)) else { break };
        let header = batch.header();
        let mut voters = None;
        if header.is_control() {
            let found = decode_control(&batch)
                .map_err(|error| StartError::Format(format!("{}: {error}", path.display())))?;
            voters = found.into_iter().rev().find_map(|record| match record {
                ControlRecord::Voters(voters) => Some(voters),
                _ => None,
            });
        }
        on_batch((header.next_offset(), header.partition_leader_epoch), voters);
        end += batch.bytes().len() as u64;
    }
    Ok(end)
}

fn io(action: &'static str, path: &Path, source: std::io::Error) -> DirsError {
    DirsError::Io { action, path: path.to_owned(), source }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_that_is_older_than_its_snapshot_is_rejected() {
        for (end, epoch, is_ok) in [(1, 1, true), (9, 1, false), (1, 5, false)] {
            let dir = ottla_testkit::scratch(&format!("behind-{end}-{epoch}"));
            let place =
                ControlPlace { base: Offset::ZERO, epoch: LeaderEpoch(1), timestamp: wall_time() };
            let batch = encode_control(&[ControlRecord::KRaftVersion(1)], place).unwrap();
            let disk = RealDisk::default();
            files::replace(&disk, &dir.join(format!("{:020}.log", 0)), &batch).unwrap();
            files::replace(&disk, &dir.join(format!("{end:020}-{epoch:010}.checkpoint")), b"")
                .unwrap();
            assert_eq!(MetadataLog::read(&disk, &dir).is_ok(), is_ok, "snapshot {end}-{epoch}");
        }
    }
}
