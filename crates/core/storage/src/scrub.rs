//! Verifies the framing, offsets and checksums of stored batches, without the partition's lock.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use ottla_protocol::crc32c;
use ottla_protocol::ids::Offset;
use ottla_protocol::records::{BATCH_HEADER_LEN, correct_empty_batch};

use crate::disk::{DiskFile, OpenMode};
use crate::location::ext;
use crate::log::Log;
use crate::scan::{Entry, Scanner, Step};

/// The number of bytes that segment verification reads from the file at a time.
const CHUNK: usize = 64 << 10;

/// A batch that declares more than this size is read only if another batch header or the segment's
/// end follows it. The CRC does not cover the length field, so a corrupt length could otherwise
/// cause a read of a gigabyte.
const TRUSTED_BYTES_MAX: u32 = 8 << 20;

/// The outcome of [`Log::begin_scrub`].
pub enum ScrubStart {
    /// The segment can be verified.
    Ready(SegmentScrub),
    /// The log has no such segment, or it is empty.
    Gone,
    /// The segment cannot be opened at the moment, for this reason.
    Unavailable(String),
}

/// A cursor that checks a segment's batches for corruption. It ignores batches that are appended
/// after its creation. It has its own file descriptor.
pub struct SegmentScrub {
    file: Arc<dyn DiskFile>,
    path: PathBuf,
    base: Offset,
    /// The next segment's base offset. For the active segment, this is the log end offset.
    end: Offset,
    log_start: Offset,
    size: u32,
    position: u32,
    /// The offset after the last valid batch.
    expected: Offset,
    needs_repair: bool,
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
        let segment = self.segments.get(at).filter(|found| found.base == base && found.size > 0);
        let Some(segment) = segment else { return ScrubStart::Gone };
        let file = match self.loc.open_unwatched(&self.loc.path(base, ext::LOG), OpenMode::Read) {
            Ok(file) => file,
            Err(error) => return ScrubStart::Unavailable(error.to_string()),
        };
        ScrubStart::Ready(SegmentScrub {
            file,
            path: self.loc.dir.join(crate::location::file_name(base, ext::LOG)),
            base,
            end: self.segments.get(at + 1).map_or(self.next_offset, |next| next.base),
            log_start: self.log_start,
            size: segment.size,
            position: 0,
            expected: base,
            needs_repair: false,
            truncations: Arc::clone(&self.truncations),
            truncations_seen: self.truncations.load(Ordering::Acquire),
        })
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
        self.base
    }

    /// Whether the batches verified so far include an empty batch that clients cannot parse.
    #[must_use]
    pub const fn needs_repair(&self) -> bool {
        self.needs_repair
    }

    /// Whether the verification is over, because it reached the segment's end or the log was
    /// truncated.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.position >= self.size || !self.is_intact()
    }

    /// Verifies about `budget` bytes of batches, and stops early at a corrupt batch. Returns the
    /// number of bytes verified, and the corrupt batch if there is one. The segment may have been
    /// deleted or replaced meanwhile, so confirm the corruption with [`Self::recheck`].
    pub fn step(&mut self, budget: u64) -> (u64, Option<CorruptBatch>) {
        let file = Arc::clone(&self.file);
        let start = self.position;
        let mut scanner = Scanner::new(&*file, start, self.size, CHUNK).uncached();
        while self.position < self.size && u64::from(self.position - start) < budget {
            let position = self.position;
            let first_offset = self.expected;
            let (reason, is_unreadable) = match self.verify_next(&mut scanner) {
                Ok(Ok(())) => continue,
                Ok(Err(reason)) => (reason, false),
                Err(error) => (format!("failed to read it: {error}"), true),
            };
            let bytes = u64::from(self.position - start);
            if self.position == position {
                // The corrupt batch has no valid length, so the next batch cannot be found. Skip
                // the rest of the segment.
                self.position = self.size;
                self.expected = self.end;
            }
            let fingerprint = self.fingerprint(position).unwrap_or(0);
            let location =
                BatchLocation { segment: self.base, position, first_offset, fingerprint };
            let last_offset = self.last_affected(first_offset);
            let path = self.path.clone();
            let corrupt = CorruptBatch { location, last_offset, path, reason, is_unreadable };
            let is_served = last_offset >= self.log_start;
            return (bytes, (is_served && self.is_intact()).then_some(corrupt));
        }
        (u64::from(self.position - start), None)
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
        if location.position >= self.size {
            return None;
        }
        let is_replaced =
            self.fingerprint(location.position).is_ok_and(|found| found != location.fingerprint);
        if is_replaced {
            return None;
        }
        self.position = location.position;
        self.expected = location.first_offset;
        let (_, corrupt) = self.step(1);
        corrupt
    }

    /// Whether the log has not been truncated since the verification began.
    fn is_intact(&self) -> bool {
        self.truncations.load(Ordering::Acquire) == self.truncations_seen
    }

    /// Verifies the batch at the cursor, and moves past it if its length is plausible.
    /// The inner error describes a corrupt batch.
    fn verify_next(&mut self, scanner: &mut Scanner<'_>) -> io::Result<Result<(), String>> {
        let (position, entry) = match scanner.step()? {
            Step::Entry { position, entry } => (position, entry),
            Step::Invalid(defect) => return Ok(Err(defect.to_string())),
            Step::End => return Ok(Err("the segment ends early".to_owned())),
        };
        if entry.size > TRUSTED_BYTES_MAX && matches!(scanner.peek()?, Step::Invalid(_)) {
            return Ok(Err(format!("no batch follows its {} bytes", entry.size)));
        }
        self.needs_repair |= entry.header.as_ref().and_then(correct_empty_batch).is_some();
        let checksum = scanner.verify(position, &entry)?;
        let after = match scanner.peek()? {
            Step::Entry { entry, .. } => Some(entry.base_offset),
            Step::End => Some(self.end),
            Step::Invalid(_) if checksum.is_err() => return Ok(checksum),
            Step::Invalid(_) => None,
        };
        let verdict = checksum.and(self.offset_error(&entry, after).map_or(Ok(()), Err));
        self.position = position + entry.size;
        self.expected = match verdict {
            Ok(()) => entry.next_offset(),
            // The corrupt batch's offsets are unreliable, so continue from the next batch's base
            // offset if that is plausible.
            Err(_) => {
                let is_plausible = |after: &Offset| (self.expected..=self.end).contains(after);
                after.filter(is_plausible).unwrap_or(self.expected)
            }
        };
        Ok(verdict)
    }

    /// Returns an error message if the batch's offsets, which its CRC does not cover, are out of
    /// order. `after` is the next batch's base offset.
    fn offset_error(&self, entry: &Entry, after: Option<Offset>) -> Option<String> {
        // If this batch's offsets overlap the next batch's, either base offset may be corrupt. This
        // batch is reported only if an offset gap also precedes it.
        let has_gap = entry.base_offset > self.expected;
        let bound = if has_gap && let Some(after) = after { after.min(self.end) } else { self.end };
        let last = entry.last_offset;
        entry.offset_error(self.base, self.expected).or_else(|| {
            (last >= bound)
                .then(|| format!("offset {last} is out of order, expected below {bound}"))
        })
    }

    /// Returns the last offset that a corrupt batch may contain. This is the next batch's base
    /// offset minus one, or the segment's last offset if the next batch is unknown.
    fn last_affected(&self, first_offset: Offset) -> Offset {
        let next = if self.expected > first_offset { self.expected } else { self.end };
        next.plus(-1).max(first_offset)
    }

    fn fingerprint(&self, position: u32) -> io::Result<u32> {
        let mut header = vec![0; BATCH_HEADER_LEN.min((self.size - position) as usize)];
        self.file.read_uncached(&mut header, u64::from(position))?;
        Ok(crc32c(&header))
    }
}
