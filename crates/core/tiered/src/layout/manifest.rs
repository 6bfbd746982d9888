//! The `.rsm-manifest` object. The plug-in rejects unknown members, so none may be added.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use ottla_protocol::Uuid;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset, PartitionIndex, Timestamp};
use ottla_replication::PartitionKey;
use ottla_storage::EpochEntry;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use super::chunks::{ChunkIndex, decode_sizes, encode_sizes};
use crate::{RemoteSegment, SegmentState};

/// The largest manifest that is downloaded. It fits the plug-in's largest chunk index.
pub(crate) const MANIFEST_BYTES_MAX: u64 = 16 << 20;
/// The largest index or producer snapshot that is downloaded.
const INDEX_BYTES_MAX: u32 = 512 << 20;
const VERSION: &str = "1";

/// The description of a segment's `.log` and `.indexes` objects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Manifest {
    /// The chunks of the `.log` object.
    pub chunks: ChunkIndex,
    pub(super) indexes: IndexRanges,
}

/// The reason why a manifest cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ManifestError {
    /// The plug-in encrypted the segment.
    #[error(
        "the segment is encrypted (rsm.config.encryption.enabled), which Ottla does not support"
    )]
    Encrypted,
    /// The manifest has a later format.
    #[error("manifest version {0:?} is not supported, expected \"1\"")]
    Version(String),
    /// The manifest is malformed or contradicts itself.
    #[error("{0}")]
    Invalid(String),
}

/// A file within the `.indexes` object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum IndexKind {
    Offset,
    Time,
    ProducerSnapshot,
    LeaderEpochs,
    Transactions,
}

impl IndexKind {
    pub(crate) const ALL: [Self; 5] =
        [Self::Offset, Self::Time, Self::ProducerSnapshot, Self::LeaderEpochs, Self::Transactions];
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct IndexRanges {
    pub(super) offset: IndexRange,
    pub(super) timestamp: IndexRange,
    pub(super) producer_snapshot: IndexRange,
    pub(super) leader_epoch: IndexRange,
    /// The member is required even if it is null: a damaged name must not hide aborted transactions.
    #[serde(deserialize_with = "Option::deserialize")]
    pub(super) transaction: Option<IndexRange>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct IndexRange {
    pub(super) position: u32,
    pub(super) size: u32,
}

impl Manifest {
    /// Parses a manifest. Unknown members are ignored.
    ///
    /// # Errors
    /// The manifest is invalid, has another version, or describes an encrypted segment.
    pub fn parse(bytes: &[u8]) -> Result<Self, ManifestError> {
        let malformed = |error: serde_json::Error| ManifestError::Invalid(error.to_string());
        let preamble: Preamble = serde_json::from_slice(bytes).map_err(malformed)?;
        if preamble.version != VERSION {
            return Err(ManifestError::Version(preamble.version.chars().take(20).collect()));
        }
        if preamble.encryption.is_some() {
            return Err(ManifestError::Encrypted);
        }
        let document: Document = serde_json::from_slice(bytes).map_err(malformed)?;
        document.into_manifest().map_err(ManifestError::Invalid)
    }

    /// Parses a manifest and the metadata of its segment, which has the state [`SegmentState::CopyStarted`].
    pub(crate) fn parse_with_segment(bytes: &[u8]) -> Result<(Self, RemoteSegment), String> {
        let manifest = Self::parse(bytes).map_err(|error| error.to_string())?;
        let described: Described =
            serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
        let segment = described.remote_log_segment_metadata.into_segment(&manifest)?;
        Ok((manifest, segment))
    }

    /// Serializes the manifest of `segment`.
    ///
    /// # Errors
    /// zstd is out of memory.
    pub(crate) fn to_json(&self, segment: &RemoteSegment) -> io::Result<Vec<u8>> {
        let chunks = &self.chunks;
        let is_plain = !chunks.is_compressed();
        let document = Document {
            version: VERSION.to_owned(),
            chunk_index: ChunkDocument {
                kind: if is_plain { ChunkKind::Fixed } else { ChunkKind::Variable },
                original_chunk_size: chunks.chunk_bytes(),
                original_file_size: chunks.file_bytes(),
                transformed_chunk_size: is_plain.then_some(chunks.chunk_bytes()),
                final_transformed_chunk_size: is_plain.then_some(chunks.last_chunk_bytes()),
                transformed_chunks: chunks
                    .frame_sizes()
                    .as_deref()
                    .map(encode_sizes)
                    .transpose()?,
            },
            segment_indexes: self.indexes,
            compression: !is_plain,
            remote_log_segment_metadata: Some(SegmentDocument::of(segment)),
        };
        Ok(serde_json::to_vec(&document)?)
    }

    /// Returns the size of the `.log` object.
    pub(crate) fn log_bytes(&self) -> u64 {
        self.chunks.stored_range(&(0..self.chunks.file_bytes())).end
    }

    /// Returns the size of the `.indexes` object.
    pub(crate) fn index_bytes(&self) -> u64 {
        IndexKind::ALL.into_iter().map(|kind| self.index_range(kind).end).max().unwrap_or(0)
    }

    /// Returns where an index is in the `.indexes` object. The range of an absent index is empty.
    pub(crate) fn index_range(&self, kind: IndexKind) -> Range<u64> {
        let IndexRange { position, size } = match kind {
            IndexKind::Offset => self.indexes.offset,
            IndexKind::Time => self.indexes.timestamp,
            IndexKind::ProducerSnapshot => self.indexes.producer_snapshot,
            IndexKind::LeaderEpochs => self.indexes.leader_epoch,
            IndexKind::Transactions => self.indexes.transaction.unwrap_or_default(),
        };
        u64::from(position)..u64::from(position) + u64::from(size)
    }
}

/// The members that decide whether the rest can be interpreted.
#[derive(Deserialize)]
struct Preamble {
    version: String,
    encryption: Option<IgnoredAny>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Document {
    version: String,
    chunk_index: ChunkDocument,
    segment_indexes: IndexRanges,
    compression: bool,
    /// A read does not need it, so only [`Described`] parses it.
    #[serde(skip_deserializing)]
    remote_log_segment_metadata: Option<SegmentDocument>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ChunkDocument {
    #[serde(rename = "type")]
    kind: ChunkKind,
    original_chunk_size: u32,
    original_file_size: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    transformed_chunk_size: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    final_transformed_chunk_size: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    transformed_chunks: Option<String>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum ChunkKind {
    Fixed,
    Variable,
}

impl Document {
    fn into_manifest(self) -> Result<Manifest, String> {
        let Self { chunk_index: index, segment_indexes: indexes, compression, .. } = self;
        let sizes = match (index.kind, &index.transformed_chunks, compression) {
            (ChunkKind::Fixed, None, false) => None,
            (ChunkKind::Variable, Some(text), true) => {
                Some(decode_sizes(text).map_err(|cause| format!("transformedChunks: {cause}"))?)
            }
            _ => return Err(format!("the chunk index does not match compression={compression}")),
        };
        let chunks = ChunkIndex::new(index.original_chunk_size, index.original_file_size, sizes)?;
        let stored = (index.transformed_chunk_size, index.final_transformed_chunk_size);
        if !compression && stored != (Some(chunks.chunk_bytes()), Some(chunks.last_chunk_bytes())) {
            return Err("the uncompressed chunks differ in size from the original ones".to_owned());
        }
        let IndexRanges { offset, timestamp, producer_snapshot, leader_epoch, transaction } =
            indexes;
        let ranges = [offset, timestamp, producer_snapshot, leader_epoch];
        let mut sizes = ranges.into_iter().chain(transaction).map(|range| range.size);
        if let Some(size) = sizes.find(|size| *size > INDEX_BYTES_MAX) {
            return Err(format!("an index has {size} bytes, but the limit is {INDEX_BYTES_MAX}"));
        }
        Ok(Manifest { chunks, indexes })
    }
}

/// The member from which a restore rebuilds a segment's metadata.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Described {
    remote_log_segment_metadata: SegmentDocument,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SegmentDocument {
    remote_log_segment_id: SegmentIdDocument,
    start_offset: i64,
    end_offset: i64,
    max_timestamp_ms: i64,
    broker_id: i32,
    event_timestamp_ms: i64,
    segment_leader_epochs: BTreeMap<i32, i64>,
    /// Kafka has this field since 4.0.
    #[serde(default)]
    txn_idx_empty: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SegmentIdDocument {
    topic_id_partition: TopicIdDocument,
    id: String,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct TopicIdDocument {
    topic_id: String,
    topic_partition: PartitionDocument,
}

#[derive(Serialize, Deserialize)]
struct PartitionDocument {
    topic: String,
    partition: i32,
}

impl SegmentDocument {
    fn into_segment(self, manifest: &Manifest) -> Result<RemoteSegment, String> {
        let uuid = |text: &str| text.parse::<Uuid>().map_err(|error| error.to_string());
        let SegmentIdDocument { topic_id_partition, id } = self.remote_log_segment_id;
        let TopicIdDocument { topic_id, topic_partition } = topic_id_partition;
        let index = PartitionIndex(topic_partition.partition);
        let entry =
            |(epoch, start)| EpochEntry { epoch: LeaderEpoch(epoch), start_offset: Offset(start) };
        Ok(RemoteSegment {
            topic: topic_partition.topic.into(),
            partition: PartitionKey { topic_id: uuid(&topic_id)?, index },
            id: uuid(&id)?,
            start: Offset(self.start_offset),
            end: Offset(self.end_offset),
            max_timestamp: Timestamp(self.max_timestamp_ms),
            broker: BrokerId(self.broker_id),
            event_time: Timestamp(self.event_timestamp_ms),
            epochs: self.segment_leader_epochs.into_iter().map(entry).collect(),
            size_bytes: manifest.chunks.file_bytes(),
            custom_metadata: None,
            is_txn_index_empty: manifest.index_range(IndexKind::Transactions).is_empty(),
            state: SegmentState::CopyStarted,
        })
    }

    fn of(segment: &RemoteSegment) -> Self {
        let epochs = segment.epochs.iter().map(|entry| (entry.epoch.0, entry.start_offset.0));
        let topic_id_partition = TopicIdDocument {
            topic_id: segment.partition.topic_id.to_string(),
            topic_partition: PartitionDocument {
                topic: segment.topic.to_string(),
                partition: segment.partition.index.0,
            },
        };
        let id = segment.id.to_string();
        Self {
            remote_log_segment_id: SegmentIdDocument { topic_id_partition, id },
            start_offset: segment.start.0,
            end_offset: segment.end.0,
            max_timestamp_ms: segment.max_timestamp.0,
            broker_id: segment.broker.0,
            event_timestamp_ms: segment.event_time.0,
            segment_leader_epochs: epochs.collect(),
            txn_idx_empty: segment.is_txn_index_empty,
        }
    }
}
