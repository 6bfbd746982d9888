//! Online migration (KIP-848): upgrades classic groups, and serves the classic members of consumer
//! groups, like the `classicGroup*ToConsumerGroup` methods of Kafka's `GroupMetadataManager`.
//!
//! JoinGroup acts as a ConsumerGroupHeartbeat, SyncGroup returns the member's current assignment,
//! and Heartbeat tells the member when it must rejoin to continue reconciling.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use bytestring::ByteString;
use ottla_metadata::Image;
use ottla_protocol::codec::{decode_prefix, encode_to_bytes};
use ottla_protocol::ids::Now;
use ottla_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use ottla_protocol::messages::consumer_group_member_metadata_value::{
    ClassicMemberMetadata, ClassicProtocol,
};
use ottla_protocol::messages::consumer_protocol_assignment::TopicPartition;
use ottla_protocol::messages::leave_group_request::MemberIdentity;
use ottla_protocol::messages::leave_group_response::MemberResponse;
use ottla_protocol::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupMemberMetadataValue, ConsumerProtocolAssignment,
    HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, SyncGroupRequest, SyncGroupResponse,
};
use ottla_protocol::{ErrorCode, Uuid};

use super::heartbeat::{Heartbeat, partitions};
use super::{Assigned, ConsumerGroup, MemberAssignment, MemberState, Partitions, records};
use crate::classic::{
    ClassicGroup, GroupState, MEMBER_ID_REQUIRED_FROM, Member, copy_protocols, join_error,
    leave_result,
};
use crate::command::{GroupResponse, Output};
use crate::events::Removal;
use crate::machine::{CommandContext, LogRecord, Ticket, detach};
use crate::membership::{GroupEpochs, Membership};
use crate::records::{PROTOCOL_VERSION_MAX, subscription_of};
use crate::shard::GroupCoordinatorShard;
use crate::timers::Timer;

/// The protocol type of consumers.
pub(super) const CONSUMER: ByteString = ByteString::from_static("consumer");

impl GroupCoordinatorShard {
    /// Whether `id` is a non-empty consumer group. Such a group also handles the classic-protocol
    /// requests for that group id.
    pub(crate) fn is_live_consumer_group(&self, id: &str) -> bool {
        self.consumers.get(id).is_some_and(|group| !group.is_empty())
    }

    /// Handles a JoinGroup for a non-empty consumer group. It does not wait for other members.
    pub(crate) fn classic_join_to_consumer_group(
        &mut self,
        ticket: Ticket,
        request: &JoinGroupRequest,
        ctx: &CommandContext,
    ) -> Output {
        let mut out = Output::default();
        let generated_id = ByteString::from(Uuid::from_u128(ctx.random).to_string());
        let is_new = request.member_id.is_empty();
        let id = if is_new { &generated_id } else { &request.member_id };
        let response = match self.join_classic_member(request, id, ctx, &mut out.records) {
            Ok(joined) => joined,
            Err(error) => {
                out.records.clear();
                let member_id =
                    if error == ErrorCode::MemberIdRequired { id } else { &ByteString::new() };
                join_error(error, member_id)
            }
        };
        out.complete(ticket, GroupResponse::JoinGroup(response));
        out
    }

    fn join_classic_member(
        &mut self,
        request: &JoinGroupRequest,
        id: &ByteString,
        ctx: &CommandContext,
        records: &mut Vec<LogRecord>,
    ) -> Result<JoinGroupResponse, ErrorCode> {
        let group = self.consumers.get(&request.group_id).ok_or(ErrorCode::UnknownMemberId)?;
        let inconsistent = ErrorCode::InconsistentGroupProtocol;
        let config = &self.config.consumer;
        // An existing classic-protocol member may rejoin even if the migration policy has been
        // disabled since it joined.
        let is_known = group.is_classic(id);
        if !(config.may_upgrade || config.may_downgrade || is_known) {
            return Err(inconsistent);
        }
        if !group.has_capacity_for(id, request.group_instance_id.as_ref(), config.size_max) {
            return Err(ErrorCode::GroupMaxSizeReached);
        }
        let first = request.protocols.first().ok_or(inconsistent)?;
        if request.protocol_type != CONSUMER || !group.shares_protocol(request) {
            return Err(inconsistent);
        }
        let is_dynamic = request.group_instance_id.is_none();
        let is_new = request.member_id.is_empty();
        if is_new && is_dynamic && ctx.api_version >= MEMBER_ID_REQUIRED_FROM {
            return Err(ErrorCode::MemberIdRequired);
        }
        if !is_new {
            group
                .check_instance(id, request.group_instance_id.as_ref())
                .map_err(|rejection| rejection.0)?;
        }
        let subscription = subscription_of(&first.metadata).ok_or(inconsistent)?;
        if let Some(response) = self.downgrade_on_join(request, id, ctx, records) {
            self.downgraded_protocols.insert(detach(id), copy_protocols(&request.protocols));
            self.timers.renew_session(
                &request.group_id,
                id,
                request.session_timeout_ms.into(),
                ctx.now,
            );
            return Ok(response);
        }
        let image = self.topics.image();
        let owned = subscription.owned_partitions.into_iter().filter_map(|topic| {
            let topic_id = image.topic(&topic.topic)?.id;
            let partitions = topic.partitions;
            Some(TopicPartitions { topic_id, partitions, ..Default::default() })
        });
        let heartbeat = ConsumerGroupHeartbeatRequest {
            group_id: request.group_id.clone(),
            member_id: id.clone(),
            instance_id: request.group_instance_id.clone(),
            rack_id: subscription.rack_id,
            rebalance_timeout_ms: crate::classic::rebalance_timeout(request),
            subscribed_topic_names: Some(subscription.topics),
            subscribed_topic_regex: Some(ByteString::new()),
            topic_partitions: Some(owned.collect()),
            ..Default::default()
        };
        let classic = classic_metadata(request);
        let heartbeat =
            Heartbeat { request: &heartbeat, filter: None, ctx, classic: Some(classic) };
        let mut outcome =
            self.join_or_update(&heartbeat, records).map_err(|rejection| rejection.0)?;
        self.after_consumer_heartbeat(&request.group_id, &mut outcome, ctx.now);
        let sync_by = ctx.now.monotonic.plus_millis(heartbeat.request.rebalance_timeout_ms.into());
        self.timers.set(revocation(&request.group_id, id), sync_by);
        Ok(JoinGroupResponse {
            generation_id: outcome.response.member_epoch,
            protocol_type: Some(CONSUMER),
            protocol_name: Some(first.name.clone()),
            member_id: id.clone(),
            ..Default::default()
        })
    }

    /// Handles a SyncGroup for a consumer group: returns the member's current assignment, and
    /// ignores any assignments in the request.
    pub(crate) fn classic_sync_to_consumer_group(
        &mut self,
        request: &SyncGroupRequest,
        now: Now,
    ) -> SyncGroupResponse {
        let (id, instance) = (&request.member_id, request.group_instance_id.as_ref());
        let result = self
            .classic_member(&request.group_id, id, instance, request.generation_id)
            .and_then(|(group, member, classic)| {
                let protocol = classic.supported_protocols.first();
                let (name, metadata) = protocol.map(|p| (p.name.clone(), &p.metadata)).unzip();
                if request.protocol_type.as_ref().is_some_and(|kind| *kind != CONSUMER)
                    || (request.protocol_name.is_some() && request.protocol_name != name)
                {
                    return Err(ErrorCode::InconsistentGroupProtocol);
                }
                if member.epoch < group.epochs.assignment && member.state != MemberState::Unrevoked
                {
                    return Err(ErrorCode::RebalanceInProgress);
                }
                let assignment =
                    encode_assignment(&self.topics.image(), metadata, &member.assigned);
                Ok((assignment, name, classic.session_timeout_ms))
            });
        match result {
            Err(error) => SyncGroupResponse { error_code: error.code(), ..Default::default() },
            Ok((assignment, protocol_name, session_ms)) => {
                self.timers.renew_session(
                    &request.group_id,
                    &request.member_id,
                    session_ms.into(),
                    now,
                );
                self.timers.cancel(revocation(&request.group_id, &request.member_id));
                let protocol_type = Some(CONSUMER);
                SyncGroupResponse { protocol_type, protocol_name, assignment, ..Default::default() }
            }
        }
    }

    /// Handles a Heartbeat for a consumer group. REBALANCE_IN_PROGRESS tells the classic member to
    /// rejoin, so that it can continue reconciling.
    pub(crate) fn classic_heartbeat_to_consumer_group(
        &mut self,
        request: &HeartbeatRequest,
        now: Now,
    ) -> ErrorCode {
        let (group_id, id) = (&request.group_id, &request.member_id);
        let instance = request.group_instance_id.as_ref();
        let found = self.classic_member(group_id, id, instance, request.generation_id);
        let (session_ms, rebalance_ms, must_rejoin) = match found {
            Err(error) => return error,
            Ok((group, member, classic)) => {
                let must_rejoin = member.epoch < group.epochs.assignment
                    || match member.state {
                        MemberState::Stable => false,
                        MemberState::Unrevoked => true,
                        MemberState::Unreleased => !group.awaits_release(id, member),
                    };
                let rebalance_ms = group.members.get(id).map_or(0, |m| m.rebalance_timeout_ms);
                (classic.session_timeout_ms, rebalance_ms, must_rejoin)
            }
        };
        self.timers.renew_session(group_id, id, session_ms.into(), now);
        if !must_rejoin {
            return ErrorCode::None;
        }
        let deadline = now.monotonic.plus_millis(rebalance_ms.into());
        self.timers.set_if_absent(revocation(group_id, id), deadline);
        ErrorCode::RebalanceInProgress
    }

    /// Handles a LeaveGroup for a consumer group. It can remove members of either protocol.
    pub(crate) fn classic_leave_to_consumer_group(
        &mut self,
        group_id: &ByteString,
        leaving: &[MemberIdentity],
        now: Now,
        records: &mut Vec<LogRecord>,
    ) -> Vec<MemberResponse> {
        let Some(group) = self.consumers.get(group_id) else { return Vec::new() };
        let mut removed: Vec<&ByteString> = Vec::new();
        let mut responses = Vec::with_capacity(leaving.len());
        for member in leaving {
            let known = group.leaving_member(member);
            responses.push(leave_result(member, known.err().unwrap_or(ErrorCode::None)));
            if let Ok(id) = known {
                self.observer.expect_removal(id, Removal::LeaveGroup(member.reason.clone()));
                if !removed.contains(&id) {
                    removed.push(id);
                }
            }
        }
        if !removed.is_empty() {
            self.remove_consumer_members(group_id, &removed, now, records);
        }
        responses
    }

    /// Converts a non-empty classic group to a consumer group, and adds the new group's records.
    /// Returns `None` if the broker settings forbid the upgrade, if the members are not consumers,
    /// or if the members use a custom assignor.
    pub(super) fn upgraded(
        &self,
        classic: &ClassicGroup,
        records: &mut Vec<LogRecord>,
    ) -> Option<ConsumerGroup> {
        if !self.config.consumer.may_upgrade
            || classic.protocol_type.as_ref() != Some(&CONSUMER)
            || classic.members.len() > self.config.consumer.size_max
        {
            return None;
        }
        let (image, id, epoch) = (self.topics.image(), &classic.id, classic.generation);
        let epochs = GroupEpochs { group: epoch, assignment: epoch, ..GroupEpochs::default() };
        let mut group = ConsumerGroup { epochs, ..Default::default() };
        let mut currents = Vec::new();
        for (member_id, member) in &classic.members {
            let value = upgraded_member(member, classic.protocol.as_ref())?;
            let assigned = decode_assignment(&image, &member.assignment, epoch)?;
            records.push(records::member(id, member_id, &value));
            group.apply_member(member_id.clone(), Some(value));
            let current =
                MemberAssignment { epoch, previous: epoch, assigned, ..Default::default() };
            currents.push((member_id, current));
        }
        let names = group.subscribed_names();
        let assigned: BTreeSet<_> =
            currents.iter().flat_map(|(_, current)| partitions(&current.assigned)).collect();
        // Reject the upgrade if a custom assignor gave a partition two owners. Kafka cannot load a
        // consumer group with such an assignment.
        let owned = currents.iter().flat_map(|(_, current)| partitions(&current.assigned));
        if owned.count() > assigned.len() {
            return None;
        }
        let is_complete = classic.is(GroupState::Stable)
            && names.iter().filter_map(|name| image.topic(name)).all(|topic| {
                topic.partitions().all(|(index, _)| assigned.contains(&(&topic.id, &index.0)))
            });
        // An incomplete classic assignment must be recomputed, which needs a group epoch bump. A
        // heartbeat that only replaces a static member causes no bump. So store a wrong metadata
        // hash, which looks like a topic change and forces the bump.
        let hash = self.topics.metadata_hash(&names);
        group.metadata_hash = if is_complete { hash } else { !hash };
        records.push(records::group(id, epoch, group.metadata_hash));
        for (member_id, current) in &currents {
            let target: Partitions = current
                .assigned
                .iter()
                .map(|(topic, partitions)| (*topic, partitions.keys().copied().collect()))
                .collect();
            records.push(records::target(id, member_id, &target));
            group.targets.insert((*member_id).clone(), target);
        }
        records.push(records::assignment(id, epoch, 0));
        for (member_id, current) in currents {
            records.push(records::current(id, member_id, &current));
            group.apply_current(member_id.clone(), Some(current));
        }
        Some(group)
    }

    /// Finds a classic-protocol member of a consumer group, and validates its generation.
    fn classic_member(
        &self,
        group_id: &str,
        id: &ByteString,
        instance: Option<&ByteString>,
        generation: i32,
    ) -> Result<(&ConsumerGroup, &MemberAssignment, &ClassicMemberMetadata), ErrorCode> {
        let group = self.consumers.get(group_id).ok_or(ErrorCode::UnknownMemberId)?;
        group.check_instance(id, instance).map_err(|rejection| rejection.0)?;
        let classic = group.members.get(id).and_then(|m| m.classic_member_metadata.as_ref());
        let (Some(classic), Some(current)) = (classic, group.current.get(id)) else {
            return Err(ErrorCode::UnknownMemberId);
        };
        if current.epoch != generation {
            return Err(ErrorCode::IllegalGeneration);
        }
        Ok((group, current, classic))
    }
}

impl ConsumerGroup {
    /// Returns the id of the member that an entry of a LeaveGroup request names. An instance id is enough to
    /// name a static member.
    fn leaving_member<'a>(
        &'a self,
        identity: &'a MemberIdentity,
    ) -> Result<&'a ByteString, ErrorCode> {
        let member_id = &identity.member_id;
        let Some(instance) = &identity.group_instance_id else {
            let is_member = self.members.contains_key(member_id);
            return if is_member { Ok(member_id) } else { Err(ErrorCode::UnknownMemberId) };
        };
        let owner = self.instances.get(instance).ok_or(ErrorCode::UnknownMemberId)?;
        if member_id.is_empty() || owner == member_id {
            Ok(owner)
        } else {
            Err(ErrorCode::FencedInstanceId)
        }
    }

    /// Whether the request has a protocol that all classic members of the group support.
    fn shares_protocol(&self, request: &JoinGroupRequest) -> bool {
        request
            .protocols
            .iter()
            .any(|protocol| self.protocols.get(&protocol.name) == self.classic_members)
    }

    /// Whether another member still owns a partition of this member's target assignment.
    fn awaits_release(&self, id: &ByteString, current: &MemberAssignment) -> bool {
        let target = self.targets.get(id).into_iter().flatten();
        let mut wanted = target.flat_map(|(topic, partitions)| {
            partitions.iter().map(move |partition| (*topic, *partition))
        });
        wanted.any(|(topic, partition)| {
            let is_own = current.assigned.get(&topic).is_some_and(|p| p.contains_key(&partition));
            !is_own && self.owners.contains_key(&(topic, partition))
        })
    }
}

fn classic_metadata(request: &JoinGroupRequest) -> ClassicMemberMetadata {
    let protocols = request.protocols.iter().map(|protocol| ClassicProtocol {
        name: protocol.name.clone(),
        metadata: protocol.metadata.clone(),
        ..Default::default()
    });
    ClassicMemberMetadata {
        session_timeout_ms: request.session_timeout_ms,
        supported_protocols: protocols.collect(),
        ..Default::default()
    }
}

/// Converts a classic member to a consumer group member; `None` if its subscription is malformed.
fn upgraded_member(
    member: &Member,
    protocol: Option<&ByteString>,
) -> Option<ConsumerGroupMemberMetadataValue> {
    // Fall back to the member's first protocol: a member that joined during the current rebalance
    // may not support the protocol that the group last selected.
    let selected = member.protocols.iter().find(|(name, _)| Some(name) == protocol);
    let (_, metadata) = selected.or(member.protocols.first())?;
    let subscription = subscription_of(metadata)?;
    let mut names = subscription.topics;
    names.sort_unstable();
    names.dedup();
    let protocols = member.protocols.iter().map(|(name, metadata)| ClassicProtocol {
        name: name.clone(),
        metadata: metadata.clone(),
        ..Default::default()
    });
    Some(ConsumerGroupMemberMetadataValue {
        instance_id: member.instance.clone(),
        rack_id: subscription.rack_id,
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        subscribed_topic_names: names,
        subscribed_topic_regex: None,
        rebalance_timeout_ms: member.rebalance_ms,
        server_assignor: None,
        classic_member_metadata: Some(ClassicMemberMetadata {
            session_timeout_ms: member.session_ms,
            supported_protocols: protocols.collect(),
            ..Default::default()
        }),
        ..Default::default()
    })
}

fn revocation(group: &ByteString, member: &ByteString) -> Timer {
    Timer::Revocation { group: detach(group), member: detach(member) }
}

/// Encodes an assignment for a classic-protocol member. The encoding uses the same consumer
/// protocol version as `metadata`, the member's encoded subscription.
pub(super) fn encode_assignment(
    image: &Image,
    metadata: Option<&Bytes>,
    assigned: &Assigned,
) -> Bytes {
    let topics = assigned.iter().filter_map(|(topic, partitions)| {
        Some(TopicPartition {
            topic: ByteString::from(&*image.topic_by_id(*topic)?.name),
            partitions: partitions.keys().copied().collect(),
        })
    });
    let assignment =
        ConsumerProtocolAssignment { assigned_partitions: topics.collect(), user_data: None };
    let version =
        metadata.and_then(|bytes| bytes.first_chunk()).map_or(0, |b| i16::from_be_bytes(*b));
    let version = version.clamp(0, PROTOCOL_VERSION_MAX);
    let body = crate::records::written(encode_to_bytes(&assignment, version));
    [&version.to_be_bytes(), &*body].concat().into()
}

/// Decodes a classic member's assignment. Returns `None` if the assignment is malformed. Also
/// returns `None` if it has user data, because a consumer group cannot store that data.
fn decode_assignment(image: &Image, bytes: &Bytes, epoch: i32) -> Option<Assigned> {
    let Some(version) = bytes.first_chunk() else { return Some(Assigned::new()) };
    let version = i16::from_be_bytes(*version).clamp(0, PROTOCOL_VERSION_MAX);
    let assignment: ConsumerProtocolAssignment = decode_prefix(bytes.slice(2..), version).ok()?;
    if assignment.user_data.is_some_and(|data| !data.is_empty()) {
        return None;
    }
    let topics = assignment.assigned_partitions.into_iter().filter_map(|topic| {
        let partitions: BTreeMap<i32, i32> =
            topic.partitions.into_iter().map(|partition| (partition, epoch)).collect();
        Some((image.topic(&topic.topic)?.id, partitions))
    });
    Some(topics.collect())
}
