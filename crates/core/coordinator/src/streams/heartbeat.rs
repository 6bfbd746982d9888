//! StreamsGroupHeartbeat (KIP-1071): updates the member, the topology and the target assignment,
//! then reconciles the member. Kafka's counterpart is `GroupMetadataManager.streamsGroupHeartbeat`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytestring::ByteString;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::Now;
use ottla_protocol::messages::create_topics_request::CreatableTopic;

use ottla_protocol::messages::streams_group_heartbeat_request::TaskIds as ReportedTasks;
pub(super) use ottla_protocol::messages::streams_group_heartbeat_request::TaskOffset;
use ottla_protocol::messages::streams_group_heartbeat_response::{
    Endpoint, EndpointToPartitions, Status, TaskIds, TopicPartition,
};
use ottla_protocol::messages::streams_group_member_metadata_value as stored;
use ottla_protocol::messages::{
    StreamsGroupHeartbeatRequest as Request, StreamsGroupHeartbeatResponse,
    StreamsGroupMemberMetadataValue as Member, StreamsGroupTopologyValue,
};

use super::assignor::{MemberSpec, assign};
use super::reconcile::collect;
use super::topology::{self, ConfiguredTopology};
use super::validation::{check, check_inputs, check_tasks, sender};
use super::{Assignment, Change, MemberAssignment, StreamsGroup, TaskOffsets, Tasks, records};
use crate::classic::GroupState;
use crate::command::Output;
use crate::config::EffectiveStreamsSettings;
use crate::machine::{CommandContext, LogRecord, detach};
use crate::membership::{
    JOIN_EPOCH, MemberState, Membership, Progress, Rejection, STATIC_LEAVE_EPOCH,
};
use crate::shard::GroupCoordinatorShard;
use crate::timers::Timer;
use crate::topics::Topics;

/// The default of `streams.task.offset.interval.ms`. The coordinator puts this value in heartbeat
/// responses, and the broker overwrites it with the group's setting.
const TASK_OFFSET_INTERVAL_MS: i32 = 60_000;
/// The default of `streams.acceptable.recovery.lag`. The coordinator puts this value in heartbeat
/// responses, and the broker overwrites it with the group's setting.
const ACCEPTABLE_RECOVERY_LAG: i64 = 10_000;

/// The status codes of a StreamsGroupHeartbeat response.
const STATUS_STALE_TOPOLOGY: i8 = 0;
const STATUS_MISSING_SOURCES: i8 = 1;
const STATUS_MISMATCH: i8 = 2;
const STATUS_MISSING_INTERNAL: i8 = 3;
const STATUS_SHUTDOWN: i8 = 4;
const STATUS_DELAYED: i8 = 5;

/// The result of a heartbeat: the response, and the changes to make to timers and in-memory state.
#[derive(Default)]
struct Outcome {
    response: StreamsGroupHeartbeatResponse,
    to_create: Vec<CreatableTopic>,
    session_ms: Option<i32>,
    /// The initial rebalance delay to start, if the member joins an empty group.
    delay_ms: Option<i32>,
    /// The topology, resolved against the current topics; `None` if the member leaves.
    configured: Option<Arc<ConfiguredTopology>>,
    /// Whether the member's interactive query endpoint, or the tasks that it serves, changed.
    endpoints_changed: bool,
}

impl GroupCoordinatorShard {
    /// Handles a StreamsGroupHeartbeat. Returns the response, and the internal topics to create.
    pub(crate) fn streams_heartbeat(
        &mut self,
        request: &Request,
        ctx: &CommandContext,
        out: &mut Output,
    ) -> (StreamsGroupHeartbeatResponse, Vec<CreatableTopic>) {
        let mut records = Vec::new();
        match self.try_streams_heartbeat(request, ctx, &mut records) {
            Ok(outcome) => {
                out.records = records;
                self.after_streams_heartbeat(request, &outcome, ctx.now);
                (outcome.response, outcome.to_create)
            }
            Err(Rejection(error, message)) => {
                // Accept a request to shut down the application even from an unknown member that
                // leaves. A member with a fatal error may have been fenced before it sent the
                // request.
                if error == ErrorCode::UnknownMemberId
                    && request.member_epoch < JOIN_EPOCH
                    && let Some(group) = self.streams.get_mut(&request.group_id)
                {
                    group.transient.shutdown_requested |= request.shutdown_application;
                    group.end_shutdown_if_complete();
                }
                let mut response = heartbeat_error(error.code());
                response.error_message = Some(message.into());
                (response, Vec::new())
            }
        }
    }

    /// Whether the heartbeat of an existing member may do more than reconcile that member.
    pub(crate) fn may_update_streams_group(&self, request: &Request, ctx: &CommandContext) -> bool {
        let Some(group) = self.streams.get(&request.group_id) else { return false };
        let standbys = self.config.streams.of(&self.topics.image(), &request.group_id).standbys;
        let is_reconciled = |member: Progress| {
            member.state == MemberState::Stable && member.epoch == group.epochs.assignment
        };
        // A member whose tasks change gets the endpoints of all members.
        let lists_endpoints = group.endpoints > 0
            && (request.endpoint_information_epoch != group.transient.endpoint_epoch
                || !group.progress(&request.member_id).is_some_and(is_reconciled));
        lists_endpoints
            || group
                .members
                .get(&request.member_id)
                .is_some_and(|before| updated_member(request, Some(before), ctx) != *before)
            || group.epochs.is_assigning()
            || group.standbys != Some(standbys)
            || group.configured(&self.topics).is_none()
    }

    fn after_streams_heartbeat(&mut self, request: &Request, outcome: &Outcome, now: Now) {
        let group = detach(&request.group_id);
        let member = detach(&request.member_id);
        if let Some(millis) = outcome.session_ms {
            self.timers.renew_session(&group, &member, millis.into(), now);
        }
        if let Some(millis) = outcome.delay_ms {
            let at = now.monotonic.plus_millis(millis.into());
            self.timers.set_if_absent(Timer::InitialRebalanceDelay(group.clone()), at);
        }
        self.joining_offsets = self.reported_offsets(request);
        if let Some(known) = self.streams.get_mut(&group) {
            if let Some(configured) = &outcome.configured {
                known.transient.refreshed = Some((self.topics.version(), Arc::clone(configured)));
            }
            if outcome.endpoints_changed {
                known.transient.endpoint_epoch = outcome.response.endpoint_information_epoch;
            }
            known.transient.shutdown_requested |= request.shutdown_application;
            if known.members.contains_key(&member)
                && let Some(offsets) = self.joining_offsets.take()
            {
                known.transient.offsets.insert(member, offsets);
            }
        }
    }

    /// Returns the sender's task offsets with the heartbeat applied; `None` if the sender leaves or
    /// reports no offsets.
    fn reported_offsets(&self, request: &Request) -> Option<TaskOffsets> {
        let is_leaving = request.member_epoch < JOIN_EPOCH;
        let positions = request.task_offsets.as_deref();
        let ends = request.task_end_offsets.as_deref();
        if is_leaving || (positions.is_none() && ends.is_none()) {
            return None;
        }
        let group = self.streams.get(&request.group_id);
        let known = group.and_then(|group| group.transient.offsets.get(&request.member_id));
        let known = known.cloned().unwrap_or_default();
        Some(TaskOffsets {
            positions: positions.map_or(known.positions, detach_offsets),
            ends: ends.map_or(known.ends, detach_offsets),
        })
    }

    fn try_streams_heartbeat(
        &self,
        request: &Request,
        ctx: &CommandContext,
        records: &mut Vec<LogRecord>,
    ) -> Result<Outcome, Rejection> {
        check(request)?;
        let (group_id, member_id) = (&request.group_id, &request.member_id);
        if request.member_epoch < JOIN_EPOCH {
            return self.leave_streams_group(request, records);
        }
        let fresh = StreamsGroup::default();
        let group = match self.streams.get(group_id) {
            Some(group) => group,
            None => {
                self.admit_streams_group(request, records)?;
                &fresh
            }
        };
        let stored_id = group.resolve_sender(request, self.config.streams.size_max)?;
        let before = stored_id.and_then(|id| group.members.get(id));
        let given = request.topology.as_ref().map(topology::stored);
        if let (Some(given), Some(known)) = (&given, &group.topology)
            && given.epoch >= known.epoch
            && !topology::is_same(given, known)
        {
            let message = "The topology differs from the group's topology. Topology updates are not \
                 supported: delete the group first.";
            return Err(Rejection::invalid(message));
        }
        let topology = group.topology.as_ref().or(given.as_ref());
        let topology = topology.ok_or_else(|| Rejection::invalid("The group has no topology."))?;
        check_tasks(request, topology)?;
        let member = updated_member(request, before, ctx);
        if let Some(old) = stored_id.filter(|old| *old != member_id) {
            records.extend(records::member_tombstones(group_id, old));
        }
        if before != Some(&member) || stored_id != Some(member_id) {
            records.push(records::member(group_id, member_id, &member));
        }
        if group.topology.is_none() {
            records.push(records::topology(group_id, topology));
        }
        let image = self.topics.image();
        let heartbeat = Heartbeat {
            group,
            request,
            member: &member,
            stored_id,
            topology,
            topics: &self.topics,
            settings: self.config.streams.of(&image, group_id),
            is_delayed: self.timers.is_set(&Timer::InitialRebalanceDelay(group_id.clone())),
            now: ctx.now,
        };
        let configured = match group.configured(&self.topics) {
            Some(configured) => Arc::clone(configured),
            None => {
                let configured = topology::configure(&image, topology);
                check_inputs(topology, &configured)?;
                Arc::new(configured)
            }
        };
        Ok(heartbeat.execute(configured, records))
    }

    fn admit_streams_group(
        &self,
        request: &Request,
        records: &mut Vec<LogRecord>,
    ) -> Result<(), Rejection> {
        let id = &request.group_id;
        let group_not_found = || {
            let message = format!("Group {id} not found, or it is not a streams group.");
            Rejection::new(ErrorCode::GroupIdNotFound, message)
        };
        let is_other = self.consumers.contains_key(id) || self.shares.contains_key(id);
        if request.member_epoch != JOIN_EPOCH || is_other {
            return Err(group_not_found());
        }
        match self.groups.get(id) {
            Some(group) if group.is(GroupState::Empty) => {
                records.push(crate::records::group_tombstone(id));
                Ok(())
            }
            Some(_) => Err(group_not_found()),
            None if self.groups_count() >= self.config.groups_max => Err(Rejection::group_limit()),
            None => Ok(()),
        }
    }

    fn leave_streams_group(
        &self,
        request: &Request,
        records: &mut Vec<LogRecord>,
    ) -> Result<Outcome, Rejection> {
        let (group_id, member_id) = (&request.group_id, &request.member_id);
        let group =
            self.streams.get(group_id).ok_or_else(|| Rejection::group_not_found(group_id))?;
        group.check_member(sender(request))?;
        if request.member_epoch == STATIC_LEAVE_EPOCH
            && let Some(current) = group.current.get(member_id)
        {
            // A static member that leaves has closed its tasks, so its tasks that were pending
            // revocation count as revoked.
            let (previous, assigned) = (current.previous, current.assigned.clone());
            let left = MemberAssignment {
                epoch: STATIC_LEAVE_EPOCH,
                previous,
                assigned,
                ..Default::default()
            };
            records.push(records::current(group_id, member_id, &left));
        } else {
            group.remove(group_id, member_id, records);
        }
        let response = StreamsGroupHeartbeatResponse {
            member_id: member_id.clone(),
            member_epoch: request.member_epoch,
            status: Some(Vec::new()),
            ..Default::default()
        };
        Ok(Outcome { response, ..Outcome::default() })
    }

    /// Computes a streams group's target assignment when its initial rebalance delay ends.
    pub(crate) fn assign_after_initial_delay(&self, id: &ByteString, now: Now, out: &mut Output) {
        let Some(group) = self.streams.get(id) else { return };
        let Some(topology) = &group.topology else { return };
        let image = self.topics.image();
        let configured = topology::configure(&image, topology);
        let settings = self.config.streams.of(&image, id);
        if group.epochs.is_assigning() && !group.members.is_empty() {
            let members = group.members.iter().collect();
            let targets =
                group.targets_of(&members, topology, &configured, settings.standbys, None);
            for (member, target) in &targets {
                if group.targets.get(*member) != Some(target) {
                    out.records.push(records::target(id, member, target));
                }
            }
            out.records.push(records::targets(id, group.epochs.group, now.wall.0));
        }
    }

    /// Stores the task changelog offsets from a joining member's heartbeat in the streams group.
    /// This happens when the record with the member's current assignment is replayed.
    pub(crate) fn on_streams_record(&mut self, id: &ByteString, change: &Change) {
        let Some(group) = self.streams.get_mut(id) else { return };
        if let Change::Current(member, Some(_)) = change
            && let Some(offsets) = self.joining_offsets.take()
        {
            group.transient.offsets.insert(member.clone(), offsets);
        }
    }

    /// Starts the timers of all streams groups after the shard has loaded. Each member gets a full
    /// session timeout. Rebalance timeouts and pending target assignments are also scheduled.
    pub(crate) fn schedule_streams_timers(&mut self, now: Now) {
        let image = self.topics.image();
        for (id, group) in &self.streams {
            let settings = self.config.streams.of(&image, id);
            group.schedule_timeouts(id, settings.times.session_ms, &mut self.timers, now);
            let is_topology_ready = group.validated >= 0;
            if is_topology_ready && !group.is_empty() && group.epochs.is_assigning() {
                self.timers.set(Timer::InitialRebalanceDelay(id.clone()), now.monotonic);
            }
        }
    }
}

/// A StreamsGroupHeartbeat response with only an error code.
pub(crate) fn heartbeat_error(error_code: i16) -> StreamsGroupHeartbeatResponse {
    StreamsGroupHeartbeatResponse { error_code, status: Some(Vec::new()), ..Default::default() }
}

/// Applies a heartbeat to the member's metadata. Fields that the request omits keep their values.
fn updated_member(request: &Request, before: Option<&Member>, ctx: &CommandContext) -> Member {
    let mut member = before.cloned().unwrap_or_else(|| Member {
        instance_id: None,
        rack_id: None,
        ..Default::default()
    });
    if let Some(topology) = &request.topology {
        // Only a joining member sends a topology. In a join, an omitted endpoint means "no
        // endpoint" rather than "unchanged", so clear the stored endpoint.
        member.topology_epoch = topology.epoch;
        member.user_endpoint = None;
    }
    member.client_id = ctx.client_id.clone();
    member.client_host = ctx.client_host.clone();
    member.instance_id = request.instance_id.clone().or(member.instance_id);
    member.rack_id = request.rack_id.clone().or(member.rack_id);
    if request.rebalance_timeout_ms != -1 {
        member.rebalance_timeout_ms = request.rebalance_timeout_ms;
    }
    if let Some(process) = &request.process_id {
        member.process_id = process.clone();
    }
    if let Some(endpoint) = &request.user_endpoint {
        let (host, port) = (endpoint.host.clone(), endpoint.port);
        member.user_endpoint = Some(stored::Endpoint { host, port, ..Default::default() });
    }
    if let Some(tags) = &request.client_tags {
        let tags = tags.iter().map(|tag| stored::KeyValue {
            key: tag.key.clone(),
            value: tag.value.clone(),
            ..Default::default()
        });
        member.client_tags = tags.collect();
    }
    member
}

impl StreamsGroup {
    /// Validates the sender of a heartbeat; see [`Membership::resolve_member`].
    fn resolve_sender(
        &self,
        request: &Request,
        size_max: usize,
    ) -> Result<Option<&ByteString>, Rejection> {
        // As in Kafka, only a joining member is checked against a streams group's size limit.
        let size_max = if request.member_epoch == JOIN_EPOCH { size_max } else { usize::MAX };
        self.resolve_member(sender(request), size_max, || {
            let both = self.current.get(&request.member_id).zip(owned(request));
            both.is_some_and(|(current, owned)| current.assigned.includes(&owned))
        })
    }

    /// Adds to `to` the records that remove a member from the group. The removal bumps the group
    /// epoch.
    pub(crate) fn remove(
        &self,
        group_id: &ByteString,
        member_id: &ByteString,
        to: &mut Vec<LogRecord>,
    ) {
        to.extend(records::member_tombstones(group_id, member_id));
        let epoch = self.epochs.bumped();
        to.push(records::group(group_id, epoch, self.metadata_hash, self.validated, self.standbys));
        if self.members.len() == 1 {
            // The group is now empty. With timestamp 0, the next member does not wait for the assignment interval.
            to.push(records::targets(group_id, epoch, 0));
        }
    }

    /// Computes each member's target assignment. `heartbeat` is the request being handled, if any.
    /// The group does not contain its changes yet, so its sender's data is read from `heartbeat`.
    fn targets_of<'a>(
        &self,
        members: &BTreeMap<&'a ByteString, &Member>,
        topology: &StreamsGroupTopologyValue,
        configured: &ConfiguredTopology,
        standbys: usize,
        heartbeat: Option<&Heartbeat<'_>>,
    ) -> Vec<(&'a ByteString, Assignment)> {
        let ids: Vec<&ByteString> = members.keys().copied().collect();
        if !configured.is_ready() {
            return ids.into_iter().map(|id| (id, Assignment::default())).collect();
        }
        let specs = members.iter().map(|(id, member)| {
            let own = heartbeat.filter(|heartbeat| heartbeat.request.member_id == **id);
            let stored_id = own.and_then(|own| own.stored_id).unwrap_or(id);
            let reported = own.and_then(|own| own.request.task_offsets.as_deref());
            let offsets = reported.or_else(|| Some(&self.transient.offsets.get(*id)?.positions));
            let (target, offsets) = (self.targets.get(stored_id), offsets.unwrap_or_default());
            MemberSpec { process: &member.process_id, target, offsets }
        });
        let specs: Vec<MemberSpec<'_>> = specs.collect();
        let stateful =
            topology.subtopologies.iter().filter(|s| !s.state_changelog_topics.is_empty());
        let stateful: BTreeSet<ByteString> = stateful.map(|s| s.subtopology_id.clone()).collect();
        ids.into_iter().zip(assign(&specs, &configured.tasks, &stateful, standbys)).collect()
    }
}

/// Returns the tasks that the heartbeat lists as owned. Returns `None` if the heartbeat omits the
/// lists, which means that the tasks have not changed.
fn owned(request: &Request) -> Option<Assignment> {
    let tasks = |reported: &[ReportedTasks]| {
        collect(reported.iter().flat_map(|t| t.partitions.iter().map(|p| (&t.subtopology_id, *p))))
    };
    Some(Assignment {
        active: tasks(request.active_tasks.as_ref()?),
        standby: tasks(request.standby_tasks.as_ref()?),
    })
}

/// Whether the sender may have missed the response with its last assignment, `sent`. A client
/// reports its tasks after a failed heartbeat. The tasks can change within one member epoch.
fn may_have_missed(request: &Request, sent: &MemberAssignment) -> bool {
    request.member_epoch != sent.epoch || owned(request).is_some_and(|owned| owned != sent.assigned)
}

/// A heartbeat from a member that joins or stays in a streams group, with the state that is needed
/// to handle the request.
struct Heartbeat<'a> {
    group: &'a StreamsGroup,
    request: &'a Request,
    member: &'a Member,
    stored_id: Option<&'a ByteString>,
    topology: &'a StreamsGroupTopologyValue,
    topics: &'a Topics,
    settings: EffectiveStreamsSettings,
    /// Whether the group is in its initial rebalance delay.
    is_delayed: bool,
    now: Now,
}

impl Heartbeat<'_> {
    fn execute(&self, configured: Arc<ConfiguredTopology>, to: &mut Vec<LogRecord>) -> Outcome {
        let Self { group, request, member, settings, .. } = self;
        let (group_id, member_id) = (&request.group_id, &request.member_id);
        let before = self.stored_id.and_then(|id| group.members.get(id));
        let hash = self.metadata_hash();
        let validated = if configured.is_ready() { self.topology.epoch } else { -1 };
        let is_changed = before.is_none_or(|before| self.changes_member(before));
        let standbys_changed = group.standbys != Some(settings.standbys);
        let mut epoch = group.epochs.group;
        let is_outdated = hash != group.metadata_hash || validated != group.validated;
        if is_changed || standbys_changed || is_outdated {
            epoch = group.epochs.bumped();
            to.push(records::group(group_id, epoch, hash, validated, Some(settings.standbys)));
        }
        let is_first = group.members.is_empty() && settings.initial_delay_ms > 0;
        let is_due = group.epochs.is_assignment_due(epoch, self.now, settings.times.assignment_ms);
        let is_delayed = is_first || self.is_delayed;
        let mut assignment_epoch = group.epochs.assignment;
        let mut own = None;
        if is_due && !is_delayed {
            assignment_epoch = epoch;
            own = self.assign(&configured, to);
            to.push(records::targets(group_id, epoch, self.now.wall.0));
        }
        let none = Assignment::default();
        let target_before = self.stored_id.and_then(|id| group.targets.get(id));
        let target = own.as_ref().or(target_before).unwrap_or(&none);
        let is_renamed = self.stored_id != Some(member_id);
        if own.is_none() && is_renamed && !target.is_empty() {
            to.push(records::target(group_id, member_id, target));
        }
        let known = self.stored_id.and_then(|id| group.current.get(id));
        let from = self.starting_assignment(known);
        let is_free = |id: &ByteString, partition| self.is_free(id, partition, target);
        let mut current =
            from.reconcile(target, assignment_epoch, owned(request).as_ref(), is_free);
        if is_renamed || known != Some(&current) {
            current.previous = from.epoch;
            to.push(records::current(group_id, member_id, &current));
        }
        let has_other_tasks = current.assigned != *known.map_or(&none, |known| &known.assigned);
        let sends_assignment = request.member_epoch == JOIN_EPOCH
            || has_other_tasks
            || may_have_missed(request, &from);
        let endpoint_before = before.and_then(|before| before.user_endpoint.as_ref());
        let endpoint = member.user_endpoint.as_ref();
        let endpoints_changed =
            endpoint_before != endpoint || (endpoint.is_some() && has_other_tasks);
        let mut response =
            self.response(&configured, &current, sends_assignment, epoch > assignment_epoch);
        self.add_endpoints(&mut response, &configured, &current.assigned, endpoints_changed);
        Outcome {
            response,
            to_create: configured.to_create.clone(),
            session_ms: Some(settings.times.session_ms),
            delay_ms: is_first.then_some(settings.initial_delay_ms),
            configured: Some(configured),
            endpoints_changed,
        }
    }

    /// Whether the heartbeat changes the member in a way that requires a rebalance. A static member
    /// that restarts with another client id or endpoint causes none.
    fn changes_member(&self, before: &Member) -> bool {
        let member = self.member;
        if self.request.instance_id.is_none() {
            return before != member;
        }
        before.rack_id != member.rack_id
            || before.process_id != member.process_id
            || before.client_tags != member.client_tags
            || before.topology_epoch != member.topology_epoch
    }

    /// Returns the assignment from which the sender reconciles, given its stored one.
    ///
    /// A returning member may run in another process than before. It has no task open, so it can
    /// give up at once those that its process already has.
    fn starting_assignment(&self, known: Option<&MemberAssignment>) -> MemberAssignment {
        let mut from = known.cloned().unwrap_or_default();
        if self.stored_id != Some(&self.request.member_id) || from.epoch == STATIC_LEAVE_EPOCH {
            from.epoch = 0;
        }
        if self.request.member_epoch == JOIN_EPOCH {
            from.give_up(|id, partition| self.is_open_in_process(id, partition));
        }
        from
    }

    /// Whether another running member of the sender's process has the task, as active or standby.
    fn is_open_in_process(&self, id: &ByteString, partition: i32) -> bool {
        self.group.holders(id, partition).any(|(other, has)| {
            Some(other) != self.stored_id
                && has.epoch != STATIC_LEAVE_EPOCH
                && self.shares_process(other)
        })
    }

    fn shares_process(&self, other: &ByteString) -> bool {
        self.group
            .members
            .get(other)
            .is_some_and(|other| other.process_id == self.member.process_id)
    }

    fn metadata_hash(&self) -> i64 {
        match self.group.configured(self.topics) {
            Some(_) => self.group.metadata_hash,
            None => self.topics.metadata_hash(&topology::topics(self.topology)),
        }
    }

    fn response(
        &self,
        configured: &ConfiguredTopology,
        current: &MemberAssignment,
        sends_assignment: bool,
        is_assignment_pending: bool,
    ) -> StreamsGroupHeartbeatResponse {
        let Self { request, settings, .. } = self;
        let member_id = &request.member_id;
        // Kafka Streams processes no task while its status is ASSIGNMENT_DELAYED.
        let is_waiting = is_assignment_pending && current.assigned.is_empty();
        let tasks = |tasks: &Tasks| sends_assignment.then(|| task_ids(tasks));
        StreamsGroupHeartbeatResponse {
            member_id: member_id.clone(),
            member_epoch: current.epoch,
            heartbeat_interval_ms: settings.times.heartbeat_ms,
            acceptable_recovery_lag: ACCEPTABLE_RECOVERY_LAG,
            task_offset_interval_ms: TASK_OFFSET_INTERVAL_MS,
            status: Some(self.status(configured, is_waiting)),
            active_tasks: tasks(&current.assigned.active),
            standby_tasks: tasks(&current.assigned.standby),
            warmup_tasks: sends_assignment.then(Vec::new),
            ..Default::default()
        }
    }

    /// Adds the interactive query endpoints of all members to the response. They are omitted if the
    /// request already has the current endpoint information epoch. The epoch of a joining member
    /// proves nothing, because it may be from a group that has been deleted.
    fn add_endpoints(
        &self,
        response: &mut StreamsGroupHeartbeatResponse,
        configured: &ConfiguredTopology,
        own: &Assignment,
        endpoints_changed: bool,
    ) {
        let epoch = self.group.transient.endpoint_epoch.wrapping_add(endpoints_changed.into());
        let joins = self.request.member_epoch == JOIN_EPOCH;
        if epoch != self.request.endpoint_information_epoch || (joins && self.has_endpoints()) {
            response.partitions_by_user_endpoint = Some(self.endpoints(configured, own));
        }
        // If this heartbeat creates the group, leave the response's endpoint information epoch at
        // 0, because the new group will start with that epoch.
        if self.group.topology.is_some() {
            response.endpoint_information_epoch = epoch;
        }
    }

    fn status(&self, configured: &ConfiguredTopology, is_waiting: bool) -> Vec<Status> {
        let mut all = Vec::new();
        let mut add = |status_code: i8, detail: String| {
            let status_detail = detail.into();
            all.push(Status { status_code, status_detail, ..Default::default() });
        };
        let names = |names: &mut dyn Iterator<Item = &ByteString>| {
            names.map(|name| &**name).collect::<Vec<&str>>().join(", ")
        };
        let (own, current) = (self.member.topology_epoch, self.topology.epoch);
        if own < current {
            add(
                STATUS_STALE_TOPOLOGY,
                format!("The member has topology epoch {own}, but the group has {current}."),
            );
        }
        if self.group.transient.shutdown_requested || self.request.shutdown_application {
            add(STATUS_SHUTDOWN, "A member requested the shutdown of the application.".to_owned());
        }
        if is_waiting {
            add(
                STATUS_DELAYED,
                "Assignment is delayed: more members may be about to join.".to_owned(),
            );
        }
        if !configured.missing.is_empty() {
            let missing = names(&mut configured.missing.iter());
            add(STATUS_MISSING_SOURCES, format!("Source topics {missing} are missing."));
        }
        if let Some(message) = &configured.mismatch {
            add(STATUS_MISMATCH, message.clone());
        }
        if !configured.to_create.is_empty() {
            let missing = names(&mut configured.to_create.iter().map(|topic| &topic.name));
            add(STATUS_MISSING_INTERNAL, format!("Internal topics are missing: {missing}"));
        }
        all
    }

    /// Computes the group's target assignment, and adds the records that store it. Returns the
    /// target assignment of the heartbeat's sender.
    fn assign(
        &self,
        configured: &ConfiguredTopology,
        to: &mut Vec<LogRecord>,
    ) -> Option<Assignment> {
        let member_id = &self.request.member_id;
        let mut members: BTreeMap<&ByteString, &Member> = self.group.members.iter().collect();
        if let Some(stored_id) = self.stored_id {
            members.remove(stored_id);
        }
        members.insert(member_id, self.member);
        let standbys = self.settings.standbys;
        let targets =
            self.group.targets_of(&members, self.topology, configured, standbys, Some(self));
        let mut own = None;
        for (id, target) in targets {
            let is_own = id == member_id;
            let is_renamed = is_own && self.stored_id != Some(member_id);
            if is_renamed || self.group.targets.get(id) != Some(&target) {
                to.push(records::target(&self.request.group_id, id, &target));
            }
            if is_own {
                own = Some(target);
            }
        }
        own
    }

    /// Whether the heartbeat's sender can take a task now. No other member of the sender's process
    /// may have the task, as active or standby. If the sender is to run it as an active task, no
    /// other member of the group may still run it.
    fn is_free(&self, id: &ByteString, partition: i32, target: &Assignment) -> bool {
        let runs = |tasks: &Assignment| tasks.runs(id, partition);
        let is_active = runs(target);
        let mut others =
            self.group.holders(id, partition).filter(|(other, _)| Some(*other) != self.stored_id);
        others.all(|(other, held)| {
            let would_run_twice = is_active && (runs(&held.assigned) || runs(&held.revoking));
            !would_run_twice && !self.shares_process(other)
        })
    }

    fn has_endpoints(&self) -> bool {
        self.group.endpoints > 0 || self.member.user_endpoint.is_some()
    }

    /// The partitions that each member's endpoint serves for interactive queries.
    fn endpoints(
        &self,
        configured: &ConfiguredTopology,
        own: &Assignment,
    ) -> Vec<EndpointToPartitions> {
        if !self.has_endpoints() {
            return Vec::new();
        }
        let partitions = |tasks: &Tasks| -> Vec<TopicPartition> {
            let mut topics: BTreeMap<&ByteString, Vec<i32>> = BTreeMap::new();
            for sub in &self.topology.subtopologies {
                let Some(tasks) = tasks.get(&sub.subtopology_id) else { continue };
                for name in topology::inputs(sub) {
                    let count = configured.partitions.get(name).copied().unwrap_or(0);
                    topics.entry(name).or_default().extend(tasks.range(..count));
                }
            }
            let topics = topics.into_iter().filter(|(_, partitions)| !partitions.is_empty());
            let topics = topics.map(|(topic, partitions)| TopicPartition {
                topic: topic.clone(),
                partitions,
                ..Default::default()
            });
            topics.collect()
        };
        let others = self.group.members.iter().filter(|(id, _)| Some(*id) != self.stored_id);
        let others =
            others.filter_map(|(id, member)| Some((member, &self.group.current.get(id)?.assigned)));
        let members = others.chain([(self.member, own)]).filter_map(|(member, assigned)| {
            let endpoint = member.user_endpoint.as_ref()?;
            let (host, port) = (endpoint.host.clone(), endpoint.port);
            Some(EndpointToPartitions {
                user_endpoint: Endpoint { host, port, ..Default::default() },
                active_partitions: partitions(&assigned.active),
                standby_partitions: partitions(&assigned.standby),
                ..Default::default()
            })
        });
        members.collect()
    }
}

fn task_ids(tasks: &Tasks) -> Vec<TaskIds> {
    let tasks = tasks.iter().map(|(id, partitions)| TaskIds {
        subtopology_id: id.clone(),
        partitions: partitions.iter().copied().collect(),
        ..Default::default()
    });
    tasks.collect()
}

/// Copies task offsets, so that storing them does not keep the request's buffer alive.
fn detach_offsets(offsets: &[TaskOffset]) -> Vec<TaskOffset> {
    let copy = |task: &TaskOffset| TaskOffset {
        subtopology_id: detach(&task.subtopology_id),
        partition: task.partition,
        offset: task.offset,
        ..TaskOffset::default()
    };
    offsets.iter().map(copy).collect()
}
