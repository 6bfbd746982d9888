//! Deferred renames in a partition directory, which run without the partition lock.
//!
//! A rename waits for a commit of the file system's journal, which takes tens of milliseconds on a
//! busy disk and would stall producers. The log therefore plans renames under the lock, and a
//! worker runs them.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_locks::Mutex;

use crate::disk::OpenMode;
use crate::error::{Context, StorageError};
use crate::flush::{epoch_path, replace};
use crate::location::LogLocation;

/// A planned sequence of renames, deletions and directory syncs. The first caller of
/// [`NamesWork::run`] executes it, and concurrent callers wait. The log runs a pending sequence
/// itself before it changes other segments. A flush runs retention's pending sequence before the
/// recovery point advances.
#[derive(Clone)]
pub struct NamesWork(Arc<Plan>);

struct Plan {
    loc: LogLocation,
    changes: Vec<Change>,
    progress: Mutex<Progress>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    /// The operations in `Plan::changes` from this index on have not run yet.
    From(usize),
    Done,
    Failed,
}

/// One file system operation of a [`NamesWork`].
pub(crate) enum Change {
    /// Renames the first path to the second.
    Rename(PathBuf, PathBuf),
    /// Adds the `.deleted` suffix to a file, if the file exists.
    Retire(PathBuf),
    /// Deletes a file.
    Remove(PathBuf),
    /// Syncs a file, if the file exists.
    Persist(PathBuf),
    /// Writes this version and text of the leader epoch checkpoint. On a full disk, creates the empty file `marker` instead.
    WriteEpochs { version: u32, text: String, marker: PathBuf },
    /// Syncs the directory, which makes the preceding operations durable.
    Sync,
}

impl NamesWork {
    pub(crate) fn new(loc: &LogLocation, changes: Vec<Change>) -> Self {
        Self(Arc::new(Plan { loc: loc.clone(), changes, progress: Mutex::new(Progress::From(0)) }))
    }

    /// Whether all operations have completed successfully.
    pub(crate) fn is_done(&self) -> bool {
        // Do not wait for the lock: its holder may be blocked on the disk.
        self.0.progress.try_lock().is_some_and(|progress| *progress == Progress::Done)
    }

    /// Runs the operations, unless they have already run. Does nothing after
    /// [`crate::Log::leave_directory`], because no later startup will load the files in that
    /// directory.
    ///
    /// # Errors
    /// An I/O error. After running out of descriptors, the next call resumes at the failed
    /// operation. After a full disk, the renames of deleted segments can be retried. After any
    /// other error, the state of the directory is unknown.
    pub fn run(&self) -> Result<(), StorageError> {
        let plan = &*self.0;
        let mut progress = plan.progress.lock();
        let mut next = match *progress {
            Progress::From(next) => next,
            Progress::Done => return Ok(()),
            Progress::Failed => {
                return Err(StorageError::AlreadyOffline { path: plan.loc.dir.to_path_buf() });
            }
        };
        let changed = match plan.change(&mut next) {
            Err(error @ StorageError::TooManyFiles { .. }) => {
                *progress = Progress::From(next);
                return Err(error);
            }
            Err(error) if !error.is_fatal() && plan.is_repeatable() => return Err(error),
            changed => changed.map_err(full_is_fatal),
        };
        *progress = if changed.is_ok() { Progress::Done } else { Progress::Failed };
        changed
    }

    /// Like [`NamesWork::run`], but returns an [`io::Error`]. A retriable error keeps its original
    /// kind.
    pub(crate) fn run_for_io(&self) -> io::Result<()> {
        match self.run() {
            Ok(()) => Ok(()),
            Err(StorageError::Full { source, .. } | StorageError::TooManyFiles { source, .. }) => {
                Err(source)
            }
            Err(error) => Err(io::Error::other(error)),
        }
    }
}

impl Plan {
    /// Whether all operations are idempotent, so that the sequence can restart after a partial run.
    fn is_repeatable(&self) -> bool {
        !self.changes.iter().any(|change| matches!(change, Change::Rename(..) | Change::Remove(_)))
    }

    /// Runs the operations from index `next`. After an error, `next` is the index of the failed
    /// one.
    fn change(&self, next: &mut usize) -> Result<(), StorageError> {
        let loc = &self.loc;
        let mut directory = loc.directory.lock();
        if !directory.is_owned {
            return Ok(());
        }
        for change in self.changes.iter().skip(*next) {
            match change {
                Change::Rename(from, to) => loc.rename(from, to)?,
                Change::Retire(path) => match loc.disk.rename(path, &deleted_path(path)) {
                    Err(error) if error.kind() == ErrorKind::NotFound => {}
                    renamed => renamed.context("rename", path)?,
                },
                Change::Remove(path) => loc.remove(path)?,
                Change::Persist(path) => match loc.disk.open(path, OpenMode::Read) {
                    Err(error) if error.kind() == ErrorKind::NotFound => {}
                    opened => {
                        let file = opened.context("open", path)?;
                        file.sync().context("sync", path).map_err(full_is_fatal)?;
                    }
                },
                Change::WriteEpochs { version, .. } if directory.has_later_epochs(*version) => {}
                Change::WriteEpochs { version, text, marker } => {
                    let path = epoch_path(loc);
                    match replace(loc.disk.as_ref(), &path, text.as_bytes()).context("write", &path)
                    {
                        Ok(()) => directory.epochs = *version,
                        Err(error) if error.is_fatal() => return Err(error),
                        // The deletion frees the space, and the next flush writes the file.
                        Err(_) => drop(loc.open(marker, OpenMode::Create)),
                    }
                }
                Change::Sync => loc.sync_dir()?,
            }
            *next += 1;
        }
        Ok(())
    }
}

/// Returns `path` with the `.deleted` suffix.
pub(crate) fn deleted_path(path: &Path) -> PathBuf {
    let mut to = path.as_os_str().to_owned();
    to.push(".deleted");
    PathBuf::from(to)
}

/// Makes a disk-full error fatal, for directory changes that cannot be retried.
pub(crate) fn full_is_fatal(error: StorageError) -> StorageError {
    match error {
        StorageError::Full { action, path, source } => {
            StorageError::Offline { action, path, source }
        }
        other => other,
    }
}
