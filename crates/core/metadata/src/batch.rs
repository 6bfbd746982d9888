//! Encodes and decodes the record batches of the metadata log and its snapshots, like Kafka's
//! `BatchBuilder` and `RecordsIterator` with `MetadataRecordSerde`.

use bytes::Bytes;
use ottla_protocol::codec::EncodeError;
use ottla_protocol::ids::Offset;
use ottla_protocol::records::{
    BatchBuilder, BatchOptions, BatchPlace, BatchView, BuildError, RecordError, WalkLimits, records,
};
use ottla_protocol::{MetadataRecord, log_record};

use crate::image::Provenance;
use crate::record::VersionedRecord;

/// The size limit of a metadata batch, as in Kafka. A batch with a single record may exceed it.
pub const BATCH_BYTES_MAX: usize = 8 * 1024 * 1024;
/// An upper bound on the bytes that a record takes in a batch besides its value.
const RECORD_OVERHEAD_MAX: usize = 32;

/// A batch that is ready to be written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EncodedBatch {
    /// The offset of the first record.
    pub base: Offset,
    /// The number of records in the batch.
    pub count: u32,
    /// The encoded batch, including its header.
    pub bytes: Vec<u8>,
}

/// A failure to encode metadata records.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// A field's value cannot be encoded in the record's schema version.
    #[error(transparent)]
    Record(#[from] EncodeError),
    /// A record exceeds the size limits of the batch format.
    #[error(transparent)]
    Batch(#[from] BuildError),
}

/// A failure to decode a batch: the log is corrupt, or a newer release wrote it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The records of the batch cannot be parsed.
    #[error("failed to read the metadata batch at offset {base}: {source}")]
    Batch {
        /// The batch's first offset.
        base: Offset,
        /// The parse error.
        source: RecordError,
    },
    /// A record's value is malformed, or has an unknown type or version.
    #[error(
        "failed to decode the metadata record at offset {offset}: {source}; a later release may \
         have written it"
    )]
    Record {
        /// The record's offset.
        offset: Offset,
        /// The decoding error.
        source: log_record::RecordError,
    },
    /// The record at this offset has a null value, which no metadata record may have.
    #[error("the metadata record at offset {0} has no value")]
    NoValue(Offset),
}

/// Encodes records into as few batches of at most `bytes_max` as possible. If the records must be
/// applied atomically but need several batches, the caller wraps them in a metadata transaction
/// (KIP-868).
///
/// # Errors
///
/// Fails if a record cannot be encoded in its schema version.
pub fn write_batches(
    records: &[VersionedRecord],
    place: BatchPlace,
    bytes_max: usize,
) -> Result<Vec<EncodedBatch>, BatchError> {
    let mut done = Vec::new();
    let mut open: Option<BatchBuilder> = None;
    let mut next = place.base;
    for record in records {
        let value = record.record.encode(record.version)?;
        let full = |b: &BatchBuilder| {
            b.count() > 0 && b.uncompressed_size() + value.len() + RECORD_OVERHEAD_MAX > bytes_max
        };
        if let Some(builder) = open.take_if(|builder| full(builder)) {
            done.push(finish(builder)?);
        }
        let builder = open.get_or_insert_with(|| {
            let options = BatchOptions {
                base_offset: next,
                leader_epoch: place.epoch,
                ..BatchOptions::default()
            };
            BatchBuilder::new(options)
        });
        next = builder.append(place.timestamp, None, Some(&value))?.plus(1);
    }
    done.extend(open.map(finish).transpose()?);
    Ok(done)
}

fn finish(builder: BatchBuilder) -> Result<EncodedBatch, BatchError> {
    let count = u32::try_from(builder.count()).unwrap_or(u32::MAX);
    let base = builder.next_offset().plus(-i64::from(count));
    Ok(EncodedBatch { base, count, bytes: builder.build()? })
}

/// Decodes a batch. Returns the log position of its last record, and its metadata records. A
/// control batch has no metadata records. The caller must have verified the CRC.
///
/// # Errors
///
/// Fails if this release cannot decode the batch or a record. Replay must stop at that batch.
pub fn read_batch(batch: &BatchView<'_>) -> Result<(Provenance, Vec<MetadataRecord>), ReadError> {
    let header = batch.header();
    let at = Provenance {
        offset: header.last_offset(),
        epoch: header.partition_leader_epoch,
        timestamp: header.max_timestamp,
    };
    if header.is_control() {
        return Ok((at, Vec::new()));
    }
    let base = header.base_offset;
    let fail = |source| ReadError::Batch { base, source };
    let limits = WalkLimits { inflated_bytes_max: 16 * BATCH_BYTES_MAX as u64 };
    let mut decoded = Vec::new();
    for record in records(batch, &limits).map_err(fail)? {
        let record = record.map_err(fail)?;
        let offset = record.offset;
        let value = record.value.ok_or(ReadError::NoValue(offset))?;
        let value = Bytes::copy_from_slice(&value);
        let (record, _) =
            MetadataRecord::decode(value).map_err(|source| ReadError::Record { offset, source })?;
        decoded.push(record);
    }
    Ok((at, decoded))
}
