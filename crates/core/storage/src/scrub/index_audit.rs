//! Compares a segment's time index and transaction index with its verified batches. Neither file has a checksum. The offset
//! index needs no audit, because a read confirms each entry that it uses.

use std::collections::BTreeMap;
use std::io;

use ottla_protocol::ids::{Offset, ProducerId, Timestamp};

use crate::disk::OpenMode;
use crate::index_file::{Entry as _, TimeEntry};
use crate::location::{LogLocation, ext};
use crate::producers::Producers;
use crate::scan::{Entry, Scanner};
use crate::txn_index::{self, AbortedTxn};
use crate::verify::{Extent, Transactions};

pub(super) struct IndexAudit {
    loc: LogLocation,
    extent: Extent,
    txn_len: u32,
    /// `None` before the first batch.
    files: Option<Files>,
    /// The number of time index entries that the batches have passed.
    passed_times: usize,
    has_early_time: bool,
    /// The largest timestamps so far. An emptied batch may keep one that the index lacks.
    largest_of_records: Timestamp,
    largest: Timestamp,
    transactions: Transactions<()>,
    /// The aborted transactions that the batches show.
    aborted: Vec<AbortedTxn>,
    /// For each abort marker, the highest last stable offset that its index entry may have.
    abort_markers: BTreeMap<(Offset, ProducerId), Offset>,
    next_offset: Offset,
    is_compacted: bool,
    /// Whether the producer snapshot at the base offset is still to be read, for the transactions that are open there.
    needs_snapshot: bool,
}

/// The entries of the indexes; `None` for a file that cannot be judged.
struct Files {
    times: Option<Vec<TimeEntry>>,
    /// The error means that the file has a wrong size or a malformed entry.
    aborted: Option<Result<Vec<AbortedTxn>, ()>>,
}

impl IndexAudit {
    /// Reads nothing.
    pub(super) fn new(loc: &LogLocation, extent: Extent, txn_len: u32, is_dense: bool) -> Self {
        Self {
            needs_snapshot: is_dense,
            loc: loc.clone(),
            extent,
            txn_len,
            files: None,
            passed_times: 0,
            has_early_time: false,
            largest_of_records: Timestamp::NONE,
            largest: Timestamp::NONE,
            transactions: Transactions::new(),
            aborted: Vec::new(),
            abort_markers: BTreeMap::new(),
            next_offset: extent.base,
            is_compacted: false,
        }
    }

    pub(super) fn observe(
        &mut self,
        scanner: &mut Scanner<'_>,
        position: u32,
        entry: &Entry,
    ) -> io::Result<()> {
        if std::mem::take(&mut self.needs_snapshot) {
            self.begin_open_transactions();
        }
        let files =
            self.files.get_or_insert_with(|| Files::read(&self.loc, self.extent, self.txn_len));
        if entry.header.is_none() {
            // The header of a compressed message lacks the timestamps of its records.
            files.times = None;
        }
        while let Some(time) = files.times.as_ref().and_then(|times| times.get(self.passed_times))
            && time.offset <= entry.last_offset
        {
            self.has_early_time |= time.timestamp < self.largest_of_records;
            self.passed_times += 1;
        }
        self.largest = self.largest.max(entry.max_timestamp);
        if !entry.is_empty() {
            self.largest_of_records = self.largest_of_records.max(entry.max_timestamp);
        }
        self.is_compacted |= entry.is_compacted() || entry.base_offset > self.next_offset;
        // The index may list transactions whose batches a padding has replaced.
        self.is_compacted |= entry.is_padding();
        self.next_offset = entry.next_offset();
        if let Some(abort) = self.transactions.observe(scanner, position, entry, ())? {
            let stable_end = self.transactions.first_open_offset().unwrap_or(entry.next_offset());
            self.abort_markers.insert((entry.base_offset, abort.producer_id), stable_end);
            self.aborted.extend(abort.txn);
        }
        Ok(())
    }

    fn begin_open_transactions(&mut self) {
        let bytes = read(&self.loc, self.extent.base, ext::SNAPSHOT, u64::MAX).unwrap_or_default();
        for state in Producers::from_snapshot(&bytes).iter().flat_map(Producers::iter) {
            if let Some(first_offset) = state.txn_first_offset {
                self.transactions.begin(state.producer_id, first_offset, ());
            }
        }
    }

    /// Names an index that contradicts the batches, once all of them were observed.
    pub(super) fn wrong_index(&self) -> Option<&'static str> {
        let files = self.files.as_ref()?;
        if files.times.as_ref().is_some_and(|times| !self.are_right_times(times)) {
            return Some("time index");
        }
        let is_right = files.aborted.as_ref()?.as_ref().is_ok_and(|all| self.are_right_aborts(all));
        (!is_right).then_some("transaction index")
    }

    fn are_right_times(&self, times: &[TimeEntry]) -> bool {
        let last = times.last().map_or(Timestamp::NONE, |time| time.timestamp);
        // Timestamp 0 can look like padding.
        let is_complete =
            self.extent.is_active || last.max(Timestamp(0)) >= self.largest_of_records;
        let is_sorted =
            times.is_sorted_by(|a, b| a.timestamp < b.timestamp && a.offset <= b.offset);
        is_complete && is_sorted && !self.has_early_time && last <= self.largest
    }

    fn are_right_aborts(&self, stored: &[AbortedTxn]) -> bool {
        let first_offsets = |all: &[AbortedTxn]| {
            BTreeMap::from_iter(
                all.iter().map(|txn| ((txn.last_offset, txn.producer_id), txn.first_offset)),
            )
        };
        let (listed, found) = (first_offsets(stored), first_offsets(&self.aborted));
        let lists_all =
            found.iter().all(|(marker, first)| listed.get(marker).is_some_and(|it| it <= first));
        // Compaction removes the records of a transaction, and later its marker.
        let is_explained = |(marker, first): (_, &Offset)| {
            self.abort_markers.contains_key(marker)
                && (*first < self.extent.base || found.get(marker) == Some(first))
        };
        // A read stops at an entry whose last stable offset is beyond it.
        let hides_others = |txn: &AbortedTxn| {
            let stable_end = self.abort_markers.get(&(txn.last_offset, txn.producer_id));
            stable_end.is_some_and(|end| txn.last_stable_offset > *end)
        };
        lists_all
            && !stored.iter().any(hides_others)
            && (self.is_compacted
                || self.next_offset < self.extent.end
                || listed.iter().all(is_explained))
    }
}

impl Files {
    fn read(loc: &LogLocation, extent: Extent, txn_len: u32) -> Self {
        // An entry is smaller than its batch, so the rest of a preallocated file is padding.
        let times_max = u64::from(extent.size);
        let times = read(loc, extent.base, ext::TIME_INDEX, times_max).map(|bytes| {
            let entries = bytes
                .as_chunks::<{ TimeEntry::SIZE as usize }>()
                .0
                .iter()
                .filter_map(|it| TimeEntry::decode(it, extent.base));
            // The active segment may have grown meanwhile.
            entries.filter(|time| !extent.is_active || time.offset < extent.end).collect()
        });
        let bytes = if txn_len == 0 {
            Some(Vec::new())
        } else {
            read(loc, extent.base, ext::TXN_INDEX, txn_len.into())
        };
        let aborted = bytes.map(|bytes| {
            let is_whole =
                bytes.len() == txn_len as usize && txn_len.is_multiple_of(txn_index::ENTRY_LEN);
            txn_index::decode_all(&bytes, &loc.dir).ok().filter(|_| is_whole).ok_or(())
        });
        Self { times, aborted }
    }
}

/// Reads the written part of a file, which is empty if the file is missing. Returns `None` after another error.
fn read(loc: &LogLocation, base: Offset, ext: &str, bytes_max: u64) -> Option<Vec<u8>> {
    let file = match loc.disk.open(&loc.path(base, ext), OpenMode::Read) {
        Err(error) if error.kind() == io::ErrorKind::NotFound && ext == ext::TXN_INDEX => {
            return Some(Vec::new());
        }
        opened => opened.ok()?,
    };
    let len = if ext == ext::TXN_INDEX { file.len() } else { file.data_end() };
    let mut bytes = vec![0; usize::try_from(len.ok()?.min(bytes_max)).ok()?];
    let read = file.read_uncached(&mut bytes, 0).ok()?;
    bytes.truncate(read);
    Some(bytes)
}
