//! Segments and lineages for tests.

use ottla_protocol::Uuid;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset, PartitionIndex, Timestamp};
use ottla_replication::PartitionKey;
use ottla_storage::EpochEntry;
use serde_json::json;

use crate::layout::Manifest;
use crate::{Lineage, RemoteLog, RemoteSegment, SegmentState};

fn entries(epochs: &[(i32, i64)]) -> Vec<EpochEntry> {
    let entry =
        |&(epoch, start)| EpochEntry { epoch: LeaderEpoch(epoch), start_offset: Offset(start) };
    epochs.iter().map(entry).collect()
}

/// Returns a segment whose copy has started. It has ten bytes per offset, and `end` as its largest timestamp.
pub(crate) fn segment(start: i64, end: i64, epochs: &[(i32, i64)]) -> RemoteSegment {
    let last_epoch = epochs.last().map_or(0, |(epoch, _)| *epoch);
    let id = (i128::from(start) << 80) | (i128::from(end) << 32) | i128::from(last_epoch + 1);
    RemoteSegment {
        topic: "t".into(),
        partition: PartitionKey { topic_id: Uuid([7; 16]), index: PartitionIndex(0) },
        id: Uuid(id.to_be_bytes()),
        start: Offset(start),
        end: Offset(end),
        max_timestamp: Timestamp(end),
        broker: BrokerId(1),
        event_time: Timestamp(0),
        epochs: entries(epochs),
        size_bytes: u32::try_from((end - start + 1) * 10).unwrap_or(0),
        custom_metadata: None,
        is_txn_index_empty: true,
        state: SegmentState::CopyStarted,
    }
}

/// Returns a log in which the copies of `segments` have finished.
pub(crate) fn finished(segments: impl IntoIterator<Item = RemoteSegment>) -> RemoteLog {
    let finish = |segment| RemoteSegment { state: SegmentState::CopyFinished, ..segment };
    RemoteLog::restore(segments.into_iter().map(finish), Offset::NONE)
}

/// Returns a lineage with the given log start, local start and log end offsets.
pub(crate) fn lineage(epochs: &[(i32, i64)], offsets: [i64; 3]) -> Lineage {
    let [log_start, local_start, log_end] = offsets.map(Offset);
    Lineage { epochs: entries(epochs), log_start, local_start, log_end }
}

/// Returns the manifest of a segment whose indexes have eight bytes.
pub(crate) fn manifest(segment: &RemoteSegment) -> Vec<u8> {
    let (size, range) = (segment.size_bytes, json!({"position": 0, "size": 8}));
    let bare = json!({
        "version": "1",
        "compression": false,
        "chunkIndex": {"type": "fixed", "originalChunkSize": size, "originalFileSize": size,
            "transformedChunkSize": size, "finalTransformedChunkSize": size},
        "segmentIndexes": {"offset": range, "timestamp": range, "producerSnapshot": range,
            "leaderEpoch": range, "transaction": null},
    });
    Manifest::parse(bare.to_string().as_bytes()).unwrap().to_json(segment).unwrap()
}
