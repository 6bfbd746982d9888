//! The offset and time index files, like Kafka's `OffsetIndex` and `TimeIndex`. Entries are
//! big-endian and of fixed size. A file is preallocated to `segment.index.bytes` while its segment
//! is active, and trimmed afterwards.
//!
//! New entries are buffered in memory. Losing them in a crash is harmless, because recovery
//! rebuilds the index after the last entry that it can verify.

use std::io::IoSlice;
use std::ops::Range;
use std::sync::{Arc, OnceLock};

use ottla_protocol::ids::{Offset, Timestamp};

use crate::disk::{DiskFile, OpenMode};
use crate::error::{Context, StorageError};
use crate::location::{LogLocation, ext};
use crate::open_files::LazyFile;

/// The number of buffered index entries that triggers a write.
const BUFFERED_ENTRIES: usize = 32;

/// A search reads its remaining entries with one call once they fit into this many bytes.
const SEARCH_BLOCK_BYTES: u32 = 4096;

/// An entry of the offset index or the time index.
pub(crate) trait Entry: Copy {
    /// The encoded size of an entry in bytes.
    const SIZE: u32;
    /// The extension of the index file.
    const EXT: &'static str;
    fn encode(self, base: Offset, out: &mut Vec<u8>);
    /// Decodes an entry. Returns `None` for unused, preallocated space, which is all zeros.
    fn decode(bytes: &[u8], base: Offset) -> Option<Self>;
    fn offset(self) -> Offset;
}

/// An entry of the offset index. It maps a batch's last offset to the batch's file position.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct OffsetEntry {
    pub(crate) offset: Offset,
    pub(crate) position: u32,
}

/// An entry of the time index. It holds the segment's largest timestamp so far, and the last offset
/// of the batch with that timestamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TimeEntry {
    pub(crate) timestamp: Timestamp,
    pub(crate) offset: Offset,
}

impl Entry for OffsetEntry {
    const SIZE: u32 = 8;
    const EXT: &'static str = ext::INDEX;

    fn encode(self, base: Offset, out: &mut Vec<u8>) {
        out.extend_from_slice(&relative(self.offset, base).to_be_bytes());
        out.extend_from_slice(&self.position.to_be_bytes());
    }

    fn decode(bytes: &[u8], base: Offset) -> Option<Self> {
        let (relative, rest) = bytes.split_first_chunk()?;
        let (position, _) = rest.split_first_chunk()?;
        let position = u32::from_be_bytes(*position);
        // Position 0 means that the entry is unused, because a segment's first batch is never
        // indexed.
        (position > 0)
            .then(|| Self { offset: base.plus(i64::from(i32::from_be_bytes(*relative))), position })
    }

    fn offset(self) -> Offset {
        self.offset
    }
}

impl Entry for TimeEntry {
    const SIZE: u32 = 12;
    const EXT: &'static str = ext::TIME_INDEX;

    fn encode(self, base: Offset, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.timestamp.0.to_be_bytes());
        out.extend_from_slice(&relative(self.offset, base).to_be_bytes());
    }

    fn decode(bytes: &[u8], base: Offset) -> Option<Self> {
        let (timestamp, rest) = bytes.split_first_chunk()?;
        let (relative, _) = rest.split_first_chunk()?;
        let (timestamp, relative) = (i64::from_be_bytes(*timestamp), i32::from_be_bytes(*relative));
        (timestamp != 0 || relative != 0)
            .then(|| Self { timestamp: Timestamp(timestamp), offset: base.plus(relative.into()) })
    }

    fn offset(self) -> Offset {
        self.offset
    }
}

/// The offset index or time index of one segment.
pub(crate) struct IndexFile<E> {
    base: Offset,
    file: LazyFile,
    /// The number of entries in the file, counted on first use.
    written: OnceLock<u32>,
    /// Whether the file is preallocated to `segment.index.bytes`.
    allocated: bool,
    /// Whether the file was modified since the log was opened.
    changed: bool,
    buffered: Vec<E>,
    newest: OnceLock<Option<E>>,
}

impl<E: Entry> IndexFile<E> {
    /// Returns the index of an existing segment. The file is opened on first use.
    pub(crate) const fn existing(base: Offset) -> Self {
        Self {
            base,
            file: LazyFile::new(),
            written: OnceLock::new(),
            allocated: false,
            changed: false,
            buffered: Vec::new(),
            newest: OnceLock::new(),
        }
    }

    /// Creates an empty, preallocated index, overwriting any existing file.
    pub(crate) fn create(
        loc: &LogLocation,
        base: Offset,
        bytes: u32,
    ) -> Result<Self, StorageError> {
        let mut index = Self::existing(base);
        index.reset(loc, bytes)?;
        Ok(index)
    }

    /// Removes all entries and preallocates the file.
    pub(crate) fn reset(&mut self, loc: &LogLocation, bytes: u32) -> Result<(), StorageError> {
        let path = loc.path(self.base, E::EXT);
        let file = loc.open(&path, OpenMode::Create)?;
        if file.len().context("stat", &path)? > 0 {
            file.set_len(0).context("empty", &path)?;
        }
        file.set_len(u64::from(bytes - bytes % E::SIZE)).context("allocate", &path)?;
        self.file = LazyFile::new();
        self.written = OnceLock::from(0);
        self.allocated = true;
        self.changed = true;
        self.buffered.clear();
        self.newest = OnceLock::from(None);
        Ok(())
    }

    /// Returns the number of entries, including buffered ones.
    pub(crate) fn len(&self, loc: &LogLocation) -> Result<u32, StorageError> {
        Ok(self.written(loc)? + u32::try_from(self.buffered.len()).unwrap_or(0))
    }

    /// Buffers an entry until the next [`Self::write_buffered`].
    pub(crate) fn push(&mut self, entry: E) {
        self.buffered.push(entry);
        self.newest = OnceLock::from(Some(entry));
    }

    /// Whether the file was changed since it was opened.
    pub(crate) const fn is_changed(&self) -> bool {
        self.changed
    }

    /// Whether enough entries are buffered to be worth a write.
    pub(crate) fn is_buffer_full(&self) -> bool {
        self.buffered.len() >= BUFFERED_ENTRIES
    }

    /// Whether the index has preallocated space or buffered entries, so that [`Self::trim`] would
    /// change the file.
    pub(crate) fn needs_trim(&self) -> bool {
        self.allocated || !self.buffered.is_empty()
    }

    /// Writes the buffered entries to the file. After an error they remain buffered.
    pub(crate) fn write_buffered(
        &mut self,
        loc: &LogLocation,
        bytes: u32,
    ) -> Result<(), StorageError> {
        if self.buffered.is_empty() {
            return Ok(());
        }
        let written = self.written(loc)?;
        let path = loc.path(self.base, E::EXT);
        let file = self.handle(loc)?;
        if !self.allocated {
            let used = u64::from(written) * u64::from(E::SIZE);
            file.set_len(u64::from(bytes - bytes % E::SIZE).max(used))
                .context("allocate", &path)?;
        }
        let mut encoded = Vec::with_capacity(self.buffered.len() * E::SIZE as usize);
        for entry in &self.buffered {
            entry.encode(self.base, &mut encoded);
        }
        let at = u64::from(written) * u64::from(E::SIZE);
        file.write_at(&[IoSlice::new(&encoded)], at).context("write", &path)?;
        self.allocated = true;
        self.changed = true;
        self.written = OnceLock::from(self.len(loc)?);
        self.buffered.clear();
        Ok(())
    }

    /// Writes the buffered entries and trims the file to its used size, when the segment is rolled
    /// or the log is closed.
    pub(crate) fn trim(&mut self, loc: &LogLocation, bytes: u32) -> Result<(), StorageError> {
        self.write_buffered(loc, bytes)?;
        let used = u64::from(self.written(loc)?) * u64::from(E::SIZE);
        let path = loc.path(self.base, E::EXT);
        let file = self.handle(loc)?;
        if file.len().context("stat", &path)? != used {
            file.set_len(used).context("trim", &path)?;
            self.changed = true;
        }
        self.allocated = false;
        Ok(())
    }

    /// Truncates the index to its first `keep` entries.
    pub(crate) fn truncate(&mut self, loc: &LogLocation, keep: u32) -> Result<(), StorageError> {
        let written = self.written(loc)?;
        self.buffered.truncate(keep.saturating_sub(written) as usize);
        self.newest = OnceLock::new();
        if keep >= written {
            return Ok(());
        }
        let path = loc.path(self.base, E::EXT);
        let file = self.handle(loc)?;
        file.set_len(u64::from(keep) * u64::from(E::SIZE)).context("truncate", &path)?;
        self.written = OnceLock::from(keep);
        self.allocated = false;
        self.changed = true;
        Ok(())
    }

    /// Removes the entries whose offset is at or above `end`.
    pub(crate) fn truncate_to_offset(
        &mut self,
        loc: &LogLocation,
        end: Offset,
    ) -> Result<(), StorageError> {
        let keep = self.partition_point(loc, |entry| entry.offset() < end)?;
        self.truncate(loc, keep)
    }

    /// Binary-searches for the last entry that satisfies `before`, which must hold for a prefix of
    /// the entries.
    pub(crate) fn last_where(
        &self,
        loc: &LogLocation,
        before: impl Fn(E) -> bool,
    ) -> Result<Option<E>, StorageError> {
        match self.partition_point(loc, before)?.checked_sub(1) {
            Some(slot) => self.get(loc, slot),
            None => Ok(None),
        }
    }

    /// Returns the last entry of the index.
    pub(crate) fn last(&self, loc: &LogLocation) -> Result<Option<E>, StorageError> {
        if let Some(newest) = self.newest.get() {
            return Ok(*newest);
        }
        let newest = match self.len(loc)?.checked_sub(1) {
            Some(slot) => self.get(loc, slot)?,
            None => None,
        };
        Ok(*self.newest.get_or_init(|| newest))
    }

    /// Returns the number of index entries, counted from the start, that satisfy `before`.
    pub(crate) fn partition_point(
        &self,
        loc: &LogLocation,
        before: impl Fn(E) -> bool,
    ) -> Result<u32, StorageError> {
        let written = self.written(loc)?;
        if self.buffered.first().is_some_and(|&entry| before(entry)) {
            let buffered = self.buffered.partition_point(|&entry| before(entry));
            return Ok(written + u32::try_from(buffered).unwrap_or(0));
        }
        let (mut low, mut high) = (0, written);
        let mut block = None;
        while low < high {
            if block.is_none() && high - low <= SEARCH_BLOCK_BYTES / E::SIZE {
                block = Some((low, self.read_slots(loc, low..high)?));
            }
            let middle = low + (high - low) / 2;
            let entry = match &block {
                Some((first, bytes)) => bytes
                    .get(((middle - first) * E::SIZE) as usize..)
                    .and_then(|bytes| E::decode(bytes, self.base)),
                None => self.get(loc, middle)?,
            };
            if entry.is_some_and(&before) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        Ok(low)
    }

    /// Returns the index entry with the zero-based number `slot`.
    pub(crate) fn get(&self, loc: &LogLocation, slot: u32) -> Result<Option<E>, StorageError> {
        let written = self.written(loc)?;
        if let Some(buffered) = slot.checked_sub(written) {
            return Ok(self.buffered.get(buffered as usize).copied());
        }
        read_slot(self.handle(loc)?.as_ref(), self.base, slot)
            .at("read", || loc.path(self.base, E::EXT))
    }

    /// Reads all entries in the index file, so that recovery can validate them.
    pub(crate) fn read_all(&self, loc: &LogLocation) -> Result<Vec<E>, StorageError> {
        let bytes = self.read_slots(loc, 0..self.written(loc)?)?;
        Ok(bytes
            .chunks_exact(E::SIZE as usize)
            .map_while(|chunk| E::decode(chunk, self.base))
            .collect())
    }

    /// Returns the file handle, and opens the file if necessary.
    pub(crate) fn handle(&self, loc: &LogLocation) -> Result<Arc<dyn DiskFile>, StorageError> {
        loc.open_lazily(&self.file, self.base, E::EXT, OpenMode::Create)
    }

    /// Whether the open-file cache has closed this file since the last call. See
    /// [`LazyFile::take_evicted`].
    pub(crate) fn take_evicted(&self) -> bool {
        self.file.take_evicted()
    }

    /// Closes the file until it is needed again.
    pub(crate) fn release(&mut self) {
        self.file = LazyFile::new();
    }

    /// Reads the encoded entries in `slots`; fewer if the file ends before them.
    fn read_slots(&self, loc: &LogLocation, slots: Range<u32>) -> Result<Vec<u8>, StorageError> {
        let mut bytes = vec![0; slots.len() * E::SIZE as usize];
        let position = u64::from(slots.start) * u64::from(E::SIZE);
        let read = self.handle(loc)?.read_at(&mut bytes, position);
        bytes.truncate(read.at("read", || loc.path(self.base, E::EXT))?);
        Ok(bytes)
    }

    fn written(&self, loc: &LogLocation) -> Result<u32, StorageError> {
        if let Some(&written) = self.written.get() {
            return Ok(written);
        }
        let path = loc.path(self.base, E::EXT);
        let file = self.handle(loc)?;
        let slots = file.len().context("stat", &path)? / u64::from(E::SIZE);
        let slots = u32::try_from(slots).unwrap_or(u32::MAX);
        let used = used_slots::<E>(file.as_ref(), self.base, slots).context("read", &path)?;
        Ok(*self.written.get_or_init(|| used))
    }
}

/// Counts the entries before the zero padding of an index file that has space for `slots` entries.
/// If the last entry is nonzero, the file has no padding. Otherwise an exponential search starts at
/// the front, because most padded files are almost empty.
fn used_slots<E: Entry>(file: &dyn DiskFile, base: Offset, slots: u32) -> std::io::Result<u32> {
    let used = |slot| Ok::<_, std::io::Error>(read_slot::<E>(file, base, slot)?.is_some());
    if slots == 0 || used(slots - 1)? {
        return Ok(slots);
    }
    let (mut low, mut high) = (0, 1);
    while high < slots && used(high - 1)? {
        low = high;
        high *= 2;
    }
    high = high.min(slots) - 1;
    while low < high {
        let middle = low + (high - low) / 2;
        if used(middle)? {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    Ok(low)
}

fn read_slot<E: Entry>(file: &dyn DiskFile, base: Offset, slot: u32) -> std::io::Result<Option<E>> {
    let mut bytes = [0; 12];
    let Some(entry) = bytes.get_mut(..E::SIZE as usize) else { return Ok(None) };
    let read = file.read_at(entry, u64::from(slot) * u64::from(E::SIZE))?;
    Ok((read == entry.len()).then(|| E::decode(entry, base)).flatten())
}

/// Returns `offset` relative to the segment's base offset. `Log::must_roll` ensures that the result
/// fits an `i32`.
fn relative(offset: Offset, base: Offset) -> i32 {
    let relative = i32::try_from(offset.0 - base.0);
    debug_assert!(relative.is_ok(), "offset {offset} is too far from base offset {base}");
    relative.unwrap_or(i32::MAX)
}
