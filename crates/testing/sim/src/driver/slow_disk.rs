//! A disk whose operations take virtual time in the [`threads`] of a busy run.

use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use ottla_storage::{DirEntry, Disk, DiskFile, OpenMode, Space, VolumeId};
use ottla_testkit::MemDisk;

use super::threads;
use crate::load::DiskSpeed;
use crate::time::SECOND;

/// A disk or a file. Its operations do not queue behind each other.
pub(super) struct Slow<T> {
    pub(super) inner: T,
    pub(super) speed: DiskSpeed,
}

impl<T> Slow<T> {
    fn synchronize<R>(&self, operation: impl FnOnce() -> R) -> R {
        threads::block_on(self.speed.fsync, operation)
    }

    /// Runs an operation that changes a directory.
    fn journal<R>(&self, operation: impl FnOnce() -> R) -> R {
        threads::block_on(self.speed.fsync / 8, operation)
    }

    fn transfer(&self, bytes: usize) {
        threads::charge(bytes as u64 * SECOND / self.speed.bytes_per_second);
    }
}

#[deny(clippy::missing_trait_methods)]
impl Disk for Slow<MemDisk> {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(Slow { inner: self.inner.open(path, mode)?, speed: self.speed }))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.journal(|| self.inner.create_dir_all(path))
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.inner.list(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.journal(|| self.inner.rename(from, to))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.journal(|| self.inner.remove_file(path))
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.journal(|| self.inner.remove_dir_all(path))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.synchronize(|| self.inner.sync_dir(path))
    }

    fn sync_tree(&self, path: &Path, syncs: usize) -> io::Result<bool> {
        self.synchronize(|| self.inner.sync_tree(path, syncs))
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.inner.exists(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>> {
        self.inner.lock(path)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        self.inner.space(path)
    }

    fn volume_id(&self, log_dir: &Path) -> Option<VolumeId> {
        self.inner.volume_id(log_dir)
    }

    fn looks_restored(&self, dir: &Path) -> bool {
        self.inner.looks_restored(dir)
    }
}

#[deny(clippy::missing_trait_methods)]
impl DiskFile for Slow<Arc<dyn DiskFile>> {
    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }

    fn is_empty(&self) -> io::Result<bool> {
        self.inner.is_empty()
    }

    fn data_end(&self) -> io::Result<u64> {
        self.inner.data_end()
    }

    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.inner.read_at(buf, position).inspect(|bytes| self.transfer(*bytes))
    }

    fn read_cached(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.inner.read_cached(buf, position)
    }

    fn read_uncached(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.inner.read_uncached(buf, position).inspect(|bytes| self.transfer(*bytes))
    }

    fn fetch(&self, position: u64, len: u64) -> io::Result<()> {
        self.inner.fetch(position, len)
    }

    fn write_at(&self, parts: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        self.transfer(parts.iter().map(|part| part.len()).sum());
        self.inner.write_at(parts, position)
    }

    fn modified(&self) -> io::Result<Option<SystemTime>> {
        self.inner.modified()
    }

    fn set_modified(&self, at: SystemTime) -> io::Result<()> {
        self.inner.set_modified(at)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.inner.set_len(len)
    }

    fn sync(&self) -> io::Result<()> {
        self.synchronize(|| self.inner.sync())
    }

    fn raw_fd(&self) -> Option<i32> {
        self.inner.raw_fd()
    }
}
