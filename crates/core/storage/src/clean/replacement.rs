//! The segments that replace one group of compacted segments.
//!
//! A group normally becomes one segment. But a rewritten batch can be larger than the original,
//! because of its delete horizon, its compression level or its conversion from an old format. If
//! the next batch would exceed the size limit of a segment, it starts another one. The cleaner just
//! continues, so it filters each batch once.

use ottla_protocol::ids::Offset;

use super::output::Output;
use super::work::Source;
use crate::error::StorageError;
use crate::scan::Entry;
use crate::txn_index::AbortedTxn;

/// The segments that a compaction is writing for one group. Each begins where the previous one ends.
pub(crate) struct Replacement {
    /// Whether the segments differ from the group in any batch, or were split.
    pub(super) changed: bool,
    /// The segments before `last`, which are complete and synced.
    full: Vec<Output>,
    last: Output,
    /// The offset after the last written batch.
    next_offset: Offset,
    bytes_max: u32,
    /// The base offsets of the group's segments that have a transaction index.
    txn_indexes: Vec<Offset>,
}

impl Replacement {
    /// Starts the replacement of `sources` with the empty segment `first`.
    pub(super) fn new(first: Output, sources: &[Source], bytes_max: u32) -> Self {
        let indexed = sources.iter().filter(|source| source.txn_len > 0);
        Self {
            changed: false,
            full: Vec::new(),
            next_offset: first.base,
            last: first,
            bytes_max,
            txn_indexes: indexed.map(|source| source.base).collect(),
        }
    }

    /// Returns all segments in offset order.
    pub(super) fn segments(&self) -> impl Iterator<Item = &Output> {
        self.full.iter().chain([&self.last])
    }

    pub(super) fn first(&self) -> &Output {
        self.full.first().unwrap_or(&self.last)
    }

    pub(super) const fn last(&self) -> &Output {
        &self.last
    }

    /// Whether there is more than one segment.
    pub(super) const fn is_split(&self) -> bool {
        !self.full.is_empty()
    }

    /// Returns the total size of the transaction indexes in bytes.
    pub(super) fn txn_len(&self) -> u64 {
        self.segments().map(|segment| u64::from(segment.txn_len())).sum()
    }

    /// Appends a batch, in a new segment if it does not fit into the last one.
    pub(super) fn push(&mut self, entry: &Entry, bytes: &[u8]) -> Result<(), StorageError> {
        let size = self.last.size();
        if size > 0 && size + bytes.len() as u64 > u64::from(self.bytes_max) {
            self.roll()?;
        }
        self.next_offset = entry.next_offset();
        self.last.push(entry, bytes)
    }

    /// Adds the transaction index entry of the abort marker that was appended last.
    pub(super) fn push_aborted(&mut self, txn: &AbortedTxn) -> Result<(), StorageError> {
        self.last.push_aborted(txn)
    }

    /// Writes and syncs what remains, so that the segments can be installed.
    pub(super) fn finish(&mut self) -> Result<(), StorageError> {
        self.last.finish()
    }

    /// Deletes the `.cleaned` files of all segments.
    pub(super) fn remove(&self) {
        self.segments().for_each(Output::remove);
    }

    /// Starts a segment directly after the last batch. If an old segment had its base offset in a gap
    /// between two new ones, recovery would not see that it was replaced.
    fn roll(&mut self) -> Result<(), StorageError> {
        self.last.finish()?;
        let base = self.next_offset;
        let next = self.last.create_next(base, self.txn_indexes.contains(&base))?;
        self.full.push(std::mem::replace(&mut self.last, next));
        self.changed = true;
        Ok(())
    }
}
