//! The file system interface of the storage layer.
//!
//! `server` implements it with system calls, and `testkit` in memory with fault injection. All
//! calls are synchronous. Storage starts no threads: it returns slow work, such as syncs and
//! deletions, as values that the caller schedules.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use crate::scan::SCAN_CHUNK;

/// How a file is opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpenMode {
    /// Opens an existing file for reading.
    Read,
    /// Opens an existing file for reading and writing.
    ReadWrite,
    /// Opens a file for reading and writing, and creates it if it is missing.
    Create,
    /// Creates a file for reading and writing, and fails if it exists.
    CreateNew,
}

/// An entry of a directory listing.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct DirEntry {
    /// The file name without its directory.
    pub name: String,
    /// Whether the entry is a directory.
    pub is_dir: bool,
    /// Size in bytes; 0 for a directory.
    pub len: u64,
}

/// Space of the file system that holds a path, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Space {
    /// Size of the file system.
    pub total: u64,
    /// The free space that an unprivileged process can use.
    pub available: u64,
}

/// Identifies the storage of a log directory. The values are opaque and contain no whitespace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeId {
    /// Stays the same across reboots, but differs for a copy of the directory's files.
    pub files: String,
    /// Stays the same only while the page cache keeps the unsynced writes: until a reboot or an
    /// unmount. `None` if that is unknown.
    pub mount: Option<String>,
}

/// A file system.
///
/// Storage assumes this crash model: any subset of the unsynced writes, truncations, creations,
/// renames and deletions may be lost, regardless of their order, and a page may be torn at any
/// byte.
pub trait Disk: Send + Sync + 'static {
    /// Opens or creates a file.
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>>;
    /// Creates a directory and its parents. Succeeds if the directory exists.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;
    /// The entries of a directory, sorted by name. Names that are not UTF-8 are left out.
    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>>;
    /// Renames a file or a directory, replacing a file at `to`.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file.
    fn remove_file(&self, path: &Path) -> io::Result<()>;
    /// Removes a directory recursively.
    fn remove_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Makes creations, renames and removals in this directory durable.
    fn sync_dir(&self, path: &Path) -> io::Result<()>;
    /// Makes all files and directory entries below `path` durable with one call, such as `syncfs`.
    /// `syncs` is the number of individual syncs that the call would replace. Does nothing and
    /// returns false if the call is unsupported, or slower than the individual syncs. After an
    /// error, nothing may be assumed durable.
    fn sync_tree(&self, path: &Path, syncs: usize) -> io::Result<bool>;
    /// Whether a file or directory exists at `path`.
    fn exists(&self, path: &Path) -> io::Result<bool>;
    /// Locks the file at `path` exclusively, and creates the file if it is missing. The lock is
    /// released when the returned value is dropped or the process exits. Fails with `WouldBlock` if
    /// another process holds the lock.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>>;
    /// Space of the file system that holds `path`.
    fn space(&self, path: &Path) -> io::Result<Space>;

    /// Identifies the storage of a formatted log directory, if possible.
    fn volume_id(&self, _log_dir: &Path) -> Option<VolumeId> {
        None
    }

    /// Whether a tool has moved a log's directory or active segment, or set its attributes, since its last write.
    fn looks_restored(&self, _dir: &Path) -> bool {
        false
    }
}

/// An open file. It stays readable after it was renamed or removed, until the value is dropped.
pub trait DiskFile: Send + Sync + 'static {
    /// Current length in bytes.
    fn len(&self) -> io::Result<u64>;
    /// Whether the file is empty.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Returns the position at which the trailing hole of a sparse file starts. Returns the file's
    /// length if there is no such hole, or if holes cannot be detected.
    fn data_end(&self) -> io::Result<u64> {
        self.len()
    }
    /// Reads up to `buf.len()` bytes at `position`; fewer only at the end of the file.
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize>;
    /// Like [`DiskFile::read_at`], but fails with `WouldBlock` if the data is not in the page
    /// cache.
    fn read_cached(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.read_at(buf, position)
    }
    /// Like [`DiskFile::read_at`], for data that is read only once and should not displace other
    /// data from the page cache. This may disable read-ahead for this file handle.
    fn read_uncached(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.read_at(buf, position)
    }
    /// Loads a range into the page cache, for a later [`DiskFile::read_cached`].
    fn fetch(&self, _position: u64, _len: u64) -> io::Result<()> {
        Ok(())
    }
    /// Writes all of `parts` back to back at `position`. On an error any prefix may have been
    /// written.
    fn write_at(&self, parts: &[IoSlice<'_>], position: u64) -> io::Result<()>;
    /// Returns the file's modification time, if the implementation tracks it.
    fn modified(&self) -> io::Result<Option<SystemTime>> {
        Ok(None)
    }
    /// Sets the file's modification time.
    fn set_modified(&self, _at: SystemTime) -> io::Result<()> {
        Ok(())
    }
    /// Sets the length; new bytes are zero.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Makes the file's data and length durable (fdatasync). After an error nothing may be assumed
    /// durable and the directory must be taken offline.
    fn sync(&self) -> io::Result<()>;
    /// Returns the file descriptor for `sendfile`, if the implementation has one.
    fn raw_fd(&self) -> Option<i32> {
        None
    }
}

/// Implements the methods of [`DiskFile`] that every read-only wrapper of `self.file` shares. Changes fail. There
/// is no file descriptor, because `sendfile` would bypass the wrapper.
macro_rules! read_only_methods {
    () => {
        fn modified(&self) -> std::io::Result<Option<std::time::SystemTime>> {
            self.file.modified()
        }

        fn raw_fd(&self) -> Option<i32> {
            None
        }

        fn set_modified(&self, _: std::time::SystemTime) -> std::io::Result<()> {
            Err(std::io::ErrorKind::Unsupported.into())
        }

        fn write_at(&self, _: &[std::io::IoSlice<'_>], _: u64) -> std::io::Result<()> {
            Err(std::io::ErrorKind::Unsupported.into())
        }

        fn set_len(&self, _: u64) -> std::io::Result<()> {
            Err(std::io::ErrorKind::Unsupported.into())
        }

        fn sync(&self) -> std::io::Result<()> {
            Err(std::io::ErrorKind::Unsupported.into())
        }
    };
}
pub(crate) use read_only_methods;

/// Appends a range of `source` to `target`.
pub(crate) fn append_range(
    source: &dyn DiskFile,
    range: Range<u64>,
    target: &dyn DiskFile,
) -> io::Result<()> {
    for position in range.clone().step_by(SCAN_CHUNK) {
        let mut chunk = vec![0; (range.end - position).min(SCAN_CHUNK as u64) as usize];
        if source.read_at(&mut chunk, position)? < chunk.len() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        target.write_at(&[IoSlice::new(&chunk)], target.len()?)?;
    }
    Ok(())
}
