//! Non-blocking reads. A read that misses the page cache fails with the range to load, which a
//! worker thread then loads without the partition lock. Kafka has no counterpart.

use std::fmt;
use std::io::{self};
use std::ops::Range;
use std::sync::Arc;

use crate::disk::{DiskFile, read_only_methods};
use crate::verify::{Checked, RangeCheck};

/// The minimum number of bytes to load after a page cache miss in a `.log` file. Consumers read
/// sequentially, so they will soon need the following bytes too.
const AHEAD_BYTES: u64 = 128 << 10;

/// The work that a read needs first, and that blocks on the disk.
#[derive(Clone)]
pub enum ColdRead {
    /// Loads a range into the page cache.
    Load(Load),
    /// Verifies batches.
    Check(Arc<RangeCheck>),
}

/// A file range that a read needs and that is not in the page cache.
#[derive(Clone)]
pub struct Load {
    file: Arc<dyn DiskFile>,
    position: u64,
    len: u64,
    /// The part that the read has asked for. The rest is read-ahead.
    needed: Range<u64>,
}

impl ColdRead {
    /// Does the work. The caller passes the result of a check to [`Log::apply_check`](crate::Log::apply_check).
    ///
    /// # Errors
    /// An I/O error in the part that a load needs.
    pub fn fetch(&self) -> io::Result<Option<Checked>> {
        match self {
            Self::Load(load) => load.run().map(|()| None),
            Self::Check(check) => Ok(Some(check.run())),
        }
    }

    /// Extends a load by as many bytes as lie between `start` and its range. A scan that restarts at
    /// `start` after each load then takes linear time.
    pub(crate) fn doubled_from(mut self, start: u64) -> Self {
        if let Self::Load(load) = &mut self {
            load.len += load.position.saturating_sub(start);
        }
        self
    }
}

impl Load {
    fn run(&self) -> io::Result<()> {
        if self.file.fetch(self.position, self.len).is_ok() {
            return Ok(());
        }
        let len = self.needed.end - self.needed.start;
        // Only a read finds and remembers the unreadable page.
        self.file.read_at(&mut vec![0; len as usize], self.needed.start)?;
        self.file.fetch(self.needed.start, len)
    }
}

impl fmt::Debug for ColdRead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Load(load) => write!(f, "{} bytes at {}", load.len, load.position),
            Self::Check(_) => f.write_str("verified batches"),
        }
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
                let cold =
                    ColdRead::Load(Load { file: Arc::clone(&self.file), position, len, needed });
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
