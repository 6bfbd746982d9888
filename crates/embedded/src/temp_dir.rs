//! The temporary directory of a broker or a cluster.

use std::fs::DirBuilder;
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use crate::error::Error;

/// A new directory that only this user can access. Dropping the value deletes it.
pub(crate) struct TempDir(PathBuf);

impl TempDir {
    pub(crate) fn create() -> Result<Self, Error> {
        let path = std::env::temp_dir().join(format!("ottla-{}", ottla_server::random_uuid()));
        let action = || format!("create the temporary directory {}", path.display());
        // A test may change the working directory while its broker runs.
        let absolute = std::path::absolute(&path).map_err(Error::io(action()))?;
        DirBuilder::new().mode(0o700).create(&absolute).map_err(Error::io(action()))?;
        Ok(Self(absolute))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    /// Deletes the directory if it still exists.
    pub(crate) fn remove(&self) -> Result<(), Error> {
        match std::fs::remove_dir_all(&self.0) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(Error::Io { action: format!("delete {}", self.0.display()), error })
            }
            _ => Ok(()),
        }
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        if let Err(error) = self.remove() {
            tracing::warn!("{error}");
        }
    }
}
