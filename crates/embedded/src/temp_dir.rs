//! The temporary directory of a broker or a cluster.

use std::fs::Permissions;
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use crate::error::Error;

/// A new directory that only this user can access. Dropping the value deletes it.
pub(crate) struct TempDir(tempfile::TempDir);

impl TempDir {
    pub(crate) fn create() -> Result<Self, Error> {
        let mut builder = tempfile::Builder::new();
        let created = builder.prefix("ottla-").permissions(Permissions::from_mode(0o700)).tempdir();
        created.map(Self).map_err(Error::io("create a temporary directory"))
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }

    /// Deletes the directory if it still exists.
    pub(crate) fn remove(&self) -> Result<(), Error> {
        match std::fs::remove_dir_all(&self.0) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(Error::Io { action: format!("delete {}", self.path().display()), error })
            }
            _ => Ok(()),
        }
    }
}
