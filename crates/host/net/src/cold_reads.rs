//! Limits the blocking threads that load files from one log directory, so that a paused disk takes none that another needs.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::connection::FileSlice;
use crate::read_ahead;

/// The loads that clients wait for. Further ones wait without a thread, in order.
static NEEDED: Slots = Slots::new(32);

/// The loads of the read-ahead. More concurrent readers keep a disk busy without it.
static AHEAD: Slots = Slots::new(8);

/// A load that a response waits for. Dropping it gives up its place in the queue.
pub(crate) type ColdRead = Pin<Box<dyn Future<Output = io::Result<()>> + Send>>;

struct Slots {
    per_directory: usize,
    /// Has the directories with loads, and those whose loads have ended since the last one was added.
    directories: Mutex<BTreeMap<PathBuf, Weak<Semaphore>>>,
}

impl Slots {
    const fn new(per_directory: usize) -> Self {
        Self { per_directory, directories: Mutex::new(BTreeMap::new()) }
    }

    fn of(&self, directory: &Path) -> Arc<Semaphore> {
        let mut directories = self.directories.lock();
        if let Some(slots) = directories.get(directory).and_then(Weak::upgrade) {
            return slots;
        }
        directories.retain(|_, slots| slots.strong_count() > 0);
        let slots = Arc::new(Semaphore::new(self.per_directory));
        directories.insert(directory.to_owned(), Arc::downgrade(&slots));
        slots
    }
}

/// Loads a range into the page cache on a blocking thread, once its directory has a free slot.
pub(crate) fn load(slice: FileSlice) -> ColdRead {
    let slots = NEEDED.of(slice.file.log_directory());
    Box::pin(async move {
        let slot = slots.acquire_owned().await.map_err(io::Error::other)?;
        let loading = tokio::task::spawn_blocking(move || {
            let _slot = slot;
            read_ahead::load(&slice)
        });
        loading.await.map_err(io::Error::other)?
    })
}

/// Takes a slot for reading ahead in a directory, if one is free.
pub(crate) fn read_ahead_slot(directory: &Path) -> Option<OwnedSemaphorePermit> {
    AHEAD.of(directory).try_acquire_owned().ok()
}

#[cfg(test)]
mod tests {
    use std::os::fd::BorrowedFd;

    use super::*;
    use crate::FileSource;

    /// A file whose reads wait for a lock.
    struct Gated(&'static str, Arc<Mutex<()>>);

    impl FileSource for Gated {
        fn fd(&self) -> Option<BorrowedFd<'_>> {
            None
        }

        fn read_at(&self, buf: &mut [u8], _: u64) -> io::Result<usize> {
            drop(self.1.lock());
            Ok(buf.len())
        }

        fn log_directory(&self) -> &Path {
            Path::new(self.0)
        }
    }

    #[test]
    fn the_loads_of_a_paused_disk_leave_threads_for_another_disk() {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.max_blocking_threads(48).build().unwrap();
        let slice = |file| FileSlice { file: Arc::new(file), position: 0, len: 1 };
        let gate = Arc::new(Mutex::new(()));
        let pause = gate.lock();
        let start = |_| runtime.spawn(load(slice(Gated("/paused", Arc::clone(&gate)))));
        let waiting: Vec<_> = (0..200).map(start).collect();
        let healthy = runtime.spawn(load(slice(Gated("/healthy", Arc::default()))));
        runtime.block_on(healthy).unwrap().unwrap();
        drop(pause);
        for one in waiting {
            runtime.block_on(one).unwrap().unwrap();
        }
    }
}
