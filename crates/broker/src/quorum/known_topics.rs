//! Identifies a log whose `partition.metadata` a power failure lost, by the local metadata log.

use std::collections::BTreeSet;

use ottla_metadata::Image;
use ottla_protocol::ids::BrokerId;
use ottla_protocol::{MetadataRecord, Uuid};

/// The topics that the previous process of this node knew, and whose name no deleted topic may still use on a disk.
#[derive(Default)]
pub(crate) struct KnownTopics {
    ids: BTreeSet<Uuid>,
    /// The log directories that were online at the end of that process. Topic deletions skipped the others.
    directories: Vec<Uuid>,
}

impl KnownTopics {
    /// Whether a log with this topic's name in `directory` can only belong to this topic.
    pub(crate) fn identifies(&self, topic: Uuid, directory: Uuid) -> bool {
        self.ids.contains(&topic)
            && (self.directories.is_empty() || self.directories.contains(&directory))
    }
}

/// Finds recreated topics while the metadata log is replayed. The previous process may have stored such a change
/// without applying it to its disks.
pub(super) struct Replay {
    snapshot: Image,
    created: BTreeSet<String>,
    recreated: BTreeSet<Uuid>,
}

impl Replay {
    pub(super) fn new(snapshot: Image) -> Self {
        Self { snapshot, created: BTreeSet::new(), recreated: BTreeSet::new() }
    }

    pub(super) fn observe(&mut self, records: &[MetadataRecord]) {
        for record in records {
            if let MetadataRecord::Topic(topic) = record
                && (self.snapshot.topic(&topic.name).is_some()
                    || !self.created.insert(topic.name.to_string()))
            {
                self.recreated.insert(topic.topic_id);
            }
        }
    }

    /// `image` is the end of the log, committed or not.
    pub(super) fn finish(self, image: &Image, node: BrokerId) -> KnownTopics {
        let ids = image.topics().map(|topic| topic.id);
        KnownTopics {
            ids: ids.filter(|id| !self.recreated.contains(id)).collect(),
            directories: image.broker(node).map(|node| node.log_dirs.clone()).unwrap_or_default(),
        }
    }
}
