//! Keeps batches without records out of a consumer's read.
//!
//! Compaction and the mirror store such batches to hold offsets. KafkaJS, kafka-go, Sarama 1.43 and kafka-python 2.0
//! make no progress on a response that has nothing else, and kafka-go panics at two in a row. A consumer therefore
//! gets an empty batch only at the end of a slice, and gets it alone only if no readable batch follows. It needs that
//! one to reach the log end. A batch counts as empty too if compaction has removed its records from the fetch offset on,
//! because kafka-go cannot pass it if it is compressed.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use ottla_protocol::ids::Offset;
use ottla_protocol::records::{BatchView, WalkLimits, records};

use super::spliced_file::SplicedFile;
use super::{LogReader, LogSlice, ReadRequest};
use crate::error::{Context, ReadError, StorageError};
use crate::location::ext;
use crate::scan::{Entry, SEEK_CHUNK, Scanner, Step};
use crate::segment::Segment;
use crate::verify::{Readable, Want};

/// The largest batch, stored or decompressed, whose records a read examines. It holds the partition lock meanwhile.
const EXAMINED_BYTES_MAX: u32 = 2 << 20;

/// Whether `bytes` begin with an intact, compacted batch whose records are all below `offset`. Returns false for a batch
/// above 2 MiB.
#[must_use]
pub fn is_exhausted_at(bytes: &[u8], offset: Offset) -> bool {
    let limits = WalkLimits { inflated_bytes_max: EXAMINED_BYTES_MAX.into() };
    BatchView::parse(bytes).is_ok_and(|batch| {
        may_be_exhausted_at(&Entry::from(batch.header()), offset)
            && batch.verify_crc().is_ok()
            && records(&batch, &limits)
                .is_ok_and(|mut all| all.all(|it| it.is_ok_and(|record| record.offset < offset)))
    })
}

fn may_be_exhausted_at(entry: &Entry, offset: Offset) -> bool {
    entry.base_offset < offset && entry.is_compacted() && entry.size <= EXAMINED_BYTES_MAX
}

/// The part of a segment that may contain empty batches. Reads outside it examine no batch headers.
#[derive(Debug)]
pub(crate) struct EmptyBatches {
    /// A batch boundary before which there is no empty batch. Reads advance it.
    none_before: AtomicU32,
    /// The end of the last empty batch that was appended or recovered. Without one, it is the end of the batches that
    /// the file had when the log was opened or compacted.
    end: u32,
}

impl EmptyBatches {
    /// Creates the state of a file with `size` bytes of unknown batches.
    pub(crate) const fn unseen(size: u32) -> Self {
        Self { none_before: AtomicU32::new(0), end: size }
    }

    /// Observes the segment's new last batch. After a truncation, it replaces the batches from `position` on.
    pub(crate) fn on_entry(&mut self, position: u32, entry: &Entry) {
        let none_before = self.none_before.get_mut();
        let end = position + entry.size;
        if *none_before >= position {
            *none_before = if entry.is_header_only() { position } else { end };
        }
        self.end = if entry.is_header_only() { end } else { self.end.min(position) };
    }

    /// Narrows `positions` to those at which an empty batch may start.
    fn within(&self, positions: Range<u32>) -> Range<u32> {
        positions.start.max(self.none_before.load(Ordering::Relaxed))..positions.end.min(self.end)
    }

    fn on_scanned(&self, without_empty: Range<u32>) {
        if without_empty.start <= self.none_before.load(Ordering::Relaxed) {
            self.none_before.fetch_max(without_empty.end, Ordering::Relaxed);
        }
    }
}

impl LogReader<'_> {
    /// Like [`LogReader::read_trimmed`], but omits each empty batch that a readable batch follows, unless it ends a
    /// slice with records. The first batch with records may be in a later segment, and counts as the first batch for
    /// `at_least_one_batch`.
    ///
    /// Finding an empty batch behind records takes a scan of the headers. Batches from before the log was opened get
    /// that scan only in compacted topics, in mirror topics, and in segments that have shown an empty batch.
    ///
    /// # Errors
    /// See [`LogReader::read`].
    pub fn read_for_consumer(
        &self,
        from: Offset,
        max_bytes: u32,
        upper_bound: Offset,
        at_least_one_batch: bool,
    ) -> Result<LogSlice, ReadError> {
        let request = ReadRequest { from, max_bytes, upper_bound, at_least_one_batch, trims: true };
        let mut slice = self.resolve(request)?;
        if slice.may_start_empty {
            let from = self.skip_empty_batches(from, upper_bound)?;
            slice = self.resolve(ReadRequest { from, ..request })?;
        }
        if slice.len > 0 && !slice.first_batch_incomplete {
            self.omit_empty_batches(&mut slice)?;
        }
        Ok(slice)
    }

    /// Returns an offset in the first batch from `from` on that has records. If there is none below `bound`, returns
    /// one in the last batch.
    fn skip_empty_batches(&self, from: Offset, bound: Offset) -> Result<Offset, StorageError> {
        let mut found = from;
        for (at, segment) in self.log.segments.iter().enumerate().skip(self.log.segment_at(from)) {
            let mut verified_end = self.verify_skipped(at, from.max(segment.base), bound)?;
            let Some((start, _)) = segment.find(self.loc, from)? else { continue };
            let file = segment.file(self.loc)?;
            let mut scanner = Scanner::new(file.as_ref(), start, segment.size, SEEK_CHUNK);
            let mut next = segment.base;
            loop {
                let (position, entry) = match self.checked(segment, start, scanner.step())? {
                    Step::Entry { position, entry } => (position, entry),
                    Step::End => break,
                    // Only a read that needs a corrupt batch reports it.
                    Step::Invalid(_) => return Ok(found),
                };
                // A batch with invalid offsets is corrupt too.
                let is_readable =
                    entry.last_offset < bound && entry.offset_error(segment.base, next).is_none();
                if !is_readable {
                    return Ok(found);
                }
                found = from.max(entry.base_offset);
                segment.on_sample(&entry);
                let mut is_empty = entry.is_header_only();
                if !is_empty && may_be_exhausted_at(&entry, from) {
                    let batch =
                        self.checked(segment, start, scanner.read_entry(position, &entry))?;
                    is_empty = is_exhausted_at(batch, from);
                }
                if !is_empty {
                    return Ok(found);
                }
                next = entry.next_offset();
                if next >= verified_end {
                    verified_end = self.verify_skipped(at, next, bound)?;
                }
            }
        }
        Ok(found)
    }

    /// Verifies the batches of segment `at` from the offset `from` on, so that no lost ones are skipped together with the
    /// empty ones. Returns the offset up to which they are verified.
    fn verify_skipped(
        &self,
        at: usize,
        from: Offset,
        bound: Offset,
    ) -> Result<Offset, StorageError> {
        let end = self.log.extent(at)?.end.min(bound);
        if from >= end {
            return Ok(end);
        }
        let want = Want { from, bytes: SEEK_CHUNK as u32, upper_bound: bound, is_committed: false };
        Ok(match self.readable(at, want)? {
            Readable::Only(span) => span.offsets.end,
            Readable::All | Readable::Nothing => end,
        })
    }

    /// Removes the empty batches between the slice's first batch and its last.
    fn omit_empty_batches(&self, slice: &mut LogSlice) -> Result<(), StorageError> {
        let Some(segment) = self.log.segments.get(slice.segment) else { return Ok(()) };
        let topic = &self.log.settings.topic;
        let start = slice.position as u32;
        let end = start + slice.len;
        let may_have_empty = topic.cleanup_policy.compact
            || topic.ottla_mirror_state.is_some()
            || segment.has_shown_empty.load(Ordering::Relaxed);
        let suspect = segment.empty_batches.within(start..end);
        if !may_have_empty || suspect.is_empty() {
            return Ok(());
        }
        let file = segment.file(self.loc)?;
        let mut scanner = Scanner::new(file.as_ref(), suspect.start, end, SEEK_CHUNK);
        // The finished ranges of the file that the slice keeps, and the start of the next one.
        let mut kept = Vec::new();
        let mut kept_from = start;
        let mut scanned = suspect.start;
        let mut has_empty = false;
        while scanned < suspect.end
            && let Step::Entry { position, entry } =
                self.checked(segment, start, scanner.step_headers())?
        {
            scanned = position + entry.size;
            has_empty |= entry.is_header_only();
            if !has_empty {
                segment.empty_batches.on_scanned(position..scanned);
            }
            let is_first_or_last = position <= start || scanned >= end;
            if entry.is_header_only() && !is_first_or_last {
                if kept_from < position {
                    kept.push(kept_from..position);
                }
                kept_from = scanned;
            }
        }
        if !kept.is_empty() {
            kept.push(kept_from..end);
            let spliced = SplicedFile::new(Arc::clone(&slice.file), kept);
            slice.trimmed_bytes += slice.len - spliced.kept_bytes();
            slice.len = spliced.kept_bytes();
            slice.file = Arc::new(spliced);
            slice.tail = None;
        }
        Ok(())
    }

    /// Converts the error of a scan that began at `start`, and that restarts there after a page cache miss.
    fn checked<T>(
        &self,
        segment: &Segment,
        start: u32,
        read: std::io::Result<T>,
    ) -> Result<T, StorageError> {
        read.at("read", || self.loc.path(segment.base, ext::LOG)).map_err(|error| match error {
            StorageError::Cold(cold) => StorageError::Cold(cold.doubled_from(start.into())),
            error => error,
        })
    }
}
