//! Finds, at startup, the logs that lack records for another reason than a torn write.
//!
//! Such a log refutes the restart proof. If it has lost synced records, or all of them, unclean recovery must
//! not take it for complete. A marker file keeps that knowledge across further restarts.

use std::path::Path;

use ottla_metadata::PartitionImage;
use ottla_protocol::ids::Offset;
use ottla_storage::dirs::{DirsError, files};
use ottla_storage::{Disk, Log, OpenLog, RecoveryReport};

const SHORTENED_MARKER: &str = "ottla-emptied";

/// The evidence that [`Log::open`] destroys.
pub(super) struct Inspection {
    /// The log end offset that the checkpoints promise.
    known_end: Offset,
    lacks_segments: bool,
    is_restored: bool,
}

impl Inspection {
    pub(super) fn before_open(
        disk: &dyn Disk,
        dir: &Path,
        options: &OpenLog,
        high_watermark: Offset,
    ) -> Self {
        let known_end = options.recovery_point.max(high_watermark);
        // After a graceful shutdown, the checkpoints reveal every loss.
        let lacks_segments = !options.clean
            && known_end <= options.log_start_offset
            && !disk.list(dir).is_ok_and(|all| all.iter().any(|entry| entry.name.contains(".log")));
        Self { known_end, lacks_segments, is_restored: !options.clean && disk.looks_restored(dir) }
    }

    /// Whether the file times suggest a restore. `chown` has the same effect, so this only refutes the proof.
    pub(super) fn looks_restored(&self) -> bool {
        self.is_restored
    }

    /// Whether the log may lack acknowledged records. A killed process leaves at most an incomplete last batch,
    /// but a power failure can corrupt any unsynced one. Intact batches behind a corrupt one may have been synced too.
    pub(super) fn is_damaged(
        &self,
        log: &Log,
        recovery: &RecoveryReport,
        may_be_unsynced: bool,
    ) -> bool {
        self.lacks_segments
            || log.log_end_offset() < self.known_end
            || (recovery.has_truncated_corrupt_data && !may_be_unsynced)
            || recovery.cut.as_ref().is_some_and(|cut| !cut.kept.is_empty())
    }
}

/// Updates a log's marker. Returns whether the partition is leaderless and the log has lost its end, now or before.
pub(super) fn track_shortened(
    disk: &dyn Disk,
    dir: &Path,
    log: &Log,
    partition: &PartitionImage,
    has_lost_end: bool,
) -> Result<bool, DirsError> {
    let marker = dir.join(SHORTENED_MARKER);
    let end = log.log_end_offset();
    // The marker lapses with the next election. One from an earlier release holds only the offset.
    let content = format!("{end} {}", partition.leader_epoch).into_bytes();
    let found = files::read(disk, &marker)?;
    let is_current = found.as_ref() == Some(&content);
    let is_marked = is_current || found == Some(end.to_string().into_bytes());
    let is_shortened = (has_lost_end || is_marked) && partition.leader().is_none();
    if is_shortened && !is_current {
        files::replace(disk, &marker, &content)?;
    } else if !is_shortened && found.is_some() {
        files::remove(disk, &marker)?;
    }
    Ok(is_shortened)
}
