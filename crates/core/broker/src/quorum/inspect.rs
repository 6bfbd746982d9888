//! Reads a node's copy of the metadata without changing a file, so also while the node runs.

use std::path::Path;

use ottla_metadata::batch::read_batch;
use ottla_metadata::{Image, Loader};
use ottla_protocol::ids::Offset;
use ottla_protocol::records::batches;
use ottla_raft::{VoterSet, decode_control};
use ottla_storage::dirs::METADATA_LOG;
use ottla_storage::{Disk, OpenMode};

use super::{QuorumError, divergence, snapshot, state_file};

/// The size of one read, which must exceed the 8 MiB of the largest metadata batch.
const READ_BYTES: u64 = 16 << 20;

/// Returns the metadata in `metadata_dir`: the newest snapshot and the log after it, committed or not.
///
/// # Errors
/// The files cannot be read or replayed, or the log has diverged from the active controller's.
pub fn stored_image(disk: &dyn Disk, metadata_dir: &Path) -> Result<Image, QuorumError> {
    let dir = metadata_dir.join(METADATA_LOG);
    divergence::check(disk, &dir)?;
    state_file::check(disk, &dir)?;
    Ok(StoredMetadata::read(disk, &dir)?.loader.image().clone())
}

/// The content of a metadata log.
#[derive(Default)]
pub(super) struct StoredMetadata {
    pub(super) loader: Loader,
    /// The latest voters; `None` in a static quorum.
    pub(super) voters: Option<VoterSet>,
}

impl StoredMetadata {
    /// Reads the newest snapshot in `dir` and the log after it.
    pub(super) fn read(disk: &dyn Disk, dir: &Path) -> Result<Self, QuorumError> {
        let mut stored = Self::default();
        let mut start = Offset::ZERO;
        if !disk.exists(dir).map_err(|error| QuorumError::io("look for", dir, error))? {
            return Ok(stored);
        }
        if let Some(id) = snapshot::list(disk, dir)?.pop() {
            let newest = snapshot::load(disk, dir, id)?;
            stored.voters = newest.voters;
            // The records of the bootstrap snapshot count only once a leader has appended them to the log.
            if id.end > Offset::ZERO {
                stored.loader = Loader::new(newest.image);
                start = id.end;
            }
        }
        let entries = disk.list(dir).map_err(|error| QuorumError::io("list", dir, error))?;
        let base = |name: &str| name.strip_suffix(".log")?.parse().ok().map(Offset);
        let segments: Vec<_> =
            entries.iter().filter_map(|entry| Some((base(&entry.name)?, &entry.name))).collect();
        if let Some((log_start, _)) = segments.first() {
            snapshot::check_covers(dir, start, *log_start)?;
        }
        let first = segments.iter().rposition(|(base, _)| *base <= start).unwrap_or(0);
        for (base, name) in segments.iter().skip(first) {
            // A crash may have lost the end of the previous segment.
            let has_gap = *base > stored.loader.image().provenance().offset.plus(1);
            if has_gap || !replay_segment(disk, &dir.join(name), start, &mut stored)? {
                break;
            }
        }
        Ok(stored)
    }
}

/// Applies a segment's batches from `start` on. Returns false at an invalid batch, where recovery would
/// truncate the log.
fn replay_segment(
    disk: &dyn Disk,
    path: &Path,
    start: Offset,
    StoredMetadata { loader, voters }: &mut StoredMetadata,
) -> Result<bool, QuorumError> {
    let failed = |error| QuorumError::io("read", path, error);
    let file = disk.open(path, OpenMode::Read).map_err(failed)?;
    let len = file.len().map_err(failed)?;
    let mut position = 0;
    while position < len {
        let mut bytes = vec![0; usize::try_from(READ_BYTES.min(len - position)).unwrap_or(0)];
        let read = file.read_at(&mut bytes, position).map_err(failed)?;
        bytes.truncate(read);
        let before = position;
        for batch in batches(&bytes) {
            let Ok(batch) = batch.and_then(|batch| batch.verify_crc().map(|()| batch)) else {
                break;
            };
            position += batch.bytes().len() as u64;
            let offset = batch.header().last_offset();
            if offset < start {
                continue;
            }
            let is_diverged =
                batch.header().partition_leader_epoch < loader.image().provenance().epoch;
            if is_diverged {
                return Ok(false);
            }
            if batch.header().is_control() {
                let found = decode_control(&batch)
                    .map_err(|error| QuorumError::Damaged { offset, reason: error.to_string() })?;
                *voters = snapshot::voters_of(found).or(voters.take());
            }
            let (at, records) = read_batch(&batch)
                .map_err(|error| QuorumError::Damaged { offset, reason: error.to_string() })?;
            loader.replay_batch(at, &records).map_err(QuorumError::replay)?;
        }
        if position == before {
            return Ok(false);
        }
    }
    Ok(true)
}
