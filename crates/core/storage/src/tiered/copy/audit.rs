//! Checks a segment from before the restart for losses that no CRC reveals. Its upload would make them permanent.

use bytes::Bytes;
use ottla_protocol::ids::{Offset, Timestamp};

use super::SegmentCopy;
use crate::error::{Context, StorageError};
use crate::location::ext;
use crate::producers::TxnEnd;
use crate::scan::{SCAN_CHUNK, Scanner, Step};
use crate::segment::can_reach;

/// The findings of [`SegmentCopy::audit`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SegmentAudit {
    /// The rebuilt transaction index, if the stored one lacks aborted transactions.
    pub transactions: Option<Bytes>,
    /// The first offset that is missing before the next segment, unless the segment looks compacted.
    pub missing_from: Option<Offset>,
    /// The largest timestamp, if the time index understates it. The copy would then expire too early.
    pub max_timestamp: Option<Timestamp>,
}

impl SegmentCopy {
    /// Reads the batch headers, unless this process wrote the whole segment.
    ///
    /// # Errors
    /// A read failed, or the log was truncated.
    pub fn audit(&self) -> Result<SegmentAudit, StorageError> {
        if !self.is_inherited {
            return Ok(SegmentAudit::default());
        }
        let mut producers = self.producers_at(self.base)?;
        let path = self.loc.path(self.base, ext::LOG);
        let mut scanner = Scanner::new(self.files.log.as_ref(), 0, self.size_bytes, SCAN_CHUNK);
        let mut index = Vec::new();
        let mut next = self.base;
        let mut is_compacted = false;
        let mut max_timestamp = self.max_timestamp;
        while let Step::Entry { position, entry } = scanner.step_headers().context("read", &path)? {
            is_compacted |= entry.base_offset > next || entry.is_compacted();
            next = entry.next_offset();
            max_timestamp = max_timestamp.max(entry.max_timestamp);
            if entry.header.is_some_and(|header| header.is_transactional())
                && let Some(txn) =
                    scanner.replay(position, &entry, &mut producers).context("read", &path)?
            {
                producers.on_high_watermark(next);
                if txn.end == TxnEnd::Abort {
                    index.extend(producers.index_entry(&txn).encode());
                }
            }
        }
        self.check_intact()?;
        let may_be_lost = !is_compacted && can_reach(self.base, self.next);
        Ok(SegmentAudit {
            transactions: (index.len() > self.txn_index_bytes as usize).then(|| index.into()),
            missing_from: (next < self.next && may_be_lost).then_some(next),
            max_timestamp: (max_timestamp > self.max_timestamp).then_some(max_timestamp),
        })
    }
}
