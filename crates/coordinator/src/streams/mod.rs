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
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::{StreamsGroupMemberMetadataValue, StreamsGroupTopologyValue};

pub(crate) use describe::describe_error;
pub(crate) use heartbeat::heartbeat_error;
pub(crate) use records::{Change, change, group_tombstones};

use crate::commit::Committer;
use crate::heartbeat::{INITIAL_GROUP_EPOCH, STATIC_LEAVE_EPOCH};
use crate::machine::LogRecord;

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

/// A member's progress in reconciling with its target assignment (KIP-1071).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum MemberState {
    #[default]
    Stable = 1,
    /// It has to give tasks back.
    Unrevoked = 2,
    /// Others have yet to give back tasks that it is to have.
    Unreleased = 3,
}

impl MemberState {
    fn from_number(number: i8) -> Self {
        match number {
            2 => Self::Unrevoked,
            3 => Self::Unreleased,
            _ => Self::Stable,
        }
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
    /// The assignment epoch of an active task; `None` if the member neither runs nor revokes it.
    fn active_since(&self, subtopology: &ByteString, partition: i32) -> Option<i32> {
        let runs = self.assigned.runs(subtopology, partition)
            || self.revoking.runs(subtopology, partition);
        runs.then(|| self.since.get(&(subtopology.clone(), partition)).copied().unwrap_or(0))
    }
}

/// A streams group's topology, members and task assignments.
#[derive(Debug)]
pub(crate) struct StreamsGroup {
    epoch: i32,
    metadata_hash: i64,
    /// The topology epoch that was validated against the cluster's topics; -1 if they are not
    /// ready.
    validated: i32,
    /// The value of `streams.num.standby.replicas` at the current group epoch, if it was stored.
    standbys: Option<usize>,
    topology: Option<StreamsGroupTopologyValue>,
    assignment_epoch: i32,
    /// When the targets were computed, in milliseconds since 1970; 0: the next ones need not wait.
    assigned_at: i64,
    members: BTreeMap<ByteString, StreamsGroupMemberMetadataValue>,
    targets: BTreeMap<ByteString, Assignment>,
    current: BTreeMap<ByteString, MemberAssignment>,
    /// The state that is kept only in memory.
    transient: TransientState,
}

/// Group state that is not stored in the log, and is lost when the coordinator moves.
#[derive(Debug, Default)]
struct TransientState {
    /// Which metadata the group was last compared with.
    refreshed_image: u64,
    /// The endpoint information epoch, which increases when an endpoint or its tasks change.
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
            epoch: INITIAL_GROUP_EPOCH,
            metadata_hash: 0,
            validated: -1,
            standbys: None,
            topology: None,
            assignment_epoch: INITIAL_GROUP_EPOCH,
            assigned_at: 0,
            members: BTreeMap::new(),
            targets: BTreeMap::new(),
            current: BTreeMap::new(),
            transient: TransientState::default(),
        }
    }
}

impl StreamsGroup {
    /// How many are in it, and its epoch.
    pub(crate) fn size(&self) -> (usize, i32) {
        (self.members.len(), self.epoch)
    }

    /// The member whose rebalance timeout a record restarts (with the milliseconds) or stops.
    pub(crate) fn revocation<'a>(
        &self,
        change: &'a Change,
    ) -> Option<(&'a ByteString, Option<i32>)> {
        match change {
            Change::Current(id, None) => Some((id, None)),
            Change::Current(id, Some(current)) => {
                let timeout_ms = self.members.get(id)?.rebalance_timeout_ms;
                Some((id, (current.state == MemberState::Unrevoked).then_some(timeout_ms)))
            }
            _ => None,
        }
    }

    /// Replays one of the group's records.
    pub(crate) fn apply(&mut self, change: Change) {
        match change {
            Change::Group(Some(value)) => {
                (self.epoch, self.metadata_hash) = (value.epoch, value.metadata_hash);
                self.validated = value.validated_topology_epoch;
                self.standbys = records::standbys(&value);
            }
            Change::Topology(Some(value)) => self.topology = Some(value),
            Change::Targets(Some(value)) => {
                self.assignment_epoch = value.assignment_epoch;
                self.assigned_at = value.assignment_timestamp;
            }
            Change::Group(None) | Change::Topology(None) | Change::Targets(None) => {}
            Change::Member(id, Some(value)) => drop(self.members.insert(id, value)),
            Change::Member(id, None) => {
                self.transient.offsets.remove(&id);
                if self.members.remove(&id).is_some_and(|member| member.user_endpoint.is_some()) {
                    self.transient.endpoint_epoch = self.transient.endpoint_epoch.wrapping_add(1);
                }
                self.transient.shutdown_requested &= !self.members.is_empty();
            }
            Change::Target(id, Some(target)) => drop(self.targets.insert(id, target)),
            Change::Target(id, None) => drop(self.targets.remove(&id)),
            Change::Current(id, Some(current)) => drop(self.current.insert(id, current)),
            Change::Current(id, None) => drop(self.current.remove(&id)),
        }
    }

    /// The records that delete the group with its members, but not its offsets.
    pub(crate) fn tombstones(&self, id: &ByteString) -> Vec<LogRecord> {
        let members = self.members.keys().flat_map(|member| records::member_tombstones(id, member));
        members.chain(group_tombstones(id)).collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// The group's state, as ListGroups and StreamsGroupDescribe report it (KIP-1071).
    pub(crate) fn state(&self) -> &'static str {
        let is_stable = |id: &ByteString| {
            self.current.get(id).is_some_and(|current| {
                current.state == MemberState::Stable && current.epoch == self.assignment_epoch
            })
        };
        if self.members.is_empty() {
            "Empty"
        } else if self.validated < 0 {
            "NotReady"
        } else if self.epoch > self.assignment_epoch {
            "Assigning"
        } else if self.members.keys().all(is_stable) {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    pub(crate) fn is_subscribed_to(&self, name: &str) -> bool {
        let topics = self.topology.as_ref().filter(|_| !self.members.is_empty());
        topics.is_some_and(|topology| {
            topology.subtopologies.iter().flat_map(topology::inputs).any(|topic| **topic == *name)
        })
    }

    /// Whether a member may commit; [`StreamsGroup::may_commit`] has the last word on each
    /// partition.
    pub(crate) fn check_commit(&self, committer: &Committer<'_>) -> Result<(), ErrorCode> {
        if (committer.generation < 0 && self.members.is_empty())
            || committer.is_anonymous_producer()
        {
            return Ok(());
        }
        let current = self.current.get(committer.member_id).ok_or(ErrorCode::UnknownMemberId)?;
        committer.check_epoch_version()?;
        if committer.generation > current.epoch {
            return Err(committer.stale_epoch());
        }
        Ok(())
    }

    /// A member that has not heard of its new epoch commits for the tasks that it has had since its
    /// own.
    pub(crate) fn may_commit(
        &self,
        committer: &Committer<'_>,
        topic: &str,
        partition: i32,
    ) -> Result<(), ErrorCode> {
        let Some(current) = self.current.get(committer.member_id) else { return Ok(()) };
        let subtopologies = self.topology.iter().flat_map(|topology| &topology.subtopologies);
        let mut readers =
            subtopologies.filter(|sub| topology::inputs(sub).any(|name| **name == *topic));
        let was_assigned = readers.any(|sub| {
            current
                .active_since(&sub.subtopology_id, partition)
                .is_some_and(|since| since <= committer.generation)
        });
        if committer.generation == current.epoch || was_assigned {
            Ok(())
        } else {
            Err(committer.stale_epoch())
        }
    }

    pub(crate) fn member_epoch(&self, member: &str) -> Option<i32> {
        self.current.get(member).map(|current| current.epoch)
    }
}
