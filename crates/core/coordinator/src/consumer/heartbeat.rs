//! ConsumerGroupHeartbeat (KIP-848): updates the member, the group epoch and the target assignment,
//! then reconciles the member. Kafka's counterpart is
//! `GroupMetadataManager.consumerGroupHeartbeat`.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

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
use super::regexes::{Resolution, Resolver, TopicFilter};
use super::subscription::{self, TopicLists};
use super::{Assigned, ConsumerGroup, MemberAssignment, Partitions, ResolvedRegexes, records};
use crate::classic::GroupState;
use crate::command::Output;
use crate::config::{ConsumerGroupSettings, GroupTimings};
use crate::counts::Preview;
use crate::machine::{CommandContext, LogRecord};
use crate::membership::{JOIN_EPOCH, Membership, Rejection, STATIC_LEAVE_EPOCH, Sender};
use crate::pattern::{Alphabet, COMPILED_BYTES_MAX, PATTERN_BYTES_MAX, whole_match};
use crate::shard::{GroupCoordinatorShard, fail_parked_requests};
use crate::timers::Timer;
use crate::topics::Topics;

/// The first ConsumerGroupHeartbeat version in which clients generate their member ids (KIP-1082).
const MEMBER_ID_FROM: i16 = 1;

/// A ConsumerGroupHeartbeat with its context. The JoinGroup of a classic-protocol member is also
/// converted to this form.
pub(super) struct Heartbeat<'a> {
    pub(super) request: &'a Request,
    /// The topics that the client is authorized to describe. This is `None` for a converted
    /// JoinGroup, which therefore never resolves the group's regex subscriptions.
    pub(super) filter: Option<&'a TopicFilter>,
    pub(super) ctx: &'a CommandContext,
    /// The session timeout and protocols of a member that uses the classic protocol.
    pub(super) classic: Option<ClassicMemberMetadata>,
}

/// The inputs for computing the `__consumer_offsets` records that a heartbeat writes. The group
/// itself changes only when those records are replayed.
struct Plan<'a> {
    group: &'a ConsumerGroup,
    group_id: &'a ByteString,
    member_id: &'a ByteString,
    /// The id under which the group currently stores the heartbeat's sender. This is `None` for a
    /// new member, and the old member id if the sender replaces a static member.
    stored_id: Option<&'a ByteString>,
    member: &'a Member,
    image: &'a Image,
    topics: &'a Topics,
    /// `None` for a converted JoinGroup.
    resolver: Option<Resolver<'a>>,
    /// Whether this heartbeat creates the group, so that the log has no records of it yet.
    is_new: bool,
    now: Now,
}

/// The group's epochs and assignment after [`Plan::update_group`].
struct GroupUpdate<'a> {
    epoch: i32,
    assignment_epoch: i32,
    /// The member's target assignment, if this heartbeat computed a new one.
    new_target: Option<Partitions>,
    /// The topics that each of the group's regex subscriptions matches.
    regexes: Cow<'a, ResolvedRegexes>,
    resolution: Option<Resolution>,
}

/// The result of a heartbeat: the response, and the changes to make to timers and in-memory state.
#[derive(Default)]
pub(super) struct Outcome {
    pub(super) response: ConsumerGroupHeartbeatResponse,
    member_id: ByteString,
    /// The timeout with which to restart the member's session timer; `None` if the member leaves. A
    /// leaving member's timer keeps running, so the member still expires if the records of its
    /// departure fail to append.
    session_ms: Option<i32>,
    /// Set if this heartbeat resolved the group's regexes.
    resolution: Option<Resolution>,
}

impl GroupCoordinatorShard {
    pub(crate) fn consumer_heartbeat(
        &mut self,
        request: &Request,
        filter: &TopicFilter,
        ctx: &CommandContext,
        out: &mut Output,
    ) -> ConsumerGroupHeartbeatResponse {
        let mut records = Vec::new();
        let outcome = self.check_heartbeat(request, ctx.api_version).and_then(|()| {
            if request.member_epoch < JOIN_EPOCH {
                return self.leave_consumer_group(request, ctx.now, &mut records);
            }
            let heartbeat = Heartbeat { request, filter: Some(filter), ctx, classic: None };
            self.join_or_update(&heartbeat, &mut records)
        });
        match outcome {
            Ok(mut outcome) => {
                out.records = records;
                self.after_consumer_heartbeat(&request.group_id, &mut outcome, ctx.now);
                // If this heartbeat upgrades a classic group, fail that group's waiting JoinGroup
                // and SyncGroup requests, so that their senders rejoin.
                self.with_group(&request.group_id, ctx.now, out, |group, step| {
                    fail_parked_requests(group, step, ErrorCode::RebalanceInProgress);
                });
                outcome.response
            }
            Err(Rejection(error, message)) => ConsumerGroupHeartbeatResponse {
                error_code: error.code(),
                error_message: Some(message.into()),
                ..Default::default()
            },
        }
    }

    /// Renews the member's session, and marks the group as up to date with the metadata, unless the
    /// member leaves.
    pub(super) fn after_consumer_heartbeat(
        &mut self,
        group: &ByteString,
        outcome: &mut Outcome,
        now: Now,
    ) {
        let Some(millis) = outcome.session_ms else { return };
        self.timers.renew_session(group, &outcome.member_id, millis.into(), now);
        if let Some(known) = self.consumers.get_mut(group) {
            known.refreshed = Some(self.topics.version());
            if let Some(resolution) = outcome.resolution.take() {
                known.resolution = Some(Box::new(resolution));
            }
        }
    }

    /// Whether the heartbeat of an existing member may do more than reconcile that member.
    pub(crate) fn may_update_consumer_group(
        &self,
        request: &Request,
        filter: &TopicFilter,
        now: Now,
    ) -> bool {
        let Some(group) = self.consumers.get(&request.group_id) else { return false };
        let refresh_ms = self.config.consumer.regex_refresh_ms;
        request.subscribed_topic_names.is_some()
            || request.subscribed_topic_regex.is_some()
            || request.server_assignor.is_some()
            || group.epochs.is_assigning()
            || !group.is_refreshed(&self.topics)
            || (!group.subscriptions.regexes.is_empty()
                && Resolver { group, image: &self.topics.image(), filter, refresh_ms, now }
                    .is_due())
    }

    /// Matches the regexes that this heartbeat will resolve. See [`crate::Machine::prepare`].
    pub(crate) fn prepare_consumer_heartbeat(
        &self,
        request: &Request,
        filter: &mut TopicFilter,
        now: Now,
        has_time: &dyn Fn() -> bool,
    ) -> bool {
        if request.member_epoch < JOIN_EPOCH {
            return true;
        }
        let (empty, size_max) = (ConsumerGroup::default(), self.config.consumer.size_max);
        let group = self.consumers.get(&request.group_id).unwrap_or(&empty);
        let Ok(stored_id) = group.resolve_member(sender(request), size_max, || true) else {
            return true;
        };
        let before = stored_id.and_then(|id| subscription::regex(group.members.get(id)?));
        let own =
            request.subscribed_topic_regex.as_ref().or(before).filter(|text| !text.is_empty());
        let used = group.subscriptions.regexes.preview(before, own);
        let mut progress = std::mem::take(&mut filter.preparation);
        let (image, refresh_ms) = (self.topics.image(), self.config.consumer.regex_refresh_ms);
        let resolver = Resolver { group, image: &image, filter, refresh_ms, now };
        let is_complete = !resolver.resolves(&used, own.is_some())
            || resolver.prepare(&used, &mut progress, has_time);
        filter.preparation = progress;
        is_complete
    }

    /// Handles the heartbeat of a member that joins or stays in the group.
    pub(super) fn join_or_update(
        &self,
        heartbeat: &Heartbeat<'_>,
        records: &mut Vec<LogRecord>,
    ) -> Result<Outcome, Rejection> {
        let Heartbeat { request, ctx, .. } = heartbeat;
        let created;
        let (group, is_new) = match self.consumers.get(&request.group_id) {
            Some(group) => (group, false),
            None => {
                created = self.admit_consumer_group(request, records)?;
                (&created, true)
            }
        };
        let generated_id;
        let member_id = if request.member_id.is_empty() {
            generated_id = ByteString::from(Uuid::from_u128(ctx.random).to_string());
            &generated_id
        } else {
            &request.member_id
        };
        let sender =
            Sender { member_id, is_classic: heartbeat.classic.is_some(), ..sender(request) };
        let size_max = self.config.consumer.size_max;
        let stored_id =
            group.resolve_member(sender, size_max, || group.owns_only_assigned(request))?;
        let before = stored_id.and_then(|id| group.members.get(id));
        let member = updated_member(heartbeat, before);
        if let Some(text) = subscription::regex(&member)
            && before.and_then(subscription::regex) != Some(text)
            && !group.regexes.contains_key(text)
        {
            whole_match(text, Alphabet::Ascii).map_err(|error| {
                let message = format!(
                    "SubscribedTopicRegex {text:.1000} is not a valid pattern. It must have RE2/J's syntax, \
                     at most {PATTERN_BYTES_MAX} bytes, and compile to at most {COMPILED_BYTES_MAX} bytes."
);
                Rejection::new(error, message)
            })?;
        }
        if let Some(old) = stored_id.filter(|old| *old != member_id) {
            records.extend(records::member_tombstones(&request.group_id, old));
        }
        if !before.is_some_and(|before| is_equal(before, &*member)) || stored_id != Some(member_id)
        {
            records.push(records::member(&request.group_id, member_id, &member));
        }
        let image = self.topics.image();
        let plan = Plan {
            group,
            group_id: &request.group_id,
            member_id,
            stored_id,
            member: &member,
            image: &image,
            topics: &self.topics,
            resolver: heartbeat.filter.map(|filter| Resolver {
                group,
                image: &image,
                filter,
                refresh_ms: self.config.consumer.regex_refresh_ms,
                now: ctx.now,
            }),
            // A group with members comes from an upgrade, which has already added the group's records.
            is_new: is_new && group.is_empty(),
            now: ctx.now,
        };
        Ok(plan.execute(heartbeat, &self.config.consumer, records))
    }

    fn check_heartbeat(&self, request: &Request, version: i16) -> Result<(), Rejection> {
        let joins = request.member_epoch == JOIN_EPOCH;
        sender(request)
            .validate(request.rack_id.as_deref(), version >= MEMBER_ID_FROM || !joins)?;
        let invalid = |message: &str| Err(Rejection::invalid(message));
        if joins {
            if request.rebalance_timeout_ms == -1 {
                return invalid("RebalanceTimeoutMs must be provided in first request.");
            }
            if request.topic_partitions.as_ref().is_none_or(|owned| !owned.is_empty()) {
                return invalid("TopicPartitions must be empty when (re-)joining.");
            }
            if request.subscribed_topic_names.is_none() && request.subscribed_topic_regex.is_none()
            {
                return invalid(
                    "Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when \
                     (re-)joining.",
                );
            }
        }
        let assignors = &self.config.consumer.assignors;
        match &request.server_assignor {
            Some(name) if !assignors.iter().any(|assignor| *name == *assignor.name()) => {
                let known: Vec<&str> = assignors.iter().map(|assignor| assignor.name()).collect();
                let message = format!(
                    "ServerAssignor {name} is not supported. Supported assignors: {}.",
                    known.join(", ")
                );
                Err(Rejection::new(ErrorCode::UnsupportedAssignor, message))
            }
            _ => Ok(()),
        }
    }

    /// Creates a consumer group when its first member joins. A classic group with the same id is
    /// replaced if it is empty, and upgraded otherwise.
    fn admit_consumer_group(
        &self,
        request: &Request,
        records: &mut Vec<LogRecord>,
    ) -> Result<ConsumerGroup, Rejection> {
        let id = &request.group_id;
        let is_other = self.streams.contains_key(id) || self.shares.contains_key(id);
        if request.member_epoch != JOIN_EPOCH || is_other {
            return Err(Rejection::group_not_found(id));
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
                    Rejection::new(ErrorCode::GroupIdNotFound, message)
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
    ) -> Result<Outcome, Rejection> {
        let group_id = &request.group_id;
        let group =
            self.consumers.get(group_id).ok_or_else(|| Rejection::group_not_found(group_id))?;
        let member_id = &request.member_id;
        group.check_member(sender(request))?;
        if request.member_epoch == STATIC_LEAVE_EPOCH
            && let Some(current) = group.current.get(member_id)
        {
            // A static member that leaves has stopped consuming, so its partitions that were
            // pending revocation count as revoked.
            let (previous, mut assigned) = (current.previous, current.assigned.clone());
            // Its successor starts at member epoch 0, and has these partitions from that epoch on.
            assigned.values_mut().flat_map(BTreeMap::values_mut).for_each(|epoch| *epoch = 0);
            let left = MemberAssignment {
                epoch: STATIC_LEAVE_EPOCH,
                previous,
                assigned,
                ..Default::default()
            };
            records.push(records::current(group_id, member_id, &left));
        } else {
            self.remove_consumer_members(group_id, &[member_id], now, records);
        }
        let response = ConsumerGroupHeartbeatResponse {
            member_id: Some(member_id.clone()),
            member_epoch: request.member_epoch,
            ..Default::default()
        };
        Ok(Outcome { response, member_id: member_id.clone(), ..Outcome::default() })
    }

    /// Starts the timers of all consumer groups after the shard has loaded. Each member gets a full
    /// session timeout. Rebalance timeouts and pending downgrades to classic groups are also
    /// scheduled.
    pub(crate) fn schedule_consumer_timers(&mut self, now: Now) {
        let image = self.topics.image();
        for (id, group) in &self.consumers {
            if self.needs_downgrade(group) {
                self.timers.set(Timer::Downgrade(id.clone()), now.monotonic);
            }
            let session_ms = self.config.consumer.of(&image, id).session_ms;
            group.schedule_timeouts(id, session_ms, &mut self.timers, now);
        }
    }
}

impl ConsumerGroup {
    /// Whether every partition that the heartbeat lists as owned is assigned to the member. Returns
    /// false if the heartbeat omits the list.
    fn owns_only_assigned(&self, request: &Request) -> bool {
        let Some(current) = self.current.get(&request.member_id) else { return false };
        request.topic_partitions.as_ref().is_some_and(|owned| {
            owned.iter().all(|topic| {
                let assigned = current.assigned.get(&topic.topic_id);
                topic.partitions.iter().all(|p| assigned.is_some_and(|all| all.contains_key(p)))
            })
        })
    }

    /// Adds to `to` the records that remove the `removed` members from the group. The records also
    /// delete each regex subscription that no remaining member uses. The removal bumps the group
    /// epoch.
    pub(super) fn remove(
        &self,
        group_id: &ByteString,
        removed: &[&ByteString],
        topics: &Topics,
        to: &mut Vec<LogRecord>,
    ) {
        to.extend(removed.iter().flat_map(|id| records::member_tombstones(group_id, id)));
        let removed = self.distinct_members(removed.iter().copied());
        let left = self.subscriptions.preview(&removed, None);
        let regexes = self.used_regexes(group_id, &left.regexes, to);
        let hash = self.hash_after(&left.topics, &regexes, topics);
        to.push(records::group(group_id, self.epochs.bumped(), hash));
        if removed.len() == self.members.len() {
            // The group is now empty. Reset the assignment timestamp, so that the next member to
            // join does not wait for the assignment interval.
            to.push(records::assignment(group_id, self.epochs.bumped(), 0));
        }
    }

    /// The server-side assignor that the most members request.
    pub(super) fn preferred_assignor(&self) -> Option<&ByteString> {
        self.subscriptions.assignors.current().most_used()
    }

    fn is_refreshed(&self, topics: &Topics) -> bool {
        self.refreshed == Some(topics.version())
    }

    fn distinct_members<'a>(&self, ids: impl Iterator<Item = &'a ByteString>) -> Vec<&Member> {
        ids.collect::<BTreeSet<_>>().into_iter().filter_map(|id| self.members.get(id)).collect()
    }

    /// Returns the metadata hash for the subscribed `names` and the resolved `regexes`.
    fn hash_after(&self, names: &Preview<'_>, regexes: &ResolvedRegexes, topics: &Topics) -> i64 {
        if self.is_refreshed(topics) && names.has_same_names() && is_equal(regexes, &self.regexes) {
            return self.metadata_hash;
        }
        topics.metadata_hash(&subscription::names(names, regexes))
    }
}

fn sender(request: &Request) -> Sender<'_> {
    Sender {
        group_id: &request.group_id,
        member_id: &request.member_id,
        instance_id: request.instance_id.as_ref(),
        epoch: request.member_epoch,
        is_classic: false,
    }
}

/// Compares two values, in constant time if one is borrowed from the other.
fn is_equal<T: PartialEq>(a: &T, b: &T) -> bool {
    std::ptr::eq(a, b) || a == b
}

/// Applies a heartbeat to the member's metadata. Fields that the request omits keep their values.
fn updated_member<'a>(heartbeat: &Heartbeat<'_>, before: Option<&'a Member>) -> Cow<'a, Member> {
    let Heartbeat { request, ctx, .. } = heartbeat;
    if let Some(before) = before.filter(|before| heartbeat.leaves_unchanged(before)) {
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
    fn leaves_unchanged(&self, before: &Member) -> bool {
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
    /// Updates the group epoch, the target assignment and the member's current assignment as
    /// needed, by adding to `records`. Also builds the heartbeat's response.
    fn execute(
        &self,
        heartbeat: &Heartbeat<'_>,
        config: &ConsumerGroupSettings,
        records: &mut Vec<LogRecord>,
    ) -> Outcome {
        let request = heartbeat.request;
        let times = config.of(self.image, self.group_id);
        let target_before = self.stored_id.and_then(|id| self.group.targets.get(id));
        let GroupUpdate { assignment_epoch, new_target, regexes, resolution, .. } =
            self.update_group(config, times, records);
        let none = Partitions::new();
        let target = new_target.as_ref().or(target_before).unwrap_or(&none);
        if new_target.is_none()
            && self.stored_id.is_some_and(|id| id != self.member_id)
            && !target.is_empty()
        {
            records.push(records::target(self.group_id, self.member_id, target));
        }
        let (current, changed) =
            self.reconcile(request, assignment_epoch, target, &regexes, records);
        let sends_assignment = request.member_epoch == JOIN_EPOCH
            || changed
            || is_full(request)
            || self.may_have_missed(request, &current.assigned);
        let response = ConsumerGroupHeartbeatResponse {
            member_id: Some(self.member_id.clone()),
            member_epoch: current.epoch,
            heartbeat_interval_ms: times.heartbeat_ms,
            assignment: sends_assignment.then(|| assignment(&current.assigned)),
            ..Default::default()
        };
        Outcome {
            response,
            member_id: self.member_id.clone(),
            session_ms: Some(session_timeout_ms(self.member, times)),
            resolution,
        }
    }

    /// Whether the sender may have missed the response with its partitions, `assigned`. The
    /// partitions can change within one member epoch.
    fn may_have_missed(&self, request: &Request, assigned: &Assigned) -> bool {
        let progress = self.group.progress(self.member_id);
        progress.is_some_and(|progress| progress.epoch != request.member_epoch)
            || reports_other_partitions(request, assigned)
    }

    /// Bumps the group epoch if subscriptions, topic metadata or the preferred assignor changed,
    /// and computes a new target assignment if one is due.
    fn update_group(
        &self,
        config: &ConsumerGroupSettings,
        times: GroupTimings,
        records: &mut Vec<LogRecord>,
    ) -> GroupUpdate<'_> {
        let before = self.stored_id.and_then(|id| self.group.members.get(id));
        let keeps_subscription = self.keeps_subscription();
        let mut update = GroupUpdate {
            epoch: self.group.epochs.group,
            assignment_epoch: self.group.epochs.assignment,
            new_target: None,
            regexes: Cow::Borrowed(&self.group.regexes),
            resolution: None,
        };
        let is_due =
            |epoch| self.group.epochs.is_assignment_due(epoch, self.now, times.assignment_ms);
        let has_regex = subscription::regex(self.member).is_some();
        let refreshes = has_regex && self.resolver.as_ref().is_some_and(Resolver::is_due);
        if before.is_some_and(|before| is_equal(before, self.member))
            && self.stored_id == Some(self.member_id)
            && self.group.is_refreshed(self.topics)
            && !refreshes
            && !is_due(update.epoch)
        {
            return update;
        }
        let replaced =
            self.group.distinct_members(self.stored_id.into_iter().chain([self.member_id]));
        let next = self.group.subscriptions.preview(&replaced, Some(self.member));
        update.regexes = self.group.used_regexes(self.group_id, &next.regexes, records);
        if let Some(resolver) = &self.resolver
            && resolver.resolves(&next.regexes, has_regex)
        {
            update.resolution =
                Some(resolver.resolve(self.group_id, &next.regexes, &mut update.regexes, records));
        }
        let hash = self.group.hash_after(&next.topics, &update.regexes, self.topics);
        let is_subscribed = !self.member.subscribed_topic_names.is_empty()
            || subscription::regex(self.member).is_some();
        let changes_subscription = match before {
            None => is_subscribed,
            Some(_) => !keeps_subscription,
        };
        let assignor = config.assignor(next.assignors.most_used());
        if changes_subscription
            || !is_equal(&*update.regexes, &self.group.regexes)
            || hash != self.group.metadata_hash
            || assignor != config.assignor(self.group.preferred_assignor())
        {
            update.epoch = self.group.epochs.bumped();
        }
        if self.is_new || update.epoch != self.group.epochs.group {
            records.push(records::group(self.group_id, update.epoch, hash));
        }
        if is_due(update.epoch) {
            update.new_target =
                Some(self.assign(assignor, &self.members(), &update.regexes, records));
            update.assignment_epoch = update.epoch;
            records.push(records::assignment(self.group_id, update.epoch, self.now.wall.0));
        }
        update
    }

    /// Whether the member is already in the group with the same topic names and regex.
    fn keeps_subscription(&self) -> bool {
        self.stored_id.and_then(|id| self.group.members.get(id)).is_some_and(|before| {
            is_equal(&before.subscribed_topic_names, &self.member.subscribed_topic_names)
                && subscription::regex(before) == subscription::regex(self.member)
        })
    }

    /// The group's members with this heartbeat applied, sorted by member id.
    fn members(&self) -> Vec<(&ByteString, &Member)> {
        let mut members: Vec<_> = self.group.members.iter().collect();
        for id in self.stored_id.into_iter().chain([self.member_id]) {
            if let Ok(index) = members.binary_search_by(|(known, _)| (*known).cmp(id)) {
                members.remove(index);
            }
        }
        let index = members.partition_point(|(known, _)| *known < self.member_id);
        members.insert(index, (self.member_id, self.member));
        members
    }

    /// Computes the group's target assignment, and adds the records that store it. Returns the
    /// target assignment of the heartbeat's sender.
    fn assign(
        &self,
        assignor: Assignor,
        members: &[(&ByteString, &Member)],
        regexes: &ResolvedRegexes,
        to: &mut Vec<LogRecord>,
    ) -> Partitions {
        let mut lists = TopicLists::new(self.image, regexes);
        let target_of = |id: &ByteString| {
            let id = if id == self.member_id { self.stored_id } else { Some(id) };
            id.and_then(|id| self.group.targets.get(id))
        };
        let specs: Vec<MemberSpec<'_>> = members
            .iter()
            .map(|(id, member)| MemberSpec {
                id,
                instance: member.instance_id.as_ref(),
                topics: lists.of(member),
                target: target_of(id),
            })
            .collect();
        let targets = assignor.assign(&specs, &lists.partitions);
        let mut own = Partitions::new();
        for (spec, target) in specs.iter().zip(targets) {
            let is_own = spec.id == self.member_id;
            let is_renamed = is_own && self.stored_id != Some(self.member_id);
            if spec.target != Some(&target) || is_renamed {
                to.push(records::target(self.group_id, spec.id, &target));
            }
            if is_own {
                own = target;
            }
        }
        own
    }

    /// Moves the member's current assignment towards its target assignment, as far as is possible
    /// now. Returns the new current assignment, and whether the assigned partitions changed.
    fn reconcile(
        &self,
        request: &Request,
        epoch: i32,
        target: &Partitions,
        regexes: &ResolvedRegexes,
        to: &mut Vec<LogRecord>,
    ) -> (Cow<'_, MemberAssignment>, bool) {
        let before = self.stored_id.and_then(|id| self.group.current.get(id));
        let is_renamed = self.stored_id != Some(self.member_id);
        let from = match before {
            Some(before) if !is_renamed && before.epoch != STATIC_LEAVE_EPOCH => {
                Cow::Borrowed(before)
            }
            Some(before) => Cow::Owned(MemberAssignment { epoch: 0, ..before.clone() }),
            None => Cow::default(),
        };
        let matched = subscription::regex(self.member).and_then(|text| regexes.get(text));
        let is_subscribed = |topic: Uuid| {
            self.image.topic_by_id(topic).is_some_and(|topic| {
                let is_in = |names: &[ByteString]| {
                    names.binary_search_by(|name| (**name).cmp(&*topic.name)).is_ok()
                };
                is_in(&self.member.subscribed_topic_names) || matched.is_some_and(|m| is_in(m))
            })
        };
        let is_free = |topic: Uuid, partition: i32| {
            let owner = self.group.owners.get(&(topic, partition));
            owner.is_none_or(|owner| Some(owner) == self.stored_id)
        };
        let owned = request.topic_partitions.as_deref();
        let input = Reconciliation {
            epoch,
            target,
            owned,
            has_subscription_changed: !self.keeps_subscription(),
            is_subscribed: &is_subscribed,
            is_free: &is_free,
        };
        let stepped = reconcile::step(&from, &input);
        if stepped.is_none() && !is_renamed && before.is_some() {
            return (from, false);
        }
        let mut current = stepped.unwrap_or_else(|| from.clone().into_owned());
        current.previous = from.epoch;
        if is_renamed || before != Some(&current) {
            to.push(records::current(self.group_id, self.member_id, &current));
        }
        let has_changed = !partitions(&current.assigned).eq(partitions(&from.assigned));
        (Cow::Owned(current), has_changed)
    }
}

pub(super) fn partitions(assigned: &Assigned) -> impl Iterator<Item = (&Uuid, &i32)> {
    assigned.iter().flat_map(|(topic, of)| of.keys().map(move |partition| (topic, partition)))
}

/// Returns the member's session timeout. A classic-protocol member chooses its own timeout. Other
/// members use the group's setting.
fn session_timeout_ms(member: &Member, times: GroupTimings) -> i32 {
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

/// Whether the heartbeat lists the owned partitions, and they differ from `assigned`.
fn reports_other_partitions(request: &Request, assigned: &Assigned) -> bool {
    let Some(topics) = &request.topic_partitions else { return false };
    let owned: BTreeSet<(&Uuid, &i32)> = topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|partition| (&topic.topic_id, partition)))
        .collect();
    !owned.into_iter().eq(partitions(assigned))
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
