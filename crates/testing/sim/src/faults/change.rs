//! The ways in which a disk damages one file.

use std::path::Path;

use ottla_storage::Disk;
use ottla_testkit::{MemDisk, Rng};

#[derive(Debug, Clone, Copy)]
pub(super) enum Change {
    /// One bit anywhere in the file.
    Bit,
    /// One bit of a batch's base offset, length or leader epoch, which no CRC covers.
    HeaderBit,
    Zeroed,
    Shortened,
    Deleted,
}

impl Change {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        *rng.pick(&[Self::Bit, Self::HeaderBit, Self::Zeroed, Self::Shortened, Self::Deleted])
    }

    /// Returns the new content of a file that is not empty; `None` if it is deleted.
    pub(super) fn of(self, original: &[u8], rng: &mut Rng) -> Option<Vec<u8>> {
        let mut bytes = original.to_vec();
        let at = rng.below(bytes.len() as u64) as usize;
        match self {
            Self::Bit => bytes[at] ^= 1 << rng.below(8),
            Self::HeaderBit => {
                let sizes = ottla_protocol::records::batches(&bytes).flatten().map(|it| it.size());
                let starts = sizes.scan(0, |end, size| Some(std::mem::replace(end, *end + size)));
                let start = starts.take_while(|start| *start <= at).last().unwrap_or(0);
                let at = (start + rng.below(16) as usize).min(bytes.len() - 1);
                bytes[at] ^= 1 << rng.below(8);
            }
            Self::Zeroed => bytes[at..].iter_mut().take(512).for_each(|byte| *byte = 0),
            Self::Shortened => bytes.truncate(at),
            Self::Deleted => return None,
        }
        Some(bytes)
    }

    /// Applies the result of [`Change::of`].
    pub(super) fn store(disk: &MemDisk, path: &str, content: Option<&[u8]>) {
        match content {
            Some(bytes) => disk.put(path, bytes),
            None => disk.remove_file(Path::new(path)).expect("a working disk"),
        }
    }
}

/// Returns the offset after the last batch of a segment; 0 if it has none.
pub(super) fn end_offset(segment: &[u8]) -> i64 {
    let last = ottla_protocol::records::batches(segment).map_while(Result::ok).last();
    last.map_or(0, |batch| batch.header().next_offset().0)
}
