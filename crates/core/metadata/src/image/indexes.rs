//! Indexes over an image's partitions, so that heartbeats and periodic checks need not visit every
//! partition.
//!
//! Unlike Kafka (`BrokersToIsrs`), Ottla has no index from a broker to its partitions. Such an
//! index would cost every node one entry per replica, and would only speed up fencing, shutdown and
//! registration.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdSet;
use ottla_protocol::Uuid;
use ottla_protocol::ids::{BrokerId, PartitionIndex};

use super::{Image, PartitionImage, TopicImage};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PartitionId {
    pub(crate) topic: Uuid,
    pub(crate) index: PartitionIndex,
}

/// A partition's id, topic and state, as returned by lookups such as
/// `Image::leaderless_partitions`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Indexed<'a> {
    pub(crate) id: PartitionId,
    pub(crate) topic: &'a TopicImage,
    pub(crate) partition: &'a PartitionImage,
}

/// Lookup tables that are derived from the partition states. They do not depend on the order of
/// past changes, so equal images have equal indexes.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Indexes {
    leaderships: Counts,
    /// The number of replicas on each broker, excluding the ones that a reassignment is adding.
    replicas: Counts,
    leaderless: OrdSet<PartitionId>,
    /// The partitions that have a leader other than the preferred one.
    imbalanced: OrdSet<PartitionId>,
    reassigning: OrdSet<PartitionId>,
}

/// The number of leaderships or replicas on each broker. A broker with none has no entry.
#[derive(Debug, Clone, Default, PartialEq)]
struct Counts(Arc<BTreeMap<BrokerId, usize>>);

impl Image {
    /// Whether the broker leads any partition.
    pub(crate) fn has_leaderships(&self, id: BrokerId) -> bool {
        self.indexes.leaderships.0.contains_key(&id)
    }

    /// Returns the brokers that hold at least one replica. Replicas that a reassignment is still
    /// adding do not count.
    pub(crate) fn replica_holders(&self) -> impl Iterator<Item = BrokerId> {
        self.indexes.replicas.0.keys().copied()
    }

    pub(crate) fn leaderless_partitions(&self) -> impl Iterator<Item = Indexed<'_>> {
        self.resolve(&self.indexes.leaderless)
    }

    /// The partitions that have a leader other than the preferred one.
    pub(crate) fn imbalanced_partitions(&self) -> impl Iterator<Item = Indexed<'_>> {
        self.resolve(&self.indexes.imbalanced)
    }

    pub(crate) fn reassigning_partitions(&self) -> impl Iterator<Item = PartitionId> {
        self.indexes.reassigning.iter().copied()
    }

    /// Looks up the partitions in `ids`, ordered by topic id and then by partition index.
    fn resolve<'a>(&'a self, ids: &'a OrdSet<PartitionId>) -> impl Iterator<Item = Indexed<'a>> {
        let mut last: Option<&TopicImage> = None;
        ids.iter().filter_map(move |&id| {
            last = last.filter(|topic| topic.id == id.topic).or_else(|| self.topic_by_id(id.topic));
            let topic = last?;
            Some(Indexed { id, topic, partition: topic.partition(id.index)? })
        })
    }
}

impl Indexes {
    /// Updates the indexes after a partition has changed. `old` is `None` if the partition was
    /// created, and `new` is `None` if it was deleted.
    pub(super) fn update(
        &mut self,
        id: PartitionId,
        old: Option<&PartitionImage>,
        new: Option<&PartitionImage>,
    ) {
        let leaders = (old.and_then(PartitionImage::leader), new.and_then(PartitionImage::leader));
        if leaders.0 != leaders.1 {
            self.leaderships.replace(leaders.0, leaders.1);
        }
        if !holders(old).eq(holders(new)) {
            self.replicas.replace(holders(old), holders(new));
        }
        let update = |set: &mut OrdSet<PartitionId>, belongs: fn(&PartitionImage) -> bool| match (
            old.is_some_and(belongs),
            new.is_some_and(belongs),
        ) {
            (false, true) => set.insert(id),
            (true, false) => set.remove(&id),
            _ => None,
        };
        update(&mut self.leaderless, |one| one.leader().is_none());
        update(&mut self.imbalanced, |one| {
            one.leader().is_some_and(|id| id != one.preferred_leader())
        });
        update(&mut self.reassigning, PartitionImage::is_reassigning);
    }
}

impl Counts {
    fn replace(
        &mut self,
        removed: impl IntoIterator<Item = BrokerId>,
        added: impl IntoIterator<Item = BrokerId>,
    ) {
        let counts = Arc::make_mut(&mut self.0);
        for id in added {
            *counts.entry(id).or_default() += 1;
        }
        for id in removed {
            match counts.get_mut(&id) {
                Some(count) if *count > 1 => *count -= 1,
                _ => drop(counts.remove(&id)),
            }
        }
    }
}

fn holders(partition: Option<&PartitionImage>) -> impl Iterator<Item = BrokerId> {
    let (replicas, adding) = partition
        .map_or((&[][..], &[][..]), |one| (one.replicas.as_slice(), one.adding.as_slice()));
    replicas.iter().copied().filter(move |id| !adding.contains(id))
}
