//! Verifies the segments of a compaction pass before the pass changes any of them, and confirms their aborted transactions.
//!
//! Compaction would make a wrong offset or a lost range permanent, and would destroy the evidence. With a wrong
//! transaction index, it would keep aborted values and delete committed ones.

use std::collections::{BTreeMap, VecDeque};

use ottla_protocol::ids::{Offset, ProducerId, Timestamp};

use crate::disk::OpenMode;
use crate::epochs::EpochCache;
use crate::error::{Context, StorageError};
use crate::location::{LogLocation, ext};
use crate::scan::{Entry, SCAN_CHUNK, Scanner};
use crate::segment::Segment;
use crate::txn_index::{self, AbortedTxn};
use crate::verify::{Cursor, DamageKind, Extent, Transactions};

pub(super) struct Verification {
    /// The segments that remain, up to the log end, with the sizes of their transaction indexes.
    segments: VecDeque<(Extent, u32)>,
    /// The place in the current segment, and that segment's transaction index.
    current: Option<(Cursor, Vec<AbortedTxn>)>,
    epochs: EpochCache,
    /// The pass compacts the offsets below this one. Later batches are read only to find markers.
    upper_bound: Offset,
    log_start: Offset,
    transactions: Transactions<()>,
    /// The offset of each producer's latest marker.
    markers: BTreeMap<ProducerId, Offset>,
    /// The first batch of each open transaction. Unlike in `transactions`, an empty batch counts: it needs its marker too.
    first_batches: BTreeMap<ProducerId, Offset>,
    /// The aborted transactions so far, in marker order.
    pub(super) aborted: Vec<AbortedTxn>,
}

impl Verification {
    pub(super) fn new(
        segments: VecDeque<(Extent, u32)>,
        epochs: EpochCache,
        log_start: Offset,
        upper_bound: Offset,
    ) -> Self {
        let mut transactions = Transactions::new();
        transactions.await_only_below(upper_bound);
        Self {
            segments,
            current: None,
            epochs,
            upper_bound,
            log_start,
            transactions,
            markers: BTreeMap::new(),
            first_batches: BTreeMap::new(),
            aborted: Vec::new(),
        }
    }

    /// Verifies about `budget` bytes. Returns their number, or `None` once the verification is complete.
    pub(super) fn step(
        &mut self,
        loc: &LogLocation,
        budget: u64,
    ) -> Result<Option<u64>, StorageError> {
        let next = self.current.take().or_else(|| {
            let (extent, txn_len) = self.segments.pop_front()?;
            let is_needed = self.needs(extent.base);
            is_needed.then(|| (Cursor::at_start(extent), listed_aborts(loc, extent.base, txn_len)))
        });
        let Some((mut cursor, listed)) = next.filter(|(cursor, _)| self.needs(cursor.expected))
        else {
            return Ok(None);
        };
        let (start, path) = (cursor.position, loc.path(cursor.extent.base, ext::LOG));
        let file = loc.open(&path, OpenMode::Read)?;
        let mut scanner = Scanner::new(&*file, start, cursor.extent.size, SCAN_CHUNK);
        while !cursor.is_at_end()
            && self.needs(cursor.expected)
            && u64::from(cursor.position - start) < budget
        {
            let before = cursor;
            let verified = cursor.advance(&mut scanner, &self.epochs, Offset::NONE);
            let entry = verified.context("read", &path)?.map_err(|it| before.damage(loc, it))?;
            let found = self.transactions.observe(&mut scanner, before.position, &entry, ());
            if let Some(abort) = found.context("read", &path)? {
                self.on_abort(abort.producer_id, entry.base_offset, &listed);
            }
            self.track(&entry);
        }
        if cursor.is_at_end() {
            self.check_end(loc, &cursor)?;
        } else {
            self.current = Some((cursor, listed));
        }
        Ok(Some((cursor.position - start).into()))
    }

    fn needs(&self, offset: Offset) -> bool {
        offset < self.upper_bound || self.transactions.awaits_marker()
    }

    fn track(&mut self, entry: &Entry) {
        let Some(header) = &entry.header else { return };
        if entry.is_padding() {
            self.first_batches.clear();
        } else if header.is_control() {
            self.markers.insert(header.producer_id, header.base_offset);
            self.first_batches.remove(&header.producer_id);
        } else if header.is_transactional() {
            self.first_batches.entry(header.producer_id).or_insert(header.base_offset);
        }
    }

    /// Keeps the index entry of an abort marker if the batches agree with it. It may know of records that are gone.
    fn on_abort(&mut self, producer_id: ProducerId, marker: Offset, listed: &[AbortedTxn]) {
        let first_batch = self.first_batches.get(&producer_id).copied();
        let previous_marker = self.markers.get(&producer_id).copied().unwrap_or(Offset::NONE);
        let first_seen = first_batch.unwrap_or(marker);
        let stable_end = self.transactions.first_open_offset().unwrap_or(marker.plus(1));
        let at = listed.partition_point(|txn| txn.last_offset < marker);
        let confirmed = listed.get(at).filter(|txn| {
            (txn.producer_id, txn.last_offset) == (producer_id, marker)
                && (previous_marker.plus(1)..=first_seen).contains(&txn.first_offset)
                && txn.last_stable_offset <= stable_end
        });
        let derived = first_batch.map(|first_offset| AbortedTxn {
            producer_id,
            first_offset,
            last_offset: marker,
            last_stable_offset: stable_end,
        });
        self.aborted.extend(confirmed.copied().or(derived));
    }

    /// Fails if records are provably missing behind the segment, or if it stands for a lost one.
    fn check_end(&self, loc: &LogLocation, cursor: &Cursor) -> Result<(), StorageError> {
        let Cursor { extent, expected, .. } = *cursor;
        if extent.end <= self.log_start || !extent.suspects_gap_from(expected) {
            return Ok(());
        }
        let segment = Segment::existing(extent.base, extent.size, Timestamp::NONE);
        if segment.proves_gap(loc, cursor)? {
            return Err(cursor.gap(loc, DamageKind::Missing));
        }
        if extent.is_inferred { Err(cursor.gap(loc, DamageKind::Gap)) } else { Ok(()) }
    }
}

/// Returns the entries of a transaction index, or none if it is damaged. The markers then replace them.
fn listed_aborts(loc: &LogLocation, base: Offset, txn_len: u32) -> Vec<AbortedTxn> {
    if txn_len == 0 { Vec::new() } else { txn_index::read(loc, base).unwrap_or_default() }
}
