//! Records up to where the metadata log was synced. That is the only evidence that tells damage from a torn write:
//! a power failure can leave anything above that position, and changes nothing below it.
//!
//! The file is written after each fsync of the log, and durably removed before each truncation, so it never claims too
//! much. Its own fsync follows in the background, so no commit waits for that. A stale, torn or missing file proves less
//! or nothing, and damage above its position then passes for a torn write.
//!
//! Kafka and earlier releases truncate the log without updating the file. It therefore has the name of a partial
//! snapshot, which they delete when they start.
//!
//! The evidence is wrong if the disk ignores fsyncs, or if someone copies the directory while the node runs. Both have
//! lost synced records, so they count as damage.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ottla_locks::Mutex;
use ottla_protocol::ids::{LeaderEpoch, Monotonic, Offset};
use ottla_protocol::records::crc32c;
use ottla_raft::{LogPosition, Quorum};
use ottla_storage::dirs::files;
use ottla_storage::{Disk, OpenMode};

use super::QuorumError;

/// Kafka parses the offset and the epoch of each partial snapshot's name.
pub(super) const FILE: &str = "00000000000000000000-0000000000-synced-end.checkpoint.part";

/// The shortest time between two background fsyncs of the file.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);

/// The content of the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SyncedEnd {
    pub(super) position: LogPosition,
    /// Whether the node was the only voter. A damaged log cannot tell, because it may have lost voter changes.
    pub(super) is_only_voter: bool,
}

/// Keeps the file up to date.
pub(super) struct SyncedEndFile {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// Whether the next write must be durable.
    must_sync: AtomicBool,
    /// Whether a truncation has begun and not completed. The log's end is then unknown.
    is_withdrawn: AtomicBool,
    /// Whether the file has changed since its last fsync.
    is_unsynced: AtomicBool,
    /// The earliest time of the next background fsync; never while one is queued or runs.
    next_sync: Mutex<Monotonic>,
}

impl SyncedEnd {
    /// Returns what to record once the log is synced. `None` while the file must keep the position of lost records.
    pub(super) fn of(raft: &Quorum) -> Option<Self> {
        let own = Self { position: raft.position(), is_only_voter: raft.is_alone() };
        raft.lost_position().is_none().then_some(own)
    }

    pub(super) fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<Self>, QuorumError> {
        let bytes = files::read(disk, &dir.join(FILE))?;
        Ok(bytes.and_then(|bytes| Self::decode(str::from_utf8(&bytes).ok()?)))
    }

    /// The text always has the same length, so that it can be overwritten in place.
    fn encode(self) -> String {
        let LogPosition { epoch, end } = self.position;
        let fields = format!("{:020} {:011} {}", end.0, epoch.0, u8::from(self.is_only_voter));
        format!("{fields} {:08x}\n", crc32c(fields.as_bytes()))
    }

    fn decode(text: &str) -> Option<Self> {
        let mut fields = text.split(' ');
        let end = Offset(fields.next()?.parse().ok()?);
        let epoch = LeaderEpoch(fields.next()?.parse().ok()?);
        let is_only_voter = fields.next()? == "1";
        let decoded = Self { position: LogPosition { epoch, end }, is_only_voter };
        (decoded.encode() == text).then_some(decoded)
    }
}

impl SyncedEndFile {
    /// After `has_lost_records`, the first write is durable: the old position could contradict the fetched records.
    pub(super) fn new(disk: Arc<dyn Disk>, dir: PathBuf, has_lost_records: bool) -> Self {
        Self {
            disk,
            dir,
            must_sync: has_lost_records.into(),
            is_withdrawn: false.into(),
            is_unsynced: false.into(),
            next_sync: Mutex::default(),
        }
    }

    /// Whether the caller must submit the job that calls [`Self::sync`].
    pub(super) fn begin_sync(&self, now: Monotonic) -> bool {
        let mut next_sync = self.next_sync.lock();
        let is_due = now >= *next_sync && self.is_unsynced.swap(false, Ordering::Relaxed);
        if is_due {
            *next_sync = Monotonic::NEVER;
        }
        is_due
    }

    /// Syncs the file, unless a truncation has removed it.
    pub(super) fn sync(&self, now: Monotonic) {
        let file = self.disk.open(&self.dir.join(FILE), OpenMode::ReadWrite);
        let synced = file.and_then(|file| file.sync());
        if let Err(error) = synced.and_then(|()| self.disk.sync_dir(&self.dir)) {
            tracing::debug!("failed to sync the synced end of the metadata log: {error}");
        }
        *self.next_sync.lock() = now.plus(SYNC_INTERVAL);
    }

    /// Records the end of a synced log. A failure only leaves older evidence.
    pub(super) fn record(&self, synced: Option<SyncedEnd>) {
        if let Some(synced) = synced
            && !self.is_withdrawn.load(Ordering::Relaxed)
            && let Err(error) = self.write(synced)
        {
            // The log's own writes report a full or failed disk.
            tracing::debug!("failed to record the synced end of the metadata log: {error}");
        }
    }

    /// Like [`Self::record`], and syncs the file.
    pub(super) fn record_durably(&self, synced: Option<SyncedEnd>) {
        self.must_sync.store(true, Ordering::Relaxed);
        self.record(synced);
    }

    /// Durably removes the file, before the log of `raft` is truncated or replaced. The position of lost records stays.
    pub(super) fn withdraw(&self, raft: &Quorum) -> Result<(), QuorumError> {
        if raft.lost_position().is_some() {
            return Ok(());
        }
        self.is_withdrawn.store(true, Ordering::Relaxed);
        let path = self.dir.join(FILE);
        match self.disk.remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            // Sync even without the file, because an earlier attempt may have failed here.
            _ => self.disk.sync_dir(&self.dir),
        }
        .map_err(|error| QuorumError::io("remove", &path, error))
    }

    /// Allows the file again, after the truncation.
    pub(super) fn resume(&self) {
        self.is_withdrawn.store(false, Ordering::Relaxed);
    }

    fn write(&self, synced: SyncedEnd) -> io::Result<()> {
        let file = self.disk.open(&self.dir.join(FILE), OpenMode::Create)?;
        file.write_at(&[IoSlice::new(synced.encode().as_bytes())], 0)?;
        if self.must_sync.load(Ordering::Relaxed) {
            file.sync()?;
            self.disk.sync_dir(&self.dir)?;
            self.must_sync.store(false, Ordering::Relaxed);
        } else {
            self.is_unsynced.store(true, Ordering::Relaxed);
        }
        Ok(())
    }
}
