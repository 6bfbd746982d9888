//! Metadata records paired with their schema version, like Kafka's `ApiMessageAndVersion`.

use ottla_protocol::MetadataRecord;

/// A metadata record and the schema version in which to encode it.
#[derive(Debug, Clone, PartialEq)]
pub struct VersionedRecord {
    /// The metadata record.
    pub record: MetadataRecord,
    /// The schema version, chosen by the finalized metadata.version.
    pub version: i16,
}

impl VersionedRecord {
    /// Wraps a record that is encoded in schema version 0.
    #[must_use]
    pub fn v0(record: impl Into<MetadataRecord>) -> Self {
        Self::new(record, 0)
    }

    /// Wraps a record that is encoded in the given schema version.
    #[must_use]
    pub fn new(record: impl Into<MetadataRecord>, version: i16) -> Self {
        Self { record: record.into(), version }
    }

    /// Whether the record can be encoded. Encoding fails if a string exceeds 32,767 bytes.
    /// Partition records are not checked, because they have no strings and are numerous.
    pub(crate) fn is_encodable(&self) -> bool {
        matches!(self.record, MetadataRecord::Partition(_) | MetadataRecord::PartitionChange(_))
            || self.record.encode(self.version).is_ok()
    }
}
