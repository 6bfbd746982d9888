//! Examines the bytes after a segment's last valid batch, in bounded memory.

use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::disk::DiskFile;
use crate::error::{Context, StorageError};
use crate::location::{LogLocation, ext};
use crate::resync::{ANY_OFFSET, find_intact_batch, is_zero};
use crate::scan::SCAN_CHUNK;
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
        let positions = self.start..self.data_end;
        let found = find_intact_batch(&*self.file, positions, self.file_size, ANY_OFFSET);
        Ok(found.context("read", &self.path)?.is_some())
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
