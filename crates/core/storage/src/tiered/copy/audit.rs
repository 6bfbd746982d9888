//! Checks a segment for damage that no CRC reveals. Its upload would make that permanent.

use bytes::Bytes;
use ottla_protocol::ids::{Offset, Timestamp};

use super::SegmentCopy;
use crate::error::{Context, StorageError};
use crate::location::ext;
use crate::producers::TxnEnd;
use crate::scan::{SCAN_CHUNK, Scanner, Step};
use crate::segment::can_reach;
use crate::txn_index::{self, AbortedTxn};
use crate::verify::contradicting_epoch;

/// The findings of [`SegmentCopy::audit`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SegmentAudit {
    /// The rebuilt transaction index, if the batches contradict the stored one.
    pub transactions: Option<Bytes>,
    /// The first offset that is missing before the next segment, unless the segment looks compacted.
    pub missing_from: Option<Offset>,
    /// The first offset of a batch whose leader epoch differs from the checkpoint's.
    pub wrong_epoch_at: Option<Offset>,
    /// The largest timestamp, if the time index understates it. The copy would then expire too early.
    pub max_timestamp: Option<Timestamp>,
}

impl SegmentCopy {
    /// Reads the batch headers.
    ///
    /// # Errors
    /// A read failed, or the log was truncated.
    pub fn audit(&self) -> Result<SegmentAudit, StorageError> {
        let mut producers = self.producers_at(self.base)?;
        let path = self.loc.path(self.base, ext::LOG);
        let mut scanner = Scanner::new(self.files.log.as_ref(), 0, self.size_bytes, SCAN_CHUNK);
        let (mut aborted, mut wrong_epoch_at) = (Vec::new(), None);
        let mut next = self.base;
        let mut is_compacted = false;
        let mut max_timestamp = self.max_timestamp;
        while let Step::Entry { position, entry } = scanner.step_headers().context("read", &path)? {
            is_compacted |= entry.base_offset > next || entry.is_compacted();
            if self.verifies_epochs && contradicting_epoch(&self.epochs, &entry).is_some() {
                wrong_epoch_at.get_or_insert(entry.base_offset);
            }
            next = entry.next_offset();
            max_timestamp = max_timestamp.max(entry.max_timestamp);
            if entry.header.is_some_and(|header| header.is_transactional())
                && let Some(txn) =
                    scanner.replay(position, &entry, &mut producers).context("read", &path)?
            {
                producers.on_high_watermark(next);
                if txn.end == TxnEnd::Abort {
                    aborted.push(producers.index_entry(&txn));
                }
            }
        }
        let is_index_right = self.lists(&aborted)?;
        self.check_intact()?;
        let may_be_lost = !is_compacted && can_reach(self.base, self.next);
        Ok(SegmentAudit {
            transactions: (!is_index_right)
                .then(|| aborted.iter().flat_map(AbortedTxn::encode).collect()),
            wrong_epoch_at,
            missing_from: (next < self.next && may_be_lost).then_some(next),
            max_timestamp: (max_timestamp > self.max_timestamp).then_some(max_timestamp),
        })
    }

    /// Whether the transaction index agrees with the `derived` entries. Without the producer snapshot at the segment's base
    /// offset, those may lack the transactions that began in deleted segments.
    fn lists(&self, derived: &[AbortedTxn]) -> Result<bool, StorageError> {
        let stored = match self.files.txn_index.as_deref().map(|file| self.read_txn_index(file)) {
            None => Ok(Vec::new()),
            Some(bytes) => bytes.and_then(|bytes| txn_index::decode_all(&bytes, &self.loc.dir)),
        };
        let stored = match stored {
            Err(StorageError::Corrupt { .. }) => return Ok(false),
            stored => stored?,
        };
        let is_exact = self.nearest_snapshot(self.base)?.0 == self.base;
        let is_listed = |txn: &AbortedTxn| {
            let at = stored.partition_point(|it| it.last_offset < txn.last_offset);
            stored.get(at).is_some_and(|it| {
                (it.producer_id, it.last_offset) == (txn.producer_id, txn.last_offset)
                    && it.first_offset <= txn.first_offset
                    && (it.first_offset == txn.first_offset || !is_exact)
                    && it.last_stable_offset <= txn.last_stable_offset
            })
        };
        Ok(derived.iter().all(is_listed) && (stored.len() == derived.len() || !is_exact))
    }
}
