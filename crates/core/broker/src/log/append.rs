//! Validates produced batches, appends them to their partition and updates the traffic metrics.

pub(crate) mod mirror;

use std::sync::Arc;

use ottla_protocol::ErrorCode;
use ottla_protocol::append_condition::AppendCondition;
use ottla_protocol::ids::Now;
use ottla_protocol::mirror::WRONG_STATE;
use ottla_protocol::records::{BatchView, Compression, RecordError};
use ottla_replication::partition::{AppendOutcome, Partition, PartitionError};
use ottla_runtime::Runtime;
use ottla_storage::{BatchRules, InvalidBatch, ValidatedBatch, VerificationGuard, validate_batch};

use super::{LogJob, LogManager, RejectedTopic};

/// The reason why a batch was not appended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// The batch failed validation.
    #[error(transparent)]
    Invalid(InvalidBatch),
    /// The partition rejected the append.
    #[error(transparent)]
    Rejected(PartitionError),
    /// An earlier batch of the producer got a temporary error, and must be appended first.
    #[error(
        "the producer's batch at sequence {sequence} was rejected with {error}; retry it first"
    )]
    BehindRejected { sequence: i32, error: ErrorCode },
}

/// How many decompressed bytes one `BatchValidator` may validate while the network thread's other connections
/// wait. This much takes about 8 ms. A byte that is also recompressed counts [`Recompression::weight`] times.
const INLINE_INFLATED_BYTES_MAX: u64 = 8 << 20;

/// Counts the decompressed bytes of one request, or of pipelined Produce requests that are appended together.
///
/// A megabyte of zstd can decompress to gigabytes. Once the count exceeds [`INLINE_INFLATED_BYTES_MAX`],
/// other threads take over this thread's connections while it validates. That changes neither the result nor
/// the order of the batches.
#[derive(Default)]
pub(crate) struct BatchValidator {
    inflated_bytes: u64,
}

/// The conversion of a batch to its topic's `compression.type`.
pub(crate) struct Recompression {
    /// The rough cost of one decompressed byte, in nanoseconds. Validation alone costs about one.
    pub(crate) weight: u64,
    pub(crate) source: Compression,
}

impl Recompression {
    /// Returns `None` if the batch keeps its codec, or is malformed.
    pub(crate) fn of(bytes: &[u8], rules: &BatchRules<'_>) -> Option<Self> {
        let target = rules.compression?;
        let source = BatchView::parse(bytes).ok()?.header().compression().ok()?;
        let weight = match (target, rules.compression_level) {
            (Compression::Zstd, Some(16..)) => 500,
            (Compression::Zstd, Some(10..)) | (Compression::Gzip, Some(8..)) => 100,
            (Compression::Zstd, Some(5..)) | (Compression::Gzip, _) => 25,
            (Compression::Zstd, _) => 6,
            _ => 3,
        };
        (source != target).then_some(Self { weight, source })
    }
}

/// Limits the decompressed size of a batch to the node's request memory, since the cleaner and ListOffsets must
/// hold a whole record. An explicit `max.decompressed.message.bytes`, which limits each record, can raise that.
fn within_memory<'a>(rules: &BatchRules<'a>, runtime: &dyn Runtime) -> BatchRules<'a> {
    /// Kafka's default of `max.decompressed.message.bytes`.
    const DEFAULT: u64 = i32::MAX as u64 - 8;
    let explicit = if rules.inflated_bytes_max == DEFAULT { 0 } else { rules.inflated_bytes_max };
    let fits = (runtime.memory().request_bytes() as u64).max(rules.topic.max_message_bytes.into());
    BatchRules { inflated_bytes_max: fits.min(DEFAULT).max(explicit), ..*rules }
}

impl LogManager {
    pub(crate) fn validate<'a>(
        &self,
        validator: &mut BatchValidator,
        bytes: &'a [u8],
        partition: &Partition,
        version: i16,
        now: Now,
    ) -> Result<ValidatedBatch<'a>, InvalidBatch> {
        let topic = partition.topic_settings();
        if topic.ottla_mirror_state.is_some() {
            return Err(InvalidBatch::Other(WRONG_STATE, mirror::READ_ONLY.into()));
        }
        let rules = &within_memory(&BatchRules::new(&topic, version), &*self.ctx.runtime);
        let remaining = INLINE_INFLATED_BYTES_MAX.saturating_sub(validator.inflated_bytes);
        let weight = Recompression::of(bytes, rules).map_or(1, |conversion| conversion.weight);
        if remaining / weight >= bytes.len() as u64 {
            let inflated_bytes_max = rules.inflated_bytes_max.min(remaining / weight);
            let result = validate_batch(bytes, &BatchRules { inflated_bytes_max, ..*rules }, now);
            // The decompressed size of a rejected batch is unknown, so it uses up the remaining budget.
            validator.inflated_bytes +=
                result.as_ref().map_or(remaining, |batch| batch.inflated_bytes() * weight);
            if !matches!(result, Err(InvalidBatch::Records(RecordError::InflatedTooLarge { .. }))) {
                return result;
            }
        }
        // The batch may exceed the inline budget. Validate it under the real limit, off the network threads.
        let mut result = Err(InvalidBatch::NoBatch);
        self.ctx.runtime.run_blocking(&mut || result = validate_batch(bytes, rules, now));
        result
    }

    /// Validates and appends a batch, under the rules of Produce version `version`.
    pub(crate) fn append_batch(
        &self,
        validator: &mut BatchValidator,
        partition: &Arc<Partition>,
        bytes: &[u8],
        version: i16,
        guard: Option<VerificationGuard>,
        now: Now,
    ) -> Result<AppendOutcome, Failure> {
        let batch =
            self.validate(validator, bytes, partition, version, now).map_err(Failure::Invalid)?;
        let outcome = self.append_in_order(partition, &batch, version, guard, now)?;
        self.after_append(partition, bytes.len(), &outcome);
        Ok(outcome)
    }

    /// Appends a batch, unless its producer must first retry an earlier one.
    pub(crate) fn append_in_order(
        &self,
        partition: &Partition,
        batch: &ValidatedBatch<'_>,
        version: i16,
        guard: Option<VerificationGuard>,
        now: Now,
    ) -> Result<AppendOutcome, Failure> {
        let checked = self.rejections.check(partition, batch.header(), version, now.monotonic);
        let outcome = checked.and_then(|()| {
            partition.append_untracked(batch, guard, now).map_err(Failure::Rejected)
        });
        if let Err(Failure::Rejected(error)) = &outcome {
            let topic = RejectedTopic::Name(partition.name.topic.clone());
            self.rejections.record(
                topic,
                partition.name.index,
                batch.header(),
                error.into(),
                now.monotonic,
            );
        }
        outcome
    }

    /// Like [`Self::append_batch`], but returns `None` instead of appending unless the condition holds.
    pub(crate) fn append_batch_if(
        &self,
        validator: &mut BatchValidator,
        partition: &Arc<Partition>,
        bytes: &[u8],
        version: i16,
        condition: AppendCondition,
        now: Now,
    ) -> Result<Option<AppendOutcome>, Failure> {
        let batch =
            self.validate(validator, bytes, partition, version, now).map_err(Failure::Invalid)?;
        let outcome = partition.append_if(condition, &batch, now).map_err(Failure::Rejected)?;
        Ok(outcome.inspect(|outcome| self.after_append(partition, bytes.len(), outcome)))
    }

    /// Counts an appended batch of size `bytes` in the traffic metrics, and submits a flush if one is due.
    pub(crate) fn after_append(
        &self,
        partition: &Arc<Partition>,
        bytes: usize,
        outcome: &AppendOutcome,
    ) {
        if !outcome.appended.duplicate {
            let (first, last) = (outcome.appended.base_offset.0, outcome.appended.last_offset.0);
            self.count_traffic(partition, bytes, u64::try_from(last - first + 1).unwrap_or(0));
        }
        if outcome.flush {
            self.ctx.runtime.submit(LogJob::Flush(Arc::clone(partition)));
        }
    }

    fn count_traffic(&self, partition: &Partition, bytes: usize, messages: u64) {
        self.metrics.bytes_in.add(bytes as u64);
        self.metrics.messages_in.add(messages);
        partition.traffic.bytes_in.add(bytes as u64);
        partition.traffic.messages_in.add(messages);
    }
}
