//! The released functions on [`MetadataRecord`]. Their results omit the record types that this enum lacks.

use ottla_protocol::log_record::RecordError;
use ottla_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use ottla_protocol::records::BatchView;
use ottla_protocol::{MetadataMessage, MetadataRecord};

use crate::batch::{self, BatchError, BatchPlace, EncodedBatch, ReadError};
use crate::{
    ConfigResource, Image, Loader, Provenance, ReplayError, VersionedMessage, bootstrap, snapshot,
};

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

    fn of(message: VersionedMessage) -> Option<Self> {
        Some(Self { record: message.record.into_released()?, version: message.version })
    }

    fn of_released_type(message: VersionedMessage) -> Self {
        Self::of(message).unwrap_or_else(|| unreachable!("Kafka 4.4 has this record type"))
    }
}

pub(super) fn released(records: Vec<VersionedMessage>) -> Vec<VersionedRecord> {
    records.into_iter().filter_map(VersionedRecord::of).collect()
}

pub(super) fn versioned_messages(records: &[VersionedRecord]) -> Vec<VersionedMessage> {
    records.iter().map(|one| VersionedMessage::new(one.record.clone(), one.version)).collect()
}

pub(super) fn messages<'a>(
    records: impl IntoIterator<Item = &'a MetadataRecord>,
) -> Vec<MetadataMessage> {
    records.into_iter().map(|record| record.clone().into()).collect()
}

impl Image {
    /// Applies one metadata record.
    ///
    /// # Errors
    /// The record is inconsistent with the image, which then stays unchanged.
    pub fn apply(&mut self, record: &MetadataRecord) -> Result<(), ReplayError> {
        self.replay(&record.clone().into())
    }
}

impl Loader {
    /// Applies the records of the batch that ends at `at`.
    ///
    /// # Errors
    /// A record is inconsistent with the image.
    pub fn apply_batch<'a>(
        &mut self,
        at: Provenance,
        records: impl IntoIterator<Item = &'a MetadataRecord>,
    ) -> Result<(), ReplayError> {
        self.replay_batch(at, &messages(records))
    }
}

impl ConfigResource {
    /// Builds the record that sets one config of this resource, or deletes it if `value` is `None`.
    #[must_use]
    pub fn to_record(&self, key: &str, value: Option<&str>) -> VersionedRecord {
        VersionedRecord::of_released_type(self.config_record(key, value))
    }
}

/// The name of a record's type in Kafka's schemas, such as `TopicRecord`.
#[must_use]
pub fn record_name(record: &MetadataRecord) -> &'static str {
    record.name()
}

/// Builds the record that stores a SCRAM credential.
#[must_use]
pub fn credential_record(upsertion: &ScramCredentialUpsertion) -> VersionedRecord {
    VersionedRecord::of_released_type(crate::scram_record(upsertion))
}

/// Builds the feature records of a bootstrap snapshot. `levels` overrides the default levels.
#[must_use]
pub fn format_records(levels: &[(&str, i16)]) -> Vec<VersionedRecord> {
    released(bootstrap::feature_records(levels))
}

/// Builds the records that the first active controller appends to an empty log.
#[must_use]
pub fn activation_records(
    records: &[VersionedRecord],
    min_insync_replicas: i32,
) -> Vec<VersionedRecord> {
    released(bootstrap::initial_records(&versioned_messages(records), min_insync_replicas))
}

/// Builds the record that aborts the open metadata transaction.
#[must_use]
pub fn abort_record(reason: &str) -> VersionedRecord {
    VersionedRecord::of_released_type(bootstrap::abort_transaction(reason))
}

/// Encodes records into as few batches of at most `bytes_max` as possible.
///
/// # Errors
/// A record cannot be encoded in its schema version.
pub fn encode_batches(
    records: &[VersionedRecord],
    place: BatchPlace,
    bytes_max: usize,
) -> Result<Vec<EncodedBatch>, BatchError> {
    batch::write_batches(&versioned_messages(records), place, bytes_max)
}

/// Decodes a batch with a verified CRC into its log position and its metadata records.
///
/// # Errors
/// The batch is malformed, or has a record type that Kafka 4.4 lacks.
pub fn decode_batch(batch: &BatchView<'_>) -> Result<(Provenance, Vec<MetadataRecord>), ReadError> {
    let (at, records) = batch::read_batch(batch)?;
    let records = records.into_iter().zip(0..).map(|(record, delta)| {
        let source = RecordError::UnknownType { record_type: record.type_and_versions().0.into() };
        let offset = batch.header().base_offset.plus(delta);
        record.into_released().ok_or(ReadError::Record { offset, source })
    });
    Ok((at, records.collect::<Result<_, _>>()?))
}

/// Passes the image's records of the types that Kafka 4.4 has to `sink`, in a valid replay order.
///
/// # Errors
/// Stops at the first error of `sink`, and returns it.
pub fn write_image<E>(
    image: &Image,
    mut sink: impl FnMut(VersionedRecord) -> Result<(), E>,
) -> Result<(), E> {
    snapshot::for_each_record(image, |record| VersionedRecord::of(record).map_or(Ok(()), &mut sink))
}

/// Collects the records of [`write_image`] in a list.
#[must_use]
pub fn image_records(image: &Image) -> Vec<VersionedRecord> {
    released(snapshot::to_records(image))
}

/// Builds an image from the records of the snapshot that ends at `at`.
///
/// # Errors
/// A record is inconsistent with the preceding records.
pub fn read_image<'a>(
    at: Provenance,
    records: impl IntoIterator<Item = &'a MetadataRecord>,
) -> Result<Image, ReplayError> {
    snapshot::from_records(at, &messages(records))
}
