//! Coalesces Produce requests that arrive together on one connection into one write per partition.
//!
//! These requests form a burst. Each is decoded and authorized separately, adds its batches to the burst and
//! is parked. Polling the first request appends the batches of all of them. A burst never waits for more
//! requests, and each batch gets the same result as if it were appended alone.
//!
//! A request stays out of the burst if it is transactional or conditional, has `acks=0`, needs a slow
//! recompression, or a request quota is set. Duplicates, segment rolls and full disks make the burst append batch
//! by batch.

use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::ids::Now;
use ottla_replication::partition::{AppendOutcome, Partition};
use ottla_storage::ValidatedBatch;

use crate::log::LogManager;
use crate::log::append::{BatchValidator, Failure};

/// The size at which a `Run` of batches is written. It bounds the memory that converted batches hold.
const RUN_BYTES_MAX: usize = 256 << 10;

/// The result of appending a batch.
pub(super) type Outcome = Result<AppendOutcome, Box<Failure>>;

/// The batches of Produce requests that arrived together, from at most [`crate::IN_FLIGHT_MAX`] requests.
#[derive(Default)]
pub(super) struct Burst {
    pending: Vec<PendingBatch>,
    /// The append results, by [`BatchIndex`].
    outcomes: Vec<Option<Outcome>>,
}

/// Identifies a batch within its burst.
#[derive(Clone, Copy)]
pub(super) struct BatchIndex(usize);

struct PendingBatch {
    partition: Arc<Partition>,
    records: Bytes,
    /// The version of the Produce request that carried the batch.
    version: i16,
    index: BatchIndex,
}

/// Consecutive batches of one partition that can be appended in one write.
#[derive(Default)]
struct Run<'a> {
    batches: Vec<ValidatedBatch<'a>>,
    sources: Vec<&'a PendingBatch>,
    bytes: usize,
}

impl Burst {
    /// Returns the number of batches added, including those already appended.
    pub(super) fn len(&self) -> usize {
        self.outcomes.len()
    }

    /// Adds a non-transactional batch.
    pub(super) fn add(
        &mut self,
        partition: Arc<Partition>,
        records: Bytes,
        version: i16,
    ) -> BatchIndex {
        let index = BatchIndex(self.outcomes.len());
        self.outcomes.push(None);
        self.pending.push(PendingBatch { partition, records, version, index });
        index
    }

    /// Removes and returns a batch's result; `None` before [`Burst::append`].
    pub(super) fn take(&mut self, index: BatchIndex) -> Option<Outcome> {
        self.outcomes.get_mut(index.0)?.take()
    }

    /// Appends the pending batches, in arrival order within each partition.
    pub(super) fn append(&mut self, logs: &LogManager, now: Now) {
        let mut pending = std::mem::take(&mut self.pending);
        pending.sort_by_key(|entry| (entry.partition.name.topic_id, entry.partition.name.index));
        let mut run = Run::default();
        let mut validator = BatchValidator::default();
        for entry in &pending {
            match logs.validate(
                &mut validator,
                &entry.records,
                &entry.partition,
                entry.version,
                now,
            ) {
                Ok(batch) => {
                    if !run.accepts(&entry.partition, &batch) {
                        self.append_run(logs, &std::mem::take(&mut run), now);
                    }
                    run.bytes += batch.size();
                    run.batches.push(batch);
                    run.sources.push(entry);
                }
                Err(error) => self.complete(logs, entry, Err(Box::new(Failure::Invalid(error)))),
            }
        }
        self.append_run(logs, &run, now);
    }

    fn append_run(&mut self, logs: &LogManager, run: &Run<'_>, now: Now) {
        let Some(PendingBatch { partition, .. }) = run.sources.first() else { return };
        // If an earlier batch of this producer may have been rejected, these must not overtake its retry, and only
        // `append_in_order` checks that.
        let together = match run.batches.first() {
            Some(first) if logs.rejections.may_reject(partition, first.header(), now.monotonic) => {
                Vec::new()
            }
            // After an error, the single appends below give each batch its own result.
            _ => partition.append_together(&run.batches, now).unwrap_or_default(),
        };
        let mut outcomes = together.into_iter();
        for (batch, source) in run.batches.iter().zip(&run.sources) {
            let outcome = match outcomes.next() {
                Some(outcome) => Ok(outcome),
                None => logs
                    .append_in_order(partition, batch, source.version, None, now)
                    .map_err(Box::new),
            };
            self.complete(logs, source, outcome);
        }
    }

    fn complete(&mut self, logs: &LogManager, source: &PendingBatch, outcome: Outcome) {
        if let Ok(outcome) = &outcome {
            logs.after_append(&source.partition, source.records.len(), outcome);
        }
        if let Some(slot) = self.outcomes.get_mut(source.index.0) {
            *slot = Some(outcome);
        }
    }
}

impl Run<'_> {
    fn accepts(&self, partition: &Arc<Partition>, batch: &ValidatedBatch<'_>) -> bool {
        self.bytes < RUN_BYTES_MAX
            && self.sources.last().is_some_and(|last| Arc::ptr_eq(&last.partition, partition))
            && self.batches.last().is_some_and(|last| batch.continues(last))
    }
}
