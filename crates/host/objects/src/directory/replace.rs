//! Replaces a file if it is unchanged, under a lock between processes.

use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::Path;

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

use super::staging::{Staged, lock_path};
use super::{CREATE_ATTEMPTS, discard, ignore, parents, publish, require_directory};
use crate::diagnosis::CONTENT;
use crate::update::{Conditions, Replaced};

/// The permissions to read and write, for everyone.
const READ_WRITE: u32 = 0o666;

/// `expected` is `None` if the file must be missing.
pub(super) fn replace(
    root: &Path,
    path: &Path,
    expected: Option<&[u8]>,
    content: &[u8],
) -> io::Result<Replaced> {
    let lock_path = lock_path(path);
    let (_lock, outcome) = match create_parents(root, path).and_then(|()| lock(&lock_path)) {
        Ok(locked) => locked,
        Err(error) if is_conflict(&error) => {
            return require_directory(root).map(|()| Replaced::Conflict);
        }
        Err(error) => return Err(error),
    };
    let written = write_if_unchanged(root, path, expected, content);
    // Only the holder removes the file. If it stays, the next writer uses it.
    let _ = fs::remove_file(&lock_path);
    match written {
        // A deletion takes no lock, and removes the staged file too.
        Err(error) if is_conflict(&error) => require_directory(root).map(|()| Replaced::Conflict),
        written => Ok(if written? { outcome } else { Replaced::Conflict }),
    }
}

/// Replaces or creates a scratch file, to learn whether the file system has locks.
pub(super) fn try_lock(root: &Path, path: &Path) -> io::Result<Conditions> {
    for _ in 0..CREATE_ATTEMPTS {
        match replace(root, path, fs::read(path).ok().as_deref(), CONTENT)? {
            Replaced::Atomically => return Ok(Conditions::Enforced),
            Replaced::Unconditionally => return Ok(Conditions::Missing),
            // A concurrent deletion has removed the empty parent.
            Replaced::Conflict => {}
        }
    }
    Err(io::Error::other("the file system grants no lock on an unused file"))
}

fn is_conflict(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::WouldBlock | ErrorKind::NotFound | ErrorKind::StaleNetworkFileHandle
    )
}

/// Returns the locked file, and what a write achieves while it is open.
fn lock(path: &Path) -> io::Result<(File, Replaced)> {
    // An exclusive lock on NFS needs a regular file with write access, whichever user has created it.
    let file = match File::create_new(path) {
        Ok(file) => {
            let _ = file.set_permissions(Permissions::from_mode(READ_WRITE));
            file
        }
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {
            File::options().write(true).open(path).or_else(|_| File::open(path))?
        }
        Err(error) => return Err(error),
    };
    match flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Err(Errno::NOLCK | Errno::NOSYS | Errno::OPNOTSUPP) => {
            return Ok((file, Replaced::Unconditionally));
        }
        result => result?,
    }
    // The previous holder may have removed the file. Unlike `stat`, opening bypasses the cache of NFS.
    if File::open(path)?.metadata()?.ino() != file.metadata()?.ino() {
        return Err(ErrorKind::WouldBlock.into());
    }
    Ok((file, Replaced::Atomically))
}

/// Returns false, and writes nothing, if the file is not as `expected`.
fn write_if_unchanged(
    root: &Path,
    path: &Path,
    expected: Option<&[u8]>,
    content: &[u8],
) -> io::Result<bool> {
    let current = match fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        result => Some(result?),
    };
    if current.as_deref() != expected {
        return Ok(false);
    }
    let model = fs::metadata(path).or_else(|_| fs::metadata(path.parent().unwrap_or(root)))?;
    let staged = Staged::create(path)?;
    copy_access(&staged.file, &model, READ_WRITE);
    if let Err(error) = (&staged.file).write_all(content) {
        let _ = discard(root, &staged);
        return Err(error);
    }
    publish(root, &staged, path).map(|()| true)
}

fn create_parents(root: &Path, path: &Path) -> io::Result<()> {
    let mut outer = root;
    for parent in parents(root, path).into_iter().rev() {
        match fs::create_dir(parent) {
            Ok(()) => copy_access(&File::open(parent)?, &fs::metadata(outer)?, 0o7777),
            failed => ignore(ErrorKind::AlreadyExists, failed)?,
        }
        outer = parent;
    }
    Ok(())
}

/// Keeps the brokers' access when another user writes, as far as that user and the file system allow.
fn copy_access(file: &File, model: &Metadata, mask: u32) {
    let _ = fchown(file, None, Some(model.gid()));
    let _ = fchown(file, Some(model.uid()), None);
    // Under another owner, the brokers may depend on the permissions that the file already has.
    let foreign = file.metadata().ok().filter(|own| own.uid() != model.uid());
    let mode = model.mode() | foreign.map_or(0, |own| own.mode());
    let _ = file.set_permissions(Permissions::from_mode(mode & mask));
}
