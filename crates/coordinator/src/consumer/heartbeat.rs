//! ConsumerGroupHeartbeat (KIP-848): updates the member, the group epoch and the target assignment,
//! then reconciles the member. Kafka's counterpart is
//! `GroupMetadataManager.consumerGroupHeartbeat`.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytestring::ByteString;
use ottla_metadata::Image;
use ottla_protocol::ids::Now;
use ottla_protocol::messages::consumer_group_heartbeat_response::{Assignment, TopicPartitions};
use ottla_protocol::messages::consumer_group_member_metadata_value::ClassicMemberMetadata;
use ottla_protocol::messages::{
    ConsumerGroupHeartbeatRequest as Request, ConsumerGroupHeartbeatResponse,
    ConsumerGroupMemberMetadataValue as Member,
};
use ottla_protocol::{ErrorCode, Uuid};

use super::assignor::{Assignor, MemberSpec};
use super::reconcile::{self, Reconciliation};
use super::subscription::{self, TopicFilter, TopicLists};
use super::{
    AWAY, Assigned, ConsumerGroup, Expressions, MemberAssignment, MemberState, Partitions, records,
};
use crate::classic::GroupState;
use crate::command::Output;
use crate::config::{ConsumerConfig, Times};
use crate::heartbeat::{JOINING, Rejection};
use crate::machine::{CommandContext, LogRecord, detach};
use crate::pattern::{Alphabet, COMPILED_BYTES_MAX, PATTERN_BYTES_MAX, whole_match};
use crate::shard::{GroupShard, abandon};
use crate::timers::Timer;

/// The first version in which clients generate their member ids (KIP-1082).
const MEMBER_ID_FROM: i16 = 1;
/// The minimum interval between resolutions of a group's regexes after metadata changes.
const RESOLVE_MS: i64 = 1_000;

/// A ConsumerGroupHeartbeat with its context. A classic member's JoinGroup is converted to one.
pub(super) struct Heartbeat<'a> {
    pub(super) request: &'a Request,
    pub(super) filter: &'a TopicFilter,
    pub(super) ctx: &'a CommandContext,
    /// The session timeout and protocols of a member that uses the classic protocol.
    pub(super) classic: Option<ClassicMemberMetadata>,
}

/// The inputs for computing a heartbeat's records. The group changes only when they are replayed.
struct Plan<'a> {
    group: &'a ConsumerGroup,
    group_id: &'a ByteString,
    member_id: &'a ByteString,
    /// The member's id in the stored group: `None` for a new member, and the old id for a static
    /// member that is being replaced.
    known_as: Option<&'a ByteString>,
    member: &'a Member,
    image: &'a Image,
    /// Whether the group has already been checked against the current metadata image.
    is_seen: bool,
    /// Whether the group has no records yet.
    is_new: bool,
    now: Now,
}

/// The group's epochs and assignment after [`Plan::update_group`].
struct GroupUpdate {
    epoch: i32,
    assignment_epoch: i32,
    /// The member's target assignment, if this heartbeat computed a new one.
    new_target: Option<Partitions>,
    /// The group's resolved regexes; `None` if the heartbeat did not need to check them.
    expressions: Option<Expressions>,
    /// Whether the group now reflects the current metadata image.
    is_seen: bool,
}

/// A heartbeat's response, with its effects on timers and on state that is not persisted.
#[derive(Default)]
pub(super) struct Step {
    pub(super) response: ConsumerGroupHeartbeatResponse,
    member_id: ByteString,
    /// The session timeout to restart; `None` for a member that leaves. That member's old timer
    /// keeps running, so it still expires if the append fails.
    session_ms: Option<i32>,
    /// Whether the stored group reflects the current metadata image.
    is_seen: bool,
    /// Whether this heartbeat resolved the group's regexes against a new metadata image.
    is_resolved: bool,
}

impl GroupShard {
    pub(crate) fn consumer_heartbeat(
        &mut self,
        request: &Request,
        filter: &TopicFilter,
        ctx: &CommandContext,
        out: &mut Output,
    ) -> ConsumerGroupHeartbeatResponse {
        let mut records = Vec::new();
        let step = self.check_heartbeat(request, ctx.api_version).and_then(|()| {
            if request.member_epoch < JOINING {
                return self.leave_consumer_group(request, ctx.now, &mut records);
            }
            self.join_or_update(&Heartbeat { request, filter, ctx, classic: None }, &mut records)
        });
        match step {
            Ok(step) => {
                out.records = records;
                self.after_visit(&request.group_id, &step, ctx.now);
                // If this heartbeat upgrades a classic group, members with parked requests must
                // rejoin.
                self.with_group(&request.group_id, ctx.now, out, |group, step| {
                    abandon(group, step, ErrorCode::RebalanceInProgress);
                });
                step.response
            }
            Err(Rejection(error, message)) => ConsumerGroupHeartbeatResponse {
                error_code: error.code(),
                error_message: Some(message.into()),
                ..Default::default()
            },
        }
    }

    /// Renews the member's session, and remembers the metadata image that the group reflects.
    pub(super) fn after_visit(&mut self, group: &ByteString, step: &Step, now: Now) {
        let member = &step.member_id;
        if let Some(millis) = step.session_ms {
            let session = Timer::Session { group: group.clone(), member: member.clone() };
            let until = now.monotonic.plus_millis(millis.into());
            if !self.timers.postpone(&session, until) {
                let session = Timer::Session { group: detach(group), member: detach(member) };
                self.timers.set(session, until);
            }
        }
        if let Some(known) = self.consumers.get_mut(group) {
            if step.is_seen {
                known.seen = self.topics.changes();
            }
            if step.is_resolved {
                known.resolved = now.monotonic;
            }
        }
    }

    /// Handles the heartbeat of a member that joins or stays in the group.
    pub(super) fn join_or_update(
        &self,
        heartbeat: &Heartbeat<'_>,
        records: &mut Vec<LogRecord>,
    ) -> Result<Step, Rejection> {
        let Heartbeat { request, ctx, .. } = heartbeat;
        let made;
        let (group, is_new) = match self.consumers.get(&request.group_id) {
            Some(group) => (group, false),
            None => {
                made = self.admit_consumer_group(request, records)?;
                (&made, true)
            }
        };
        let made_here;
        let member_id = if request.member_id.is_empty() {
            made_here = ByteString::from(Uuid::from_u128(ctx.random).to_string());
            &made_here
        } else {
            &request.member_id
        };
        let known_as =
            group.resolve_member_id(heartbeat, member_id, self.config.consumer.size_max)?;
        let before = known_as.and_then(|id| group.members.get(id));
        let member = described_by(heartbeat, before);
        if let Some(text) = subscription::expression(&member)
            && before.and_then(subscription::expression) != Some(text)
            && !group.expressions.contains_key(text)
        {
            whole_match(text, Alphabet::Ascii).map_err(|error| {
                let message = format!(
                    "SubscribedTopicRegex {text:.1000} is not a valid pattern. It must have RE2/J's syntax, \
                     at most {PATTERN_BYTES_MAX} bytes, and compile to at most {COMPILED_BYTES_MAX} bytes."
);
                Rejection(error, message)
            })?;
        }
        if let Some(old) = known_as.filter(|old| *old != member_id) {
            records.extend(records::member_gone(&request.group_id, old));
        }
        if before != Some(&*member) || known_as != Some(member_id) {
            records.push(records::member(&request.group_id, member_id, &member));
        }
        let image = self.topics.image();
        let plan = Plan {
            group,
            group_id: &request.group_id,
            member_id,
            known_as,
            member: &member,
            image: &image,
            is_seen: !is_new && group.seen == self.topics.changes(),
            is_new: is_new && group.is_empty(),
            now: ctx.now,
        };
        Ok(plan.carry_out(heartbeat, &self.config.consumer, records))
    }

    fn check_heartbeat(&self, request: &Request, version: i16) -> Result<(), Rejection> {
        let is_empty =
            |text: &Option<ByteString>| text.as_ref().is_some_and(|text| text.is_empty());
        let invalid = |message: &str| Err(Rejection::invalid(message));
        if request.group_id.is_empty() {
            return invalid("GroupId can't be empty.");
        }
        if request.member_id.is_empty()
            && (version >= MEMBER_ID_FROM || request.member_epoch != JOINING)
        {
            return invalid("MemberId can't be empty.");
        }
        if is_empty(&request.instance_id) {
            return invalid("InstanceId can't be empty.");
        }
        if is_empty(&request.rack_id) {
            return invalid("RackId can't be empty.");
        }
        match request.member_epoch {
            JOINING => {
                if request.rebalance_timeout_ms == -1 {
                    return invalid("RebalanceTimeoutMs must be provided in first request.");
                }
                if request.topic_partitions.as_ref().is_none_or(|owned| !owned.is_empty()) {
                    return invalid("TopicPartitions must be empty when (re-)joining.");
                }
                if request.subscribed_topic_names.is_none()
                    && request.subscribed_topic_regex.is_none()
                {
                    return invalid(
                        "Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when \
                         (re-)joining.",
                    );
                }
            }
            AWAY if request.instance_id.is_none() => {
                return invalid("InstanceId can't be null.");
            }
            epoch if epoch < AWAY => return invalid("MemberEpoch is invalid."),
            _ => {}
        }
        let assignors = &self.config.consumer.assignors;
        match &request.server_assignor {
            Some(name) if !assignors.iter().any(|assignor| *name == *assignor.name()) => {
                let known: Vec<&str> = assignors.iter().map(|assignor| assignor.name()).collect();
                let message = format!(
                    "ServerAssignor {name} is not supported. Supported assignors: {}.",
                    known.join(", ")
                );
                Err(Rejection(ErrorCode::UnsupportedAssignor, message))
            }
            _ => Ok(()),
        }
    }

    /// Creates the consumer group for its first member, replacing or upgrading any classic group.
    fn admit_consumer_group(
        &self,
        request: &Request,
        records: &mut Vec<LogRecord>,
    ) -> Result<ConsumerGroup, Rejection> {
        let id = &request.group_id;
        let is_other = self.streams.contains_key(id) || self.shares.contains_key(id);
        if request.member_epoch != JOINING || is_other {
            return Err(Rejection::no_group(id));
        }
        match self.groups.get(id) {
            Some(group) => {
                records.push(crate::records::group_tombstone(id));
                if group.is(GroupState::Empty) {
                    return Ok(ConsumerGroup::default());
                }
                self.upgraded(group, records).ok_or_else(|| {
                    let message = format!(
                        "Group {id} has classic protocol members and cannot be converted to a \
                         consumer group: they use a custom assignor, or \
                         group.consumer.migration.policy or group.consumer.max.size forbids it."
                    );
                    Rejection(ErrorCode::GroupIdNotFound, message)
                })
            }
            None if self.groups_count() >= self.config.groups_max => Err(Rejection::group_limit()),
            None => Ok(ConsumerGroup::default()),
        }
    }

    fn leave_consumer_group(
        &self,
        request: &Request,
        now: Now,
        records: &mut Vec<LogRecord>,
    ) -> Result<Step, Rejection> {
        let group_id = &request.group_id;
        let group = self.consumers.get(group_id).ok_or_else(|| Rejection::no_group(group_id))?;
        let member_id = &request.member_id;
        group.check_instance(request, member_id)?;
        let current =
            group.current.get(member_id).filter(|_| group.members.contains_key(member_id));
        let current = current.ok_or_else(|| Rejection::no_member(group_id, member_id))?;
        if request.member_epoch == AWAY {
            // The member has stopped consuming, which completes any revocation.
            let (previous, mut assigned) = (current.previous, current.assigned.clone());
            assigned.values_mut().flat_map(BTreeMap::values_mut).for_each(|epoch| *epoch = 0);
            let away = MemberAssignment { epoch: AWAY, previous, assigned, ..Default::default() };
            records.push(records::current(group_id, member_id, &away));
        } else {
            self.take_out(group_id, &[member_id], now, records);
        }
        let response = ConsumerGroupHeartbeatResponse {
            member_id: Some(member_id.clone()),
            member_epoch: request.member_epoch,
            ..Default::default()
        };
        Ok(Step { response, member_id: member_id.clone(), ..Step::default() })
    }

    /// A member was silent too long, or did not give partitions back in time. Returns whether there
    /// is such a group.
    pub(crate) fn put_out(
        &mut self,
        group: &ByteString,
        member: &ByteString,
        now: Now,
        out: &mut Output,
    ) -> bool {
        let Some(known) = self.consumers.get(group) else { return false };
        if known.members.contains_key(member) {
            self.take_out(group, &[member], now, &mut out.records);
            self.timers.retry_removal(group, member, now.monotonic);
        }
        true
    }

    /// After loading, gives each consumer group member a full session timeout, and schedules
    /// rebalance timeouts and pending downgrades.
    pub(crate) fn expect_consumers(&mut self, now: Now) {
        let image = self.topics.image();
        for (id, group) in &self.consumers {
            if self.needs_downgrade(group) {
                self.timers.set(Timer::Downgrade(id.clone()), now.monotonic);
            }
            let times = self.config.consumer.of(&image, id);
            for (member_id, member) in &group.members {
                let current = group.current.get(member_id);
                if current.is_some_and(|current| current.progress == MemberState::Unrevoked) {
                    let timer = Timer::Revocation { group: id.clone(), member: member_id.clone() };
                    let millis = member.rebalance_timeout_ms.into();
                    self.timers.set(timer, now.monotonic.plus_millis(millis));
                }
                let timer = Timer::Session { group: id.clone(), member: member_id.clone() };
                let millis = session_of(member, times).into();
                self.timers.set(timer, now.monotonic.plus_millis(millis));
            }
        }
    }
}

impl ConsumerGroup {
    /// The id under which the group knows the requesting member; `None` for a new member. For a
    /// static member that rejoins, it differs from the id in the request.
    fn resolve_member_id<'a>(
        &'a self,
        heartbeat: &Heartbeat<'_>,
        member_id: &ByteString,
        size_max: usize,
    ) -> Result<Option<&'a ByteString>, Rejection> {
        let request = heartbeat.request;
        let joins = request.member_epoch == JOINING;
        let instance = request.instance_id.as_ref().and_then(|id| self.instances.get(id));
        if joins && let Some(known) = instance {
            let epoch = self.current.get(known).map_or(AWAY, |current| current.epoch);
            // The classic protocol has no request that releases an instance id.
            let needs_release = heartbeat.classic.is_none() && !self.is_classic(known);
            if known != member_id && epoch != AWAY && needs_release {
                let message = format!(
                    "Static member {member_id} with instance id {} cannot join the group because the \
                     instance id is owned by member {known}.",
                    request.instance_id.as_deref().unwrap_or_default()
                );
                return Err(Rejection(ErrorCode::UnreleasedInstanceId, message));
            }
            return Ok(Some(known));
        }
        if !self.has_room_for(member_id, request.instance_id.as_ref(), size_max) {
            return Err(Rejection::group_full(size_max));
        }
        self.check_instance(request, member_id)?;
        match self.members.get_key_value(member_id) {
            Some((known, _)) if joins => Ok(Some(known)),
            Some((known, _)) => self.check_epoch(request, known).map(|()| Some(known)),
            None if !joins => Err(Rejection::no_member(&request.group_id, member_id)),
            None => Ok(None),
        }
    }

    /// Whether the group is below its size limit, or already has the member or its instance id.
    pub(super) fn has_room_for(
        &self,
        member_id: &str,
        instance: Option<&ByteString>,
        size_max: usize,
    ) -> bool {
        self.members.len() < size_max
            || self.members.contains_key(member_id)
            || instance.is_some_and(|id| self.instances.contains_key(id))
    }

    /// Whether the instance id, if there is one, is the member's.
    fn check_instance(&self, request: &Request, member_id: &ByteString) -> Result<(), Rejection> {
        let Some(instance) = &request.instance_id else { return Ok(()) };
        match self.instances.get(instance) {
            Some(known) if known == member_id => Ok(()),
            Some(known) => {
                let message = format!(
                    "Static member {member_id} with instance id {instance} was fenced by member {known}."
                );
                Err(Rejection(ErrorCode::FencedInstanceId, message))
            }
            None if request.member_epoch == JOINING => Ok(()),
            None => {
                let message = format!("Instance id {instance} is unknown.");
                Err(Rejection(ErrorCode::UnknownMemberId, message))
            }
        }
    }

    fn check_epoch(&self, request: &Request, member_id: &ByteString) -> Result<(), Rejection> {
        let none = MemberAssignment::default();
        let current = self.current.get(member_id).unwrap_or(&none);
        // The answer with the new epoch may have been lost.
        let owns_no_more = || {
            request.topic_partitions.as_ref().is_some_and(|owned| {
                owned.iter().all(|topic| {
                    let has = current.assigned.get(&topic.topic_id);
                    topic.partitions.iter().all(|p| has.is_some_and(|has| has.contains_key(p)))
                })
            })
        };
        let epoch = request.member_epoch;
        if epoch == current.epoch
            || (epoch < current.epoch && epoch == current.previous && owns_no_more())
        {
            return Ok(());
        }
        let message = format!(
            "The member epoch {epoch} does not match the current epoch {}. The member must \
             abandon its partitions and rejoin.",
            current.epoch
        );
        Err(Rejection(ErrorCode::FencedMemberEpoch, message))
    }

    /// Adds the records that remove members and their unused regexes, and bump the group epoch.
    pub(super) fn remove(
        &self,
        group_id: &ByteString,
        gone: &[&ByteString],
        image: &Image,
        to: &mut Vec<LogRecord>,
    ) {
        to.extend(gone.iter().flat_map(|id| records::member_gone(group_id, id)));
        let others = || self.members.iter().filter(|(id, _)| !gone.contains(id)).map(|(_, m)| m);
        let mut expressions = self.expressions.clone();
        expressions.retain(|text, _| {
            let is_used = others().any(|member| subscription::expression(member) == Some(text));
            if !is_used {
                to.push(records::expression_gone(group_id, text));
            }
            is_used
        });
        let hash = subscription::metadata_hash(image, &subscription::names(others(), &expressions));
        to.push(records::group(group_id, self.epoch.saturating_add(1), hash));
        if others().next().is_none() {
            // Reset the assignment timestamp, so that the next member is assigned without delay.
            to.push(records::assignment(group_id, self.epoch.saturating_add(1), 0));
        }
    }

    /// The server-side assignor that the most members request.
    pub(super) fn preferred_assignor(&self) -> Option<&ByteString> {
        preferred(self.members.values())
    }
}

fn preferred<'a>(members: impl Iterator<Item = &'a Member>) -> Option<&'a ByteString> {
    let mut votes: BTreeMap<&ByteString, usize> = BTreeMap::new();
    for name in members.filter_map(|member| member.server_assignor.as_ref()) {
        *votes.entry(name).or_default() += 1;
    }
    votes.into_iter().max_by_key(|(_, count)| *count).map(|(name, _)| name)
}

/// Applies a heartbeat to the member's metadata. Fields that the request omits keep their values.
fn described_by<'a>(heartbeat: &Heartbeat<'_>, before: Option<&'a Member>) -> Cow<'a, Member> {
    let Heartbeat { request, ctx, .. } = heartbeat;
    if let Some(before) = before.filter(|before| heartbeat.says_nothing_new(before)) {
        return Cow::Borrowed(before);
    }
    let mut member = before.cloned().unwrap_or_else(|| Member {
        instance_id: None,
        rack_id: None,
        subscribed_topic_regex: None,
        server_assignor: None,
        ..Default::default()
    });
    member.client_id = ctx.client_id.clone();
    member.client_host = ctx.client_host.clone();
    member.classic_member_metadata.clone_from(&heartbeat.classic);
    member.instance_id = request.instance_id.clone().or(member.instance_id);
    member.rack_id = request.rack_id.clone().or(member.rack_id);
    if request.rebalance_timeout_ms != -1 {
        member.rebalance_timeout_ms = request.rebalance_timeout_ms;
    }
    member.server_assignor = request.server_assignor.clone().or(member.server_assignor);
    if let Some(names) = &request.subscribed_topic_names {
        member.subscribed_topic_names.clone_from(names);
        member.subscribed_topic_names.sort_unstable();
        member.subscribed_topic_names.dedup();
    }
    member.subscribed_topic_regex =
        request.subscribed_topic_regex.clone().or(member.subscribed_topic_regex);
    Cow::Owned(member)
}

impl Heartbeat<'_> {
    /// Whether the heartbeat leaves the member's metadata unchanged, which is the common case.
    fn says_nothing_new(&self, before: &Member) -> bool {
        let Heartbeat { request, ctx, classic, .. } = self;
        (request.instance_id.is_none() || request.instance_id == before.instance_id)
            && request.rack_id.is_none()
            && request.rebalance_timeout_ms == -1
            && request.server_assignor.is_none()
            && request.subscribed_topic_names.is_none()
            && request.subscribed_topic_regex.is_none()
            && ctx.client_id == before.client_id
            && ctx.client_host == before.client_host
            && *classic == before.classic_member_metadata
    }
}

impl Plan<'_> {
    /// Adds the heartbeat's group and assignment records, and builds its response.
    fn carry_out(
        &self,
        heartbeat: &Heartbeat<'_>,
        config: &ConsumerConfig,
        records: &mut Vec<LogRecord>,
    ) -> Step {
        let request = heartbeat.request;
        let times = config.of(self.image, self.group_id);
        let target_before = self.known_as.and_then(|id| self.group.targets.get(id));
        let GroupUpdate { epoch, assignment_epoch, new_target, expressions, is_seen } =
            self.update_group(heartbeat, config, times, records);
        let none = Partitions::new();
        let target = new_target.as_ref().or(target_before).unwrap_or(&none);
        if new_target.is_none()
            && self.known_as.is_some_and(|id| id != self.member_id)
            && !target.is_empty()
        {
            records.push(records::target(self.group_id, self.member_id, target));
        }
        let expressions = expressions.as_ref().unwrap_or(&self.group.expressions);
        let (current, changed) =
            self.reconcile(request, assignment_epoch, target, expressions, records);
        let answers = request.member_epoch == JOINING || changed || is_full(request);
        let response = ConsumerGroupHeartbeatResponse {
            member_id: Some(self.member_id.clone()),
            member_epoch: current.epoch,
            heartbeat_interval_ms: times.heartbeat_ms,
            assignment: answers.then(|| assignment(&current.assigned)),
            ..Default::default()
        };
        Step {
            response,
            member_id: self.member_id.clone(),
            session_ms: Some(session_of(self.member, times)),
            // The append of a new group epoch may fail, so the next heartbeat must check again.
            is_seen: is_seen && epoch == self.group.epoch,
            is_resolved: is_seen && !self.is_seen,
        }
    }

    /// Bumps the group epoch if subscriptions, topic metadata or the preferred assignor changed,
    /// and computes a new target assignment if one is due.
    fn update_group(
        &self,
        heartbeat: &Heartbeat<'_>,
        config: &ConsumerConfig,
        times: Times,
        records: &mut Vec<LogRecord>,
    ) -> GroupUpdate {
        let before = self.known_as.and_then(|id| self.group.members.get(id));
        let is_same = before.is_some_and(|before| {
            before.subscribed_topic_names == self.member.subscribed_topic_names
                && subscription::expression(before) == subscription::expression(self.member)
        });
        let mut news = GroupUpdate {
            epoch: self.group.epoch,
            assignment_epoch: self.group.assignment_epoch,
            new_target: None,
            expressions: None,
            is_seen: true,
        };
        let (now, last) = (self.now.wall.0, self.group.assigned_at);
        let is_due = now < last || now - last >= i64::from(times.assignment_ms);
        let is_assigning = news.epoch > news.assignment_epoch && is_due;
        if is_same && self.is_seen && before == Some(self.member) && !is_assigning {
            return news;
        }
        let members = self.members();
        let (resolved, is_seen) = self.resolve(&members, heartbeat.filter, records);
        let names = subscription::names(members.iter().map(|(_, member)| *member), &resolved);
        let hash = subscription::metadata_hash(self.image, &names);
        let reads = !self.member.subscribed_topic_names.is_empty()
            || subscription::expression(self.member).is_some();
        let is_changed = match before {
            None => reads,
            Some(_) => !is_same,
        };
        let assignor = config.assignor(preferred(members.iter().map(|(_, member)| *member)));
        if is_changed
            || resolved != self.group.expressions
            || hash != self.group.metadata_hash
            || assignor != config.assignor(self.group.preferred_assignor())
        {
            news.epoch = news.epoch.saturating_add(1);
        }
        if self.is_new || news.epoch != self.group.epoch {
            records.push(records::group(self.group_id, news.epoch, hash));
        }
        if news.epoch > news.assignment_epoch && is_due {
            news.new_target = Some(self.assign(assignor, &members, &resolved, records));
            news.assignment_epoch = news.epoch;
            records.push(records::assignment(self.group_id, news.epoch, now));
        }
        GroupUpdate { expressions: Some(resolved), is_seen, ..news }
    }

    /// The group's members with this heartbeat applied, sorted by member id.
    fn members(&self) -> Vec<(&ByteString, &Member)> {
        let mut members: Vec<_> = self.group.members.iter().collect();
        for id in self.known_as.into_iter().chain([self.member_id]) {
            if let Ok(index) = members.binary_search_by(|(known, _)| (*known).cmp(id)) {
                members.remove(index);
            }
        }
        let index = members.partition_point(|(known, _)| *known < self.member_id);
        members.insert(index, (self.member_id, self.member));
        members
    }

    /// Resolves the members' regexes if one is new or a refresh is due. Returns the matching
    /// topics, and whether they reflect the current metadata image.
    fn resolve(
        &self,
        members: &[(&ByteString, &Member)],
        filter: &TopicFilter,
        to: &mut Vec<LogRecord>,
    ) -> (Expressions, bool) {
        let known = &self.group.expressions;
        let mut expressions = Expressions::new();
        for text in members.iter().filter_map(|(_, member)| subscription::expression(member)) {
            if !expressions.contains_key(text) {
                expressions.insert(text.clone(), known.get(text).cloned().unwrap_or_default());
            }
        }
        for text in known.keys().filter(|text| !expressions.contains_key(*text)) {
            to.push(records::expression_gone(self.group_id, text));
        }
        let is_new = expressions.keys().any(|text| !known.contains_key(text));
        let since = self.group.resolved.plus_millis(RESOLVE_MS);
        let is_due = self.now.monotonic >= since;
        if expressions.is_empty() || !(is_new || (!self.is_seen && is_due)) {
            return (expressions, self.is_seen || known.is_empty());
        }
        let version = self.image.provenance().offset;
        for (text, topics) in &mut expressions {
            let matching = subscription::matching(self.image, text, filter);
            if *topics != matching || !known.contains_key(text) {
                *topics = matching;
                to.push(records::expression(self.group_id, text, topics, version, self.now.wall));
            }
        }
        (expressions, true)
    }

    /// Computes the group's target assignment and adds its records. Returns this member's target.
    fn assign(
        &self,
        assignor: Assignor,
        members: &[(&ByteString, &Member)],
        expressions: &Expressions,
        to: &mut Vec<LogRecord>,
    ) -> Partitions {
        let mut lists = TopicLists::new(self.image, expressions);
        let target_of = |id: &ByteString| {
            let id = if id == self.member_id { self.known_as } else { Some(id) };
            id.and_then(|id| self.group.targets.get(id))
        };
        let readers: Vec<MemberSpec<'_>> = members
            .iter()
            .map(|(id, member)| MemberSpec {
                id,
                instance: member.instance_id.as_ref(),
                topics: lists.of(member),
                target: target_of(id),
            })
            .collect();
        let targets = assignor.assign(&readers, &lists.partitions);
        let mut own = Partitions::new();
        for (reader, target) in readers.iter().zip(targets) {
            let is_own = reader.id == self.member_id;
            let is_renamed = is_own && self.known_as != Some(self.member_id);
            if reader.target != Some(&target) || is_renamed {
                to.push(records::target(self.group_id, reader.id, &target));
            }
            if is_own {
                own = target;
            }
        }
        own
    }

    /// Moves the member one step towards its target assignment. Returns its current assignment, and
    /// whether the assigned partitions changed.
    fn reconcile(
        &self,
        request: &Request,
        epoch: i32,
        target: &Partitions,
        expressions: &Expressions,
        to: &mut Vec<LogRecord>,
    ) -> (Cow<'_, MemberAssignment>, bool) {
        let before = self.known_as.and_then(|id| self.group.current.get(id));
        let is_renamed = self.known_as != Some(self.member_id);
        let from = match before {
            Some(before) if !is_renamed && before.epoch != AWAY => Cow::Borrowed(before),
            Some(before) => Cow::Owned(MemberAssignment { epoch: 0, ..before.clone() }),
            None => Cow::default(),
        };
        let matched = subscription::expression(self.member).and_then(|text| expressions.get(text));
        let reads = |topic: Uuid| {
            // A deleted topic is revoked with the next target assignment.
            self.image.topic_by_id(topic).is_none_or(|topic| {
                let is_in = |names: &[ByteString]| {
                    names.binary_search_by(|name| (**name).cmp(&*topic.name)).is_ok()
                };
                is_in(&self.member.subscribed_topic_names) || matched.is_some_and(|m| is_in(m))
            })
        };
        let is_free = |topic: Uuid, partition: i32| {
            let owner = self.group.owners.get(&(topic, partition));
            owner.is_none_or(|owner| Some(owner) == self.known_as)
        };
        let owned = request.topic_partitions.as_deref();
        let input = Reconciliation { epoch, target, owned, reads: &reads, is_free: &is_free };
        let stepped = reconcile::step(&from, &input);
        if stepped.is_none() && !is_renamed && before.is_some() {
            return (from, false);
        }
        let mut current = stepped.unwrap_or_else(|| from.clone().into_owned());
        current.previous = from.epoch;
        if is_renamed || before != Some(&current) {
            to.push(records::current(self.group_id, self.member_id, &current));
        }
        let is_other = !partitions(&current.assigned).eq(partitions(&from.assigned));
        (Cow::Owned(current), is_other)
    }
}

pub(super) fn partitions(assigned: &Assigned) -> impl Iterator<Item = (&Uuid, &i32)> {
    assigned.iter().flat_map(|(topic, of)| of.keys().map(move |partition| (topic, partition)))
}

/// The member's session timeout: its own if it uses the classic protocol, otherwise the group's.
fn session_of(member: &Member, times: Times) -> i32 {
    let classic = member.classic_member_metadata.as_ref();
    classic.map_or(times.session_ms, |classic| classic.session_timeout_ms)
}

/// Whether the request sets all fields, as a client does after an error or a timeout. The response
/// then repeats the assignment.
fn is_full(request: &Request) -> bool {
    request.rebalance_timeout_ms != -1
        && (request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some())
        && request.topic_partitions.is_some()
}

fn assignment(assigned: &Assigned) -> Assignment {
    let topics = assigned.iter().filter(|(_, partitions)| !partitions.is_empty());
    let topics = topics.map(|(topic, partitions)| TopicPartitions {
        topic_id: *topic,
        partitions: partitions.keys().copied().collect(),
        ..Default::default()
    });
    Assignment { topic_partitions: topics.collect(), ..Default::default() }
}
