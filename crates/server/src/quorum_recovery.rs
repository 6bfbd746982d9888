//! A controller that goes on by itself after most of the voters were lost for good.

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

use crate::env::clock::Clock;
use crate::env::disk::RealDisk;
use crate::error::StartError;

/// How far the new epoch lies above the last one here. Lost voters may have begun some since: a record of theirs
/// in an epoch that is given to others again would be taken for one of this log.
const EPOCHS_SKIPPED: i32 = 1000;

/// What a node knows of its quorum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Standalone {
    /// The node.
    pub node: BrokerId,
    /// Who voted until now.
    pub voters: Vec<BrokerId>,
    /// Where its metadata log ends: of several controllers that are left the one with most should go on.
    pub log_end: Offset,
    /// The epoch of its last record.
    pub epoch: LeaderEpoch,
}

/// The metadata log as its files have it.
struct MetadataLog {
    /// The newest segment, and where its last whole batch ends.
    segment: (PathBuf, u64),
    voters: VoterSet,
    log_end: Offset,
    epoch: LeaderEpoch,
}

/// Makes a stopped controller the only voter, if `is_wanted`; else only tells what there is. Everything in its log
/// counts as committed from its next start on.
///
/// # Errors
/// The node runs, is no voter whose quorum can change, or a disk operation failed.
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
    // First, since the log must not be ahead of it.
    let state = QuorumState { epoch, leader: None, voted: None };
    files::replace(&disk, &path, state.to_text(1, &alone).as_bytes())?;
    let place = ControlPlace { base: found.log_end, epoch, timestamp: Clock::start().now().wall };
    let batch = encode_control(&[ControlRecord::Voters(alone)], place);
    let batch = batch.map_err(|error| StartError::Format(error.to_string()))?;
    let (segment, end) = found.segment;
    let written = disk.open(&segment, OpenMode::ReadWrite).and_then(|file| {
        // What a crash left of a batch.
        file.set_len(end)?;
        file.write_at(&[IoSlice::new(&batch)], end)?;
        file.sync()
    });
    written.map_err(|error| io("write", &segment, error))?;
    Ok(summary)
}

impl MetadataLog {
    fn read(disk: &RealDisk, dir: &Path) -> Result<Self, StartError> {
        // Sorted by name, which begins with an offset of twenty digits.
        let names = disk.list(dir).map_err(|error| io("list", dir, error))?;
        let names: Vec<_> = names.into_iter().map(|entry| entry.name).collect();
        let of =
            |suffix: &str| names.iter().filter(|name| name.ends_with(suffix)).collect::<Vec<_>>();
        let mut voters: Option<VoterSet> = None;
        let (mut log_end, mut epoch) = (Offset::ZERO, LeaderEpoch(0));
        if let Some(snapshot) = of(".checkpoint").last() {
            let parts = snapshot.trim_end_matches(".checkpoint").split_once('-');
            let (end, at) = parts.unwrap_or_default();
            (log_end, epoch) = (Offset(number(end)), LeaderEpoch(number(at)));
            read(disk, &dir.join(snapshot), |_, found| voters = found.or(voters.take()))?;
        }
        let mut segment = None;
        for name in of(".log") {
            let path = dir.join(name);
            let end = read(disk, &path, |(next, at), found| {
                (log_end, epoch) = (log_end.max(next), epoch.max(at));
                // What a snapshot holds may be in the log still.
                voters = found.or(voters.take());
            })?;
            segment = Some((path, end));
        }
        let none = || StartError::Format(format!("{} contains no metadata log", dir.display()));
        let segment = segment.ok_or_else(none)?;
        Ok(Self { segment, voters: voters.unwrap_or_default(), log_end, epoch })
    }
}

/// Tells of each whole batch where it ends, its epoch, and the voters that it names. Returns where the last one
/// ends in the file.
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

fn number<T: std::str::FromStr + Default>(text: &str) -> T {
    text.parse().unwrap_or_default()
}

fn io(action: &'static str, path: &Path, source: std::io::Error) -> DirsError {
    DirsError::Io { action, path: path.to_owned(), source }
}
