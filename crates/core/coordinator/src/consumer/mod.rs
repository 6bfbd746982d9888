//! Consumer groups (KIP-848), like Kafka's `ConsumerGroup`. The coordinator computes a target
//! assignment, and each member reconciles with it through its own heartbeats.
//!
//! A heartbeat only produces records: persistent state changes in [`ConsumerGroup::apply`], both
//! when serving and when loading. A partition has at most one owner at any time.

mod assignor;
mod describe;
mod downgrade;
mod heartbeat;
mod migration;
mod reconcile;
mod records;
mod regex_scan;
mod regexes;
mod subscription;

use std::collections::{BTreeMap, BTreeSet};

use bytestring::ByteString;
use ottla_protocol::Uuid;
use ottla_protocol::messages::ConsumerGroupMemberMetadataValue;

pub use assignor::Assignor;
pub(crate) use assignor::MemberSpec;
pub(crate) use describe::describe_error;
pub(crate) use records::{Change, change, group_tombstones};
pub use regexes::TopicFilter;

use self::regexes::Resolution;
use self::subscription::Subscriptions;
use crate::classic::Protocols;
use crate::counts::Counts;
use crate::machine::{LogRecord, remove_and_shrink};
use crate::membership::{GroupEpochs, MemberState, Membership, Progress};

/// Partition indexes by topic id.
pub(crate) type Partitions = BTreeMap<Uuid, BTreeSet<i32>>;
/// A member's partitions, by topic id. Each partition index maps to the epoch in which the member
/// got the partition.
pub(crate) type Assigned = BTreeMap<Uuid, BTreeMap<i32, i32>>;
/// The topics that each regular expression of a group matches.
pub(crate) type ResolvedRegexes = BTreeMap<ByteString, Vec<ByteString>>;

/// A consumer group: a group that uses the KIP-848 rebalance protocol.
#[derive(Debug, Default)]
pub(crate) struct ConsumerGroup {
    pub(crate) epochs: GroupEpochs,
    /// The hash of the subscribed topics' metadata at the current group epoch.
    metadata_hash: i64,
    members: BTreeMap<ByteString, ConsumerGroupMemberMetadataValue>,
    targets: BTreeMap<ByteString, Partitions>,
    current: BTreeMap<ByteString, MemberAssignment>,
    regexes: ResolvedRegexes,
    /// The member that owns each partition, including partitions that are pending revocation.
    owners: BTreeMap<(Uuid, i32), ByteString>,
    /// Member ids by instance id.
    instances: BTreeMap<ByteString, ByteString>,
    subscriptions: Subscriptions,
    /// The number of classic-protocol members, and how many of them support each protocol.
    classic_members: usize,
    protocols: Counts,
    /// The `Topics::version` for which `metadata_hash` is known to be right. It is not persisted.
    refreshed: Option<u64>,
    resolution: Option<Box<Resolution>>,
}

/// A member's current assignment, with its epochs and reconciliation state.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct MemberAssignment {
    /// The member epoch: the assignment epoch that the member has reached, or 0 for a new member.
    epoch: i32,
    /// The previous member epoch, which the member sends again if it missed a response.
    previous: i32,
    state: MemberState,
    assigned: Assigned,
    /// The partitions that are pending revocation.
    revoking: Assigned,
}

impl Membership for ConsumerGroup {
    type Member = ConsumerGroupMemberMetadataValue;
    const FENCED_ADVICE: &str = "abandon its partitions and rejoin";

    fn members(&self) -> &BTreeMap<ByteString, Self::Member> {
        &self.members
    }

    fn epochs(&self) -> GroupEpochs {
        self.epochs
    }

    fn progress(&self, member_id: &str) -> Option<Progress> {
        let MemberAssignment { epoch, previous, state, .. } = *self.current.get(member_id)?;
        Some(Progress { epoch, previous, state })
    }

    fn rebalance_timeout_ms(&self, member_id: &str) -> Option<i32> {
        Some(self.members.get(member_id)?.rebalance_timeout_ms)
    }

    fn static_member(&self, instance_id: &str) -> Option<&ByteString> {
        self.instances.get(instance_id)
    }

    fn classic_session_ms(&self, member_id: &str) -> Option<i32> {
        Some(self.members.get(member_id)?.classic_member_metadata.as_ref()?.session_timeout_ms)
    }
}

impl ConsumerGroup {
    /// Replays one of the group's records.
    pub(crate) fn apply(&mut self, change: Change) {
        match change {
            Change::Group(Some(value)) => {
                self.epochs.group = value.epoch;
                self.metadata_hash = value.metadata_hash;
            }
            Change::Assignment(Some(value)) => {
                self.epochs.assignment = value.assignment_epoch;
                self.epochs.assigned_at = value.assignment_timestamp;
            }
            Change::Group(None) | Change::Assignment(None) => {}
            Change::Member(id, value) => self.apply_member(id, value.map(|value| *value)),
            Change::Target(id, Some(target)) => drop(self.targets.insert(id, target)),
            Change::Target(id, None) => drop(remove_and_shrink(&mut self.targets, &id)),
            Change::Current(id, current) => self.apply_current(id, current),
            Change::Regex(text, Some(topics)) => drop(self.regexes.insert(text, topics)),
            Change::Regex(text, None) => drop(remove_and_shrink(&mut self.regexes, &text)),
        }
        if self.subscriptions.regexes.is_empty() {
            self.resolution = None;
        }
    }

    /// Makes the next heartbeat check the group's topics and regexes again.
    pub(crate) fn invalidate(&mut self) {
        self.refreshed = None;
        if let Some(resolution) = &mut self.resolution {
            resolution.invalidate();
        }
    }

    fn apply_member(&mut self, id: ByteString, value: Option<ConsumerGroupMemberMetadataValue>) {
        if let Some(old) = remove_and_shrink(&mut self.members, &id) {
            self.subscriptions.remove(&old);
            self.classic_members -= usize::from(old.classic_member_metadata.is_some());
            self.protocols.remove(protocol_names(&old));
            if let Some(instance) = old.instance_id
                && self.instances.get(&instance) == Some(&id)
            {
                remove_and_shrink(&mut self.instances, &instance);
            }
        }
        if let Some(mut value) = value {
            value.subscribed_topic_names.sort_unstable();
            if let Some(instance) = &value.instance_id {
                self.instances.insert(instance.clone(), id.clone());
            }
            self.subscriptions.add(&value);
            self.classic_members += usize::from(value.classic_member_metadata.is_some());
            self.protocols.add(protocol_names(&value));
            self.members.insert(id, value);
        }
    }

    fn apply_current(&mut self, id: ByteString, current: Option<MemberAssignment>) {
        let partitions = |current: &MemberAssignment| -> Vec<(Uuid, i32)> {
            let topics = current.assigned.iter().chain(&current.revoking);
            topics.flat_map(|(topic, p)| p.keys().map(|partition| (*topic, *partition))).collect()
        };
        if let Some(old) = remove_and_shrink(&mut self.current, &id) {
            for key in partitions(&old) {
                if self.owners.get(&key) == Some(&id) {
                    remove_and_shrink(&mut self.owners, &key);
                }
            }
        }
        if let Some(current) = current {
            for key in partitions(&current) {
                self.owners.insert(key, id.clone());
            }
            self.current.insert(id, current);
        }
    }

    /// Builds the tombstones that delete the group and its members. The committed offsets remain.
    pub(crate) fn tombstones(&self, id: &ByteString) -> Vec<LogRecord> {
        let members = self.members.keys().flat_map(|member| records::member_tombstones(id, member));
        let regexes = self.regexes.keys().map(|text| records::regex_tombstone(id, text));
        members.chain(regexes).chain(group_tombstones(id)).collect()
    }

    /// The group's state, as ListGroups and ConsumerGroupDescribe report it (KIP-848).
    pub(crate) fn state(&self) -> &'static str {
        self.reconciliation_state()
    }

    pub(crate) fn is_subscribed_to(&self, topic: &str) -> bool {
        let has =
            |names: &Vec<ByteString>| names.binary_search_by(|name| (**name).cmp(topic)).is_ok();
        self.subscriptions.topics.get(topic) > 0 || self.regexes.values().any(has)
    }

    /// The names of all subscribed topics, including topics that do not exist.
    fn subscribed_names(&self) -> BTreeSet<&ByteString> {
        subscription::names(&self.subscriptions.topics.current(), &self.regexes)
    }

    /// The epoch in which a member got a partition; `None` if the member does not own it.
    pub(crate) fn assigned_since(
        &self,
        member_id: &str,
        topic: Uuid,
        partition: i32,
    ) -> Option<i32> {
        let current = self.current.get(member_id)?;
        let epoch = |assigned: &Assigned| assigned.get(&topic)?.get(&partition).copied();
        epoch(&current.assigned).or_else(|| epoch(&current.revoking))
    }

    /// Returns the protocols that a classic-protocol member supports. If several protocols have the
    /// same name, only the first is kept.
    pub(crate) fn classic_protocols(&self, member: &str) -> Option<Protocols> {
        let classic = self.members.get(member)?.classic_member_metadata.as_ref()?;
        let mut seen = BTreeSet::new();
        let distinct = classic.supported_protocols.iter().filter(|p| seen.insert(&p.name));
        Some(distinct.map(|p| (p.name.clone(), p.metadata.clone())).collect())
    }
}

fn protocol_names(member: &ConsumerGroupMemberMetadataValue) -> BTreeSet<&ByteString> {
    let protocols =
        member.classic_member_metadata.iter().flat_map(|classic| &classic.supported_protocols);
    protocols.map(|protocol| &protocol.name).collect()
}
