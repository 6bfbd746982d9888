//! A data directory that is deleted when the node stops or the process exits.

use std::ffi::c_int;
use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use crate::error::StartError;
use crate::random::random_uuid;

/// The pause before a deletion is verified. The node's threads may still be creating files.
const RECHECK_DELAY: Duration = Duration::from_millis(5);
const ATTEMPTS_MAX: usize = 100;

/// The directories to delete at exit. Never log while holding this lock: a full pipe would block the exit.
static CREATED: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

// SAFETY: this is the C standard's signature, and a handler is a safe function with a static lifetime.
unsafe extern "C" {
    safe fn atexit(handler: extern "C" fn()) -> c_int;
}

/// A new directory below `$TMPDIR` that only its owner can access.
pub(super) struct TemporaryDir(PathBuf);

impl TemporaryDir {
    /// Makes `std::process::exit`, which runs no destructors, delete the directories. Call this before any
    /// thread that may exit the process starts.
    pub(super) fn delete_at_exit() -> Result<(), StartError> {
        // Register only once, because the handler keeps its lock.
        static STATUS: OnceLock<c_int> = OnceLock::new();
        match *STATUS.get_or_init(|| atexit(delete_all)) {
            0 => Ok(()),
            _ => Err(StartError::system("register an exit handler")(ErrorKind::OutOfMemory.into())),
        }
    }

    pub(super) fn create() -> Result<Self, StartError> {
        let base = std::env::temp_dir();
        Self::create_in(&base).map_err(|error| {
            let advice = "set TMPDIR to another directory, or specify --data-dir";
            let message = format!("{}: {error}; {advice}", base.display());
            let error = io::Error::new(error.kind(), message);
            StartError::System { what: "create a temporary directory", error }
        })
    }

    fn create_in(base: &Path) -> io::Result<Self> {
        let path = std::path::absolute(base.join(format!("ottla-{}", random_uuid())))?;
        if path.to_string_lossy().contains(',') {
            return Err(io::Error::other("the path contains a comma, which separates log.dirs"));
        }
        let mut created = CREATED.lock();
        DirBuilder::new().mode(0o700).create(&path)?;
        created.push(path.clone());
        Ok(Self(path))
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for TemporaryDir {
    fn drop(&mut self) {
        let deleted = delete(&self.0);
        CREATED.lock().retain(|path| *path != self.0);
        if let Err(error) = deleted {
            tracing::warn!("failed to delete {}: {error}", self.0.display());
        }
    }
}

extern "C" fn delete_all() {
    // Keep the lock until the process is gone, so that no other thread creates a directory.
    let created = MutexGuard::leak(CREATED.lock());
    for path in created.iter() {
        // The error cannot be reported, because a write to standard error may block.
        let _ = delete(path);
    }
}

/// Deletes `path` until it stays deleted.
fn delete(path: &Path) -> io::Result<()> {
    let mut result = Ok(());
    for _ in 0..ATTEMPTS_MAX {
        result = fs::remove_dir_all(path);
        std::thread::sleep(RECHECK_DELAY);
        if !path.exists() {
            return Ok(());
        }
    }
    result
}
