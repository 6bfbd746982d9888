//! Walks through the batches of one read, and tells an [`Acquisition`] which offsets have a record to deliver.
//!
//! The others are archived before any member acquires them: not every client acknowledges an offset for which it
//! receives no record.

use std::io;

use ottla_coordinator::Acquisition;
use ottla_protocol::ids::Offset;
use ottla_protocol::records::BatchHeader;
use ottla_storage::AbortedTxn;

use super::batch_indexes::Indexer;
use super::batches::{Batches, Entry};

/// The maximum batches that one fetch reads from a partition.
const BATCHES_MAX: usize = 1_000;

/// The result of one read.
pub(super) struct Scan<'a> {
    pub(super) batches: &'a Batches,
    /// The aborted transactions whose records the group does not receive.
    pub(super) aborted: &'a [AbortedTxn],
    /// The offset at which the read began.
    pub(super) first_offset: i64,
    /// The distance to the next available record beyond which a new read is cheaper than walking there.
    pub(super) distance_max: i64,
}

impl Scan<'_> {
    /// Returns the batches that contain acquired records. Fails only if there are none.
    pub(super) fn run(
        &self,
        acquisition: &mut Acquisition<'_>,
        indexer: &Indexer<'_>,
    ) -> io::Result<Vec<Entry>> {
        let mut used = Vec::new();
        match self.walk(acquisition, indexer, &mut used) {
            Err(error) if used.is_empty() => Err(error),
            Ok(()) | Err(_) => Ok(used),
        }
    }

    fn walk(
        &self,
        acquisition: &mut Acquisition<'_>,
        indexer: &Indexer<'_>,
        used: &mut Vec<Entry>,
    ) -> io::Result<()> {
        let mut position = 0;
        let mut offset = self.first_offset;
        for _ in 0..BATCHES_MAX {
            let Some(entry) = self.batches.entry_at(position)? else { break };
            // Compaction has removed the batches in between.
            acquisition.skip(offset, entry.header.base_offset.0 - 1);
            let before = acquisition.total();
            self.offer(&entry, acquisition, indexer)?;
            position = entry.bytes.end;
            offset = offset.max(entry.header.next_offset().0);
            if acquisition.total() > before {
                used.push(entry);
            }
            let is_near = |next: i64| next - offset <= self.distance_max;
            if !acquisition.next_offset(offset).is_some_and(is_near)
                || indexer.has_spent_inline_budget()
            {
                break;
            }
        }
        Ok(())
    }

    fn offer(
        &self,
        entry: &Entry,
        acquisition: &mut Acquisition<'_>,
        indexer: &Indexer<'_>,
    ) -> io::Result<()> {
        let header = &entry.header;
        let last = header.last_offset().0;
        if header.is_control() || header.records_count == 0 || self.is_aborted(header) {
            acquisition.skip(header.base_offset.0, last);
            return Ok(());
        }
        let next_within = |acquisition: &Acquisition<'_>, offset| {
            acquisition.next_offset(offset).filter(|next| *next <= last)
        };
        let Some(mut offset) = next_within(acquisition, header.base_offset.0) else {
            return Ok(());
        };
        // A complete batch has `last_offset_delta + 1` records. If it has fewer, an index shows which ones remain.
        let has_gaps = header.records_count <= header.last_offset_delta;
        let index = if has_gaps { indexer.index(self.batches, entry)? } else { None };
        let Some(index) = index else {
            acquisition.take(offset, last);
            return Ok(());
        };
        loop {
            let run = index.run_at(Offset(offset));
            if run.has_records {
                acquisition.take(offset, run.last.0);
            } else {
                acquisition.skip(offset, run.last.0);
            }
            let Some(next) = next_within(acquisition, run.last.0 + 1) else { return Ok(()) };
            offset = next;
        }
    }

    fn is_aborted(&self, header: &BatchHeader) -> bool {
        header.is_transactional()
            && self.aborted.iter().any(|txn| {
                txn.producer_id == header.producer_id
                    && (txn.first_offset..=txn.last_offset).contains(&header.base_offset)
            })
    }
}
