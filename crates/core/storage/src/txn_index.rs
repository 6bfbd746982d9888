//! The `.txnindex` file, like Kafka's `TransactionIndex`. It lists the aborted transactions whose
//! markers are in the segment, in marker order.

use std::io::IoSlice;
use std::path::Path;

use ottla_protocol::ids::{Offset, ProducerId};

use crate::disk::OpenMode;
use crate::error::{Context, StorageError};
use crate::location::{LogLocation, ext};

/// The encoded size of an index entry in bytes.
pub(crate) const ENTRY_LEN: u32 = 34;
const ENTRY_BYTES: usize = ENTRY_LEN as usize;

/// An aborted transaction, whose records `read_committed` consumers must skip.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AbortedTxn {
    /// The producer of the aborted transaction.
    pub producer_id: ProducerId,
    /// First offset of the transaction.
    pub first_offset: Offset,
    /// Offset of the abort marker.
    pub last_offset: Offset,
    /// The last stable offset when the marker was written. Transactions in later index entries
    /// start at or above this offset, so a search for lower offsets can stop at this entry.
    pub last_stable_offset: Offset,
}

impl AbortedTxn {
    pub(crate) fn encode(&self) -> [u8; ENTRY_BYTES] {
        let mut out = [0; ENTRY_BYTES];
        // The first two bytes hold the entry's format version, which is 0.
        let fields = [
            self.producer_id.0,
            self.first_offset.0,
            self.last_offset.0,
            self.last_stable_offset.0,
        ];
        for (slot, field) in out.split_at_mut(2).1.as_chunks_mut().0.iter_mut().zip(fields) {
            *slot = field.to_be_bytes();
        }
        out
    }

    fn decode(bytes: &[u8; ENTRY_BYTES]) -> Option<Self> {
        let (version, mut rest) = bytes.split_first_chunk()?;
        if i16::from_be_bytes(*version) != 0 {
            return None;
        }
        let mut field = || {
            let (head, tail) = rest.split_first_chunk()?;
            rest = tail;
            Some(i64::from_be_bytes(*head))
        };
        Some(Self {
            producer_id: ProducerId(field()?),
            first_offset: Offset(field()?),
            last_offset: Offset(field()?),
            last_stable_offset: Offset(field()?),
        })
    }
}

/// Appends `txn` to the transaction index of the segment at `base`. `len` is the size in bytes of
/// the index's valid entries.
pub(crate) fn append(
    loc: &LogLocation,
    base: Offset,
    len: u32,
    txn: &AbortedTxn,
) -> Result<(), StorageError> {
    let path = loc.path(base, ext::TXN_INDEX);
    let file = loc.open(&path, OpenMode::Create)?;
    file.write_at(&[IoSlice::new(&txn.encode())], len.into()).context("write", &path)
}

/// Trims the transaction index of the segment at `base` to `len` bytes, which removes an entry
/// whose marker was never appended.
pub(crate) fn trim(loc: &LogLocation, base: Offset, len: u32) -> Result<(), StorageError> {
    let path = loc.path(base, ext::TXN_INDEX);
    if len == 0 {
        // Delete the file instead of truncating it. It may not exist, and creating it would fail on
        // a full disk.
        return loc.remove(&path);
    }
    let file = loc.open(&path, OpenMode::ReadWrite)?;
    file.set_len(len.into()).context("truncate", &path)
}

/// The number of transaction index entries that [`scan`] reads at a time.
const SCAN_ENTRIES: usize = 120;

/// Calls `each`, in order, for the transaction index entries whose abort marker is at or above
/// offset `from`. `base` identifies the segment, and `len` is the valid size of its index in bytes.
/// If `each` returns false, stops and returns false.
pub(crate) fn scan(
    loc: &LogLocation,
    base: Offset,
    len: u32,
    from: Offset,
    mut each: impl FnMut(AbortedTxn) -> bool,
) -> Result<bool, StorageError> {
    if len == 0 {
        return Ok(true);
    }
    let path = loc.path(base, ext::TXN_INDEX);
    // These small reads may block. Without `RWF_NOWAIT`, a new handle would never count as cached.
    let file = loc.open(&path, OpenMode::Read)?;
    let read = |first: usize, count: usize| {
        let mut bytes = vec![0; count * ENTRY_BYTES];
        let read = file.read_at(&mut bytes, (first * ENTRY_BYTES) as u64).context("read", &path)?;
        bytes.truncate(read);
        decode_all(&bytes, &path)
    };
    let count = len as usize / ENTRY_BYTES;
    let (mut low, mut high) = (0, count);
    while low < high {
        let middle = low + (high - low) / 2;
        if read(middle, 1)?.first().is_some_and(|txn| txn.last_offset < from) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    for first in (low..count).step_by(SCAN_ENTRIES) {
        for txn in read(first, SCAN_ENTRIES.min(count - first))? {
            if !each(txn) {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

/// Decodes all complete entries of an index file. `path` is used only in error messages.
pub(crate) fn decode_all(bytes: &[u8], path: &Path) -> Result<Vec<AbortedTxn>, StorageError> {
    let entries = bytes.as_chunks().0.iter().map(|entry| {
        AbortedTxn::decode(entry).ok_or_else(|| StorageError::Corrupt {
            path: path.to_path_buf(),
            what: "unsupported entry version, expected 0".to_owned(),
        })
    });
    entries.collect()
}

/// Reads the transaction index of the segment at `base`. The entries are ordered by marker offset.
pub(crate) fn read(loc: &LogLocation, base: Offset) -> Result<Vec<AbortedTxn>, StorageError> {
    let path = loc.path(base, ext::TXN_INDEX);
    decode_all(&loc.read(&path)?, &path)
}

/// Truncates the transaction index at the first entry that is invalid or whose marker is at or
/// above `end`. A crash can leave invalid entries, such as zeros. Returns the new size in bytes.
pub(crate) fn truncate(loc: &LogLocation, base: Offset, end: Offset) -> Result<u32, StorageError> {
    let bytes = loc.read(&loc.path(base, ext::TXN_INDEX))?;
    let entries = bytes.as_chunks().0.iter().map_while(AbortedTxn::decode);
    let mut previous = base.plus(-1);
    let keep = entries.take_while(|txn| {
        let follows = txn.last_offset > previous.max(txn.first_offset);
        previous = txn.last_offset;
        follows && txn.last_offset < end
    });
    keep_first(loc, base, keep.count())
}

/// Durably truncates the transaction index to its first `keep` entries. Returns the new size in
/// bytes.
pub(crate) fn keep_first(
    loc: &LogLocation,
    base: Offset,
    keep: usize,
) -> Result<u32, StorageError> {
    let len = keep * ENTRY_BYTES;
    let path = loc.path(base, ext::TXN_INDEX);
    let file = loc.open(&path, OpenMode::ReadWrite)?;
    file.set_len(len as u64).context("truncate", &path)?;
    file.sync().context("sync", &path)?;
    Ok(u32::try_from(len).unwrap_or(u32::MAX))
}
