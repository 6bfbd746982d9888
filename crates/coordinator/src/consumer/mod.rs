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
mod subscription;

use std::collections::{BTreeMap, BTreeSet};

use bytestring::ByteString;
use ottla_protocol::ids::Monotonic;
use ottla_protocol::messages::ConsumerGroupMemberMetadataValue;
use ottla_protocol::{ErrorCode, Uuid};

pub use assignor::Assignor;
pub(crate) use assignor::MemberSpec;
pub(crate) use describe::describe_error;
pub(crate) use records::{Change, change, group_tombstones};
pub use subscription::TopicFilter;
pub(crate) use subscription::metadata_hash;

use crate::classic::Protocols;
use crate::commit::Committer;
use crate::heartbeat::{INITIAL_GROUP_EPOCH, STATIC_LEAVE_EPOCH};
use crate::machine::LogRecord;

/// Partition indexes by topic id.
pub(crate) type Partitions = BTreeMap<Uuid, BTreeSet<i32>>;
/// Partitions by topic, with the epochs in which they were assigned.
pub(crate) type Assigned = BTreeMap<Uuid, BTreeMap<i32, i32>>;
/// The topics that each regular expression of a group matches.
pub(crate) type ResolvedRegexes = BTreeMap<ByteString, Vec<ByteString>>;

/// A group of the consumer protocol.
#[derive(Debug)]
pub(crate) struct ConsumerGroup {
    /// Grows with each change that calls for new targets.
    epoch: i32,
    /// Of the topics that it reads.
    metadata_hash: i64,
    /// The epoch for which the targets were computed.
    assignment_epoch: i32,
    /// When that was, in milliseconds since 1970; 0: the next targets need not wait.
    assigned_at: i64,
    members: BTreeMap<ByteString, ConsumerGroupMemberMetadataValue>,
    targets: BTreeMap<ByteString, Partitions>,
    current: BTreeMap<ByteString, MemberAssignment>,
    regexes: ResolvedRegexes,
    /// The member that owns each partition, including partitions that are pending revocation.
    owners: BTreeMap<(Uuid, i32), ByteString>,
    /// Member ids by instance id.
    instances: BTreeMap<ByteString, ByteString>,
    /// Which metadata the group was last compared with; not stored.
    refreshed_image: u64,
    /// When the group's regexes were last resolved. Not persisted.
    resolved: Monotonic,
}

/// A member's progress in reconciling with its target assignment (KIP-848).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum MemberState {
    #[default]
    Stable = 0,
    /// It has to give partitions back.
    Unrevoked = 1,
    /// Others have yet to give back partitions that it is to have.
    Unreleased = 2,
}

impl MemberState {
    fn from_number(number: i8) -> Self {
        match number {
            1 => Self::Unrevoked,
            2 => Self::Unreleased,
            _ => Self::Stable,
        }
    }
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

impl Default for ConsumerGroup {
    fn default() -> Self {
        Self {
            epoch: INITIAL_GROUP_EPOCH,
            metadata_hash: 0,
            assignment_epoch: INITIAL_GROUP_EPOCH,
            assigned_at: 0,
            members: BTreeMap::new(),
            targets: BTreeMap::new(),
            current: BTreeMap::new(),
            regexes: BTreeMap::new(),
            owners: BTreeMap::new(),
            instances: BTreeMap::new(),
            refreshed_image: 0,
            resolved: Monotonic(0),
        }
    }
}

impl ConsumerGroup {
    /// How many are in it, and its epoch.
    pub(crate) fn size(&self) -> (usize, i32) {
        (self.members.len(), self.epoch)
    }

    /// The member whose rebalance timeout a record restarts (with the milliseconds) or stops.
    /// A classic member's timeout starts and stops with its requests instead.
    pub(crate) fn revocation<'a>(
        &self,
        change: &'a Change,
    ) -> Option<(&'a ByteString, Option<i32>)> {
        match change {
            Change::Current(id, None) => Some((id, None)),
            Change::Current(id, Some(current)) if !self.is_classic(id) => {
                let timeout_ms = self.members.get(id)?.rebalance_timeout_ms;
                Some((id, (current.state == MemberState::Unrevoked).then_some(timeout_ms)))
            }
            _ => None,
        }
    }

    /// Replays one of the group's records.
    pub(crate) fn apply(&mut self, change: Change) {
        match change {
            Change::Group(Some(value)) => {
                self.epoch = value.epoch;
                self.metadata_hash = value.metadata_hash;
            }
            Change::Assignment(Some(value)) => {
                self.assignment_epoch = value.assignment_epoch;
                self.assigned_at = value.assignment_timestamp;
            }
            Change::Group(None) | Change::Assignment(None) => {}
            Change::Member(id, value) => self.apply_member(id, value.map(|value| *value)),
            Change::Target(id, Some(target)) => drop(self.targets.insert(id, target)),
            Change::Target(id, None) => drop(self.targets.remove(&id)),
            Change::Current(id, current) => self.apply_current(id, current),
            Change::Regex(text, Some(topics)) => drop(self.regexes.insert(text, topics)),
            Change::Regex(text, None) => drop(self.regexes.remove(&text)),
        }
    }

    fn apply_member(&mut self, id: ByteString, value: Option<ConsumerGroupMemberMetadataValue>) {
        if let Some(old) = self.members.remove(&id)
            && let Some(instance) = old.instance_id
            && self.instances.get(&instance) == Some(&id)
        {
            self.instances.remove(&instance);
        }
        if let Some(mut value) = value {
            value.subscribed_topic_names.sort_unstable();
            if let Some(instance) = &value.instance_id {
                self.instances.insert(instance.clone(), id.clone());
            }
            self.members.insert(id, value);
        }
    }

    fn apply_current(&mut self, id: ByteString, current: Option<MemberAssignment>) {
        let partitions = |current: &MemberAssignment| -> Vec<(Uuid, i32)> {
            let topics = current.assigned.iter().chain(&current.revoking);
            topics.flat_map(|(topic, p)| p.keys().map(|partition| (*topic, *partition))).collect()
        };
        if let Some(old) = self.current.remove(&id) {
            for key in partitions(&old) {
                if self.owners.get(&key) == Some(&id) {
                    self.owners.remove(&key);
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

    /// The records that delete the group with its members, but not its offsets.
    pub(crate) fn tombstones(&self, id: &ByteString) -> Vec<LogRecord> {
        let members = self.members.keys().flat_map(|member| records::member_tombstones(id, member));
        let regexes = self.regexes.keys().map(|text| records::regex_tombstone(id, text));
        members.chain(regexes).chain(group_tombstones(id)).collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// The group's state, as ListGroups and ConsumerGroupDescribe report it (KIP-848).
    pub(crate) fn state(&self) -> &'static str {
        let is_stable = |id: &ByteString| {
            self.current.get(id).is_some_and(|current| {
                current.state == MemberState::Stable && current.epoch == self.assignment_epoch
            })
        };
        if self.members.is_empty() {
            "Empty"
        } else if self.epoch > self.assignment_epoch {
            "Assigning"
        } else if self.members.keys().all(is_stable) {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    pub(crate) fn is_subscribed_to(&self, topic: &str) -> bool {
        let names = self.members.values().flat_map(|member| &member.subscribed_topic_names);
        names.chain(self.regexes.values().flatten()).any(|name| *name == topic)
    }

    /// Whether a commit may go on; [`ConsumerGroup::may_commit`] has the last word on each
    /// partition.
    pub(crate) fn check_commit(&self, committer: &Committer<'_>) -> Result<(), ErrorCode> {
        if (committer.generation < 0 && self.members.is_empty())
            || committer.is_anonymous_producer()
        {
            return Ok(());
        }
        let current = self.current.get(committer.member_id).ok_or(ErrorCode::UnknownMemberId)?;
        if !self.is_classic(committer.member_id) {
            committer.check_epoch_version()?;
        }
        if committer.generation > current.epoch { Err(self.stale(committer)) } else { Ok(()) }
    }

    /// A member that has not heard of its new epoch commits what it has had since then.
    pub(crate) fn may_commit(
        &self,
        committer: &Committer<'_>,
        topic: Uuid,
        partition: i32,
    ) -> Result<(), ErrorCode> {
        let Some(current) = self.current.get(committer.member_id) else { return Ok(()) };
        let epoch = |assigned: &Assigned| assigned.get(&topic)?.get(&partition).copied();
        let since = epoch(&current.assigned).or_else(|| epoch(&current.revoking));
        if committer.generation == current.epoch
            || since.is_some_and(|since| committer.generation >= since)
        {
            Ok(())
        } else {
            Err(self.stale(committer))
        }
    }

    pub(crate) fn member_epoch(&self, member: &str) -> Option<i32> {
        self.current.get(member).map(|current| current.epoch)
    }

    /// The protocols of a classic member. If it repeated a name, the first entry counts.
    pub(crate) fn classic_protocols(&self, member: &str) -> Option<Protocols> {
        let classic = self.members.get(member)?.classic_member_metadata.as_ref()?;
        let mut seen = BTreeSet::new();
        let distinct = classic.supported_protocols.iter().filter(|p| seen.insert(&p.name));
        Some(distinct.map(|p| (p.name.clone(), p.metadata.clone())).collect())
    }

    /// Whether a member speaks the classic protocol.
    pub(crate) fn is_classic(&self, member: &str) -> bool {
        self.members.get(member).is_some_and(|member| member.classic_member_metadata.is_some())
    }

    fn stale(&self, committer: &Committer<'_>) -> ErrorCode {
        if self.is_classic(committer.member_id) {
            ErrorCode::IllegalGeneration
        } else {
            committer.stale_epoch()
        }
    }
}
