//! The group coordinator for one partition of `__consumer_offsets`: dispatches requests, timers and
//! records to groups. Kafka's counterparts are `GroupCoordinatorShard` and `GroupMetadataManager`.
//!
//! After loading, each group id has exactly one type, and every committed offset has a group.

mod replay;
mod timeouts;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytestring::ByteString;
use ottla_metadata::Image;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{LeaderEpoch, Monotonic, Now, Offset, ProducerId, Timestamp};
use ottla_protocol::messages::leave_group_request::MemberIdentity;
use ottla_protocol::messages::{
    HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, LeaveGroupRequest, LeaveGroupResponse,
    ListGroupsResponse, SyncGroupRequest, SyncGroupResponse,
};

use crate::classic::{ClassicGroup, Join, Protocols, Step, join_error, leave_result};
use crate::command::{
    GroupCoordinatorAction, GroupOperation, GroupResponse, GroupUndo, Output, Undo,
};
use crate::config::GroupCoordinatorConfig;
use crate::consumer::{self, Change, ConsumerGroup};
use crate::events::{Observer, Trigger};
use crate::machine::{
    CommandContext, LogPosition, LogRecord, Machine, Ticket, coordinator_error, detach,
};
use crate::membership::{GroupEpochs, Membership};
use crate::offsets::{Committed, OffsetKey, Offsets};
use crate::records::{self, Entry, ReplayError};
use crate::share::{ShareGroup, ShareGroupChange};
use crate::streams::{self, StreamsGroup};
use crate::timers::{Timer, Timers};
use crate::topics::Topics;
use crate::type_conflicts::GroupType;
use crate::uncommitted::Uncommitted;

/// A command that takes this long, as on a paused disk, has kept members from sending heartbeats. Its duration then counts
/// towards no timeout, so a member that has really died is removed that much later.
const STALL_MIN: Duration = Duration::from_secs(1);

/// The first SyncGroup version that must carry the protocol type and name (KIP-559).
const SYNC_PROTOCOL_FROM: i16 = 5;
/// The first LeaveGroup version that can remove several members (KIP-345).
const LEAVE_BATCH_FROM: i16 = 3;

/// The coordinator of the groups that map to one partition of `__consumer_offsets`.
///
/// See [`Machine`] for its life cycle.
#[derive(Debug)]
pub struct GroupCoordinatorShard {
    pub(crate) config: GroupCoordinatorConfig,
    pub(crate) groups: BTreeMap<ByteString, ClassicGroup>,
    /// Consumer groups by id. An id is in only one of `groups`, `consumers`, `shares` and
    /// `streams`.
    pub(crate) consumers: BTreeMap<ByteString, ConsumerGroup>,
    pub(crate) shares: BTreeMap<ByteString, ShareGroup>,
    pub(crate) streams: BTreeMap<ByteString, StreamsGroup>,
    /// The group ids for which loading found records of more than one group type. Each id maps to
    /// the group type of its last record. The map is empty after loading.
    pub(crate) type_conflicts: BTreeMap<ByteString, GroupType>,
    pub(crate) offsets: Offsets,
    /// The task changelog offsets from the heartbeat of a member that is joining a streams group.
    /// They are held here until the replay of the member's records adds the member to the group.
    pub(crate) joining_offsets: Option<streams::TaskOffsets>,
    /// The supported protocols of each member of a consumer group that is being downgraded. The
    /// classic group's record stores only the selected protocol. Replay restores the other
    /// protocols from this map, so that members can rejoin with any protocol that they all support.
    pub(crate) downgraded_protocols: BTreeMap<ByteString, Protocols>,
    pub(crate) topics: Topics,
    /// The key of the next committed offset to check for a deleted topic. With `None`, the check
    /// starts at the first offset.
    pub(crate) deleted_topics_from: Option<OffsetKey>,
    /// The group for which the current command has computed a target assignment.
    pub(crate) assigned: Option<ByteString>,
    pub(crate) timers: Timers<Timer>,
    pub(crate) observer: Observer,
    /// The coordinator checks groups for expired offsets in group id order, and pauses when it has
    /// filled a batch with tombstones. It then resumes with the first group after this group id.
    pub(crate) sweep_from: Option<ByteString>,
    /// The ids of the groups whose latest metadata records are still above the high watermark.
    changed: Uncommitted<ByteString>,
    /// The sum of `ClassicGroup::waiting` over all classic groups.
    waiting: usize,
    is_loaded: bool,
    /// See [`Machine::set_expiry_suspended`].
    pub(crate) is_expiry_suspended: bool,
    /// See [`Machine::set_batch_time`].
    batch_time: Timestamp,
    /// The time at which the current command or timer is handled. `replay` has no time argument, so
    /// it uses this time to schedule timers.
    now: Now,
    /// When the latest command has finished.
    finished_at: Monotonic,
}

impl Machine for GroupCoordinatorShard {
    type Config = GroupCoordinatorConfig;
    type Command = GroupOperation;
    type Response = GroupResponse;
    type Action = GroupCoordinatorAction;
    type Undo = GroupUndo;

    fn new(config: GroupCoordinatorConfig) -> Self {
        Self {
            config,
            groups: BTreeMap::new(),
            consumers: BTreeMap::new(),
            shares: BTreeMap::new(),
            streams: BTreeMap::new(),
            type_conflicts: BTreeMap::new(),
            offsets: Offsets::default(),
            joining_offsets: None,
            downgraded_protocols: BTreeMap::new(),
            topics: Topics::default(),
            deleted_topics_from: None,
            assigned: None,
            timers: Timers::default(),
            observer: Observer::default(),
            sweep_from: None,
            changed: Uncommitted::default(),
            waiting: 0,
            is_loaded: false,
            is_expiry_suspended: false,
            batch_time: Timestamp::NONE,
            now: Now { monotonic: Monotonic(0), wall: Timestamp::NONE },
            finished_at: Monotonic(0),
        }
    }

    fn set_config(&mut self, config: GroupCoordinatorConfig) {
        self.config = config;
    }

    fn set_image(&mut self, image: &Arc<Image>) {
        self.topics.replace(image);
    }

    fn topics_deleted(&mut self, now: Now) {
        self.start_deleted_topics_cleanup(now);
    }

    fn set_position(&mut self, position: LogPosition) {
        self.offsets.set_position(position);
        self.changed.advance(position);
    }

    fn can_respond_early(&self, command: &GroupOperation) -> bool {
        let is_committed = |group| !self.changed.contains(group);
        match command {
            GroupOperation::OffsetFetch { group, require_stable } => {
                let checks_member = group.member_id.is_some() || group.member_epoch >= 0;
                (!checks_member || is_committed(&group.group_id))
                    && (!require_stable || self.offsets.is_replicated(&group.group_id))
            }
            GroupOperation::Heartbeat(request) => is_committed(&request.group_id),
            GroupOperation::ConsumerGroupHeartbeat { request, .. } => {
                is_committed(&request.group_id)
            }
            GroupOperation::ShareGroupHeartbeat(request) => is_committed(&request.group_id),
            GroupOperation::StreamsGroupHeartbeat(request) => is_committed(&request.group_id),
            GroupOperation::DescribeSharePartitions(group) => is_committed(group),
            GroupOperation::DescribeGroups(groups)
            | GroupOperation::ConsumerGroupDescribe(groups)
            | GroupOperation::ShareGroupDescribe(groups)
            | GroupOperation::StreamsGroupDescribe(groups) => groups.iter().all(is_committed),
            // ListGroups never waits for replication, because one group's unreplicated records
            // would otherwise make the whole listing time out.
            GroupOperation::ListGroups { .. } => true,
            _ => false,
        }
    }

    fn is_expensive(&self, command: &GroupOperation, ctx: &CommandContext) -> bool {
        self.may_take_long(command, ctx)
    }

    fn prepare(&self, command: &mut GroupOperation, now: Now, has_time: &dyn Fn() -> bool) -> bool {
        let GroupOperation::ConsumerGroupHeartbeat { request, filter } = command else {
            return true;
        };
        self.prepare_consumer_heartbeat(request, filter, now, has_time)
    }

    fn finished(&mut self, now: Now) {
        self.restart_assignment_interval(now);
        let busy_for = now.monotonic.since(self.now.monotonic.max(self.finished_at));
        self.finished_at = now.monotonic;
        if busy_for >= STALL_MIN {
            self.timers.postpone_all(busy_for);
        }
    }

    #[allow(clippy::too_many_lines, reason = "one arm for each operation")]
    fn handle(&mut self, ticket: Ticket, command: GroupOperation, ctx: &CommandContext) -> Output {
        self.now = ctx.now;
        self.assigned = None;
        self.observer.begin();
        self.downgraded_protocols.clear();
        let mut out = Output::default();
        let response = match command {
            // JoinGroup and SyncGroup may wait for other members, and get their response later.
            GroupOperation::JoinGroup(request) => return self.join(ticket, &request, ctx),
            GroupOperation::SyncGroup(request) => return self.sync(ticket, &request, ctx),
            GroupOperation::Heartbeat(request) => {
                let error_code = self.heartbeat(&request, ctx.now, &mut out).code();
                GroupResponse::Heartbeat(HeartbeatResponse { error_code, ..Default::default() })
            }
            GroupOperation::LeaveGroup(request) => {
                GroupResponse::LeaveGroup(self.leave(&request, ctx, &mut out))
            }
            GroupOperation::ConsumerGroupHeartbeat { request, filter } => {
                let response = self.consumer_heartbeat(&request, &filter, ctx, &mut out);
                GroupResponse::ConsumerGroupHeartbeat(response)
            }
            GroupOperation::ShareGroupHeartbeat(request) => {
                GroupResponse::ShareGroupHeartbeat(self.share_heartbeat(&request, ctx, &mut out))
            }
            GroupOperation::StreamsGroupHeartbeat(request) => {
                let (response, to_create) = self.streams_heartbeat(&request, ctx, &mut out);
                GroupResponse::StreamsGroupHeartbeat(response, to_create)
            }
            GroupOperation::StreamsGroupDescribe(ids) => GroupResponse::StreamsGroupDescribe(
                ids.iter().map(|id| self.describe_streams_group(id)).collect(),
            ),
            GroupOperation::ShareGroupStateInitialized(key) => {
                self.on_share_partition_initialized(&key, &mut out);
                GroupResponse::ShareGroupStateInitialized(ErrorCode::None)
            }
            GroupOperation::ShareGroupDescribe(ids) => GroupResponse::ShareGroupDescribe(
                ids.iter().map(|id| self.describe_share_group(id)).collect(),
            ),
            GroupOperation::DescribeSharePartitions(id) => {
                GroupResponse::SharePartitions(self.share_group_state(&id))
            }
            GroupOperation::UninitializeShareGroupState(id) => GroupResponse::SharePartitions(
                self.uninitialize_share_group(&id, ctx.now, &mut out),
            ),
            GroupOperation::UpdateSharePartitions { group, update } => {
                let result = self.update_share_partitions(&group, &update, ctx.now, &mut out);
                GroupResponse::UpdateSharePartitions(result.err().unwrap_or_default())
            }
            GroupOperation::OffsetCommit(request) => {
                GroupResponse::OffsetCommit(self.offset_commit(&request, ctx, &mut out))
            }
            GroupOperation::TxnOffsetCommit(request) => {
                GroupResponse::TxnOffsetCommit(self.txn_offset_commit(&request, ctx, &mut out))
            }
            GroupOperation::OffsetFetch { group, require_stable } => {
                GroupResponse::OffsetFetch(self.offset_fetch(&group, require_stable, ctx.now))
            }
            GroupOperation::OffsetDelete(request) => {
                GroupResponse::OffsetDelete(self.offset_delete(&request, &mut out))
            }
            GroupOperation::DescribeGroups(ids) => {
                GroupResponse::DescribeGroups(ids.iter().map(|id| self.describe(id)).collect())
            }
            GroupOperation::ConsumerGroupDescribe(ids) => GroupResponse::ConsumerGroupDescribe(
                ids.iter().map(|id| self.describe_consumer_group(id)).collect(),
            ),
            GroupOperation::ListGroups { states, types } => {
                let groups = self.list(&states, &types);
                GroupResponse::ListGroups(ListGroupsResponse { groups, ..Default::default() })
            }
            GroupOperation::DeleteGroups(ids) => {
                GroupResponse::DeleteGroups(self.delete_groups(&ids, &mut out))
            }
        };
        out.complete(ticket, response);
        out
    }

    fn tick(&mut self, now: Now) -> Output {
        self.now = now;
        self.observer.begin();
        self.downgraded_protocols.clear();
        let mut out = Output::default();
        while out.records.is_empty()
            && out.actions.is_empty()
            && let Some(timer) = self.timers.pop_due(now.monotonic)
        {
            match timer {
                Timer::Session { group, member } => {
                    self.on_session_timeout(&group, &member, &mut out)
                }
                Timer::Revocation { group, member } => {
                    self.on_rebalance_timeout(group, member, &mut out)
                }
                Timer::InitialRebalanceDelay(group) => {
                    self.assign_after_initial_delay(&group, now, &mut out)
                }
                Timer::InitializeShareState(group) => {
                    self.initialize_share_partitions(&group, now, &mut out)
                }
                Timer::Downgrade(group) => self.downgrade_loaded(group, now, &mut out.records),
                Timer::Join(group) => {
                    self.with_group(&group, now, &mut out, ClassicGroup::on_join_deadline);
                }
                Timer::Sync(group) => {
                    self.with_group(&group, now, &mut out, ClassicGroup::on_sync_deadline);
                }
                Timer::Cleanup => {
                    self.observer.begin_sweep();
                    self.sweep(now, &mut out);
                    break;
                }
                Timer::DeletedTopics => {
                    self.observer.begin_sweep();
                    self.delete_offsets_of_deleted_topics(now, &mut out);
                    break;
                }
            }
        }
        out
    }

    fn next_deadline(&self) -> Option<Monotonic> {
        self.timers.next()
    }

    fn set_expiry_suspended(&mut self, is_suspended: bool) {
        self.is_expiry_suspended = is_suspended;
    }

    fn set_batch_time(&mut self, time: Timestamp) {
        self.batch_time = time;
    }

    fn replay(
        &mut self,
        record: &LogRecord,
        offset: Offset,
        producer: ProducerId,
    ) -> Result<(), ReplayError> {
        let entry = records::parse(record, offset)?;
        let changed = match &entry {
            Entry::Group(group, _) => Some((group, GroupType::Classic)),
            Entry::Consumer(group, _) => Some((group, GroupType::Consumer)),
            Entry::Share(group, _) => Some((group, GroupType::Share)),
            Entry::Streams(group, _) => Some((group, GroupType::Streams)),
            Entry::Offset(..) | Entry::Unknown => None,
        };
        if let Some((group, kind)) = changed {
            self.changed.push(group.clone());
            if !self.is_loaded && record.value.is_some() {
                self.detect_type_conflict(group, kind);
            }
        }
        if let Some(group) = assigned_group(&entry) {
            self.assigned = Some(group.clone());
        }
        let new_epoch = group_with_new_epoch(&entry).cloned();
        let observed = if self.is_loaded { self.observe(&entry) } else { None };
        match entry {
            Entry::Offset(key, Some(value)) => {
                self.replay_offset(&key, Committed::from_value(&value, offset), producer);
            }
            Entry::Offset(key, None) => self.offsets.delete(&key),
            Entry::Group(group, Some(value)) => self.replay_group(&group, &value),
            Entry::Group(group, None) => self.remove_deleted_classic(&group),
            Entry::Consumer(group, change) => self.replay_consumer(group, change),
            Entry::Share(group, change) => self.replay_share(group, change),
            Entry::Streams(group, change) => self.replay_streams(group, change),
            Entry::Unknown => {}
        }
        let batch_time = self.batch_time;
        if let Some(epochs) = new_epoch.and_then(|id| self.epochs_mut(&id)) {
            epochs.changed_at = batch_time;
        }
        if let Some(record) = observed {
            self.observe_replayed(record);
        }
        Ok(())
    }

    fn retains_record(key: &[u8]) -> bool {
        !records::is_offset_key(key)
    }

    fn replay_end_marker(&mut self, producer: ProducerId, commit: bool) {
        for group in self.offsets.end_transaction(producer, commit) {
            self.ensure_group(&group);
        }
    }

    fn loaded(&mut self, _epoch: LeaderEpoch, now: Now) -> Output {
        self.is_loaded = true;
        let mut out = Output { records: self.resolve_type_conflicts(), ..Output::default() };
        let ids: Vec<ByteString> = self.groups.keys().cloned().collect();
        let size_max = self.config.group_size_max;
        for id in ids {
            self.with_group(&id, now, &mut out, |group, step| {
                for member in group.members.keys() {
                    group.renew_session(step, member);
                }
                if group.members.len() > size_max || group.needs_rebalance() {
                    group.prepare_rebalance(step, Trigger::Loaded);
                }
            });
        }
        self.schedule_consumer_timers(now);
        self.schedule_share_timers(now);
        self.schedule_streams_timers(now);
        for group in self.streams.values_mut() {
            group.restart_endpoint_epoch(now);
        }
        let pause = self.config.retention_check_interval_ms;
        self.timers.set(Timer::Cleanup, now.monotonic.plus_millis(pause));
        // Look for offsets of deleted topics. A topic may have been deleted while this partition
        // had no coordinator, or just before the previous coordinator crashed.
        self.start_deleted_topics_cleanup(now);
        out
    }

    fn append_failed(&mut self, output: Output, error: ErrorCode, now: Now) -> Output {
        self.postpone_lost_assignment(&output.records, now);
        // The heartbeat has marked its group as up to date, but the update is lost.
        match output.records.last().and_then(|record| records::parse(record, Offset::NONE).ok()) {
            Some(Entry::Consumer(id, _)) => {
                self.consumers.get_mut(&id).map(ConsumerGroup::invalidate)
            }
            Some(Entry::Share(id, _)) => self.shares.get_mut(&id).map(ShareGroup::invalidate),
            Some(Entry::Streams(id, _)) => self.streams.get_mut(&id).map(StreamsGroup::invalidate),
            _ => None,
        };
        let mut out = Output { completions: output.completions, ..Output::default() };
        out.completions.iter_mut().for_each(|(_, response)| response.fail(error));
        let code = coordinator_error(error);
        match output.undo.map(|GroupUndo(undo)| undo) {
            None => {}
            Some(Undo::Expiration(id)) => self.sweep_from = Some(id),
            Some(Undo::NewGroup(id)) => {
                self.with_group(&id, now, &mut out, |group, step| {
                    fail_parked_requests(group, step, code)
                });
                self.remove_deleted_classic(&id);
            }
            Some(Undo::Assignment(id)) => {
                self.with_group(&id, now, &mut out, |group, step| {
                    group.reset_assignments(step, code);
                    group.rebalance(step, Trigger::FailedAssignment);
                });
            }
            Some(Undo::StaticMember { group, old_id, new_id, old }) => {
                // The new member id no longer exists, so a retry with it would be fenced.
                for (_, response) in &mut out.completions {
                    if let GroupResponse::JoinGroup(response) = response
                        && response.member_id == new_id
                    {
                        response.member_id = ByteString::new();
                    }
                }
                self.with_group(&group, now, &mut out, |group, step| {
                    group.restore_static(step, &old_id, &new_id, *old);
                });
            }
            Some(Undo::DeletedTopics(from)) => self.retry_deleted_topics_cleanup(from, now),
        }
        out
    }

    fn unload(&mut self, now: Now) -> Output {
        let mut out = Output::default();
        let ids: Vec<ByteString> = self.groups.keys().cloned().collect();
        for id in ids {
            self.with_group(&id, now, &mut out, |group, step| {
                fail_parked_requests(group, step, ErrorCode::NotCoordinator);
            });
        }
        *self = Self::new(self.config.clone());
        out
    }

    fn refuse(command: &GroupOperation, error: ErrorCode) -> GroupResponse {
        command.refuse(error)
    }

    fn fail(response: &mut GroupResponse, error: ErrorCode) {
        response.fail(error);
    }

    fn fail_uncommitted(response: &mut GroupResponse, error: ErrorCode) {
        response.clear_membership_errors();
        response.fail(error);
    }
}

/// Returns the consumer or streams group whose group epoch this record sets.
fn group_with_new_epoch(entry: &Entry) -> Option<&ByteString> {
    match entry {
        Entry::Consumer(group, Change::Group(Some(_)))
        | Entry::Streams(group, streams::Change::Group(Some(_))) => Some(group),
        _ => None,
    }
}

/// Returns the group whose target assignment this record completes.
fn assigned_group(entry: &Entry) -> Option<&ByteString> {
    match entry {
        Entry::Consumer(group, Change::Assignment(Some(_)))
        | Entry::Share(group, ShareGroupChange::Assignment(Some(_)))
        | Entry::Streams(group, streams::Change::Targets(Some(_))) => Some(group),
        _ => None,
    }
}

impl GroupCoordinatorShard {
    /// Counts the assignment interval from the end of the assignment that was just computed. If it counted
    /// from the start, then after an assignment that took longer than the interval, each join would
    /// compute another.
    fn restart_assignment_interval(&mut self, now: Now) {
        let Some(id) = self.assigned.take() else { return };
        if let Some(epochs) = self.epochs_mut(&id).filter(|epochs| epochs.assigned_at != 0) {
            epochs.assigned_at = now.wall.0;
        }
    }

    /// Starts the assignment interval if `lost` has a target assignment. Otherwise each heartbeat would compute
    /// it again for as long as appends fail, for example below `min.insync.replicas`.
    fn postpone_lost_assignment(&mut self, lost: &[LogRecord], now: Now) {
        let mut entries =
            lost.iter().rev().filter_map(|record| records::parse(record, Offset::NONE).ok());
        let Some(id) = entries.find_map(|entry| assigned_group(&entry).cloned()) else { return };
        if let Some(epochs) = self.epochs_mut(&id) {
            epochs.assigned_at = now.wall.0;
        }
        self.assigned = Some(id);
    }

    fn epochs_mut(&mut self, id: &str) -> Option<&mut GroupEpochs> {
        self.consumers
            .get_mut(id)
            .map(|group| &mut group.epochs)
            .or_else(|| self.shares.get_mut(id).map(|group| &mut group.epochs))
            .or_else(|| self.streams.get_mut(id).map(|group| &mut group.epochs))
    }

    /// The number of groups of all types in this shard.
    pub(crate) fn groups_count(&self) -> usize {
        self.groups.len() + self.consumers.len() + self.shares.len() + self.streams.len()
    }

    /// Iterates over all committed offsets for metrics, as (group, topic, partition, offset).
    pub fn committed(&self) -> impl Iterator<Item = (&ByteString, &ByteString, i32, i64)> {
        self.offsets.committed()
    }

    /// Runs `f` on the classic group `id`, if it exists, and updates the count of waiting requests.
    pub(crate) fn with_group<R>(
        &mut self,
        id: &str,
        now: Now,
        out: &mut Output,
        f: impl FnOnce(&mut ClassicGroup, &mut Step<'_>) -> R,
    ) -> Option<R> {
        let group = self.groups.get_mut(id)?;
        let before = group.waiting();
        let (config, timers) = (&self.config, &mut self.timers);
        let observer = &mut self.observer;
        let mut step = Step { config, now, timers, out, observer, waiting: self.waiting };
        let result = f(group, &mut step);
        self.waiting = self.waiting + group.waiting() - before;
        Some(result)
    }

    fn join(&mut self, ticket: Ticket, request: &JoinGroupRequest, ctx: &CommandContext) -> Output {
        let timeouts = self.config.session_timeout_ms_min..=self.config.session_timeout_ms_max;
        if self.is_live_consumer_group(&request.group_id)
            && timeouts.contains(&request.session_timeout_ms)
        {
            return self.classic_join_to_consumer_group(ticket, request, ctx);
        }
        let mut out = Output::default();
        let created = match self.validate_join(request, ctx.now) {
            Ok(created) => created,
            Err(error) => {
                let is_other_type = error == ErrorCode::InconsistentGroupProtocol;
                let member_id = if is_other_type { &ByteString::new() } else { &request.member_id };
                out.complete(ticket, GroupResponse::JoinGroup(join_error(error, member_id)));
                return out;
            }
        };
        let new_group = self.with_group(&request.group_id, ctx.now, &mut out, |group, step| {
            group.join(step, Join { ticket, request, ctx });
            // A new group needs a record of its own, unless the join has already written one.
            let needs_record = created && step.out.records.is_empty();
            needs_record.then(|| (group.id.clone(), records::new_group(group)))
        });
        if let Some((id, record)) = new_group.flatten() {
            // If an empty consumer or streams group has the same id, delete it: the new classic
            // group replaces it.
            if self.consumers.contains_key(&id) {
                out.records.extend(consumer::group_tombstones(&id));
            }
            if self.streams.contains_key(&id) {
                out.records.extend(streams::group_tombstones(&id));
            }
            out.records.push(record);
            out.undo = Some(GroupUndo(Undo::NewGroup(id)));
        }
        out
    }

    /// Validates a JoinGroup's group id and session timeout, and creates the classic group for its
    /// first member. Returns whether the group was created.
    fn validate_join(&mut self, request: &JoinGroupRequest, now: Now) -> Result<bool, ErrorCode> {
        let id = &request.group_id;
        let timeouts = self.config.session_timeout_ms_min..=self.config.session_timeout_ms_max;
        if id.is_empty() {
            Err(ErrorCode::InvalidGroupId)
        } else if !timeouts.contains(&request.session_timeout_ms) {
            Err(ErrorCode::InvalidSessionTimeout)
        } else if self.shares.contains_key(id) || self.is_live_streams_group(id) {
            Err(ErrorCode::InconsistentGroupProtocol)
        } else if self.groups.contains_key(id) {
            Ok(false)
        } else if !request.member_id.is_empty() {
            Err(ErrorCode::UnknownMemberId)
        } else if self.groups_count() >= self.config.groups_max {
            Err(ErrorCode::CoordinatorNotAvailable)
        } else {
            let id = detach(id);
            self.groups.insert(id.clone(), ClassicGroup::new(id, now.wall));
            Ok(true)
        }
    }

    fn sync(&mut self, ticket: Ticket, request: &SyncGroupRequest, ctx: &CommandContext) -> Output {
        let mut out = Output::default();
        let unnamed = request.protocol_type.is_none() || request.protocol_name.is_none();
        let error = if ctx.api_version >= SYNC_PROTOCOL_FROM && unnamed {
            ErrorCode::InconsistentGroupProtocol
        } else if request.group_id.is_empty() {
            ErrorCode::InvalidGroupId
        } else if self.is_live_consumer_group(&request.group_id) {
            out.complete(
                ticket,
                GroupResponse::SyncGroup(self.classic_sync_to_consumer_group(request, ctx.now)),
            );
            return out;
        } else {
            let found = self.with_group(&request.group_id, ctx.now, &mut out, |group, step| {
                group.sync(step, ticket, request);
            });
            if found.is_some() {
                return out;
            }
            ErrorCode::UnknownMemberId
        };
        let response = SyncGroupResponse { error_code: error.code(), ..Default::default() };
        out.complete(ticket, GroupResponse::SyncGroup(response));
        out
    }

    fn heartbeat(&mut self, request: &HeartbeatRequest, now: Now, out: &mut Output) -> ErrorCode {
        if request.group_id.is_empty() {
            return ErrorCode::InvalidGroupId;
        }
        if self.is_live_consumer_group(&request.group_id) {
            return self.classic_heartbeat_to_consumer_group(request, now);
        }
        self.with_group(&request.group_id, now, out, |group, step| group.heartbeat(step, request))
            .unwrap_or(ErrorCode::UnknownMemberId)
    }

    fn leave(
        &mut self,
        request: &LeaveGroupRequest,
        ctx: &CommandContext,
        out: &mut Output,
    ) -> LeaveGroupResponse {
        if request.group_id.is_empty() {
            let error_code = ErrorCode::InvalidGroupId.code();
            return LeaveGroupResponse { error_code, ..Default::default() };
        }
        let single = (ctx.api_version < LEAVE_BATCH_FROM)
            .then(|| MemberIdentity { member_id: request.member_id.clone(), ..Default::default() });
        let leaving = single.as_ref().map_or(&*request.members, std::slice::from_ref);
        if self.is_live_consumer_group(&request.group_id) {
            let members = self.classic_leave_to_consumer_group(
                &request.group_id,
                leaving,
                ctx.now,
                &mut out.records,
            );
            return LeaveGroupResponse { members, ..Default::default() };
        }
        let members = self
            .with_group(&request.group_id, ctx.now, out, |group, step| group.leave(step, leaving))
            .unwrap_or_else(|| {
                leaving.iter().map(|m| leave_result(m, ErrorCode::UnknownMemberId)).collect()
            });
        LeaveGroupResponse { members, ..Default::default() }
    }

    fn is_live_streams_group(&self, id: &str) -> bool {
        self.streams.get(id).is_some_and(|group| !group.is_empty())
    }
}

/// Fails a group's waiting JoinGroup and SyncGroup requests with `error`. Also restarts the session
/// timers of their senders, because a timer that fired during the wait was not rescheduled.
pub(crate) fn fail_parked_requests(
    group: &mut ClassicGroup,
    step: &mut Step<'_>,
    error: ErrorCode,
) {
    let ids: Vec<ByteString> = group.members.keys().cloned().collect();
    for id in ids {
        if let Some(ticket) = group.unpark_join(&id) {
            step.reject_join(ticket, error, &id);
            group.update(&id, |member| member.is_new = false);
            group.renew_session(step, &id);
        }
        if let Some(ticket) = group.unpark_sync(&id) {
            step.reject_sync(ticket, error);
            group.renew_session(step, &id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::offsets::CommitMetadata;

    #[test]
    fn a_repeated_commit_keeps_the_time_at_which_the_offset_changed() {
        for is_loaded in [false, true] {
            let mut shard = GroupCoordinatorShard::new(GroupCoordinatorConfig::default());
            shard.is_loaded = is_loaded;
            let key =
                crate::offsets::OffsetKey { group: "g".into(), topic: "t".into(), partition: 0 };
            let changed = [(5, 10), (5, 20), (6, 30), (6, 40)].map(|(offset, commit_timestamp)| {
                let value = ottla_protocol::messages::OffsetCommitValue {
                    offset,
                    commit_timestamp,
                    ..Default::default()
                };
                shard.replay_offset(
                    &key,
                    Committed::from_value(&value, Offset(commit_timestamp)),
                    ProducerId::NONE,
                );
                shard.offsets.group("g").unwrap().get("t", 0).unwrap().changed_timestamp
            });
            assert_eq!(changed, [10, 10, 30, 30], "loaded: {is_loaded}");
        }
    }

    #[test]
    fn loading_keeps_the_last_offset_of_a_partition_and_none_of_the_records_bytes() {
        let mut shard = GroupCoordinatorShard::new(GroupCoordinatorConfig::default());
        let (group, topic) = (ByteString::from("billing"), ByteString::from("orders"));
        for (at, producer) in [(0, ProducerId::NONE), (1, ProducerId::NONE), (2, ProducerId(7))] {
            let value = ottla_protocol::messages::OffsetCommitValue::default();
            let committed = Committed {
                offset: at,
                metadata: CommitMetadata::new(&format!("commit {at}").into()),
                ..Committed::from_value(&value, Offset(at))
            };
            let record = records::offset_commit((&group, &topic, 0), &committed);
            assert!(!GroupCoordinatorShard::retains_record(&record.key));
            shard.replay(&record, Offset(at), producer).unwrap();
            assert!(record.key.is_unique() && record.value.unwrap().is_unique(), "record {at}");
        }
        let offsets = shard.offsets.group(&group).unwrap();
        let committed = offsets.get(&topic, 0).unwrap();
        assert_eq!((committed.offset, &*committed.metadata.text()), (1, "commit 1"));
        assert!(offsets.is_pending(&topic, 0));
        assert!(GroupCoordinatorShard::retains_record(&records::group_tombstone(&group).key));
    }
}
