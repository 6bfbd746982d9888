//! Protects the local metadata log from a leader that lacks committed records.
//!
//! Such a leader lost its disk or was restored from a backup. The high watermark is not persisted, so after a
//! restart this node would truncate its log to match, and lose what may be the last copy of the metadata. A
//! marker file therefore makes startup fail until an operator deletes it.

use std::path::Path;

use ottla_protocol::ids::Offset;
use ottla_storage::Disk;
use ottla_storage::dirs::{DirsError, files};

use super::QuorumError;

const MARKER: &str = "controller-diverged";

/// Writes the marker file when the leader's log diverges at `end`, below `committed`. Returns a fatal error.
pub(super) fn record(disk: &dyn Disk, dir: &Path, end: Offset, committed: Offset) -> QuorumError {
    let text = format!(
        "the active controller's metadata log diverges at offset {end}, but this node saw offset \
         {committed} committed"
    );
    if let Err(error) = files::replace(disk, &dir.join(MARKER), text.as_bytes()) {
        tracing::error!(
            "failed to write {MARKER}; copy this node's metadata log before a restart: {error}"
        );
    }
    error(dir, &text)
}

/// Fails if an earlier process recorded a divergence.
pub(super) fn check(disk: &dyn Disk, dir: &Path) -> Result<(), QuorumError> {
    files::read_text(disk, &dir.join(MARKER))?.map_or(Ok(()), |text| Err(error(dir, &text)))
}

fn error(dir: &Path, text: &str) -> QuorumError {
    let what = format!(
        "{text}. The controller has lost committed metadata. Restore its metadata directory, or \
         accept the loss; then delete this file (see \"Diverged metadata\" in docs/DISASTER-RECOVERY.md)"
    );
    DirsError::Malformed { path: dir.join(MARKER), what }.into()
}
