//! The unacknowledged records of one partition, and their sequence numbers.

use std::collections::VecDeque;
use std::time::Instant;

use ottla_protocol::ids::ProducerEpoch;
use ottla_protocol::records::{BatchBuilder, BatchOptions, Record, sequence_plus};

use super::batch::Batch;
use crate::failure::{Outcome, failed};

/// Batches in the order of their records. Only the first is ever in flight.
#[derive(Debug)]
pub(super) struct Queue {
    /// The options of the first batch.
    options: BatchOptions,
    closed: VecDeque<Batch>,
    closed_records: usize,
    closed_bytes: usize,
    open: Option<(BatchBuilder, BatchOptions)>,
    /// The leader's id; `None` if it must be looked up.
    pub(super) leader: Option<i32>,
    pub(super) is_in_flight: bool,
    /// The attempts to send the first batch; `None` until it is due.
    pub(super) attempts: Option<Attempts>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Attempts {
    pub(super) since: Instant,
    pub(super) retry_at: Option<Instant>,
    pub(super) failures: u32,
    pub(super) timeouts: u32,
}

impl Queue {
    pub(super) fn new(options: BatchOptions) -> Self {
        let (closed, closed_records, closed_bytes, open, leader, attempts) = Default::default();
        Self {
            options,
            closed,
            closed_records,
            closed_bytes,
            open,
            leader,
            is_in_flight: false,
            attempts,
        }
    }

    pub(super) fn records(&self) -> usize {
        self.closed_records + self.open.as_ref().map_or(0, |(builder, _)| builder.count())
    }

    /// The size of all batches before compression.
    pub(super) fn bytes(&self) -> usize {
        self.closed_bytes + self.open_bytes().unwrap_or(0)
    }

    pub(super) fn open_bytes(&self) -> Option<usize> {
        self.open.as_ref().map(|(builder, _)| builder.uncompressed_size())
    }

    pub(super) fn append(&mut self, mut record: Record<'_>) -> Outcome {
        let options = self.options_after(self.closed_records);
        let (builder, _) = self.open.get_or_insert_with(|| (BatchBuilder::new(options), options));
        record.offset = builder.next_offset();
        let appended = builder.append_record(&record).map_err(failed);
        self.open.take_if(|(builder, _)| builder.count() == 0);
        appended.map(drop)
    }

    /// Encodes the open batch, so that the next record starts another.
    pub(super) fn close_batch(&mut self) -> Outcome {
        if let Some((builder, options)) = self.open.take() {
            self.insert(self.closed.len(), Batch::new(builder, options)?);
        }
        Ok(())
    }

    /// Returns the first batch, ready to be sent.
    pub(super) fn first(&mut self) -> Outcome<Option<&Batch>> {
        if self.closed.is_empty() {
            self.close_batch()?;
        }
        if let Some(mut batch) = self.pop() {
            let encoded = batch.resequence(self.options);
            self.insert(0, batch);
            encoded?;
        }
        Ok(self.closed.front())
    }

    /// Removes the first batch, which the leader has appended. Returns its record count.
    pub(super) fn acknowledge(&mut self) -> usize {
        self.attempts = None;
        let count = self.pop().map_or(0, |batch| batch.count);
        self.options = self.options_after(count);
        count
    }

    /// Removes the first batch, which the leader has not appended. The next one gets its sequence.
    pub(super) fn reject(&mut self) -> Option<Batch> {
        self.attempts = None;
        self.pop()
    }

    /// Puts the halves of a rejected batch first.
    pub(super) fn split(&mut self, batch: &Batch) -> Outcome {
        batch.split()?.into_iter().rev().for_each(|half| self.insert(0, half));
        Ok(())
    }

    /// Restarts the sequence in a new epoch (KIP-360).
    pub(super) fn bump_epoch(&mut self) {
        if self.is_idempotent() {
            self.options.producer_epoch =
                ProducerEpoch(self.options.producer_epoch.0.wrapping_add(1));
            self.options.base_sequence = 0;
        }
    }

    /// Discards all records. The first batch may have been written, so no later one may reuse its sequence.
    pub(super) fn abandon(&mut self) {
        self.bump_epoch();
        *self = Self::new(self.options);
    }

    fn is_idempotent(&self) -> bool {
        self.options.producer_id.0 >= 0
    }

    fn options_after(&self, records: usize) -> BatchOptions {
        let mut options = self.options;
        if self.is_idempotent() {
            options.base_sequence =
                sequence_plus(options.base_sequence, i32::try_from(records).unwrap_or(i32::MAX));
        }
        options
    }

    fn insert(&mut self, index: usize, batch: Batch) {
        self.closed_records += batch.count;
        self.closed_bytes += batch.uncompressed_bytes;
        self.closed.insert(index, batch);
    }

    fn pop(&mut self) -> Option<Batch> {
        let batch = self.closed.pop_front()?;
        self.closed_records -= batch.count;
        self.closed_bytes -= batch.uncompressed_bytes;
        Some(batch)
    }
}
