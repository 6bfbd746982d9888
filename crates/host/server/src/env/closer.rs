//! Closes large deleted files on a thread of their own.
//!
//! The last close of a deleted file frees its blocks and cached pages, which takes about as long as an fsync.
//! Any thread may hold the last reference: a network thread that sends a slice or drops a deleted partition, or
//! a follower that truncates under the partition's lock.
//!
//! A file is not freed in steps by truncating it: another descriptor, or a socket buffer after `sendfile`, may
//! still refer to its pages.

use std::fs::File;
use std::ops::Deref;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::thread;

use parking_lot::Mutex;

/// Freeing a smaller file costs less than starting a thread.
const DEFERRED_BYTES_MIN: u64 = 1 << 20;

/// The deleted files of one data directory that wait to be closed. The descriptor limit bounds them.
#[derive(Debug, Default)]
pub(super) struct Closer {
    /// `Some` while the thread runs.
    pending: Mutex<Option<Vec<File>>>,
}

/// A file that its [`Closer`] closes if it is large and has been deleted.
#[derive(Debug)]
pub(super) struct ClosedLater {
    /// `None` only during the drop.
    file: Option<File>,
    closer: Arc<Closer>,
}

impl Closer {
    pub(super) fn adopt(self: &Arc<Self>, file: File) -> ClosedLater {
        ClosedLater { file: Some(file), closer: Arc::clone(self) }
    }

    fn close(self: &Arc<Self>, file: File) {
        let mut pending = self.pending.lock();
        if pending.is_none() {
            let closer = Arc::clone(self);
            let builder = thread::Builder::new().name("ottla-close".to_owned());
            if builder.spawn(move || closer.run()).is_err() {
                drop(pending);
                return drop(file);
            }
        }
        pending.get_or_insert_default().push(file);
    }

    fn run(&self) {
        while let Some(file) = self.next() {
            drop(file);
        }
    }

    fn next(&self) -> Option<File> {
        let mut pending = self.pending.lock();
        let next = pending.as_mut()?.pop();
        pending.take_if(|_| next.is_none());
        next
    }
}

impl Deref for ClosedLater {
    type Target = File;

    fn deref(&self) -> &File {
        self.file.as_ref().unwrap_or_else(|| unreachable!("the file is used after its drop"))
    }
}

impl Drop for ClosedLater {
    fn drop(&mut self) {
        let is_costly = |file: &File| {
            file.metadata()
                .is_ok_and(|found| found.nlink() == 0 && found.len() >= DEFERRED_BYTES_MIN)
        };
        if let Some(file) = self.file.take().filter(is_costly) {
            self.closer.close(file);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use ottla_testkit::scratch;

    use super::*;

    #[test]
    fn only_large_deleted_files_are_left_to_the_thread() {
        let dir = scratch("closer");
        let open = |bytes, is_deleted| {
            let file = File::create(dir.join("f")).unwrap();
            file.set_len(bytes).unwrap();
            if is_deleted {
                fs::remove_file(dir.join("f")).unwrap();
            }
            file
        };
        for (bytes, is_deleted, deferred) in [(1 << 20, true, 1), (1 << 20, false, 0), (9, true, 0)]
        {
            // Pretend that the thread is busy, so that the file stays in the list.
            let closer = Arc::new(Closer { pending: Mutex::new(Some(Vec::new())) });
            drop(closer.adopt(open(bytes, is_deleted)));
            let pending = closer.pending.lock().as_ref().map(Vec::len);
            assert_eq!(pending, Some(deferred), "{bytes} bytes, deleted: {is_deleted}");
        }
        let closer = Arc::<Closer>::default();
        drop(closer.adopt(open(1 << 20, true)));
        while closer.pending.lock().is_some() {
            thread::yield_now();
        }
        fs::remove_dir_all(dir).unwrap();
    }
}
