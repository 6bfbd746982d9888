//! Checks a segment for damage that no CRC reveals. Its upload would make that permanent.

use bytes::Bytes;
use ottla_protocol::ids::{Offset, Timestamp};

use super::SegmentCopy;
use crate::epochs::EpochCache;
use crate::error::{Context, StorageError};
use crate::location::ext;
use crate::resync::{Place, resume_after};
use crate::scan::{SCAN_CHUNK, Scanner, Step};
use crate::segment::can_reach;
use crate::txn_index::{self, AbortedTxn};
use crate::verify::{Cursor, Extent, contradicting_epoch};

/// The findings of [`SegmentCopy::audit`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SegmentAudit {
    /// The rebuilt transaction index, if the batches contradict the stored one.
    pub transactions: Option<Bytes>,
    /// The first offset that is missing before the next segment, unless the segment looks compacted.
    pub missing_from: Option<Offset>,
    /// Whether those offsets are certainly lost, and no corrupt batch would tell that to a reader of the copy.
    pub has_silent_loss: bool,
    /// The first offset of a batch whose leader epoch differs from the checkpoint's.
    pub wrong_epoch_at: Option<Offset>,
    /// The largest timestamp, if the time index understates it. The copy would then expire too early.
    pub max_timestamp: Option<Timestamp>,
}

impl SegmentCopy {
    /// Reads the batch headers, and verifies the batches if they contradict the transaction index.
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
        let transactions = self.rebuilt_txn_index(&aborted)?;
        self.check_intact()?;
        let is_short = next < self.next && can_reach(self.base, self.next);
        let is_well_formed = scanner.step().context("read", &path)? == Step::End;
        Ok(SegmentAudit {
            transactions,
            wrong_epoch_at,
            missing_from: (is_short && (self.is_gapless || !is_compacted)).then_some(next),
            has_silent_loss: is_short && self.is_gapless && is_well_formed,
            max_timestamp: (max_timestamp > self.max_timestamp).then_some(max_timestamp),
        })
    }

    /// Returns a new transaction index, if verified batches confirm that the stored one contradicts the `unverified` entries.
    fn rebuilt_txn_index(&self, unverified: &[AbortedTxn]) -> Result<Option<Bytes>, StorageError> {
        let has_snapshot = self.nearest_snapshot(self.base)?.0 == self.base;
        if self.lists(unverified, has_snapshot)? {
            return Ok(None);
        }
        let VerifiedAborts { aborted, is_intact } = self.verified_aborts()?;
        if self.lists(&aborted, has_snapshot && is_intact)? {
            return Ok(None);
        }
        Ok(Some(aborted.iter().flat_map(AbortedTxn::encode).collect()))
    }

    /// Whether the transaction index agrees with the `derived` entries. Unless those are complete, it may list more.
    fn lists(&self, derived: &[AbortedTxn], is_complete: bool) -> Result<bool, StorageError> {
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
        Ok(is_equal || !is_complete)
    }

    fn verified_aborts(&self) -> Result<VerifiedAborts, StorageError> {
        let mut producers = self.producers_at(self.base)?;
        let (file, path) = (self.files.log.as_ref(), self.loc.path(self.base, ext::LOG));
        let mut cursor = Cursor::at_start(Extent {
            base: self.base,
            end: self.next,
            size: self.size_bytes,
            is_active: false,
            is_inferred: false,
            is_end_confirmed: false,
            is_gapless: false,
        });
        let mut scanner = Scanner::new(file, 0, self.size_bytes, SCAN_CHUNK);
        let mut found = VerifiedAborts { aborted: Vec::new(), is_intact: true };
        while !cursor.is_at_end() {
            let place = Place { position: cursor.position, offset: cursor.expected };
            let verified = cursor.advance(&mut scanner, &EpochCache::EMPTY, Offset::NONE);
            if let Ok(entry) = verified.context("read", &path)? {
                let aborted = scanner.replay_abort(place.position, &entry, &mut producers);
                found.aborted.extend(aborted.context("read", &path)?);
                continue;
            }
            found.is_intact = false;
            // Like a padding, the damage may stand for any marker.
            producers.on_padding();
            let resumed = resume_after(file, place, self.size_bytes, self.next);
            let Some(resumed) = resumed.context("read", &path)? else { break };
            (cursor.position, cursor.expected) = (resumed.position, resumed.offset);
            scanner = Scanner::new(file, resumed.position, self.size_bytes, SCAN_CHUNK);
        }
        Ok(found)
    }
}

/// The transaction index entries that a segment's intact batches prove.
struct VerifiedAborts {
    aborted: Vec<AbortedTxn>,
    /// Whether all batches are intact. Otherwise entries may be missing, or begin too late.
    is_intact: bool,
}

/// Whether the `listed` entry makes consumers skip at least the records of the `derived` one.
fn covers(listed: &AbortedTxn, derived: &AbortedTxn) -> bool {
    (listed.producer_id, listed.last_offset) == (derived.producer_id, derived.last_offset)
        && listed.first_offset <= derived.first_offset
        && listed.last_stable_offset <= derived.last_stable_offset
}
