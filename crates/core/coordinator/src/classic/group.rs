//! The state of a classic group and its members, like Kafka's `ClassicGroup` and
//! `ClassicGroupMember`.
//!
//! A group counts how many members support each protocol, and how many wait for a JoinGroup or
//! SyncGroup response. Every change to a member updates these counts.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use bytestring::ByteString;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{Now, Timestamp};
use ottla_protocol::messages::JoinGroupRequest;
use ottla_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use ottla_protocol::messages::join_group_response::JoinGroupResponseMember;

use crate::events::MemberName;
use crate::machine::{CommandContext, Ticket, detach, detach_bytes};

/// The protocol type of consumers. The coordinator decodes member metadata only for this type.
pub(crate) const CONSUMER: &str = "consumer";

/// The names of a member's protocols, each with its metadata.
pub(crate) type Protocols = Vec<(ByteString, Bytes)>;

/// The state of a classic group in the rebalance protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum GroupState {
    /// The group has no members, but may have committed offsets.
    Empty,
    /// Waiting for members to (re)join.
    PreparingRebalance,
    /// Waiting for the leader's assignment.
    CompletingRebalance,
    /// The rebalance is complete, and SyncGroup returns each member's assignment.
    Stable,
}

impl GroupState {
    /// The state's name in DescribeGroups and ListGroups.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
            Self::Stable => "Stable",
        }
    }
}

/// A member of a classic group.
#[derive(Debug, Clone)]
pub(crate) struct Member {
    /// `group.instance.id` of a static member (KIP-345).
    pub(crate) instance: Option<ByteString>,
    pub(crate) client_id: ByteString,
    pub(crate) client_host: ByteString,
    pub(crate) session_ms: i32,
    pub(crate) rebalance_ms: i32,
    /// The member's protocols with their metadata, in order of preference. The names are unique.
    pub(crate) protocols: Protocols,
    pub(crate) assignment: Bytes,
    /// The member's JoinGroup request that waits for the join phase to complete.
    pub(crate) join: Option<Ticket>,
    /// The member's SyncGroup request that waits for the leader's assignment.
    pub(crate) sync: Option<Ticket>,
    /// Whether the member still waits for its first JoinGroup response, and so cannot heartbeat
    /// yet.
    pub(crate) is_new: bool,
}

/// A classic group. Without a protocol type it is a simple group, which only stores offsets.
#[derive(Debug)]
pub(crate) struct ClassicGroup {
    pub(crate) id: ByteString,
    pub(crate) state: GroupState,
    /// The time at which the group entered its current state.
    pub(crate) state_since: Timestamp,
    pub(crate) protocol_type: Option<ByteString>,
    pub(crate) protocol: Option<ByteString>,
    pub(crate) generation: i32,
    pub(crate) leader: Option<ByteString>,
    pub(crate) members: BTreeMap<ByteString, Member>,
    /// The current member id of each static member, by instance id.
    pub(crate) static_members: BTreeMap<ByteString, ByteString>,
    /// The ids of pending members (KIP-394). A pending member has received its id in a
    /// MEMBER_ID_REQUIRED response, but has not yet joined with that id.
    pub(crate) pending_joins: BTreeSet<ByteString>,
    /// Members of this generation that have not sent SyncGroup.
    pub(crate) pending_syncs: BTreeSet<ByteString>,
    /// Whether a member has joined since the initial rebalance delay started or was last extended.
    pub(crate) new_member_added: bool,
    /// The progress of the initial rebalance delay, while that delay runs. The first value is the
    /// length of the current wait. The second is the maximum time by which the delay can still be
    /// extended. Both are in milliseconds.
    pub(crate) initial_delay: Option<(i32, i32)>,
    /// How many members support each protocol.
    supported: BTreeMap<ByteString, usize>,
    /// The number of members that wait for a JoinGroup response.
    pub(super) awaiting_joins: usize,
    awaiting_syncs: usize,
    /// The topics that the members subscribe to. This is `None` if the members are not consumers,
    /// or if a subscription cannot be decoded.
    subscribed: Option<BTreeSet<ByteString>>,
}

impl Member {
    /// Creates a member from its JoinGroup request.
    pub(crate) fn joining(request: &JoinGroupRequest, ctx: &CommandContext) -> Self {
        Self {
            instance: request.group_instance_id.as_ref().map(detach),
            client_id: detach(&ctx.client_id),
            client_host: detach(&ctx.client_host),
            session_ms: request.session_timeout_ms,
            rebalance_ms: rebalance_timeout(request),
            protocols: copy_protocols(&request.protocols),
            assignment: Bytes::new(),
            join: None,
            sync: None,
            is_new: true,
        }
    }

    pub(crate) fn name(&self, id: &ByteString) -> MemberName {
        MemberName {
            id: id.clone(),
            instance: self.instance.clone(),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
        }
    }

    /// Whether `protocols` equals the member's current protocols, including their order and
    /// metadata.
    pub(crate) fn matches(&self, protocols: &[JoinGroupRequestProtocol]) -> bool {
        self.protocols.len() == protocols.len()
            && self
                .protocols
                .iter()
                .zip(protocols)
                .all(|((name, metadata), p)| *name == p.name && *metadata == p.metadata)
    }

    /// The member's metadata for `protocol`; empty if the member does not support it.
    pub(crate) fn metadata(&self, protocol: &str) -> Bytes {
        let found = self.protocols.iter().find(|(name, _)| *name == *protocol);
        found.map(|(_, metadata)| metadata.clone()).unwrap_or_default()
    }
}

/// The request's rebalance timeout. JoinGroup version 0 has none, and uses the session timeout.
pub(crate) fn rebalance_timeout(request: &JoinGroupRequest) -> i32 {
    match request.rebalance_timeout_ms {
        -1 => request.session_timeout_ms,
        millis => millis,
    }
}

/// Copies the protocols out of the request's buffer. If several protocols have the same name, only
/// the first is kept.
pub(crate) fn copy_protocols(protocols: &[JoinGroupRequestProtocol]) -> Protocols {
    let mut seen = BTreeSet::new();
    protocols
        .iter()
        .filter(|p| seen.insert(&p.name))
        .map(|p| (detach(&p.name), detach_bytes(&p.metadata)))
        .collect()
}

impl ClassicGroup {
    /// Creates a group in the `Empty` state, at generation 0.
    pub(crate) fn new(id: ByteString, now: Timestamp) -> Self {
        Self {
            id,
            state: GroupState::Empty,
            state_since: now,
            protocol_type: None,
            protocol: None,
            generation: 0,
            leader: None,
            members: BTreeMap::new(),
            static_members: BTreeMap::new(),
            pending_joins: BTreeSet::new(),
            pending_syncs: BTreeSet::new(),
            new_member_added: false,
            initial_delay: None,
            supported: BTreeMap::new(),
            awaiting_joins: 0,
            awaiting_syncs: 0,
            subscribed: None,
        }
    }

    pub(crate) fn is(&self, state: GroupState) -> bool {
        self.state == state
    }

    pub(crate) fn is_leader(&self, member_id: &str) -> bool {
        self.leader.as_deref() == Some(member_id)
    }

    /// Whether the group was downgraded from a consumer group and has yet to start its rebalance.
    pub(crate) fn needs_rebalance(&self) -> bool {
        self.is(GroupState::Stable) && self.leader.is_none()
    }

    pub(crate) fn transition(&mut self, state: GroupState, now: Now) {
        self.state = state;
        self.state_since = now.wall;
    }

    /// Whether a JoinGroup has the group's protocol type and a protocol that all members support.
    pub(crate) fn supports(&self, request: &JoinGroupRequest) -> bool {
        if self.is(GroupState::Empty) {
            return !request.protocol_type.is_empty() && !request.protocols.is_empty();
        }
        self.protocol_type.as_ref() == Some(&request.protocol_type)
            && request
                .protocols
                .iter()
                .any(|p| self.supported.get(&*p.name).copied().unwrap_or(0) == self.members.len())
    }

    /// Checks that a request comes from a current member (KIP-345).
    ///
    /// # Errors
    /// UNKNOWN_MEMBER_ID, or FENCED_INSTANCE_ID if its instance id now belongs to another member.
    pub(crate) fn check_member(
        &self,
        member_id: &str,
        instance: Option<&ByteString>,
    ) -> Result<(), ErrorCode> {
        if let Some(instance) = instance {
            let current = self.static_members.get(instance).ok_or(ErrorCode::UnknownMemberId)?;
            if **current != *member_id {
                return Err(ErrorCode::FencedInstanceId);
            }
        }
        if self.members.contains_key(member_id) { Ok(()) } else { Err(ErrorCode::UnknownMemberId) }
    }

    /// Adds a member. The first member becomes the leader and sets the group's protocol type.
    pub(crate) fn add(&mut self, id: ByteString, member: Member, protocol_type: &ByteString) {
        if self.members.is_empty() {
            self.protocol_type = Some(detach(protocol_type));
        }
        self.leader.get_or_insert_with(|| id.clone());
        if let Some(instance) = &member.instance {
            self.static_members.insert(instance.clone(), id.clone());
        }
        self.pending_joins.remove(&id);
        self.insert(id, member);
    }

    /// Removes a member or pending member. If it was the leader, another member becomes the leader.
    pub(crate) fn remove(&mut self, id: &str) -> Option<Member> {
        self.pending_joins.remove(id);
        self.pending_syncs.remove(id);
        let (_, member) = self.take_entry(id)?;
        if let Some(instance) = &member.instance
            && self.static_members.get(instance).is_some_and(|current| **current == *id)
        {
            self.static_members.remove(instance);
        }
        if self.is_leader(id) {
            self.leader = self.members.keys().next().cloned();
        }
        Some(member)
    }

    /// Changes a static member's id from `old_id` to `new_id`. A leader stays the leader.
    pub(crate) fn rename(&mut self, old_id: &str, new_id: ByteString) {
        let Some((_, member)) = self.take_entry(old_id) else { return };
        if let Some(instance) = &member.instance {
            self.static_members.insert(instance.clone(), new_id.clone());
        }
        if self.pending_syncs.remove(old_id) {
            self.pending_syncs.insert(new_id.clone());
        }
        if self.is_leader(old_id) {
            self.leader = Some(new_id.clone());
        }
        self.insert(new_id, member);
    }

    /// Applies `change` to a member. Also updates the group's counts of supported protocols and of
    /// waiting JoinGroup and SyncGroup requests.
    pub(crate) fn update(&mut self, id: &str, change: impl FnOnce(&mut Member)) {
        if let Some((id, mut member)) = self.take_entry(id) {
            change(&mut member);
            self.insert(id, member);
        }
    }

    /// Holds a member's JoinGroup until the join phase ends. If an earlier JoinGroup of the member
    /// is still waiting, replaces and returns the earlier request.
    pub(crate) fn park_join(&mut self, id: &str, ticket: Ticket) -> Option<Ticket> {
        let member = self.members.get_mut(id)?;
        let old = member.join.replace(ticket);
        self.awaiting_joins += usize::from(old.is_none());
        old
    }

    /// Removes and returns the member's waiting JoinGroup, so that the caller can respond to it.
    pub(crate) fn unpark_join(&mut self, id: &str) -> Option<Ticket> {
        let ticket = self.members.get_mut(id)?.join.take()?;
        self.awaiting_joins -= 1;
        Some(ticket)
    }

    /// Holds a member's SyncGroup until the leader sends the assignment. If an earlier SyncGroup of
    /// the member is still waiting, replaces and returns the earlier request.
    pub(crate) fn park_sync(&mut self, id: &str, ticket: Ticket) -> Option<Ticket> {
        let member = self.members.get_mut(id)?;
        let old = member.sync.replace(ticket);
        self.awaiting_syncs += usize::from(old.is_none());
        old
    }

    /// Removes and returns the member's waiting SyncGroup, so that the caller can respond to it.
    pub(crate) fn unpark_sync(&mut self, id: &str) -> Option<Ticket> {
        let ticket = self.members.get_mut(id)?.sync.take()?;
        self.awaiting_syncs -= 1;
        Some(ticket)
    }

    /// Counts the group's waiting JoinGroup and SyncGroup requests and its pending members
    /// (KIP-394). `GroupCoordinatorConfig::waiting_max` limits the sum over all groups of a coordinator shard.
    pub(crate) fn waiting(&self) -> usize {
        self.awaiting_joins + self.awaiting_syncs + self.pending_joins.len()
    }

    /// Whether every member has sent JoinGroup and no member is pending.
    pub(crate) fn all_joined(&self) -> bool {
        self.members.len() == self.awaiting_joins && self.pending_joins.is_empty()
    }

    /// The group's rebalance timeout: the maximum over its members.
    pub(crate) fn rebalance_ms(&self) -> i32 {
        self.members.values().map(|m| m.rebalance_ms).max().unwrap_or(0)
    }

    /// Selects the next generation's protocol. Each member votes for its most preferred protocol
    /// that all members support, and the leader's preference breaks ties.
    pub(crate) fn select_protocol(&self) -> Option<ByteString> {
        let all = self.members.len();
        let common = |name: &ByteString| self.supported.get(name) == Some(&all);
        let mut votes: BTreeMap<&ByteString, usize> = BTreeMap::new();
        for member in self.members.values() {
            if let Some((name, _)) = member.protocols.iter().find(|(name, _)| common(name)) {
                *votes.entry(name).or_default() += 1;
            }
        }
        let most = votes.values().max().copied()?;
        let leader = self.leader.as_ref().and_then(|id| self.members.get(id));
        let preferred = leader.into_iter().flat_map(|m| &m.protocols).map(|(name, _)| name);
        preferred.chain(votes.keys().copied()).find(|name| votes.get(name) == Some(&most)).cloned()
    }

    /// Increments the generation. The group moves to `CompletingRebalance` if it has members, and
    /// to `Empty` otherwise.
    pub(crate) fn next_generation(&mut self, now: Now) {
        self.generation = self.generation.checked_add(1).unwrap_or(1);
        if self.members.is_empty() {
            self.protocol = None;
            self.transition(GroupState::Empty, now);
            // Unlike the removal of the last entry, `clear` frees a map's memory.
            self.members.clear();
            self.static_members.clear();
            self.supported.clear();
            if self.pending_joins.is_empty() {
                self.pending_joins.clear();
            }
        } else {
            self.protocol = self.select_protocol();
            self.transition(GroupState::CompletingRebalance, now);
        }
        self.pending_syncs.clear();
        self.compute_subscribed();
    }

    /// The member list for the leader's JoinGroup response.
    pub(crate) fn members_for_leader(&self) -> Vec<JoinGroupResponseMember> {
        let protocol = self.protocol.clone().unwrap_or_default();
        self.members
            .iter()
            .map(|(id, member)| JoinGroupResponseMember {
                member_id: id.clone(),
                group_instance_id: member.instance.clone(),
                metadata: member.metadata(&protocol),
                ..Default::default()
            })
            .collect()
    }

    pub(crate) fn is_consumer_group(&self) -> bool {
        self.protocol_type.as_deref() == Some(CONSUMER)
    }

    /// Whether any member subscribes to `topic`. The offsets of a subscribed topic are protected
    /// from deletion. A consumer whose subscription cannot be decoded counts as subscribed to every
    /// topic.
    pub(crate) fn is_subscribed_to(&self, topic: &str) -> bool {
        match &self.subscribed {
            Some(topics) => topics.contains(topic),
            None => self.is_consumer_group(),
        }
    }

    /// Whether the subscriptions of all members could be decoded.
    pub(crate) fn knows_subscription(&self) -> bool {
        self.subscribed.is_some()
    }

    /// Recomputes the subscribed topics from the members' metadata for the selected protocol.
    pub(crate) fn compute_subscribed(&mut self) {
        self.subscribed = if !self.is_consumer_group() {
            None
        } else if self.members.is_empty() {
            Some(BTreeSet::new())
        } else {
            self.protocol.as_ref().and_then(|protocol| {
                let mut topics = BTreeSet::new();
                for member in self.members.values() {
                    let metadata = member.metadata(protocol);
                    topics.extend(crate::records::subscribed_topics(&metadata)?);
                }
                Some(topics)
            })
        };
    }

    pub(crate) fn insert(&mut self, id: ByteString, member: Member) {
        for (name, _) in &member.protocols {
            *self.supported.entry(name.clone()).or_default() += 1;
        }
        self.awaiting_joins += usize::from(member.join.is_some());
        self.awaiting_syncs += usize::from(member.sync.is_some());
        self.members.insert(id, member);
    }

    fn take_entry(&mut self, id: &str) -> Option<(ByteString, Member)> {
        let (id, member) = self.members.remove_entry(id)?;
        for (name, _) in &member.protocols {
            if let Some(count) = self.supported.get_mut(name) {
                *count -= 1;
                if *count == 0 {
                    self.supported.remove(name);
                }
            }
        }
        self.awaiting_joins -= usize::from(member.join.is_some());
        self.awaiting_syncs -= usize::from(member.sync.is_some());
        Some((id, member))
    }
}
