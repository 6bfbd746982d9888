//! The parts of a segment that are downloaded separately, and their decoding.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::Uuid;
use ottla_protocol::ids::{Offset, Timestamp};
use ottla_protocol::records::entry_bounds;
use ottla_storage::{AbortedTxn, EpochCache, inspect};

use crate::RemoteSegment;
use crate::layout::{ChunkIndex, IndexKind, MANIFEST_BYTES_MAX, Manifest, ManifestError, Object};

/// The memory that a cache entry needs besides its content.
const ENTRY_BYTES: u64 = 512;
const TXN_ENTRY_BYTES: usize = 34;
const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

/// A segment's id and one of its parts.
pub(super) type Key = (Uuid, Part);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    Manifest,
    Index(IndexKind),
    /// A range of the segment file, by its first position. Only a trimmed block may overlap another.
    Block(u32),
    /// The batch at a position. Only faults have this key.
    Batch(u32),
    /// The result of [`Target::Whole`]. Only faults have this key; the cache holds it as block 0.
    Whole,
}

/// A decoded part.
#[derive(Clone)]
pub(super) enum Content {
    Manifest(Arc<Manifest>),
    Offsets(Arc<[(Offset, u32)]>),
    Times(Arc<[(Timestamp, Offset)]>),
    Aborts(Arc<[AbortedTxn]>),
    Epochs(Arc<EpochCache>),
    /// A block or a producer snapshot.
    Bytes(Bytes),
}

/// A download.
#[derive(Clone)]
pub(super) struct Request {
    pub(super) segment: Arc<RemoteSegment>,
    pub(super) target: Target,
}

#[derive(Clone)]
pub(super) enum Target {
    Manifest,
    /// An index, and its range in the object.
    Index(IndexKind, Range<u64>),
    /// A range of the segment file.
    Block(Arc<Manifest>, Range<u32>),
    /// All of a small segment, without its manifest: the first bytes tell whether it is compressed. This
    /// halves the requests of read-ahead. After a failure, the segment is read through its manifest.
    Whole,
}

/// The reason why downloaded bytes cannot be used.
pub(super) enum Undecodable {
    Corrupt(String),
    Unsupported(String),
}

impl Part {
    pub(super) const fn object(self) -> Object {
        match self {
            Self::Manifest => Object::Manifest,
            Self::Index(_) => Object::Indexes,
            Self::Block(_) | Self::Batch(_) | Self::Whole => Object::Log,
        }
    }
}

impl IndexKind {
    /// Checks that a reader could use an index of this kind.
    pub(crate) fn check(self, bytes: Bytes, segment: &RemoteSegment) -> Result<(), String> {
        decode_index(self, bytes, segment).map(drop)
    }
}

impl Content {
    /// Returns the memory that the content needs in the cache.
    pub(super) fn cost(&self) -> u64 {
        let bytes = match self {
            Self::Manifest(manifest) => manifest.chunks.heap_bytes(),
            Self::Offsets(entries) => size_of_val(&**entries),
            Self::Times(entries) => size_of_val(&**entries),
            Self::Aborts(entries) => size_of_val(&**entries),
            Self::Epochs(epochs) => size_of_val(epochs.entries()),
            Self::Bytes(bytes) => bytes.len(),
        };
        ENTRY_BYTES + bytes as u64
    }
}

impl Request {
    pub(super) fn key(&self) -> Key {
        let part = match &self.target {
            Target::Manifest => Part::Manifest,
            Target::Index(kind, _) => Part::Index(*kind),
            Target::Block(_, extent) => Part::Block(extent.start),
            Target::Whole => Part::Block(0),
        };
        (self.segment.id, part)
    }

    /// Returns the range of the segment file that the download yields; empty for other objects.
    pub(super) fn extent(&self) -> Range<u32> {
        match &self.target {
            Target::Manifest | Target::Index(..) => 0..0,
            Target::Block(_, extent) => extent.clone(),
            Target::Whole => 0..self.segment.size_bytes,
        }
    }

    /// Returns the range of the object to download.
    pub(super) fn range(&self) -> Range<u64> {
        match &self.target {
            Target::Manifest => 0..MANIFEST_BYTES_MAX,
            Target::Index(_, range) => range.clone(),
            Target::Block(manifest, extent) => manifest.chunks.stored_range(extent),
            Target::Whole => {
                let size = u64::from(self.segment.size_bytes);
                // The zstd frames of incompressible records are slightly larger than the segment.
                0..size + size / 64 + 1024
            }
        }
    }

    /// Returns the memory to reserve while the download runs and is decoded.
    pub(super) fn cost(&self) -> u64 {
        let Range { start, end } = self.range();
        let (stored, restored) = (end - start, self.extent().len() as u64);
        let bytes = match &self.target {
            Target::Manifest => ENTRY_BYTES,
            // The downloaded bytes, and the decoded entries, which are twice as large for the offset index.
            Target::Index(..) => 3 * stored,
            Target::Block(manifest, _) if !manifest.chunks.is_compressed() => stored,
            Target::Block(..) | Target::Whole => stored + restored,
        };
        ENTRY_BYTES + bytes
    }

    pub(super) fn decode(&self, bytes: Bytes) -> Result<Content, Undecodable> {
        let segment = &*self.segment;
        let decoded = match &self.target {
            Target::Manifest => return decode_manifest(&bytes, segment),
            Target::Index(_, range) if range.start + bytes.len() as u64 != range.end => {
                let (start, end, got) = (range.start, range.end, bytes.len());
                Err(format!("it is truncated: bytes {start} to {end} returned {got} bytes"))
            }
            Target::Index(kind, _) => decode_index(*kind, bytes, segment),
            Target::Block(manifest, extent) => {
                manifest.chunks.restore(extent, bytes).map(Content::Bytes)
            }
            Target::Whole => decode_whole(bytes, segment).map(Content::Bytes),
        };
        decoded.map_err(Undecodable::Corrupt)
    }
}

fn decode_manifest(bytes: &[u8], segment: &RemoteSegment) -> Result<Content, Undecodable> {
    let manifest = Manifest::parse(bytes).map_err(|error| match error {
        ManifestError::Invalid(cause) => Undecodable::Corrupt(cause),
        ManifestError::Encrypted | ManifestError::Version(_) => {
            Undecodable::Unsupported(error.to_string())
        }
    })?;
    let (got, expected) = (manifest.chunks.file_bytes(), segment.size_bytes);
    if got != expected {
        let cause = format!("it describes {got} bytes, but the segment has {expected}");
        return Err(Undecodable::Corrupt(cause));
    }
    Ok(Content::Manifest(Arc::new(manifest)))
}

/// A plain segment begins with an offset, which is never as large as a zstd frame's magic number.
fn decode_whole(bytes: Bytes, segment: &RemoteSegment) -> Result<Bytes, String> {
    let len = segment.size_bytes as usize;
    if bytes.starts_with(&ZSTD_MAGIC) {
        return ChunkIndex::decompress(&bytes, len);
    }
    if bytes.len() != len || entry_bounds(&bytes).is_err() {
        return Err("it is not the plain segment".to_owned());
    }
    Ok(bytes)
}

/// Decodes an index. Only the producer snapshot has a checksum, so the others are checked for order.
pub(super) fn decode_index(
    kind: IndexKind,
    bytes: Bytes,
    segment: &RemoteSegment,
) -> Result<Content, String> {
    let offsets = segment.start..=segment.end;
    match kind {
        // The scan verifies the entry that it uses.
        IndexKind::Offset => {
            Ok(Content::Offsets(inspect::offset_index(&bytes, segment.start).into()))
        }
        IndexKind::Time => {
            let entries = inspect::time_index(&bytes, segment.start);
            let is_valid = entries.is_sorted_by(|a, b| a.0 <= b.0 && a.1 <= b.1)
                && entries.iter().all(|(_, offset)| offsets.contains(offset));
            if !is_valid {
                return Err("the time index is out of order or range".to_owned());
            }
            Ok(Content::Times(entries.into()))
        }
        IndexKind::Transactions => {
            let entries = inspect::txn_index(&bytes, Path::new("the transaction index"))
                .map_err(|error| error.to_string())?;
            let is_valid = bytes.len().is_multiple_of(TXN_ENTRY_BYTES)
                && entries.is_sorted_by_key(|txn| txn.last_offset)
                && entries.iter().all(|txn| offsets.contains(&txn.last_offset))
                && entries.iter().all(|txn| txn.first_offset <= txn.last_offset);
            if !is_valid {
                return Err("the transaction index is truncated, out of order or range".to_owned());
            }
            Ok(Content::Aborts(entries.into()))
        }
        IndexKind::LeaderEpochs => {
            let mut epochs = EpochCache::parse(&String::from_utf8_lossy(&bytes))
                .map_err(|cause| format!("the leader epoch checkpoint is invalid: {cause}"))?;
            epochs.truncate_from_end(segment.end.plus(1));
            Ok(Content::Epochs(Arc::new(epochs)))
        }
        IndexKind::ProducerSnapshot => {
            if !bytes.is_empty() {
                inspect::producer_snapshot(&bytes)
                    .map_err(|cause| format!("the producer snapshot is invalid: {cause}"))?;
            }
            Ok(Content::Bytes(bytes))
        }
    }
}
