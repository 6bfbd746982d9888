//! Uses the local metadata log to identify a log whose `partition.metadata` was lost in a power failure.
//!
//! A non-voter therefore syncs its metadata log before it creates a replica. This does not cover a log directory
//! that was offline, which may still hold the logs of deleted topics.

use std::collections::BTreeSet;

use ottla_metadata::Image;
use ottla_protocol::Uuid;
use ottla_protocol::ids::BrokerId;

/// The topics and log directories in the local metadata log, as the previous process left it.
pub(crate) struct KnownTopics {
    ids: BTreeSet<Uuid>,
    /// The log directories that were online last. An offline one may still hold logs of deleted topics.
    directories: Vec<Uuid>,
}

impl KnownTopics {
    /// Collects the topics and directories from `image`, which must include uncommitted metadata too.
    pub(crate) fn new(image: &Image, node: BrokerId) -> Self {
        Self {
            ids: image.topics().map(|topic| topic.id).collect(),
            directories: image.broker(node).map(|node| node.log_dirs.clone()).unwrap_or_default(),
        }
    }

    /// Whether a log in `directory` that has the topic's name is known to belong to `topic`, and not to a
    /// deleted topic of that name. `assigned` is the replica's directory in the metadata.
    pub(crate) fn identifies(&self, topic: Uuid, directory: Uuid, assigned: Option<Uuid>) -> bool {
        let was_online = self.directories.is_empty() || self.directories.contains(&directory);
        self.ids.contains(&topic) && (was_online || assigned == Some(directory))
    }
}
