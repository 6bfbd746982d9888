//! Collects the events of one command or tick, and derives those of consumer, share and streams groups from records.

use std::collections::{BTreeMap, BTreeSet};

use bytestring::ByteString;
use ottla_protocol::messages::{
    ConsumerGroupMemberMetadataValue, ShareGroupMemberMetadataValue,
    StreamsGroupMemberMetadataValue,
};

use super::{GroupEvent, MemberName, Removal, Trigger, What};
use crate::machine::{detach, remove_and_shrink};
use crate::membership::{GroupEpochs, MemberState, Membership};
use crate::offsets::OffsetKey;
use crate::records::Entry;
use crate::shard::GroupCoordinatorShard;
use crate::share::ShareGroupChange;
use crate::type_conflicts::GroupType;
use crate::{consumer, streams};

/// The events of the current command or tick, and what is known about the records that it writes.
#[derive(Debug, Default)]
pub(crate) struct Observer {
    events: Vec<GroupEvent>,
    /// The reasons for removals whose records are about to be appended, by member id.
    removals: BTreeMap<ByteString, Removal>,
    /// The change of a member that explains the next group epoch.
    trigger: Option<Trigger>,
    /// Whether the tombstones come from a check for expired offsets, and not from a request.
    is_sweep: bool,
    /// Whether the records up to the next group epoch convert a classic group to a consumer group.
    is_upgrade: bool,
    /// The members that have yet to reach their target assignment, by group. It outlives the command.
    reconciling: BTreeMap<ByteString, BTreeSet<ByteString>>,
}

/// A record of a consumer, share or streams group, without the differences between those types.
enum GroupChange {
    Epoch(i32),
    Deleted,
    Member(MemberName),
    MemberRemoved(ByteString),
    /// A target assignment, with the time at which it was computed.
    Target(i64),
    Progress(ByteString),
}

/// A record that awaits the second half of its observation, which follows its replay.
pub(crate) struct Observed {
    id: ByteString,
    group_type: GroupType,
    change: GroupChange,
}

/// The value of a member's metadata record.
trait Named {
    fn name(&self, id: &ByteString) -> MemberName;
}

impl Observer {
    /// Forgets the previous command or tick.
    pub(crate) fn begin(&mut self) {
        self.events.clear();
        self.removals.clear();
        self.trigger = None;
        self.is_sweep = false;
        self.is_upgrade = false;
    }

    pub(crate) fn begin_sweep(&mut self) {
        self.is_sweep = true;
    }

    /// Reports the member's removal with this reason, provided that its tombstone is appended.
    pub(crate) fn expect_removal(&mut self, member: &ByteString, reason: Removal) {
        self.removals.insert(detach(member), reason);
    }

    pub(crate) fn report(&mut self, group: &ByteString, group_type: GroupType, what: What) {
        self.events.push(GroupEvent { group: group.clone(), group_type, what });
    }

    /// Observes a record before it changes `group`, which is `None` until its first record.
    fn before<G: Membership<Member: Named>>(&mut self, group: Option<&G>, record: &Observed) {
        let Observed { id, group_type, change } = record;
        let name = |member| Some(group?.members().get(member)?.name(member));
        match change {
            GroupChange::Epoch(next) => {
                let epoch = group.map_or_else(GroupEpochs::default, G::epochs).group;
                let trigger = self.trigger.take().unwrap_or(Trigger::Metadata);
                if *next > epoch {
                    self.report(id, *group_type, What::RebalanceStarted { epoch, trigger });
                }
            }
            GroupChange::Member(member) => {
                // A batch removes one member and adds another only to replace a static member.
                if let Some(Trigger::Left(old)) = self.trigger.take() {
                    self.report(id, *group_type, What::MemberRemoved(old, Removal::Replaced));
                }
                self.trigger = Some(match name(&member.id) {
                    Some(_) => Trigger::Updated(member.clone()),
                    None => Trigger::Joined(member.clone(), None),
                });
            }
            GroupChange::MemberRemoved(member) => {
                let Some(name) = name(member) else { return };
                if let Some(pending) = self.reconciling.get_mut(id) {
                    pending.remove(member);
                }
                let Some(reason) = self.removals.remove(member) else {
                    self.trigger = Some(Trigger::Left(name));
                    return;
                };
                self.report(id, *group_type, What::MemberRemoved(name, reason));
                self.trigger = Some(Trigger::Removal);
            }
            GroupChange::Deleted => {
                remove_and_shrink(&mut self.reconciling, id);
                if self.is_sweep {
                    self.report(id, *group_type, What::GroupExpired);
                }
            }
            GroupChange::Target(_) | GroupChange::Progress(_) => {}
        }
    }

    /// Completes a rebalance once all members have reached the latest target assignment.
    fn after(&mut self, group: &impl Membership, record: Observed) {
        let Observed { id, group_type, change } = record;
        let epochs = group.epochs();
        match change {
            // The conversion of a classic group stores the assignment that its members already have.
            GroupChange::Target(0) if !group.is_empty() => return,
            GroupChange::Target(_) => {
                self.reconciling.insert(detach(&id), group.members().keys().cloned().collect());
            }
            GroupChange::Progress(member) => {
                let Some(pending) = self.reconciling.get_mut(&id) else { return };
                let is_reconciled = group.progress(&member).is_some_and(|progress| {
                    progress.state == MemberState::Stable && progress.epoch == epochs.assignment
                });
                if is_reconciled {
                    pending.remove(&member);
                } else {
                    pending.insert(member);
                }
            }
            _ => return,
        }
        if !epochs.is_assigning() && self.reconciling.get(&id).is_some_and(BTreeSet::is_empty) {
            remove_and_shrink(&mut self.reconciling, &id);
            let members = group.members().len();
            self.report(&id, group_type, What::RebalanceCompleted { epoch: epochs.group, members });
        }
    }

    /// Counts a deleted offset. The tombstones of one group and topic are adjacent, and share an event.
    fn on_offset_deleted(
        &mut self,
        key: &OffsetKey,
        group_type: GroupType,
        is_topic_deleted: bool,
    ) {
        if let Some(last) = self.events.last_mut()
            && let What::OffsetsExpired { topic, partitions, .. } = &mut last.what
            && last.group == key.group
            && *topic == key.topic
        {
            *partitions += 1;
            return;
        }
        let what =
            What::OffsetsExpired { topic: key.topic.clone(), partitions: 1, is_topic_deleted };
        self.report(&key.group, group_type, what);
    }
}

impl GroupCoordinatorShard {
    /// Takes the events of the latest command or tick, and of the replay of its records.
    #[must_use]
    pub fn take_events(&mut self) -> Vec<GroupEvent> {
        std::mem::take(&mut self.observer.events)
    }

    /// Observes a record that this coordinator has just appended, before its replay.
    pub(crate) fn observe(&mut self, entry: &Entry) -> Option<Observed> {
        let (id, group_type, change) = match entry {
            Entry::Consumer(id, change) => {
                (id, GroupType::Consumer, GroupChange::of_consumer(change)?)
            }
            Entry::Share(id, change) => (id, GroupType::Share, GroupChange::of_share(change)?),
            Entry::Streams(id, change) => {
                (id, GroupType::Streams, GroupChange::of_streams(change)?)
            }
            Entry::Offset(..) | Entry::Group(..) | Entry::Unknown => {
                self.observe_tombstone(entry);
                return None;
            }
        };
        let record = Observed { id: id.clone(), group_type, change };
        let observer = &mut self.observer;
        match group_type {
            // The conversion of a classic group stores its members and its generation, which is no rebalance.
            GroupType::Consumer if observer.is_upgrade => {
                observer.is_upgrade = !matches!(record.change, GroupChange::Epoch(_));
            }
            GroupType::Consumer => observer.before(self.consumers.get(id), &record),
            GroupType::Share => observer.before(self.shares.get(id), &record),
            GroupType::Streams => observer.before(self.streams.get(id), &record),
            GroupType::Classic => {}
        }
        Some(record)
    }

    /// Observes a record after its replay.
    pub(crate) fn observe_replayed(&mut self, record: Observed) {
        let id = &record.id;
        let observer = &mut self.observer;
        match record.group_type {
            GroupType::Consumer => self.consumers.get(id).map(|it| observer.after(it, record)),
            GroupType::Share => self.shares.get(id).map(|it| observer.after(it, record)),
            GroupType::Streams => self.streams.get(id).map(|it| observer.after(it, record)),
            GroupType::Classic => None,
        };
    }

    /// Observes the deletion of an offset or of a classic group.
    fn observe_tombstone(&mut self, entry: &Entry) {
        match entry {
            Entry::Offset(key, None) if self.observer.is_sweep => {
                let offsets = self.offsets.group(&key.group);
                let committed = offsets.and_then(|offsets| offsets.get(&key.topic, key.partition));
                let is_deleted = committed.is_none_or(|it| self.topics.is_deleted(it.topic_id));
                let group_type = self.types_of(&key.group).next().map(|(group_type, _)| group_type);
                let group_type = group_type.unwrap_or(GroupType::Classic);
                self.observer.on_offset_deleted(key, group_type, is_deleted);
            }
            Entry::Group(id, None) if self.observer.is_sweep => {
                self.observer.report(id, GroupType::Classic, What::GroupExpired);
            }
            Entry::Group(id, None) => {
                self.observer.is_upgrade =
                    self.groups.get(id).is_some_and(|it| !it.members.is_empty());
            }
            _ => {}
        }
    }
}

impl GroupChange {
    fn of_consumer(change: &consumer::Change) -> Option<Self> {
        use consumer::Change;
        Some(match change {
            Change::Group(value) => {
                value.as_ref().map_or(Self::Deleted, |it| Self::Epoch(it.epoch))
            }
            Change::Member(id, value) => Self::of_member(id, value.as_deref()),
            Change::Assignment(Some(value)) => Self::Target(value.assignment_timestamp),
            Change::Current(id, Some(_)) => Self::Progress(id.clone()),
            _ => return None,
        })
    }

    fn of_share(change: &ShareGroupChange) -> Option<Self> {
        use ShareGroupChange as Change;
        Some(match change {
            Change::Group(value) => {
                value.as_ref().map_or(Self::Deleted, |it| Self::Epoch(it.epoch))
            }
            Change::Member(id, value) => Self::of_member(id, value.as_ref()),
            Change::Assignment(Some(value)) => Self::Target(value.assignment_timestamp),
            Change::Current(id, Some(_)) => Self::Progress(id.clone()),
            _ => return None,
        })
    }

    fn of_streams(change: &streams::Change) -> Option<Self> {
        use streams::Change;
        Some(match change {
            Change::Group(value) => {
                value.as_ref().map_or(Self::Deleted, |it| Self::Epoch(it.epoch))
            }
            Change::Member(id, value) => Self::of_member(id, value.as_ref()),
            Change::Targets(Some(value)) => Self::Target(value.assignment_timestamp),
            Change::Current(id, Some(_)) => Self::Progress(id.clone()),
            _ => return None,
        })
    }

    fn of_member(id: &ByteString, value: Option<&impl Named>) -> Self {
        value.map_or_else(|| Self::MemberRemoved(id.clone()), |it| Self::Member(it.name(id)))
    }
}

impl Named for ConsumerGroupMemberMetadataValue {
    fn name(&self, id: &ByteString) -> MemberName {
        MemberName {
            id: id.clone(),
            instance: self.instance_id.clone(),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
        }
    }
}

impl Named for ShareGroupMemberMetadataValue {
    fn name(&self, id: &ByteString) -> MemberName {
        MemberName {
            id: id.clone(),
            instance: None,
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
        }
    }
}

impl Named for StreamsGroupMemberMetadataValue {
    fn name(&self, id: &ByteString) -> MemberName {
        MemberName {
            id: id.clone(),
            instance: self.instance_id.clone(),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
        }
    }
}
