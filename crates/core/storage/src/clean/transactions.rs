//! Tracks transactions while compaction scans a log, to identify aborted batches and obsolete
//! markers, like Kafka's `CleanedTransactionMetadata`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ottla_protocol::ids::{Offset, ProducerId};
use ottla_protocol::records::{BatchHeader, BatchView};

use crate::marker::{is_mirrored_marker, marker_of};
use crate::producers::TxnEnd;
use crate::txn_index::AbortedTxn;

/// The state of the transactions at the offset that the cleaner is reading. The cleaner reads only
/// below the last stable offset, so the outcome of every transaction is known.
#[derive(Default)]
pub(crate) struct Transactions {
    /// The aborted transactions that the cleaner has not reached yet, sorted by first offset.
    upcoming: VecDeque<AbortedTxn>,
    /// The aborted transactions that are ongoing at the offset that the cleaner is reading. The
    /// flag is true once the cleaner has read a batch of the transaction.
    aborted: BTreeMap<ProducerId, (AbortedTxn, bool)>,
    /// The producers for which the cleaner has read a batch of a committed transaction, but not yet
    /// the commit marker.
    committed: BTreeSet<ProducerId>,
    /// Whether the cleaner has read a record since the last mirrored marker.
    has_unmarked_records: bool,
}

/// Whether compaction must retain a control batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Control {
    /// The control batch must be retained. For an abort marker, the value is the entry to write to
    /// the compacted segment's transaction index.
    Needed(Option<AbortedTxn>),
    /// The control batch is no longer needed, because it is empty or compaction has removed all
    /// batches of its transaction.
    Obsolete,
    /// The control batch is a mirrored marker after records, which may be those of its transaction on the source.
    /// Only its timestamp is needed.
    Timestamp,
}

impl Transactions {
    /// Creates the transaction state for reading the log from offset `from`.
    pub(crate) fn new(aborted: &[AbortedTxn], from: Offset) -> Self {
        let mut upcoming: Vec<AbortedTxn> =
            aborted.iter().filter(|txn| txn.last_offset >= from).copied().collect();
        upcoming.sort_by_key(|txn| (txn.first_offset, txn.last_offset));
        Self { upcoming: upcoming.into(), ..Self::default() }
    }

    /// Observes a data batch, and returns whether its transaction was aborted.
    pub(crate) fn on_data(&mut self, header: &BatchHeader) -> bool {
        self.begin_up_to(header.last_offset());
        if !header.is_transactional() {
            self.has_unmarked_records |= header.records_count > 0;
            return false;
        }
        match self.aborted.get_mut(&header.producer_id) {
            Some((txn, has_batch)) if txn.last_offset > header.last_offset() => {
                *has_batch = true;
                true
            }
            _ => {
                self.committed.insert(header.producer_id);
                false
            }
        }
    }

    /// Observes a control batch, and returns whether it must be retained.
    pub(crate) fn on_control(&mut self, batch: &BatchView<'_>) -> Control {
        let header = batch.header();
        self.begin_up_to(header.last_offset());
        if header.records_count == 0 {
            return Control::Obsolete;
        }
        match marker_of(batch).map(|marker| marker.end) {
            None if is_mirrored_marker(batch) => {
                if std::mem::take(&mut self.has_unmarked_records) {
                    Control::Timestamp
                } else {
                    Control::Obsolete
                }
            }
            None => Control::Needed(None),
            Some(TxnEnd::Abort) => match self.aborted.remove(&header.producer_id) {
                Some((txn, true)) => Control::Needed(Some(txn)),
                _ => Control::Obsolete,
            },
            Some(TxnEnd::Commit) if self.committed.remove(&header.producer_id) => {
                Control::Needed(None)
            }
            Some(TxnEnd::Commit) => Control::Obsolete,
        }
    }

    fn begin_up_to(&mut self, offset: Offset) {
        while let Some(txn) = self.upcoming.pop_front_if(|txn| txn.first_offset <= offset) {
            // Replace the producer's previous aborted transaction if it has ended, even if the
            // cleaner did not read its abort marker.
            match self.aborted.get(&txn.producer_id) {
                Some((open, _)) if open.last_offset >= txn.first_offset => {}
                _ => drop(self.aborted.insert(txn.producer_id, (txn, false))),
            }
        }
    }
}
