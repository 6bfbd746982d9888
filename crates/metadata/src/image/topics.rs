//! Topics and partitions.

use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use ottla_protocol::Uuid;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, PartitionIndex};

/// A topic and its partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicImage {
    /// Never changes and is never used again.
    pub id: Uuid,
    /// Unique while the topic exists.
    pub name: Arc<str>,
    /// By index.
    pub partitions: OrdMap<PartitionIndex, Arc<PartitionImage>>,
}

/// How a leader was elected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum LeaderRecovery {
    /// From the ISR or ELR: nothing was lost.
    #[default]
    Recovered,
    /// Uncleanly: the leader has yet to make sense of its log.
    Recovering,
}

/// The state of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionImage {
    /// The assigned brokers; the first is the preferred leader.
    pub replicas: Vec<BrokerId>,
    /// The directory of each replica, in the order of `replicas`.
    pub directories: Vec<Uuid>,
    /// In-sync replicas.
    pub isr: Vec<BrokerId>,
    /// Replicas that a reassignment takes away when it is done.
    pub removing: Vec<BrokerId>,
    /// Replicas that a reassignment adds.
    pub adding: Vec<BrokerId>,
    /// Not in the ISR, yet with everything below the high watermark (KIP-966).
    pub elr: Vec<BrokerId>,
    /// Who left ISR and ELR last.
    pub last_known_elr: Vec<BrokerId>,
    /// [`BrokerId::NONE`] if there is no leader.
    pub leader: BrokerId,
    /// Whether the leader was elected cleanly.
    pub leader_recovery: LeaderRecovery,
    /// Counts leaderships.
    pub leader_epoch: LeaderEpoch,
    /// Counts all changes of this state.
    pub partition_epoch: i32,
}

impl TopicImage {
    /// One partition.
    #[must_use]
    pub fn partition(&self, index: PartitionIndex) -> Option<&PartitionImage> {
        self.partitions.get(&index).map(visit)
    }

    /// How many partitions there are.
    #[must_use]
    pub fn partition_count(&self) -> usize {
        self.partitions.len()
    }

    /// All partitions in the order of their indexes.
    pub fn partitions(&self) -> impl Iterator<Item = (PartitionIndex, &PartitionImage)> {
        self.partitions.iter().map(|(index, partition)| (*index, visit(partition)))
    }

    /// The partitions that are new or differ from those of `before`, an earlier state of this topic, in the order of
    /// their indexes. The cost follows the number of changes, unless one of the two came from another snapshot.
    pub fn changed_partitions<'a>(
        &'a self,
        before: &'a Self,
    ) -> impl Iterator<Item = (PartitionIndex, &'a PartitionImage)> {
        before.partitions.diff(&self.partitions).filter_map(|item| match item {
            DiffItem::Add(index, new) | DiffItem::Update { new: (index, new), .. } => {
                Some((*index, visit(new)))
            }
            DiffItem::Remove(..) => None,
        })
    }
}

impl PartitionImage {
    /// The leader, if there is one.
    #[must_use]
    pub fn leader(&self) -> Option<BrokerId> {
        (self.leader != BrokerId::NONE).then_some(self.leader)
    }

    /// The broker that should lead.
    #[must_use]
    pub fn preferred_leader(&self) -> BrokerId {
        self.replicas.first().copied().unwrap_or(BrokerId::NONE)
    }

    /// The directory of the replica on `broker`, if it has one.
    #[must_use]
    pub fn directory_of(&self, broker: BrokerId) -> Option<Uuid> {
        let at = self.replicas.iter().position(|replica| *replica == broker)?;
        self.directories.get(at).copied()
    }

    /// Whether a reassignment is under way (KIP-455).
    #[must_use]
    pub fn is_reassigning(&self) -> bool {
        !self.adding.is_empty() || !self.removing.is_empty()
    }
}

/// Dereferences a partition. The unit tests count these visits as a measure of work.
#[inline]
fn visit(partition: &Arc<PartitionImage>) -> &PartitionImage {
    #[cfg(test)]
    crate::scale_tests::count_visit();
    partition
}
