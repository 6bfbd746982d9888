//! Caches the most recently appended bytes of a log, so that a small fetch near the log end needs
//! no file read.
//!
//! Caching starts with the first such fetch. It stops once more bytes than the buffer holds are
//! appended without a fetch. A log without caught-up readers therefore copies nothing. Bytes are
//! written to the file before they are cached, so evicting a buffer loses no data.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use ottla_locks::Mutex;

/// The maximum number of cached bytes per log. Larger reads are cheaper with `sendfile`.
pub(crate) const LOG_BYTES_MAX: usize = 16 << 10;
/// The maximum number of logs whose recently appended bytes are cached. Together they use at most 4
/// MiB.
const LOGS_MAX: usize = 256;
/// Once the cache is full, only one in this many cache misses adds the missed log to the cache.
/// Otherwise logs that are read in turn would keep evicting each other.
const ADMITS_EVERY: usize = 64;

/// Limits how many of a node's logs have their latest bytes cached.
#[derive(Default)]
pub(crate) struct TailCache {
    /// The buffers of the cached logs, in the order in which they were added. The oldest is evicted
    /// first.
    admitted: Mutex<VecDeque<Weak<TailBytes>>>,
    /// The number of cache misses: reads near the end of a log whose bytes were not being cached.
    misses: AtomicUsize,
}

/// A cache of the bytes most recently appended to a log's active segment. It holds `None` while the
/// log is not cached. A roll or truncation starts a new, empty cache.
#[derive(Debug, Default)]
pub(crate) struct TailBytes(Mutex<Option<Buffer>>);

#[derive(Debug, Default)]
struct Buffer {
    bytes: VecDeque<u8>,
    /// The file position at which the cached bytes end.
    end: usize,
    /// The number of bytes appended since the last read.
    unread: usize,
}

impl TailCache {
    /// Records a read near the log end, and starts caching the log's appends in `tail`. If the
    /// cache is full, only one in [`ADMITS_EVERY`] reads of uncached logs starts caching.
    pub(crate) fn admit(&self, tail: &Arc<TailBytes>) {
        match &mut *tail.0.lock() {
            Some(buffer) => {
                buffer.unread = 0;
                return;
            }
            absent => {
                let misses = self.misses.fetch_add(1, Ordering::Relaxed);
                // Each of the first `LOGS_MAX` misses has added a log.
                let is_full = misses >= LOGS_MAX;
                if is_full && !misses.is_multiple_of(ADMITS_EVERY) {
                    return;
                }
                *absent = Some(Buffer::default());
            }
        }
        let mut admitted = self.admitted.lock();
        if admitted.len() >= LOGS_MAX
            && let Some(oldest) = admitted.pop_front().and_then(|oldest| oldest.upgrade())
        {
            *oldest.0.lock() = None;
        }
        admitted.push_back(Arc::downgrade(tail));
    }
}

impl TailBytes {
    /// Caches the bytes that were written at `position` of the segment.
    pub(crate) fn written(&self, position: u32, parts: &[IoSlice<'_>]) {
        let Some(Buffer { bytes, end, unread }) = &mut *self.0.lock() else { return };
        let len: usize = parts.iter().map(|part| part.len()).sum();
        *unread = unread.saturating_add(len);
        if *unread > LOG_BYTES_MAX {
            *bytes = VecDeque::new();
            return;
        }
        if *end != position as usize {
            bytes.clear();
        }
        *end = position as usize + len;
        bytes.drain(..(bytes.len() + len).saturating_sub(LOG_BYTES_MAX));
        bytes.reserve_exact((bytes.len() + len).next_power_of_two() - bytes.len());
        parts.iter().for_each(|part| bytes.extend(&**part));
    }

    /// Returns a byte range of the segment, if it is entirely cached.
    pub(crate) fn read(&self, position: u64, len: u32) -> Option<Bytes> {
        let buffer = self.0.lock();
        let Buffer { bytes, end, .. } = buffer.as_ref()?;
        let from = usize::try_from(position).ok()?.checked_sub(end - bytes.len())?;
        let to = from + len as usize;
        let (older, newer) = bytes.as_slices();
        let seam = older.len();
        let older = older.get(from.min(seam)..to.min(seam))?;
        let newer = newer.get(from.saturating_sub(seam)..to.saturating_sub(seam))?;
        Some([older, newer].concat().into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn held(tail: &TailBytes) -> usize {
        tail.0.lock().as_ref().map_or(0, |buffer| buffer.bytes.capacity())
    }

    #[test]
    fn a_full_cache_does_not_thrash() {
        let cache = TailCache::default();
        let tails: Vec<Arc<TailBytes>> = (0..4 * LOGS_MAX).map(|_| Arc::default()).collect();
        let mut hits = 0;
        for position in 0..=10 {
            for tail in &tails {
                tail.written(position, &[IoSlice::new(&[7])]);
                cache.admit(tail);
                hits += usize::from(tail.read(position.into(), 1).is_some());
            }
        }
        assert!(hits >= 9 * LOGS_MAX, "{hits} reads of ten rounds came from memory");
    }

    #[test]
    fn memory_is_bounded_and_freed_without_readers() {
        let cache = TailCache::default();
        let tails: Vec<Arc<TailBytes>> = (0..2 * LOGS_MAX).map(|_| Arc::default()).collect();
        let write = |tail: &TailBytes, number: u32| {
            tail.written(number * 3000, &[IoSlice::new(&[7; 3000])])
        };
        for tail in &tails {
            for number in 0..80 {
                cache.admit(tail);
                write(tail, number);
            }
            assert_eq!(held(tail), LOG_BYTES_MAX);
        }
        assert_eq!(tails.iter().map(|tail| held(tail)).sum::<usize>(), LOGS_MAX * LOG_BYTES_MAX);
        for tail in &tails {
            (80..90).for_each(|number| write(tail, number));
            assert_eq!(held(tail), 0);
        }
    }
}
