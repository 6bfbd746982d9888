//! Names and opens the files in a partition directory. The names are those of Kafka's
//! `LogFileUtils`.

use std::io;
use std::ops::{Range, RangeInclusive};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use ottla_locks::Mutex;
use ottla_protocol::ids::Offset;

use crate::cold::{CachedFile, Prefetch};
use crate::disk::{Disk, DiskFile, OpenMode};
use crate::error::{Context, StorageError};
use crate::open_files::{LazyFile, OpenFiles};
use crate::tail_cache::TailCache;
use crate::unreadable::{UnreadablePage, UnreadablePages, WatchedFile};
use crate::verify::ReadPolicy;

/// Suffixes of the files of a segment.
pub(crate) mod ext {
    pub(crate) const LOG: &str = "log";
    pub(crate) const INDEX: &str = "index";
    pub(crate) const TIME_INDEX: &str = "timeindex";
    pub(crate) const TXN_INDEX: &str = "txnindex";
    pub(crate) const SNAPSHOT: &str = "snapshot";
    pub(crate) const SEGMENT: [&str; 4] = [LOG, INDEX, TIME_INDEX, TXN_INDEX];
}

/// The suffix of a compacted segment's files until the old segments that it replaces are deleted.
pub(crate) const SWAP: &str = ".swap";

/// A file system, with two caches that its logs share: open file handles and recently appended
/// bytes.
#[derive(Clone)]
pub struct LogDisk {
    /// The file system that holds the logs.
    pub disk: Arc<dyn Disk>,
    /// The bounded cache of open file handles.
    pub open_files: Arc<OpenFiles>,
    /// The bounded cache of recently appended bytes.
    tail_cache: Arc<TailCache>,
    unreadable: Option<Arc<UnreadablePages>>,
    policy: Option<Arc<dyn ReadPolicy>>,
}

impl LogDisk {
    /// Creates a disk handle. All logs opened on its clones share the same caches and limits.
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>, open_files: Arc<OpenFiles>) -> Self {
        Self { disk, open_files, tail_cache: Arc::default(), unreadable: None, policy: None }
    }

    /// Lets the logs survive a failed read of their files, which then yields [`StorageError::Unreadable`]. Otherwise such a
    /// read is fatal, like any other I/O error.
    #[must_use]
    pub fn remembering(self, unreadable: Arc<UnreadablePages>) -> Self {
        Self { unreadable: Some(unreadable), ..self }
    }

    /// Lets the logs verify their reads; see [`LogReader::verifying`](crate::LogReader::verifying).
    #[must_use]
    pub fn verifying(self, policy: Arc<dyn ReadPolicy>) -> Self {
        Self { policy: Some(policy), ..self }
    }
}

impl<D: Disk> From<Arc<D>> for LogDisk {
    /// Wraps `disk` without a limit on open files.
    fn from(disk: Arc<D>) -> Self {
        Self::new(disk, OpenFiles::new(usize::MAX))
    }
}

/// A log's directory, with the disk and the shared caches through which its files are accessed.
#[derive(Clone)]
pub(crate) struct LogLocation {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) dir: Arc<Path>,
    /// The bounded cache of open file handles.
    pub(crate) open_files: Arc<OpenFiles>,
    pub(crate) tail_cache: Arc<TailCache>,
    unreadable: Option<Arc<UnreadablePages>>,
    pub(crate) policy: Option<Arc<dyn ReadPolicy>>,
    /// Whether reads may wait for the disk.
    may_block: bool,
    swapping: Arc<Swapping>,
    /// A background flush or rename holds this lock while it changes files in the partition
    /// directory, because it does not hold the partition lock.
    pub(crate) directory: Arc<Mutex<Directory>>,
}

/// The base offsets of the first and the last segment whose files may still have the `.swap`
/// suffix. `last` is -1 if there is none.
struct Swapping {
    first: AtomicI64,
    last: AtomicI64,
}

impl Swapping {
    fn contains(&self, base: Offset) -> bool {
        base.0 <= self.last.load(Ordering::Acquire) && self.first.load(Ordering::Acquire) <= base.0
    }
}

/// The state of a partition directory that the log shares with its background flushes and renames.
#[derive(Debug)]
pub(crate) struct Directory {
    /// Whether the directory's path still belongs to this log. The flag is cleared before the
    /// directory is renamed, so that background work stops writing to the old path.
    pub(crate) is_owned: bool,
    /// The leader epoch cache's change counter when `leader-epoch-checkpoint` was last written.
    pub(crate) epochs: u32,
}

impl Directory {
    /// Whether `leader-epoch-checkpoint` holds a later version of the leader epoch cache than
    /// version `change`.
    pub(crate) const fn has_later_epochs(&self, change: u32) -> bool {
        self.epochs.wrapping_sub(change).cast_signed() > 0
    }
}

impl LogLocation {
    pub(crate) fn new(disk: LogDisk, dir: PathBuf) -> Self {
        let LogDisk { disk, open_files, tail_cache, unreadable, policy } = disk;
        let swapping = Arc::new(Swapping { first: AtomicI64::new(0), last: AtomicI64::new(-1) });
        let directory = Arc::new(Mutex::new(Directory { is_owned: true, epochs: 0 }));
        Self {
            disk,
            dir: dir.into(),
            open_files,
            tail_cache,
            unreadable,
            policy,
            may_block: true,
            swapping,
            directory,
        }
    }

    /// Returns a copy of this location whose reads fail instead of blocking on the disk.
    pub(crate) fn cached(&self) -> Self {
        Self { may_block: false, ..self.clone() }
    }

    /// Returns the path of a segment's file. The path has the `.swap` suffix while compaction is
    /// installing that segment.
    pub(crate) fn path(&self, base: Offset, ext: &str) -> PathBuf {
        let mut name = file_name(base, ext);
        if self.swapping.contains(base) && ext::SEGMENT.contains(&ext) {
            name.push_str(SWAP);
        }
        self.dir.join(name)
    }

    /// Sets the base offsets of the compacted segments that are being installed. Opening a file of
    /// such a segment tries the `.swap` name before the final name. The caller holds the partition
    /// lock.
    pub(crate) fn set_swapping(&self, bases: Option<RangeInclusive<Offset>>) {
        if let Some(bases) = &bases {
            self.swapping.first.store(bases.start().0, Ordering::Release);
        }
        self.swapping.last.store(bases.map_or(-1, |bases| bases.end().0), Ordering::Release);
    }

    /// Opens a file, whose reads remember the unreadable pages.
    pub(crate) fn open(
        &self,
        path: &Path,
        mode: OpenMode,
    ) -> Result<Arc<dyn DiskFile>, StorageError> {
        let file = self.open_unwatched(path, mode)?;
        let Some(unreadable) = self.unreadable.clone() else { return Ok(file) };
        Ok(Arc::new(WatchedFile { file, path: final_path(path).to_path_buf(), unreadable }))
    }

    /// Returns the first page among `positions` of a segment's `.log` file that is known to be unreadable.
    pub(crate) fn first_unreadable(
        &self,
        base: Offset,
        positions: Range<u64>,
    ) -> Option<UnreadablePage> {
        let unreadable = self.unreadable.as_ref().filter(|unreadable| !unreadable.is_empty())?;
        unreadable.first_in(&self.dir.join(file_name(base, ext::LOG)), positions)
    }

    /// Like [`Self::open`], but every read reaches the disk.
    pub(crate) fn open_unwatched(
        &self,
        path: &Path,
        mode: OpenMode,
    ) -> Result<Arc<dyn DiskFile>, StorageError> {
        let own = final_path(path);
        if own == path {
            return self.open_by_final_name(path, mode);
        }
        // Another thread may remove the `.swap` suffix at any time, so fall back to the final name.
        let existing = if mode == OpenMode::Create { OpenMode::ReadWrite } else { mode };
        match self.disk.open(path, existing) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                self.open_by_final_name(own, mode)
            }
            opened => opened.context("open", path),
        }
    }

    fn open_by_final_name(
        &self,
        path: &Path,
        mode: OpenMode,
    ) -> Result<Arc<dyn DiskFile>, StorageError> {
        let opened = self.disk.open(path, mode);
        if opened.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
            && let Some(missing) = self.missing_file(path)
        {
            return Err(missing);
        }
        opened.context("open", path)
    }

    /// Returns the handle in `lazy`, and opens the segment file `base`.`ext` if it is closed.
    pub(crate) fn open_lazily(
        &self,
        lazy: &LazyFile,
        base: Offset,
        ext: &str,
        mode: OpenMode,
    ) -> Result<Arc<dyn DiskFile>, StorageError> {
        let file = lazy.get(&self.open_files, || self.open(&self.path(base, ext), mode))?;
        Ok(self.reader_for(file, if ext == ext::LOG { Prefetch::Ahead } else { Prefetch::Whole }))
    }

    /// Returns `file` unchanged, unless this location came from [`Self::cached`]. In that case,
    /// wraps `file` so that a read fails instead of blocking when it misses the page cache.
    pub(crate) fn reader_for(
        &self,
        file: Arc<dyn DiskFile>,
        prefetch: Prefetch,
    ) -> Arc<dyn DiskFile> {
        if self.may_block { file } else { Arc::new(CachedFile { file, prefetch }) }
    }

    /// Reads a whole file into memory.
    pub(crate) fn read(&self, path: &Path) -> Result<Vec<u8>, StorageError> {
        let file = self.open(path, OpenMode::Read)?;
        let len = file.len().context("stat", path)?;
        let mut bytes = vec![0; usize::try_from(len).unwrap_or(0)];
        let read = file.read_at(&mut bytes, 0).context("read", path)?;
        bytes.truncate(read);
        Ok(bytes)
    }

    pub(crate) fn rename(&self, from: &Path, to: &Path) -> Result<(), StorageError> {
        self.disk.rename(from, to).context("rename", from)
    }

    /// Deletes a file. Succeeds if the file does not exist.
    pub(crate) fn remove(&self, path: &Path) -> Result<(), StorageError> {
        if let Some(unreadable) = self.unreadable.as_ref().filter(|pages| !pages.is_empty()) {
            unreadable.forget(path, 0..u64::MAX);
        }
        match self.disk.remove_file(path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            other => other.context("remove", path),
        }
    }

    pub(crate) fn sync_dir(&self) -> Result<(), StorageError> {
        self.disk.sync_dir(&self.dir).context("sync", &self.dir)
    }
}

/// Returns `path` without the `.swap` suffix.
fn final_path(path: &Path) -> &Path {
    path.to_str().and_then(|path| path.strip_suffix(SWAP)).map_or(path, Path::new)
}

/// Returns a segment file name such as `00000000000000000042.log`.
pub(crate) fn file_name(base: Offset, ext: &str) -> String {
    format!("{:020}.{ext}", base.0)
}

/// Splits `00000000000000000042.log.deleted` into 42 and `log.deleted`.
pub(crate) fn parse_name(name: &str) -> Option<(Offset, &str)> {
    let (number, ext) = name.split_once('.')?;
    if number.len() < 20 || !number.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }
    Some((Offset(number.parse().ok()?), ext))
}
