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

use bytestring::ByteString;
use ottla_protocol::messages::{StreamsGroupMemberMetadataValue, StreamsGroupTopologyValue};

pub(crate) use describe::describe_error;
pub(crate) use heartbeat::heartbeat_error;
pub(crate) use records::{Change, change, group_tombstones};

use crate::machine::LogRecord;
use crate::membership::{GroupEpochs, MemberState, Membership, Progress, STATIC_LEAVE_EPOCH};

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
    epochs: GroupEpochs,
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
    /// The state that is kept only in memory.
    transient: TransientState,
}

/// Group state that is not stored in the log, and is lost when the coordinator moves.
#[derive(Debug, Default)]
struct TransientState {
    /// The version of the metadata image in which the group's topics were last checked for changes.
    /// This field is not persisted.
    refreshed_image: u64,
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
        let mut members = self.members.iter();
        Some(members.find(|(_, member)| member.instance_id.as_deref() == Some(instance_id))?.0)
    }
}

impl StreamsGroup {
    /// Replays one of the group's records.
    pub(crate) fn apply(&mut self, change: Change) {
        match change {
            Change::Group(Some(value)) => {
                (self.epochs.group, self.metadata_hash) = (value.epoch, value.metadata_hash);
                self.validated = value.validated_topology_epoch;
                self.standbys = records::standbys(&value);
            }
            Change::Topology(Some(value)) => self.topology = Some(value),
            Change::Targets(Some(value)) => {
                self.epochs.assignment = value.assignment_epoch;
                self.epochs.assigned_at = value.assignment_timestamp;
            }
            Change::Group(None) | Change::Topology(None) | Change::Targets(None) => {}
            Change::Member(id, Some(value)) => drop(self.members.insert(id, value)),
            Change::Member(id, None) => {
                self.transient.offsets.remove(&id);
                if self.members.remove(&id).is_some_and(|member| member.user_endpoint.is_some()) {
                    self.transient.endpoint_epoch = self.transient.endpoint_epoch.wrapping_add(1);
                }
                self.end_shutdown_if_complete();
            }
            Change::Target(id, Some(target)) => drop(self.targets.insert(id, target)),
            Change::Target(id, None) => drop(self.targets.remove(&id)),
            Change::Current(id, Some(current)) => {
                self.current.insert(id, current);
                self.end_shutdown_if_complete();
            }
            Change::Current(id, None) => drop(self.current.remove(&id)),
        }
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
        let topics = self.topology.as_ref().filter(|_| !self.members.is_empty());
        topics.is_some_and(|topology| {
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
