//! Reserves space in a data directory, so that deletion, retention and a restart work on a full disk.
//!
//! The reserve is an allocated file, so no other program can take its space, not even while the node
//! restarts. An operation that fails for lack of space shrinks the file and is
//! repeated, as far as its [`Priority`] allows. Records are rejected until the file has its full size again.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use ottla_config::REMOTE_LOG_METADATA_TOPIC;
use ottla_metadata::names::INTERNAL_TOPICS;
use ottla_platform::Errno;
use ottla_storage::dirs::{META_PROPERTIES, METADATA_LOG};
use parking_lot::Mutex;

const FILE_NAME: &str = "ottla-reserved-space";
/// The reserve grows and shrinks in this many steps.
const STEPS: u64 = 16;
/// The default reserve is 1% of the volume within these bounds, but at most a sixteenth of it.
const DEFAULT_BYTES: std::ops::RangeInclusive<u64> = (4 << 20)..=(128 << 20);
/// The reserve is allocated once the free space falls below this, or the node has written this much. A node
/// that stores little on a large disk, such as a test fixture, reserves nothing.
const NEEDED_AT_BYTES: u64 = 1 << 30;

/// The class of a file. Its value is the number of steps of the reserve that the file may not use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Priority {
    /// The metadata log and the checkpoints.
    Metadata = 0,
    /// The indexes, snapshots and directory entries that rolls, deletions and restarts write.
    Auxiliary = 4,
    /// A segment cannot move to remote storage without these records, so offset commits must not displace them.
    RemoteLogMetadata = 7,
    InternalRecords = 10,
    Records = 16,
}

/// The reserved space of one data directory.
#[derive(Debug)]
pub(super) struct Reserve {
    root: PathBuf,
    step_bytes: u64,
    /// The bytes of records written before the reserve was allocated.
    written: AtomicU64,
    is_needed: AtomicBool,
    /// The steps that should be allocated and are not.
    missing: AtomicU64,
    /// Locked while the size changes.
    file: Mutex<Option<File>>,
}

impl Reserve {
    /// Creates a reserve of `bytes`, or of the default size. Returns `None` if that size is zero or unknown.
    pub(super) fn new(root: &Path, bytes: Option<u64>) -> Option<Self> {
        let space = ottla_platform::space(root).ok()?;
        let step_bytes =
            bytes.unwrap_or_else(|| default_bytes(space.total_bytes)).min(space.total_bytes / 2)
                / STEPS;
        if step_bytes == 0 {
            // The file exists only if an earlier process had another setting.
            let _ = fs::remove_file(root.join(FILE_NAME));
            return None;
        }
        if File::open(root).is_ok_and(|root| ottla_platform::supports_snapshots(&root)) {
            tracing::warn!(
                "the disk space reserved in {} is unusable on ZFS, and on Btrfs while a snapshot holds it; \
                 keep this volume from filling up",
                root.display()
            );
        }
        let reserve = Self {
            root: root.to_owned(),
            step_bytes,
            written: AtomicU64::new(0),
            is_needed: AtomicBool::new(false),
            missing: AtomicU64::new(0),
            file: Mutex::new(None),
        };
        // Without a usable file, the reserve is allocated when it is needed.
        let _ = reserve.adopt_file();
        Some(reserve)
    }

    /// Takes over the space that the previous process had reserved. A copy of its file may be sparse.
    fn adopt_file(&self) -> io::Result<()> {
        let file = File::options().write(true).open(self.root.join(FILE_NAME))?;
        let found = file.metadata()?;
        let held = (found.len().min(found.blocks() * 512) / self.step_bytes).min(STEPS);
        file.set_len(held * self.step_bytes)?;
        *self.file.lock() = Some(file);
        self.is_needed.store(true, Ordering::Release);
        self.missing.store(STEPS - held, Ordering::Release);
        Ok(())
    }

    /// Classifies the content of a file below the data directory.
    pub(super) fn priority(&self, path: &Path) -> Priority {
        let mut names =
            path.strip_prefix(&self.root).into_iter().flatten().filter_map(|name| name.to_str());
        let (Some(log), Some(file)) = (names.next(), names.next()) else {
            // The path is not inside a partition's directory.
            return Priority::Metadata;
        };
        if log == METADATA_LOG {
            return Priority::Metadata;
        }
        if !file.contains(".log") {
            return Priority::Auxiliary;
        }
        match log.rsplit_once('-') {
            Some((REMOTE_LOG_METADATA_TOPIC, _)) => Priority::RemoteLogMetadata,
            Some((topic, _)) if INTERNAL_TOPICS.contains(&topic) => Priority::InternalRecords,
            _ => Priority::Records,
        }
    }

    /// Allocates the reserve if the disk has become full enough, and takes back space that was freed.
    pub(super) fn review(&self) {
        let threshold = NEEDED_AT_BYTES.saturating_add(self.step_bytes * STEPS);
        if ottla_platform::space(&self.root).is_ok_and(|space| space.available_bytes < threshold) {
            self.require();
        }
        self.refill();
    }

    /// Whether a part of the reserve is in use, which leaves no space for records.
    pub(super) fn is_in_use(&self) -> bool {
        self.missing.load(Ordering::Acquire) > 0
    }

    /// Checks that `bytes` of records may be written.
    pub(super) fn admit_records(&self, bytes: u64) -> io::Result<()> {
        if !self.is_needed.load(Ordering::Relaxed)
            && self.written.fetch_add(bytes, Ordering::Relaxed) >= NEEDED_AT_BYTES
        {
            self.require();
        }
        self.refill();
        if self.is_in_use() { Err(Errno::NOSPC.into()) } else { Ok(()) }
    }

    /// Runs an operation that is safe to repeat, and releases reserved space for it if necessary.
    pub(super) fn spend<T>(
        &self,
        priority: Priority,
        operation: impl Fn() -> io::Result<T>,
    ) -> io::Result<T> {
        let lacks_space = |result: &io::Result<T>| result.as_ref().is_err_and(is_full);
        let mut result = operation();
        if !lacks_space(&result) {
            return result;
        }
        // Hold the lock, so that no refill takes the space back before the operation has used it.
        let file = self.file.lock();
        while lacks_space(&result)
            && let Some(file) = &*file
            && let held = STEPS - self.missing.load(Ordering::Acquire)
            && held > priority as u64
        {
            self.missing.fetch_add(1, Ordering::AcqRel);
            file.set_len((held - 1) * self.step_bytes)?;
            result = operation();
            if held == 1 && lacks_space(&result) {
                tracing::warn!(
                    "{} is full although all its reserved space was released; delete any snapshots and \
                     reflink copies of it, which keep that space, or enlarge the volume",
                    self.root.display()
                );
            }
        }
        result
    }

    fn require(&self) {
        if !self.is_needed.swap(true, Ordering::AcqRel) {
            self.missing.store(STEPS, Ordering::Release);
        }
    }

    fn refill(&self) {
        if !self.is_in_use() {
            return;
        }
        let mut file = self.file.lock();
        if let Err(error) = self.allocate(&mut file)
            && !ottla_storage::is_temporary(&error)
        {
            // An unformatted directory has nothing to protect.
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(
                    "no disk space is reserved in {}: {error}; keep this volume from filling up",
                    self.root.display()
                );
            }
            *file = None;
            self.missing.store(0, Ordering::Release);
        }
    }

    fn allocate(&self, file: &mut Option<File>) -> io::Result<()> {
        for held in STEPS - self.missing.load(Ordering::Acquire)..STEPS {
            let file = match file {
                Some(file) => file,
                None => file.insert(self.create_file()?),
            };
            let len = held * self.step_bytes;
            let allocated = ottla_platform::allocate(file, len, self.step_bytes);
            if let Err(error) = allocated.map_err(io::Error::from).and_then(|()| check_blocks(file))
            {
                // A failed allocation may keep some blocks.
                file.set_len(len)?;
                return Err(error);
            }
            self.missing.fetch_sub(1, Ordering::AcqRel);
        }
        Ok(())
    }

    fn create_file(&self) -> io::Result<File> {
        // An unformatted directory must stay empty.
        fs::metadata(self.root.join(META_PROPERTIES))?;
        File::create(self.root.join(FILE_NAME))
    }
}

/// Fails if most of the file has no blocks. On ZFS, `fallocate` succeeds and only extends the file.
fn check_blocks(file: &File) -> io::Result<()> {
    let found = file.metadata()?;
    if found.blocks() * 512 >= found.len() / 2 {
        Ok(())
    } else {
        Err(io::Error::other("the file system does not allocate blocks in advance"))
    }
}

fn default_bytes(volume_bytes: u64) -> u64 {
    (volume_bytes / 100).clamp(*DEFAULT_BYTES.start(), *DEFAULT_BYTES.end()).min(volume_bytes / 16)
}

fn is_full(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::NOSPC | Errno::DQUOT))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sparse_file_is_no_reserve() {
        let dir = ottla_testkit::scratch("sparse-reserve");
        let file = File::create(dir.join(FILE_NAME)).unwrap();
        file.set_len(64 << 20).unwrap();
        assert!(!ottla_storage::is_temporary(&check_blocks(&file).unwrap_err()));
    }

    #[test]
    fn the_default_grows_with_the_volume() {
        let mib = [8, 256, 1600, 1 << 20].map(|mib: u64| default_bytes(mib << 20) >> 10);
        assert_eq!(mib, [512, 4 << 10, 16 << 10, 128 << 10]);
    }

    #[test]
    fn each_class_of_files_leaves_space_for_the_more_important_ones() {
        let dir = ottla_testkit::scratch("reserve");
        fs::write(dir.join(FILE_NAME), ottla_testkit::Rng::new(1).bytes(1 << 20)).unwrap();
        let reserve = Reserve::new(&dir, Some(1 << 20)).unwrap();
        for (name, used) in [
            ("__user-0/0.log.cleaned", 0),
            ("__share_group_dead_letters-0/0.log", 6),
            ("__consumer_offsets-7/0.log", 6),
            ("__remote_log_metadata-7/0.log", 9),
            ("app.log-0/0.snapshot", 12),
            ("__cluster_metadata-0/0.log", 16),
        ] {
            let full = || Err::<(), _>(Errno::NOSPC.into());
            reserve.spend(reserve.priority(&dir.join(name)), full).unwrap_err();
            assert_eq!(reserve.missing.load(Ordering::Acquire), used, "{name}");
        }
        reserve.admit_records(1).unwrap();
        assert!(Reserve::new(&dir, Some(0)).is_none());
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 0);
    }
}
