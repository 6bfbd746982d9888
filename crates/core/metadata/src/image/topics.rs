//! The metadata of topics and partitions; the counterpart of Kafka's `TopicImage` and
//! `PartitionRegistration`.

use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use ottla_protocol::Uuid;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, PartitionIndex};

use super::Tenure;

/// A topic and its partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicImage {
    /// The topic id, which never changes and is never reused.
    pub id: Uuid,
    /// The topic name, which may be reused after the topic is deleted.
    pub name: Arc<str>,
    /// The topic's partitions by index.
    pub partitions: OrdMap<PartitionIndex, Arc<PartitionImage>>,
}

/// A partition's leader recovery state (KIP-704).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum LeaderRecovery {
    /// The leader was elected cleanly, or has finished recovering.
    #[default]
    Recovered,
    /// The leader was elected uncleanly, and has not yet reported that it has recovered.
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
    /// The replicas that the ongoing reassignment removes when it completes.
    pub removing: Vec<BrokerId>,
    /// The replicas that the ongoing reassignment is adding.
    pub adding: Vec<BrokerId>,
    /// The eligible leader replicas (KIP-966). They are not in the ISR, but have all committed
    /// records.
    pub elr: Vec<BrokerId>,
    /// While the ISR is empty, this list holds the partition's last leader, if known. Otherwise,
    /// the list is empty.
    pub last_known_elr: Vec<BrokerId>,
    /// The leader's broker id; [`BrokerId::NONE`] if the partition is offline.
    pub leader: BrokerId,
    /// Whether the leader is still recovering from an unclean election.
    pub leader_recovery: LeaderRecovery,
    /// The leader epoch, bumped when the leader changes or a replica is removed.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch, bumped by every change to this state.
    pub partition_epoch: i32,
    /// Since when the followers have had the same log to copy.
    pub tenure: Tenure,
}

impl TopicImage {
    /// Looks up a partition by index.
    #[must_use]
    pub fn partition(&self, index: PartitionIndex) -> Option<&PartitionImage> {
        self.partitions.get(&index).map(visit)
    }

    /// The number of partitions in the topic.
    #[must_use]
    pub fn partition_count(&self) -> usize {
        self.partitions.len()
    }

    /// All partitions in the order of their indexes.
    pub fn partitions(&self) -> impl Iterator<Item = (PartitionIndex, &PartitionImage)> {
        self.partitions.iter().map(|(index, partition)| (*index, visit(partition)))
    }

    /// Returns the partitions that were added or changed since `before`, an earlier state of this
    /// topic, in index order. The cost is proportional to the number of changes. If a snapshot was
    /// loaded between the two states, all partitions must be compared.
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

    /// The last leader of a leaderless partition, unless that replica is known to have lost its log.
    #[must_use]
    pub fn last_leader(&self) -> Option<BrokerId> {
        match (self.isr.as_slice(), self.last_known_elr.as_slice()) {
            ([only], _) | ([], [only]) => Some(*only),
            _ => None,
        }
    }

    /// The highest min ISR that applies. It omits the replicas that a reassignment is adding, until they are in the ISR
    /// or the ELR. Kafka counts those too, and so rejects writes while it moves a single replica.
    #[must_use]
    pub fn min_isr_max(&self) -> usize {
        let is_newcomer = |id: &&BrokerId| !self.isr.contains(id) && !self.elr.contains(id);
        let newcomers = self.adding.iter().filter(is_newcomer).count();
        self.replicas.len().saturating_sub(newcomers).max(1)
    }

    /// The preferred leader, which is the first assigned replica.
    #[must_use]
    pub fn preferred_leader(&self) -> BrokerId {
        self.replicas.first().copied().unwrap_or(BrokerId::NONE)
    }

    /// Returns the log directory of the replica on `broker`; `None` if the broker has no replica of
    /// this partition.
    #[must_use]
    pub fn directory_of(&self, broker: BrokerId) -> Option<Uuid> {
        let at = self.replicas.iter().position(|replica| *replica == broker)?;
        self.directories.get(at).copied()
    }

    /// Returns the ISR members with their log directories, sorted. A write with `acks=all` waits for these disks.
    #[must_use]
    pub fn isr_directories(&self) -> Vec<(BrokerId, Uuid)> {
        let with_directory = |id: &BrokerId| (*id, self.directory_of(*id).unwrap_or(Uuid::ZERO));
        let mut members: Vec<_> = self.isr.iter().map(with_directory).collect();
        members.sort_unstable();
        members
    }

    /// Whether a reassignment is under way (KIP-455).
    #[must_use]
    pub fn is_reassigning(&self) -> bool {
        !self.adding.is_empty() || !self.removing.is_empty()
    }
}

/// Dereferences a partition. Unit tests count the calls, to measure how many partitions an
/// operation reads.
#[inline]
fn visit(partition: &Arc<PartitionImage>) -> &PartitionImage {
    #[cfg(test)]
    crate::scale_tests::count_visit();
    partition
}
