//! Creates the directories that hold records or credentials.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

/// Other users get no access. The umask decides on the group's, which containers with an arbitrary user id need.
const MODE: u32 = 0o770;

/// Creates a directory that is closed to other users, unless it exists. Missing parents only follow the umask, so
/// that the directory stays reachable if it is given to another user.
///
/// # Errors
/// As [`fs::create_dir_all`].
pub fn create_data_dir(path: &Path) -> io::Result<()> {
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent)?;
    }
    DirBuilder::new().recursive(true).mode(MODE).create(path)
}

/// Like [`create_data_dir`], but the parent must exist, and the directory must not.
///
/// # Errors
/// As [`fs::create_dir`].
pub fn create_new_data_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().mode(MODE).create(path)
}
