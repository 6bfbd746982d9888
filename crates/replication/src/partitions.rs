//! The registry of local replicas.

use std::sync::Arc;

use ottla_metadata::TopicImage;
use ottla_protocol::ids::PartitionIndex;
use ottla_protocol::{ErrorCode, Uuid};
use parking_lot::RwLock;

use crate::partition::Partition;

type ByIndex = Vec<Option<Arc<Partition>>>;

/// The local replicas by topic id and partition index. Requests read it; metadata changes write it.
#[derive(Default)]
pub struct Partitions {
    by_topic: RwLock<hashbrown::HashMap<Uuid, ByIndex, foldhash::fast::FixedState>>,
}

impl Partitions {
    /// Returns the local replica of a partition of `topic`.
    ///
    /// # Errors
    /// UNKNOWN_TOPIC_OR_PARTITION if the partition does not exist; NOT_LEADER_OR_FOLLOWER if it is not local.
    pub fn find(&self, topic: &TopicImage, index: i32) -> Result<Arc<Partition>, ErrorCode> {
        if topic.partition(PartitionIndex(index)).is_none() {
            return Err(ErrorCode::UnknownTopicOrPartition);
        }
        self.get(topic.id, index).ok_or(ErrorCode::NotLeaderOrFollower)
    }

    /// Returns the local replica of a partition, if there is one.
    #[must_use]
    pub fn get(&self, topic_id: Uuid, index: i32) -> Option<Arc<Partition>> {
        let index = usize::try_from(index).ok()?;
        self.by_topic.read().get(&topic_id)?.get(index)?.clone()
    }

    /// Adds a replica, replacing any with the same topic id and index.
    pub fn insert(&self, partition: Arc<Partition>) {
        let Ok(index) = usize::try_from(partition.name.index.0) else { return };
        let mut by_topic = self.by_topic.write();
        let partitions = by_topic.entry(partition.name.topic_id).or_default();
        if partitions.len() <= index {
            partitions.resize(index + 1, None);
        }
        if let Some(slot) = partitions.get_mut(index) {
            *slot = Some(partition);
        }
    }

    /// Removes and returns a replica.
    pub fn remove(&self, topic_id: Uuid, index: PartitionIndex) -> Option<Arc<Partition>> {
        let index = usize::try_from(index.0).ok()?;
        self.by_topic.write().get_mut(&topic_id)?.get_mut(index)?.take()
    }

    /// Removes and returns all replicas of a topic.
    pub fn remove_topic(&self, topic_id: Uuid) -> Vec<Arc<Partition>> {
        let removed = self.by_topic.write().remove(&topic_id);
        removed.into_iter().flatten().flatten().collect()
    }

    /// Counts the replicas in a log directory.
    #[must_use]
    pub fn count_in(&self, directory: Uuid) -> usize {
        let by_topic = self.by_topic.read();
        by_topic.values().flatten().flatten().filter(|p| p.directory().id == directory).count()
    }

    /// Returns a snapshot of all replicas, sorted by topic id and index.
    #[must_use]
    pub fn all(&self) -> Vec<Arc<Partition>> {
        self.matching(|_| true)
    }

    /// Returns a snapshot of the replicas in a log directory, sorted by topic id and index.
    #[must_use]
    pub fn all_in(&self, directory: Uuid) -> Vec<Arc<Partition>> {
        self.matching(|partition| partition.directory().id == directory)
    }

    fn matching(&self, matches: impl Fn(&Partition) -> bool) -> Vec<Arc<Partition>> {
        let by_topic = self.by_topic.read();
        let found = by_topic.values().flatten().flatten().filter(|partition| matches(partition));
        let mut all: Vec<_> = found.cloned().collect();
        drop(by_topic);
        all.sort_by_key(|partition| (partition.name.topic_id, partition.name.index));
        all
    }
}
