//! Verifies the stored batches of a segment and its indexes, without the partition's lock.

mod identity;
mod index_audit;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use ottla_protocol::crc32c;
use ottla_protocol::ids::Offset;
use ottla_protocol::records::{BATCH_HEADER_LEN, correct_empty_batch};

pub use self::identity::Identity;
use self::index_audit::IndexAudit;
use crate::disk::{DiskFile, OpenMode};
use crate::epochs::EpochCache;
use crate::error::StorageError;
use crate::location::ext;
use crate::log::Log;
use crate::scan::Scanner;
use crate::verify::{Cursor, LogVersion};

/// The number of bytes that segment verification reads from the file at a time.
const CHUNK: usize = 64 << 10;

/// The outcome of [`Log::begin_scrub`].
pub enum ScrubStart {
    /// The segment can be verified.
    Ready(SegmentScrub),
    /// The log has no such segment, or it is active and empty.
    Gone,
    /// The segment's file has disappeared.
    Missing,
    /// The segment cannot be opened at the moment, for this reason.
    Unavailable(String),
}

/// A cursor that checks a segment's batches for corruption. It ignores batches that are appended
/// after its creation. It has its own file descriptor.
pub struct SegmentScrub {
    file: Arc<dyn DiskFile>,
    path: PathBuf,
    cursor: Cursor,
    epochs: EpochCache,
    log_start: Offset,
    /// `None` once a batch was corrupt, because the others then prove nothing about the indexes.
    audit: Option<Box<IndexAudit>>,
    version: LogVersion,
    needs_repair: bool,
    deleted_damage: Option<Offset>,
    truncations: Arc<AtomicU32>,
    truncations_seen: u32,
}

/// Identifies a corrupt batch, so that [`SegmentScrub::recheck`] can find it again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct BatchLocation {
    /// The base offset of the segment.
    pub segment: Offset,
    /// The position in the segment's file.
    pub position: u32,
    /// The first offset that the corruption may affect.
    pub first_offset: Offset,
    /// The checksum of the header bytes at `position`, or 0 if they are unreadable. If a later
    /// check computes a different value, the segment was rewritten, and `position` may no longer be
    /// the start of a batch.
    pub fingerprint: u32,
}

/// A batch that failed verification.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CorruptBatch {
    /// The location of the corrupt batch.
    pub location: BatchLocation,
    /// The last offset that the corruption may affect. If the end of the corrupt batch is unknown,
    /// this is the segment's last offset.
    pub last_offset: Offset,
    /// The segment's file.
    pub path: PathBuf,
    /// The description of the corruption.
    pub reason: String,
    /// Whether reading the batch failed with an I/O error, as opposed to returning corrupt bytes.
    pub is_unreadable: bool,
}

/// The outcome of [`SegmentScrub::recheck`].
#[derive(Debug, PartialEq, Eq)]
pub enum Recheck {
    /// The batch is still corrupt.
    Corrupt(CorruptBatch),
    /// The batch was deleted, replaced or repaired.
    Gone,
    /// The log changed during the check, or is unavailable.
    Unknown,
}

impl Log {
    /// Opens the segment with this base offset for verification. Reads nothing.
    #[must_use]
    pub fn begin_scrub(&self, base: Offset) -> ScrubStart {
        if self.pending_truncation.is_some() {
            return ScrubStart::Unavailable("a truncation is incomplete".to_owned());
        }
        let at = self.segment_at(base);
        let (Some(segment), Ok(extent)) = (self.segments.get(at), self.extent(at)) else {
            return ScrubStart::Gone;
        };
        if extent.base != base {
            return ScrubStart::Gone;
        }
        let file = match self.loc.open_unwatched(&self.loc.path(base, ext::LOG), OpenMode::Read) {
            Ok(file) => file,
            Err(StorageError::Damaged(_)) => return ScrubStart::Missing,
            Err(error) => return ScrubStart::Unavailable(error.to_string()),
        };
        if extent.size == 0 && extent.is_active {
            return ScrubStart::Gone;
        }
        ScrubStart::Ready(SegmentScrub {
            file,
            path: self.loc.dir.join(crate::location::file_name(base, ext::LOG)),
            cursor: Cursor::at_start(extent),
            epochs: self.epochs_to_verify().clone(),
            log_start: self.log_start,
            audit: Some(Box::new(IndexAudit::new(
                &self.loc,
                extent,
                segment.txn_len,
                self.is_dense(),
            ))),
            version: self.version(),
            needs_repair: false,
            deleted_damage: None,
            truncations: Arc::clone(&self.truncations),
            truncations_seen: self.truncations.load(Ordering::Acquire),
        })
    }

    /// Acts on a finished scrub that [`SegmentScrub::has_doubts`]: rebuilds the files that the batches contradict, and
    /// returns their kind. The caller then flushes the log.
    ///
    /// # Errors
    /// [`StorageError::Damaged`] if records may be missing behind the segment; an I/O error.
    pub fn finish_scrub(
        &mut self,
        scrub: &SegmentScrub,
    ) -> Result<Option<&'static str>, StorageError> {
        self.begin_change()?;
        let Ok(at) = self.current_segment(&scrub.version, scrub.base()) else { return Ok(None) };
        let Some(audit) = &scrub.audit else { return Ok(None) };
        self.check_segment_end(at, &scrub.cursor)?;
        let wrong_index = audit.wrong_index();
        if wrong_index.is_some() {
            let rebuilt = self.rebuild_indexes_of(at);
            self.offline_if_fatal(rebuilt)?;
        }
        if scrub.cursor.has_wrong_epochs {
            self.correct_epochs(at)?;
            return Ok((!self.trusted.ignores_epochs).then_some("leader epochs").or(wrong_index));
        }
        Ok(wrong_index)
    }

    /// Whether the log has a segment with this base offset.
    #[must_use]
    pub fn has_segment(&self, base: Offset) -> bool {
        self.segments.get(self.segment_at(base)).is_some_and(|segment| segment.base == base)
    }
}

impl SegmentScrub {
    /// The segment's base offset.
    #[must_use]
    pub const fn base(&self) -> Offset {
        self.cursor.extent.base
    }

    /// Whether all batches are intact, but contradict another file or the next segment; see [`Log::finish_scrub`].
    #[must_use]
    pub fn has_doubts(&self) -> bool {
        let Cursor { extent, position, expected, has_wrong_epochs, .. } = self.cursor;
        let Some(audit) = self.audit.as_ref().filter(|_| position >= extent.size) else {
            return false;
        };
        expected < extent.end || has_wrong_epochs || audit.wrong_index().is_some()
    }

    /// Whether all batches are intact, and contradict the time index or the transaction index.
    #[must_use]
    pub fn has_wrong_index(&self) -> bool {
        self.has_doubts() && self.audit.as_ref().is_some_and(|audit| audit.wrong_index().is_some())
    }

    /// Whether the batches verified so far include an empty batch that clients cannot parse.
    #[must_use]
    pub const fn needs_repair(&self) -> bool {
        self.needs_repair
    }

    /// Returns the offset of a corrupt batch below the log start offset that the last step has passed.
    pub const fn take_deleted_damage(&mut self) -> Option<Offset> {
        self.deleted_damage.take()
    }

    /// Whether the verification is over, because it reached the segment's end or the log was
    /// truncated.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.cursor.position >= self.cursor.extent.size || !self.is_intact()
    }

    /// Verifies about `budget` bytes of batches, and stops early at a corrupt batch. Returns the
    /// number of bytes verified, and the corrupt batch if there is one. The segment may have been
    /// deleted or replaced meanwhile, so confirm the corruption with [`Self::recheck`].
    pub fn step(&mut self, budget: u64) -> (u64, Option<CorruptBatch>) {
        let file = Arc::clone(&self.file);
        let start = self.cursor.position;
        let mut scanner = Scanner::new(&*file, start, self.cursor.extent.size, CHUNK).uncached();
        while self.cursor.position < self.cursor.extent.size
            && u64::from(self.cursor.position - start) < budget
        {
            let position = self.cursor.position;
            let first_offset = self.cursor.expected;
            let (reason, is_unreadable) = match self.verify_next(&mut scanner) {
                Ok(Ok(())) => continue,
                Ok(Err(reason)) => (reason, false),
                Err(error) => (format!("failed to read it: {error}"), true),
            };
            self.audit = None;
            let bytes = u64::from(self.cursor.position - start);
            if self.cursor.position == position {
                // The corrupt batch has no valid length, so the next batch cannot be found. Skip
                // the rest of the segment.
                self.cursor.position = self.cursor.extent.size;
                self.cursor.expected = self.cursor.extent.end;
            }
            let fingerprint = self.fingerprint(position).unwrap_or(0);
            let location =
                BatchLocation { segment: self.base(), position, first_offset, fingerprint };
            let last_offset = self.last_affected(first_offset);
            let path = self.path.clone();
            let corrupt = CorruptBatch { location, last_offset, path, reason, is_unreadable };
            let is_served = last_offset >= self.log_start;
            if !is_served && !is_unreadable {
                self.deleted_damage = Some(first_offset);
            }
            return (bytes, (is_served && self.is_intact()).then_some(corrupt));
        }
        (u64::from(self.cursor.position - start), None)
    }

    /// Verifies the one batch at `location` again.
    #[must_use]
    pub fn recheck(mut self, location: BatchLocation) -> Recheck {
        let corrupt = self.verify_at(location);
        if !self.is_intact() {
            return Recheck::Unknown;
        }
        corrupt.map_or(Recheck::Gone, Recheck::Corrupt)
    }

    /// Returns the batch at `location` if the segment still has that batch, and it is still corrupt.
    fn verify_at(&mut self, location: BatchLocation) -> Option<CorruptBatch> {
        if location.position >= self.cursor.extent.size {
            return None;
        }
        let is_replaced =
            self.fingerprint(location.position).is_ok_and(|found| found != location.fingerprint);
        if is_replaced {
            return None;
        }
        self.audit = None;
        self.cursor.position = location.position;
        self.cursor.expected = location.first_offset;
        let (_, corrupt) = self.step(1);
        corrupt
    }

    /// Whether the log has not been truncated since the verification began.
    fn is_intact(&self) -> bool {
        self.truncations.load(Ordering::Acquire) == self.truncations_seen
    }

    /// Verifies the batch at the cursor. The inner error describes a corrupt batch.
    fn verify_next(&mut self, scanner: &mut Scanner<'_>) -> io::Result<Result<(), String>> {
        let position = self.cursor.position;
        let entry = match self.cursor.advance(scanner, &self.epochs, Offset::NONE)? {
            Ok(entry) => entry,
            Err(fault) => return Ok(Err(fault.what)),
        };
        self.needs_repair |= entry.header.as_ref().and_then(correct_empty_batch).is_some();
        if let Some(audit) = &mut self.audit {
            audit.observe(scanner, position, &entry)?;
        }
        Ok(Ok(()))
    }

    /// Returns the last offset that a corrupt batch may contain. This is the next batch's base
    /// offset minus one, or the segment's last offset if the next batch is unknown.
    fn last_affected(&self, first_offset: Offset) -> Offset {
        let next = if self.cursor.expected > first_offset {
            self.cursor.expected
        } else {
            self.cursor.extent.end
        };
        next.plus(-1).max(first_offset)
    }

    fn fingerprint(&self, position: u32) -> io::Result<u32> {
        let mut header =
            vec![0; BATCH_HEADER_LEN.min((self.cursor.extent.size - position) as usize)];
        self.file.read_uncached(&mut header, u64::from(position))?;
        Ok(crc32c(&header))
    }
}
