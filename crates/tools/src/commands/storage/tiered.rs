//! The checks of a storage backup and restore on a node with tiered topics.
//!
//! A backup holds the local segments and `__remote_log_metadata`, but no remote segment. A restored node takes
//! the remote segments that this topic names for its own, and deletes them as retention or topic deletion demands.

use std::path::Path;

use ottla_config::{DEFAULT_REMOTE_DIRECTORY, REMOTE_LOG_METADATA_TOPIC, enables_tiering};
use ottla_metadata::{ConfigResource, Image};

use super::backup::Manifest;
use super::files::Listing;
use crate::commands::cluster::messages::list;
use crate::failure::{Failure, Outcome};

/// The names of the tiered topics.
pub(super) fn topics(image: &Image) -> Vec<String> {
    let mut names: Vec<_> = image.topics().map(|topic| topic.name.to_string()).collect();
    names.retain(|name| image.config(&ConfigResource::topic(name)).is_some_and(enables_tiering));
    names
}

/// Describes the default object store if a log directory holds it, because a user expects a backup to include it.
pub(super) fn skipped_store(dir: &Path) -> Option<String> {
    let store = dir.join(DEFAULT_REMOTE_DIRECTORY);
    store.read_dir().ok()?.next().is_some().then(|| {
        format!(
            "{} holds the remote segments of tiered topics, which a storage backup does not copy \
             (copy it separately, or use `ottla topic backup`)",
            store.display()
        )
    })
}

/// The warning that a backup lacks the remote segments of `topics`; none without topics.
pub(super) fn warning(topics: &[String]) -> Option<String> {
    (!topics.is_empty()).then(|| {
        format!(
            "the backup has only the local segments of the tiered topics {}; their older records \
             are in remote storage, which needs its own backup",
            list(topics)
        )
    })
}

/// Fails if the restored node could delete remote segments.
pub(super) fn check_independent(manifest: &Manifest, listing: &Listing) -> Outcome {
    let is_tiered = match &manifest.tiered_topics {
        Some(topics) => !topics.is_empty(),
        None => listing.directories.iter().any(|path| path.contains(REMOTE_LOG_METADATA_TOPIC)),
    };
    if !is_tiered {
        return Ok(());
    }
    Err(Failure::Failed(
        "nothing was restored, because the backup has tiered topics: the restored node would delete \
         remote segments that the original node may still use. Retire the original node for good, \
         or configure a copy of its remote storage, and add --take-over-remote-storage"
            .to_owned(),
    ))
}
