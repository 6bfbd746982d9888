//! A client's batch on its way into a partition: validated, appended, counted.

use std::sync::Arc;

use ottla_protocol::ids::Now;
use ottla_storage::{ProduceError, VerificationGuard, validate};

use crate::Broker;
use crate::jobs::Job;
use crate::partition::{AppendOutcome, Partition, PartitionError};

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

/// Appends a batch as a Produce request of this version brings it.
pub(crate) fn append_batch(
    broker: &Broker,
    partition: &Arc<Partition>,
    (bytes, version): (&[u8], i16),
    guard: Option<VerificationGuard>,
    now: Now,
) -> Result<AppendOutcome, Failure> {
    let rules = partition.produce_rules(version);
    let batch = validate(bytes, &rules, now).map_err(Failure::Invalid)?;
    let outcome = partition.append(&batch, guard, now).map_err(Failure::Refused)?;
    after_append(broker, partition, bytes.len(), &outcome);
    Ok(outcome)
}

/// Counts a batch of `bytes`, and submits the flush that it needs.
pub(crate) fn after_append(
    broker: &Broker,
    partition: &Arc<Partition>,
    bytes: usize,
    outcome: &AppendOutcome,
) {
    let metrics = &broker.metrics;
    if !outcome.appended.duplicate {
        let (first, last) = (outcome.appended.base_offset.0, outcome.appended.last_offset.0);
        let messages = u64::try_from(last - first + 1).unwrap_or(0);
        metrics.bytes_in.add(bytes as u64);
        metrics.messages_in.add(messages);
        partition.traffic.bytes_in.add(bytes as u64);
        partition.traffic.messages_in.add(messages);
    }
    if outcome.flush {
        broker.env().submit(Job::Flush(Arc::clone(partition)));
    }
}
