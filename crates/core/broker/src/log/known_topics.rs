//! Uses the local metadata log to identify a log whose `partition.metadata` was lost in a power failure.
//!
//! A non-voter therefore syncs its metadata log before it creates a replica. This does not cover a log directory
//! that was offline, which may still hold the logs of deleted topics. Nor does it cover a power failure between the
//! moments at which the metadata log gets a topic's deletion and the broker removes that topic's log. For those,
//! the recovery point checkpoint has a fingerprint of each log's topic id.

use std::collections::BTreeMap;

use ottla_metadata::{BrokerRegistration, Image, TopicImage};
use ottla_protocol::Uuid;
use ottla_protocol::ids::{BrokerId, Offset};

/// The topics and log directories in the local metadata log, as the previous process left it.
pub(crate) struct KnownTopics {
    ids_by_name: BTreeMap<String, Uuid>,
    /// The log directories that were online last. An offline one may still hold logs of deleted topics.
    directories: Vec<Uuid>,
    /// The offset of the last metadata record.
    last_offset: Offset,
}

impl KnownTopics {
    /// Collects the topics and directories from `image`, which must include uncommitted metadata too.
    pub(crate) fn new(image: &Image, node: BrokerId) -> Self {
        Self {
            ids_by_name: image.topics().map(|topic| (topic.name.to_string(), topic.id)).collect(),
            directories: image.broker(node).map(|node| node.log_dirs.clone()).unwrap_or_default(),
            last_offset: image.provenance().offset,
        }
    }

    /// Whether a broker has started since the previous process last heard from the controller.
    pub(crate) fn has_restarted(&self, broker: &BrokerRegistration) -> bool {
        broker.epoch > self.last_offset.0
    }

    /// Whether a log in `directory` that has the topic's name is known to belong to `topic`, and not to a
    /// deleted topic of that name. `assigned` is the replica's directory in the metadata.
    pub(crate) fn identifies(
        &self,
        topic: &TopicImage,
        directory: Uuid,
        assigned: Option<Uuid>,
    ) -> bool {
        let was_online = self.directories.is_empty() || self.directories.contains(&directory);
        let is_known = self.ids_by_name.get(&*topic.name) == Some(&topic.id);
        is_known && (was_online || assigned == Some(directory))
    }

    /// Whether the previous process knew another topic by this name. It then cannot have created a log for `topic`.
    ///
    /// That is wrong if the metadata log's disk hung while the log was created, or if the other topic was never committed.
    /// A log that was never flushed is then set aside as stray, as Kafka does with every log without a topic id.
    pub(crate) fn has_predecessor(&self, topic: &TopicImage) -> bool {
        self.ids_by_name.get(&*topic.name).is_some_and(|id| *id != topic.id)
    }
}
