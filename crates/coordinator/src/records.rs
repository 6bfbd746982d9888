//! The records of `__consumer_offsets`: what this crate writes, and what it reads of them.
//!
//! Key = type (int16) and body; value = version (int16) and body, or null for "delete".

use bytes::Bytes;
use bytestring::ByteString;
use ottla_protocol::codec::{
    self, DecodeError, EncodeError, LogRecord as _, decode_exact, decode_prefix,
};
use ottla_protocol::ids::Offset;
use ottla_protocol::log_record::{decode_value, encode_key, encode_value, key_type};
use ottla_protocol::messages::group_metadata_value::MemberMetadata;
use ottla_protocol::messages::{
    ConsumerProtocolSubscription, GroupMetadataKey, GroupMetadataValue, LegacyOffsetCommitKey,
    OffsetCommitKey, OffsetCommitValue,
};

use crate::classic::ClassicGroup;
use crate::consumer::{self, Change};
use crate::find::CoordinatorKind;
use crate::machine::LogRecord;
use crate::offsets::{Committed, OffsetKey};
use crate::share::{ShareGroupChange, share_group_change};
use crate::streams;

const TOPIC: &str = CoordinatorKind::Group.topic();
/// Written by Kafka 4.4.0 at metadata.version 33.
const GROUP_METADATA_VERSION: i16 = 3;
/// Has the topic id.
const OFFSET_COMMIT_VERSION: i16 = 4;
/// The only version with an expiry of its own.
const OFFSET_COMMIT_VERSION_WITH_EXPIRY: i16 = 1;
/// A subscription or an assignment of a later version is read as this one.
pub(crate) const PROTOCOL_VERSION_MAX: i16 = 3;

/// A record of a known type that cannot be read. Loading the partition must not go on: state that
/// cannot be read would be lost.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReplayError {
    /// The key has no type.
    #[error("the record at offset {offset} of {topic} has an invalid key of {length} bytes")]
    ShortKey {
        /// Where the record is.
        topic: &'static str,
        /// Of the record.
        offset: Offset,
        /// Of the key, in bytes.
        length: usize,
    },
    /// The key or value of a known type is malformed.
    #[error("failed to decode the record of type {kind} at offset {offset} of {topic}: {reason}")]
    Malformed {
        /// Where the record is.
        topic: &'static str,
        /// Of the record.
        offset: Offset,
        /// The type number of its key.
        kind: i16,
        /// What is wrong.
        reason: String,
    },
}

/// A record as this crate understands it.
#[derive(Debug)]
pub(crate) enum Entry {
    Offset(OffsetKey, Option<OffsetCommitValue>),
    /// A record of a classic group. This and the following variants start with the group id.
    Group(ByteString, Option<GroupMetadataValue>),
    Consumer(ByteString, Change),
    Share(ByteString, ShareGroupChange),
    Streams(ByteString, streams::Change),
    /// A type that has no meaning here.
    Unknown,
}

/// Whether a record's key is that of a committed offset.
pub(crate) fn is_offset_key(key: &[u8]) -> bool {
    let kind = key.first_chunk().map(|kind| i16::from_be_bytes(*kind));
    matches!(kind, Some(OffsetCommitKey::TYPE | LegacyOffsetCommitKey::TYPE))
}

/// Reads a record.
pub(crate) fn parse(record: &LogRecord, offset: Offset) -> Result<Entry, ReplayError> {
    let Ok(kind) = key_type(&record.key) else {
        return Err(ReplayError::ShortKey { topic: TOPIC, offset, length: record.key.len() });
    };
    let key = record.key.slice(2..);
    entry(kind, key, record.value.as_ref()).map_err(|reason| ReplayError::Malformed {
        topic: TOPIC,
        offset,
        kind,
        reason: reason.to_string(),
    })
}

fn entry(kind: i16, key: Bytes, value: Option<&Bytes>) -> Result<Entry, DecodeError> {
    Ok(match kind {
        OffsetCommitKey::TYPE | LegacyOffsetCommitKey::TYPE => {
            let OffsetCommitKey { group, topic, partition } = decode_exact(key, 0)?;
            Entry::Offset(OffsetKey { group, topic, partition }, read_value(value)?)
        }
        GroupMetadataKey::TYPE => {
            let key: GroupMetadataKey = decode_exact(key, 0)?;
            Entry::Group(key.group, read_value(value)?)
        }
        _ => match consumer::change(kind, &key, value)? {
            Some((group, change)) => Entry::Consumer(group, change),
            None => match share_group_change(kind, &key, value)? {
                Some((group, change)) => Entry::Share(group, change),
                None => match streams::change(kind, &key, value)? {
                    Some((group, change)) => Entry::Streams(group, change),
                    None => Entry::Unknown,
                },
            },
        },
    })
}

/// The record of a classic group.
pub(crate) fn group_metadata(group: &ClassicGroup) -> LogRecord {
    let protocol = group.protocol.clone().unwrap_or_default();
    let members = group.members.iter().map(|(id, member)| MemberMetadata {
        member_id: id.clone(),
        group_instance_id: member.instance.clone(),
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        rebalance_timeout: member.rebalance_ms,
        session_timeout: member.session_ms,
        subscription: member.metadata(&protocol),
        assignment: member.assignment.clone(),
        ..Default::default()
    });
    let value = GroupMetadataValue {
        protocol_type: group.protocol_type.clone().unwrap_or_default(),
        generation: group.generation,
        protocol: group.protocol.clone(),
        leader: group.leader.clone(),
        current_state_timestamp: group.state_since.0,
        members: members.collect(),
        ..Default::default()
    };
    group_record(&group.id, &value)
}

/// The record that creates a classic group, before its first generation.
pub(crate) fn new_group(group: &ClassicGroup) -> LogRecord {
    let value = GroupMetadataValue {
        protocol: None,
        leader: None,
        current_state_timestamp: group.state_since.0,
        ..Default::default()
    };
    group_record(&group.id, &value)
}

/// Deletes a classic group.
pub(crate) fn group_tombstone(group: &ByteString) -> LogRecord {
    tombstone(&GroupMetadataKey { group: group.clone() })
}

/// A committed offset.
pub(crate) fn offset_commit(
    (group, topic, partition): (&ByteString, &ByteString, i32),
    committed: &Committed,
) -> LogRecord {
    let value = OffsetCommitValue {
        offset: committed.offset,
        leader_epoch: committed.leader_epoch,
        metadata: committed.metadata.text(),
        commit_timestamp: committed.commit_timestamp,
        expire_timestamp: committed.expire_timestamp,
        topic_id: committed.topic_id,
        ..Default::default()
    };
    let version = if committed.expire_timestamp == -1 {
        OFFSET_COMMIT_VERSION
    } else {
        OFFSET_COMMIT_VERSION_WITH_EXPIRY
    };
    let key = offset_key(group, topic, partition);
    LogRecord { key, value: Some(written(encode_value(&value, version))) }
}

/// Deletes a committed offset.
pub(crate) fn offset_tombstone(
    group: &ByteString,
    topic: &ByteString,
    partition: i32,
) -> LogRecord {
    LogRecord { key: offset_key(group, topic, partition), value: None }
}

/// A consumer's protocol metadata; `None` if it is not such metadata.
pub(crate) fn subscription_of(metadata: &Bytes) -> Option<ConsumerProtocolSubscription> {
    let version = i16::from_be_bytes(*metadata.first_chunk()?).min(PROTOCOL_VERSION_MAX);
    decode_prefix(metadata.slice(2..), version).ok()
}

/// A record of a consumer, share or streams group, all of which have version 0. `None` is a tombstone.
pub(crate) fn record<K: codec::LogRecord, V: codec::LogRecord>(
    key: &K,
    value: Option<&V>,
) -> LogRecord {
    let value = value.map(|value| written(encode_value(value, 0)));
    LogRecord { key: written(encode_key(key)), value }
}

pub(crate) fn tombstone(key: &impl codec::LogRecord) -> LogRecord {
    LogRecord { key: written(encode_key(key)), value: None }
}

fn group_record(group: &ByteString, value: &GroupMetadataValue) -> LogRecord {
    let value = written(encode_value(value, GROUP_METADATA_VERSION));
    let key = written(encode_key(&GroupMetadataKey { group: group.clone() }));
    LogRecord { key, value: Some(value) }
}

fn offset_key(group: &ByteString, topic: &ByteString, partition: i32) -> Bytes {
    let key = OffsetCommitKey { group: group.clone(), topic: topic.clone(), partition };
    written(encode_key(&key))
}

/// Every string came out of a request or a record, so it fits into one; see `MEMBER_ID_PREFIX_MAX`.
pub(crate) fn written(encoded: Result<Bytes, EncodeError>) -> Bytes {
    assert!(encoded.is_ok(), "a record that cannot be written: {encoded:?}");
    encoded.unwrap_or_default()
}

/// Decodes the value of a record; `None` for a tombstone.
pub(crate) fn read_value<V: codec::LogRecord>(
    value: Option<&Bytes>,
) -> Result<Option<V>, DecodeError> {
    value.map(|value| Ok(decode_value(value.clone())?.0)).transpose()
}
