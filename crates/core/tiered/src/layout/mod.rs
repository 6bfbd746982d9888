//! The objects of a remote segment, in the format of Aiven's tiered storage plug-in.
//!
//! A segment has three objects, `PREFIXtopic-TOPICID/PARTITION/START-SEGMENTID.SUFFIX`:
//!
//! - `.log`: the segment file, or one zstd frame for each of its chunks.
//! - `.indexes`: the indexes, the producer snapshot and the leader epochs, concatenated.
//! - `.rsm-manifest`: the [`Manifest`], which describes the other two.

mod chunks;
pub mod cluster;
mod custom;
mod manifest;
mod probe;
#[cfg(test)]
mod tests;
mod upload;
mod verify;

use ottla_config::{CustomMetadataFields, RemoteStorageConfig};

pub(crate) use chunks::ChunkIndex;
pub use custom::{CustomMetadata, SegmentFlags};
pub use manifest::Manifest;
pub(crate) use manifest::{IndexKind, MANIFEST_BYTES_MAX, ManifestError};
pub use probe::Probe;
pub(crate) use upload::Corruption;
#[cfg(test)]
pub(crate) use upload::Source;
pub use upload::Upload;

use crate::RemoteSegment;

/// The naming and format settings of the objects.
#[derive(Debug, Clone)]
pub struct Layout {
    prefix: String,
    chunk_bytes: u32,
    compression: bool,
    compression_heuristic: bool,
    custom_metadata: CustomMetadataFields,
}

/// One of a segment's three objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Object {
    Log,
    Indexes,
    Manifest,
}

impl Layout {
    /// Creates the layout that `config` selects.
    #[must_use]
    pub fn new(config: &RemoteStorageConfig) -> Self {
        Self {
            prefix: config.key_prefix.clone(),
            chunk_bytes: config.chunk_bytes.max(1),
            compression: config.compression,
            compression_heuristic: config.compression_heuristic,
            custom_metadata: config.custom_metadata,
        }
    }

    /// Returns the keys of a segment's objects, in upload order.
    #[must_use]
    pub fn keys(&self, segment: &RemoteSegment) -> Vec<String> {
        let objects = [Object::Log, Object::Indexes, Object::Manifest];
        objects.into_iter().map(|object| self.key(segment, object)).collect()
    }

    /// Returns the key of one object. A prefix or path in the segment's custom metadata takes precedence;
    /// custom metadata in another format has neither.
    pub(crate) fn key(&self, segment: &RemoteSegment, object: Object) -> String {
        let custom = segment.custom_metadata.as_deref().and_then(CustomMetadata::decode);
        let custom = custom.unwrap_or_default();
        let prefix = custom.prefix.as_deref().unwrap_or(&self.prefix);
        let path = custom.path.unwrap_or_else(|| default_path(segment));
        let suffix = match object {
            Object::Log => "log",
            Object::Indexes => "indexes",
            Object::Manifest => "rsm-manifest",
        };
        format!("{prefix}{path}.{suffix}")
    }
}

/// Returns the part of a segment's keys between the prefix and the suffix.
fn default_path(segment: &RemoteSegment) -> String {
    let RemoteSegment { topic, partition, id, start, .. } = segment;
    format!("{topic}-{}/{}/{:020}-{id}", partition.topic_id, partition.index, start.0)
}
