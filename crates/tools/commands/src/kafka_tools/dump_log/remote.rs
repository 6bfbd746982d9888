//! Formats the records of `__remote_log_metadata` as the `toString` methods of Kafka's classes do.

use bytes::Bytes;
use ottla_protocol::Uuid;
use ottla_protocol::records::Record;
use ottla_tiered::metadata::decode;
use ottla_tiered::{MetadataEvent, RemoteSegment, SegmentState, SegmentUpdate};

/// Formats a record's value, or the reason why it is skipped.
pub(super) fn payload(record: &Record<'_>) -> String {
    let reason = match decode(Bytes::copy_from_slice(record.value.as_deref().unwrap_or_default())) {
        Ok(Some(MetadataEvent::Add(segment))) => return added(&segment),
        Ok(Some(MetadataEvent::Update(update))) => return updated(&update),
        Ok(None) => "Record types 2 and 3 are not used by brokers.".to_owned(),
        Err(error) => error.to_string(),
    };
    format!("Error at offset {}, skipping. {reason}", record.offset)
}

fn added(segment: &RemoteSegment) -> String {
    let RemoteSegment { topic, partition, id, .. } = segment;
    let epochs = segment.epochs.iter().map(|e| format!("{}={}", e.epoch, e.start_offset));
    format!(
        "RemoteLogSegmentMetadata{{remoteLogSegmentId={}, startOffset={}, endOffset={}, \
         brokerId={}, maxTimestampMs={}, eventTimestampMs={}, segmentLeaderEpochs={{{}}}, \
         segmentSizeInBytes={}, customMetadata={}, state={}, txnIdxEmpty={}}}",
        segment_id(&format!("{}:{topic}-{}", partition.topic_id, partition.index), *id),
        segment.start,
        segment.end,
        segment.broker,
        segment.max_timestamp,
        segment.event_time,
        epochs.collect::<Vec<_>>().join(", "),
        segment.size_bytes,
        custom_metadata(segment.custom_metadata.as_deref()),
        state(segment.state),
        segment.is_txn_index_empty,
    )
}

fn updated(update: &SegmentUpdate) -> String {
    let SegmentUpdate { topic, partition, id, .. } = update;
    format!(
        "RemoteLogSegmentMetadataUpdate{{remoteLogSegmentId={}, customMetadata={}, state={}, \
         eventTimestampMs={}, brokerId={}}}",
        segment_id(&format!("{}:{topic}-{}", partition.topic_id, partition.index), *id),
        custom_metadata(update.custom_metadata.as_deref()),
        state(update.state),
        update.event_time,
        update.broker,
    )
}

fn segment_id(partition: &str, id: Uuid) -> String {
    format!("RemoteLogSegmentId{{topicIdPartition={partition}, id={id}}}")
}

fn custom_metadata(bytes: Option<&[u8]>) -> String {
    match bytes {
        Some(bytes) => format!("Optional[CustomMetadata{{{} bytes}}]", bytes.len()),
        None => "Optional.empty".to_owned(),
    }
}

const fn state(state: SegmentState) -> &'static str {
    match state {
        SegmentState::CopyStarted => "COPY_SEGMENT_STARTED",
        SegmentState::CopyFinished => "COPY_SEGMENT_FINISHED",
        SegmentState::DeleteStarted => "DELETE_SEGMENT_STARTED",
        SegmentState::DeleteFinished => "DELETE_SEGMENT_FINISHED",
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::ids::{Offset, Timestamp};

    use super::*;

    fn print(hex: &str) -> String {
        let byte = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        let value: Vec<u8> = (0..hex.len()).step_by(2).map(byte).collect();
        let (offset, timestamp, value) = (Offset(3), Timestamp(0), Some(value.into()));
        payload(&Record { offset, timestamp, key: None, value, headers: Vec::new() })
    }

    #[test]
    fn a_segment_is_printed_in_kafkas_format() {
        let printed = print(
            "0100000274b93aabb9d4f14778a05b9aa307debc3c0000000000e13d7d2c0abb4bd6bdfd056245f4f69f\
             000000000000000000000000000000000900000001000001a2ac1b6e09000001a2ac1b7b4f02000000\
             00000000000000000000000f4510000001000101",
        );
        let expected = "RemoteLogSegmentMetadata{remoteLogSegmentId=RemoteLogSegmentId{\
            topicIdPartition=uTqrudTxR3igW5qjB968PA:t-0, id=4T19LAq7S9a9_QViRfT2nw}, \
            startOffset=0, endOffset=9, brokerId=1, maxTimestampMs=1798183808521, \
            eventTimestampMs=1798183811919, segmentLeaderEpochs={0=0}, segmentSizeInBytes=1000720, \
            customMetadata=Optional.empty, state=COPY_SEGMENT_STARTED, txnIdxEmpty=true}";
        assert_eq!(printed, expected);
    }

    #[test]
    fn an_unknown_record_is_skipped() {
        assert!(print("010900").starts_with("Error at offset 3, skipping. record type 9"));
    }
}
