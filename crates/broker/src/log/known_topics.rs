//! Uses the local metadata log to identify a log whose `partition.metadata` was lost in a power failure.

use std::collections::BTreeSet;

use ottla_metadata::Image;
use ottla_protocol::Uuid;
use ottla_protocol::ids::BrokerId;

/// The topics and log directories that this node's previous process knew.
pub(crate) struct KnownTopics {
    ids: BTreeSet<Uuid>,
    /// The log directories that were online at the end of that process. Topic deletions skipped the others.
    directories: Vec<Uuid>,
}

impl KnownTopics {
    /// Reads them from `image`, which must include the whole local metadata log, committed or not.
    pub(crate) fn new(image: &Image, node: BrokerId) -> Self {
        Self {
            ids: image.topics().map(|topic| topic.id).collect(),
            directories: image.broker(node).map(|node| node.log_dirs.clone()).unwrap_or_default(),
        }
    }

    /// Whether a log with the topic's name in `directory` belongs to the topic, and not to a deleted one.
    /// `assigned` is the replica's directory in the metadata.
    pub(crate) fn identifies(&self, topic: Uuid, directory: Uuid, assigned: Option<Uuid>) -> bool {
        let was_online = self.directories.is_empty() || self.directories.contains(&directory);
        self.ids.contains(&topic) && (was_online || assigned == Some(directory))
    }
}
