//! The records of consumer groups in `__consumer_offsets`, as in Kafka's
//! `GroupCoordinatorRecordHelpers`. All have version 0.

use bytes::Bytes;
use bytestring::ByteString;
use ottla_protocol::codec::{DecodeError, LogRecord as _, decode_exact};
use ottla_protocol::ids::{Offset, Timestamp};
use ottla_protocol::messages::consumer_group_current_member_assignment_value::TopicPartitions;
use ottla_protocol::messages::consumer_group_target_assignment_member_value::TopicPartition;
use ottla_protocol::messages::{
    ConsumerGroupCurrentMemberAssignmentKey, ConsumerGroupCurrentMemberAssignmentValue,
    ConsumerGroupMemberMetadataKey, ConsumerGroupMemberMetadataValue, ConsumerGroupMetadataKey,
    ConsumerGroupMetadataValue, ConsumerGroupPartitionMetadataKey,
    ConsumerGroupRegularExpressionKey, ConsumerGroupRegularExpressionValue,
    ConsumerGroupTargetAssignmentMemberKey, ConsumerGroupTargetAssignmentMemberValue,
    ConsumerGroupTargetAssignmentMetadataKey, ConsumerGroupTargetAssignmentMetadataValue,
};

use super::{Assigned, MemberAssignment, MemberState, Partitions};
use crate::machine::{LogRecord, detach_bytes};
use crate::records::{read_value, record, tombstone};

const VERSION: i16 = 0;

/// A decoded record of a consumer group. A value of `None` is a tombstone.
#[derive(Debug)]
pub(crate) enum Change {
    Group(Option<ConsumerGroupMetadataValue>),
    Member(ByteString, Option<Box<ConsumerGroupMemberMetadataValue>>),
    Assignment(Option<ConsumerGroupTargetAssignmentMetadataValue>),
    Target(ByteString, Option<Partitions>),
    Current(ByteString, Option<MemberAssignment>),
    Regex(ByteString, Option<Vec<ByteString>>),
}

impl Change {
    /// Whether the record has a value, as opposed to being a tombstone.
    pub(crate) const fn has_value(&self) -> bool {
        match self {
            Self::Group(value) => value.is_some(),
            Self::Member(_, value) => value.is_some(),
            Self::Assignment(value) => value.is_some(),
            Self::Target(_, value) => value.is_some(),
            Self::Current(_, value) => value.is_some(),
            Self::Regex(_, value) => value.is_some(),
        }
    }
}

/// Decodes a record and its group id. Returns `None` if `kind` is not a consumer group record type.
pub(crate) fn change(
    kind: i16,
    key: &Bytes,
    value: Option<&Bytes>,
) -> Result<Option<(ByteString, Change)>, DecodeError> {
    // Copy the key and value, so that the decoded strings do not keep the buffer of the whole
    // record batch alive.
    let (key, value) = (detach_bytes(key), value.map(detach_bytes));
    let value = value.as_ref();
    Ok(Some(match kind {
        ConsumerGroupMetadataKey::TYPE => {
            let key: ConsumerGroupMetadataKey = decode_exact(key, VERSION)?;
            (key.group_id, Change::Group(read_value(value)?))
        }
        ConsumerGroupMemberMetadataKey::TYPE => {
            let key: ConsumerGroupMemberMetadataKey = decode_exact(key, VERSION)?;
            let value = read_value(value)?.map(Box::new);
            (key.group_id, Change::Member(key.member_id, value))
        }
        ConsumerGroupTargetAssignmentMetadataKey::TYPE => {
            let key: ConsumerGroupTargetAssignmentMetadataKey = decode_exact(key, VERSION)?;
            (key.group_id, Change::Assignment(read_value(value)?))
        }
        ConsumerGroupTargetAssignmentMemberKey::TYPE => {
            let key: ConsumerGroupTargetAssignmentMemberKey = decode_exact(key, VERSION)?;
            (key.group_id, Change::Target(key.member_id, read_value(value)?.map(to_target)))
        }
        ConsumerGroupCurrentMemberAssignmentKey::TYPE => {
            let key: ConsumerGroupCurrentMemberAssignmentKey = decode_exact(key, VERSION)?;
            let value = read_value::<ConsumerGroupCurrentMemberAssignmentValue>(value)?;
            (key.group_id, Change::Current(key.member_id, value.map(|value| to_current(&value))))
        }
        ConsumerGroupRegularExpressionKey::TYPE => {
            let key: ConsumerGroupRegularExpressionKey = decode_exact(key, VERSION)?;
            let value = read_value::<ConsumerGroupRegularExpressionValue>(value)?;
            let topics = value.map(|mut value| {
                value.topics.sort_unstable();
                value.topics
            });
            (key.group_id, Change::Regex(key.regular_expression, topics))
        }
        _ => return Ok(None),
    }))
}

/// Builds the record with the group epoch and the metadata hash of the subscribed topics.
pub(crate) fn group(id: &ByteString, epoch: i32, metadata_hash: i64) -> LogRecord {
    let value = ConsumerGroupMetadataValue { epoch, metadata_hash, ..Default::default() };
    record(&group_key(id), Some(&value))
}

/// Builds the record with a member's metadata and subscription.
pub(crate) fn member(
    group: &ByteString,
    id: &ByteString,
    value: &ConsumerGroupMemberMetadataValue,
) -> LogRecord {
    record(&member_key(group, id), Some(value))
}

/// Builds the record with the target assignment's epoch and timestamp.
pub(crate) fn assignment(id: &ByteString, assignment_epoch: i32, at: i64) -> LogRecord {
    let value = ConsumerGroupTargetAssignmentMetadataValue {
        assignment_epoch,
        assignment_timestamp: at,
        ..Default::default()
    };
    record(&assignment_key(id), Some(&value))
}

/// Builds the record with a member's target assignment.
pub(crate) fn target(group: &ByteString, id: &ByteString, partitions: &Partitions) -> LogRecord {
    let topics = partitions.iter().map(|(topic, partitions)| TopicPartition {
        topic_id: *topic,
        partitions: partitions.iter().copied().collect(),
        ..Default::default()
    });
    let value = ConsumerGroupTargetAssignmentMemberValue {
        topic_partitions: topics.collect(),
        ..Default::default()
    };
    record(&target_key(group, id), Some(&value))
}

/// Builds the record with a member's epoch and current assignment.
pub(crate) fn current(
    group: &ByteString,
    id: &ByteString,
    current: &MemberAssignment,
) -> LogRecord {
    let value = ConsumerGroupCurrentMemberAssignmentValue {
        member_epoch: current.epoch,
        previous_member_epoch: current.previous,
        state: current.state as i8,
        assigned_partitions: from_assigned(&current.assigned),
        partitions_pending_revocation: from_assigned(&current.revoking),
        ..Default::default()
    };
    record(&current_key(group, id), Some(&value))
}

/// Builds the record with the topics that a regex matches.
pub(crate) fn regex(
    group: &ByteString,
    text: &ByteString,
    topics: &[ByteString],
    version: Offset,
    timestamp: Timestamp,
) -> LogRecord {
    let value = ConsumerGroupRegularExpressionValue {
        topics: topics.to_vec(),
        version: version.0,
        timestamp: timestamp.0,
        ..Default::default()
    };
    record(&regex_key(group, text), Some(&value))
}

/// Builds the tombstone of a regex that no member subscribes to any more.
pub(crate) fn regex_tombstone(group: &ByteString, text: &ByteString) -> LogRecord {
    tombstone(&regex_key(group, text))
}

/// Builds the tombstones that remove a member, in the order that Kafka's replay requires.
pub(crate) fn member_tombstones(group: &ByteString, id: &ByteString) -> [LogRecord; 3] {
    [
        tombstone(&current_key(group, id)),
        tombstone(&target_key(group, id)),
        tombstone(&member_key(group, id)),
    ]
}

/// Builds the tombstones that delete an empty consumer group.
pub(crate) fn group_tombstones(id: &ByteString) -> [LogRecord; 3] {
    // Only Kafka 4.0 and earlier write a ConsumerGroupPartitionMetadata record. Delete it too,
    // because Kafka would recreate the group when it replays a leftover record.
    let partitions = ConsumerGroupPartitionMetadataKey { group_id: id.clone() };
    [tombstone(&assignment_key(id)), tombstone(&partitions), tombstone(&group_key(id))]
}

fn group_key(id: &ByteString) -> ConsumerGroupMetadataKey {
    ConsumerGroupMetadataKey { group_id: id.clone() }
}

fn assignment_key(id: &ByteString) -> ConsumerGroupTargetAssignmentMetadataKey {
    ConsumerGroupTargetAssignmentMetadataKey { group_id: id.clone() }
}

fn member_key(group: &ByteString, id: &ByteString) -> ConsumerGroupMemberMetadataKey {
    ConsumerGroupMemberMetadataKey { group_id: group.clone(), member_id: id.clone() }
}

fn target_key(group: &ByteString, id: &ByteString) -> ConsumerGroupTargetAssignmentMemberKey {
    ConsumerGroupTargetAssignmentMemberKey { group_id: group.clone(), member_id: id.clone() }
}

fn current_key(group: &ByteString, id: &ByteString) -> ConsumerGroupCurrentMemberAssignmentKey {
    ConsumerGroupCurrentMemberAssignmentKey { group_id: group.clone(), member_id: id.clone() }
}

fn regex_key(group: &ByteString, text: &ByteString) -> ConsumerGroupRegularExpressionKey {
    ConsumerGroupRegularExpressionKey { group_id: group.clone(), regular_expression: text.clone() }
}

fn to_target(value: ConsumerGroupTargetAssignmentMemberValue) -> Partitions {
    let topics = value.topic_partitions.into_iter();
    topics.map(|topic| (topic.topic_id, topic.partitions.into_iter().collect())).collect()
}

fn to_current(value: &ConsumerGroupCurrentMemberAssignmentValue) -> MemberAssignment {
    MemberAssignment {
        epoch: value.member_epoch,
        previous: value.previous_member_epoch,
        state: MemberState::from_number(value.state),
        assigned: to_assigned(&value.assigned_partitions, value.member_epoch),
        revoking: to_assigned(&value.partitions_pending_revocation, value.member_epoch),
    }
}

/// Decodes assigned partitions. Older Kafka versions do not store an assignment epoch per
/// partition. A partition without a stored epoch gets the member epoch, `epoch`.
fn to_assigned(topics: &[TopicPartitions], epoch: i32) -> Assigned {
    let topics = topics.iter().map(|topic| {
        let epochs = topic.assignment_epochs.as_deref().unwrap_or_default();
        let epochs = epochs.iter().copied().chain(std::iter::repeat(epoch));
        (topic.topic_id, topic.partitions.iter().copied().zip(epochs).collect())
    });
    topics.collect()
}

fn from_assigned(assigned: &Assigned) -> Vec<TopicPartitions> {
    let topics = assigned.iter().map(|(topic, partitions)| TopicPartitions {
        topic_id: *topic,
        partitions: partitions.keys().copied().collect(),
        assignment_epochs: Some(partitions.values().copied().collect()),
        ..Default::default()
    });
    topics.collect()
}
