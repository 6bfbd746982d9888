//! DescribeGroups, ListGroups, DeleteGroups, and the expiration of offsets and empty groups. Kafka
//! has these in `GroupCoordinatorShard` and `OffsetMetadataManager`.

use std::ops::Bound;

use bytestring::ByteString;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{Now, Timestamp};
use ottla_protocol::messages::delete_groups_response::DeletableGroupResult;
use ottla_protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use ottla_protocol::messages::list_groups_response::ListedGroup;

use crate::classic::{ClassicGroup, GroupState};
use crate::command::{GroupUndo, Output, Undo};
use crate::consumer::{self, ConsumerGroup};
use crate::machine::LogRecord;
use crate::membership::Membership;
use crate::offsets::{Committed, GroupOffsets};
use crate::records;
use crate::shard::GroupCoordinatorShard;
use crate::share::ShareGroup;
use crate::streams::{self, StreamsGroup};
use crate::timers::Timer;

/// The state name that DescribeGroups returns for a group that does not exist.
const DEAD: &str = "Dead";
/// The group type names in ListGroups (KIP-848).
const CLASSIC: &str = "classic";
const CONSUMER: &str = "consumer";
const SHARE: &str = "share";
const STREAMS: &str = "streams";
/// The number of tombstones after which offset expiration pauses. The limit keeps the tombstones of
/// one call within one record batch.
const SWEEP_RECORDS_MAX: usize = 500;

impl GroupCoordinatorShard {
    pub(crate) fn describe(&self, id: &ByteString) -> DescribedGroup {
        self.groups
            .get(id)
            .map_or_else(|| describe_error(id, ErrorCode::GroupIdNotFound.code()), described)
    }

    pub(crate) fn list(&self, states: &[ByteString], types: &[ByteString]) -> Vec<ListedGroup> {
        let listed = |filter: &[ByteString], value: &str| {
            filter.is_empty()
                || filter.iter().any(|wanted| wanted.trim().eq_ignore_ascii_case(value))
        };
        // In a ListGroups state filter, Kafka spells the streams group state `NotReady` as
        // `not_ready`.
        let has_state = |state: &str| {
            listed(states, state) || (state == "NotReady" && listed(states, "not_ready"))
        };
        let classic = self.groups.values().map(|group| ListedGroup {
            group_id: group.id.clone(),
            protocol_type: group.protocol_type.clone().unwrap_or_default(),
            group_state: ByteString::from_static(group.state.name()),
            group_type: ByteString::from_static(CLASSIC),
            ..Default::default()
        });
        let other = |id: &ByteString, kind, state| ListedGroup {
            group_id: id.clone(),
            protocol_type: ByteString::from_static(kind),
            group_state: ByteString::from_static(state),
            group_type: ByteString::from_static(kind),
            ..Default::default()
        };
        classic
            .chain(self.consumers.iter().map(|(id, group)| other(id, CONSUMER, group.state())))
            .chain(self.shares.iter().map(|(id, group)| other(id, SHARE, group.state())))
            .chain(self.streams.iter().map(|(id, group)| other(id, STREAMS, group.state())))
            .filter(|g| listed(types, &g.group_type) && has_state(&g.group_state))
            .collect()
    }

    pub(crate) fn delete_groups(
        &self,
        ids: &[ByteString],
        out: &mut Output,
    ) -> Vec<DeletableGroupResult> {
        let mut results = Vec::with_capacity(ids.len());
        for id in ids {
            let is_empty = self
                .groups
                .get(id)
                .map(|group| group.is(GroupState::Empty))
                .or_else(|| self.consumers.get(id).map(ConsumerGroup::is_empty))
                .or_else(|| self.shares.get(id).map(ShareGroup::is_empty))
                .or_else(|| self.streams.get(id).map(StreamsGroup::is_empty));
            let error = match is_empty {
                None => ErrorCode::GroupIdNotFound,
                Some(false) => ErrorCode::NonEmptyGroup,
                Some(true) => {
                    self.delete_group(id, out);
                    ErrorCode::None
                }
            };
            results.push(deletion_result(id, error.code()));
        }
        results
    }

    fn delete_group(&self, id: &ByteString, out: &mut Output) {
        if self.shares.contains_key(id) {
            return self.delete_share_group(id, out);
        }
        let records = &mut out.records;
        for (topic, partition) in
            self.offsets.group(id).map(GroupOffsets::partitions).into_iter().flatten()
        {
            records.push(records::offset_tombstone(id, &topic, partition));
        }
        self.delete_group_metadata(id, records);
    }

    /// Adds the tombstones that delete an empty group's metadata. They do not delete its offsets.
    fn delete_group_metadata(&self, id: &ByteString, records: &mut Vec<LogRecord>) {
        if self.consumers.contains_key(id) {
            records.extend(consumer::group_tombstones(id));
        } else if self.streams.contains_key(id) {
            records.extend(streams::group_tombstones(id));
        } else {
            records.push(records::group_tombstone(id));
        }
    }

    /// The id of the classic, consumer or streams group that follows `id` in sorted order.
    fn group_after(&self, id: Option<&ByteString>) -> Option<ByteString> {
        let rest = (id.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        let classic = self.groups.range::<ByteString, _>(rest).next().map(|(id, _)| id);
        let consumers = self.consumers.range::<ByteString, _>(rest).next().map(|(id, _)| id);
        let streams = self.streams.range::<ByteString, _>(rest).next().map(|(id, _)| id);
        classic.into_iter().chain(consumers).chain(streams).min().cloned()
    }

    /// Writes tombstones for expired offsets, and for empty groups without offsets (KIP-211). One
    /// call writes at most one record batch. If the batch fills up, the next call resumes with the
    /// group at which this call stopped.
    pub(crate) fn sweep(&mut self, now: Now, out: &mut Output) {
        let mut pause = self.config.retention_check_interval_ms;
        let mut from = self.sweep_from.take();
        while let Some(id) = self.group_after(from.as_ref()) {
            self.sweep_group(&id, now, &mut out.records);
            if out.records.len() >= SWEEP_RECORDS_MAX {
                self.sweep_from = from;
                pause = 0;
                out.undo = Some(GroupUndo(Undo::Expiration(id)));
                break;
            }
            from = Some(id);
        }
        self.timers.set(Timer::Cleanup, now.monotonic.plus_millis(pause));
    }

    /// Whether a classic, consumer or streams group subscribes to `topic`.
    pub(crate) fn is_subscribed_to(&self, id: &str, topic: &ByteString) -> bool {
        self.groups.get(id).is_some_and(|group| group.is_subscribed_to(topic))
            || self.consumers.get(id).is_some_and(|group| group.is_subscribed_to(topic))
            || self.streams.get(id).is_some_and(|group| group.is_subscribed_to(topic))
    }

    fn sweep_group(&self, id: &ByteString, now: Now, records: &mut Vec<LogRecord>) {
        let classic = self.groups.get(id);
        let mut all_expired = true;
        if let Some(offsets) = self.offsets.group(id) {
            for (topic, partitions) in &offsets.committed {
                let subscribed = self.is_subscribed_to(id, topic);
                for (partition, committed) in partitions {
                    if records.len() >= SWEEP_RECORDS_MAX {
                        return;
                    }
                    // Also remove offsets of deleted topics, because a transaction can commit an
                    // offset after the topic was deleted.
                    let is_removable = self.topics.is_deleted(committed.topic_id)
                        || (!subscribed && self.is_expired(id, committed, now));
                    if is_removable && !offsets.is_pending(topic, *partition) {
                        records.push(records::offset_tombstone(id, topic, *partition));
                    } else {
                        all_expired = false;
                    }
                }
            }
            all_expired &= !offsets.has_pending();
        }
        let is_unused = classic
            .is_none_or(|g| g.is(GroupState::Empty) && g.pending_joins.is_empty())
            && self.consumers.get(id).is_none_or(ConsumerGroup::is_empty)
            && self.streams.get(id).is_none_or(StreamsGroup::is_empty);
        if all_expired && is_unused {
            self.delete_group_metadata(id, records);
        }
    }

    /// Whether a committed offset has expired, given that the group does not subscribe to its
    /// topic.
    fn is_expired(&self, id: &str, committed: &Committed, now: Now) -> bool {
        if self.is_expiry_suspended {
            return false;
        }
        let Some(since) = retention_start(self.groups.get(id), committed) else { return false };
        let since = self.empty_since(id).map_or(since, |empty| since.max(empty.0));
        if committed.expire_timestamp != -1 {
            now.wall.0 >= committed.expire_timestamp
        } else {
            now.wall.0.saturating_sub(since) >= self.config.offsets_retention_ms
        }
    }

    /// Returns when a consumer or streams group lost its last member. Kafka counts its retention from each commit,
    /// so a short restart there deletes the offsets of idle partitions.
    fn empty_since(&self, id: &str) -> Option<Timestamp> {
        if let Some(group) = self.consumers.get(id) {
            return group.is_empty().then_some(group.epochs.changed_at);
        }
        let group = self.streams.get(id)?;
        group.is_empty().then_some(group.epochs.changed_at)
    }
}

/// Returns the time at which an offset's retention period starts; `None` if it cannot expire now.
///
/// For an empty classic group, the retention period starts when the group became empty. Otherwise
/// it starts at the commit. The offsets of a non-empty classic group expire only if the group is
/// stable and its subscriptions are known.
fn retention_start(classic: Option<&ClassicGroup>, committed: &Committed) -> Option<i64> {
    let committed_at = committed.commit_timestamp;
    let Some(group) = classic else { return Some(committed_at) };
    let only_stores_offsets = group.protocol_type.is_none();
    if only_stores_offsets {
        return Some(committed_at);
    }
    if group.state == GroupState::Empty {
        let empty_since = group.state_since.0;
        return Some(if empty_since >= 0 { empty_since } else { committed_at });
    }
    let has_known_subscriptions = group.state == GroupState::Stable
        && group.is_consumer_group()
        && group.knows_subscription();
    if has_known_subscriptions { Some(committed_at) } else { None }
}

fn described(group: &ClassicGroup) -> DescribedGroup {
    let protocol = if group.is(GroupState::Stable) { group.protocol.clone() } else { None };
    let members = group.members.iter().map(|(id, member)| {
        let mut described = DescribedGroupMember {
            member_id: id.clone(),
            group_instance_id: member.instance.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            member_assignment: member.assignment.clone(),
            ..Default::default()
        };
        if let Some(protocol) = &protocol {
            described.member_metadata = member.metadata(protocol);
        }
        described
    });
    DescribedGroup {
        group_id: group.id.clone(),
        group_state: ByteString::from_static(group.state.name()),
        protocol_type: group.protocol_type.clone().unwrap_or_default(),
        members: members.collect(),
        protocol_data: protocol.unwrap_or_default(),
        ..Default::default()
    }
}

/// Builds a group's entry in a DescribeGroups response for the error `code`.
pub(crate) fn describe_error(id: &ByteString, code: i16) -> DescribedGroup {
    let missing = code == ErrorCode::GroupIdNotFound.code();
    DescribedGroup {
        error_code: code,
        error_message: missing.then(|| format!("Group {id} not found.").into()),
        group_id: id.clone(),
        group_state: if missing { ByteString::from_static(DEAD) } else { ByteString::new() },
        ..Default::default()
    }
}

/// Builds a group's entry in a DeleteGroups response.
pub(crate) fn deletion_result(id: &ByteString, code: i16) -> DeletableGroupResult {
    DeletableGroupResult { group_id: id.clone(), error_code: code, ..Default::default() }
}
