//! A directory as an object store. A key is a path below the root, as in Aiven's `FileSystemStorage`.
//!
//! This does not use `object_store`'s `LocalFileSystem`, which recreates a missing root and reports the objects
//! below one as missing. An unmounted volume would then look like an empty bucket.

mod replace;
mod staging;
mod walk;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use ottla_config::RemoteStorageConfig;
use ottla_tiered::StoreErrorKind;
use parking_lot::Mutex;
use rustix::fs::Access;

use self::staging::{Staged, staging_paths};
use self::walk::Walk;
use crate::blocking::Blocking;
use crate::diagnosis::CONTENT;
use crate::failure::{Failure, buffer_size};
use crate::listing::Page;
use crate::source::Source;
use crate::update::{Conditions, Replaced, Snapshot};

/// The most file operations that run at once.
pub(crate) const THREADS_MAX: usize = 32;

/// How often an upload recreates directories that concurrent deletions have removed.
const CREATE_ATTEMPTS: usize = 8;

pub(crate) struct Directory {
    root: Arc<Path>,
    disk: Blocking,
    /// The root's real path and inode number at the last check. One path can lead to several mounts.
    address: Mutex<Option<String>>,
}

impl Directory {
    pub(crate) fn new(root: &Path, config: &RemoteStorageConfig) -> Result<Self, String> {
        let disk = Blocking::new(THREADS_MAX, config.operation_timeout);
        let directory = Self { root: Arc::from(root), disk, address: Mutex::default() };
        match directory.path(&format!("{}topic", config.key_prefix)) {
            Ok(_) => Ok(directory),
            Err(failure) => Err(format!("{}; change the key prefix", failure.cause)),
        }
    }

    pub(crate) async fn put(&self, key: &str, source: &Source<'_>) -> Result<(), Failure> {
        let path = self.path(key)?;
        let target = path.clone();
        let staged = Arc::new(self.run(move |root| stage(root, &target)).await?);
        if let Err(failure) = self.write(&staged, source).await {
            // If this fails too, the deletion of the key removes the file.
            let _ = self.run(move |root| discard(root, &staged)).await;
            return Err(failure);
        }
        self.run(move |root| publish(root, &staged, &path)).await
    }

    pub(crate) async fn get(&self, key: &str, range: Option<Range<u64>>) -> Result<Bytes, Failure> {
        let (root, path) = (Arc::clone(&self.root), self.path(key)?);
        let read = move || {
            let failed = |error: io::Error| classify(&root, &error);
            let file = File::open(&path).or_else(|error| {
                let failure = failed(error);
                if failure.kind != StoreErrorKind::Unavailable {
                    return Err(failure);
                }
                if is_missing(&path) {
                    return Err(Failure::new(StoreErrorKind::NotFound, "the file does not exist"));
                }
                // Another writer may have created the file since the first attempt.
                File::open(&path).map_err(failed)
            })?;
            let size = file.metadata().map_err(failed)?.len();
            let (start, end) = range.as_ref().map_or((0, size), |range| (range.start, range.end));
            let length = end.min(size).saturating_sub(start);
            let mut bytes = vec![0; buffer_size(length, range.is_some())?];
            file.read_exact_at(&mut bytes, start).map_err(failed)?;
            Ok(Bytes::from(bytes))
        };
        self.disk.run(read).await
    }

    /// Writes an object if it is still as `expected`.
    pub(crate) async fn replace(
        &self,
        key: &str,
        expected: Option<Snapshot>,
        content: Bytes,
    ) -> Result<Replaced, Failure> {
        let (path, expected) = (self.path(key)?, expected.map(|it| it.content));
        self.run(move |root| replace::replace(root, &path, expected.as_deref(), &content)).await
    }

    pub(crate) async fn delete(&self, keys: &[String]) -> Result<(), Failure> {
        let mut paths = Vec::new();
        for key in keys {
            let path = self.path(key)?;
            // The staging files go first, so that a stalled upload cannot publish one afterwards.
            paths.extend(staging_paths(&path));
            paths.push(path);
        }
        self.run(move |root| remove(root, &paths)).await
    }

    /// Writes the scratch file `key` under a lock. The caller deletes it.
    pub(crate) async fn try_conditions(&self, key: &str) -> Result<Conditions, Failure> {
        let path = self.path(key)?;
        self.run(move |root| replace::try_lock(root, &path)).await
    }

    pub(crate) async fn check(&self) -> Result<(), Failure> {
        let locate = |root: &Path| {
            require_directory(root)?;
            Ok(format!("{} {}", fs::canonicalize(root)?.display(), fs::metadata(root)?.ino()))
        };
        let address = self.run(locate).await;
        *self.address.lock() = address.clone().ok();
        address?;
        self.run(|root| Ok(rustix::fs::access(root, Access::WRITE_OK | Access::EXEC_OK)?)).await
    }

    /// Returns where the last [`Self::check`] has found the root.
    pub(crate) fn address(&self) -> Option<String> {
        self.address.lock().clone()
    }

    /// Writes, reads and removes a file in the innermost existing directory of `key`. It creates and removes no
    /// directory, because the owner of one matters to the brokers.
    pub(crate) async fn diagnose(&self, key: &str) -> Result<Conditions, Failure> {
        let path = self.path(key)?;
        let trial = move |root: &Path| {
            let directory =
                parents(root, &path).into_iter().find(|it| !is_missing(it)).unwrap_or(root);
            let path = directory.join(path.file_name().unwrap_or_default());
            let staged = Staged::create(&path)?;
            let conditions = (&staged.file)
                .write_all(CONTENT)
                .and_then(|()| publish(directory, &staged, &path))
                .and_then(|()| fs::read(&path))
                .and_then(|_| replace::try_lock(directory, &path));
            remove(directory, &[staged.path, path.clone()]).map_err(|error| {
                io::Error::new(
                    error.kind(),
                    format!("failed to remove {}: {error}", path.display()),
                )
            })?;
            conditions
        };
        self.run(trial).await
    }

    /// Returns the next page of `walk`, or the first one.
    pub(crate) async fn list(
        &self,
        prefix: String,
        walk: Option<Walk>,
    ) -> Result<Page<Walk>, Failure> {
        self.run(|root| walk.map_or_else(|| Walk::start(root, prefix), Ok)?.next_page(root)).await
    }

    async fn write(&self, staged: &Arc<Staged>, source: &Source<'_>) -> Result<(), Failure> {
        while let Some(piece) = source.next_piece().await? {
            let staged = Arc::clone(staged);
            self.run(move |_| (&staged.file).write_all(&piece)).await?;
        }
        Ok(())
    }

    /// Returns the file of `key`. Keys can come from remote log metadata, so they are confined to the root.
    fn path(&self, key: &str) -> Result<PathBuf, Failure> {
        let is_name = |part: Component<'_>| matches!(part, Component::Normal(_));
        if key.is_empty() || !Path::new(key).components().all(is_name) {
            let cause = format!("the key {key:?} is not a relative path without \".\" and \"..\"");
            return Err(Failure::new(StoreErrorKind::Denied, cause));
        }
        Ok(self.root.join(key))
    }

    /// Runs `work` with the root on the blocking pool.
    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T, Failure> {
        let root = Arc::clone(&self.root);
        self.disk.run(move || work(&root).map_err(|error| classify(&root, &error))).await
    }
}

/// Creates the root durably, unless it exists.
pub(crate) fn create_root(root: &Path) -> io::Result<()> {
    if root.is_dir() {
        return Ok(());
    }
    ottla_platform::create_data_dir(root)?;
    sync_directory(&root.join(".."))
}

fn classify(root: &Path, error: &io::Error) -> Failure {
    let is_absent =
        |error: io::Error| matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory);
    if require_directory(root).is_err_and(is_absent) {
        let cause = "the directory does not exist, or its volume is not mounted";
        return Failure::new(StoreErrorKind::NoBucket, cause);
    }
    let kind = match error.kind() {
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => StoreErrorKind::Denied,
        _ => StoreErrorKind::Unavailable,
    };
    Failure::new(kind, error.to_string())
}

fn is_missing(path: &Path) -> bool {
    matches!(path.try_exists(), Ok(false))
}

fn require_directory(path: &Path) -> io::Result<()> {
    if fs::metadata(path)?.is_dir() { Ok(()) } else { Err(ErrorKind::NotADirectory.into()) }
}

/// Returns the directories between `path` and `root`, innermost first and without the root.
fn parents<'a>(root: &Path, path: &'a Path) -> Vec<&'a Path> {
    path.ancestors().skip(1).take_while(|parent| *parent != root).collect()
}

/// Creates a staging file for `path` and its directories, but never the root.
fn stage(root: &Path, path: &Path) -> io::Result<Staged> {
    for _ in 1..CREATE_ATTEMPTS {
        match try_stage(root, path) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            result => return result,
        }
    }
    try_stage(root, path)
}

fn try_stage(root: &Path, path: &Path) -> io::Result<Staged> {
    for parent in parents(root, path).into_iter().rev() {
        ignore(ErrorKind::AlreadyExists, fs::create_dir(parent))?;
    }
    Staged::create(path)
}

/// Renames the staging file to `path`, or else removes it. The caller must not remove it after a timeout:
/// another upload could take its name, and this call would publish that unfinished file.
fn publish(root: &Path, staged: &Staged, path: &Path) -> io::Result<()> {
    if let Err(error) =
        ottla_platform::sync_all(&staged.file).and_then(|()| fs::rename(&staged.path, path))
    {
        let _ = discard(root, staged);
        return Err(error);
    }
    // Existing directories are synced too, because the upload that created them may not have finished.
    parents(root, path).into_iter().chain([root]).try_for_each(sync_directory)
}

fn discard(root: &Path, staged: &Staged) -> io::Result<()> {
    remove(root, std::slice::from_ref(&staged.path))
}

/// Durably removes files, and the directories that this leaves empty.
fn remove(root: &Path, paths: &[PathBuf]) -> io::Result<()> {
    for path in paths {
        ignore(ErrorKind::NotFound, fs::remove_file(path))?;
    }
    let chains: BTreeSet<_> = paths.iter().map(|path| parents(root, path)).collect();
    for chain in chains {
        let remains = |parent: &&Path| ignore(ErrorKind::NotFound, fs::remove_dir(parent)).is_err();
        let innermost = chain.into_iter().find(remains).unwrap_or(root);
        ignore(ErrorKind::NotFound, sync_directory(innermost))?;
    }
    // Without the root, a missing file does not prove that the object is gone.
    require_directory(root)
}

fn sync_directory(path: &Path) -> io::Result<()> {
    ottla_platform::sync_all(&File::open(path)?)
}

fn ignore(kind: ErrorKind, result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == kind { Ok(()) } else { Err(error) })
}
