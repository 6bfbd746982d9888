//! Examines the bytes after a segment's last valid batch, in bounded memory.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_protocol::records::{BATCH_HEADER_LEN, magic_of};

use crate::disk::DiskFile;
use crate::error::{Context, StorageError};
use crate::location::{LogLocation, ext};
use crate::scan::{Entry, SCAN_CHUNK, SEEK_CHUNK, Scanner};
use crate::segment::Segment;

pub(super) struct InvalidTail {
    file: Arc<dyn DiskFile>,
    path: PathBuf,
    start: u32,
    /// The position at which the file's unwritten, preallocated space starts. Reading stops here.
    data_end: u32,
    file_size: u32,
}

impl InvalidTail {
    pub(super) fn of(
        loc: &LogLocation,
        segment: &Segment,
        file_size: u32,
    ) -> Result<Self, StorageError> {
        let (file, path) = (segment.file(loc)?, loc.path(segment.base, ext::LOG));
        let data_end = file.data_end().context("stat", &path)?.min(file_size.into()) as u32;
        Ok(Self { file, path, start: segment.size, data_end, file_size })
    }

    pub(super) fn is_zero(&self) -> Result<bool, StorageError> {
        for position in self.chunks() {
            if !is_zero(&self.read(position, SCAN_CHUNK)?) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether a batch with a correct checksum starts at any byte of the segment's invalid tail.
    pub(super) fn has_valid_batch(&self) -> Result<bool, StorageError> {
        find_valid_batch(&*self.file, self.start..self.data_end, self.file_size)
            .context("read", &self.path)
    }

    /// Copies the invalid tail into the file `copy`. `path` is that file's path, for error
    /// messages.
    pub(super) fn copy_to(&self, copy: &dyn DiskFile, path: &Path) -> Result<(), StorageError> {
        for position in self.chunks() {
            let chunk = self.read(position, SCAN_CHUNK)?;
            copy.write_at(&[IoSlice::new(&chunk)], (position - self.start).into())
                .context("write", path)?;
        }
        copy.set_len((self.file_size - self.start).into()).context("write", path)
    }

    fn chunks(&self) -> impl Iterator<Item = u32> {
        (self.start..self.data_end).step_by(SCAN_CHUNK)
    }

    fn read(&self, position: u32, len: usize) -> Result<Vec<u8>, StorageError> {
        let mut bytes = vec![0; len.min((self.file_size - position) as usize)];
        let read = self.file.read_at(&mut bytes, position.into()).context("read", &self.path)?;
        bytes.truncate(read);
        Ok(bytes)
    }
}

/// Whether a batch with a correct checksum starts at one of `positions`, and ends within `file_size`.
pub(crate) fn find_valid_batch(
    file: &dyn DiskFile,
    positions: Range<u32>,
    file_size: u32,
) -> io::Result<bool> {
    let mut scanner = Scanner::new(file, positions.start, file_size, SEEK_CHUNK);
    for start in positions.clone().step_by(SCAN_CHUNK) {
        let mut chunk =
            vec![0; (SCAN_CHUNK + BATCH_HEADER_LEN - 1).min((file_size - start) as usize)];
        let read = file.read_at(&mut chunk, start.into())?;
        chunk.truncate(read);
        if is_zero(&chunk) {
            continue;
        }
        for (header, position) in chunk.windows(BATCH_HEADER_LEN).zip(start..positions.end) {
            if magic_of(header) == Some(2)
                && let Ok(entry) = Entry::parse(header)
                && entry.size <= file_size - position
                // The high byte of a valid batch's attributes is zero. Checking it rejects most
                // random data before the expensive checksum.
                && entry.header.is_some_and(|header| header.attributes >> 8 == 0)
                && scanner.verify(position, &entry)?.is_ok()
            {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Whether all bytes are zero. Uses `fold` because it vectorizes, unlike `all`.
fn is_zero(bytes: &[u8]) -> bool {
    bytes.iter().fold(0, |bits, byte| bits | byte) == 0
}
