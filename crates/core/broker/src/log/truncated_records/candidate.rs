//! Remembers across restarts that an unclean recovery may have compared a log whose high watermark is outdated.

use std::path::Path;

use ottla_protocol::ids::LeaderEpoch;
use ottla_storage::dirs::{DirsError, files};
use ottla_storage::{Disk, Log};

/// Holds the log's end offset and last leader epoch, so the marker lapses when the log changes.
const MARKER: &str = "ottla-recovery-candidate";

/// Updates a log's marker. Returns whether the log has become a candidate, or is unchanged since it became one.
pub(in crate::log) fn track_candidate(
    disk: &dyn Disk,
    dir: &Path,
    log: &Log,
    has_become_one: bool,
) -> Result<bool, DirsError> {
    let marker = dir.join(MARKER);
    let epoch = log.latest_epoch().unwrap_or(LeaderEpoch::NONE);
    let content = format!("{} {epoch}", log.log_end_offset()).into_bytes();
    let found = files::read(disk, &marker)?;
    if found.as_ref() == Some(&content) {
        return Ok(true);
    }
    if has_become_one {
        // A full disk must not keep the log from opening.
        if let Err(error) = files::replace(disk, &marker, &content) {
            tracing::warn!("failed to mark a log that may have the last copy of records: {error}");
        }
    } else if found.is_some() {
        files::remove(disk, &marker)?;
    }
    Ok(has_become_one)
}
