//! Protects the local metadata log from a leader that lacks committed records.
//!
//! Such a leader lost its disk, was restored from a backup, or belongs to a new quorum with the same cluster id.
//! Raft would truncate the local log to match, and lose what may be the last copy of the metadata. This node
//! writes a marker file instead, which makes startup fail until an operator acts.
//!
//! Raft does not persist the high watermark, so a checkpoint tells a restarted node which records were committed.
//! It outlives the marker: two histories can share epochs, so a truncation could also splice unrelated logs.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_metadata::Provenance;
use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_protocol::records::crc32c;
use ottla_storage::dirs::files;
use ottla_storage::{Disk, OpenMode};

use super::QuorumError;

const MARKER: &str = "controller-diverged";

/// Holds the offset and epoch of a committed record, and their checksum. Kafka ignores this file.
const CHECKPOINT: &str = "committed-offset";

/// Rejects the truncation of committed metadata, also after a restart.
pub(super) struct DivergenceGuard {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// The offset after the last record that an earlier process saw committed.
    recovered_end: Offset,
}

impl DivergenceGuard {
    /// Reads the checkpoint, which counts only if the log has its record: a crash may have undone unsynced
    /// changes of the log. `epoch_at` returns the epoch of the log's record at an offset.
    pub(super) fn open(
        disk: Arc<dyn Disk>,
        dir: PathBuf,
        epoch_at: impl FnOnce(Offset) -> Option<LeaderEpoch>,
    ) -> Self {
        let text = files::read_text(&*disk, &dir.join(CHECKPOINT)).ok().flatten();
        let recovered_end = match text.as_deref().and_then(decode) {
            Some((offset, epoch)) if epoch_at(offset) == Some(epoch) => offset.plus(1),
            _ => Offset::ZERO,
        };
        Self { disk, dir, recovered_end }
    }

    /// Overwrites the checkpoint in place, without an fsync: a stale or torn one only protects fewer records.
    pub(super) fn checkpoint(&self, committed: Provenance) -> io::Result<()> {
        if committed.offset < self.recovered_end {
            return Ok(());
        }
        let file = self.disk.open(&self.dir.join(CHECKPOINT), OpenMode::Create)?;
        file.write_at(&[IoSlice::new(encode(committed.offset, committed.epoch).as_bytes())], 0)
    }

    /// Checks that the log may lose its records from `end` on, given this process's `committed` end offset.
    /// Otherwise writes the marker and returns a fatal error.
    pub(super) fn check_truncation(
        &self,
        end: Offset,
        committed: Offset,
    ) -> Result<(), QuorumError> {
        let committed = self.committed_end(committed);
        if end >= committed {
            return Ok(());
        }
        let text = format!(
            "the active controller's metadata log diverges at offset {end}, but this node saw offset \
             {committed} committed"
        );
        Err(self.record(&text))
    }

    /// The offset after the last record that this process, with its `committed` end, or an earlier one saw committed.
    pub(super) fn committed_end(&self, committed: Offset) -> Offset {
        committed.max(self.recovered_end)
    }

    /// Writes the marker with the cause `text`, and returns the fatal error.
    pub(super) fn record(&self, text: &str) -> QuorumError {
        if let Err(error) = files::replace(&*self.disk, &self.dir.join(MARKER), text.as_bytes()) {
            tracing::error!(
                "failed to write {MARKER}; copy this node's metadata log before a restart: {error}"
            );
        }
        error(&self.dir, text)
    }
}

/// Fails if an earlier process recorded a divergence, or did not finish a recovery.
pub(super) fn check(disk: &dyn Disk, dir: &Path) -> Result<(), QuorumError> {
    super::recovery::check_complete(disk, dir)?;
    files::read_text(disk, &dir.join(MARKER))?.map_or(Ok(()), |text| Err(error(dir, &text)))
}

fn error(dir: &Path, text: &str) -> QuorumError {
    let reason = format!(
        "{text}. This node may have metadata or records that the cluster lacks. Stop all nodes and \
         run `ottla storage recover`, or accept the loss by moving this file's directory away \
         (see \"Diverged metadata\" in docs/DISASTER-RECOVERY.md)"
    );
    QuorumError::QuorumState { path: dir.join(MARKER), reason }
}

/// The checkpoint's content, which always has the same length.
fn encode(offset: Offset, epoch: LeaderEpoch) -> String {
    let fields = format!("{:020} {:011}", offset.0, epoch.0);
    format!("{fields} {:08x}\n", crc32c(fields.as_bytes()))
}

fn decode(text: &str) -> Option<(Offset, LeaderEpoch)> {
    let mut fields = text.split(' ');
    let offset = Offset(fields.next()?.parse().ok()?);
    let epoch = LeaderEpoch(fields.next()?.parse().ok()?);
    (encode(offset, epoch) == text).then_some((offset, epoch))
}

#[cfg(test)]
mod tests {
    use ottla_protocol::ids::Timestamp;
    use ottla_testkit::MemDisk;

    use super::*;

    const EPOCH: LeaderEpoch = LeaderEpoch(3);

    fn open(disk: &MemDisk, epoch_in_log: Option<LeaderEpoch>) -> DivergenceGuard {
        DivergenceGuard::open(Arc::new(disk.clone()), "/m".into(), |_| epoch_in_log)
    }

    fn at(offset: i64) -> Provenance {
        Provenance { offset: Offset(offset), epoch: EPOCH, timestamp: Timestamp::NONE }
    }

    #[test]
    fn the_checkpoint_protects_its_record_across_restarts() {
        let disk = MemDisk::with_dirs(&["/m"]);
        open(&disk, None).checkpoint(at(9)).unwrap();
        // A restarted node first learns of earlier commits.
        open(&disk, Some(EPOCH)).checkpoint(at(4)).unwrap();
        let guard = open(&disk, Some(EPOCH));
        guard.check_truncation(Offset(10), Offset::ZERO).unwrap();
        guard.check_truncation(Offset(9), Offset::ZERO).unwrap_err();
        check(&disk, Path::new("/m")).unwrap_err();
        disk.remove_file(&Path::new("/m").join(MARKER)).unwrap();
        open(&disk, Some(EPOCH)).check_truncation(Offset(9), Offset::ZERO).unwrap_err();
    }

    #[test]
    fn a_checkpoint_whose_record_is_not_in_the_log_is_ignored() {
        let disk = MemDisk::with_dirs(&["/m"]);
        open(&disk, None).checkpoint(at(9)).unwrap();
        for epoch in [None, Some(LeaderEpoch(2))] {
            open(&disk, epoch).check_truncation(Offset::ZERO, Offset::ZERO).unwrap();
        }
    }

    #[test]
    fn a_torn_checkpoint_never_yields_another_offset() {
        let (old, new) = (encode(Offset(199), EPOCH), encode(Offset(200), EPOCH));
        for written in 0..new.len() {
            assert_eq!(decode(&new[..written]), None);
            let torn = [&new[..written], &old[written..]].concat();
            assert_eq!(decode(&torn).is_some(), torn == old || torn == new, "{torn}");
        }
    }
}
