//! Downgrades a consumer group to a classic group when its last consumer-protocol member leaves or
//! is replaced (KIP-848), like Kafka's `GroupMetadataManager.convertToClassicGroup`.
//!
//! If the downgraded group must rebalance, its record stores members but no leader. A coordinator
//! that replays such a record starts a rebalance, so the rebalance survives a failover.

use bytestring::ByteString;
use ottla_metadata::Image;
use ottla_protocol::ids::Now;
use ottla_protocol::messages::{JoinGroupRequest, JoinGroupResponse};

use super::ConsumerGroup;
use super::heartbeat::partitions;
use super::migration::{CONSUMER, encode_assignment};
use crate::classic::{ClassicGroup, GroupState, Member, SKIP_ASSIGNMENT_FROM};
use crate::machine::{CommandContext, LogRecord};
use crate::membership::Membership;
use crate::records::{group_metadata, subscription_of};
use crate::shard::GroupCoordinatorShard;
use crate::timers::{RETRY_MS, Timer};
use crate::topics::Topics;

impl GroupCoordinatorShard {
    /// Removes members from a consumer group. If all remaining members use the classic protocol,
    /// also downgrades the group to a classic group.
    pub(crate) fn remove_consumer_members(
        &self,
        group_id: &ByteString,
        removed: &[&ByteString],
        now: Now,
        records: &mut Vec<LogRecord>,
    ) {
        let Some(group) = self.consumers.get(group_id) else { return };
        let image = self.topics.image();
        if self.may_downgrade(group.members.len().saturating_sub(removed.len()))
            && let Some(mut classic) = group.to_classic(group_id, removed, &image, now)
        {
            classic.protocol = classic.select_protocol();
            classic.leader = None;
            records.extend(group.tombstones(group_id));
            records.push(group_metadata(&classic));
        } else {
            group.remove(group_id, removed, &self.topics, records);
        }
    }

    /// Downgrades a consumer group to a classic group if the JoinGroup replaces a static member,
    /// and all other members use the classic protocol.
    ///
    /// If no rebalance is needed, the joining member becomes the leader, like a static leader that
    /// restarts (KIP-814). A classic group needs a leader to detect new partitions of its topics.
    pub(super) fn downgrade_on_join(
        &self,
        request: &JoinGroupRequest,
        id: &ByteString,
        ctx: &CommandContext,
        records: &mut Vec<LogRecord>,
    ) -> Option<JoinGroupResponse> {
        let (group_id, image) = (&request.group_id, self.topics.image());
        let group =
            self.consumers.get(group_id).filter(|group| self.may_downgrade(group.members.len()))?;
        let replaced = group.instances.get(request.group_instance_id.as_ref()?)?;
        let mut classic = group.to_classic(group_id, &[replaced], &image, ctx.now)?;
        let metadata = &request.protocols.first()?.metadata;
        let assignment =
            encode_assignment(&image, Some(metadata), &group.current.get(replaced)?.assigned);
        classic.add(id.clone(), Member { assignment, ..Member::joining(request, ctx) }, &CONSUMER);
        classic.protocol = classic.select_protocol();
        let mut topics = subscription_of(metadata)?.topics;
        topics.sort_unstable();
        topics.dedup();
        let keeps_assignment = group.regexes.is_empty()
            && group.members.get(replaced)?.subscribed_topic_names == topics
            && group.is_reconciled(replaced, &self.topics);
        classic.leader = keeps_assignment.then(|| id.clone());
        records.extend(group.tombstones(group_id));
        records.push(group_metadata(&classic));
        let skip_assignment = keeps_assignment && ctx.api_version >= SKIP_ASSIGNMENT_FROM;
        let leader = if skip_assignment { id.clone() } else { ByteString::new() };
        Some(JoinGroupResponse {
            leader,
            skip_assignment,
            ..classic.join_response(id, skip_assignment)
        })
    }

    /// Downgrades a consumer group that was loaded with only classic-protocol members. An earlier
    /// release or a different migration policy can leave a group in that state. Without the
    /// downgrade, the group has no leader to detect new partitions of its topics.
    pub(crate) fn downgrade_loaded(
        &mut self,
        id: ByteString,
        now: Now,
        records: &mut Vec<LogRecord>,
    ) {
        if self.consumers.get(&id).is_some_and(|group| self.needs_downgrade(group)) {
            self.remove_consumer_members(&id, &[], now, records);
            // Schedule a retry in case the downgrade's records fail to append. If the downgrade
            // succeeds, the timer does nothing.
            self.timers.set(Timer::Downgrade(id), now.monotonic.plus_millis(RETRY_MS));
        }
    }

    pub(super) fn needs_downgrade(&self, group: &ConsumerGroup) -> bool {
        self.may_downgrade(group.members.len()) && group.classic_members == group.members.len()
    }

    fn may_downgrade(&self, size: usize) -> bool {
        self.config.consumer.may_downgrade && (1..=self.config.group_size_max).contains(&size)
    }
}

impl ConsumerGroup {
    /// Whether the target assignment is up to date and every member has reached it. The member
    /// epoch of `replaced`, the static member that is being replaced, is not checked.
    fn is_reconciled(&self, replaced: &ByteString, topics: &Topics) -> bool {
        self.epochs.group == self.epochs.assignment
            && self.metadata_hash == topics.metadata_hash(&self.subscribed_names())
            && self.current.iter().all(|(id, current)| {
                let target = self.targets.get(id).into_iter().flatten();
                let target = target.flat_map(|(topic, all)| all.iter().map(move |p| (topic, p)));
                (id == replaced || current.epoch == self.epochs.group)
                    && partitions(&current.assigned).eq(target)
            })
    }

    /// Converts the group, without the `removed` members, to a classic group. Returns `None` if a
    /// remaining member uses the consumer protocol.
    fn to_classic(
        &self,
        id: &ByteString,
        removed: &[&ByteString],
        image: &Image,
        now: Now,
    ) -> Option<ClassicGroup> {
        let removed_consumer_members = removed.iter().filter(|id| !self.is_classic(id)).count();
        if self.classic_members + removed_consumer_members < self.members.len() {
            return None;
        }
        let mut group = ClassicGroup::new(id.clone(), now.wall);
        for (member_id, member) in self.members.iter().filter(|(id, _)| !removed.contains(id)) {
            let classic = member.classic_member_metadata.as_ref()?;
            let protocols = self.classic_protocols(member_id)?;
            let metadata = protocols.first().map(|(_, metadata)| metadata);
            let current = self.current.get(member_id);
            let assignment = current.map(|c| encode_assignment(image, metadata, &c.assigned));
            let member = Member {
                instance: member.instance_id.clone(),
                client_id: member.client_id.clone(),
                client_host: member.client_host.clone(),
                session_ms: classic.session_timeout_ms,
                rebalance_ms: member.rebalance_timeout_ms,
                protocols,
                assignment: assignment.unwrap_or_default(),
                join: None,
                sync: None,
                is_new: false,
            };
            group.add(member_id.clone(), member, &CONSUMER);
        }
        group.generation = self.epochs.group;
        group.state = GroupState::Stable;
        Some(group)
    }
}
