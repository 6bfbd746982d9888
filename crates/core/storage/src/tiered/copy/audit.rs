//! Checks a segment for damage that no CRC reveals. Its upload would make that permanent.

use bytes::Bytes;
use ottla_protocol::ids::{Offset, Timestamp};

use super::SegmentCopy;
use crate::error::{Context, StorageError};
use crate::location::ext;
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
            aborted.extend(
                scanner.replay_abort(position, &entry, &mut producers).context("read", &path)?,
            );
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

    /// Whether the transaction index agrees with the `derived` entries. Those may lack transactions if a batch is corrupt,
    /// or if the producer snapshot at the segment's base offset is missing.
    fn lists(&self, derived: &[AbortedTxn]) -> Result<bool, StorageError> {
        let stored = match self.files.txn_index.as_deref().map(|file| self.read_txn_index(file)) {
            None => Ok(Vec::new()),
            Some(bytes) => bytes.and_then(|bytes| txn_index::decode_all(&bytes, &self.loc.dir)),
        };
        let stored = match stored {
            Err(StorageError::Corrupt { .. }) => return Ok(false),
            stored => stored?,
        };
        let entry_of = |txn: &AbortedTxn| {
            let at = stored.partition_point(|it| it.last_offset < txn.last_offset);
            stored.get(at)
        };
        let mut is_equal = stored.len() == derived.len();
        for txn in derived {
            let Some(listed) = entry_of(txn).filter(|listed| covers(listed, txn)) else {
                return Ok(false);
            };
            is_equal &= listed.first_offset == txn.first_offset;
        }
        Ok(is_equal
            || self.nearest_snapshot(self.base)?.0 != self.base
            || self.has_corrupt_batch()?)
    }

    fn has_corrupt_batch(&self) -> Result<bool, StorageError> {
        let path = self.loc.path(self.base, ext::LOG);
        let mut scanner = Scanner::new(self.files.log.as_ref(), 0, self.size_bytes, SCAN_CHUNK);
        loop {
            let (position, entry) = match scanner.step().context("read", &path)? {
                Step::Entry { position, entry } => (position, entry),
                Step::End => return Ok(false),
                Step::Invalid(_) => return Ok(true),
            };
            if scanner.verify(position, &entry).context("read", &path)?.is_err() {
                return Ok(true);
            }
        }
    }
}

/// Whether the `listed` entry makes consumers skip at least the records of the `derived` one.
fn covers(listed: &AbortedTxn, derived: &AbortedTxn) -> bool {
    (listed.producer_id, listed.last_offset) == (derived.producer_id, derived.last_offset)
        && listed.first_offset <= derived.first_offset
        && listed.last_stable_offset <= derived.last_stable_offset
}
