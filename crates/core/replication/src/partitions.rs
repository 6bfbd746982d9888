//! The registry of local replicas.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use bytestring::ByteString;
use ottla_locks::{Mutex, RwLock};
use ottla_metadata::TopicImage;
use ottla_protocol::ids::PartitionIndex;
use ottla_protocol::{ErrorCode, Uuid};

use crate::partition::Partition;

/// The local replicas of one topic, by partition index. The registry replaces it for each change, so a weak
/// reference to it pins no log, and expires when it is out of date.
#[derive(Clone, Default)]
pub struct TopicReplicas(Vec<Option<Arc<Partition>>>);

impl TopicReplicas {
    /// Returns the local replica of a partition, if there is one.
    #[must_use]
    pub fn get(&self, index: i32) -> Option<Arc<Partition>> {
        self.0.get(usize::try_from(index).ok()?)?.clone()
    }

    fn iter(self: &Arc<Self>) -> impl Iterator<Item = &Arc<Partition>> {
        self.0.iter().flatten()
    }
}

/// The traffic and requests of a topic, summed over its local replicas.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TopicCounts {
    /// Records appended by producers.
    pub messages_in: u64,
    /// Bytes appended by producers.
    pub bytes_in: u64,
    /// Bytes fetched by clients.
    pub bytes_out: u64,
    /// Failed produce requests.
    pub failed_produce: u64,
    /// Failed fetch requests.
    pub failed_fetch: u64,
    /// Produce requests.
    pub produce: u64,
    /// Fetch requests.
    pub fetch: u64,
}

/// The local replicas by topic id and partition index. Requests read it; metadata changes write it.
#[derive(Default)]
pub struct Partitions {
    by_topic: RwLock<hashbrown::HashMap<Uuid, Arc<TopicReplicas>, foldhash::fast::FixedState>>,
    /// The counts of the replicas that have left, until their topic is deleted. Locked after `by_topic`.
    retired: Mutex<BTreeMap<Uuid, (ByteString, TopicCounts)>>,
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
        self.by_topic.read().get(&topic_id)?.get(index)
    }

    /// Returns the local replicas of a topic, for a caller that looks them up repeatedly.
    #[must_use]
    pub fn of_topic(&self, topic_id: Uuid) -> Weak<TopicReplicas> {
        self.by_topic.read().get(&topic_id).map(Arc::downgrade).unwrap_or_default()
    }

    /// Adds a replica, replacing any with the same topic id and index.
    pub fn insert(&self, partition: Arc<Partition>) {
        let Ok(index) = usize::try_from(partition.name.index.0) else { return };
        let mut by_topic = self.by_topic.write();
        let partitions = &mut Arc::make_mut(by_topic.entry(partition.name.topic_id).or_default()).0;
        if partitions.len() <= index {
            partitions.resize(index + 1, None);
        }
        if let Some(replaced) = partitions.get_mut(index).and_then(|slot| slot.replace(partition)) {
            self.retire(&replaced);
        }
    }

    /// Removes and returns a replica.
    pub fn remove(&self, topic_id: Uuid, index: PartitionIndex) -> Option<Arc<Partition>> {
        let index = usize::try_from(index.0).ok()?;
        let mut by_topic = self.by_topic.write();
        let partitions = &mut Arc::make_mut(by_topic.get_mut(&topic_id)?).0;
        partitions.get_mut(index)?.take().inspect(|removed| self.retire(removed))
    }

    /// Drops the counts of a deleted topic, unless it still has a replica.
    pub fn forget_deleted_topic(&self, topic_id: Uuid) {
        let mut by_topic = self.by_topic.write();
        if by_topic.get(&topic_id).is_none_or(|replicas| replicas.iter().next().is_none()) {
            self.retired.lock().remove(&topic_id);
            by_topic.remove(&topic_id);
        }
    }

    /// Counts the replicas in a log directory.
    #[must_use]
    pub fn count_in(&self, directory: Uuid) -> usize {
        let by_topic = self.by_topic.read();
        by_topic
            .values()
            .flat_map(TopicReplicas::iter)
            .filter(|p| p.directory().id == directory)
            .count()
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

    /// Returns a snapshot of the replicas that match, sorted by topic id and index. `matches` must take no lock.
    #[must_use]
    pub fn matching(&self, matches: impl Fn(&Partition) -> bool) -> Vec<Arc<Partition>> {
        let by_topic = self.by_topic.read();
        let mut topics: Vec<_> = by_topic.iter().collect();
        topics.sort_unstable_by_key(|(id, _)| **id);
        let all = topics.into_iter().flat_map(|(_, replicas)| replicas.iter());
        all.filter(|partition| matches(partition)).cloned().collect()
    }

    /// Returns each topic's counts. They include replicas that have left, so they never decrease.
    #[must_use]
    pub fn counts_by_topic(&self) -> BTreeMap<ByteString, TopicCounts> {
        let by_topic = self.by_topic.read();
        let mut topics: BTreeMap<_, _> = self.retired.lock().values().cloned().collect();
        let current: Vec<_> = by_topic
            .values()
            .flat_map(TopicReplicas::iter)
            .map(|it| (it.name.topic.clone(), counts(it)))
            .collect();
        drop(by_topic);
        for (topic, counts) in current {
            add(topics.entry(topic).or_default(), counts);
        }
        topics
    }

    /// Keeps a replica's counts. The caller holds the write lock, so that readers count them exactly once.
    fn retire(&self, partition: &Partition) {
        let (name, mut retired) = (&partition.name, self.retired.lock());
        let (_, sums) = retired
            .entry(name.topic_id)
            .or_insert_with(|| (name.topic.clone(), TopicCounts::default()));
        add(sums, counts(partition));
    }
}

fn counts(Partition { traffic, requests, .. }: &Partition) -> TopicCounts {
    TopicCounts {
        messages_in: traffic.messages_in.get(),
        bytes_in: traffic.bytes_in.get(),
        bytes_out: traffic.bytes_out.get(),
        failed_produce: requests.failed_produce.get(),
        failed_fetch: requests.failed_fetch.get(),
        produce: requests.produce.get(),
        fetch: requests.fetch.get(),
    }
}

fn add(sums: &mut TopicCounts, counts: TopicCounts) {
    sums.messages_in += counts.messages_in;
    sums.bytes_in += counts.bytes_in;
    sums.bytes_out += counts.bytes_out;
    sums.failed_produce += counts.failed_produce;
    sums.failed_fetch += counts.failed_fetch;
    sums.produce += counts.produce;
    sums.fetch += counts.fetch;
}
