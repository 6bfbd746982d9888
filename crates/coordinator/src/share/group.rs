//! Share groups as their coordinator knows them (KIP-932): members, who is to read which partition,
//! and for which partitions the state of the group exists.
//!
//! A group is what its records say, like a consumer group. There is nothing to give back: a member
//! may read from the moment it is told, and several read one partition.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::Bytes;
use bytestring::ByteString;
use ottla_metadata::Image;
use ottla_protocol::codec::{DecodeError, LogRecord as _, decode_exact};
use ottla_protocol::ids::Now;
use ottla_protocol::messages::share_group_current_member_assignment_value::TopicPartitions as Current;
use ottla_protocol::messages::share_group_describe_response::{
    Assignment as DescribedAssignment, DescribedGroup, Member as DescribedMember,
    TopicPartitions as DescribedPartitions,
};
use ottla_protocol::messages::share_group_heartbeat_response::{Assignment, TopicPartitions};
use ottla_protocol::messages::share_group_state_partition_metadata_value::TopicPartitionsInfo;
use ottla_protocol::messages::share_group_target_assignment_member_value::TopicPartition as Target;
use ottla_protocol::messages::{
    ShareGroupCurrentMemberAssignmentKey, ShareGroupCurrentMemberAssignmentValue,
    ShareGroupHeartbeatRequest as Request, ShareGroupHeartbeatResponse,
    ShareGroupMemberMetadataKey, ShareGroupMemberMetadataValue as Member, ShareGroupMetadataKey,
    ShareGroupMetadataValue, ShareGroupStatePartitionMetadataKey,
    ShareGroupStatePartitionMetadataValue, ShareGroupTargetAssignmentMemberKey,
    ShareGroupTargetAssignmentMemberValue, ShareGroupTargetAssignmentMetadataKey,
    ShareGroupTargetAssignmentMetadataValue,
};
use ottla_protocol::{ErrorCode, Uuid};

use super::state::ShareKey;
use crate::command::{GroupAction, Output};
use crate::consumer::{MemberSpec, Partitions, metadata_hash};
use crate::heartbeat::{INITIAL_GROUP_EPOCH, JOIN_EPOCH, Rejection};
use crate::machine::{CommandContext, LogRecord, detach, detach_bytes};
use crate::records::{read_value, record, tombstone};
use crate::shard::GroupShard;
use crate::timers::{RETRY_MS, Timer};

const VERSION: i16 = 0;
const LEAVE_EPOCH: i32 = -1;
/// The name of the only assignor for share groups.
const ASSIGNOR: ByteString = ByteString::from_static("simple");
/// The interval between attempts to initialize share partition state.
const INITIALIZE_RETRY_MS: i64 = 500;

/// The amount added to the group epoch after FENCED_STATE_EPOCH, to exceed the state epoch that a
/// deleted group with the same id left behind.
const EPOCH_JUMP: i32 = 1_000;

/// A share group's members, assignments and share partitions.
#[derive(Debug)]
pub(crate) struct ShareGroup {
    epoch: i32,
    metadata_hash: i64,
    assignment_epoch: i32,
    /// When the targets were computed, in milliseconds since 1970; 0: the next ones need not wait.
    assigned_at: i64,
    members: BTreeMap<ByteString, Member>,
    targets: BTreeMap<ByteString, Partitions>,
    current: BTreeMap<ByteString, MemberAssignment>,
    /// The partitions whose state the share coordinator has initialized. Only these are assigned.
    initialized: Partitions,
    /// The partitions whose state is being initialized.
    initializing: Partitions,
    /// The partitions in `initializing` that the share coordinator has confirmed. Not persisted.
    confirmed: Partitions,
    /// Which metadata the group was last compared with; not stored.
    refreshed_image: u64,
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

/// The epoch of a member, and the one before.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Epochs {
    now: i32,
    before: i32,
}

/// A share group member's epochs and current assignment.
#[derive(Debug, Clone, Default)]
struct MemberAssignment {
    epochs: Epochs,
    /// What it was told to read.
    assigned: Partitions,
}

impl Default for ShareGroup {
    fn default() -> Self {
        Self {
            epoch: INITIAL_GROUP_EPOCH,
            metadata_hash: 0,
            assignment_epoch: INITIAL_GROUP_EPOCH,
            assigned_at: 0,
            members: BTreeMap::new(),
            targets: BTreeMap::new(),
            current: BTreeMap::new(),
            initialized: Partitions::new(),
            initializing: Partitions::new(),
            confirmed: Partitions::new(),
            refreshed_image: 0,
        }
    }
}

/// A decoded record of a share group. A value of `None` is a tombstone.
#[derive(Debug)]
pub(crate) enum ShareGroupChange {
    Group(Option<ShareGroupMetadataValue>),
    Member(ByteString, Option<Member>),
    Assignment(Option<ShareGroupTargetAssignmentMetadataValue>),
    Target(ByteString, Option<ShareGroupTargetAssignmentMemberValue>),
    Current(ByteString, Option<ShareGroupCurrentMemberAssignmentValue>),
    StatePartitions(Option<ShareGroupStatePartitionMetadataValue>),
}

/// Decodes a record and its group id. Returns `None` if `kind` is not a share group record type.
pub(crate) fn share_group_change(
    kind: i16,
    key: &Bytes,
    value: Option<&Bytes>,
) -> Result<Option<(ByteString, ShareGroupChange)>, DecodeError> {
    use ShareGroupChange as Change;
    let (key, value) = (detach_bytes(key), value.map(detach_bytes));
    let value = value.as_ref();
    Ok(Some(match kind {
        ShareGroupMetadataKey::TYPE => {
            let key: ShareGroupMetadataKey = decode_exact(key, VERSION)?;
            (key.group_id, Change::Group(read_value(value)?))
        }
        ShareGroupMemberMetadataKey::TYPE => {
            let key: ShareGroupMemberMetadataKey = decode_exact(key, VERSION)?;
            (key.group_id, Change::Member(key.member_id, read_value(value)?))
        }
        ShareGroupTargetAssignmentMetadataKey::TYPE => {
            let key: ShareGroupTargetAssignmentMetadataKey = decode_exact(key, VERSION)?;
            (key.group_id, Change::Assignment(read_value(value)?))
        }
        ShareGroupTargetAssignmentMemberKey::TYPE => {
            let key: ShareGroupTargetAssignmentMemberKey = decode_exact(key, VERSION)?;
            (key.group_id, Change::Target(key.member_id, read_value(value)?))
        }
        ShareGroupCurrentMemberAssignmentKey::TYPE => {
            let key: ShareGroupCurrentMemberAssignmentKey = decode_exact(key, VERSION)?;
            (key.group_id, Change::Current(key.member_id, read_value(value)?))
        }
        ShareGroupStatePartitionMetadataKey::TYPE => {
            let key: ShareGroupStatePartitionMetadataKey = decode_exact(key, VERSION)?;
            (key.group_id, Change::StatePartitions(read_value(value)?))
        }
        _ => return Ok(None),
    }))
}

/// Encodes the records of one share group and adds them to `to`.
struct Records<'a> {
    group: &'a ByteString,
    to: &'a mut Vec<LogRecord>,
}

impl Records<'_> {
    fn group(&mut self, epoch: i32, metadata_hash: i64) {
        let key = ShareGroupMetadataKey { group_id: self.group.clone() };
        let value = ShareGroupMetadataValue { epoch, metadata_hash, ..Default::default() };
        self.to.push(record(&key, Some(&value)));
    }

    fn member(&mut self, id: &ByteString, value: Option<&Member>) {
        let (group_id, member_id) = (self.group.clone(), id.clone());
        self.to.push(record(&ShareGroupMemberMetadataKey { group_id, member_id }, value));
    }

    fn assignment(&mut self, assignment_epoch: i32, at: i64) {
        let key = ShareGroupTargetAssignmentMetadataKey { group_id: self.group.clone() };
        let value = ShareGroupTargetAssignmentMetadataValue {
            assignment_epoch,
            assignment_timestamp: at,
            ..Default::default()
        };
        self.to.push(record(&key, Some(&value)));
    }

    fn target(&mut self, id: &ByteString, target: Option<&Partitions>) {
        let (group_id, member_id) = (self.group.clone(), id.clone());
        let value = target.map(|target| ShareGroupTargetAssignmentMemberValue {
            topic_partitions: target
                .iter()
                .map(|(topic, partitions)| Target {
                    topic_id: *topic,
                    partitions: partitions.iter().copied().collect(),
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        });
        let key = ShareGroupTargetAssignmentMemberKey { group_id, member_id };
        self.to.push(record(&key, value.as_ref()));
    }

    fn current(&mut self, id: &ByteString, current: Option<(Epochs, &Partitions)>) {
        let (group_id, member_id) = (self.group.clone(), id.clone());
        let value = current.map(|(epochs, target)| ShareGroupCurrentMemberAssignmentValue {
            member_epoch: epochs.now,
            previous_member_epoch: epochs.before,
            state: 0,
            assigned_partitions: target
                .iter()
                .map(|(topic, partitions)| Current {
                    topic_id: *topic,
                    partitions: partitions.iter().copied().collect(),
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        });
        let key = ShareGroupCurrentMemberAssignmentKey { group_id, member_id };
        self.to.push(record(&key, value.as_ref()));
    }

    fn state_partitions(
        &mut self,
        image: &Image,
        initializing: &Partitions,
        initialized: &Partitions,
    ) {
        let info = |partitions: &Partitions| -> Vec<TopicPartitionsInfo> {
            let topics = partitions.iter().map(|(topic, partitions)| TopicPartitionsInfo {
                topic_id: *topic,
                topic_name: image
                    .topic_by_id(*topic)
                    .map(|t| (&*t.name).into())
                    .unwrap_or_default(),
                partitions: partitions.iter().copied().collect(),
                ..Default::default()
            });
            topics.collect()
        };
        let key = ShareGroupStatePartitionMetadataKey { group_id: self.group.clone() };
        let value = ShareGroupStatePartitionMetadataValue {
            initializing_topics: info(initializing),
            initialized_topics: info(initialized),
            ..Default::default()
        };
        self.to.push(record(&key, Some(&value)));
    }

    fn member_tombstones(&mut self, id: &ByteString) {
        self.current(id, None);
        self.target(id, None);
        self.member(id, None);
    }

    fn group_tombstones(&mut self) {
        let group_id = || self.group.clone();
        self.to.extend([
            tombstone(&ShareGroupTargetAssignmentMetadataKey { group_id: group_id() }),
            tombstone(&ShareGroupStatePartitionMetadataKey { group_id: group_id() }),
            tombstone(&ShareGroupMetadataKey { group_id: group_id() }),
        ]);
    }
}

fn check(request: &Request) -> Result<(), Rejection> {
    let invalid = |message: &str| Err(Rejection::invalid(message));
    let joins = request.member_epoch == JOIN_EPOCH;
    if request.group_id.is_empty() {
        invalid("GroupId can't be empty.")
    } else if request.member_id.is_empty() {
        invalid("")
    } else if request.rack_id.as_ref().is_some_and(|rack| rack.is_empty()) {
        invalid("RackId can't be empty.")
    } else if request.member_epoch < LEAVE_EPOCH {
        invalid("MemberEpoch is invalid.")
    } else if joins && request.subscribed_topic_names.as_ref().is_none_or(Vec::is_empty) {
        invalid("SubscribedTopicNames must be set in first request.")
    } else {
        Ok(())
    }
}

impl ShareGroup {
    /// How many are in it, and its epoch.
    pub(crate) fn size(&self) -> (usize, i32) {
        (self.members.len(), self.epoch)
    }

    /// Replays one of the group's records.
    pub(crate) fn apply(&mut self, change: ShareGroupChange) {
        use ShareGroupChange as Change;
        match change {
            Change::Group(Some(value)) => {
                (self.epoch, self.metadata_hash) = (value.epoch, value.metadata_hash);
            }
            Change::Assignment(Some(value)) => {
                self.assignment_epoch = value.assignment_epoch;
                self.assigned_at = value.assignment_timestamp;
            }
            Change::StatePartitions(Some(value)) => {
                let sets = |topics: Vec<TopicPartitionsInfo>| -> Partitions {
                    let set =
                        |t: TopicPartitionsInfo| (t.topic_id, BTreeSet::from_iter(t.partitions));
                    topics.into_iter().map(set).collect()
                };
                self.initialized = sets(value.initialized_topics);
                self.initializing = sets(value.initializing_topics);
                // Force a metadata refresh, so that the next heartbeat assigns newly initialized
                // partitions.
                self.refreshed_image = 0;
            }
            Change::Group(None) | Change::Assignment(None) | Change::StatePartitions(None) => {}
            Change::Member(id, Some(value)) => drop(self.members.insert(id, value)),
            Change::Member(id, None) => drop(self.members.remove(&id)),
            Change::Target(id, Some(value)) => {
                let topics = value.topic_partitions.into_iter();
                let target =
                    topics.map(|topic| (topic.topic_id, topic.partitions.into_iter().collect()));
                self.targets.insert(id, target.collect());
            }
            Change::Target(id, None) => drop(self.targets.remove(&id)),
            Change::Current(id, Some(value)) => {
                let epochs =
                    Epochs { now: value.member_epoch, before: value.previous_member_epoch };
                let topics = value.assigned_partitions.into_iter();
                let assigned =
                    topics.map(|topic| (topic.topic_id, topic.partitions.into_iter().collect()));
                self.current.insert(id, MemberAssignment { epochs, assigned: assigned.collect() });
            }
            Change::Current(id, None) => drop(self.current.remove(&id)),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub(crate) fn state(&self) -> &'static str {
        if self.members.is_empty() { "Empty" } else { "Stable" }
    }

    /// The initialization requests that the share coordinator has yet to confirm. A partition that
    /// was added to an initialized topic starts at offset 0; others follow
    /// `share.auto.offset.reset`.
    fn initialize_actions(&self, group: &ByteString) -> Vec<GroupAction> {
        let partitions = self.initializing.iter().flat_map(|(topic, partitions)| {
            let start_offset = if self.initialized.contains_key(topic) { 0 } else { -1 };
            let confirmed = self.confirmed.get(topic);
            let left = partitions
                .iter()
                .filter(move |p| confirmed.is_none_or(|confirmed| !confirmed.contains(p)));
            left.map(move |partition| (*topic, *partition, start_offset))
        });
        let action = |(topic_id, partition, start_offset)| GroupAction::BeginShare {
            key: ShareKey { group: group.clone(), topic_id, partition },
            state_epoch: self.epoch,
            start_offset,
        };
        partitions.map(action).collect()
    }

    /// The keys of all initialized and initializing share partitions.
    fn keys(&self, group: &ByteString) -> Vec<ShareKey> {
        let topics = self.initialized.iter().chain(&self.initializing);
        let keys = topics.flat_map(|(topic_id, partitions)| {
            partitions.iter().map(|partition| ShareKey {
                group: group.clone(),
                topic_id: *topic_id,
                partition: *partition,
            })
        });
        keys.collect()
    }
}

impl GroupShard {
    pub(crate) fn share_heartbeat(
        &mut self,
        request: &Request,
        ctx: &CommandContext,
        out: &mut Output,
    ) -> ShareGroupHeartbeatResponse {
        self.try_share_heartbeat(request, ctx, out).unwrap_or_else(|Rejection(error, message)| {
            out.records.clear();
            ShareGroupHeartbeatResponse {
                error_code: error.code(),
                error_message: (!message.is_empty()).then(|| message.into()),
                ..Default::default()
            }
        })
    }

    fn try_share_heartbeat(
        &mut self,
        request: &Request,
        ctx: &CommandContext,
        out: &mut Output,
    ) -> Result<ShareGroupHeartbeatResponse, Rejection> {
        check(request)?;
        let (group_id, member_id) = (&request.group_id, &request.member_id);
        let joins = request.member_epoch == JOIN_EPOCH;
        let fresh = ShareGroup::default();
        let group_not_found = || {
            let message = format!("Group {group_id} not found, or it is not a share group.");
            Rejection(ErrorCode::GroupIdNotFound, message)
        };
        let group = match self.shares.get(group_id) {
            Some(group) => group,
            None if !joins || self.has_non_share_group(group_id) => return Err(group_not_found()),
            None if self.groups_count() >= self.config.groups_max => {
                return Err(Rejection::group_limit());
            }
            None => &fresh,
        };
        let before = group.members.get(member_id);
        let size_max = self.config.share.size_max;
        if before.is_none()
            && request.member_epoch != LEAVE_EPOCH
            && group.members.len() >= size_max
        {
            return Err(Rejection::group_full(size_max));
        }
        if before.is_none() && !joins {
            return Err(Rejection::unknown_member(group_id, member_id));
        }
        let image = self.topics.image();
        if request.member_epoch == LEAVE_EPOCH {
            let response = ShareGroupHeartbeatResponse {
                member_id: Some(member_id.clone()),
                member_epoch: LEAVE_EPOCH,
                ..Default::default()
            };
            let mut records = Records { group: group_id, to: &mut out.records };
            group.remove(&mut records, member_id, &image);
            return Ok(response);
        }
        let epochs = group.current.get(member_id).map_or(Epochs::default(), |one| one.epochs);
        if !joins && ![epochs.now, epochs.before].contains(&request.member_epoch) {
            let message = format!(
                "The member epoch {} does not match the current epoch {}. The member must rejoin.",
                request.member_epoch, epochs.now
            );
            return Err(Rejection(ErrorCode::FencedMemberEpoch, message));
        }
        let times = self.config.share.of(&image, group_id);
        let changes = self.topics.changes();
        let plan = Plan {
            group,
            image: &image,
            now: ctx.now,
            is_refreshed: group.refreshed_image == changes,
        };
        let mut records = Records { group: group_id, to: &mut out.records };
        let outcome = plan.execute(&mut records, request, ctx, times.assignment_ms);
        let response = ShareGroupHeartbeatResponse {
            member_id: Some(member_id.clone()),
            member_epoch: outcome.epoch,
            heartbeat_interval_ms: times.heartbeat_ms,
            assignment: outcome.assignment,
            ..Default::default()
        };
        let (group, member) = (detach(group_id), detach(member_id));
        if outcome.initializes {
            self.timers
                .set_if_absent(Timer::InitializeShareState(group.clone()), ctx.now.monotonic);
        }
        // Mark the metadata as refreshed only if nothing was written, because an append may fail.
        if out.records.is_empty()
            && let Some(known) = self.shares.get_mut(&group)
        {
            known.refreshed_image = changes;
        }
        let timer = Timer::Session { group, member };
        self.timers.set(timer, ctx.now.monotonic.plus_millis(times.session_ms.into()));
        Ok(response)
    }

    /// Whether a classic, consumer or streams group has this id.
    fn has_non_share_group(&self, id: &str) -> bool {
        self.groups.contains_key(id)
            || self.consumers.contains_key(id)
            || self.streams.contains_key(id)
    }

    /// Requests the initialization of a group's pending share partitions, and schedules a retry.
    pub(crate) fn initialize_share_partitions(
        &mut self,
        id: &ByteString,
        now: Now,
        out: &mut Output,
    ) {
        let Some(group) = self.shares.get(id) else { return };
        out.actions.extend(group.initialize_actions(id));
        if !group.initializing.is_empty() {
            let again = now.monotonic.plus_millis(INITIALIZE_RETRY_MS);
            self.timers.set(Timer::InitializeShareState(id.clone()), again);
        }
    }

    /// Handles the successful initialization of a share partition. A topic's partitions become
    /// assignable together; otherwise a retried partition would be mistaken for one that was added
    /// to the topic later, and start at offset 0.
    pub(crate) fn on_share_partition_initialized(&mut self, key: &ShareKey, out: &mut Output) {
        let Some(group) = self.shares.get_mut(&key.group) else { return };
        let mut initializing = group.initializing.clone();
        let Some(partitions) = initializing.remove(&key.topic_id) else { return };
        group.confirmed.entry(key.topic_id).or_default().insert(key.partition);
        if !group
            .confirmed
            .get(&key.topic_id)
            .is_some_and(|confirmed| partitions.is_subset(confirmed))
        {
            return;
        }
        group.confirmed.remove(&key.topic_id);
        let mut initialized = group.initialized.clone();
        initialized.entry(key.topic_id).or_default().extend(partitions);
        let mut records = Records { group: &key.group, to: &mut out.records };
        records.state_partitions(&self.topics.image(), &initializing, &initialized);
        if group.epoch <= group.assignment_epoch {
            // Reset the metadata hash: a coordinator of an earlier release computes a new
            // assignment only if the hash differs.
            records.group(group.epoch, 0);
        }
    }

    /// Handles FENCED_STATE_EPOCH for an initialization: raises the group epoch, so that a retry
    /// replaces the state that an earlier group with this id left behind.
    ///
    /// Deleting that state would be unsafe. A deposed coordinator gets the same error for the state
    /// that its successor initialized, but it cannot commit this record.
    pub fn share_state_fenced(&self, key: &ShareKey) -> crate::Output<Self> {
        let mut out = Output::default();
        if let Some(group) = self.shares.get(&key.group)
            && group.initializing.get(&key.topic_id).is_some_and(|all| all.contains(&key.partition))
        {
            let mut records = Records { group: &key.group, to: &mut out.records };
            records.group(group.epoch.saturating_add(EPOCH_JUMP), group.metadata_hash);
        }
        out
    }

    /// A member was silent too long. Returns whether there is such a group.
    pub(crate) fn fence_share_member(
        &mut self,
        group: &ByteString,
        member: &ByteString,
        now: Now,
        out: &mut Output,
    ) -> bool {
        let Some(known) = self.shares.get(group) else { return false };
        if known.members.contains_key(member) {
            let mut records = Records { group, to: &mut out.records };
            known.remove(&mut records, member, &self.topics.image());
            self.timers.retry_removal(group, member, now.monotonic);
        }
        true
    }

    /// After loading, gives each share group member a full session timeout, and resumes unfinished
    /// initializations.
    pub(crate) fn schedule_share_timers(&mut self, now: Now) {
        let image = self.topics.image();
        for (id, group) in &self.shares {
            let session = self.config.share.of(&image, id).session_ms;
            for member in group.members.keys() {
                let timer = Timer::Session { group: id.clone(), member: member.clone() };
                self.timers.set(timer, now.monotonic.plus_millis(session.into()));
            }
            if !group.initializing.is_empty() {
                self.timers.set(Timer::InitializeShareState(id.clone()), now.monotonic);
            }
        }
    }

    /// Implements [`crate::Command::UninitializeShareGroup`].
    pub(crate) fn uninitialize_share_group(
        &mut self,
        id: &ByteString,
        now: Now,
        out: &mut Output,
    ) -> Result<ShareGroupState, ErrorCode> {
        let state = self.share_group_state(id)?;
        if !state.is_empty || state.partitions.is_empty() {
            return Ok(state);
        }
        let group = self.shares.get_mut(id).ok_or(ErrorCode::GroupIdNotFound)?;
        group.confirmed.clear();
        let mut initializing = group.initializing.clone();
        for (topic, partitions) in &group.initialized {
            initializing.entry(*topic).or_default().extend(partitions);
        }
        let mut records = Records { group: id, to: &mut out.records };
        records.group(group.epoch.saturating_add(1), group.metadata_hash);
        records.state_partitions(&self.topics.image(), &initializing, &<_>::default());
        let retry_at = now.monotonic.plus_millis(RETRY_MS);
        self.timers.set(Timer::InitializeShareState(detach(id)), retry_at);
        Ok(state)
    }

    /// Deletes an empty share group. The broker has already deleted the state of its partitions, so
    /// only partitions that were initialized since then need a deletion request.
    pub(crate) fn delete_share_group(&self, id: &ByteString, out: &mut Output) {
        let Some(group) = self.shares.get(id) else { return };
        Records { group: id, to: &mut out.records }.group_tombstones();
        let keys = group.keys(id).into_iter();
        let initialized = keys.filter(|key| group.initialized.contains_key(&key.topic_id));
        out.actions.extend(initialized.map(GroupAction::EndShare));
    }

    /// Returns a share group's epoch, whether it is empty, and its share partitions.
    pub(crate) fn share_group_state(&self, id: &ByteString) -> Result<ShareGroupState, ErrorCode> {
        let group = self.shares.get(id).ok_or(ErrorCode::GroupIdNotFound)?;
        let (epoch, is_empty) = (group.epoch, group.is_empty());
        Ok(ShareGroupState { epoch, is_empty, partitions: group.keys(id) })
    }

    /// Records the partitions of an empty share group whose state was initialized or deleted by an
    /// administrator, and bumps the group epoch.
    pub(crate) fn change_share_group(
        &self,
        id: &ByteString,
        added: &[ShareKey],
        deleted: &[ShareKey],
        out: &mut Output,
    ) -> Result<(), ErrorCode> {
        let fresh = ShareGroup::default();
        let group = match self.shares.get(id) {
            Some(group) if !group.is_empty() => return Err(ErrorCode::NonEmptyGroup),
            Some(group) => group,
            None if self.has_non_share_group(id) => return Err(ErrorCode::GroupIdNotFound),
            None if added.is_empty() => return Ok(()),
            None => &fresh,
        };
        let (mut initializing, mut initialized) =
            (group.initializing.clone(), group.initialized.clone());
        for key in added.iter().chain(deleted) {
            for partitions in [&mut initializing, &mut initialized] {
                if let Some(of_topic) = partitions.get_mut(&key.topic_id) {
                    of_topic.remove(&key.partition);
                }
            }
        }
        for key in added {
            initialized.entry(key.topic_id).or_default().insert(key.partition);
        }
        initializing.retain(|_, partitions| !partitions.is_empty());
        initialized.retain(|_, partitions| !partitions.is_empty());
        let mut records = Records { group: id, to: &mut out.records };
        records.group(group.epoch.saturating_add(1), group.metadata_hash);
        records.state_partitions(&self.topics.image(), &initializing, &initialized);
        Ok(())
    }

    pub(crate) fn describe_share_group(&self, id: &ByteString) -> DescribedGroup {
        match self.shares.get(id) {
            _ if id.is_empty() => describe_error(id, ErrorCode::InvalidGroupId.code()),
            None => describe_error(id, ErrorCode::GroupIdNotFound.code()),
            Some(group) => group.describe(id, &self.topics.image()),
        }
    }
}

/// The inputs for computing the records of a heartbeat that joins or stays in the group.
struct Plan<'a> {
    group: &'a ShareGroup,
    image: &'a Image,
    now: Now,
    /// Whether the group has already been checked against the current metadata image.
    is_refreshed: bool,
}

struct Outcome {
    epoch: i32,
    assignment: Option<Assignment>,
    /// Whether share partitions are waiting to be initialized.
    initializes: bool,
}

impl Plan<'_> {
    fn execute(
        &self,
        records: &mut Records<'_>,
        request: &Request,
        ctx: &CommandContext,
        assignment_ms: i32,
    ) -> Outcome {
        let Self { group, image, .. } = self;
        let id = &request.member_id;
        let before = group.members.get(id);
        let mut member =
            before.cloned().unwrap_or_else(|| Member { rack_id: None, ..Default::default() });
        (member.client_id, member.client_host) = (ctx.client_id.clone(), ctx.client_host.clone());
        member.rack_id = request.rack_id.clone().or(member.rack_id);
        if let Some(names) = &request.subscribed_topic_names {
            member.subscribed_topic_names.clone_from(names);
            member.subscribed_topic_names.sort_unstable();
            member.subscribed_topic_names.dedup();
        }
        if before != Some(&member) {
            records.member(id, Some(&member));
        }
        let members = || {
            let mut members: BTreeMap<&ByteString, &Member> = group.members.iter().collect();
            members.insert(id, &member);
            members
        };
        let mut epoch = group.epoch;
        let is_changed = before
            .is_none_or(|before| before.subscribed_topic_names != member.subscribed_topic_names);
        let mut initializes = false;
        if is_changed || !self.is_refreshed {
            let members = members();
            let names: BTreeSet<&ByteString> =
                members.values().flat_map(|member| &member.subscribed_topic_names).collect();
            let hash = metadata_hash(image, &names);
            if is_changed || hash != group.metadata_hash || self.has_unassigned(&names) {
                epoch = epoch.saturating_add(1);
                records.group(epoch, hash);
            }
            initializes = self.mark_initializing(records, &names);
        }
        let (now, last) = (self.now.wall.0, group.assigned_at);
        let is_due = now < last || now - last >= i64::from(assignment_ms);
        let mut assignment_epoch = group.assignment_epoch;
        let mut own = None;
        if epoch > assignment_epoch && is_due {
            assignment_epoch = epoch;
            own = self.assign(records, &members(), id);
            records.assignment(epoch, now);
        }
        let target = &self.subscribed(own.as_ref().or_else(|| group.targets.get(id)), &member);
        let current = group.current.get(id);
        let epochs = current.map_or(Epochs::default(), |current| current.epochs);
        // Another member's heartbeat may have changed the target.
        let is_new = current.is_none_or(|current| current.assigned != *target);
        if epochs.now != assignment_epoch || before.is_none() {
            let epochs = Epochs { now: assignment_epoch, before: epochs.now };
            records.current(id, Some((epochs, target)));
        } else if is_new {
            records.current(id, Some((epochs, target)));
        }
        let sends_assignment = request.member_epoch == JOIN_EPOCH
            || request.subscribed_topic_names.is_some()
            || is_new;
        Outcome {
            epoch: assignment_epoch,
            assignment: sends_assignment.then(|| assignment(target)),
            initializes,
        }
    }

    /// A target without the topics that were deleted or unsubscribed since it was computed.
    fn subscribed(&self, target: Option<&Partitions>, member: &Member) -> Partitions {
        let topics = member.subscribed_topic_names.iter().filter_map(|name| self.image.topic(name));
        topics.filter_map(|topic| Some((topic.id, target?.get(&topic.id)?.clone()))).collect()
    }

    /// Whether the current target assignment lacks an initialized partition of these topics.
    fn has_unassigned(&self, names: &BTreeSet<&ByteString>) -> bool {
        let group = self.group;
        let mut topics = names.iter().filter_map(|name| self.image.topic(name));
        group.epoch <= group.assignment_epoch
            && topics.any(|topic| {
                let assigned: BTreeSet<&i32> = group
                    .targets
                    .values()
                    .filter_map(|target| target.get(&topic.id))
                    .flatten()
                    .collect();
                group
                    .initialized
                    .get(&topic.id)
                    .into_iter()
                    .flatten()
                    .any(|p| !assigned.contains(p))
            })
    }

    /// Marks newly subscribed partitions as initializing. Returns whether any partition is
    /// initializing.
    fn mark_initializing(&self, records: &mut Records<'_>, names: &BTreeSet<&ByteString>) -> bool {
        let group = self.group;
        let mut initializing = group.initializing.clone();
        let mut initialized = group.initialized.clone();
        // Drop deleted topics: their share state is deleted with them.
        initializing.retain(|topic, _| self.image.topic_by_id(*topic).is_some());
        initialized.retain(|topic, _| self.image.topic_by_id(*topic).is_some());
        for topic in names.iter().filter_map(|name| self.image.topic(name)) {
            let has = initialized.get(&topic.id);
            let missing = topic.partitions().map(|(index, _)| index.0);
            let missing = missing.filter(|index| has.is_none_or(|has| !has.contains(index)));
            let missing: Vec<i32> = missing.collect();
            if !missing.is_empty() {
                initializing.entry(topic.id).or_default().extend(missing);
            }
        }
        if initializing != group.initializing || initialized != group.initialized {
            records.state_partitions(self.image, &initializing, &initialized);
        }
        !initializing.is_empty()
    }

    /// Computes the group's target assignment and adds its records. Returns the target of member
    /// `own`.
    fn assign(
        &self,
        records: &mut Records<'_>,
        members: &BTreeMap<&ByteString, &Member>,
        own: &ByteString,
    ) -> Option<Partitions> {
        let group = self.group;
        let ready = |topic: &Uuid| group.initialized.contains_key(topic);
        let specs: Vec<MemberSpec<'_>> = members
            .iter()
            .map(|(id, member)| {
                let names = member.subscribed_topic_names.iter();
                let topics: BTreeSet<Uuid> = names
                    .filter_map(|name| Some(self.image.topic(name)?.id))
                    .filter(ready)
                    .collect();
                let topics: Rc<[Uuid]> = topics.into_iter().collect();
                MemberSpec { id, instance: None, topics, target: group.targets.get(*id) }
            })
            .collect();
        let targets = super::assignor::assign(&specs, &group.initialized);
        let mut found = None;
        for (spec, target) in specs.iter().zip(targets) {
            if spec.target != Some(&target) {
                records.target(spec.id, Some(&target));
            }
            if spec.id == own {
                found = Some(target);
            }
        }
        found
    }
}

impl ShareGroup {
    fn remove(&self, records: &mut Records<'_>, member: &ByteString, image: &Image) {
        records.member_tombstones(member);
        let others = self.members.iter().filter(|(id, _)| *id != member);
        let names: BTreeSet<&ByteString> =
            others.flat_map(|(_, member)| &member.subscribed_topic_names).collect();
        records.group(self.epoch.saturating_add(1), metadata_hash(image, &names));
        if self.members.len() == 1 {
            records.assignment(self.epoch.saturating_add(1), 0);
        }
    }

    fn describe(&self, id: &ByteString, image: &Image) -> DescribedGroup {
        let members = self.members.iter().map(|(member_id, member)| {
            let current = self.current.get(member_id).into_iter().flat_map(|one| &one.assigned);
            let assigned = current.filter_map(|(topic_id, partitions)| {
                let topic_name = ByteString::from(&*image.topic_by_id(*topic_id)?.name);
                let (topic_id, partitions) = (*topic_id, partitions.iter().copied().collect());
                Some(DescribedPartitions { topic_id, topic_name, partitions, ..Default::default() })
            });
            let topic_partitions = assigned.collect();
            DescribedMember {
                member_id: member_id.clone(),
                rack_id: member.rack_id.clone(),
                member_epoch: self.current.get(member_id).map_or(0, |one| one.epochs.now),
                client_id: member.client_id.clone(),
                client_host: member.client_host.clone(),
                subscribed_topic_names: member.subscribed_topic_names.clone(),
                assignment: DescribedAssignment { topic_partitions, ..Default::default() },
                ..Default::default()
            }
        });
        DescribedGroup {
            group_id: id.clone(),
            group_state: ByteString::from_static(self.state()),
            group_epoch: self.epoch,
            assignment_epoch: self.assignment_epoch,
            assignor_name: ASSIGNOR,
            members: members.collect(),
            ..Default::default()
        }
    }
}

fn assignment(target: &Partitions) -> Assignment {
    let topics = target.iter().map(|(topic, partitions)| TopicPartitions {
        topic_id: *topic,
        partitions: partitions.iter().copied().collect(),
        ..Default::default()
    });
    Assignment { topic_partitions: topics.collect(), ..Default::default() }
}

/// Builds a group's entry in a ShareGroupDescribe response for the error `code`.
pub(crate) fn describe_error(id: &ByteString, code: i16) -> DescribedGroup {
    let is_missing = code == ErrorCode::GroupIdNotFound.code();
    DescribedGroup {
        error_code: code,
        error_message: is_missing.then(|| format!("Group {id} not found.").into()),
        group_id: id.clone(),
        ..Default::default()
    }
}
