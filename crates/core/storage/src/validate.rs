//! Validates and converts produced batches, like Kafka's `LogValidator`. Runs without the partition
//! lock.

use std::borrow::Cow;

use ottla_config::{CompressionType, TopicSettings};
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{Now, Offset, Timestamp};
use ottla_protocol::records::{
    BATCH_HEADER_LEN, BatchBuilder, BatchError, BatchHeader, BatchOptions, BatchView, BuildError,
    Compression, RecordError, TimestampType, WalkLimits, WalkSummary, check_record_sizes,
    entry_bounds, patch_log_append_time, patch_max_timestamp, recompress, records, walk, walk_each,
};

/// The maximum number of record errors in a response. Each takes about a hundred bytes.
const RECORD_ERRORS_MAX: usize = 100;
/// First Produce version that may carry zstd (KIP-110).
const ZSTD_FROM_VERSION: i16 = 7;

/// The topic settings, request version and limits against which a produced batch is validated.
#[derive(Debug, Clone, Copy)]
pub struct BatchRules<'a> {
    /// The topic's settings.
    pub topic: &'a TopicSettings,
    /// The version of the Produce request.
    pub version: i16,
    /// The codec that `compression.type` requires; `None` keeps the producer's codec.
    pub compression: Option<Compression>,
    /// The level of that codec; `None` is its default.
    pub compression_level: Option<i32>,
    /// The maximum decompressed size of a batch's records.
    pub inflated_bytes_max: u64,
    /// The maximum decompressed size of each record of a compressed batch.
    pub record_bytes_max: u64,
}

impl<'a> BatchRules<'a> {
    /// Returns the rules for a Produce request of `version`.
    #[inline]
    #[must_use]
    pub fn new(topic: &'a TopicSettings, version: i16) -> Self {
        let (compression, compression_level) = match topic.compression_type {
            CompressionType::Producer => (None, None),
            CompressionType::Uncompressed => (Some(Compression::None), None),
            CompressionType::Gzip => (Some(Compression::Gzip), Some(topic.compression_gzip_level)),
            CompressionType::Snappy => (Some(Compression::Snappy), None),
            CompressionType::Lz4 => (Some(Compression::Lz4), None),
            CompressionType::Zstd => (Some(Compression::Zstd), Some(topic.compression_zstd_level)),
        };
        let bytes_max = u64::try_from(topic.max_decompressed_message_bytes).unwrap_or(u64::MAX);
        Self {
            topic,
            version,
            compression,
            compression_level,
            inflated_bytes_max: bytes_max,
            record_bytes_max: bytes_max,
        }
    }

    /// Returns the timestamp type of stored batches.
    #[must_use]
    pub const fn timestamp_type(&self) -> TimestampType {
        match self.topic.message_timestamp_type {
            ottla_config::TimestampType::CreateTime => TimestampType::CreateTime,
            ottla_config::TimestampType::LogAppendTime => TimestampType::LogAppendTime,
        }
    }
}

/// A record that was rejected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RejectedRecord {
    /// The record's zero-based index in the batch.
    pub index: u32,
    /// The reason for the rejection.
    pub message: String,
}

/// The reason why a produced batch is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidBatch {
    /// The records contain no complete batch.
    #[error("the partition's records contain no complete batch")]
    NoBatch,
    /// The records contain more than one batch.
    #[error("the partition's records contain more than one batch; Produce requires exactly one")]
    SeveralBatches,
    /// The records use message format 0 or 1.
    #[error("message format {0} is no longer accepted; send record batches (magic 2)")]
    OldMagic(i8),
    /// The batch header cannot be parsed.
    #[error("corrupt records: {0}")]
    Malformed(BatchError),
    /// The checksum is wrong.
    #[error("corrupt batch: {0}")]
    Crc(BatchError),
    /// The batch uses zstd, which this Produce version does not support.
    #[error("zstd requires Produce version 7 or later, but the request has version {0}")]
    ZstdVersion(i16),
    /// The batch exceeds `max.message.bytes`.
    #[error("the batch has {size} bytes; max.message.bytes is {max}")]
    TooLarge {
        /// The size of the batch in bytes.
        size: usize,
        /// The topic's `max.message.bytes`.
        max: u32,
    },
    /// The base offset is not 0. Only the broker assigns offsets.
    #[error("the base offset of the batch is {0}, but must be 0")]
    BaseOffset(Offset),
    /// The record count is not positive, or does not match the last offset delta.
    #[error("the batch declares {count} records but has last offset delta {last_offset_delta}")]
    Count {
        /// The record count in the batch header.
        count: i32,
        /// The last offset delta in the batch header.
        last_offset_delta: i32,
    },
    /// The batch is a control batch, which only brokers may write.
    #[error("clients may not write control records")]
    Control,
    /// The batch has a producer id but a negative sequence number.
    #[error("the batch has a producer ID but the invalid sequence {0}")]
    Sequence(i32),
    /// The records cannot be decompressed or parsed.
    #[error("invalid records: {0}")]
    Records(RecordError),
    /// The records cannot be re-encoded with the topic's codec.
    #[error("failed to convert the records: {0}")]
    Convert(String),
    /// At least one record has a timestamp outside the allowed range.
    #[error("records with invalid timestamps were rejected")]
    Timestamps(Vec<RejectedRecord>),
    /// The topic is compacted, and these records have no key.
    #[error("records without a key were rejected, because the topic is compacted")]
    Keys(Vec<RejectedRecord>),
    /// Any other reason, with the error code and the message for the response.
    #[error("{1}")]
    Other(ErrorCode, Box<str>),
}

impl InvalidBatch {
    /// Returns the Kafka error code for the response.
    #[must_use]
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::Malformed(_) | Self::Crc(_) => ErrorCode::CorruptMessage,
            Self::ZstdVersion(_) => ErrorCode::UnsupportedCompressionType,
            Self::TooLarge { .. } => ErrorCode::MessageTooLarge,
            Self::Timestamps(_) => ErrorCode::InvalidTimestamp,
            Self::NoBatch
            | Self::SeveralBatches
            | Self::OldMagic(_)
            | Self::BaseOffset(_)
            | Self::Count { .. }
            | Self::Control
            | Self::Sequence(_)
            | Self::Records(_)
            | Self::Convert(_)
            | Self::Keys(_) => ErrorCode::InvalidRecord,
            Self::Other(code, _) => *code,
        }
    }

    /// Whether the Produce response for this error includes the log start offset, instead of -1.
    /// This matches Kafka's observed behavior.
    #[must_use]
    pub const fn reports_log_start(&self) -> bool {
        match self {
            Self::NoBatch
            | Self::SeveralBatches
            | Self::OldMagic(_)
            | Self::Malformed(_)
            | Self::Crc(_)
            | Self::ZstdVersion(_)
            | Self::TooLarge { .. } => false,
            Self::BaseOffset(_)
            | Self::Count { .. }
            | Self::Control
            | Self::Sequence(_)
            | Self::Records(_)
            | Self::Convert(_)
            | Self::Timestamps(_)
            | Self::Keys(_)
            | Self::Other(..) => true,
        }
    }

    /// Returns the error message for the response, in the cases where Kafka sends one.
    #[must_use]
    pub fn message(&self) -> Option<String> {
        matches!(self, Self::Malformed(_) | Self::Timestamps(_) | Self::Keys(_) | Self::Other(..))
            .then(|| self.to_string())
    }

    /// Returns the per-record errors for the response.
    #[must_use]
    pub fn record_errors(&self) -> &[RejectedRecord] {
        match self {
            Self::Timestamps(rejected) | Self::Keys(rejected) => rejected,
            _ => &[],
        }
    }
}

/// A validated batch, converted to the topic's timestamp type and codec, and ready to append.
#[derive(Debug, Clone)]
pub struct ValidatedBatch<'a> {
    header: BatchHeader,
    header_bytes: [u8; BATCH_HEADER_LEN],
    payload: Cow<'a, [u8]>,
    inflated_bytes: u64,
}

impl ValidatedBatch<'_> {
    /// The size of the records after decompression.
    #[must_use]
    pub const fn inflated_bytes(&self) -> u64 {
        self.inflated_bytes
    }

    /// Returns the batch header. Its base offset and leader epoch are not assigned yet.
    #[must_use]
    pub const fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// Returns the encoded batch header.
    #[must_use]
    pub const fn header_bytes(&self) -> &[u8; BATCH_HEADER_LEN] {
        &self.header_bytes
    }

    /// Returns the encoded records that follow the header.
    #[must_use]
    pub fn payload(&self) -> &[u8] {
        &self.payload
    }

    /// Returns the size of the batch in bytes, including its header.
    #[must_use]
    pub fn size(&self) -> usize {
        BATCH_HEADER_LEN + self.payload.len()
    }

    /// Whether this batch directly follows `before` in the same producer's sequence, and neither is
    /// transactional.
    #[must_use]
    pub fn continues(&self, before: &Self) -> bool {
        let (next, before) = (&self.header, &before.header);
        let is_in_sequence = next.producer_epoch == before.producer_epoch
            && before.last_sequence().checked_add(1) == Some(next.base_sequence);
        next.producer_id == before.producer_id
            && (is_in_sequence || !next.has_producer_id())
            && !(next.is_transactional() || before.is_transactional())
    }
}

/// Validates one partition's records in a Produce request, with the checks of Kafka's
/// `ProduceRequest` and `LogValidator`. Ignores an incomplete batch after the first one.
///
/// # Errors
/// See [`InvalidBatch`].
pub fn validate_batch<'a>(
    bytes: &'a [u8],
    rules: &BatchRules<'_>,
    now: Now,
) -> Result<ValidatedBatch<'a>, InvalidBatch> {
    let batch = only_batch(bytes, rules.version)?;
    check_header(&batch, rules)?;
    let limits = WalkLimits { inflated_bytes_max: rules.inflated_bytes_max };
    let summary = walk_with_record_limit(&batch, &limits, rules.record_bytes_max)
        .map_err(InvalidBatch::Records)?;
    check_records(&batch, rules, &summary, now)?;
    let converted = convert(&batch, rules, &summary, &limits)?;
    let (mut header_bytes, payload) = match converted {
        None => (*batch.header_bytes(), Cow::Borrowed(batch.records_payload())),
        Some(mut bytes) => {
            check_size(bytes.len(), rules)?;
            let header = *bytes.first_chunk().ok_or(InvalidBatch::NoBatch)?;
            bytes.drain(..BATCH_HEADER_LEN);
            (header, Cow::Owned(bytes))
        }
    };
    let header = batch.header();
    let max_timestamp = own_max_timestamp(header, &summary);
    match rules.timestamp_type() {
        TimestampType::LogAppendTime => {
            header_bytes = patch_log_append_time(&header_bytes, now.wall);
        }
        TimestampType::CreateTime => {
            let as_sent = header.timestamp_type() == TimestampType::CreateTime;
            if !as_sent || header.max_timestamp != max_timestamp {
                header_bytes = patch_max_timestamp(&header_bytes, max_timestamp);
            }
        }
    }
    let header = BatchHeader::parse(&header_bytes).map_err(InvalidBatch::Malformed)?;
    Ok(ValidatedBatch { header, header_bytes, payload, inflated_bytes: summary.inflated_bytes })
}

/// Whether the records are exactly one batch that this version of Produce may carry.
#[must_use]
pub fn is_single_batch(bytes: &[u8], version: i16) -> bool {
    framing_error(bytes, version).is_none()
}

/// Returns why [`is_single_batch`] does not hold.
#[must_use]
pub fn framing_error(bytes: &[u8], version: i16) -> Option<InvalidBatch> {
    only_batch(bytes, version).err()
}

/// Parses all records of the batch, and checks that none exceeds `record_bytes_max`. The first pass
/// gives only an upper bound for the record sizes. The batch is decompressed a second time only if
/// that bound exceeds the limit.
fn walk_with_record_limit(
    batch: &BatchView<'_>,
    limits: &WalkLimits,
    record_bytes_max: u64,
) -> Result<WalkSummary, RecordError> {
    if record_bytes_max >= limits.inflated_bytes_max {
        return walk(batch, limits);
    }
    let (mut total, mut largest) = (0_u64, 0_u64);
    let summary = walk_each(batch, limits, |record| {
        let len = u64::from(record.key_len.unwrap_or(0)) + u64::from(record.value_len.unwrap_or(0));
        (total, largest) = (total + len, largest.max(len));
    })?;
    // The decompressed batch size, minus the keys and values of all records but the largest, is an
    // upper bound for any record's size. Check each record only if this bound exceeds the limit.
    if summary.inflated_bytes.saturating_sub(total - largest) > record_bytes_max {
        check_record_sizes(batch, limits, record_bytes_max)?;
    }
    Ok(summary)
}

fn only_batch(bytes: &[u8], version: i16) -> Result<BatchView<'_>, InvalidBatch> {
    let bounds = entry_bounds(bytes).map_err(InvalidBatch::Malformed)?;
    let bounds = bounds.filter(|b| b.size <= bytes.len()).ok_or(InvalidBatch::NoBatch)?;
    if bounds.magic < 2 {
        return Err(InvalidBatch::OldMagic(bounds.magic));
    }
    let batch = BatchView::parse(bytes).map_err(InvalidBatch::Malformed)?;
    if version < ZSTD_FROM_VERSION && batch.header().compression() == Ok(Compression::Zstd) {
        return Err(InvalidBatch::ZstdVersion(version));
    }
    let rest = bytes.get(bounds.size..).unwrap_or_default();
    match entry_bounds(rest).map_err(InvalidBatch::Malformed)? {
        Some(second) if second.size <= rest.len() => Err(InvalidBatch::SeveralBatches),
        _ => Ok(batch),
    }
}

fn check_header(batch: &BatchView<'_>, rules: &BatchRules<'_>) -> Result<(), InvalidBatch> {
    let header = batch.header();
    if header.base_offset != Offset::ZERO {
        return Err(InvalidBatch::BaseOffset(header.base_offset));
    }
    check_size(batch.size(), rules)?;
    batch.verify_crc().map_err(InvalidBatch::Crc)?;
    let (count, last_offset_delta) = (header.records_count, header.last_offset_delta);
    if count <= 0 || last_offset_delta != count - 1 {
        return Err(InvalidBatch::Count { count, last_offset_delta });
    }
    if header.is_control() {
        return Err(InvalidBatch::Control);
    }
    if header.has_producer_id() && header.base_sequence < 0 {
        return Err(InvalidBatch::Sequence(header.base_sequence));
    }
    Ok(())
}

fn check_size(size: usize, rules: &BatchRules<'_>) -> Result<(), InvalidBatch> {
    if size > rules.topic.max_message_bytes as usize {
        return Err(InvalidBatch::TooLarge { size, max: rules.topic.max_message_bytes });
    }
    Ok(())
}

/// Validates the records' keys and timestamps. As in Kafka, a record that lacks a required key is
/// reported only for the key. If any other record has an invalid timestamp, the whole batch fails
/// with INVALID_TIMESTAMP.
fn check_records(
    batch: &BatchView<'_>,
    rules: &BatchRules<'_>,
    summary: &WalkSummary,
    now: Now,
) -> Result<(), InvalidBatch> {
    // In a LogAppendTime batch, every record has the batch's maximum timestamp.
    let header = batch.header();
    let fixed =
        (header.timestamp_type() == TimestampType::LogAppendTime).then_some(header.max_timestamp);
    let (earliest, latest) =
        fixed.map_or((summary.min_timestamp, summary.max_timestamp), |time| (time, time));
    // A record without a timestamp (-1) hides the earliest real one, so each record must then be checked.
    let are_times_valid = rules.timestamp_type() == TimestampType::LogAppendTime
        || (in_range(earliest, rules, now)
            && in_range(latest, rules, now)
            && earliest != Timestamp::NONE);
    let lacks_required_key = rules.topic.cleanup_policy.compact && summary.first_null_key.is_some();
    if are_times_valid && !lacks_required_key {
        return Ok(());
    }
    let mut rejected = Vec::new();
    let mut has_invalid_time = false;
    let limits = WalkLimits { inflated_bytes_max: rules.inflated_bytes_max };
    let walked = walk_each(batch, &limits, |record| {
        let timestamp = fixed.unwrap_or(record.timestamp);
        let lacks_key = rules.topic.cleanup_policy.compact && record.key_len.is_none();
        let is_time_invalid = !lacks_key && !are_times_valid && !in_range(timestamp, rules, now);
        has_invalid_time |= is_time_invalid;
        if (lacks_key || is_time_invalid) && rejected.len() < RECORD_ERRORS_MAX {
            let message = if lacks_key {
                "a compacted topic does not accept records without a key".to_owned()
            } else {
                format!(
                    "timestamp {timestamp} is out of range: at most {} ms before and {} ms after {}",
                    rules.topic.message_timestamp_before_max_ms,
                    rules.topic.message_timestamp_after_max_ms,
                    now.wall
                )
            };
            rejected.push(RejectedRecord { index: record.index, message });
        }
    });
    walked.map_err(InvalidBatch::Records)?;
    if has_invalid_time {
        Err(InvalidBatch::Timestamps(rejected))
    } else if rejected.is_empty() {
        Ok(())
    } else {
        Err(InvalidBatch::Keys(rejected))
    }
}

fn in_range(timestamp: Timestamp, rules: &BatchRules<'_>, now: Now) -> bool {
    timestamp == Timestamp::NONE
        || (now.wall.0.saturating_sub(timestamp.0) <= rules.topic.message_timestamp_before_max_ms
            && timestamp.0.saturating_sub(now.wall.0) <= rules.topic.message_timestamp_after_max_ms)
}

/// Re-encodes the batch if the topic requires another codec; `None` if no conversion is needed. As
/// in Kafka, non-consecutive offset deltas are renumbered if either the producer or the topic uses
/// compression.
fn convert(
    batch: &BatchView<'_>,
    rules: &BatchRules<'_>,
    summary: &WalkSummary,
    limits: &WalkLimits,
) -> Result<Option<Vec<u8>>, InvalidBatch> {
    let source = batch.header().compression().map_err(|e| InvalidBatch::Records(e.into()))?;
    let target = rules.compression.unwrap_or(source);
    let convert_error = |error: BuildError| InvalidBatch::Convert(error.to_string());
    let is_compressed = source != Compression::None || target != Compression::None;
    if is_compressed && !summary.deltas_consecutive {
        return renumber(batch, target, rules, limits).map(Some).map_err(convert_error);
    }
    if source == target {
        return Ok(None);
    }
    recompress(batch, target, rules.compression_level, limits).map(Some).map_err(convert_error)
}

fn renumber(
    batch: &BatchView<'_>,
    compression: Compression,
    rules: &BatchRules<'_>,
    limits: &WalkLimits,
) -> Result<Vec<u8>, BuildError> {
    let header = batch.header();
    let mut builder = BatchBuilder::new(BatchOptions {
        compression,
        level: rules.compression_level,
        transactional: header.is_transactional(),
        producer_id: header.producer_id,
        producer_epoch: header.producer_epoch,
        base_sequence: header.base_sequence,
        ..BatchOptions::default()
    });
    for record in records(batch, limits)? {
        let mut record = record?;
        record.offset = builder.next_offset();
        builder.append_record(&record)?;
    }
    builder.build()
}

fn own_max_timestamp(header: &BatchHeader, summary: &WalkSummary) -> Timestamp {
    match header.timestamp_type() {
        TimestampType::LogAppendTime => header.max_timestamp,
        TimestampType::CreateTime => summary.max_timestamp,
    }
}
