//! ShareGroupHeartbeat (KIP-932): updates the member, the group epoch and the assignment. Kafka's
//! counterpart is `GroupMetadataManager.shareGroupHeartbeat`.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytestring::ByteString;
use ottla_metadata::Image;
use ottla_protocol::ids::Now;
use ottla_protocol::messages::share_group_heartbeat_response::{Assignment, TopicPartitions};
use ottla_protocol::messages::{
    ShareGroupHeartbeatRequest as Request, ShareGroupHeartbeatResponse,
};
use ottla_protocol::{ErrorCode, Uuid};

use super::records::Records;
use super::{Member, ShareGroup};
use crate::command::Output;
use crate::consumer::{MemberSpec, Partitions};
use crate::counts::Preview;
use crate::machine::{CommandContext, LogRecord, detach};
use crate::membership::{JOIN_EPOCH, LEAVE_EPOCH, Membership, Progress, Rejection, Sender};
use crate::shard::GroupCoordinatorShard;
use crate::share::assignor;
use crate::timers::Timer;
use crate::topics::Topics;

impl GroupCoordinatorShard {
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
            Rejection::new(ErrorCode::GroupIdNotFound, message)
        };
        let group = match self.shares.get(group_id) {
            Some(group) => group,
            None if !joins || self.has_non_share_group(group_id) => return Err(group_not_found()),
            None if self.groups_count() >= self.config.groups_max => {
                return Err(Rejection::group_limit());
            }
            None => &fresh,
        };
        let image = self.topics.image();
        if request.member_epoch == LEAVE_EPOCH {
            group.check_member(sender(request))?;
            let response = ShareGroupHeartbeatResponse {
                member_id: Some(member_id.clone()),
                member_epoch: LEAVE_EPOCH,
                ..Default::default()
            };
            group.remove(group_id, member_id, &self.topics, &mut out.records);
            return Ok(response);
        }
        // Members share partitions, so the previous member epoch is valid whatever the sender still consumes.
        group.resolve_member(sender(request), self.config.share.size_max, || true)?;
        let times = self.config.share.of(&image, group_id);
        let plan = Plan { group, image: &image, topics: &self.topics, now: ctx.now };
        let mut records = Records { group: group_id, to: &mut out.records };
        let outcome = plan.execute(&mut records, request, ctx, times.assignment_ms);
        let response = ShareGroupHeartbeatResponse {
            member_id: Some(member_id.clone()),
            member_epoch: outcome.epoch,
            heartbeat_interval_ms: times.heartbeat_ms,
            assignment: outcome.assignment,
            ..Default::default()
        };
        if outcome.initializes {
            self.timers
                .set_if_absent(Timer::InitializeShareState(detach(group_id)), ctx.now.monotonic);
        }
        if let Some(known) = self.shares.get_mut(group_id) {
            known.refreshed = Some(self.topics.version());
        }
        self.timers.renew_session(group_id, member_id, times.session_ms.into(), ctx.now);
        Ok(response)
    }

    /// Whether the heartbeat of an existing member may do more than update that member's assignment.
    pub(crate) fn may_update_share_group(&self, request: &Request) -> bool {
        self.shares.get(&request.group_id).is_some_and(|group| {
            request.subscribed_topic_names.is_some()
                || group.epochs.is_assigning()
                || !group.is_refreshed(&self.topics)
        })
    }

    /// Whether a share group has subscribed partitions that only a later heartbeat can assign.
    #[must_use]
    pub fn is_share_assignment_pending(&self, group_id: &str) -> bool {
        self.shares.get(group_id).is_some_and(|group| {
            let names = group.subscribers.current().names().collect();
            !group.initializing.is_empty()
                || group.epochs.is_assigning()
                || group.has_unassigned(&self.topics.image(), &names)
        })
    }

    /// Whether a classic, consumer or streams group has this id.
    pub(super) fn has_non_share_group(&self, id: &str) -> bool {
        self.groups.contains_key(id)
            || self.consumers.contains_key(id)
            || self.streams.contains_key(id)
    }

    /// Starts the timers of all share groups after the shard has loaded. Each member gets a full
    /// session timeout. Unfinished initializations of share partition state are resumed.
    pub(crate) fn schedule_share_timers(&mut self, now: Now) {
        let image = self.topics.image();
        for (id, group) in &self.shares {
            let session = self.config.share.of(&image, id).session_ms;
            group.schedule_timeouts(id, session, &mut self.timers, now);
            if !group.initializing.is_empty() {
                self.timers.set(Timer::InitializeShareState(id.clone()), now.monotonic);
            }
        }
    }
}

impl ShareGroup {
    /// Whether a topic in `names` has an initialized share partition that is in no member's target
    /// assignment. Returns false if a new target assignment is already pending.
    fn has_unassigned(&self, image: &Image, names: &BTreeSet<&ByteString>) -> bool {
        if self.epochs.is_assigning() {
            return false;
        }
        let targets = self.targets.values().flatten();
        let assigned: BTreeSet<_> =
            targets.flat_map(|(topic, all)| all.iter().map(|p| (*topic, *p))).collect();
        names.iter().filter_map(|name| image.topic(name)).any(|topic| {
            let mut initialized = self.initialized.get(&topic.id).into_iter().flatten();
            initialized.any(|p| !assigned.contains(&(topic.id, *p)))
        })
    }

    fn is_refreshed(&self, topics: &Topics) -> bool {
        self.refreshed == Some(topics.version())
    }

    /// Returns the subscribed topics if they or their metadata may differ from those of the stored hash.
    fn names_to_check<'a>(
        &self,
        subscribers: &Preview<'a>,
        topics: &Topics,
    ) -> Option<BTreeSet<&'a ByteString>> {
        let is_known = self.is_refreshed(topics) && subscribers.has_same_names();
        (!is_known).then(|| subscribers.names().collect())
    }

    /// Adds to `to` the records that remove a member from the group. The removal bumps the group
    /// epoch.
    pub(crate) fn remove(
        &self,
        group: &ByteString,
        member: &ByteString,
        topics: &Topics,
        to: &mut Vec<LogRecord>,
    ) {
        let mut records = Records { group, to };
        records.member_tombstones(member);
        let own = self.members.get(member).into_iter().flat_map(|own| &own.subscribed_topic_names);
        let names = self.names_to_check(&self.subscribers.preview(own, []), topics);
        let hash = names.map_or(self.metadata_hash, |names| topics.metadata_hash(&names));
        records.group(self.epochs.bumped(), hash);
        if self.members.len() == 1 {
            // The group is now empty. With timestamp 0, the next member does not wait for the assignment interval.
            records.assignment(self.epochs.bumped(), 0);
        }
    }
}

/// The inputs for computing the `__consumer_offsets` records that a heartbeat writes when its
/// sender joins or stays in the share group.
struct Plan<'a> {
    group: &'a ShareGroup,
    image: &'a Image,
    now: Now,
    topics: &'a Topics,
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
        let group = self.group;
        let id = &request.member_id;
        let before = group.members.get(id);
        let member = updated_member(request, before, ctx);
        if matches!(&member, Cow::Owned(member) if before != Some(member)) {
            records.member(id, Some(&member));
        }
        let members = || {
            let mut members: BTreeMap<&ByteString, &Member> = group.members.iter().collect();
            members.insert(id, &member);
            members
        };
        let names_before = before.map(|before| &before.subscribed_topic_names);
        let names = &member.subscribed_topic_names;
        let changed = (request.subscribed_topic_names.is_some() && names_before != Some(names))
            .then(|| group.subscribers.preview(names_before.into_iter().flatten(), names));
        let (epoch, initializes) = self.update_group(records, changed);
        let mut assignment_epoch = group.epochs.assignment;
        let mut own = None;
        if group.epochs.is_assignment_due(epoch, self.now, assignment_ms) {
            assignment_epoch = epoch;
            own = self.assign(records, &members(), id);
            records.assignment(epoch, self.now.wall.0);
        }
        let target = &self.subscribed(own.as_ref().or_else(|| group.targets.get(id)), &member);
        let current = group.current.get(id);
        let progress = current.map_or(Progress::default(), |current| current.progress);
        // Compare the assignments on every heartbeat, because another member's heartbeat may have
        // changed this member's target assignment.
        let has_other_partitions = current.is_none_or(|current| current.assigned != *target);
        if progress.epoch != assignment_epoch || before.is_none() {
            let progress = Progress {
                epoch: assignment_epoch,
                previous: progress.epoch,
                ..Progress::default()
            };
            records.current(id, Some((progress, target)));
        } else if has_other_partitions {
            records.current(id, Some((progress, target)));
        }
        let has_missed_response = request.member_epoch != progress.epoch;
        let sends_assignment = request.member_epoch == JOIN_EPOCH
            || has_missed_response
            || request.subscribed_topic_names.is_some()
            || has_other_partitions;
        Outcome {
            epoch: assignment_epoch,
            assignment: sends_assignment.then(|| assignment(target)),
            initializes,
        }
    }

    /// Bumps the group epoch if a subscription has `changed` or the topics have. Returns the group epoch,
    /// and whether the group has any initializing partition.
    fn update_group(&self, records: &mut Records<'_>, changed: Option<Preview<'_>>) -> (i32, bool) {
        let Self { group, image, topics, .. } = self;
        let is_changed = changed.is_some();
        let names =
            group.names_to_check(&changed.unwrap_or_else(|| group.subscribers.current()), topics);
        let hash = names.as_ref().map_or(group.metadata_hash, |names| topics.metadata_hash(names));
        let mut epoch = group.epochs.group;
        if is_changed
            || hash != group.metadata_hash
            || names.as_ref().is_some_and(|names| group.has_unassigned(image, names))
        {
            epoch = group.epochs.bumped();
            records.group(epoch, hash);
        }
        match names {
            Some(names) => (epoch, self.mark_initializing(records, &names)),
            None => (epoch, !group.initializing.is_empty()),
        }
    }

    /// Returns the member's target assignment, restricted to the topics that still exist and that
    /// the member still subscribes to.
    fn subscribed(&self, target: Option<&Partitions>, member: &Member) -> Partitions {
        let is_subscribed = |id: Uuid| {
            self.image.topic_by_id(id).is_some_and(|topic| {
                member
                    .subscribed_topic_names
                    .binary_search_by(|name| (**name).cmp(&topic.name))
                    .is_ok()
            })
        };
        let topics = target.into_iter().flatten().filter(|(id, _)| is_subscribed(**id));
        topics.map(|(id, partitions)| (*id, partitions.clone())).collect()
    }

    /// Marks each partition of the topics in `names` as initializing, unless the group already
    /// lists it as initialized. Returns whether the group has any initializing partition.
    fn mark_initializing(&self, records: &mut Records<'_>, names: &BTreeSet<&ByteString>) -> bool {
        let group = self.group;
        let mut initializing = group.initializing.clone();
        let mut initialized = group.initialized.clone();
        // Forget deleted topics. The share coordinator deletes their state on its own.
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

    /// Computes the group's target assignment, and adds the records that store it. Returns the
    /// target assignment of the member with the id `own`.
    fn assign(
        &self,
        records: &mut Records<'_>,
        members: &BTreeMap<&ByteString, &Member>,
        own: &ByteString,
    ) -> Option<Partitions> {
        let group = self.group;
        let ready = |topic: &Uuid| group.initialized.contains_key(topic);
        // Members with equal subscriptions share one list.
        let mut lists: BTreeMap<&[ByteString], Rc<[Uuid]>> = BTreeMap::new();
        let specs: Vec<MemberSpec<'_>> = members
            .iter()
            .map(|(id, member)| {
                let topics =
                    lists.entry(&member.subscribed_topic_names).or_insert_with_key(|names| {
                        let ids = names.iter().filter_map(|name| Some(self.image.topic(name)?.id));
                        ids.filter(ready).collect::<BTreeSet<_>>().into_iter().collect()
                    });
                let topics = Rc::clone(topics);
                MemberSpec { id, instance: None, topics, target: group.targets.get(*id) }
            })
            .collect();
        let targets = assignor::assign(&specs, &group.initialized);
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

/// Applies a heartbeat to the member's metadata. Fields that the request omits keep their values.
fn updated_member<'a>(
    request: &Request,
    before: Option<&'a Member>,
    ctx: &CommandContext,
) -> Cow<'a, Member> {
    if let Some(before) = before
        && request.subscribed_topic_names.is_none()
        && (request.rack_id.is_none() || request.rack_id == before.rack_id)
        && (&before.client_id, &before.client_host) == (&ctx.client_id, &ctx.client_host)
    {
        return Cow::Borrowed(before);
    }
    let mut member =
        before.cloned().unwrap_or_else(|| Member { rack_id: None, ..Default::default() });
    (member.client_id, member.client_host) = (ctx.client_id.clone(), ctx.client_host.clone());
    member.rack_id = request.rack_id.clone().or(member.rack_id);
    if let Some(names) = &request.subscribed_topic_names {
        member.subscribed_topic_names.clone_from(names);
        member.subscribed_topic_names.sort_unstable();
        member.subscribed_topic_names.dedup();
    }
    Cow::Owned(member)
}

fn sender(request: &Request) -> Sender<'_> {
    Sender {
        group_id: &request.group_id,
        member_id: &request.member_id,
        instance_id: None,
        epoch: request.member_epoch,
        is_classic: false,
    }
}

fn check(request: &Request) -> Result<(), Rejection> {
    let invalid = |message: &str| Err(Rejection::invalid(message));
    let joins = request.member_epoch == JOIN_EPOCH;
    if request.member_id.is_empty() && !request.group_id.is_empty() {
        invalid("")
    } else if request.member_epoch < LEAVE_EPOCH {
        invalid("MemberEpoch is invalid.")
    } else if joins && request.subscribed_topic_names.as_ref().is_none_or(Vec::is_empty) {
        invalid("SubscribedTopicNames must be set in first request.")
    } else {
        sender(request).validate(request.rack_id.as_deref(), true)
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
