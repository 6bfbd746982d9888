//! Keeps lost or outdated local files from raising a tiered log's start offset, below which the leader deletes
//! remote segments.
//!
//! The log cannot recover the leader epochs of remote records by itself. It assumes too low ones, which match no
//! remote segment of a later epoch, until [`Log::replace_lineage`] corrects them.

use ottla_protocol::ids::{LeaderEpoch, Offset};

use crate::config::OpenLog;
use crate::epochs::{EpochCache, EpochEntry};
use crate::error::{Context, StorageError};
use crate::flush::replace;
use crate::log::Log;

/// The file with the log start offset from before a raise that may have had no reason.
pub(crate) const REMOTE_START_FILE: &str = "ottla-remote-start";

impl Log {
    /// Whether the leader epochs of the remote records may be too low.
    #[must_use]
    pub const fn has_assumed_epochs(&self) -> bool {
        self.tier.has_assumed_epochs
    }

    /// Whether the log is tiered and shows no trace of any record, unlike one whose records were deleted.
    #[must_use]
    pub fn is_tiered_and_blank(&self) -> bool {
        self.is_tiered()
            && self.log_start == self.next_offset
            && self.size_bytes() == 0
            && (self.next_offset == Offset::ZERO || self.snapshots.is_empty())
    }

    /// Returns the offset that [`Log::remember_remote_start`] has stored.
    #[must_use]
    pub const fn remembered_remote_start(&self) -> Option<Offset> {
        self.tier.remembered_start
    }

    /// Returns the offset below which retention or DeleteRecords has certainly released the records. It is the log
    /// start offset, unless damage may have raised that.
    #[must_use]
    pub fn released_end(&self) -> Offset {
        if !self.is_tiered() {
            return self.log_start;
        }
        self.tier.remembered_start.map_or(self.log_start, |start| start.min(self.log_start))
    }

    /// Returns the log start offset for consumers. It includes the records that a pending repair may restore, so that
    /// consumers wait for them instead of skipping them.
    #[must_use]
    pub fn consumer_start(&self) -> Offset {
        if self.tier.is_start_unrepairable { self.log_start } else { self.released_end() }
    }

    /// Records that the remote segments do not lead back to the remembered start offset.
    pub const fn mark_start_unrepairable(&mut self) {
        self.tier.is_start_unrepairable = true;
    }

    /// Applies DeleteRecords, which also releases the records below an unexplained log start offset.
    ///
    /// # Errors
    /// The remembered start offset cannot be stored.
    pub fn delete_records_below(&mut self, end: Offset) -> Result<(), StorageError> {
        if self.increase_log_start_offset(end) || end <= self.released_end() {
            return Ok(());
        }
        // The log start offset did not rise, but `end` exceeds the remembered start offset. Only the records from
        // `end` up to the log start offset can still be restored.
        if end < self.log_start { self.store_remote_start(end) } else { self.clear_remote_start() }
    }

    /// Durably records that remote storage may hold retained records from `start` on, below the log start offset.
    ///
    /// # Errors
    /// An I/O error other than a full disk, which must not keep the log from opening.
    pub fn remember_remote_start(&mut self, start: Offset) -> Result<(), StorageError> {
        if self.tier.remembered_start.is_some() {
            return Ok(());
        }
        self.tier.is_start_unrepairable = false;
        self.store_remote_start(start)
    }

    /// Durably records the leader's [`Log::released_end`]. A follower calls this before it adopts a higher log start
    /// offset, and must not adopt it after a failure.
    ///
    /// # Errors
    /// The file cannot be written, also on a full disk.
    pub fn adopt_released_end(&mut self, end: Offset) -> Result<(), StorageError> {
        let start = self.tier.remembered_start.map_or(end, |known| known.min(end));
        let written = self.write_remote_start(start);
        self.offline_if_fatal(written)?;
        self.tier.remembered_start = Some(start);
        self.tier.is_start_unrepairable = false;
        Ok(())
    }

    fn store_remote_start(&mut self, start: Offset) -> Result<(), StorageError> {
        self.tier.remembered_start = Some(start);
        match self.write_remote_start(start) {
            Err(error) if error.is_fatal() => Err(error),
            _ => Ok(()),
        }
    }

    fn write_remote_start(&self, start: Offset) -> Result<(), StorageError> {
        let path = self.loc.dir.join(REMOTE_START_FILE);
        replace(self.loc.disk.as_ref(), &path, start.to_string().as_bytes())
            .context("write", &path)?;
        self.loc.sync_dir()
    }

    /// Removes the offset that [`Log::remember_remote_start`] has stored.
    ///
    /// # Errors
    /// The file cannot be removed.
    pub fn clear_remote_start(&mut self) -> Result<(), StorageError> {
        self.loc.remove(&self.loc.dir.join(REMOTE_START_FILE))?;
        self.tier.remembered_start = None;
        self.loc.sync_dir()
    }

    /// Durably replaces the leader epochs, and lowers the log start offset to the first of them.
    ///
    /// # Errors
    /// The checkpoint cannot be written. The next flush tries again.
    pub fn replace_lineage(&mut self, epochs: EpochCache) -> Result<(), StorageError> {
        self.begin_change()?;
        let start = epochs.entries().first().map_or(self.log_start, |first| first.start_offset);
        self.epochs = epochs;
        self.log_start = self.log_start.min(start);
        self.tier.synced_start = self.tier.synced_start.min(start);
        self.unsynced.epochs.change();
        let written = self.write_epochs();
        self.offline_if_fatal(written)
    }

    /// Forgets the remembered start offset when a tiered log deliberately raises its start offset to `start`. That
    /// raise also releases the records below an earlier, unexplained one.
    pub(crate) fn release_remembered_start(&mut self, start: Offset) {
        if self.is_tiered() && self.tier.remembered_start.is_some() {
            let removed = self.loc.remove(&self.loc.dir.join(REMOTE_START_FILE));
            self.unsynced.dir_entries.change();
            // After a failure, `clear_remote_start` tries again.
            self.tier.remembered_start = removed.err().map(|_| start);
        }
    }

    pub(crate) fn load_remote_start(&mut self) -> Result<(), StorageError> {
        let bytes = self.loc.read(&self.loc.dir.join(REMOTE_START_FILE))?;
        let start = String::from_utf8_lossy(&bytes).trim().parse::<i64>().unwrap_or(0);
        self.tier.remembered_start = Some(Offset(start.max(0)));
        Ok(())
    }

    /// Extends a lost lineage down to the checkpointed log start offset. `is_blank` means that the checkpoint
    /// file is missing or has no bytes.
    pub(crate) fn assume_lost_epochs(
        &mut self,
        options: OpenLog,
        is_blank: bool,
    ) -> Result<(), StorageError> {
        let start = options.log_start_offset;
        let is_unknown = self.is_tiered() && self.epochs.entries().is_empty();
        if !is_unknown {
            return Ok(());
        }
        let Some(first) = self.segments.first().filter(|first| first.base > start) else {
            return Ok(());
        };
        // Each sign suggests that remote records precede the first segment and that their epochs were lost.
        // A log that really starts at its first segment, after a truncation or retention, shows at most one sign.
        let signs = [is_blank, self.has_snapshot(first.base), first.size > 0];
        if signs.into_iter().filter(|sign| *sign).count() < 2 {
            return self.remember_remote_start(start);
        }
        self.epochs.assign(LeaderEpoch(0), start);
        self.unsynced.epochs.change();
        self.tier.has_assumed_epochs = true;
        Ok(())
    }

    /// Rebuilds the leader epochs of the local records if the checkpoint contradicts the last batch below `scanned_from`,
    /// from where on recovery has already done so. A batch is itself wrong if the metadata has not `reached` its epoch.
    pub(crate) fn correct_local_epochs(
        &mut self,
        scanned_from: Offset,
        reached: Option<LeaderEpoch>,
    ) -> Result<(), StorageError> {
        let last = scanned_from.min(self.next_offset).plus(-1);
        if !self.is_tiered() || last < self.local_log_start_offset() {
            return Ok(());
        }
        let Some(segment) = self.segments.get(self.segment_at(last)) else { return Ok(()) };
        let batch = match segment.find(&self.loc, last) {
            Ok(Some((_, batch))) => batch,
            // The scrub reports a corrupt batch.
            Ok(None) | Err(StorageError::Corrupt { .. }) => return Ok(()),
            Err(error) => return Err(error),
        };
        let (own, listed) = (batch.leader_epoch, self.epochs.epoch_at(batch.last_offset));
        if listed == Some(own) {
            return Ok(());
        }
        let Some(local) = self.read_epochs_below(self.next_offset)? else { return Ok(()) };
        let is_shared = local.epoch_at(batch.base_offset.plus(-1)) == Some(own);
        let is_reached = |epoch| reached.is_none_or(|reached| epoch <= reached);
        let is_checkpoint_outdated = Some(own) > listed && is_reached(own);
        let is_checkpoint_raised = listed.is_some_and(|listed| own < listed && !is_reached(listed));
        if is_shared || is_checkpoint_outdated || is_checkpoint_raised {
            self.adopt_local_epochs(&local);
        }
        Ok(())
    }

    /// Replaces the leader epochs of the local records with `local`, those of their batches.
    pub(crate) fn adopt_local_epochs(&mut self, local: &EpochCache) {
        let local_start = self.local_log_start_offset();
        let Some(first) =
            local.epoch_at(local_start).or(local.entries().first().map(|it| it.epoch))
        else {
            return;
        };
        let known = std::mem::take(&mut self.epochs);
        if self.log_start < local_start {
            // The first entry records the log start offset.
            self.epochs.assign(LeaderEpoch(0), self.log_start);
        }
        let is_remote = |it: &&EpochEntry| it.start_offset < local_start && it.epoch <= first;
        let local = local
            .entries()
            .iter()
            .map(|it| EpochEntry { start_offset: it.start_offset.max(local_start), ..*it });
        // A leader's epoch may have no batch yet.
        let unwritten = known.entries().iter().filter(|it| it.start_offset >= self.next_offset);
        let remote = known.entries().iter().filter(is_remote).copied();
        for entry in remote.chain(local).chain(unwritten.copied()) {
            // Assigning an epoch below the latest would remove the epochs of remote records.
            if Some(entry.epoch) > self.epochs.latest() {
                self.epochs.assign(entry.epoch, entry.start_offset);
            }
        }
        self.tier.has_assumed_epochs = true;
        self.unsynced.epochs.change();
    }
}
