//! Remembers where the latest reads of a segment ended, so that a sequential reader finds its next
//! batch without an index search.
//!
//! Only a truncation moves a segment's batches, and it resets these positions. Compaction creates a
//! new segment, and a repair keeps all positions.

use std::sync::OnceLock;

use ottla_locks::Mutex;
use ottla_protocol::ids::Offset;

use crate::index_file::OffsetEntry;

/// The number of positions per segment. Further readers search the index.
const READS_MAX: usize = 4;

/// The base offsets and positions of the batches that follow the latest reads, newest first.
pub(crate) struct ReadEnds(OnceLock<Box<Mutex<Ends>>>);

type Ends = [Option<OffsetEntry>; READS_MAX];

impl ReadEnds {
    pub(crate) const fn new() -> Self {
        Self(OnceLock::new())
    }

    pub(crate) fn push(&self, offset: Offset, position: u32) {
        let mut ends = self.0.get_or_init(Box::default).lock();
        ends.rotate_right(1);
        ends[0] = Some(OffsetEntry { offset, position });
    }

    /// Returns the position of the batch that starts at `offset`, if a recent read ended there.
    pub(crate) fn position(&self, offset: Offset) -> Option<u32> {
        let ends = self.0.get()?.lock();
        ends.iter().flatten().find(|end| end.offset == offset).map(|end| end.position)
    }
}
