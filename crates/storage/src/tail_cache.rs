//! The last bytes of logs that are read as they are written, so that a fetch of a few fresh records reads no file.
//!
//! A log's bytes are kept from the first small read at its end on, and until nobody has read a whole buffer of them:
//! a log without such readers copies nothing. The file has every byte first, so dropping a buffer loses nothing.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;

/// Bytes kept of one log. More than that is cheaper by `sendfile`.
pub(crate) const LOG_BYTES_MAX: usize = 16 << 10;
/// Logs whose bytes are kept: 4 MiB in all.
const LOGS_MAX: usize = 256;
/// Beyond that only one of so many reads gets its log in: logs that are read in turn would push each other out.
const ADMITS_EVERY: usize = 64;

/// The bound on the logs of a node whose last bytes are in memory.
#[derive(Default)]
pub(crate) struct TailCache {
    /// Oldest first.
    admitted: Mutex<VecDeque<Weak<TailBytes>>>,
    /// Reads of logs that were not admitted.
    misses: AtomicUsize,
}

/// The last bytes of an active segment; `None` unless admitted. A roll or a truncation begins another one.
#[derive(Debug, Default)]
pub(crate) struct TailBytes(Mutex<Option<Buffer>>);

#[derive(Debug, Default)]
struct Buffer {
    bytes: VecDeque<u8>,
    /// Where they end in the segment.
    end: usize,
    /// Bytes written since a reader was here.
    unread: usize,
}

impl TailCache {
    /// Has the next bytes of `tail` kept, because a reader keeps up with it.
    pub(crate) fn admit(&self, tail: &Arc<TailBytes>) {
        match &mut *tail.0.lock() {
            Some(buffer) => return buffer.unread = 0,
            absent => {
                let misses = self.misses.fetch_add(1, Ordering::Relaxed);
                if misses >= LOGS_MAX && !misses.is_multiple_of(ADMITS_EVERY) {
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
    /// Takes in what was written at `position` of the segment.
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

    /// A range of the segment, if all of it is here.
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
    fn more_logs_than_fit_do_not_push_each_other_out() {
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
    fn memory_is_bounded_for_a_log_and_for_all_and_given_back_without_readers() {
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
