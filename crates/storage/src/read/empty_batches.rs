//! Keeps batches without records out of a consumer's read.
//!
//! Compaction and the mirror store such batches to hold offsets. KafkaJS, kafka-go, Sarama 1.43 and kafka-python 2.0
//! make no progress on a response that has nothing else, and kafka-go panics at two in a row. A consumer therefore
//! gets an empty batch only at the end of a slice, and gets it alone only if no readable batch follows. It needs that
//! one to reach the log end.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use ottla_protocol::ids::Offset;

use super::spliced_file::SplicedFile;
use super::{LogReader, LogSlice, ReadRequest};
use crate::error::{Context, ReadError, StorageError};
use crate::location::ext;
use crate::scan::{Entry, SEEK_CHUNK, Scanner, Step};
use crate::segment::Segment;

/// The part of a segment that may contain empty batches. Reads outside it examine no batch headers.
#[derive(Debug)]
pub(crate) struct EmptyBatches {
    /// A batch boundary before which there is no empty batch. Reads advance it.
    none_before: AtomicU32,
    /// The end of the batches that the file had when the log was opened or compacted.
    unseen_end: u32,
    /// The end of the last empty batch that was appended or recovered.
    seen_end: u32,
    /// Whether another scan has come across an empty batch below `unseen_end`.
    is_suspect: AtomicBool,
}

impl EmptyBatches {
    /// Creates the state of a file with `size` bytes of unknown batches.
    pub(crate) const fn unseen(size: u32) -> Self {
        Self {
            none_before: AtomicU32::new(0),
            unseen_end: size,
            seen_end: 0,
            is_suspect: AtomicBool::new(false),
        }
    }

    /// Observes the segment's new last batch. After a truncation, it replaces the batches from `position` on.
    pub(crate) fn on_entry(&mut self, position: u32, entry: &Entry) {
        let (none_before, end) = (self.none_before.get_mut(), position + entry.size);
        if *none_before >= position {
            *none_before = if entry.is_header_only() { position } else { end };
        }
        self.unseen_end = self.unseen_end.min(position);
        self.seen_end = if entry.is_header_only() { end } else { self.seen_end.min(position) };
    }

    /// Observes a batch at any position.
    pub(crate) fn on_sample(&self, entry: &Entry) {
        if entry.is_header_only() {
            self.is_suspect.store(true, Ordering::Relaxed);
        }
    }

    /// Narrows `positions` to those at which an empty batch may start.
    fn within(&self, positions: Range<u32>, suspects_unseen: bool) -> Range<u32> {
        let suspects_unseen = suspects_unseen || self.is_suspect.load(Ordering::Relaxed);
        let end = self.seen_end.max(if suspects_unseen { self.unseen_end } else { 0 });
        positions.start.max(self.none_before.load(Ordering::Relaxed))..positions.end.min(end)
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
    #[doc(hidden)]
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
        for segment in self.log.segments.iter().skip(self.log.segment_at(from)) {
            let Some((start, _)) = segment.find(self.loc, from)? else { continue };
            let file = segment.file(self.loc)?;
            let mut scanner = Scanner::new(file.as_ref(), start, segment.size, SEEK_CHUNK);
            let mut next = segment.base;
            loop {
                match self.checked(segment, start, scanner.step())? {
                    Step::Entry { entry, .. }
                        if entry.last_offset < bound
                            && entry.offset_error(segment.base, next).is_none() =>
                    {
                        found = from.max(entry.base_offset);
                        segment.empty_batches.on_sample(&entry);
                        if !entry.is_header_only() {
                            return Ok(found);
                        }
                        next = entry.next_offset();
                    }
                    Step::End => break,
                    // Only a read that needs a corrupt batch reports it.
                    Step::Entry { .. } | Step::Invalid(_) => return Ok(found),
                }
            }
        }
        Ok(found)
    }

    /// Removes the empty batches between the slice's first batch and its last.
    fn omit_empty_batches(&self, slice: &mut LogSlice) -> Result<(), StorageError> {
        let Some(segment) = self.log.segments.get(slice.segment) else { return Ok(()) };
        let (start, topic) = (slice.position as u32, &self.log.settings.topic);
        let end = start + slice.len;
        let suspects_unseen = topic.cleanup_policy.compact || topic.ottla_mirror_state.is_some();
        let suspect = segment.empty_batches.within(start..end, suspects_unseen);
        if suspect.is_empty() {
            return Ok(());
        }
        let file = segment.file(self.loc)?;
        let mut scanner = Scanner::new(file.as_ref(), suspect.start, end, SEEK_CHUNK);
        let (mut kept, mut kept_from, mut scanned) = (Vec::new(), start, suspect.start);
        let mut has_empty = false;
        while scanned < suspect.end
            && let Step::Entry { position, entry } =
                self.checked(segment, start, scanner.step_headers())?
        {
            scanned = position + entry.size;
            has_empty |= entry.is_header_only();
            if !has_empty {
                segment.empty_batches.on_scanned(position..scanned);
            } else if entry.is_header_only() && position > start && scanned < end {
                kept.extend((kept_from < position).then_some(kept_from..position));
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
    fn checked(
        &self,
        segment: &Segment,
        start: u32,
        step: std::io::Result<Step>,
    ) -> Result<Step, StorageError> {
        step.at("read", || self.loc.path(segment.base, ext::LOG)).map_err(|error| match error {
            StorageError::Cold(cold) => StorageError::Cold(cold.doubled_from(start.into())),
            error => error,
        })
    }
}
