//! Implements [`Disk`] on the operating system's file systems.

mod case_guard;
mod reserve;

use std::collections::VecDeque;
use std::fs::{self, File, OpenOptions};
use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use ottla_platform::{Errno, FileLock, create_data_dir, is_unsupported};
use ottla_storage::dirs::META_PROPERTIES;
use ottla_storage::{DirEntry, Disk, DiskFile, OpenMode, Space, VolumeId};
use parking_lot::Mutex;

use self::case_guard::CaseGuard;
use self::reserve::{Priority, Reserve};
use crate::env::closer::{ClosedLater, Closer};
use crate::env::disk_monitor::DiskMonitor;

/// A low estimate of the bytes that a disk writes in the time of one fsync. On ext4 on an SSD, closing a log
/// takes 12 ms, in which the disk writes 6 MB.
const BYTES_PER_SYNC: u64 = 1 << 20;

/// If other programs have more dirty bytes than this, individual fsyncs are preferred to `syncfs`.
const BYTES_OF_OTHERS_MAX: u64 = 1 << 30;

/// The size of each read that loads a range into the page cache.
const FETCH_STEP: usize = 128 << 10;

/// How many recently loaded ranges each file remembers. One search in a log may need several at a time.
const FETCHED_MAX: usize = 16;

/// The [`Disk`] of a real node. It tracks the operations in each data directory to detect stalls.
#[derive(Debug, Default)]
pub struct RealDisk {
    data_dirs: Vec<DataDir>,
    /// The monitor for paths outside the data directories.
    default_monitor: Arc<DiskMonitor>,
    /// The closer for files outside the data directories.
    default_closer: Arc<Closer>,
    is_temporary: bool,
}

#[derive(Debug)]
struct DataDir {
    path: PathBuf,
    /// The descriptor for `syncfs`, which reports the write errors since the descriptor was opened. `None` if
    /// the kernel or the file system does not report them.
    handle: Option<File>,
    syncfs_failure: SyncFailure,
    /// The directory, kept open so that it can be synced after a rename even if no file descriptor is left.
    spare: Option<File>,
    monitor: Arc<DiskMonitor>,
    closer: Arc<Closer>,
    /// Bytes that this process has written to the directory since its last `syncfs`.
    written: Arc<AtomicU64>,
    /// `None` on a case-sensitive file system.
    case_guard: Option<CaseGuard>,
    reserve: Option<Arc<Reserve>>,
}

/// Remembers a failed `syncfs`. The kernel reports a write error once per descriptor, so another caller would
/// succeed, and acknowledge lost records, before the directory goes offline.
#[derive(Debug, Default)]
struct SyncFailure(Mutex<Option<Errno>>);

impl SyncFailure {
    /// Runs one `sync` at a time. After a disk failure, returns that error instead.
    fn check(&self, sync: impl FnOnce() -> Result<(), Errno>) -> Result<(), Errno> {
        let mut failure = self.0.lock();
        let result = failure.map_or_else(sync, Err);
        *failure = result.err().filter(|error| !ottla_storage::is_temporary(&(*error).into()));
        result
    }
}

impl RealDisk {
    /// Creates a disk with a fast [`Disk::sync_tree`] for `data_dirs`, which must exist.
    #[must_use]
    pub fn new(data_dirs: &[PathBuf]) -> Self {
        let data_dir = |path: &PathBuf| DataDir {
            path: path.clone(),
            handle: File::open(path).ok().filter(ottla_platform::sync_file_system_reports_errors),
            syncfs_failure: SyncFailure::default(),
            spare: File::open(path).ok(),
            monitor: Arc::new(DiskMonitor::of_directory(path.clone())),
            closer: Arc::default(),
            written: Arc::default(),
            case_guard: CaseGuard::if_needed(path),
            reserve: None,
        };
        Self { data_dirs: data_dirs.iter().map(data_dir).collect(), ..Self::default() }
    }

    /// Reserves `bytes` in each data directory, or a share of its volume if that is `None`.
    pub(crate) fn with_reserve(mut self, bytes: Option<u64>) -> Self {
        for dir in &mut self.data_dirs {
            dir.reserve = Reserve::new(&dir.path, bytes).inspect(Reserve::review).map(Arc::new);
        }
        self
    }

    /// Skips every sync if `is_temporary`: nothing reads such files after a reboot, and the page cache
    /// outlives a killed process.
    pub(crate) fn temporary(self, is_temporary: bool) -> Self {
        Self { is_temporary, ..self }
    }

    fn reserve(&self, path: &Path) -> Option<&Arc<Reserve>> {
        self.data_dir(path)?.reserve.as_ref()
    }

    /// Runs an operation that adds the directory entry `path`, with reserved space if necessary.
    fn add_entry<T>(&self, path: &Path, operation: impl Fn() -> io::Result<T>) -> io::Result<T> {
        match self.reserve(path) {
            Some(reserve) => {
                reserve.spend(reserve.priority(path).min(Priority::Auxiliary), operation)
            }
            None => operation(),
        }
    }

    /// The innermost data directory that contains `path`.
    fn data_dir(&self, path: &Path) -> Option<&DataDir> {
        let dirs = self.data_dirs.iter().filter(|dir| path.starts_with(&dir.path));
        dirs.max_by_key(|dir| dir.path.as_os_str().len())
    }

    pub(crate) fn monitor(&self, path: &Path) -> &Arc<DiskMonitor> {
        self.data_dir(path).map_or(&self.default_monitor, |dir| &dir.monitor)
    }

    /// Returns each data directory, with the time in which one of its operations was slow.
    pub(crate) fn blocked_times(&self) -> Vec<(PathBuf, Duration)> {
        self.data_dirs.iter().map(|dir| (dir.path.clone(), dir.monitor.blocked_time())).collect()
    }

    fn case_guard(&self, path: &Path) -> Option<&CaseGuard> {
        self.data_dir(path)?.case_guard.as_ref()
    }

    /// Runs an operation on an existing path, which must be spelled as it was created.
    fn access<T>(&self, path: &Path, operation: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        match self.case_guard(path) {
            Some(guard) => guard.access(path, operation),
            None => operation(),
        }
    }

    /// Runs an operation that creates `path`.
    fn create(&self, path: &Path, operation: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        match self.case_guard(path) {
            Some(guard) => guard.create(path, operation),
            None => operation(),
        }
    }

    /// Runs an operation that renames or removes `path`.
    fn remove(&self, path: &Path, operation: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        self.access(path, operation)?;
        if let Some(guard) = self.case_guard(path) {
            guard.release(path);
        }
        Ok(())
    }

    /// Estimates the dirty page cache bytes that belong to other programs.
    fn unsynced_of_others(&self) -> u64 {
        let all = ottla_platform::dirty_bytes().unwrap_or(0);
        let ours = self.data_dirs.iter().map(|dir| dir.written.load(Ordering::Relaxed));
        ours.fold(all, u64::saturating_sub)
    }
}

/// An open file of a [`RealDisk`].
#[derive(Debug)]
struct RealFile {
    file: ClosedLater,
    monitor: Arc<DiskMonitor>,
    /// Bytes written since the last sync of this file.
    dirty: AtomicU64,
    written: Arc<AtomicU64>,
    /// The ranges that `fetch` recently loaded into the page cache. They never expire, or a slow
    /// consumer would always find its range cold again.
    fetched: Mutex<VecDeque<Range<u64>>>,
    /// Whether the file is on tmpfs or ramfs, where reads never block.
    is_memory: OnceLock<bool>,
    reserve: Option<(Arc<Reserve>, Priority)>,
    is_temporary: bool,
}

impl Disk for RealDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        // The standard library sets O_CLOEXEC.
        let mut options = OpenOptions::new();
        options.read(true);
        match mode {
            OpenMode::Read => &mut options,
            OpenMode::ReadWrite => options.write(true),
            OpenMode::Create => options.write(true).create(true).truncate(false),
            OpenMode::CreateNew => options.write(true).create_new(true),
        };
        let _operation = self.monitor(path).begin("the opening of a file");
        let data_dir = self.data_dir(path);
        let closer = data_dir.map_or(&self.default_closer, |dir| &dir.closer);
        let file = closer.adopt(self.access(path, || self.add_entry(path, || options.open(path)))?);
        let written = data_dir.map_or_else(Arc::default, |dir| Arc::clone(&dir.written));
        let (dirty, fetched, is_memory) = <_>::default();
        let monitor = Arc::clone(self.monitor(path));
        let reserve =
            self.reserve(path).map(|reserve| (Arc::clone(reserve), reserve.priority(path)));
        Ok(Arc::new(RealFile {
            file,
            monitor,
            dirty,
            written,
            fetched,
            is_memory,
            reserve,
            is_temporary: self.is_temporary,
        }))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        let _operation = self.monitor(path).begin("the creation of a directory");
        self.create(path, || match self.reserve(path) {
            // A log's directory may use as much of the reserve as its records.
            Some(reserve) => {
                reserve.spend(reserve.priority(&path.join("0.log")), || create_data_dir(path))
            }
            None => create_data_dir(path),
        })
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        let mut entries = Vec::new();
        for entry in self.access(path, || fs::read_dir(path))? {
            let entry = entry?;
            let Ok(name) = entry.file_name().into_string() else { continue };
            let is_dir = entry.file_type()?.is_dir();
            let len = match entry.metadata() {
                Ok(_) if is_dir => 0,
                Ok(metadata) => metadata.len(),
                // The file was removed after the directory was read.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) => return Err(error),
            };
            entries.push(DirEntry { name, is_dir, len });
        }
        entries.sort_unstable();
        Ok(entries)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let _operation = self.monitor(from).begin("a rename");
        self.remove(from, || self.create(to, || self.add_entry(to, || fs::rename(from, to))))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let _operation = self.monitor(path).begin("the deletion of a file");
        self.access(path, || fs::remove_file(path))
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.remove(path, || fs::remove_dir_all(path))
    }

    /// Syncs a directory, but succeeds without syncing if the process may not read it (as with the parent of
    /// a data directory) or if the file system cannot sync directories (9p, CIFS, some FUSE ones).
    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        if self.is_temporary {
            return Ok(());
        }
        let _operation = self.monitor(path).begin_sync(0);
        let synced = match File::open(path) {
            Ok(directory) => ottla_platform::sync_all(&directory),
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => return Ok(()),
            Err(error) if ottla_storage::is_out_of_files(&error) => {
                let data_dir = self.data_dir(path).filter(|dir| dir.path == path);
                ottla_platform::sync_all(data_dir.and_then(|dir| dir.spare.as_ref()).ok_or(error)?)
            }
            Err(error) => return Err(error),
        };
        match synced {
            Err(error) if Errno::from_io_error(&error).is_some_and(is_unsupported) => Ok(()),
            synced => synced,
        }
    }

    /// Syncs the whole file system with `syncfs`. Returns false without syncing if the kernel (before Linux
    /// 5.8) or the file system would not report errors, or if `syncs` individual fsyncs would be faster,
    /// since `syncfs` also flushes other programs' dirty data.
    fn sync_tree(&self, path: &Path, syncs: usize) -> io::Result<bool> {
        if self.is_temporary {
            return Ok(true);
        }
        let Some(DataDir { handle: Some(handle), syncfs_failure, written, .. }) =
            self.data_dir(path)
        else {
            return Ok(false);
        };
        let threshold = (syncs as u64).saturating_mul(BYTES_PER_SYNC).min(BYTES_OF_OTHERS_MAX);
        // A `syncs` of `usize::MAX` asks for `syncfs` whatever it costs.
        let of_others = self.unsynced_of_others();
        if syncs < usize::MAX && of_others > threshold {
            return Ok(false);
        }
        let before = written.load(Ordering::Relaxed);
        let _operation = self.monitor(path).begin_sync(before.saturating_add(of_others));
        match syncfs_failure.check(|| ottla_platform::sync_file_system(handle)) {
            Err(error) if is_unsupported(error) => return Ok(false),
            done => done?,
        }
        // A concurrent `syncfs` may have subtracted the same bytes.
        let subtract = |bytes: u64| Some(bytes.saturating_sub(before));
        let _ = written.try_update(Ordering::Relaxed, Ordering::Relaxed, subtract);
        Ok(true)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        let _operation = self.monitor(path).begin("the lookup of a file");
        match self.access(path, || path.try_exists()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            found => found,
        }
    }

    /// Takes a lock that excludes Kafka, other Ottla processes and other nodes of this process. Do not open the
    /// file while it is locked: closing any of its descriptors releases the lock for other processes.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>> {
        let lock = FileLock::acquire(path)?;
        // The file system does not support locks, so no other process can hold one.
        if let Some(error) = lock.unsupported() {
            let path = path.display();
            tracing::warn!(
                "failed to lock {path}: {error}; make sure that no other node uses this directory"
            );
        }
        Ok(Box::new(lock))
    }

    fn looks_restored(&self, dir: &Path) -> bool {
        let files = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
        let active = files.filter(|path| path.extension().is_some_and(|it| it == "log")).max();
        let mut found = active.as_deref().into_iter().chain([dir]).flat_map(fs::metadata);
        // A write sets both times to the same value. A move or a change of attributes leaves them different.
        found.any(|it| (it.ctime(), it.ctime_nsec()) != (it.mtime(), it.mtime_nsec()))
    }

    fn volume_id(&self, log_dir: &Path) -> Option<VolumeId> {
        // No tool can copy a file's change time.
        let meta = fs::metadata(log_dir.join(META_PROPERTIES)).ok()?;
        let files = format!("{}-{}.{}", meta.ino(), meta.ctime(), meta.ctime_nsec());
        Some(VolumeId { files, mount: ottla_platform::mount_id(log_dir) })
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        let _operation = self.monitor(path).begin("the check of its free space");
        let is_full = self
            .reserve(path)
            .inspect(|reserve| reserve.review())
            .is_some_and(|reserve| reserve.is_in_use());
        let found = ottla_platform::space(path)?;
        Ok(Space {
            total: found.total_bytes,
            available: if is_full { 0 } else { found.available_bytes },
        })
    }
}

impl DiskFile for RealFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn data_end(&self) -> io::Result<u64> {
        ottla_platform::data_end(&self.file).or_else(|_| self.len())
    }

    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        let _operation = self.monitor.begin("a read");
        read_all(buf, position, |buf, position| self.file.read_at(buf, position))
    }

    fn read_cached(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        let end = position.saturating_add(buf.len() as u64);
        let read = read_all(buf, position, |buf, position| {
            Ok(ottla_platform::read_nowait(self.file.as_fd(), buf, position)?)
        });
        match read {
            Err(error) if Errno::from_io_error(&error).is_some_and(is_unsupported) => {
                if self.is_fetched(position..end) {
                    return self.read_at(buf, position);
                }
                Err(io::ErrorKind::WouldBlock.into())
            }
            read => read,
        }
    }

    fn read_uncached(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        // Read-ahead would make the next range look as if another reader had cached it.
        ottla_platform::advise_random(&self.file);
        let cached = ottla_platform::read_nowait(self.file.as_fd(), buf, position);
        if cached == Ok(buf.len()) {
            return Ok(buf.len());
        }
        let read = self.read_at(buf, position)?;
        // Keep the pages if the file system cannot tell whether they were cached before.
        if !cached.is_err_and(is_unsupported) {
            // The kernel drops only whole pages, which have up to 64 KiB on arm64.
            let page_bytes = ottla_platform::page_size() as u64;
            let start = (position + cached.unwrap_or(0) as u64) / page_bytes * page_bytes;
            let end = (position + read as u64).next_multiple_of(page_bytes);
            ottla_platform::drop_cached(&self.file, start, end.saturating_sub(start));
        }
        Ok(read)
    }

    fn fetch(&self, position: u64, len: u64) -> io::Result<()> {
        let end = position.saturating_add(len);
        let (mut buf, mut at) = (vec![0; FETCH_STEP], position);
        while at < end {
            let step = usize::try_from(end - at).unwrap_or(FETCH_STEP).min(FETCH_STEP);
            match self.read_at(buf.get_mut(..step).unwrap_or_default(), at)? {
                0 => break,
                read => at += read as u64,
            }
        }
        let mut fetched = self.fetched.lock();
        if fetched.len() >= FETCHED_MAX {
            fetched.pop_front();
        }
        fetched.push_back(position..end);
        Ok(())
    }

    fn write_at(&self, parts: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        let total: usize = parts.iter().map(|part| part.len()).sum();
        self.written.fetch_add(total as u64, Ordering::Relaxed);
        self.dirty.fetch_add(total as u64, Ordering::Relaxed);
        let _operation = self.monitor.begin("a write");
        let write = || {
            let written = ottla_platform::write_parts_at(&self.file, parts, position)?;
            if written < total { write_rest(&self.file, parts, written, position) } else { Ok(()) }
        };
        match &self.reserve {
            None => write(),
            Some((reserve, Priority::Records)) => {
                reserve.admit_records(total as u64).and_then(|()| write())
            }
            Some((reserve, priority)) => reserve.spend(*priority, write),
        }
    }

    fn modified(&self) -> io::Result<Option<SystemTime>> {
        self.file.metadata()?.modified().map(Some)
    }

    fn set_modified(&self, at: SystemTime) -> io::Result<()> {
        self.file.set_modified(at)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let _operation = self.monitor.begin("a truncation");
        self.file.set_len(len)
    }

    fn sync(&self) -> io::Result<()> {
        if self.is_temporary {
            return Ok(());
        }
        let _operation = self.monitor.begin_sync(self.dirty.swap(0, Ordering::Relaxed));
        ottla_platform::sync_data(&self.file)
    }

    fn raw_fd(&self) -> Option<i32> {
        Some(self.file.as_raw_fd())
    }
}

impl RealFile {
    /// Guesses whether a range is in the page cache, where `RWF_NOWAIT` is missing (overlayfs, macOS).
    fn is_fetched(&self, range: Range<u64>) -> bool {
        let in_memory = || ottla_platform::is_memory_backed(&self.file);
        *self.is_memory.get_or_init(in_memory)
            || self
                .fetched
                .lock()
                .iter()
                .any(|fetched| fetched.start <= range.start && range.end <= fetched.end)
    }
}

/// Calls `read` until `buf` is full or the file ends.
fn read_all(
    mut buf: &mut [u8],
    mut position: u64,
    read: impl Fn(&mut [u8], u64) -> io::Result<usize>,
) -> io::Result<usize> {
    let mut done = 0;
    while !buf.is_empty() {
        match read(buf, position) {
            Ok(0) => break,
            Ok(read) => {
                done += read;
                position += read as u64;
                buf = buf.get_mut(read..).unwrap_or_default();
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(done)
}

/// Completes a short write. `written` bytes of `parts` are already in the file at `position`.
fn write_rest(
    file: &File,
    parts: &[IoSlice<'_>],
    mut written: usize,
    mut position: u64,
) -> io::Result<()> {
    let mut parts = parts.to_vec();
    let mut rest = parts.as_mut_slice();
    loop {
        position += written as u64;
        IoSlice::advance_slices(&mut rest, written);
        if rest.iter().all(|part| part.is_empty()) {
            return Ok(());
        }
        written = ottla_platform::write_parts_at(file, rest, position)?;
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_testkit::scratch;

    use super::*;

    #[test]
    fn a_failed_syncfs_fails_the_later_ones_unless_the_disk_was_only_full() {
        let failure = SyncFailure::default();
        assert_eq!(failure.check(|| Err(Errno::NOSPC)), Err(Errno::NOSPC));
        assert_eq!(failure.check(|| Ok(())), Ok(()));
        assert_eq!(failure.check(|| Err(Errno::IO)), Err(Errno::IO));
        assert_eq!(failure.check(|| Ok(())), Err(Errno::IO));
    }

    #[test]
    fn parts_beyond_the_systems_limit_are_all_written() {
        let dir = scratch("parts");
        let file = RealDisk::default().open(&dir.join("f"), OpenMode::CreateNew).unwrap();
        let bytes: Vec<u8> = (0..3 * 1024 + 7).map(|i| i as u8).collect();
        let parts: Vec<_> = bytes.chunks(1).map(IoSlice::new).collect();
        file.write_at(&parts, 5).unwrap();
        let mut read = vec![0; bytes.len() + 9];
        assert_eq!(file.read_at(&mut read, 5).unwrap(), bytes.len(), "short only at the end");
        assert_eq!(read[..bytes.len()], bytes);
        assert_eq!(file.len().unwrap(), 5 + bytes.len() as u64);
        file.write_at(&[], 0).unwrap();
    }

    #[test]
    fn a_lock_excludes_another_disk_of_this_process_until_it_is_dropped() {
        let path = scratch("lock").join(".lock");
        let lock = || RealDisk::default().lock(&path).map_err(|error| error.kind());
        let held = lock().unwrap();
        assert_eq!(lock().err(), Some(io::ErrorKind::WouldBlock));
        drop(held);
        assert_eq!(lock().err(), None);
    }

    #[test]
    fn where_case_is_ignored_a_log_is_reached_only_by_its_own_spelling() {
        let dir = scratch("case");
        let (upper, lower) = (dir.join("Foo-0"), dir.join("foo-0"));
        fs::create_dir(&upper).unwrap();
        fs::write(upper.join("f"), "records").unwrap();
        let mut disk = RealDisk::new(std::slice::from_ref(&dir));
        disk.data_dirs[0].case_guard = Some(CaseGuard::new(&dir));
        // On a case-sensitive file system, a link imitates the other spelling.
        let is_linked = std::os::unix::fs::symlink("Foo-0", &lower).is_ok();

        assert!(disk.exists(&upper).unwrap() && !disk.exists(&lower).unwrap());
        let errors = [
            disk.list(&lower).err(),
            disk.open(&lower.join("f"), OpenMode::Create).err(),
            disk.remove_file(&lower.join("f")).err(),
            disk.rename(&lower, &dir.join("foo-0.a-delete")).err(),
            disk.remove_dir_all(&lower).err(),
        ];
        assert_eq!(errors.map(|error| error.unwrap().kind()), [io::ErrorKind::NotFound; 5]);
        disk.create_dir_all(&dir.join("foo-0.a-future")).unwrap();
        let moved = disk.rename(&dir.join("foo-0.a-future"), &lower);
        for error in [disk.create_dir_all(&lower), moved].map(Result::unwrap_err) {
            assert!(ottla_storage::is_temporary(&error), "{error}");
            let message = ottla_storage::StorageError::io("create", &lower, error).to_string();
            assert!(message.contains("already has Foo-0"), "{message}");
            assert!(!message.contains("disk full"), "{message}");
        }
        assert_eq!(fs::read(upper.join("f")).unwrap(), b"records");

        if is_linked {
            fs::remove_file(&lower).unwrap();
        }
        disk.rename(&upper, &dir.join("Foo-0.b-delete")).unwrap();
        disk.create_dir_all(&lower).unwrap();
        assert!(disk.list(&lower).unwrap().is_empty() && disk.create_dir_all(&upper).is_err());
    }

    #[test]
    fn the_open_mode_decides_whether_the_file_must_exist() {
        let dir = scratch("modes");
        let path = dir.join("f");
        let kind = |mode| RealDisk::default().open(&path, mode).err().map(|error| error.kind());
        assert_eq!(kind(OpenMode::Read), Some(io::ErrorKind::NotFound));
        assert_eq!(kind(OpenMode::ReadWrite), Some(io::ErrorKind::NotFound));
        assert_eq!(kind(OpenMode::Create), None);
        assert_eq!(kind(OpenMode::CreateNew), Some(io::ErrorKind::AlreadyExists));
        assert_eq!(kind(OpenMode::Read), None);
        fs::create_dir(dir.join("d")).unwrap();
        let names: Vec<_> = RealDisk::default()
            .list(&dir)
            .unwrap()
            .into_iter()
            .map(|e| (e.name, e.is_dir))
            .collect();
        assert_eq!(names, [("d".to_owned(), true), ("f".to_owned(), false)]);
        assert!(RealDisk::default().space(&dir).unwrap().available > 0);
    }

    #[test]
    fn several_fetched_ranges_of_a_file_are_known_at_the_same_time() {
        let dir = scratch("fetched");
        let path = dir.join("f");
        fs::write(&path, [7; 100]).unwrap();
        let (file, is_memory) =
            (Arc::<Closer>::default().adopt(File::open(&path).unwrap()), OnceLock::from(false));
        let (monitor, dirty, written, fetched) = <_>::default();
        let file = RealFile {
            file,
            monitor,
            dirty,
            written,
            fetched,
            is_memory,
            reserve: None,
            is_temporary: false,
        };
        file.fetch(0, 10).unwrap();
        file.fetch(50, 10).unwrap();
        let known = [(0, 10), (2, 5), (50, 60), (5, 15), (20, 21)];
        let known = known.map(|(from, to)| file.is_fetched(from..to));
        assert_eq!(known, [true, true, true, false, false]);
        fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    fn a_log_whose_modification_times_were_set_looks_restored() {
        for (case, name) in [".", "1.log"].into_iter().enumerate() {
            let dir = ottla_testkit::scratch(&format!("restored-{case}"));
            fs::write(dir.join("1.log"), "x").unwrap();
            assert!(!RealDisk::default().looks_restored(&dir));
            fs::File::open(dir.join(name)).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
            assert!(RealDisk::default().looks_restored(&dir), "{name}");
        }
    }
}
