//! The records of streams groups in `__consumer_offsets`, as in Kafka's
//! `StreamsCoordinatorRecordHelpers`. All have version 0.

use bytes::Bytes;
use bytestring::ByteString;
use ottla_protocol::codec::{DecodeError, LogRecord as _, decode_exact};
use ottla_protocol::messages::streams_group_metadata_value::LastAssignmentConfig;
use ottla_protocol::messages::{
    StreamsGroupCurrentMemberAssignmentKey, StreamsGroupCurrentMemberAssignmentValue,
    StreamsGroupMemberMetadataKey, StreamsGroupMemberMetadataValue, StreamsGroupMetadataKey,
    StreamsGroupMetadataValue, StreamsGroupTargetAssignmentMemberKey,
    StreamsGroupTargetAssignmentMemberValue, StreamsGroupTargetAssignmentMetadataKey,
    StreamsGroupTargetAssignmentMetadataValue, StreamsGroupTopologyKey, StreamsGroupTopologyValue,
    streams_group_current_member_assignment_value, streams_group_target_assignment_member_value,
};

use super::{Assignment, MemberAssignment, MemberState, Tasks};
use crate::machine::{LogRecord, detach_bytes};
use crate::records::{read_value, record, tombstone};

const VERSION: i16 = 0;
/// The value that encodes the `Stable` member state in streams group records. The other states
/// follow in order. Consumer group records number the same states from 0.
const FIRST_STATE: i8 = 1;
/// The key under which a streams group's metadata record stores the number of standby replicas.
const STANDBYS: &str = "num.standby.replicas";

/// A decoded record of a streams group. A value of `None` is a tombstone.
#[derive(Debug)]
pub(crate) enum Change {
    Group(Option<StreamsGroupMetadataValue>),
    Topology(Option<StreamsGroupTopologyValue>),
    Member(ByteString, Option<StreamsGroupMemberMetadataValue>),
    Targets(Option<StreamsGroupTargetAssignmentMetadataValue>),
    Target(ByteString, Option<Assignment>),
    Current(ByteString, Option<MemberAssignment>),
}

impl Change {
    /// Whether the record has a value, as opposed to being a tombstone.
    pub(crate) const fn has_value(&self) -> bool {
        match self {
            Self::Group(value) => value.is_some(),
            Self::Topology(value) => value.is_some(),
            Self::Member(_, value) => value.is_some(),
            Self::Targets(value) => value.is_some(),
            Self::Target(_, value) => value.is_some(),
            Self::Current(_, value) => value.is_some(),
        }
    }
}

/// Decodes a record and its group id. Returns `None` if `kind` is not a streams group record type.
pub(crate) fn change(
    kind: i16,
    key: &Bytes,
    value: Option<&Bytes>,
) -> Result<Option<(ByteString, Change)>, DecodeError> {
    let (key, value) = (detach_bytes(key), value.map(detach_bytes));
    let value = value.as_ref();
    Ok(Some(match kind {
        StreamsGroupMetadataKey::TYPE => {
            let key: StreamsGroupMetadataKey = decode_exact(key, VERSION)?;
            (key.group_id, Change::Group(read_value(value)?))
        }
        StreamsGroupTopologyKey::TYPE => {
            let key: StreamsGroupTopologyKey = decode_exact(key, VERSION)?;
            (key.group_id, Change::Topology(read_value(value)?))
        }
        StreamsGroupMemberMetadataKey::TYPE => {
            let key: StreamsGroupMemberMetadataKey = decode_exact(key, VERSION)?;
            (key.group_id, Change::Member(key.member_id, read_value(value)?))
        }
        StreamsGroupTargetAssignmentMetadataKey::TYPE => {
            let key: StreamsGroupTargetAssignmentMetadataKey = decode_exact(key, VERSION)?;
            (key.group_id, Change::Targets(read_value(value)?))
        }
        StreamsGroupTargetAssignmentMemberKey::TYPE => {
            let key: StreamsGroupTargetAssignmentMemberKey = decode_exact(key, VERSION)?;
            (key.group_id, Change::Target(key.member_id, read_value(value)?.map(to_target)))
        }
        StreamsGroupCurrentMemberAssignmentKey::TYPE => {
            let key: StreamsGroupCurrentMemberAssignmentKey = decode_exact(key, VERSION)?;
            (key.group_id, Change::Current(key.member_id, read_value(value)?.map(to_current)))
        }
        _ => return Ok(None),
    }))
}

/// Builds the record with the group epoch, metadata hash, validated topology epoch and standby
/// count.
pub(crate) fn group(
    id: &ByteString,
    epoch: i32,
    metadata_hash: i64,
    validated_topology_epoch: i32,
    standbys: Option<usize>,
) -> LogRecord {
    let config = |count: usize| LastAssignmentConfig {
        key: STANDBYS.into(),
        value: count.to_string().into(),
        ..Default::default()
    };
    let value = StreamsGroupMetadataValue {
        epoch,
        metadata_hash,
        validated_topology_epoch,
        last_assignment_configs: standbys.map(|count| vec![config(count)]),
        ..Default::default()
    };
    record(&StreamsGroupMetadataKey { group_id: id.clone() }, Some(&value))
}

pub(super) fn standbys(value: &StreamsGroupMetadataValue) -> Option<usize> {
    value
        .last_assignment_configs
        .iter()
        .flatten()
        .find(|config| config.key == STANDBYS)?
        .value
        .parse()
        .ok()
}

pub(crate) fn topology(id: &ByteString, value: &StreamsGroupTopologyValue) -> LogRecord {
    record(&StreamsGroupTopologyKey { group_id: id.clone() }, Some(value))
}

pub(crate) fn member(
    group: &ByteString,
    id: &ByteString,
    value: &StreamsGroupMemberMetadataValue,
) -> LogRecord {
    let (group_id, member_id) = (group.clone(), id.clone());
    record(&StreamsGroupMemberMetadataKey { group_id, member_id }, Some(value))
}

pub(crate) fn targets(id: &ByteString, assignment_epoch: i32, at: i64) -> LogRecord {
    let value = StreamsGroupTargetAssignmentMetadataValue {
        assignment_epoch,
        assignment_timestamp: at,
        ..Default::default()
    };
    record(&StreamsGroupTargetAssignmentMetadataKey { group_id: id.clone() }, Some(&value))
}

pub(crate) fn target(group: &ByteString, id: &ByteString, target: &Assignment) -> LogRecord {
    use streams_group_target_assignment_member_value::TaskIds;
    let tasks = |tasks: &Tasks| -> Vec<TaskIds> {
        let tasks = tasks.iter().map(|(subtopology, partitions)| TaskIds {
            subtopology_id: subtopology.clone(),
            partitions: partitions.iter().copied().collect(),
            ..Default::default()
        });
        tasks.collect()
    };
    let value = StreamsGroupTargetAssignmentMemberValue {
        active_tasks: tasks(&target.active),
        standby_tasks: tasks(&target.standby),
        warmup_tasks: Vec::new(),
        ..Default::default()
    };
    let (group_id, member_id) = (group.clone(), id.clone());
    record(&StreamsGroupTargetAssignmentMemberKey { group_id, member_id }, Some(&value))
}

pub(crate) fn current(
    group: &ByteString,
    id: &ByteString,
    current: &MemberAssignment,
) -> LogRecord {
    use streams_group_current_member_assignment_value::TaskIds;
    let tasks = |tasks: &Tasks| -> Vec<TaskIds> {
        let tasks = tasks.iter().map(|(subtopology, partitions)| TaskIds {
            subtopology_id: subtopology.clone(),
            partitions: partitions.iter().copied().collect(),
            assignment_epochs: None,
            ..Default::default()
        });
        tasks.collect()
    };
    let active = |active: &Tasks| -> Vec<TaskIds> {
        let with_epochs = |ids: TaskIds| {
            let epochs =
                ids.partitions.iter().filter_map(|p| current.active_since(&ids.subtopology_id, *p));
            TaskIds { assignment_epochs: Some(epochs.collect()), ..ids }
        };
        tasks(active).into_iter().map(with_epochs).collect()
    };
    let value = StreamsGroupCurrentMemberAssignmentValue {
        member_epoch: current.epoch,
        previous_member_epoch: current.previous,
        state: current.state as i8 + FIRST_STATE,
        active_tasks: active(&current.assigned.active),
        standby_tasks: tasks(&current.assigned.standby),
        active_tasks_pending_revocation: active(&current.revoking.active),
        standby_tasks_pending_revocation: tasks(&current.revoking.standby),
        ..Default::default()
    };
    let (group_id, member_id) = (group.clone(), id.clone());
    record(&StreamsGroupCurrentMemberAssignmentKey { group_id, member_id }, Some(&value))
}

/// Builds the tombstones that remove a member, in the order that Kafka's replay requires.
pub(crate) fn member_tombstones(group: &ByteString, id: &ByteString) -> [LogRecord; 3] {
    let (group, id) = (|| group.clone(), || id.clone());
    let current = StreamsGroupCurrentMemberAssignmentKey { group_id: group(), member_id: id() };
    let target = StreamsGroupTargetAssignmentMemberKey { group_id: group(), member_id: id() };
    let member = StreamsGroupMemberMetadataKey { group_id: group(), member_id: id() };
    [tombstone(&current), tombstone(&target), tombstone(&member)]
}

/// Builds the tombstones that delete an empty streams group.
pub(crate) fn group_tombstones(id: &ByteString) -> [LogRecord; 3] {
    let targets = StreamsGroupTargetAssignmentMetadataKey { group_id: id.clone() };
    let group = StreamsGroupMetadataKey { group_id: id.clone() };
    let topology = StreamsGroupTopologyKey { group_id: id.clone() };
    [tombstone(&targets), tombstone(&topology), tombstone(&group)]
}

fn to_target(value: StreamsGroupTargetAssignmentMemberValue) -> Assignment {
    use streams_group_target_assignment_member_value::TaskIds;
    let tasks = |tasks: Vec<TaskIds>| -> Tasks {
        let tasks = tasks.into_iter();
        tasks.map(|task| (task.subtopology_id, task.partitions.into_iter().collect())).collect()
    };
    Assignment { active: tasks(value.active_tasks), standby: tasks(value.standby_tasks) }
}

fn to_current(value: StreamsGroupCurrentMemberAssignmentValue) -> MemberAssignment {
    use streams_group_current_member_assignment_value::TaskIds;
    let tasks = |tasks: Vec<TaskIds>| -> Tasks {
        let tasks = tasks.into_iter();
        tasks.map(|task| (task.subtopology_id, task.partitions.into_iter().collect())).collect()
    };
    // If the record has no per-task assignment epochs, treat the tasks as assigned in the previous
    // member epoch. An offset commit with that epoch is then still accepted.
    let fallback = value.previous_member_epoch.max(0);
    let active = value.active_tasks.iter().chain(&value.active_tasks_pending_revocation);
    let since = active.flat_map(|ids| {
        let epochs =
            ids.assignment_epochs.iter().flatten().copied().chain(std::iter::repeat(fallback));
        ids.partitions.iter().map(|p| (ids.subtopology_id.clone(), *p)).zip(epochs)
    });
    MemberAssignment {
        since: since.collect(),
        epoch: value.member_epoch,
        previous: value.previous_member_epoch,
        state: MemberState::from_number(value.state.saturating_sub(FIRST_STATE)),
        assigned: Assignment {
            active: tasks(value.active_tasks),
            standby: tasks(value.standby_tasks),
        },
        revoking: Assignment {
            active: tasks(value.active_tasks_pending_revocation),
            standby: tasks(value.standby_tasks_pending_revocation),
        },
    }
}
