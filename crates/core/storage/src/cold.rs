//! Non-blocking reads. A read that misses the page cache fails with the range to load, which a
//! worker thread then loads without the partition lock. Kafka has no counterpart.

use std::fmt;
use std::io::{self};
use std::ops::Range;
use std::sync::Arc;

use crate::disk::{DiskFile, read_only_methods};

/// The minimum number of bytes to load after a page cache miss in a `.log` file. Consumers read
/// sequentially, so they will soon need the following bytes too.
const AHEAD_BYTES: u64 = 128 << 10;

/// A file range that a read needs and that is not in the page cache.
#[derive(Clone)]
pub struct ColdRead {
    file: Arc<dyn DiskFile>,
    position: u64,
    len: u64,
    /// The part that the read has asked for. The rest is read-ahead.
    needed: Range<u64>,
}

impl ColdRead {
    /// Loads the range into the page cache, blocking on the disk.
    ///
    /// # Errors
    /// An I/O error in the part that the read needs.
    pub fn fetch(&self) -> io::Result<()> {
        if self.file.fetch(self.position, self.len).is_ok() {
            return Ok(());
        }
        let len = self.needed.end - self.needed.start;
        // Only a read finds and remembers the unreadable page.
        self.file.read_at(&mut vec![0; len as usize], self.needed.start)?;
        self.file.fetch(self.needed.start, len)
    }

    /// Extends the range by as many bytes as lie between `start` and the range. A scan that restarts at
    /// `start` after each load then takes linear time.
    pub(crate) fn doubled_from(self, start: u64) -> Self {
        Self { len: self.len + self.position.saturating_sub(start), ..self }
    }
}

impl fmt::Debug for ColdRead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes at {}", self.len, self.position)
    }
}

impl fmt::Display for ColdRead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?} are not in memory")
    }
}

impl std::error::Error for ColdRead {}

/// Selects how much of a file is loaded after a read misses the page cache.
#[derive(Clone, Copy)]
pub(crate) enum Prefetch {
    /// Loads the whole file. This suits an index, because a binary search may read any part of it.
    Whole,
    /// Loads the bytes that the read requested, and reads ahead to at least [`AHEAD_BYTES`] in
    /// total.
    Ahead,
}

/// A read-only file wrapper that fails with [`ColdRead`] instead of blocking on the disk.
pub(crate) struct CachedFile {
    pub(crate) file: Arc<dyn DiskFile>,
    pub(crate) prefetch: Prefetch,
}

#[deny(clippy::missing_trait_methods)]
impl DiskFile for CachedFile {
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
        match self.file.read_cached(buf, position) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                let needed = position..position.saturating_add(buf.len() as u64);
                let (position, len) = match self.prefetch {
                    Prefetch::Whole => (0, self.file.len()?),
                    Prefetch::Ahead => (position, AHEAD_BYTES.max(buf.len() as u64)),
                };
                let cold = ColdRead { file: Arc::clone(&self.file), position, len, needed };
                Err(io::Error::new(io::ErrorKind::WouldBlock, cold))
            }
            read => read,
        }
    }

    fn read_cached(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.read_at(buf, position)
    }

    fn read_uncached(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.read_at(buf, position)
    }

    fn fetch(&self, position: u64, len: u64) -> io::Result<()> {
        self.file.fetch(position, len)
    }

    read_only_methods!();
}
