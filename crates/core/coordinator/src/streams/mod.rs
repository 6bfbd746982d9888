//! Streams groups (KIP-1071), like Kafka's `StreamsGroup`. The coordinator stores the application's
//! topology, requests its internal topics, and assigns active and standby tasks.
//!
//! As in a consumer group, each member reconciles through its own heartbeats, and revokes an active
//! task before another member gets it. No process has the same task twice.

mod assignor;
mod describe;
mod heartbeat;
mod partition_counts;
mod reconcile;
mod records;
mod topology;
mod validation;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytestring::ByteString;
use ottla_protocol::ids::Now;
use ottla_protocol::messages::{StreamsGroupMemberMetadataValue, StreamsGroupTopologyValue};

pub(crate) use describe::describe_error;
pub(crate) use heartbeat::heartbeat_error;
pub(crate) use records::{Change, change, group_tombstones};

use self::reconcile::each;
use self::topology::ConfiguredTopology;
use crate::machine::{LogRecord, remove_and_shrink};
use crate::membership::{GroupEpochs, MemberState, Membership, Progress, STATIC_LEAVE_EPOCH};
use crate::topics::Topics;

/// The largest endpoint information epoch of a group that has just been loaded.
const ENDPOINT_EPOCH_START_MAX: i64 = 1 << 30;

/// A set of tasks: partition indexes by subtopology id.
pub(crate) type Tasks = BTreeMap<ByteString, BTreeSet<i32>>;

/// A member's active and standby tasks. As in Kafka 4.4, warm-up tasks are never assigned.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Assignment {
    pub(crate) active: Tasks,
    pub(crate) standby: Tasks,
}

impl Assignment {
    fn is_empty(&self) -> bool {
        self.active.is_empty() && self.standby.is_empty()
    }

    /// Whether the assignment has the task as an active task.
    fn runs(&self, subtopology: &str, partition: i32) -> bool {
        self.active.get(subtopology).is_some_and(|p| p.contains(&partition))
    }

    fn has(&self, subtopology: &str, partition: i32) -> bool {
        self.runs(subtopology, partition)
            || self.standby.get(subtopology).is_some_and(|p| p.contains(&partition))
    }
}

/// A member's current tasks, with its epochs and reconciliation state.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct MemberAssignment {
    epoch: i32,
    previous: i32,
    state: MemberState,
    assigned: Assignment,
    /// The tasks that are pending revocation.
    revoking: Assignment,
    /// The epoch in which each active task was assigned. A task without an entry has epoch 0.
    since: BTreeMap<(ByteString, i32), i32>,
}

impl MemberAssignment {
    /// Returns the assigned tasks and those pending revocation, both active and standby.
    fn tasks(&self) -> impl Iterator<Item = (&ByteString, i32)> {
        let both = [&self.assigned, &self.revoking].into_iter();
        both.flat_map(|tasks| each(&tasks.active).chain(each(&tasks.standby)))
    }

    /// Returns the epoch in which the member got an active task. Returns `None` if the task is
    /// neither assigned to the member nor pending revocation.
    fn active_since(&self, subtopology: &ByteString, partition: i32) -> Option<i32> {
        let runs = self.assigned.runs(subtopology, partition)
            || self.revoking.runs(subtopology, partition);
        runs.then(|| self.since.get(&(subtopology.clone(), partition)).copied().unwrap_or(0))
    }
}

/// A streams group's topology, members and task assignments.
#[derive(Debug)]
pub(crate) struct StreamsGroup {
    pub(crate) epochs: GroupEpochs,
    /// The hash of the subscribed topics' metadata at the current group epoch.
    metadata_hash: i64,
    /// The topology epoch that was validated against the cluster's topics. This is -1 while a topic
    /// of the topology is missing or has the wrong partition count.
    validated: i32,
    /// The value of `streams.num.standby.replicas` at the current group epoch, if it was stored.
    standbys: Option<usize>,
    topology: Option<StreamsGroupTopologyValue>,
    members: BTreeMap<ByteString, StreamsGroupMemberMetadataValue>,
    targets: BTreeMap<ByteString, Assignment>,
    current: BTreeMap<ByteString, MemberAssignment>,
    /// Member ids by instance id.
    instances: BTreeMap<ByteString, ByteString>,
    /// The members that have each task as active, standby or pending revocation, as (partition,
    /// subtopology id, member id).
    holders: BTreeSet<(i32, ByteString, ByteString)>,
    /// The number of members with an interactive query endpoint.
    endpoints: usize,
    /// The state that is kept only in memory.
    transient: TransientState,
}

/// Group state that is not stored in the log, and is lost when the coordinator moves.
#[derive(Debug, Default)]
struct TransientState {
    /// The `Topics::version` at which the group's topics were last checked for changes, and the result.
    refreshed: Option<(u64, Arc<ConfiguredTopology>)>,
    /// The endpoint information epoch. It increases when a member's interactive query endpoint
    /// changes, or when the tasks of a member with an endpoint change.
    endpoint_epoch: i32,
    /// Whether a member has requested the shutdown of the application.
    shutdown_requested: bool,
    offsets: BTreeMap<ByteString, TaskOffsets>,
}

/// The changelog offsets and end offsets that a member last reported for its tasks.
#[derive(Debug, Clone, Default)]
pub(crate) struct TaskOffsets {
    positions: Vec<heartbeat::TaskOffset>,
    ends: Vec<heartbeat::TaskOffset>,
}

impl Default for StreamsGroup {
    fn default() -> Self {
        Self {
            epochs: GroupEpochs::default(),
            metadata_hash: 0,
            validated: -1,
            standbys: None,
            topology: None,
            members: BTreeMap::new(),
            targets: BTreeMap::new(),
            current: BTreeMap::new(),
            instances: BTreeMap::new(),
            holders: BTreeSet::new(),
            endpoints: 0,
            transient: TransientState::default(),
        }
    }
}

impl Membership for StreamsGroup {
    type Member = StreamsGroupMemberMetadataValue;
    const FENCED_ADVICE: &str = "abandon its tasks and rejoin";

    fn members(&self) -> &BTreeMap<ByteString, Self::Member> {
        &self.members
    }

    fn epochs(&self) -> GroupEpochs {
        self.epochs
    }

    fn progress(&self, member_id: &str) -> Option<Progress> {
        let MemberAssignment { epoch, previous, state, .. } = *self.current.get(member_id)?;
        Some(Progress { epoch, previous, state })
    }

    fn rebalance_timeout_ms(&self, member_id: &str) -> Option<i32> {
        Some(self.members.get(member_id)?.rebalance_timeout_ms)
    }

    fn static_member(&self, instance_id: &str) -> Option<&ByteString> {
        self.instances.get(instance_id)
    }
}

impl StreamsGroup {
    /// Replays one of the group's records.
    pub(crate) fn apply(&mut self, change: Change) {
        match change {
            Change::Group(Some(value)) => {
                self.epochs.group = value.epoch;
                self.metadata_hash = value.metadata_hash;
                self.validated = value.validated_topology_epoch;
                self.standbys = records::standbys(&value);
            }
            Change::Topology(Some(value)) => self.topology = Some(value),
            Change::Targets(Some(value)) => {
                self.epochs.assignment = value.assignment_epoch;
                self.epochs.assigned_at = value.assignment_timestamp;
            }
            Change::Group(None) | Change::Topology(None) | Change::Targets(None) => {}
            Change::Member(id, Some(value)) => {
                self.remove_member(&id);
                self.instances
                    .extend(value.instance_id.clone().map(|instance| (instance, id.clone())));
                self.endpoints += usize::from(value.user_endpoint.is_some());
                self.members.insert(id, value);
            }
            Change::Member(id, None) => {
                remove_and_shrink(&mut self.transient.offsets, &id);
                if self.remove_member(&id).is_some_and(|member| member.user_endpoint.is_some()) {
                    self.transient.endpoint_epoch = self.transient.endpoint_epoch.wrapping_add(1);
                }
                if self.members.is_empty() {
                    self.invalidate();
                }
                self.end_shutdown_if_complete();
            }
            Change::Target(id, Some(target)) => drop(self.targets.insert(id, target)),
            Change::Target(id, None) => drop(remove_and_shrink(&mut self.targets, &id)),
            Change::Current(id, Some(current)) => {
                self.remove_current(&id);
                self.holders.extend(current.tasks().map(|(name, p)| (p, name.clone(), id.clone())));
                self.current.insert(id, current);
                self.end_shutdown_if_complete();
            }
            Change::Current(id, None) => self.remove_current(&id),
        }
    }

    fn remove_member(&mut self, id: &ByteString) -> Option<StreamsGroupMemberMetadataValue> {
        let member = remove_and_shrink(&mut self.members, id)?;
        self.endpoints -= usize::from(member.user_endpoint.is_some());
        if let Some(instance) = &member.instance_id
            && self.instances.get(instance) == Some(id)
        {
            remove_and_shrink(&mut self.instances, instance);
        }
        Some(member)
    }

    fn remove_current(&mut self, id: &ByteString) {
        let Some(old) = remove_and_shrink(&mut self.current, id) else { return };
        for (subtopology, partition) in old.tasks() {
            self.holders.remove(&(partition, subtopology.clone(), id.clone()));
        }
        if self.current.is_empty() {
            self.holders.clear();
        }
    }

    /// Returns the members that have a task in any role, with their assignments.
    fn holders(
        &self,
        subtopology: &ByteString,
        partition: i32,
    ) -> impl Iterator<Item = (&ByteString, &MemberAssignment)> {
        let from = self.holders.range((partition, subtopology.clone(), ByteString::new())..);
        let same = from.take_while(move |(p, name, _)| *p == partition && name == subtopology);
        same.filter_map(|(_, _, member)| self.current.get_key_value(member))
    }

    /// Returns the resolved topology, unless the topics may have changed since the last heartbeat.
    fn configured(&self, topics: &Topics) -> Option<&Arc<ConfiguredTopology>> {
        let (version, configured) = self.transient.refreshed.as_ref()?;
        (*version == topics.version()).then_some(configured)
    }

    /// Makes the next heartbeat check the group's topics again.
    pub(crate) fn invalidate(&mut self) {
        self.transient.refreshed = None;
    }

    /// Chooses the first endpoint information epoch after the group was loaded. The epoch is not
    /// stored, and a member that has the same one by chance would miss the latest endpoints. So it
    /// comes from the clock, and is positive: clients start with -1, and new groups with 0.
    pub(crate) fn restart_endpoint_epoch(&mut self, now: Now) {
        let millis = now.wall.0.rem_euclid(ENDPOINT_EPOCH_START_MAX);
        self.transient.endpoint_epoch = i32::try_from(millis + 1).unwrap_or(1);
    }

    /// Drops a request to shut down the application once no member runs. A static member that has
    /// left stays in the group, and its successor must not be shut down too.
    fn end_shutdown_if_complete(&mut self) {
        let has_left =
            |id| self.current.get(id).is_some_and(|current| current.epoch == STATIC_LEAVE_EPOCH);
        if self.transient.shutdown_requested && self.members.keys().all(has_left) {
            self.transient.shutdown_requested = false;
        }
    }

    /// Builds the tombstones that delete the group and its members. The committed offsets remain.
    pub(crate) fn tombstones(&self, id: &ByteString) -> Vec<LogRecord> {
        let members = self.members.keys().flat_map(|member| records::member_tombstones(id, member));
        members.chain(group_tombstones(id)).collect()
    }

    /// The group's state, as ListGroups and StreamsGroupDescribe report it (KIP-1071).
    pub(crate) fn state(&self) -> &'static str {
        if self.validated < 0 && !self.is_empty() {
            "NotReady"
        } else {
            self.reconciliation_state()
        }
    }

    pub(crate) fn is_subscribed_to(&self, name: &str) -> bool {
        if self.members.is_empty() {
            return false;
        }
        self.topology.as_ref().is_some_and(|topology| {
            topology.subtopologies.iter().flat_map(topology::inputs).any(|topic| **topic == *name)
        })
    }

    /// Returns the epoch in which the member got the active task that reads this topic partition.
    /// Returns `None` if the member does not have that task.
    pub(crate) fn assigned_since(
        &self,
        member_id: &str,
        topic: &str,
        partition: i32,
    ) -> Option<i32> {
        let current = self.current.get(member_id)?;
        let subtopologies = self.topology.as_ref()?.subtopologies.iter();
        let readers =
            subtopologies.filter(|sub| topology::inputs(sub).any(|name| **name == *topic));
        readers.filter_map(|sub| current.active_since(&sub.subtopology_id, partition)).min()
    }
}
