//! The files of unfinished uploads.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

/// The number of staging names per key, `KEY#0` and up. Each upload takes a free one, so that a stalled upload
/// cannot publish another's file, and a deletion finds them all without listing the directory.
const STAGING_NAMES: usize = 8;

/// How long an unlocked file must be unchanged to count as abandoned. The lock alone is no proof, because not
/// every network file system shares locks between hosts.
const ABANDONED_AFTER: Duration = Duration::from_secs(300);

/// The file of an unfinished upload. It is locked while it is open.
pub(super) struct Staged {
    pub(super) file: File,
    pub(super) path: PathBuf,
}

impl Staged {
    /// Creates a staging file for `target`, under a name that is free or that a killed process left.
    pub(super) fn create(target: &Path) -> io::Result<Self> {
        for path in staging_paths(target) {
            remove_if_abandoned(&path);
            let file = match File::create_new(&path) {
                Err(error) if error.kind() == ErrorKind::AlreadyExists => continue,
                created => created?,
            };
            try_lock(&file);
            return Ok(Self { file, path });
        }
        Err(io::Error::other(format!(
            "{STAGING_NAMES} uploads of this object are unfinished; abandoned ones expire after {} s",
            ABANDONED_AFTER.as_secs()
        )))
    }
}

pub(super) fn staging_paths(path: &Path) -> impl Iterator<Item = PathBuf> {
    (0..STAGING_NAMES).map(move |number| numbered(path, number))
}

/// Returns the lock file for updates of `path`. To readers of a listing, it is one more staging file.
pub(super) fn lock_path(path: &Path) -> PathBuf {
    numbered(path, STAGING_NAMES)
}

fn numbered(path: &Path, number: usize) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(format!("#{number}"));
    PathBuf::from(name)
}

fn remove_if_abandoned(path: &Path) {
    if !is_old(path) {
        return;
    }
    // An exclusive lock on NFS needs write access, which another user's file may deny.
    let file = File::options().read(true).write(true).open(path).or_else(|_| File::open(path));
    // Another upload may have replaced the file before this one got the lock.
    if file.as_ref().is_ok_and(try_lock) && is_old(path) {
        let _ = fs::remove_file(path);
    }
}

/// A time far in the future counts too, or a clock that was wrong once would block the name until then.
fn is_old(path: &Path) -> bool {
    fs::metadata(path).and_then(|metadata| metadata.modified()).is_ok_and(|modified| {
        modified.elapsed().unwrap_or_else(|ahead| ahead.duration()) >= ABANDONED_AFTER
    })
}

/// Returns false if another upload holds the lock, and true on a file system without locks.
fn try_lock(file: &File) -> bool {
    flock(file, FlockOperation::NonBlockingLockExclusive) != Err(Errno::WOULDBLOCK)
}
