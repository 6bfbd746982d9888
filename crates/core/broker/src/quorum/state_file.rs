//! Stores this node's epoch and vote in `quorum-state`, and in a backup of that file.
//!
//! Strimzi deletes `quorum-state` before every start. Kafka then forgets its vote; the backup lets Ottla keep it.
//!
//! A file that cannot be parsed is set aside, and counts as deleted. Neither file has a checksum, so a changed digit
//! passes: the higher epoch wins, and among equal epochs `quorum-state` does.

use std::path::Path;

use ottla_protocol::ids::LeaderEpoch;
use ottla_raft::{InvalidQuorumState, QuorumState, ReplicaKey};
use ottla_storage::Disk;
use ottla_storage::dirs::{QUORUM_STATE, files};

use super::{QuorumError, set_aside};

/// The name of the backup of `quorum-state`. Kafka ignores this file.
const BACKUP: &str = "quorum-state.backup";

/// Reads the state with which the node starts. `voter` is this node, if it may have voted.
pub(super) fn recover(
    disk: &dyn Disk,
    dir: &Path,
    log_epoch: LeaderEpoch,
    voter: Option<ReplicaKey>,
) -> Result<QuorumState, QuorumError> {
    let stored = read(disk, &dir.join(QUORUM_STATE))?;
    let backup_path = dir.join(BACKUP);
    let backup = read(disk, &backup_path)?;
    let state = QuorumState::recover(stored.clone(), backup.clone(), log_epoch, voter);
    if backup.as_ref().is_some_and(|backup| *backup != state) {
        // Kafka or an earlier Ottla ran since the backup was written, so it may lack a vote.
        files::remove(disk, &backup_path)?;
    }
    let has_skipped_epoch = voter.is_some()
        && state.epoch > log_epoch
        && ![stored, backup].contains(&Some(state.clone()));
    if has_skipped_epoch {
        tracing::warn!(
            "{QUORUM_STATE} in {} is missing or older than the log; advancing from epoch {log_epoch} \
             to {}, so that this node does not vote twice in an epoch",
            dir.display(),
            state.epoch
        );
    }
    Ok(state)
}

/// Fails if a file is unreadable, or if a later release seems to have written the state. Changes no file.
pub(super) fn check(disk: &dyn Disk, dir: &Path) -> Result<(), QuorumError> {
    let path = dir.join(QUORUM_STATE);
    let has_backup = matches!(parse(disk, &dir.join(BACKUP))?, Some(Ok(_)));
    if let Some(Err(error @ InvalidQuorumState::Version(_))) = parse(disk, &path)?
        && !has_backup
    {
        return Err(QuorumError::QuorumState { path, reason: error.to_string() });
    }
    Ok(())
}

/// Sets aside the files that cannot be parsed, and returns their number.
pub(super) fn set_aside_corrupt(disk: &dyn Disk, dir: &Path) -> Result<u64, QuorumError> {
    let mut count = 0;
    for path in [QUORUM_STATE, BACKUP].map(|name| dir.join(name)) {
        if let Some(Err(error)) = parse(disk, &path)? {
            let kept = set_aside::rename(disk, &path)?;
            tracing::warn!("{error}; moved the file to {}", kept.display());
            count += 1;
        }
    }
    Ok(count)
}

/// The highest epoch in `quorum-state` and its backup.
pub(super) fn highest_epoch(disk: &dyn Disk, dir: &Path) -> Result<LeaderEpoch, QuorumError> {
    check(disk, dir)?;
    let epoch = |name| read(disk, &dir.join(name)).map(|state| state.unwrap_or_default().epoch);
    Ok(epoch(QUORUM_STATE)?.max(epoch(BACKUP)?))
}

/// Replaces `quorum-state` and its backup durably, with one sync of the directory. A node that shares no
/// elections with others passes `has_peers = false` and writes no backup.
pub(super) fn write(
    disk: &dyn Disk,
    dir: &Path,
    text: &str,
    has_peers: bool,
) -> Result<(), QuorumError> {
    if has_peers {
        files::replace_unsynced_name(disk, &dir.join(BACKUP), text.as_bytes())?;
    }
    Ok(files::replace(disk, &dir.join(QUORUM_STATE), text.as_bytes())?)
}

fn read(disk: &dyn Disk, path: &Path) -> Result<Option<QuorumState>, QuorumError> {
    Ok(parse(disk, path)?.and_then(Result::ok))
}

fn parse(
    disk: &dyn Disk,
    path: &Path,
) -> Result<Option<Result<QuorumState, InvalidQuorumState>>, QuorumError> {
    Ok(files::read(disk, path)?.map(|bytes| QuorumState::parse(&String::from_utf8_lossy(&bytes))))
}

#[cfg(test)]
mod tests {
    use ottla_protocol::Uuid;
    use ottla_protocol::ids::BrokerId;
    use ottla_raft::VoterSet;
    use ottla_testkit::MemDisk;

    use super::*;

    fn key(id: i32) -> ReplicaKey {
        ReplicaKey { id: BrokerId(id), directory_id: Uuid::from_u128(1000) }
    }

    fn vote(disk: &MemDisk, epoch: i32, has_peers: bool) -> QuorumState {
        let state = QuorumState { epoch: LeaderEpoch(epoch), leader: None, voted: Some(key(2)) };
        write(disk, Path::new("/m"), &state.to_text(1, &VoterSet::default()), has_peers).unwrap();
        state
    }

    fn start(disk: &MemDisk) -> QuorumState {
        recover(disk, Path::new("/m"), LeaderEpoch(4), Some(key(1))).unwrap()
    }

    #[test]
    fn a_vote_survives_the_deletion_of_quorum_state() {
        let disk = MemDisk::with_dirs(&["/m"]);
        let state = vote(&disk, 5, true);
        let disk = disk.crash(0);
        disk.remove_file(Path::new("/m/quorum-state")).unwrap();
        assert_eq!([start(&disk), start(&disk)], [state.clone(), state]);
    }

    #[test]
    fn a_backup_that_lacks_a_later_vote_is_not_trusted() {
        let disk = MemDisk::with_dirs(&["/m"]);
        vote(&disk, 5, true);
        // Kafka writes no backup.
        let later = vote(&disk, 6, false);
        assert_eq!(start(&disk), later);
        disk.remove_file(Path::new("/m/quorum-state")).unwrap();
        assert!(start(&disk).epoch > later.epoch);
    }
}
