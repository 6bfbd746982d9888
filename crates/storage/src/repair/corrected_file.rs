//! A view of a segment file in which the unreadable empty batches are corrected.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::sync::Arc;

use ottla_protocol::records::{BATCH_HEADER_LEN, correct_empty_batch};
use parking_lot::Mutex;

use crate::cold::{CachedFile, Prefetch};
use crate::disk::DiskFile;
use crate::scan::{SCAN_CHUNK, SEEK_CHUNK, Scanner, Step};

/// A read-only view of a segment file that corrects empty batches on the fly. It exposes no
/// descriptor, because `sendfile` would bypass the corrections.
pub(crate) struct CorrectedFile {
    file: Arc<dyn DiskFile>,
    corrections: Mutex<Corrections>,
}

struct Corrections {
    /// The file range that has not been scanned for unreadable batches yet.
    unscanned: Range<u32>,
    /// The corrected batches with their file positions, in position order.
    batches: Vec<(u64, [u8; BATCH_HEADER_LEN])>,
}

impl CorrectedFile {
    /// Corrects the batches within `positions`, which must start at a batch.
    pub(crate) const fn new(file: Arc<dyn DiskFile>, positions: Range<u32>) -> Self {
        Self {
            file,
            corrections: Mutex::new(Corrections { unscanned: positions, batches: Vec::new() }),
        }
    }

    /// Frees the corrections that end before `position`; later reads must not start below it.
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
    /// Examines the batches that start below `end`.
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

impl DiskFile for CorrectedFile {
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.read(&*self.file, buf, position)
    }

    fn read_cached(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        let cached = CachedFile { file: Arc::clone(&self.file), prefetch: Prefetch::Ahead };
        self.read(&cached, buf, position)
    }

    fn fetch(&self, position: u64, len: u64) -> io::Result<()> {
        // The scan reads up to a chunk beyond the range.
        self.file.fetch(position, len.saturating_add(SCAN_CHUNK as u64))
    }

    fn write_at(&self, _: &[IoSlice<'_>], _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn sync(&self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
