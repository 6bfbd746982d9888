//! Encodes and decodes the records of `__consumer_offsets`, like Kafka's
//! `GroupCoordinatorRecordHelpers` and `GroupCoordinatorRecordSerde`.
//!
//! A key starts with its int16 record type, and a value with its int16 version. A null value is a
//! tombstone.

use bytes::Bytes;
use bytestring::ByteString;
use ottla_protocol::codec::{
    self, DecodeError, EncodeError, LogRecord as _, UnknownTaggedField, decode_exact, decode_prefix,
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
use crate::mirrored_offsets::MIRRORED_TAG;
use crate::offsets::{Committed, OffsetKey};
use crate::share::{ShareGroupChange, share_group_change};
use crate::streams;

const TOPIC: &str = CoordinatorKind::Group.topic();
/// The version of `GroupMetadataValue` that Kafka 4.4.0 writes at metadata.version 33.
const GROUP_METADATA_VERSION: i16 = 3;
/// The version of `OffsetCommitValue` that is normally written; it includes the topic id.
const OFFSET_COMMIT_VERSION: i16 = 4;
/// The only version of `OffsetCommitValue` that has an expiration timestamp.
const OFFSET_COMMIT_VERSION_WITH_EXPIRY: i16 = 1;
/// The highest known version of the embedded consumer protocol. Subscriptions and assignments of a
/// later version are decoded as this version.
pub(crate) const PROTOCOL_VERSION_MAX: i16 = 3;

/// The error for a record that has a known type but cannot be decoded. Loading must stop, because
/// skipping the record would lose state.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReplayError {
    /// The key is too short to contain a record type.
    #[error("the record at offset {offset} of {topic} has an invalid key of {length} bytes")]
    ShortKey {
        /// The internal topic that contains the record.
        topic: &'static str,
        /// The record's offset.
        offset: Offset,
        /// The key's length in bytes.
        length: usize,
    },
    /// The key or value of a known type is malformed.
    #[error("failed to decode the record of type {kind} at offset {offset} of {topic}: {reason}")]
    Malformed {
        /// The internal topic that contains the record.
        topic: &'static str,
        /// The record's offset.
        offset: Offset,
        /// The record type from the key.
        kind: i16,
        /// The decoder's error message.
        reason: String,
    },
}

/// A decoded record of `__consumer_offsets`.
#[derive(Debug)]
pub(crate) enum Entry {
    Offset(OffsetKey, Option<OffsetCommitValue>),
    /// A record of a classic group. In every variant for a group, the first field is the group id.
    Group(ByteString, Option<GroupMetadataValue>),
    Consumer(ByteString, Change),
    Share(ByteString, ShareGroupChange),
    Streams(ByteString, streams::Change),
    /// A record of an unknown type, which replay skips.
    Unknown,
}

/// Whether a record's key is that of a committed offset.
pub(crate) fn is_offset_key(key: &[u8]) -> bool {
    let kind = key.first_chunk().map(|kind| i16::from_be_bytes(*kind));
    matches!(kind, Some(OffsetCommitKey::TYPE | LegacyOffsetCommitKey::TYPE))
}

/// Decodes a record. `offset` is used only in error messages.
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

/// Builds the record that stores a classic group's generation, members and assignments.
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

/// Builds the tombstone that deletes a classic group.
pub(crate) fn group_tombstone(group: &ByteString) -> LogRecord {
    tombstone(&GroupMetadataKey { group: group.clone() })
}

/// Builds the record that stores a committed offset.
pub(crate) fn offset_commit(
    (group, topic, partition): (&ByteString, &ByteString, i32),
    committed: &Committed,
) -> LogRecord {
    let mut value = OffsetCommitValue {
        offset: committed.offset,
        leader_epoch: committed.leader_epoch,
        metadata: committed.metadata.text(),
        commit_timestamp: committed.commit_timestamp,
        expire_timestamp: committed.expire_timestamp,
        topic_id: committed.topic_id,
        ..Default::default()
    };
    if committed.is_mirrored {
        value
            .unknown_tagged_fields
            .push(UnknownTaggedField { tag: MIRRORED_TAG, data: Bytes::new() });
    }
    let version = if committed.expire_timestamp == -1 {
        OFFSET_COMMIT_VERSION
    } else {
        OFFSET_COMMIT_VERSION_WITH_EXPIRY
    };
    let key = offset_key(group, topic, partition);
    LogRecord { key, value: Some(written(encode_value(&value, version))) }
}

/// Builds the tombstone that deletes a committed offset.
pub(crate) fn offset_tombstone(
    group: &ByteString,
    topic: &ByteString,
    partition: i32,
) -> LogRecord {
    LogRecord { key: offset_key(group, topic, partition), value: None }
}

/// Decodes the subscription in a classic consumer's protocol metadata; `None` if it is malformed.
pub(crate) fn subscription_of(metadata: &Bytes) -> Option<ConsumerProtocolSubscription> {
    let version = i16::from_be_bytes(*metadata.first_chunk()?).min(PROTOCOL_VERSION_MAX);
    decode_prefix(metadata.slice(2..), version).ok()
}

/// Decodes only the topics of a consumer's subscription. Like Kafka, this reads only the leading
/// fields that all versions share. It therefore accepts a subscription that declares a newer
/// version but omits that version's additional fields.
pub(crate) fn subscribed_topics(metadata: &Bytes) -> Option<Vec<ByteString>> {
    let body = metadata.slice_ref(metadata.get(2..)?);
    let subscription: ConsumerProtocolSubscription = decode_prefix(body, 0).ok()?;
    Some(subscription.topics)
}

/// Encodes a record of a consumer, share or streams group in version 0. A `value` of `None` gives a
/// tombstone.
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

/// Unwraps the result of encoding a record. Encoding cannot fail, because no string is too long.
/// Every string comes from a decoded request or record, except for generated member ids, whose
/// length `MEMBER_ID_PREFIX_MAX` limits.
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
