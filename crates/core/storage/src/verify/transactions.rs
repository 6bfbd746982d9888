//! Derives the outcomes of transactions from consecutive verified batches.

use std::collections::BTreeMap;
use std::io;

use ottla_protocol::ids::{Offset, ProducerId};
use ottla_protocol::records::BATCH_HEADER_LEN;

use crate::marker::parse_marker;
use crate::producers::TxnEnd;
use crate::scan::{Entry, Scanner};
use crate::txn_index::AbortedTxn;

/// The transactions that have records among the observed batches. `P` is the caller's name for the place of a batch.
pub(crate) struct Transactions<P> {
    /// The first observed offset and its place, for each transaction without a marker so far.
    open: BTreeMap<ProducerId, (Offset, P)>,
    /// The transactions that have begun below this offset and are still open.
    open_below: usize,
    bound: Offset,
}

/// An observed abort marker.
pub(crate) struct Abort {
    pub(crate) producer_id: ProducerId,
    /// `None` if no batch of the transaction was observed. Its first offset is that of the first observed batch.
    pub(crate) txn: Option<AbortedTxn>,
}

impl<P: Copy> Transactions<P> {
    pub(crate) const fn new() -> Self {
        Self { open: BTreeMap::new(), open_below: 0, bound: Offset(i64::MAX) }
    }

    /// Observes the verified batch at `position`.
    pub(crate) fn observe(
        &mut self,
        scanner: &mut Scanner<'_>,
        position: u32,
        entry: &Entry,
        place: P,
    ) -> io::Result<Option<Abort>> {
        if entry.is_padding() {
            self.open.clear();
            self.open_below = 0;
        }
        let is_relevant = entry.header.filter(|it| it.is_transactional() && it.has_producer_id());
        let Some(header) = is_relevant.filter(|_| !entry.is_empty()) else { return Ok(None) };
        let producer_id = header.producer_id;
        if !header.is_control() {
            self.begin(producer_id, entry.base_offset, place);
            return Ok(None);
        }
        let payload =
            scanner.read_entry(position, entry)?.get(BATCH_HEADER_LEN..).unwrap_or_default();
        let Some(marker) = parse_marker(&header, payload) else { return Ok(None) };
        let mut txn = None;
        if let Some((first_offset, _)) = self.open.remove(&producer_id) {
            self.open_below -= usize::from(first_offset < self.bound);
            let (last_offset, last_stable_offset) = (entry.base_offset, first_offset);
            txn = Some(AbortedTxn { producer_id, first_offset, last_offset, last_stable_offset });
        }
        Ok((marker.end == TxnEnd::Abort).then_some(Abort { producer_id, txn }))
    }

    /// Opens a producer's transaction, unless it has one.
    pub(crate) fn begin(&mut self, producer_id: ProducerId, first_offset: Offset, place: P) {
        self.open.entry(producer_id).or_insert_with(|| {
            self.open_below += usize::from(first_offset < self.bound);
            (first_offset, place)
        });
    }

    /// Makes [`Self::awaits_marker`] ignore the transactions that begin at or above `bound`.
    pub(crate) fn await_only_below(&mut self, bound: Offset) {
        if bound < self.bound {
            self.await_below(bound);
        }
    }

    /// Like [`Self::await_only_below`], but may also raise the bound.
    pub(crate) fn await_below(&mut self, bound: Offset) {
        self.bound = bound;
        self.open_below = self.open.values().filter(|(first, _)| *first < bound).count();
    }

    pub(crate) const fn awaits_marker(&self) -> bool {
        self.open_below > 0
    }

    /// Forgets the awaited transactions at the log end. They count as committed, as they do without a check.
    pub(crate) fn give_up(&mut self) {
        self.open.retain(|_, (first, _)| *first >= self.bound);
        self.open_below = 0;
    }

    /// The first offset whose outcome is unknown.
    pub(crate) fn first_open_offset(&self) -> Option<Offset> {
        self.open.values().map(|(first, _)| *first).min()
    }

    /// The place of the first batch whose outcome is unknown.
    pub(crate) fn first_open(&self) -> Option<P> {
        self.open.values().min_by_key(|(first, _)| *first).map(|(_, place)| *place)
    }
}
