//! The local part of a log whose older segments are in remote storage (KIP-405).
//!
//! The log start offset of a tiered log may lie below its first local segment. Two files describe
//! the records that are no longer local. `leader-epoch-checkpoint` holds the leader epochs from the
//! log start offset on, which the code calls the lineage. The producer snapshot at the first local
//! segment's base offset holds the producer state.
//!
//! Startup relies on both files, so the first local segment must never be on disk without them.
//! They are made durable before that segment is, and are deleted after it.

mod copy;
mod repair;
mod retention;
mod start_marker;

use bytes::Bytes;
use ottla_protocol::ids::{Now, Offset, Timestamp};

pub use self::copy::{SegmentAudit, SegmentCopy, SegmentIndexes};
pub(crate) use self::repair::REMOTE_START_FILE;
pub use self::retention::RetentionWait;
pub(crate) use self::start_marker::parse_start_marker;
use crate::epochs::EpochCache;
use crate::error::{Context, StorageError};
use crate::flush::replace;
use crate::location::ext;
use crate::log::Log;
use crate::producers::{ProducerState, Producers};
use crate::segment::Segment;
use crate::truncate::Truncation;

/// The offsets and size of a local segment.
#[derive(Debug, Clone, Copy)]
pub struct SegmentSummary {
    /// The base offset.
    pub base: Offset,
    /// The next segment's base offset. For the active segment, this is the log end offset.
    pub next: Offset,
    /// The size of the segment's batches.
    pub size_bytes: u32,
    /// Whether the segment has been rolled, and so is no longer the active segment.
    pub is_sealed: bool,
}

/// The state that a replica needs to continue a log whose earlier records are in remote storage.
#[derive(Debug, Clone)]
pub struct RemoteState {
    /// The log start offset, which covers both remote and local storage.
    pub log_start: Offset,
    /// The first offset that the replica stores locally.
    pub next_offset: Offset,
    /// The leader epochs. They must cover the offsets `log_start..next_offset`, and may cover more.
    pub epochs: EpochCache,
    /// The producer snapshot at `next_offset`, in Kafka's format.
    pub producer_snapshot: Bytes,
}

/// The in-memory tiering state of a log.
#[derive(Debug, Default)]
pub(crate) struct Tier {
    pub(crate) highest_remote: Option<Offset>,
    /// See [`Log::limit_local_retention`].
    pub(crate) retention_limit: Option<Offset>,
    /// The `leader-epoch-checkpoint` on disk is known to have no epoch that starts below this
    /// offset. This offset never exceeds the log start offset.
    pub(crate) synced_start: Offset,
    /// The content of [`REMOTE_START_FILE`].
    pub(crate) remembered_start: Option<Offset>,
    /// See [`Log::mark_start_unrepairable`].
    pub(crate) is_start_unrepairable: bool,
    /// The offsets of the files of `start_marker`.
    pub(crate) start_markers: Vec<Offset>,
    /// Whether `leader-epoch-checkpoint` was lost or outdated when the log was opened.
    pub(crate) has_assumed_epochs: bool,
}

impl RemoteState {
    /// Validates this state as [`Log::install_remote_state`] does, and returns its producers.
    ///
    /// # Errors
    /// The leader epochs or the producer snapshot are invalid.
    pub fn producers(&self) -> Result<Vec<ProducerState>, String> {
        Ok(self.parse()?.1.iter().cloned().collect())
    }

    /// Drops the sequence numbers and epochs of another cluster's producers. A local producer with the same id
    /// would be fenced, or have its batches dropped as duplicates. Open transactions remain, to be aborted.
    pub fn reset_producers(&mut self) {
        // An invalid snapshot remains, and fails the installation.
        if let Ok(mut producers) = Producers::from_snapshot(&self.producer_snapshot) {
            producers.keep_only_open_transactions();
            self.producer_snapshot = producers.to_snapshot().into();
        }
    }

    /// Validates this state, and returns its leader epochs and decoded producer snapshot. The
    /// epochs are trimmed to the offsets `log_start..next_offset`.
    fn parse(&self) -> Result<(EpochCache, Producers), String> {
        let (start, next) = (self.log_start, self.next_offset);
        if start < Offset::ZERO || start > next {
            return Err(format!("the log start offset {start} is not between 0 and {next}"));
        }
        let mut epochs = self.epochs.clone();
        epochs.truncate_from_start(start);
        epochs.truncate_from_end(next);
        if start < next && epochs.entries().is_empty() {
            return Err(format!("no leader epoch begins below offset {next}"));
        }
        let producers = Producers::from_snapshot(&self.producer_snapshot)
            .map_err(|why| format!("the producer snapshot at offset {next} is invalid: {why}"))?;
        let is_ahead = |producer: &&ProducerState| {
            let last = producer.last_batch().map(|batch| batch.last_offset);
            last.max(producer.txn_first_offset) >= Some(next)
        };
        let ahead = producers.iter().find(is_ahead).map(|producer| producer.producer_id);
        if let Some(id) = ahead {
            return Err(format!(
                "the producer snapshot at offset {next} has later records of producer {id}"
            ));
        }
        Ok((epochs, producers))
    }
}

impl Log {
    /// Whether the log's topic uses remote storage.
    #[must_use]
    pub fn is_tiered(&self) -> bool {
        self.settings.local_retention.is_some()
    }

    /// Returns the first offset that [`Log::read`] serves. It exceeds the log start offset only in a tiered log.
    #[must_use]
    pub fn local_log_start_offset(&self) -> Offset {
        match self.segments.first() {
            Some(first) if first.base > self.log_start && self.is_tiered() => {
                first.base.min(self.next_offset)
            }
            _ => self.log_start,
        }
    }

    /// Returns the highest offset that was uploaded to remote storage, or -1 if nothing was
    /// uploaded. Returns `None` until [`Log::set_highest_remote_offset`] is called. A truncation
    /// that removes records, or a change of [`Log::is_tiered`], resets the value to `None`.
    #[must_use]
    pub const fn highest_remote_offset(&self) -> Option<Offset> {
        self.tier.highest_remote
    }

    /// Whether remote storage is known to have the batch at `offset`.
    #[must_use]
    pub fn has_remote_copy(&self, offset: Offset) -> bool {
        self.tier.highest_remote.is_some_and(|highest| offset <= highest)
    }

    /// Sets the highest offset that was uploaded to remote storage. Local retention may delete
    /// segments up to this offset. The value may decrease. Has no effect unless the log is tiered.
    pub fn set_highest_remote_offset(&mut self, offset: Offset) {
        self.tier.highest_remote = self.is_tiered().then_some(offset);
    }

    /// Lowers the log start offset of a tiered log to `start`, for records that exist only in
    /// remote storage. `earlier` holds their leader epochs. Returns false, and changes nothing, if
    /// `earlier` has no leader epoch for offset `start`.
    pub fn lower_log_start_offset(&mut self, start: Offset, earlier: &EpochCache) -> bool {
        let Some(epochs) = self.lineage_from(start, earlier) else { return false };
        self.epochs = epochs;
        self.log_start = start;
        self.tier.synced_start = self.tier.synced_start.min(start);
        self.unsynced.epochs.change();
        true
    }

    /// Returns the leader epochs that the log would have after [`Log::lower_log_start_offset`].
    #[must_use]
    pub fn lineage_from(&self, start: Offset, earlier: &EpochCache) -> Option<EpochCache> {
        if !self.is_tiered() || start >= self.log_start || earlier.epoch_at(start).is_none() {
            return None;
        }
        let mut epochs = earlier.clone();
        epochs.truncate_from_start(start);
        epochs.truncate_from_end(self.log_start);
        let first =
            self.epochs.entries().first().filter(|first| first.start_offset == self.log_start);
        if epochs.latest() > Some(first?.epoch) {
            return None;
        }
        for entry in self.epochs.entries() {
            epochs.assign(entry.epoch, entry.start_offset);
        }
        Some(epochs)
    }

    /// Whether the `leader-epoch-checkpoint` on disk may still cover the offsets of deleted
    /// segments. If the log were opened as tiered after a crash, it would wrongly assume that those
    /// offsets are in remote storage. A flush rewrites the checkpoint.
    #[must_use]
    pub fn has_stale_lineage(&self) -> bool {
        let first = self.segments.first().map_or(self.log_start, |first| first.base);
        self.unsynced.epochs.pending() && first.min(self.log_start) > self.tier.synced_start
    }

    /// Returns the local segments, oldest first.
    pub fn segment_summaries(&self) -> impl Iterator<Item = SegmentSummary> + '_ {
        self.segments.iter().enumerate().map(|(at, segment)| {
            let next = self.segments.get(at + 1).map(|next| next.base);
            SegmentSummary {
                base: segment.base,
                next: next.unwrap_or(self.next_offset),
                size_bytes: segment.size,
                is_sealed: next.is_some(),
            }
        })
    }

    /// Deletes all local records, and durably restarts the log at `state.next_offset` with the
    /// leader epochs and producer state in `state`. A crash during this call leaves a prefix of the
    /// old log, an empty log at its log start offset, or the complete new state.
    ///
    /// # Errors
    /// [`StorageError::Corrupt`] if the log is not tiered or `state` is invalid; the log is then
    /// unchanged and stays online. After a full disk, the log is empty at `state.log_start`. Other
    /// I/O errors take it offline.
    pub fn install_remote_state(
        &mut self,
        state: &RemoteState,
        created: Timestamp,
    ) -> Result<(), StorageError> {
        let (epochs, producers) = self.check_remote_state(state)?;
        self.begin_change()?;
        self.finish_renames()?;
        let installed = self.try_install(state, epochs, producers, created);
        if installed.as_ref().is_err_and(|error| !error.is_fatal()) {
            // The installation failed partway, so truncate the whole log. If the truncation fails
            // too, the next modification of the log completes it.
            let _ = self.run_truncation(Truncation::Fully(state.log_start, created));
        }
        self.offline_if_fatal(installed)
    }

    /// Returns the leader epochs and producer state that a copy of this log needs in order to start
    /// at the local log start offset. Returns `None` if all records are local.
    ///
    /// # Errors
    /// The producer snapshot cannot be read, or no leader epoch starts below the first local
    /// segment.
    pub fn state_at_local_start(&self) -> Result<Option<RemoteState>, StorageError> {
        let next_offset = self.local_log_start_offset();
        if next_offset <= self.log_start {
            return Ok(None);
        }
        let stored = if self.has_snapshot(next_offset) {
            self.loc.read(&self.loc.path(next_offset, ext::SNAPSHOT))?
        } else {
            Vec::new()
        };
        // If the producer snapshot is missing or corrupt, return an empty producer state. The log
        // that receives it then rebuilds the state from the local records, as recovery does.
        let producers = Producers::from_snapshot(&stored).unwrap_or_default();
        let state = RemoteState {
            log_start: self.log_start,
            next_offset,
            epochs: self.epochs.clone(),
            producer_snapshot: producers.to_snapshot().into(),
        };
        self.check_remote_state(&state)?;
        Ok(Some(state))
    }

    fn check_remote_state(
        &self,
        state: &RemoteState,
    ) -> Result<(EpochCache, Producers), StorageError> {
        let parsed = if self.is_tiered() {
            state.parse()
        } else {
            Err("remote.storage.enable is not in effect for this log".to_owned())
        };
        parsed.map_err(|why| StorageError::Corrupt {
            path: self.loc.dir.to_path_buf(),
            what: format!("failed to continue the log after its remote segments: {why}"),
        })
    }

    fn try_install(
        &mut self,
        state: &RemoteState,
        epochs: EpochCache,
        producers: Producers,
        created: Timestamp,
    ) -> Result<(), StorageError> {
        let next = state.next_offset;
        self.begin_truncation(state.log_start)?;
        self.log_start = state.log_start;
        self.remove_tiered_files()?;
        self.write_synced_snapshot(next, &state.producer_snapshot)?;
        self.epochs = epochs;
        self.unsynced.epochs.change();
        // The directory sync in `write_epochs` also covers the new producer snapshot.
        self.write_epochs()?;
        match Segment::create(&self.loc, next, &self.settings, created) {
            Ok(segment) => self.segments.push(segment),
            Err(error) => {
                // The `.log` file may exist despite the error. Add the segment to the list, so that
                // the caller deletes the file when it truncates the log.
                self.segments.push(Segment::existing(next, 0, created));
                return Err(error);
            }
        }
        self.unsynced.dir_entries.change();
        self.next_offset = next;
        self.producers = producers;
        self.sync(Now { monotonic: self.unsynced.last_flush, wall: created })
    }

    /// Durably deletes all segments, newest first. Only then deletes the producer snapshots and
    /// `leader-epoch-checkpoint`. This works on a full disk. The caller must create a new segment.
    pub(crate) fn remove_tiered_files(&mut self) -> Result<(), StorageError> {
        self.remove_segments()?;
        self.remove_snapshots()?;
        self.remove_epochs()
    }

    /// Writes and syncs the producer snapshot at `offset`. The caller must sync the directory.
    fn write_synced_snapshot(&mut self, offset: Offset, bytes: &[u8]) -> Result<(), StorageError> {
        let path = self.loc.path(offset, ext::SNAPSHOT);
        replace(self.loc.disk.as_ref(), &path, bytes).context("write", &path)?;
        self.unsynced.dir_entries.change();
        self.register_snapshot(offset);
        Ok(())
    }

    pub(crate) fn has_snapshot(&self, offset: Offset) -> bool {
        self.snapshots.binary_search(&offset).is_ok()
    }

    /// Rebuilds missing entries at the start of a tiered log's leader epoch cache from the local
    /// batches.
    ///
    /// Raising the log start offset removes the older leader epochs. A crash may persist that
    /// removal but lose the new log start offset, which leaves records without a leader epoch
    /// entry. Their segment, and every later segment, could then be neither uploaded nor deleted.
    ///
    /// Also rebuilds the empty cache of any log, because a follower without leader epochs cannot
    /// detect that its log has diverged.
    pub(crate) fn extend_lineage(&mut self) -> Result<(), StorageError> {
        let first = self.epochs.entries().first();
        let end = first.map_or(self.next_offset, |entry| entry.start_offset);
        if !(self.is_tiered() || first.is_none()) || end <= self.log_start {
            return Ok(());
        }
        let Some(mut epochs) = self.read_epochs_below(end)? else { return Ok(()) };
        for entry in self.epochs.entries() {
            epochs.assign(entry.epoch, entry.start_offset);
        }
        if epochs != self.epochs {
            self.epochs = epochs;
            self.unsynced.epochs.change();
        }
        Ok(())
    }

    /// Derives the log start offset from the log's files. This is the first segment's base offset.
    /// In a tiered log, it is the first leader epoch's start offset, or a later marker, if that is lower.
    pub(crate) fn stored_log_start(&self) -> Offset {
        let first = self.segments.first().map(|segment| segment.base);
        let lineage = if self.is_tiered() { self.epochs.entries().first() } else { None };
        let marked = self.tier.start_markers.iter().copied().max().unwrap_or(Offset::ZERO);
        let starts = first.into_iter().chain(lineage.map(|entry| entry.start_offset.max(marked)));
        starts.min().unwrap_or(Offset::ZERO)
    }
}
