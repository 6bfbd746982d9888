//! Corrects batch headers in memory while a segment file is read.
//!
//! Clients cannot parse a batch that has no records but is flagged as compressed or as a control
//! batch. Reads through this module return a valid header for such a batch. The file is unchanged.

use std::io::{self};
use std::ops::Range;
use std::sync::Arc;

use ottla_locks::Mutex;
use ottla_protocol::records::{BATCH_HEADER_LEN, correct_empty_batch};

use crate::cold::{CachedFile, Prefetch};
use crate::disk::{DiskFile, read_only_methods};
use crate::scan::{SCAN_CHUNK, SEEK_CHUNK, Scanner, Step};

/// A read-only wrapper of a segment file. Its reads correct the headers of empty batches that
/// clients cannot parse. It exposes no file descriptor, because `sendfile` would bypass the
/// corrections.
pub(crate) struct CorrectedFile {
    file: Arc<dyn DiskFile>,
    corrections: Mutex<Corrections>,
}

struct Corrections {
    /// The file range that has not been searched yet for batch headers that need a correction.
    unscanned: Range<u32>,
    /// The corrected batches with their file positions, in position order.
    batches: Vec<(u64, [u8; BATCH_HEADER_LEN])>,
}

impl CorrectedFile {
    /// Wraps `file`, so that reads correct the batch headers in the byte range `positions`. The
    /// range must start at a batch boundary.
    pub(crate) const fn new(file: Arc<dyn DiskFile>, positions: Range<u32>) -> Self {
        Self {
            file,
            corrections: Mutex::new(Corrections { unscanned: positions, batches: Vec::new() }),
        }
    }

    /// Frees the corrected batch headers that lie entirely before file position `position`. Later
    /// reads must not start below `position`.
    pub(super) fn release_below(&self, position: u64) {
        self.corrections.lock().batches.retain(|(at, batch)| at + batch.len() as u64 > position);
    }

    fn read(&self, file: &dyn DiskFile, buf: &mut [u8], position: u64) -> io::Result<usize> {
        let read = file.read_at(buf, position)?;
        let range = position..position + read as u64;
        let mut corrections = self.corrections.lock();
        corrections.scan_to(file, range.end)?;
        let batches = &corrections.batches;
        let first = batches.partition_point(|(at, batch)| at + batch.len() as u64 <= position);
        for (at, batch) in batches.iter().skip(first).take_while(|(at, _)| *at < range.end) {
            let target = buf.iter_mut().take(read).skip(at.saturating_sub(position) as usize);
            let source = batch.iter().skip(position.saturating_sub(*at) as usize);
            target.zip(source).for_each(|(target, source)| *target = *source);
        }
        Ok(read)
    }
}

impl Corrections {
    /// Reads the batch headers up to file position `end`, and stores a corrected header for each
    /// empty batch that clients cannot parse.
    fn scan_to(&mut self, file: &dyn DiskFile, end: u64) -> io::Result<()> {
        let unscanned = &mut self.unscanned;
        let chunk =
            (end.saturating_sub(unscanned.start.into()) as usize).clamp(SEEK_CHUNK, SCAN_CHUNK);
        let mut scanner = Scanner::new(file, unscanned.start, unscanned.end, chunk);
        while u64::from(unscanned.start) < end
            && let Step::Entry { position, entry } = scanner.step()?
        {
            let corrected = entry.header.as_ref().and_then(correct_empty_batch);
            self.batches.extend(corrected.map(|batch| (u64::from(position), batch)));
            unscanned.start = position + entry.size;
        }
        Ok(())
    }
}

#[deny(clippy::missing_trait_methods)]
impl DiskFile for CorrectedFile {
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn is_empty(&self) -> io::Result<bool> {
        self.file.is_empty()
    }

    fn data_end(&self) -> io::Result<u64> {
        self.file.data_end()
    }

    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.read(&*self.file, buf, position)
    }

    fn read_cached(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        let cached = CachedFile { file: Arc::clone(&self.file), prefetch: Prefetch::Ahead };
        self.read(&cached, buf, position)
    }

    fn read_uncached(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        // The search for batch headers reads the same range again, so it must stay cached.
        self.read_at(buf, position)
    }

    fn fetch(&self, position: u64, len: u64) -> io::Result<()> {
        // Load an extra `SCAN_CHUNK` bytes, because `scan_to` may read that far beyond the
        // requested range.
        self.file.fetch(position, len.saturating_add(SCAN_CHUNK as u64))
    }

    read_only_methods!();
}
