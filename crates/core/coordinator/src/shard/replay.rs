//! Applies the records of `__consumer_offsets` to a shard's groups and offsets.

use bytestring::ByteString;
use ottla_protocol::ids::{ProducerId, Timestamp};
use ottla_protocol::messages::GroupMetadataValue;

use super::GroupCoordinatorShard;
use crate::classic::{ClassicGroup, GroupState, Member};
use crate::command::Output;
use crate::consumer::Change;
use crate::events::Trigger;
use crate::machine::{detach, detach_bytes};
use crate::membership::Membership;
use crate::offsets::{Committed, OffsetKey};
use crate::share::ShareGroupChange;
use crate::streams;
use crate::timers::Timer;

impl GroupCoordinatorShard {
    /// Ensures that group `id` exists, by creating a classic group that only stores offsets if
    /// necessary. Returns the stored copy of the id, which does not share the caller's buffer.
    pub(super) fn ensure_group(&mut self, id: &ByteString) -> ByteString {
        let own = self.groups.get_key_value(id).map(|(own, _)| own);
        let own = own.or_else(|| self.consumers.get_key_value(id).map(|(own, _)| own));
        let own = own.or_else(|| self.streams.get_key_value(id).map(|(own, _)| own));
        if let Some(own) = own {
            return own.clone();
        }
        let own = detach(id);
        self.groups.insert(own.clone(), ClassicGroup::new(own.clone(), Timestamp::NONE));
        own
    }

    pub(super) fn replay_offset(
        &mut self,
        key: &OffsetKey,
        mut committed: Committed,
        producer: ProducerId,
    ) {
        self.topics.fill_topic_id(&key.topic, &mut committed);
        // This is a fast path for loading. Most offset records belong to a group and topic that are
        // already stored, so their names need not be copied.
        if !self.is_loaded
            && producer == ProducerId::NONE
            && let Some(partitions) = self.offsets.loaded_topic(key)
        {
            committed.store(partitions, key.partition);
            return;
        }
        let (group, topic) = (self.ensure_group(&key.group), detach(&key.topic));
        self.offsets.put(OffsetKey { group, topic, partition: key.partition }, committed, producer);
    }

    pub(super) fn replay_group(&mut self, id: &ByteString, value: &GroupMetadataValue) {
        match self.groups.get_mut(id) {
            // This coordinator wrote the record itself, and changed the classic group in memory
            // beforehand. Only the transition to `Stable` was deferred until the record was
            // appended.
            Some(group) if self.is_loaded && group.members.len() >= value.members.len() => {
                group.apply_assignment(value.generation, &mut self.observer)
            }
            // The shard is loading, or the record downgrades a consumer group. In a downgrade, the classic group in
            // memory is missing or only holds the offsets, so it has fewer members than the record.
            _ => {
                let mut group = restore(detach(id), value);
                for (member, protocols) in std::mem::take(&mut self.downgraded_protocols) {
                    group.update(&member, |member| member.protocols = protocols);
                }
                let is_downgrade = self.is_loaded && group.needs_rebalance();
                self.groups.insert(group.id.clone(), group);
                if is_downgrade {
                    // No JoinGroup or SyncGroup is waiting in the downgraded group. Starting the
                    // rebalance therefore produces no responses, and the `Output` can be discarded.
                    self.with_group(id, self.now, &mut Output::default(), |group, step| {
                        group.members.keys().for_each(|id| group.renew_session(step, id));
                        group.prepare_rebalance(step, Trigger::Downgraded);
                    });
                }
            }
        }
    }

    pub(super) fn replay_consumer(&mut self, id: ByteString, change: Change) {
        if matches!(change, Change::Group(None)) {
            if self.consumers.remove(&id).is_some() && self.offsets.group(&id).is_some() {
                self.ensure_group(&id);
            }
        } else if let Some(group) = self.consumers.get_mut(&id) {
            if self.is_loaded
                && let Change::Member(member, None) = &change
                && let Some(protocols) = group.classic_protocols(member)
            {
                self.downgraded_protocols.entry(member.clone()).or_insert(protocols);
            }
            let reassigned = match &change {
                // Leave a classic-protocol member's rebalance timer alone. The member's JoinGroup,
                // SyncGroup and Heartbeat requests start and stop that timer.
                Change::Current(member, Some(_)) if group.is_classic(member) => None,
                Change::Current(member, _) => Some(member.clone()),
                _ => None,
            };
            group.apply(change);
            if self.is_loaded
                && let Some(member) = reassigned
            {
                group.reset_rebalance_timeout(&id, &member, &mut self.timers, self.now);
            }
        } else if change.has_value() {
            self.remove_classic(&id);
            self.consumers.entry(id).or_default().apply(change);
        }
    }

    pub(super) fn replay_streams(&mut self, id: ByteString, change: streams::Change) {
        if self.is_loaded {
            self.on_streams_record(&id, &change);
        }
        if matches!(change, streams::Change::Group(None)) {
            if self.streams.remove(&id).is_some() && self.offsets.group(&id).is_some() {
                self.ensure_group(&id);
            }
        } else if let Some(group) = self.streams.get_mut(&id) {
            let reassigned = match &change {
                streams::Change::Current(member, _) => Some(member.clone()),
                _ => None,
            };
            group.apply(change);
            if self.is_loaded
                && let Some(member) = reassigned
            {
                group.reset_rebalance_timeout(&id, &member, &mut self.timers, self.now);
            }
        } else if change.has_value() {
            self.remove_classic(&id);
            self.streams.entry(id).or_default().apply(change);
        }
    }

    pub(super) fn replay_share(&mut self, id: ByteString, change: ShareGroupChange) {
        use ShareGroupChange::{Assignment, Current, Group, Member, StatePartitions, Target};
        match change {
            Group(None) => drop(self.shares.remove(&id)),
            Assignment(None) | StatePartitions(None) => {}
            Member(_, None) | Target(_, None) | Current(_, None) => {
                if let Some(group) = self.shares.get_mut(&id) {
                    group.apply(change);
                }
            }
            update => self.shares.entry(id).or_default().apply(update),
        }
    }

    /// Removes a deleted classic group. If the group still has offsets, an empty group with the
    /// same id is created to hold them.
    pub(super) fn remove_deleted_classic(&mut self, id: &ByteString) {
        self.remove_classic(id);
        if self.offsets.group(id).is_some() {
            self.ensure_group(id);
        }
    }

    /// Removes a classic group and cancels its join and sync timers. Session timers keep running,
    /// because an upgrade to a consumer group keeps the members.
    fn remove_classic(&mut self, id: &ByteString) {
        let Some(group) = self.groups.remove(id) else { return };
        self.waiting -= group.waiting();
        self.timers.cancel(Timer::Join(group.id.clone()));
        self.timers.cancel(Timer::Sync(group.id.clone()));
    }
}

/// Rebuilds a classic group from its record, as `Stable` if it has members and `Empty` otherwise.
fn restore(id: ByteString, value: &GroupMetadataValue) -> ClassicGroup {
    let mut group = ClassicGroup::new(id, Timestamp(value.current_state_timestamp));
    let protocol = value.protocol.as_ref().map(detach);
    for stored in &value.members {
        let session_ms = stored.session_timeout;
        let has_rebalance_timeout = stored.rebalance_timeout != -1;
        let member = Member {
            instance: stored.group_instance_id.as_ref().map(detach),
            client_id: detach(&stored.client_id),
            client_host: detach(&stored.client_host),
            session_ms,
            rebalance_ms: if has_rebalance_timeout { stored.rebalance_timeout } else { session_ms },
            protocols: protocol
                .iter()
                .map(|name| (name.clone(), detach_bytes(&stored.subscription)))
                .collect(),
            assignment: detach_bytes(&stored.assignment),
            join: None,
            sync: None,
            is_new: false,
        };
        group.add(detach(&stored.member_id), member, &value.protocol_type);
    }
    group.generation = value.generation;
    group.protocol_type = Some(detach(&value.protocol_type)).filter(|kind| !kind.is_empty());
    group.protocol = protocol;
    group.leader = value.leader.as_ref().map(detach);
    group.state = if value.members.is_empty() { GroupState::Empty } else { GroupState::Stable };
    group.compute_subscribed();
    group
}
