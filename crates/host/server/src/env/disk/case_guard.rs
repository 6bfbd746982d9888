//! Keeps apart the logs of topics whose names differ only in case, on file systems that ignore case.
//!
//! On such a file system, the default on macOS, the path `foo-0` leads to the directory `Foo-0`. The broker would
//! take the log there for that of an earlier topic, and delete it. With this guard, `foo-0` does not exist and cannot
//! be created until `Foo-0` is gone.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use ottla_storage::CaseConflict;
use parking_lot::Mutex;

/// The spelling of each subdirectory of one data directory.
#[derive(Debug)]
pub(super) struct CaseGuard {
    root: PathBuf,
    /// The names by their lowercase form. A name is added before its directory exists, and removed afterwards.
    names: Mutex<BTreeMap<String, String>>,
}

impl CaseGuard {
    /// Returns a guard if the formatted data directory `root` is on a file system that ignores case.
    pub(super) fn if_needed(root: &Path) -> Option<Self> {
        root.join("META.PROPERTIES").exists().then(|| Self::new(root))
    }

    pub(super) fn new(root: &Path) -> Self {
        let entries = fs::read_dir(root).into_iter().flatten().flatten();
        let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
        let names = names.map(|name| (name.to_ascii_lowercase(), name)).collect();
        Self { root: root.to_owned(), names: Mutex::new(names) }
    }

    /// Runs `operation` on an existing path. Fails with `NotFound` if the path has the wrong spelling, also if
    /// another thread creates the other spelling meanwhile.
    pub(super) fn access<T>(
        &self,
        path: &Path,
        operation: impl FnOnce() -> io::Result<T>,
    ) -> io::Result<T> {
        self.check(path)?;
        let result = operation();
        self.check(path).and(result)
    }

    /// Runs `operation`, which creates `path`, unless another spelling exists.
    pub(super) fn create(
        &self,
        path: &Path,
        operation: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        let Some(name) = self.name_in_root(path) else { return operation() };
        let mut names = self.names.lock();
        let existing = names.entry(name.to_ascii_lowercase()).or_insert_with(|| name.to_owned());
        if existing != name {
            return Err(CaseConflict { existing: existing.clone() }.into());
        }
        drop(names);
        operation().inspect_err(|_| self.release(path))
    }

    /// Frees the name of a path that was renamed or removed.
    pub(super) fn release(&self, path: &Path) {
        let Some(name) = self.name_in_root(path) else { return };
        let mut names = self.names.lock();
        if matches!(self.root.join(name).try_exists(), Ok(false)) {
            names.remove(&name.to_ascii_lowercase());
        }
    }

    fn check(&self, path: &Path) -> io::Result<()> {
        let Some(name) = self.name_in_root(path) else { return Ok(()) };
        match self.names.lock().get(&name.to_ascii_lowercase()) {
            Some(existing) if existing != name => Err(io::ErrorKind::NotFound.into()),
            _ => Ok(()),
        }
    }

    /// The first component of `path` below the data directory.
    fn name_in_root<'a>(&self, path: &'a Path) -> Option<&'a str> {
        path.strip_prefix(&self.root).ok()?.iter().next()?.to_str()
    }
}
