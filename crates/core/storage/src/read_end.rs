//! Remembers where the latest read of a segment ended, so that a sequential reader finds its next
//! batch without an index search. Readers that take turns in one segment search the index.
//!
//! Only a truncation moves a segment's batches, and it resets the position. Compaction creates a
//! new segment, and a repair keeps all positions.

use std::sync::atomic::{AtomicU64, Ordering};

use ottla_protocol::ids::Offset;

/// The position of the batch that follows the latest read, and the low 32 bits of its base offset,
/// which are unique within a segment. Position 0 means that there is none.
pub(crate) struct ReadEnd(AtomicU64);

impl ReadEnd {
    pub(crate) const fn new() -> Self {
        Self(AtomicU64::new(0))
    }

    pub(crate) fn set(&self, offset: Offset, position: u32) {
        self.0.store((offset.0.cast_unsigned() << 32) | u64::from(position), Ordering::Relaxed);
    }

    /// Returns the position if the read ended at `offset`. The caller must check the header there.
    pub(crate) fn position(&self, offset: Offset) -> Option<u32> {
        let end = self.0.load(Ordering::Relaxed);
        let (low_bits, position) = ((end >> 32) as u32, end as u32);
        (position > 0 && low_bits == offset.0 as u32).then_some(position)
    }
}
