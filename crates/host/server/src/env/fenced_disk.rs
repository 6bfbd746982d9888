//! Cuts an embedded node off from its directories when its run ends, as the end of a process would.
//!
//! The threads of a halted node finish their current step. The fence makes their disk operations fail, so that
//! they write no record, checkpoint or clean shutdown marker, and so that long jobs end early.

use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::SystemTime;

use ottla_storage::{DirEntry, Disk, DiskFile, OpenMode, Space};
use parking_lot::{Mutex, RwLock};

use crate::fail_stop::FailStop;

/// A directory lock that either its owner or [`FencedDisk::release`] ends.
type SharedLock = Mutex<Option<Box<dyn Send + Sync>>>;

/// A [`Disk`] whose operations fail once the node's run has ended.
pub(crate) struct FencedDisk {
    disk: Arc<dyn Disk>,
    fence: Arc<Fence>,
    locks: Mutex<Vec<Weak<SharedLock>>>,
}

struct FencedFile {
    file: Arc<dyn DiskFile>,
    fence: Arc<Fence>,
}

struct Fence {
    fail_stop: FailStop,
    /// Each change in progress holds a read guard.
    changes: RwLock<()>,
}

impl FencedDisk {
    pub(crate) fn new(disk: Arc<dyn Disk>, fail_stop: &FailStop) -> Self {
        let fence = Fence { fail_stop: fail_stop.clone(), changes: RwLock::new(()) };
        Self { disk, fence: Arc::new(fence), locks: Mutex::default() }
    }

    /// Waits for the changes in progress and unlocks the directories, even if the host still holds the broker.
    /// The run must have ended.
    pub(crate) fn release(&self) {
        assert!(self.fence.fail_stop.has_ended(), "a running node needs its directory locks");
        let _idle = self.fence.changes.write();
        let locks = std::mem::take(&mut *self.locks.lock());
        for lock in locks.iter().filter_map(Weak::upgrade) {
            *lock.lock() = None;
        }
    }
}

impl Fence {
    fn check(&self) -> io::Result<()> {
        if self.fail_stop.has_ended() {
            Err(io::Error::other("the node has stopped"))
        } else {
            Ok(())
        }
    }

    fn change<T>(&self, change: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let _in_progress = self.changes.read();
        self.check()?;
        change()
    }
}

#[deny(clippy::missing_trait_methods)]
impl Disk for FencedDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let file = self.fence.change(|| self.disk.open(path, mode))?;
        Ok(Arc::new(FencedFile { file, fence: Arc::clone(&self.fence) }))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.fence.change(|| self.disk.create_dir_all(path))
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.fence.check()?;
        self.disk.list(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.fence.change(|| self.disk.rename(from, to))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.fence.change(|| self.disk.remove_file(path))
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.fence.change(|| self.disk.remove_dir_all(path))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.fence.check()?;
        self.disk.sync_dir(path)
    }

    fn sync_tree(&self, path: &Path, syncs: usize) -> io::Result<bool> {
        self.fence.check()?;
        self.disk.sync_tree(path, syncs)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.fence.check()?;
        self.disk.exists(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>> {
        let lock = self.fence.change(|| {
            let lock: Arc<SharedLock> = Arc::new(Mutex::new(Some(self.disk.lock(path)?)));
            self.locks.lock().push(Arc::downgrade(&lock));
            Ok(lock)
        })?;
        Ok(Box::new(lock))
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        self.fence.check()?;
        self.disk.space(path)
    }

    fn looks_restored(&self, dir: &Path) -> bool {
        self.disk.looks_restored(dir)
    }

    fn volume_id(&self, log_dir: &Path) -> Option<ottla_storage::VolumeId> {
        self.disk.volume_id(log_dir)
    }
}

#[deny(clippy::missing_trait_methods)]
impl DiskFile for FencedFile {
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn is_empty(&self) -> io::Result<bool> {
        self.file.is_empty()
    }

    fn data_end(&self) -> io::Result<u64> {
        self.file.data_end()
    }

    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.fence.check()?;
        self.file.read_at(buf, position)
    }

    fn read_cached(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.fence.check()?;
        self.file.read_cached(buf, position)
    }

    fn read_uncached(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.fence.check()?;
        self.file.read_uncached(buf, position)
    }

    fn fetch(&self, position: u64, len: u64) -> io::Result<()> {
        self.fence.check()?;
        self.file.fetch(position, len)
    }

    fn write_at(&self, parts: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        self.fence.change(|| self.file.write_at(parts, position))
    }

    fn modified(&self) -> io::Result<Option<SystemTime>> {
        self.file.modified()
    }

    fn set_modified(&self, at: SystemTime) -> io::Result<()> {
        self.fence.change(|| self.file.set_modified(at))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.fence.change(|| self.file.set_len(len))
    }

    fn sync(&self) -> io::Result<()> {
        self.fence.check()?;
        self.file.sync()
    }

    fn raw_fd(&self) -> Option<i32> {
        self.file.raw_fd()
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use ottla_testkit::{MemDisk, OpKind, scratch};

    use super::*;
    use crate::env::disk::RealDisk;

    #[test]
    fn every_sync_reaches_the_disk() {
        let (inner, dir) = (Arc::new(MemDisk::with_dirs(&["/data"])), Path::new("/data"));
        let disk = FencedDisk::new(Arc::clone(&inner) as _, &FailStop::new());
        let counts =
            || [OpKind::Sync, OpKind::SyncDir, OpKind::SyncTree].map(|kind| inner.count(kind));
        let before = counts();
        disk.open(&dir.join("file"), OpenMode::CreateNew).unwrap().sync().unwrap();
        disk.sync_dir(dir).unwrap();
        assert!(disk.sync_tree(dir, 1).unwrap());
        assert_eq!(counts(), before.map(|count| count + 1));
    }

    #[test]
    fn the_trailing_hole_of_a_file_is_found() {
        let (dir, real) = (scratch("fenced-hole"), Arc::new(RealDisk::default()));
        let disk = FencedDisk::new(Arc::clone(&real) as _, &FailStop::new());
        let file = disk.open(&dir.join("file"), OpenMode::CreateNew).unwrap();
        file.write_at(&[IoSlice::new(b"data")], 0).unwrap();
        file.set_len(64 << 20).unwrap();
        let unfenced = real.open(&dir.join("file"), OpenMode::Create).unwrap();
        assert_eq!(file.data_end().unwrap(), unfenced.data_end().unwrap());
        fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    fn nothing_changes_after_a_halt_and_the_lock_is_released() {
        let (dir, fail_stop) = (scratch("fenced"), FailStop::new());
        let disk = FencedDisk::new(Arc::new(RealDisk::default()), &fail_stop);
        let (old, new, lock) = (dir.join("old"), dir.join("new"), dir.join(".lock"));
        let _held = disk.lock(&lock).unwrap();
        let file = disk.open(&old, OpenMode::CreateNew).unwrap();
        file.write_at(&[IoSlice::new(b"before")], 0).unwrap();
        fail_stop.halt("test");
        for (name, result) in [
            ("write_at", file.write_at(&[IoSlice::new(b"after")], 0)),
            ("set_len", file.set_len(0)),
            ("set_modified", file.set_modified(SystemTime::UNIX_EPOCH)),
            ("open", disk.open(&new, OpenMode::Create).map(drop)),
            ("create_dir_all", disk.create_dir_all(&new)),
            ("lock", disk.lock(&new).map(drop)),
            ("rename", disk.rename(&old, &new)),
            ("remove_file", disk.remove_file(&old)),
            ("remove_dir_all", disk.remove_dir_all(&dir)),
        ] {
            assert!(result.is_err(), "{name}");
        }
        assert_eq!(fs::read(&old).unwrap(), b"before");
        assert!(!new.exists());
        assert!(RealDisk::default().lock(&lock).is_err());
        disk.release();
        assert!(RealDisk::default().lock(&lock).is_ok());
        fs::remove_dir_all(dir).unwrap();
    }
}
