//! The records of share groups in `__consumer_offsets`, as in Kafka's
//! `GroupCoordinatorRecordHelpers`. All have version 0.

use bytes::Bytes;
use bytestring::ByteString;
use ottla_metadata::Image;
use ottla_protocol::codec::{DecodeError, LogRecord as _, decode_exact};
use ottla_protocol::messages::share_group_current_member_assignment_value::TopicPartitions as Current;
use ottla_protocol::messages::share_group_state_partition_metadata_value::TopicPartitionsInfo;
use ottla_protocol::messages::share_group_target_assignment_member_value::TopicPartition as Target;
use ottla_protocol::messages::{
    ShareGroupCurrentMemberAssignmentKey, ShareGroupCurrentMemberAssignmentValue,
    ShareGroupMemberMetadataKey, ShareGroupMemberMetadataValue as Member, ShareGroupMetadataKey,
    ShareGroupMetadataValue, ShareGroupStatePartitionMetadataKey,
    ShareGroupStatePartitionMetadataValue, ShareGroupTargetAssignmentMemberKey,
    ShareGroupTargetAssignmentMemberValue, ShareGroupTargetAssignmentMetadataKey,
    ShareGroupTargetAssignmentMetadataValue,
};

use crate::consumer::Partitions;
use crate::machine::{LogRecord, detach_bytes};
use crate::membership::Progress;
use crate::records::{read_value, record, tombstone};

const VERSION: i16 = 0;

/// A decoded record of a share group. A value of `None` is a tombstone.
#[derive(Debug)]
pub(crate) enum ShareGroupChange {
    Group(Option<ShareGroupMetadataValue>),
    Member(ByteString, Option<Member>),
    Assignment(Option<ShareGroupTargetAssignmentMetadataValue>),
    Target(ByteString, Option<ShareGroupTargetAssignmentMemberValue>),
    Current(ByteString, Option<ShareGroupCurrentMemberAssignmentValue>),
    StatePartitions(Option<ShareGroupStatePartitionMetadataValue>),
}

/// Decodes a record and its group id. Returns `None` if `kind` is not a share group record type.
pub(crate) fn share_group_change(
    kind: i16,
    key: &Bytes,
    value: Option<&Bytes>,
) -> Result<Option<(ByteString, ShareGroupChange)>, DecodeError> {
    use ShareGroupChange as Change;
    let (key, value) = (detach_bytes(key), value.map(detach_bytes));
    let value = value.as_ref();
    Ok(Some(match kind {
        ShareGroupMetadataKey::TYPE => {
            let key: ShareGroupMetadataKey = decode_exact(key, VERSION)?;
            (key.group_id, Change::Group(read_value(value)?))
        }
        ShareGroupMemberMetadataKey::TYPE => {
            let key: ShareGroupMemberMetadataKey = decode_exact(key, VERSION)?;
            (key.group_id, Change::Member(key.member_id, read_value(value)?))
        }
        ShareGroupTargetAssignmentMetadataKey::TYPE => {
            let key: ShareGroupTargetAssignmentMetadataKey = decode_exact(key, VERSION)?;
            (key.group_id, Change::Assignment(read_value(value)?))
        }
        ShareGroupTargetAssignmentMemberKey::TYPE => {
            let key: ShareGroupTargetAssignmentMemberKey = decode_exact(key, VERSION)?;
            (key.group_id, Change::Target(key.member_id, read_value(value)?))
        }
        ShareGroupCurrentMemberAssignmentKey::TYPE => {
            let key: ShareGroupCurrentMemberAssignmentKey = decode_exact(key, VERSION)?;
            (key.group_id, Change::Current(key.member_id, read_value(value)?))
        }
        ShareGroupStatePartitionMetadataKey::TYPE => {
            let key: ShareGroupStatePartitionMetadataKey = decode_exact(key, VERSION)?;
            (key.group_id, Change::StatePartitions(read_value(value)?))
        }
        _ => return Ok(None),
    }))
}

/// Encodes the records of one share group and adds them to `to`.
pub(super) struct Records<'a> {
    pub(super) group: &'a ByteString,
    pub(super) to: &'a mut Vec<LogRecord>,
}

impl Records<'_> {
    pub(super) fn group(&mut self, epoch: i32, metadata_hash: i64) {
        let key = ShareGroupMetadataKey { group_id: self.group.clone() };
        let value = ShareGroupMetadataValue { epoch, metadata_hash, ..Default::default() };
        self.to.push(record(&key, Some(&value)));
    }

    pub(super) fn member(&mut self, id: &ByteString, value: Option<&Member>) {
        let (group_id, member_id) = (self.group.clone(), id.clone());
        self.to.push(record(&ShareGroupMemberMetadataKey { group_id, member_id }, value));
    }

    pub(super) fn assignment(&mut self, assignment_epoch: i32, at: i64) {
        let key = ShareGroupTargetAssignmentMetadataKey { group_id: self.group.clone() };
        let value = ShareGroupTargetAssignmentMetadataValue {
            assignment_epoch,
            assignment_timestamp: at,
            ..Default::default()
        };
        self.to.push(record(&key, Some(&value)));
    }

    pub(super) fn target(&mut self, id: &ByteString, target: Option<&Partitions>) {
        let (group_id, member_id) = (self.group.clone(), id.clone());
        let value = target.map(|target| ShareGroupTargetAssignmentMemberValue {
            topic_partitions: target
                .iter()
                .map(|(topic, partitions)| Target {
                    topic_id: *topic,
                    partitions: partitions.iter().copied().collect(),
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        });
        let key = ShareGroupTargetAssignmentMemberKey { group_id, member_id };
        self.to.push(record(&key, value.as_ref()));
    }

    pub(super) fn current(&mut self, id: &ByteString, current: Option<(Progress, &Partitions)>) {
        let (group_id, member_id) = (self.group.clone(), id.clone());
        let value = current.map(|(progress, target)| ShareGroupCurrentMemberAssignmentValue {
            member_epoch: progress.epoch,
            previous_member_epoch: progress.previous,
            state: 0,
            assigned_partitions: target
                .iter()
                .map(|(topic, partitions)| Current {
                    topic_id: *topic,
                    partitions: partitions.iter().copied().collect(),
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        });
        let key = ShareGroupCurrentMemberAssignmentKey { group_id, member_id };
        self.to.push(record(&key, value.as_ref()));
    }

    pub(super) fn state_partitions(
        &mut self,
        image: &Image,
        initializing: &Partitions,
        initialized: &Partitions,
    ) {
        let info = |partitions: &Partitions| -> Vec<TopicPartitionsInfo> {
            let topics = partitions.iter().map(|(topic, partitions)| TopicPartitionsInfo {
                topic_id: *topic,
                topic_name: image
                    .topic_by_id(*topic)
                    .map(|t| (&*t.name).into())
                    .unwrap_or_default(),
                partitions: partitions.iter().copied().collect(),
                ..Default::default()
            });
            topics.collect()
        };
        let key = ShareGroupStatePartitionMetadataKey { group_id: self.group.clone() };
        let value = ShareGroupStatePartitionMetadataValue {
            initializing_topics: info(initializing),
            initialized_topics: info(initialized),
            ..Default::default()
        };
        self.to.push(record(&key, Some(&value)));
    }

    pub(super) fn member_tombstones(&mut self, id: &ByteString) {
        self.current(id, None);
        self.target(id, None);
        self.member(id, None);
    }

    pub(super) fn group_tombstones(&mut self) {
        let group_id = || self.group.clone();
        self.to.extend([
            tombstone(&ShareGroupTargetAssignmentMetadataKey { group_id: group_id() }),
            tombstone(&ShareGroupStatePartitionMetadataKey { group_id: group_id() }),
            tombstone(&ShareGroupMetadataKey { group_id: group_id() }),
        ]);
    }
}
