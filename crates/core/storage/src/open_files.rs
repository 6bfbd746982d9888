//! Limits the number of files that logs hold open. Kafka has no such limit.
//!
//! Files are opened on demand. At the limit, the second-chance algorithm (Corbató 1968) closes
//! files that were not used recently, so a node with many partitions stays within its descriptor
//! limit. A flush or response that is using an evicted file keeps its own handle.
//!
//! Closing a file does not discard its dirty pages. Linux reports a failed writeback to the next
//! fsync, even on a newly opened descriptor, but the error is lost if the kernel evicts the inode
//! while the file is closed. To flush a file that was closed, the log therefore syncs the whole
//! file system. That sync reports the error even if the inode was evicted.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use ottla_locks::Mutex;

use crate::disk::DiskFile;
use crate::error::StorageError;

/// The files that the logs of a node hold open.
pub struct OpenFiles {
    max: usize,
    slots: Arc<Mutex<EvictionQueue>>,
}

/// The open files, in the order in which they are considered for eviction.
#[derive(Default)]
struct EvictionQueue {
    by_position: BTreeMap<u64, Arc<Slot>>,
    /// Positions start at 1 and are never reused.
    last_position: u64,
}

impl EvictionQueue {
    fn len(&self) -> usize {
        self.by_position.len()
    }

    fn push_back(&mut self, slot: Arc<Slot>) {
        self.last_position += 1;
        slot.position.store(self.last_position, Ordering::Relaxed);
        self.by_position.insert(self.last_position, slot);
    }

    fn remove(&mut self, slot: &Slot) {
        self.by_position.remove(&slot.position.load(Ordering::Relaxed));
    }
}

impl OpenFiles {
    /// Creates a cache that holds up to `max` files open. A `max` of 0 is treated as 1.
    #[must_use]
    pub fn new(max: usize) -> Arc<Self> {
        Arc::new(Self { max: max.max(1), slots: Arc::default() })
    }

    /// Returns the maximum number of open files.
    #[must_use]
    pub fn max(&self) -> usize {
        self.max
    }

    /// Adds a newly opened file, and evicts others if the cache is full.
    fn admit(&self, slot: &Arc<Slot>) {
        let mut closed = Vec::new();
        let mut slots = self.slots.lock();
        // Two passes over the queue are enough to find a file to close, because the first pass
        // clears each file's `used` flag.
        for _ in 0..2 * slots.len() {
            if slots.len() < self.max {
                break;
            }
            let Some((_, found)) = slots.by_position.pop_first() else { break };
            match found.file.try_lock().as_deref_mut() {
                // The file is already closed, so it only leaves the queue.
                Some(None) => {}
                Some(file) if !found.used.swap(false, Ordering::Relaxed) => {
                    found.was_evicted.store(true, Ordering::Relaxed);
                    closed.push(file.take());
                }
                // The file is in use or was used recently, so it stays open and moves to the back
                // of the queue.
                _ => slots.push_back(Arc::clone(&found)),
            }
        }
        slots.push_back(Arc::clone(slot));
        drop(slots);
        drop(closed); // Close the files outside the lock, because closing can block.
    }
}

struct Slot {
    queue: Arc<Mutex<EvictionQueue>>,
    /// The slot's last position in `queue`, which guards it.
    position: AtomicU64,
    file: Mutex<Option<Arc<dyn DiskFile>>>,
    used: AtomicBool,
    /// Whether the open-file cache has closed this file since the last flush.
    was_evicted: AtomicBool,
}

/// A file that is opened when it is needed.
#[derive(Default)]
pub(crate) struct LazyFile(OnceLock<Arc<Slot>>);

impl LazyFile {
    pub(crate) const fn new() -> Self {
        Self(OnceLock::new())
    }

    /// Returns the file handle, and calls `open` if the file is closed.
    pub(crate) fn get(
        &self,
        files: &OpenFiles,
        open: impl FnOnce() -> Result<Arc<dyn DiskFile>, StorageError>,
    ) -> Result<Arc<dyn DiskFile>, StorageError> {
        let slot = self.0.get_or_init(|| {
            let (position, file, used, was_evicted) = <_>::default();
            Arc::new(Slot { queue: Arc::clone(&files.slots), position, file, used, was_evicted })
        });
        let opened = {
            let mut file = slot.file.lock();
            if let Some(file) = &*file {
                slot.used.store(true, Ordering::Relaxed);
                return Ok(Arc::clone(file));
            }
            Arc::clone(file.insert(open()?))
        };
        files.admit(slot);
        Ok(opened)
    }

    /// Whether the open-file cache has closed this file since the last call.
    pub(crate) fn take_evicted(&self) -> bool {
        self.0.get().is_some_and(|slot| slot.was_evicted.swap(false, Ordering::Relaxed))
    }
}

impl Drop for LazyFile {
    fn drop(&mut self) {
        // This reference outlives the queue's, so the file closes outside the lock.
        if let Some(slot) = self.0.get() {
            slot.queue.lock().remove(slot);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{self, IoSlice};

    struct EmptyFile;

    impl DiskFile for EmptyFile {
        fn len(&self) -> io::Result<u64> {
            Ok(0)
        }
        fn read_at(&self, _: &mut [u8], _: u64) -> io::Result<usize> {
            Ok(0)
        }
        fn write_at(&self, _: &[IoSlice<'_>], _: u64) -> io::Result<()> {
            Ok(())
        }
        fn set_len(&self, _: u64) -> io::Result<()> {
            Ok(())
        }
        fn sync(&self) -> io::Result<()> {
            Ok(())
        }
    }

    fn is_open(file: &LazyFile) -> bool {
        file.0.get().is_some_and(|slot| slot.file.lock().is_some())
    }

    /// Accesses `file`, and returns whether it had to be opened.
    fn touch(file: &LazyFile, files: &OpenFiles) -> bool {
        let mut opened = false;
        file.get(files, || {
            opened = true;
            Ok(Arc::new(EmptyFile) as _)
        })
        .unwrap();
        opened
    }

    #[test]
    fn eviction_respects_the_limit_and_spares_recently_used_files() {
        let files = OpenFiles::new(4);
        let all: Vec<LazyFile> = (0..100).map(|_| LazyFile::new()).collect();
        assert!(touch(&all[0], &files));
        for file in &all[1..] {
            assert!(touch(file, &files));
            assert!(!touch(&all[0], &files), "it is used all the time");
            assert!(all.iter().filter(|file| is_open(file)).count() <= 4);
        }
        assert!(touch(&all[1], &files), "one that was closed is opened again");
    }

    #[test]
    fn dropped_files_keep_no_memory_and_evict_no_open_file() {
        let (files, live) = (OpenFiles::new(4), LazyFile::new());
        touch(&live, &files);
        for _ in 0..50 {
            touch(&LazyFile::new(), &files);
        }
        assert!(is_open(&live) && !live.take_evicted());
        assert_eq!(files.slots.lock().len(), 1);
    }

    #[test]
    fn dropped_files_free_their_slots_and_evicted_handles_stay_valid() {
        let files = OpenFiles::new(2);
        for _ in 0..50 {
            touch(&LazyFile::new(), &files);
        }
        assert!(files.slots.lock().len() <= 2);
        let (first, others) = (LazyFile::new(), [LazyFile::new(), LazyFile::new()]);
        let held = first.get(&files, || Ok(Arc::new(EmptyFile) as _)).unwrap();
        others.iter().for_each(|file| assert!(touch(file, &files)));
        assert!(!is_open(&first));
        assert_eq!(held.len().unwrap(), 0, "the descriptor lives as long as it is held");
    }
}
