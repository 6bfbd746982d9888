//! Share groups in the group coordinator (KIP-932), like Kafka's `ShareGroup`.
//!
//! Persistent state changes only in [`ShareGroup::apply`]. Several members can consume one
//! partition, so a member gets its target assignment at once, without revocation.

mod describe;
mod heartbeat;
mod partitions;
mod records;

use std::collections::{BTreeMap, BTreeSet};

use bytestring::ByteString;
use ottla_protocol::Uuid;
use ottla_protocol::messages::ShareGroupMemberMetadataValue as Member;
use ottla_protocol::messages::share_group_state_partition_metadata_value::TopicPartitionsInfo;

pub(crate) use describe::describe_error;
pub(crate) use records::{ShareGroupChange, share_group_change};

use super::state::ShareKey;
use crate::consumer::Partitions;
use crate::counts::Counts;
use crate::machine::remove_and_shrink;
use crate::membership::{GroupEpochs, Membership, Progress};

/// A share group's members, assignments and share partitions.
#[derive(Debug, Default)]
pub(crate) struct ShareGroup {
    pub(crate) epochs: GroupEpochs,
    /// The hash of the subscribed topics' metadata at the current group epoch.
    metadata_hash: i64,
    members: BTreeMap<ByteString, Member>,
    targets: BTreeMap<ByteString, Partitions>,
    current: BTreeMap<ByteString, MemberAssignment>,
    /// The partitions whose state the share coordinator has initialized. Only these are assigned.
    initialized: Partitions,
    /// The partitions whose state is being initialized.
    initializing: Partitions,
    /// The partitions in `initializing` for which the share coordinator has already confirmed the
    /// initialization. This field is not persisted.
    confirmed: BTreeSet<(Uuid, i32)>,
    /// The number of partitions in `initializing`.
    initializing_count: usize,
    /// How many members subscribe to each topic.
    subscribers: Counts,
    /// The `Topics::version` at which the group's topics were last checked for changes. This field is
    /// not persisted.
    refreshed: Option<u64>,
}

/// The share group metadata that is needed to describe, alter or delete its offsets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareGroupState {
    /// The group epoch.
    pub epoch: i32,
    /// Whether the group has no members.
    pub is_empty: bool,
    /// The group's share partitions, whether initialized or initializing.
    pub partitions: Vec<ShareKey>,
}

/// A share group member's epochs and current assignment.
#[derive(Debug, Clone, Default)]
struct MemberAssignment {
    progress: Progress,
    /// The partitions that the coordinator last sent to the member as its assignment.
    assigned: Partitions,
}

impl Membership for ShareGroup {
    type Member = Member;
    const FENCED_ADVICE: &str = "rejoin";

    fn members(&self) -> &BTreeMap<ByteString, Self::Member> {
        &self.members
    }

    fn epochs(&self) -> GroupEpochs {
        self.epochs
    }

    fn progress(&self, member_id: &str) -> Option<Progress> {
        Some(self.current.get(member_id)?.progress)
    }
}

impl ShareGroup {
    /// Replays one of the group's records.
    pub(crate) fn apply(&mut self, change: ShareGroupChange) {
        use ShareGroupChange as Change;
        match change {
            Change::Group(Some(value)) => {
                (self.epochs.group, self.metadata_hash) = (value.epoch, value.metadata_hash);
            }
            Change::Assignment(Some(value)) => {
                self.epochs.assignment = value.assignment_epoch;
                self.epochs.assigned_at = value.assignment_timestamp;
            }
            Change::StatePartitions(Some(value)) => {
                let sets = |topics: Vec<TopicPartitionsInfo>| -> Partitions {
                    let set =
                        |t: TopicPartitionsInfo| (t.topic_id, BTreeSet::from_iter(t.partitions));
                    topics.into_iter().map(set).collect()
                };
                self.initialized = sets(value.initialized_topics);
                self.initializing = sets(value.initializing_topics);
                // After a failed AlterShareGroupOffsets, Kafka lists partitions in both sets.
                self.initializing.retain(|topic, partitions| {
                    if let Some(initialized) = self.initialized.get(topic) {
                        partitions.retain(|partition| !initialized.contains(partition));
                    }
                    !partitions.is_empty()
                });
                self.initializing_count = self.initializing.values().map(BTreeSet::len).sum();
                let confirmed = self.confirmed.iter().copied();
                self.confirmed = confirmed.filter(|id| self.is_initializing(*id)).collect();
                // The next heartbeat assigns the newly initialized partitions.
                self.invalidate();
            }
            Change::Group(None) | Change::Assignment(None) | Change::StatePartitions(None) => {}
            Change::Member(id, value) => {
                if let Some(old) = remove_and_shrink(&mut self.members, &id) {
                    self.subscribers.remove(&old.subscribed_topic_names);
                }
                if let Some(mut value) = value {
                    value.subscribed_topic_names.sort_unstable();
                    self.subscribers.add(&value.subscribed_topic_names);
                    self.members.insert(id, value);
                }
            }
            Change::Target(id, Some(value)) => {
                let topics = value.topic_partitions.into_iter();
                let target =
                    topics.map(|topic| (topic.topic_id, topic.partitions.into_iter().collect()));
                self.targets.insert(id, target.collect());
            }
            Change::Target(id, None) => drop(remove_and_shrink(&mut self.targets, &id)),
            Change::Current(id, Some(value)) => {
                let progress = Progress {
                    epoch: value.member_epoch,
                    previous: value.previous_member_epoch,
                    ..Progress::default()
                };
                let topics = value.assigned_partitions.into_iter();
                let assigned =
                    topics.map(|topic| (topic.topic_id, topic.partitions.into_iter().collect()));
                self.current
                    .insert(id, MemberAssignment { progress, assigned: assigned.collect() });
            }
            Change::Current(id, None) => drop(remove_and_shrink(&mut self.current, &id)),
        }
    }

    /// Makes the next heartbeat check the group's topics again.
    pub(crate) fn invalidate(&mut self) {
        self.refreshed = None;
    }

    fn is_initializing(&self, (topic, partition): (Uuid, i32)) -> bool {
        self.initializing.get(&topic).is_some_and(|partitions| partitions.contains(&partition))
    }

    pub(crate) fn state(&self) -> &'static str {
        if self.members.is_empty() { "Empty" } else { "Stable" }
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::messages::ShareGroupStatePartitionMetadataValue;

    use super::*;

    #[test]
    fn an_initialized_partition_is_not_initialized_again() {
        let topics = vec![TopicPartitionsInfo { partitions: vec![0], ..Default::default() }];
        let value = ShareGroupStatePartitionMetadataValue {
            initializing_topics: topics.clone(),
            initialized_topics: topics,
            ..Default::default()
        };
        let mut group = ShareGroup::default();
        group.apply(ShareGroupChange::StatePartitions(Some(value)));
        assert_eq!((group.initializing.len(), group.initialized.len()), (0, 1));
    }
}
