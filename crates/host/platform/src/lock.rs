//! Exclusive file locks that hold between processes and within one.
//!
//! A POSIX record lock is what Java's `FileChannel.lock` takes, so Kafka and Ottla exclude each other. It belongs
//! to the process: a second attempt in the same process succeeds, and closing any descriptor of the file releases
//! the lock. This module therefore lists the files that the process has locked, and never opens one of them again.

use std::collections::BTreeMap;
use std::fs::{File, Metadata, OpenOptions};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

use rustix::fs::{FlockOperation, fcntl_lock};
use rustix::io::Errno;
use rustix::process::{Flock, FlockType, fcntl_getlk};

use crate::is_unsupported;

/// The locked files. Every lock file is opened and closed with this mutex held.
static LOCKED: Mutex<BTreeMap<FileId, File>> = Mutex::new(BTreeMap::new());

/// An exclusive lock on a file. It ends when the value is dropped or the process exits.
#[derive(Debug)]
pub struct FileLock {
    id: FileId,
    unsupported: Option<Errno>,
}

impl FileLock {
    /// Locks the file, and creates it if it is missing.
    ///
    /// # Errors
    /// `WouldBlock` if this process or another holds the lock, or the file system's error.
    pub fn acquire(path: &Path) -> io::Result<Self> {
        let mut locked = locked();
        if contains(&locked, path) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let file =
            OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
        let id = FileId::of(&file.metadata()?);
        let unsupported = match fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => None,
            Err(error) if is_unsupported(error) => Some(error),
            // POSIX allows either error for a lock that another process holds.
            Err(Errno::ACCESS | Errno::AGAIN) => return Err(io::ErrorKind::WouldBlock.into()),
            Err(error) => return Err(error.into()),
        };
        locked.insert(id, file);
        Ok(Self { id, unsupported })
    }

    /// The error of a file system without locks. The lock then holds only within this process.
    #[must_use]
    pub const fn unsupported(&self) -> Option<Errno> {
        self.unsupported
    }

    /// Whether this process or another holds the lock on the file. The test releases no lock.
    #[must_use]
    pub fn is_held(path: &Path) -> bool {
        let locked = locked();
        let by_another = |file| fcntl_getlk(file, &Flock::from(FlockType::WriteLock));
        contains(&locked, path)
            || File::open(path).is_ok_and(|file| matches!(by_another(file), Ok(Some(_))))
    }
}

impl Drop for FileLock {
    fn drop(&mut self) {
        let mut locked = locked();
        drop(locked.remove(&self.id));
    }
}

/// Identifies a file under all of its paths. The open descriptor keeps the inode number from being reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct FileId {
    device: u64,
    inode: u64,
}

impl FileId {
    fn of(metadata: &Metadata) -> Self {
        Self { device: metadata.dev(), inode: metadata.ino() }
    }
}

fn locked() -> MutexGuard<'static, BTreeMap<FileId, File>> {
    LOCKED.lock().unwrap_or_else(PoisonError::into_inner)
}

fn contains(locked: &BTreeMap<FileId, File>, path: &Path) -> bool {
    path.metadata().is_ok_and(|metadata| locked.contains_key(&FileId::of(&metadata)))
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::*;

    const PROBE: &str = "OTTLA_TEST_LOCK_PROBE";

    /// Runs the test below in another process, which exits with 7 if it finds the lock held.
    fn excludes_another_process(path: &Path) -> bool {
        let mut probe = Command::new(std::env::current_exe().unwrap());
        probe.arg("lock::tests::").env(PROBE, path).stdout(Stdio::null());
        let code = probe.status().unwrap().code();
        assert!(matches!(code, Some(0 | 7)), "{code:?}");
        code == Some(7)
    }

    #[test]
    fn a_lock_excludes_this_process_and_others_and_survives_their_attempts() {
        if let Some(path) = std::env::var_os(PROBE) {
            let is_held = FileLock::is_held(path.as_ref());
            assert_eq!(FileLock::acquire(path.as_ref()).is_err(), is_held);
            std::process::exit(if is_held { 7 } else { 0 });
        }
        let scratch = tempfile::tempdir().unwrap();
        let dir = scratch.path();
        std::os::unix::fs::symlink(".", dir.join("alias")).unwrap();
        let (path, alias) = (dir.join(".lock"), dir.join("alias/.lock"));
        assert!(!FileLock::is_held(&path));

        let lock = FileLock::acquire(&path).unwrap();
        for path in [&path, &alias] {
            assert_eq!(FileLock::acquire(path).unwrap_err().kind(), io::ErrorKind::WouldBlock);
            assert!(FileLock::is_held(path));
        }
        assert!(excludes_another_process(&path));

        drop(lock);
        assert!(!FileLock::is_held(&path) && !excludes_another_process(&path));
        drop(FileLock::acquire(&alias).unwrap());
    }
}
