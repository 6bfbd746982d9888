//! Caches the file positions of the latest batches, so that a fetch near the log end reads no index
//! or batch header.

use std::io::IoSlice;
use std::sync::{Arc, OnceLock};

use ottla_protocol::ids::Offset;

use crate::tail_cache::{LOG_BYTES_MAX, TailBytes, TailCache};

/// The number of recent batches whose positions are cached.
const BATCHES_MAX: usize = 16;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct BatchPosition {
    base_offset: Offset,
    last_offset: Offset,
    position: u32,
}

/// The base offset and file range of a batch that was recently appended to the active segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TailBatch {
    pub(crate) base_offset: Offset,
    pub(crate) position: u32,
    pub(crate) end: u32,
}

/// A cache of the offsets and file positions of the active segment's newest batches.
#[derive(Debug, Default)]
pub(crate) struct Tail {
    /// The ring buffer of batch positions. The first append allocates it, so that an idle log uses
    /// no memory for it.
    ring: Option<Box<Ring>>,
}

#[derive(Debug, Default)]
struct Ring {
    batches: [BatchPosition; BATCHES_MAX],
    /// The total number of batches pushed. The latest is at index `(pushed - 1) % BATCHES_MAX`.
    pushed: usize,
    /// The cache of this log's most recently appended bytes. The first read near the log end
    /// creates it.
    bytes: OnceLock<Arc<TailBytes>>,
}

impl Tail {
    /// Caches the offsets and file position of the batch that was just appended.
    pub(crate) fn push(&mut self, base_offset: Offset, last_offset: Offset, position: u32) {
        let ring = self.ring.get_or_insert_default();
        if let Some(batch) = ring.batches.get_mut(ring.pushed % BATCHES_MAX) {
            *batch = BatchPosition { base_offset, last_offset, position };
        }
        ring.pushed += 1;
    }

    /// Caches the bytes that were just written at `position`, if a consumer or follower is reading
    /// near the log end.
    pub(crate) fn written(&self, position: u32, parts: &[IoSlice<'_>]) {
        if let Some(bytes) = self.ring.as_ref().and_then(|ring| ring.bytes.get()) {
            bytes.written(position, parts);
        }
    }

    /// Returns the cache of this log's recently appended bytes, for a reader that is `behind` bytes
    /// from the log end. Returns `None` if the reader lags by more than the cache can hold.
    pub(crate) fn bytes(&self, cache: &TailCache, behind: u32) -> Option<Arc<TailBytes>> {
        if behind as usize > LOG_BYTES_MAX {
            return None;
        }
        let ring = self.ring.as_ref()?;
        let bytes = ring.bytes.get_or_init(Arc::default);
        cache.admit(bytes);
        Some(Arc::clone(bytes))
    }

    /// Returns the start of the cached batch that contains the byte at `position`.
    pub(crate) fn batch_start(&self, position: u32) -> Option<u32> {
        let ring = self.ring.as_ref()?;
        let starts = ring.batches.iter().take(ring.pushed).map(|batch| batch.position);
        starts.filter(|start| *start <= position).max()
    }

    /// Returns the first batch that ends at or after `offset`, if the cached positions cover that
    /// offset. `end` is the size of the active segment.
    pub(crate) fn find(&self, offset: Offset, end: u32) -> Option<TailBatch> {
        let ring = self.ring.as_ref()?;
        let mut newer = None;
        let mut batch_end = end;
        for back in 1..=ring.pushed.min(BATCHES_MAX) {
            let batch = ring.batches.get((ring.pushed - back) % BATCHES_MAX)?;
            if batch.last_offset < offset {
                return newer;
            }
            let BatchPosition { base_offset, position, .. } = *batch;
            newer = Some(TailBatch { base_offset, position, end: batch_end });
            if base_offset <= offset {
                return newer;
            }
            batch_end = position;
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_batches_are_found_by_any_of_their_offsets_and_by_gaps_before_them() {
        let mut tail = Tail::default();
        assert_eq!(tail.find(Offset(0), 0), None);
        for i in 0..20_u32 {
            let base = i64::from(i) * 10;
            tail.push(Offset(base), Offset(base + 7), i * 100);
        }
        for (offset, want) in [
            (198, None),
            (197, Some(1900)),
            (190, Some(1900)),
            (189, Some(1900)),
            (187, Some(1800)),
            (40, Some(400)),
            (39, None),
        ] {
            let found = tail.find(Offset(offset), 2000);
            assert_eq!(found.map(|hot| hot.position), want, "offset {offset}");
            assert!(found.is_none_or(|hot| hot.end == hot.position + 100), "offset {offset}");
        }
    }
}
