//! Validates a mirror's batches, appends them to their partition and updates the traffic metrics.

use std::ops::Range;
use std::sync::Arc;

use ottla_protocol::append_condition::AppendCondition;
use ottla_protocol::ids::{Now, Offset};
use ottla_protocol::mirror::WRONG_STATE;
use ottla_protocol::records::{RecordError, WalkLimits};
use ottla_replication::partition::{AppendOutcome, MirrorAppendError, Partition};
use ottla_runtime::{LogSubject, info_if};
use ottla_storage::{BatchRules, InvalidBatch, MirrorBatches};

use super::{BatchValidator, Failure, INLINE_INFLATED_BYTES_MAX, within_memory};
use crate::log::{LogJob, LogManager};

/// The error message for any writer to a mirror topic but the mirror.
pub(crate) const READ_ONLY: &str = "the topic is a read-only mirror topic; write to its source \
                                    cluster, or make it writable with `ottla mirror promote`";

const MIRRORED_DELETIONS: LogSubject = LogSubject::per_minute("mirrored deletions", 10);

const NOT_ACTIVE: &str = "the topic is not an active mirror topic; see `ottla mirror status`";

impl LogManager {
    /// Validates and appends a mirror's batches; see [`Partition::append_mirrored`]. Returns `None` instead of
    /// appending unless the condition holds.
    pub(crate) fn append_mirrored(
        &self,
        validator: &mut BatchValidator,
        partition: &Arc<Partition>,
        bytes: &[u8],
        condition: AppendCondition,
        log_start: Offset,
        now: Now,
    ) -> Result<Option<AppendOutcome>, Failure> {
        let batches = self.validate_mirrored(validator, partition, bytes, condition.log_end);
        let batches = batches.map_err(|error| Failure::Invalid(with_message(&error)))?;
        let flush = || self.ctx.runtime.submit(LogJob::Flush(Arc::clone(partition)));
        let previous_start = partition.offsets(None).map_or(log_start, |offsets| offsets.log_start);
        match partition.append_mirrored(condition, &batches, log_start, now, flush) {
            Ok(outcome) => {
                self.count_traffic(partition, bytes.len(), batches.records);
                self.log_mirrored_deletion(
                    partition,
                    previous_start..outcome.appended.log_start_offset,
                    now,
                );
                Ok(Some(outcome))
            }
            Err(MirrorAppendError::ConditionFailed) => Ok(None),
            Err(MirrorAppendError::WrongState) => {
                Err(Failure::Invalid(InvalidBatch::Other(WRONG_STATE, NOT_ACTIVE.into())))
            }
            Err(MirrorAppendError::Partition(error)) => Err(Failure::Rejected(error)),
        }
    }

    fn log_mirrored_deletion(&self, partition: &Partition, deleted: Range<Offset>, now: Now) {
        if deleted.is_empty() {
            return;
        }
        let (name, start) = (&partition.name, deleted.end);
        info_if!(
            self.ctx.cache.log_limits().allows(MIRRORED_DELETIONS, name.topic_id, now.monotonic),
            partition = %name,
            "deleted offsets {} to {}, as the mirror's source did; the log start offset is {start}",
            deleted.start,
            start.0 - 1
        );
    }

    fn validate_mirrored<'a>(
        &self,
        validator: &mut BatchValidator,
        partition: &Partition,
        bytes: &'a [u8],
        log_end: Offset,
    ) -> Result<MirrorBatches<'a>, InvalidBatch> {
        let topic = partition.topic_settings();
        let rules = within_memory(&BatchRules::new(&topic, 0), &*self.ctx.runtime);
        let limits = WalkLimits { inflated_bytes_max: rules.inflated_bytes_max };
        let validate = |budget: &mut u64| MirrorBatches::validate(bytes, log_end, limits, budget);
        let mut budget = INLINE_INFLATED_BYTES_MAX.saturating_sub(validator.inflated_bytes);
        if budget >= bytes.len() as u64
            && let Ok(batches) = validate(&mut budget)
        {
            validator.inflated_bytes = INLINE_INFLATED_BYTES_MAX - budget;
            return Ok(batches);
        }
        // An inline error may only mean that the budget ran out, so the validation without a budget decides.
        *validator = BatchValidator::exhausted();
        let mut unlimited = u64::MAX;
        // This error is a placeholder, which the closure overwrites.
        let mut result = Err(InvalidBatch::NoBatch);
        self.ctx.runtime.run_blocking(&mut || result = validate(&mut unlimited));
        result
    }
}

impl BatchValidator {
    /// A validator without an inline budget. It skips the attempt on the network thread, whose work would be
    /// repeated if the budget ran out.
    pub(crate) const fn exhausted() -> Self {
        Self { inflated_bytes: INLINE_INFLATED_BYTES_MAX }
    }
}

/// Gives every rejection a message, which the mirror shows. Producers get one only where Kafka sends one.
fn with_message(error: &InvalidBatch) -> InvalidBatch {
    let message = match error {
        InvalidBatch::Records(RecordError::InflatedTooLarge { inflated_bytes_max }) => format!(
            "a batch decompresses to more than {inflated_bytes_max} bytes; set a larger \
             max.decompressed.message.bytes on the mirror topic"
        ),
        _ => error.to_string(),
    };
    InvalidBatch::Other(error.code(), message.into())
}
