//! Produce requests of one connection that arrived together: the batches of a partition take one write.
//!
//! Each request is decoded and authorized by itself, leaves its batches here and is parked. The first one that is polled
//! appends them all. Nothing waits for a request that has not arrived, and every batch ends as it would have by itself.

use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::ids::Now;
use ottla_replication::partition::{AppendOutcome, Partition};
use ottla_storage::ValidatedBatch;

use crate::log::LogManager;
use crate::log::append::{BatchValidator, Failure};

/// A run is written when it has so many bytes: batches that are converted hold memory until then.
const RUN_BYTES_MAX: usize = 256 << 10;

/// What became of a batch. Batches that were written together fail together.
pub(crate) type Outcome = Result<AppendOutcome, Arc<Failure>>;

/// The batches of at most [`crate::request::connection::IN_FLIGHT_MAX`] requests.
#[derive(Default)]
pub(crate) struct Burst {
    waiting: Vec<Waiting>,
    /// By ticket.
    outcomes: Vec<Option<Outcome>>,
}

/// Names a batch of a burst.
#[derive(Clone, Copy)]
pub(crate) struct Ticket(usize);

struct Waiting {
    partition: Arc<Partition>,
    records: Bytes,
    /// Of its request.
    version: i16,
    ticket: Ticket,
}

/// Batches of one partition, of which each continues the one before.
#[derive(Default)]
struct Run<'a> {
    batches: Vec<ValidatedBatch<'a>>,
    sources: Vec<&'a Waiting>,
    bytes: usize,
}

impl Burst {
    /// How many batches were added.
    pub(crate) fn len(&self) -> usize {
        self.outcomes.len()
    }

    /// Adds a batch that belongs to no transaction.
    pub(crate) fn add(
        &mut self,
        partition: Arc<Partition>,
        records: Bytes,
        version: i16,
    ) -> Ticket {
        let ticket = Ticket(self.outcomes.len());
        self.outcomes.push(None);
        self.waiting.push(Waiting { partition, records, version, ticket });
        ticket
    }

    /// What [`Burst::append`] made of a batch, once.
    pub(crate) fn take(&mut self, ticket: Ticket) -> Option<Outcome> {
        self.outcomes.get_mut(ticket.0)?.take()
    }

    /// Appends the batches that wait, those of a partition in the order of their arrival.
    pub(crate) fn append(&mut self, logs: &LogManager, now: Now) {
        let mut waiting = std::mem::take(&mut self.waiting);
        waiting.sort_by_key(|one| (one.partition.name.topic_id, one.partition.name.index));
        let mut run = Run::default();
        let mut validator = BatchValidator::default();
        for one in &waiting {
            let rules = one.partition.produce_rules(one.version);
            match logs.validate(&mut validator, &one.records, &rules, now) {
                Ok(batch) => {
                    if !run.takes(&one.partition, &batch) {
                        self.append_run(logs, &std::mem::take(&mut run), now);
                    }
                    run.bytes += batch.size();
                    run.batches.push(batch);
                    run.sources.push(one);
                }
                Err(error) => self.end(logs, one, Err(Arc::new(Failure::Invalid(error)))),
            }
        }
        self.append_run(logs, &run, now);
    }

    fn append_run(&mut self, logs: &LogManager, run: &Run<'_>, now: Now) {
        let Some(Waiting { partition, .. }) = run.sources.first() else { return };
        let refused = |error| Arc::new(Failure::Rejected(error));
        let mut together =
            partition.append_together(&run.batches, now).map(Vec::into_iter).map_err(refused);
        for (batch, source) in run.batches.iter().zip(&run.sources) {
            let outcome = match together.as_mut().map(Iterator::next) {
                Ok(Some(outcome)) => Ok(outcome),
                Ok(None) => partition.append(batch, None, now).map_err(refused),
                Err(failure) => Err(Arc::clone(failure)),
            };
            self.end(logs, source, outcome);
        }
    }

    fn end(&mut self, logs: &LogManager, source: &Waiting, outcome: Outcome) {
        if let Ok(outcome) = &outcome {
            logs.after_append(&source.partition, source.records.len(), outcome);
        }
        if let Some(slot) = self.outcomes.get_mut(source.ticket.0) {
            *slot = Some(outcome);
        }
    }
}

impl Run<'_> {
    fn takes(&self, partition: &Arc<Partition>, batch: &ValidatedBatch<'_>) -> bool {
        self.bytes < RUN_BYTES_MAX
            && self.sources.last().is_some_and(|last| Arc::ptr_eq(&last.partition, partition))
            && self.batches.last().is_some_and(|last| batch.continues(last))
    }
}
