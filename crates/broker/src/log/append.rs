//! A client's batch on its way into a partition: validated, appended, counted.

use std::sync::Arc;

use ottla_protocol::ids::Now;
use ottla_protocol::records::RecordError;
use ottla_replication::partition::{AppendOutcome, Partition, PartitionError};
use ottla_runtime::Runtime;
use ottla_storage::{ProduceError, ProduceRules, ValidatedBatch, VerificationGuard, validate};

use super::LogManager;
use crate::log::LogJob;

/// A batch was refused.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// It must not be in the log.
    #[error(transparent)]
    Invalid(ProduceError),
    /// The partition cannot take it now.
    #[error(transparent)]
    Refused(PartitionError),
}

/// The decompressed bytes that one request or burst may validate on its network thread: some tens of milliseconds.
const INLINE_INFLATED_BYTES_MAX: u64 = 64 << 20;

/// Validates the batches of one request or burst.
///
/// A megabyte of zstd can decompress to gigabytes. Once the batches exceed [`INLINE_INFLATED_BYTES_MAX`], other threads
/// take over this thread's connections. The result is the same either way, and so is the order of the batches.
#[derive(Default)]
pub(crate) struct BatchValidator {
    inflated_bytes: u64,
}

impl BatchValidator {
    fn validate<'a>(
        &mut self,
        env: &dyn Runtime,
        bytes: &'a [u8],
        rules: &ProduceRules,
        now: Now,
    ) -> Result<ValidatedBatch<'a>, ProduceError> {
        let rules = &within_memory(rules, env);
        let left = INLINE_INFLATED_BYTES_MAX.saturating_sub(self.inflated_bytes);
        if left > 0 {
            let inflated_bytes_max = rules.inflated_bytes_max.min(left);
            let result = validate(bytes, &ProduceRules { inflated_bytes_max, ..*rules }, now);
            // A rejected batch does not report what it cost.
            self.inflated_bytes += result.as_ref().map_or(left, ValidatedBatch::inflated_bytes);
            if !matches!(result, Err(ProduceError::Records(RecordError::InflatedTooLarge { .. }))) {
                return result;
            }
        }
        let mut result = Err(ProduceError::NoBatch);
        env.run_blocking(&mut || result = validate(bytes, rules, now));
        result
    }
}

/// Lowers the default decompression limit to what the node can hold: the cleaner and ListOffsets read whole records.
fn within_memory(rules: &ProduceRules, env: &dyn Runtime) -> ProduceRules {
    /// Kafka's default of `max.decompressed.message.bytes`.
    const DEFAULT: u64 = i32::MAX as u64 - 8;
    if rules.inflated_bytes_max != DEFAULT {
        return *rules;
    }
    let fits = (env.memory().request_bytes() as u64).max(rules.max_message_bytes.into());
    ProduceRules { inflated_bytes_max: fits.min(DEFAULT), ..*rules }
}

impl LogManager {
    /// Validates a batch against the rules of its topic.
    pub(crate) fn validate<'a>(
        &self,
        validator: &mut BatchValidator,
        bytes: &'a [u8],
        rules: &ProduceRules,
        now: Now,
    ) -> Result<ValidatedBatch<'a>, ProduceError> {
        validator.validate(&*self.runtime, bytes, rules, now)
    }

    /// Appends a batch as a Produce request of this version brings it.
    pub(crate) fn append_batch(
        &self,
        validator: &mut BatchValidator,
        partition: &Arc<Partition>,
        (bytes, version, guard): (&[u8], i16, Option<VerificationGuard>),
        now: Now,
    ) -> Result<AppendOutcome, Failure> {
        let rules = partition.produce_rules(version);
        let batch =
            validator.validate(&*self.runtime, bytes, &rules, now).map_err(Failure::Invalid)?;
        let outcome = partition.append(&batch, guard, now).map_err(Failure::Refused)?;
        self.after_append(partition, bytes.len(), &outcome);
        Ok(outcome)
    }

    /// Counts a batch of `bytes`, and submits the flush that it needs.
    pub(crate) fn after_append(
        &self,
        partition: &Arc<Partition>,
        bytes: usize,
        outcome: &AppendOutcome,
    ) {
        let metrics = &self.metrics;
        if !outcome.appended.duplicate {
            let (first, last) = (outcome.appended.base_offset.0, outcome.appended.last_offset.0);
            let messages = u64::try_from(last - first + 1).unwrap_or(0);
            metrics.bytes_in.add(bytes as u64);
            metrics.messages_in.add(messages);
            partition.traffic.bytes_in.add(bytes as u64);
            partition.traffic.messages_in.add(messages);
        }
        if outcome.flush {
            self.runtime.submit(LogJob::Flush(Arc::clone(partition)));
        }
    }
}
