//! Records that a follower began to copy a compacted log from its start, in the name of an empty file.
//!
//! Replicas compact their logs independently. A follower that has copied a value from one leader may therefore never get its
//! tombstone from the next one. The file lets the follower notice that after a restart too. Kafka ignores the file.

use ottla_protocol::ids::{LeaderEpoch, Offset};

use crate::disk::OpenMode;
use crate::error::StorageError;
use crate::log::Log;

const PREFIX: &str = "ottla-first-copy-";

/// The start of a follower's copy of a compacted log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct FirstCopy {
    /// The latest leader epoch in which the follower appended to the copy.
    pub leader_epoch: LeaderEpoch,
    /// The leader's high watermark when the copy began. Later tombstones do not expire until the follower is in the ISR.
    pub end: Offset,
}

impl FirstCopy {
    /// Returns `None` if `name` is that of another kind of file.
    pub(crate) fn from_file_name(name: &str) -> Option<Self> {
        let (epoch, end) = name.strip_prefix(PREFIX)?.split_once('-')?;
        Some(Self {
            leader_epoch: LeaderEpoch(epoch.parse().ok()?),
            end: Offset(end.parse().ok()?),
        })
    }

    fn file_name(self) -> String {
        format!("{PREFIX}{}-{}", self.leader_epoch, self.end)
    }
}

impl Log {
    /// Returns the recorded first copy, which may be complete.
    #[must_use]
    pub fn first_copy(&self) -> Option<FirstCopy> {
        self.first_copy.as_deref().copied()
    }

    /// Durably records a first copy in place of any earlier one. Call this before the copy's first append in a leader epoch.
    ///
    /// # Errors
    /// An I/O error. The caller must then append nothing.
    pub fn begin_first_copy(&mut self, copy: FirstCopy) -> Result<(), StorageError> {
        self.begin_change()?;
        let recorded = self.record_first_copy(copy);
        self.offline_if_fatal(recorded)
    }

    /// The earlier record stays until the new one is durable, so that a crash leaves one of them.
    fn record_first_copy(&mut self, copy: FirstCopy) -> Result<(), StorageError> {
        self.loc.open(&self.loc.dir.join(copy.file_name()), OpenMode::Create)?;
        self.loc.sync_dir()?;
        self.set_first_copy(Some(copy))
    }

    /// Replaces or removes the record of the first copy. The next flush makes that durable.
    ///
    /// # Errors
    /// An I/O error.
    pub fn set_first_copy(&mut self, copy: Option<FirstCopy>) -> Result<(), StorageError> {
        if self.first_copy() == copy {
            return Ok(());
        }
        self.unsynced.dir_entries.change();
        if let Some(previous) = self.first_copy() {
            self.loc.remove(&self.loc.dir.join(previous.file_name()))?;
            self.first_copy = None;
        }
        if let Some(copy) = copy {
            self.loc.open(&self.loc.dir.join(copy.file_name()), OpenMode::Create)?;
            self.first_copy = Some(Box::new(copy));
        }
        Ok(())
    }

    /// Adopts the newest of the first copies that the directory lists. A crash may have undone the removal of the others.
    pub(crate) fn load_first_copy(&mut self, found: &[FirstCopy]) -> Result<(), StorageError> {
        let newest = found.iter().max();
        self.first_copy = newest.copied().map(Box::new);
        let mut older = found.iter().filter(|copy| Some(*copy) != newest);
        older.try_for_each(|copy| self.loc.remove(&self.loc.dir.join(copy.file_name())))
    }
}
