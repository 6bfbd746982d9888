//! Changes of names in a log's directory that are made without the partition's lock.
//!
//! A rename waits for a commit of the file system's journal, some ten milliseconds on a busy disk, and
//! whoever produces would wait with it. So the log decides under its lock what is to be called how, and
//! somebody else does it.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::error::{Context, StorageError};
use crate::location::LogLocation;

/// Changes of names in a log's directory, and their syncs. Whoever comes first makes them; the others
/// wait for that. If nobody does, the log does before it removes or replaces other segments, or a flush
/// before it counts records as durable.
#[derive(Clone)]
pub struct NamesWork(Arc<Names>);

struct Names {
    loc: LogLocation,
    changes: Vec<Change>,
    progress: Mutex<Progress>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    /// The changes from this index on are still to be made.
    From(usize),
    Done,
    Failed,
}

/// One step.
pub(crate) enum Change {
    /// From one name to another.
    Rename(PathBuf, PathBuf),
    /// To the name of a file that is to be removed later, [`retired`]. It may be gone already.
    Retire(PathBuf),
    /// Away.
    Remove(PathBuf),
    /// Makes the steps before it durable.
    Sync,
}

impl NamesWork {
    pub(crate) fn new(loc: &LogLocation, changes: Vec<Change>) -> Self {
        Self(Arc::new(Names { loc: loc.clone(), changes, progress: Mutex::new(Progress::From(0)) }))
    }

    /// Whether it was done, and succeeded.
    pub(crate) fn is_done(&self) -> bool {
        // Not while somebody does it: that may take long.
        self.0.progress.try_lock().is_some_and(|progress| *progress == Progress::Done)
    }

    /// Changes the names, durably, unless that was done already. Nothing happens if the directory got
    /// another name meanwhile: nobody starts from these then.
    ///
    /// # Errors
    /// What the disk says. After too many open files the next call resumes at the change that failed. A full
    /// disk stops retention, which the next call repeats. After any other error nothing may be assumed of
    /// the names.
    pub fn run(&self) -> Result<(), StorageError> {
        let names = &*self.0;
        let mut progress = names.progress.lock();
        let mut next = match *progress {
            Progress::From(next) => next,
            Progress::Done => return Ok(()),
            Progress::Failed => {
                return Err(StorageError::AlreadyOffline { path: names.loc.dir.to_path_buf() });
            }
        };
        let changed = match names.change(&mut next) {
            Err(error @ StorageError::TooManyFiles { .. }) => {
                *progress = Progress::From(next);
                return Err(error);
            }
            Err(error) if !error.is_fatal() && names.is_repeatable() => return Err(error),
            changed => changed.map_err(full_is_fatal),
        };
        *progress = if changed.is_ok() { Progress::Done } else { Progress::Failed };
        changed
    }

    /// As [`NamesWork::run`], with the disk's own error where it may be tried again.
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

impl Names {
    /// Whether all may be done again after some were.
    fn is_repeatable(&self) -> bool {
        self.changes.iter().all(|change| matches!(change, Change::Retire(_) | Change::Sync))
    }

    /// Makes the changes from `next` on, and leaves it at the one that fails.
    fn change(&self, next: &mut usize) -> Result<(), StorageError> {
        let loc = &self.loc;
        let directory = loc.directory.lock();
        if !directory.ours {
            return Ok(());
        }
        for change in self.changes.iter().skip(*next) {
            match change {
                Change::Rename(from, to) => loc.rename(from, to)?,
                Change::Retire(path) => match loc.disk.rename(path, &retired(path)) {
                    Err(error) if error.kind() == ErrorKind::NotFound => {}
                    renamed => renamed.context("rename", path)?,
                },
                Change::Remove(path) => loc.remove(path)?,
                Change::Sync => loc.sync_dir()?,
            }
            *next += 1;
        }
        Ok(())
    }
}

/// The name of a file that is to be removed later.
pub(crate) fn retired(path: &Path) -> PathBuf {
    let mut to = path.as_os_str().to_owned();
    to.push(".deleted");
    PathBuf::from(to)
}

/// A disk that is full in the middle of the renames is as bad as a broken one.
pub(crate) fn full_is_fatal(error: StorageError) -> StorageError {
    match error {
        StorageError::Full { action, path, source } => {
            StorageError::Offline { action, path, source }
        }
        other => other,
    }
}
