//! The values of `__remote_log_metadata`: the frame version, type and version as unsigned varints, then the body.

use bytes::Bytes;
use bytestring::ByteString;
use ottla_protocol::codec::{DecodeError, Decoder, EncodeError, Encoder, LogRecord};
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset, PartitionIndex, Timestamp};
use ottla_protocol::messages::{
    RemoteLogSegmentMetadataRecord, RemoteLogSegmentMetadataSnapshotRecord,
    RemoteLogSegmentMetadataUpdateRecord, RemotePartitionDeleteMetadataRecord,
    remote_log_segment_metadata_record as add, remote_log_segment_metadata_update_record as update,
};
use ottla_replication::PartitionKey;
use ottla_storage::EpochEntry;

use crate::{MetadataEvent, RemoteSegment, SegmentState, SegmentUpdate};

const FRAME_VERSION: u32 = 1;

/// The only version of every record type.
const VERSION: i16 = 0;

/// The reason why a metadata record cannot be encoded or decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// The bytes are not a record.
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// A field is too long.
    #[error(transparent)]
    Encode(#[from] EncodeError),
    /// A newer release wrote the record.
    #[error("record type {record_type} in version {version} with frame version {frame} is unknown")]
    Unknown {
        /// The version of the envelope.
        frame: u32,
        /// The record's type.
        record_type: u32,
        /// The record's version.
        version: u32,
    },
    /// The fields contradict each other.
    #[error("invalid record: {0}")]
    Invalid(String),
}

/// Encodes an event as the value of a record.
///
/// # Errors
/// The event is invalid. [`decode`] would reject it, which would stop the replay on every broker.
pub fn encode(event: &MetadataEvent) -> Result<Bytes, CodecError> {
    match event {
        MetadataEvent::Add(segment) => encode_segment(segment),
        MetadataEvent::Update(update) => encode_update(update),
    }
}

/// Decodes the value of a record. Returns `None` for the types 2 and 3, which Kafka defines but never writes.
///
/// # Errors
/// The record is malformed or invalid, or has an unknown type or version.
pub fn decode(value: Bytes) -> Result<Option<MetadataEvent>, CodecError> {
    let mut d = Decoder::new(value);
    d.set_message("RemoteLogMetadata");
    let frame = d.uvarint("(frame version)")?;
    let record_type = d.uvarint("(type)")?;
    let version = d.uvarint("(version)")?;
    Ok(match (frame, record_type, version) {
        (FRAME_VERSION, 0, 0) => Some(MetadataEvent::Add(to_segment(body(d)?)?)),
        (FRAME_VERSION, 1, 0) => Some(MetadataEvent::Update(to_update(body(d)?)?)),
        (FRAME_VERSION, 2, 0) => body::<RemotePartitionDeleteMetadataRecord>(d).map(|_| None)?,
        (FRAME_VERSION, 3, 0) => body::<RemoteLogSegmentMetadataSnapshotRecord>(d).map(|_| None)?,
        _ => return Err(CodecError::Unknown { frame, record_type, version }),
    })
}

/// Encodes a segment in any state as a record of type 0.
pub(super) fn encode_segment(segment: &RemoteSegment) -> Result<Bytes, CodecError> {
    validate(segment)?;
    let epochs = segment.epochs.iter().map(|entry| add::SegmentLeaderEpochEntry {
        leader_epoch: entry.epoch.0,
        offset: entry.start_offset.0,
        ..Default::default()
    });
    let topic_id_partition = add::TopicIdPartitionEntry {
        name: segment.topic.clone(),
        id: segment.partition.topic_id,
        partition: segment.partition.index.0,
        ..Default::default()
    };
    framed(&RemoteLogSegmentMetadataRecord {
        remote_log_segment_id: add::RemoteLogSegmentIdEntry {
            topic_id_partition,
            id: segment.id,
            ..Default::default()
        },
        start_offset: segment.start.0,
        end_offset: segment.end.0,
        broker_id: segment.broker.0,
        max_timestamp_ms: segment.max_timestamp.0,
        event_timestamp_ms: segment.event_time.0,
        segment_leader_epochs: epochs.collect(),
        segment_size_in_bytes: segment.size_bytes.cast_signed(),
        custom_metadata: segment.custom_metadata.clone(),
        remote_log_segment_state: segment.state as i8,
        txn_index_empty: segment.is_txn_index_empty,
        ..Default::default()
    })
}

fn encode_update(event: &SegmentUpdate) -> Result<Bytes, CodecError> {
    let topic_id_partition = update::TopicIdPartitionEntry {
        name: event.topic.clone(),
        id: event.partition.topic_id,
        partition: event.partition.index.0,
        ..Default::default()
    };
    framed(&RemoteLogSegmentMetadataUpdateRecord {
        remote_log_segment_id: update::RemoteLogSegmentIdEntry {
            topic_id_partition,
            id: event.id,
            ..Default::default()
        },
        broker_id: event.broker.0,
        event_timestamp_ms: event.event_time.0,
        custom_metadata: event.custom_metadata.clone(),
        remote_log_segment_state: event.state as i8,
        ..Default::default()
    })
}

fn framed<R: LogRecord>(record: &R) -> Result<Bytes, CodecError> {
    let encoded = Encoder::run(&|e| {
        e.uvarint(FRAME_VERSION);
        e.uvarint(R::TYPE.cast_unsigned().into());
        e.uvarint(VERSION.cast_unsigned().into());
        record.encode(e, VERSION)
    })?;
    Ok(encoded.bytes)
}

fn body<R: LogRecord>(mut d: Decoder) -> Result<R, DecodeError> {
    let record = R::decode(&mut d, VERSION)?;
    d.finish()?;
    Ok(record)
}

/// Converts a record. The result copies its strings and bytes, so that it does not pin a whole snapshot.
fn to_segment(record: RemoteLogSegmentMetadataRecord) -> Result<RemoteSegment, CodecError> {
    let epochs = record.segment_leader_epochs.iter().map(|entry| EpochEntry {
        epoch: LeaderEpoch(entry.leader_epoch),
        start_offset: Offset(entry.offset),
    });
    let mut epochs: Vec<_> = epochs.collect();
    epochs.sort_by_key(|entry| entry.epoch);
    let partition = &record.remote_log_segment_id.topic_id_partition;
    let segment = RemoteSegment {
        topic: ByteString::from(&*partition.name),
        partition: PartitionKey {
            topic_id: partition.id,
            index: PartitionIndex(partition.partition),
        },
        id: record.remote_log_segment_id.id,
        start: Offset(record.start_offset),
        end: Offset(record.end_offset),
        max_timestamp: Timestamp(record.max_timestamp_ms),
        broker: BrokerId(record.broker_id),
        event_time: Timestamp(record.event_timestamp_ms),
        epochs,
        size_bytes: record.segment_size_in_bytes.cast_unsigned(),
        custom_metadata: record.custom_metadata.as_deref().map(Bytes::copy_from_slice),
        is_txn_index_empty: record.txn_index_empty,
        state: to_state(record.remote_log_segment_state)?,
    };
    validate(&segment)?;
    Ok(segment)
}

fn to_update(record: RemoteLogSegmentMetadataUpdateRecord) -> Result<SegmentUpdate, CodecError> {
    let partition = record.remote_log_segment_id.topic_id_partition;
    Ok(SegmentUpdate {
        topic: partition.name,
        partition: PartitionKey {
            topic_id: partition.id,
            index: PartitionIndex(partition.partition),
        },
        id: record.remote_log_segment_id.id,
        broker: BrokerId(record.broker_id),
        event_time: Timestamp(record.event_timestamp_ms),
        custom_metadata: record.custom_metadata.as_deref().map(Bytes::copy_from_slice),
        state: to_state(record.remote_log_segment_state)?,
    })
}

fn to_state(id: i8) -> Result<SegmentState, CodecError> {
    SegmentState::from_id(id)
        .ok_or_else(|| CodecError::Invalid(format!("segment state {id} is unknown")))
}

fn validate(segment: &RemoteSegment) -> Result<(), CodecError> {
    let defect = if segment.start < Offset::ZERO || segment.end < segment.start {
        "an invalid offset range"
    } else if segment.end.0 == i64::MAX {
        "no next offset"
    } else if segment.size_bytes.cast_signed() < 0 {
        "a size outside 0 to 2147483647 bytes"
    } else if segment.epochs.is_empty() {
        "no leader epoch"
    } else if !segment.epochs.is_sorted_by(|a, b| a.epoch < b.epoch) {
        "repeated or unordered leader epochs"
    } else {
        return Ok(());
    };
    Err(CodecError::Invalid(format!("{segment} has {defect}")))
}

#[cfg(test)]
mod tests {
    use ottla_testkit::Rng;

    use super::*;
    use crate::metadata::fixtures::{mutate, segment};

    /// Records that Kafka 4.4.0 wrote for the offsets 0 to 9 of topic `t`.
    const STARTED: &str = "0100000274b93aabb9d4f14778a05b9aa307debc3c0000000000e13d7d2c0abb4bd6bdfd056245f4f69f000000000000000000000000000000000900000001000001a2ac1b6e09000001a2ac1b7b4f0200000000000000000000000000000f4510000001000101";
    const FINISHED: &str = "0101000274b93aabb9d4f14778a05b9aa307debc3c0000000000e13d7d2c0abb4bd6bdfd056245f4f69f0000000001000001a2ac1b7bd2000100";

    fn hex(text: &str) -> Bytes {
        let byte = |at: usize| u8::from_str_radix(&text[at..at + 2], 16).unwrap();
        (0..text.len()).step_by(2).map(byte).collect()
    }

    #[test]
    fn kafkas_records_are_decoded_and_encoded_byte_for_byte() {
        let Ok(Some(MetadataEvent::Add(added))) = decode(hex(STARTED)) else {
            panic!("no segment")
        };
        assert_eq!((&*added.topic, added.start, added.end), ("t", Offset(0), Offset(9)));
        assert_eq!(added.partition.topic_id.to_string(), "uTqrudTxR3igW5qjB968PA");
        assert_eq!((added.size_bytes, added.is_txn_index_empty), (1_000_720, true));
        let Ok(Some(MetadataEvent::Update(next))) = decode(hex(FINISHED)) else {
            panic!("no update")
        };
        assert_eq!((next.id, next.state), (added.id, SegmentState::CopyFinished));
        assert_eq!(encode(&MetadataEvent::Add(added)), Ok(hex(STARTED)));
        assert_eq!(encode(&MetadataEvent::Update(next)), Ok(hex(FINISHED)));
    }

    #[test]
    fn unknown_frames_types_and_versions_are_errors() {
        for envelope in ["020100", "010400", "010101"] {
            let result = decode(hex(&format!("{envelope}{}", &FINISHED[6..])));
            assert!(matches!(result, Err(CodecError::Unknown { .. })), "{envelope}");
        }
        assert!(decode(hex(&format!("{FINISHED}00"))).is_err());
    }

    #[test]
    fn a_partition_deletion_is_no_event() {
        let value = framed(&RemotePartitionDeleteMetadataRecord::default()).unwrap();
        assert_eq!(decode(value), Ok(None));
    }

    #[test]
    fn epochs_are_sorted_and_invalid_segments_are_rejected() {
        let entry = |leader_epoch, offset| add::SegmentLeaderEpochEntry {
            leader_epoch,
            offset,
            ..Default::default()
        };
        let record = |end_offset, segment_leader_epochs| {
            to_segment(RemoteLogSegmentMetadataRecord {
                end_offset,
                segment_leader_epochs,
                ..Default::default()
            })
        };
        let sorted = record(9, vec![entry(2, 5), entry(1, 0)]).unwrap();
        assert_eq!(sorted.last_epoch(), LeaderEpoch(2));
        assert!(record(-1, vec![entry(1, 0)]).is_err());
        assert!(record(9, vec![]).is_err());
        assert!(record(9, vec![entry(1, 0), entry(1, 5)]).is_err());
        assert!(encode_segment(&RemoteSegment { epochs: Vec::new(), ..segment(0) }).is_err());
    }

    #[test]
    fn a_mutated_record_is_rejected_or_survives_a_round_trip() {
        let mut rng = Rng::new(39);
        for original in [hex(STARTED), hex(FINISHED)] {
            for _ in 0..5000 {
                if let Ok(Some(event)) = decode(mutate(&original, &mut rng).into()) {
                    assert_eq!(decode(encode(&event).unwrap()), Ok(Some(event)));
                }
            }
        }
    }
}
