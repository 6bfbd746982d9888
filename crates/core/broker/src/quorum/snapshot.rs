//! Reads, writes and deletes the metadata snapshot files (KIP-630).

use std::path::Path;

use ottla_metadata::batch::{read_batch, write_batches};
use ottla_metadata::snapshot::to_records;
use ottla_metadata::{Image, Provenance};
use ottla_protocol::MetadataRecord;
use ottla_protocol::ids::{LeaderEpoch, Offset, Timestamp};
use ottla_protocol::records::{BatchPlace, batches};
use ottla_raft::{
    ControlRecord, SnapshotKey, VoterSet, decode_control, encode_control, snapshot_header,
};
use ottla_storage::{Disk, OpenMode};

use super::{QuorumError, synced_end};

/// The size limit of a batch in a snapshot.
const BATCH_BYTES_MAX: usize = 1 << 20;

pub(super) fn file_name(id: SnapshotKey) -> String {
    format!("{:020}-{:010}.checkpoint", id.end.0, id.epoch.0)
}

fn parse_name(name: &str) -> Option<SnapshotKey> {
    let (end, epoch) = name.strip_suffix(".checkpoint")?.split_once('-')?;
    Some(SnapshotKey { end: Offset(end.parse().ok()?), epoch: LeaderEpoch(epoch.parse().ok()?) })
}

pub(super) struct Snapshot {
    pub id: SnapshotKey,
    pub image: Image,
    pub voters: Option<VoterSet>,
    /// The records of the bootstrap snapshot; empty for any other.
    pub records: Vec<MetadataRecord>,
}

/// All snapshots of the directory, oldest first.
pub(super) fn list(disk: &dyn Disk, dir: &Path) -> Result<Vec<SnapshotKey>, QuorumError> {
    let entries = disk.list(dir).map_err(|error| QuorumError::io("list", dir, error))?;
    let mut ids: Vec<_> = entries.iter().filter_map(|entry| parse_name(&entry.name)).collect();
    ids.sort_unstable();
    Ok(ids)
}

/// Reads a snapshot and verifies its checksums.
pub(super) fn load(disk: &dyn Disk, dir: &Path, id: SnapshotKey) -> Result<Snapshot, QuorumError> {
    let path = dir.join(file_name(id));
    let bytes = read_file(disk, &path).map_err(|error| QuorumError::io("read", &path, error))?;
    decode(&bytes, id, &path.display())
}

/// Decodes a snapshot and verifies its checksums. `name` identifies it in errors.
pub(super) fn decode(
    bytes: &[u8],
    id: SnapshotKey,
    name: &dyn std::fmt::Display,
) -> Result<Snapshot, QuorumError> {
    let (mut image, mut bootstrap) = (Image::default(), Vec::new());
    let mut voters = None;
    let mut timestamp = Timestamp::NONE;
    let mut has_footer = false;
    let corrupt = |reason| QuorumError::CorruptSnapshot { name: name.to_string(), reason };
    let unknown = |reason: String| QuorumError::Damaged {
        offset: id.end,
        reason: format!("{name}: {reason}"),
    };
    for batch in batches(bytes) {
        let batch = batch.map_err(|error| corrupt(error.to_string()))?;
        batch.verify_crc().map_err(|error| corrupt(error.to_string()))?;
        timestamp = batch.header().max_timestamp;
        if batch.header().is_control() {
            let found = decode_control(&batch).map_err(|error| unknown(error.to_string()))?;
            has_footer = found.contains(&ControlRecord::SnapshotFooter);
            // A kraft.version of 1 or more means a dynamic quorum, even if the snapshot lists no voters yet.
            let is_dynamic =
                found.iter().any(|record| matches!(record, ControlRecord::KRaftVersion(1..)));
            voters = voters_of(found).or(voters).or(is_dynamic.then(VoterSet::default));
        } else {
            let (_, records) = read_batch(&batch).map_err(|error| unknown(error.to_string()))?;
            records
                .iter()
                .try_for_each(|record| image.replay(record))
                .map_err(QuorumError::replay)?;
            if id.end == Offset::ZERO {
                bootstrap.extend(records);
            }
        }
    }
    if !has_footer && id.end > Offset::ZERO {
        return Err(corrupt("the snapshot is truncated".to_owned()));
    }
    image.set_provenance(Provenance { offset: id.end.plus(-1), epoch: id.epoch, timestamp });
    Ok(Snapshot { id, image, voters, records: bootstrap })
}

/// Fails if records are missing between the `end` of the newest snapshot and the start of the log.
pub(super) fn check_covers(dir: &Path, end: Offset, log_start: Offset) -> Result<(), QuorumError> {
    if log_start <= end {
        return Ok(());
    }
    let reason = format!(
        "the log in {} starts at offset {log_start}, but no snapshot reaches that offset; restore \
         the missing .checkpoint file, or copy the newest one from another node",
        dir.display()
    );
    Err(QuorumError::Damaged { offset: end, reason })
}

/// The last voter set in the control records, if any.
pub(super) fn voters_of(records: Vec<ControlRecord>) -> Option<VoterSet> {
    records.into_iter().rev().find_map(|record| match record {
        ControlRecord::Voters(voters) => Some(voters),
        ControlRecord::LeaderChange { .. }
        | ControlRecord::SnapshotHeader { .. }
        | ControlRecord::SnapshotFooter
        | ControlRecord::KRaftVersion(_) => None,
    })
}

pub(super) fn write(
    disk: &dyn Disk,
    dir: &Path,
    id: SnapshotKey,
    image: &Image,
    kraft_version: i16,
    voters: &VoterSet,
) -> Result<(), QuorumError> {
    let header = snapshot_header(image.provenance().timestamp, kraft_version, voters);
    store(disk, dir, id, &encode(id, image, &header)?)
}

/// Encodes a snapshot. A static quorum has no `voters`.
pub(super) fn to_bytes(
    id: SnapshotKey,
    image: &Image,
    voters: Option<&VoterSet>,
) -> Result<Vec<u8>, QuorumError> {
    let (kraft_version, voters) = (voters.is_some().into(), voters.cloned().unwrap_or_default());
    encode(id, image, &snapshot_header(image.provenance().timestamp, kraft_version, &voters))
}

/// Writes an encoded snapshot atomically: temporary file, fsync, rename, directory fsync.
pub(super) fn store(
    disk: &dyn Disk,
    dir: &Path,
    id: SnapshotKey,
    bytes: &[u8],
) -> Result<(), QuorumError> {
    let path = dir.join(file_name(id));
    let part = dir.join(format!("{}.part", file_name(id)));
    let failed = |error| QuorumError::io("write", &part, error);
    if disk.exists(&part).map_err(failed)? {
        disk.remove_file(&part).map_err(failed)?;
    }
    let file = disk.open(&part, OpenMode::CreateNew).map_err(failed)?;
    if let Err(error) = file.write_at(&[std::io::IoSlice::new(bytes)], 0).and_then(|()| file.sync())
    {
        // Remove the partial file to free its space: the next attempt uses another name.
        let _best_effort = disk.remove_file(&part);
        return Err(failed(error));
    }
    disk.rename(&part, &path).map_err(failed)?;
    disk.sync_dir(dir).map_err(failed)
}

fn encode(
    id: SnapshotKey,
    image: &Image,
    header: &[ControlRecord],
) -> Result<Vec<u8>, QuorumError> {
    let timestamp = image.provenance().timestamp;
    let control = |base, records: &[_]| {
        let position = BatchPlace { base, epoch: id.epoch, timestamp };
        encode_control(records, position).map_err(QuorumError::encode)
    };
    let mut bytes = control(Offset::ZERO, header)?;
    let base = Offset(i64::try_from(header.len()).unwrap_or(0));
    let records = to_records(image);
    let end = base.plus(i64::try_from(records.len()).unwrap_or(0));
    let position = BatchPlace { base, epoch: id.epoch, timestamp };
    for batch in write_batches(&records, position, BATCH_BYTES_MAX).map_err(QuorumError::encode)? {
        bytes.extend_from_slice(&batch.bytes);
    }
    bytes.extend_from_slice(&control(end, &[ControlRecord::SnapshotFooter])?);
    Ok(bytes)
}

/// Deletes the snapshots before `keep`. Retention and the installation of the leader's snapshot can do that at once.
pub(super) fn remove_older(
    disk: &dyn Disk,
    dir: &Path,
    keep: SnapshotKey,
) -> Result<(), QuorumError> {
    for id in list(disk, dir)?.into_iter().filter(|id| *id < keep) {
        let path = dir.join(file_name(id));
        match disk.remove_file(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                tracing::debug!("the snapshot {} was deleted concurrently", path.display());
            }
            result => result.map_err(|error| QuorumError::io("remove", &path, error))?,
        }
    }
    Ok(())
}

/// Deletes the partial snapshots that a crash left behind. A failure only wastes disk space.
pub(super) fn remove_partial(disk: &dyn Disk, dir: &Path) {
    let entries = disk.list(dir).unwrap_or_default();
    let is_partial = |name: &str| name.ends_with(".checkpoint.part") && name != synced_end::FILE;
    for entry in entries.iter().filter(|entry| is_partial(&entry.name)) {
        let _best_effort = disk.remove_file(&dir.join(&entry.name));
    }
}

fn read_file(disk: &dyn Disk, path: &Path) -> std::io::Result<Vec<u8>> {
    let file = disk.open(path, OpenMode::Read)?;
    let len = usize::try_from(file.len()?).map_err(std::io::Error::other)?;
    let mut bytes = vec![0; len];
    let read = file.read_at(&mut bytes, 0)?;
    bytes.truncate(read);
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use ottla_testkit::MemDisk;

    use super::*;

    #[test]
    fn a_snapshot_that_is_gone_since_the_listing_counts_as_deleted() {
        let (disk, dir) = (MemDisk::with_dirs(&["/m"]), Path::new("/m"));
        let [first, second, kept] =
            [1, 2, 3].map(|end| SnapshotKey { end: Offset(end), epoch: LeaderEpoch(1) });
        // The second name lists the first snapshot again, after its deletion.
        for name in
            [file_name(first), "1-1.checkpoint".to_owned(), file_name(second), file_name(kept)]
        {
            disk.put(dir.join(name), b"");
        }
        remove_older(&disk, dir, kept).unwrap();
        let exists = |id| disk.get(dir.join(file_name(id))).is_some();
        assert_eq!([first, second, kept].map(exists), [false, false, true]);
    }
}
