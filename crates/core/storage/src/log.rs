//! The state and accessors of a partition's log, the counterpart of Kafka's `UnifiedLog` and
//! `LocalLog`.
//!
//! A log has at least one segment, and its log start offset never exceeds its log end offset.
//! Unlike in Kafka, the caller owns the high watermark.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use ottla_protocol::ids::{LeaderEpoch, Monotonic, Offset, ProducerId, Timestamp};

use crate::clean::Swap;
use crate::config::LogSettings;
use crate::epochs::{EpochCache, EpochEntry};
use crate::error::StorageError;
use crate::first_copy::FirstCopy;
use crate::location::LogLocation;
use crate::producers::{ProducerState, Producers};
use crate::renames::NamesWork;
use crate::segment::Segment;
use crate::since_snapshot::SinceSnapshot;
use crate::tail::Tail;
use crate::tiered::Tier;
use crate::truncate::PendingTruncation;
use crate::txn_index::AbortedTxn;
use crate::verify::Trusted;

/// The log of one partition. The caller holds the partition's lock around every call.
pub struct Log {
    pub(crate) loc: LogLocation,
    /// A copy of `loc` whose reads fail on a page cache miss instead of blocking on the disk.
    pub(crate) cached: LogLocation,
    pub(crate) settings: LogSettings,
    /// The segments, sorted by base offset. Never empty; the last one is the active segment.
    pub(crate) segments: Vec<Segment>,
    pub(crate) log_start: Offset,
    pub(crate) next_offset: Offset,
    pub(crate) producers: Producers,
    pub(crate) epochs: EpochCache,
    /// Offsets of the producer snapshot files, increasing.
    pub(crate) snapshots: Vec<Offset>,
    /// The offset of the producer snapshot that belongs to a running or failed flush. The snapshot
    /// file may or may not exist.
    pub(crate) pending_snapshot: Option<Offset>,
    pub(crate) active: Active,
    pub(crate) unsynced: Unsynced,
    /// Counts the truncations of this log. Reads and background work that run without the partition
    /// lock compare this counter with an earlier value to detect a concurrent truncation.
    pub(crate) truncations: Arc<AtomicU32>,
    /// Counts the truncations that reached below the active segment. Only these affect compaction.
    pub(crate) sealed_truncations: Arc<AtomicU32>,
    pub(crate) offline: bool,
    /// See [`Log::set_low_on_space`].
    pub(crate) is_low_on_space: bool,
    /// See [`Log::set_expiry_suspended`].
    pub(crate) is_expiry_suspended: bool,
    /// The content of the file that records a first copy. The box keeps idle logs small.
    pub(crate) first_copy: Option<Box<FirstCopy>>,
    /// The unfinished replacement of old segments with their compacted segment, if there is one.
    pub(crate) swap: Option<Box<Swap>>,
    /// The renames to `.deleted` of the segments that retention last removed. They may not have run
    /// yet.
    pub(crate) retention_renames: Option<NamesWork>,
    /// A truncation that a retriable error interrupted. The next modification of the log completes
    /// it.
    pub(crate) pending_truncation: Option<Box<PendingTruncation>>,
    pub(crate) tier: Tier,
    /// The recently verified batches.
    pub(crate) trusted: Box<Trusted>,
}

/// The append state of the active segment, which a roll or truncation resets.
#[derive(Default)]
pub(crate) struct Active {
    /// Bytes appended since the last index entry.
    pub(crate) since_index: u32,
    /// The appends since the last producer snapshot.
    pub(crate) since_snapshot: SinceSnapshot,
    /// The file positions of the most recent batches.
    pub(crate) tail: Tail,
    /// Whether a failed append may have left bytes after the last valid batch.
    pub(crate) has_partial_write: bool,
    /// Tracks a transaction index entry that was written for an abort marker that is not appended
    /// yet.
    pub(crate) pending_abort: PendingAbortEntry,
}

/// Whether the active segment's `.txnindex` ends with an entry that is not valid yet. An entry is
/// written before its abort marker, and becomes valid only once the marker is appended.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) enum PendingAbortEntry {
    /// The transaction index contains only valid entries.
    #[default]
    Nothing,
    /// The transaction index may end with a whole or partial entry whose marker was not appended.
    Maybe,
    /// The transaction index ends with this entry, whose marker is not appended yet. The box keeps idle logs small.
    Written(Box<AbortedTxn>),
}

/// Tracks which changes to the log are not durable yet.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Unsynced {
    /// The recovery point: all records below this offset are durable.
    pub(crate) flushed: Offset,
    /// The end of the records that [`Log::record_sync_work`] has made durable. It may lie below `flushed`.
    pub(crate) synced_records: Offset,
    /// The recovery point last written to `recovery-point-offset-checkpoint`.
    pub(crate) checkpointed: Offset,
    pub(crate) last_flush: Monotonic,
    /// Tracks the file creations, renames and deletions that need a directory sync.
    pub(crate) dir_entries: Changes,
    /// Tracks the leader epoch changes that need a write of `leader-epoch-checkpoint`.
    pub(crate) epochs: Changes,
    /// Whether the partition directory's own entry in its parent may be unsynced.
    pub(crate) new_dir: bool,
}

impl Unsynced {
    /// Lowers the recovery point and its checkpointed value to at most `end`.
    pub(crate) fn cap(&mut self, end: Offset) {
        self.flushed = self.flushed.min(end);
        self.synced_records = self.synced_records.min(end);
        self.checkpointed = self.checkpointed.min(end);
    }
}

/// Counts the changes to a file or directory, and how many of them are durable.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Changes {
    pub(crate) made: u32,
    pub(crate) synced: u32,
}

impl Changes {
    pub(crate) const fn change(&mut self) {
        self.made = self.made.wrapping_add(1);
    }

    /// Records that a sync has made the first `change` changes durable.
    pub(crate) const fn synced_to(&mut self, change: u32) {
        if change.wrapping_sub(self.synced).cast_signed() > 0 {
            self.synced = change;
        }
    }

    pub(crate) const fn pending(self) -> bool {
        self.made != self.synced
    }
}

impl Log {
    /// Returns the log start offset: the first readable offset in local or remote storage.
    #[must_use]
    pub const fn log_start_offset(&self) -> Offset {
        self.log_start
    }

    /// Returns the log end offset, which the next appended record gets.
    #[must_use]
    pub const fn log_end_offset(&self) -> Offset {
        self.next_offset
    }

    /// Returns the recovery point, below which all records are durable. After a truncation, the
    /// caller must checkpoint it before appending, because the old checkpoint may exceed the new
    /// log end offset.
    #[must_use]
    pub const fn flushed_offset(&self) -> Offset {
        self.unsynced.flushed
    }

    /// Returns the end of the durable records. It exceeds the recovery point only while flushes fail on a full disk.
    #[must_use]
    pub fn synced_end(&self) -> Offset {
        self.unsynced.flushed.max(self.unsynced.synced_records).min(self.next_offset)
    }

    /// Returns the total size of the local segments in bytes.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.segments.iter().map(|segment| u64::from(segment.size)).sum()
    }

    /// Returns the time of the last successful flush or, before the first one, of opening the log.
    #[must_use]
    pub const fn last_flush(&self) -> Monotonic {
        self.unsynced.last_flush
    }

    /// Number of segments.
    #[must_use]
    pub const fn segment_count(&self) -> usize {
        self.segments.len()
    }

    /// Base offset of the active segment.
    #[must_use]
    pub fn active_segment_base(&self) -> Offset {
        self.segments.last().map_or(self.next_offset, |segment| segment.base)
    }

    /// Base offsets of all segments, increasing.
    pub fn segment_bases(&self) -> impl Iterator<Item = Offset> {
        self.segments.iter().map(|segment| segment.base)
    }

    /// Returns the first offset of the earliest transaction that is open, or whose marker is not
    /// yet below `high_watermark`.
    #[must_use]
    pub(crate) fn first_unstable_offset(&self, high_watermark: Offset) -> Option<Offset> {
        self.producers.first_unstable(high_watermark).map(|first| first.max(self.log_start))
    }

    /// Returns the last stable offset, the exclusive upper bound for `read_committed` consumers.
    #[must_use]
    pub fn last_stable_offset(&self, high_watermark: Offset) -> Offset {
        self.first_unstable_offset(high_watermark)
            .map_or(high_watermark, |first| first.min(high_watermark))
    }

    /// Stops tracking the completed transactions whose markers are replicated. Call this when the
    /// high watermark advances.
    pub fn on_high_watermark(&mut self, high_watermark: Offset) {
        self.producers.on_high_watermark(high_watermark);
    }

    /// The producers, in the order of their ids (DescribeProducers).
    pub fn producers(&self) -> impl Iterator<Item = &ProducerState> {
        self.producers.iter()
    }

    /// Returns the state of one producer.
    #[must_use]
    pub fn producer(&self, producer_id: ProducerId) -> Option<&ProducerState> {
        self.producers.get(producer_id)
    }

    /// Returns the number of tracked producers.
    #[must_use]
    pub fn producer_count(&self) -> usize {
        self.producers.len()
    }

    /// Whether the producer of any open transaction has written nothing since the time `before`.
    #[must_use]
    pub fn has_transaction_since(&self, before: Timestamp) -> bool {
        self.producers.has_transaction_since(before)
    }

    /// The newest leader epoch.
    #[must_use]
    pub fn latest_epoch(&self) -> Option<LeaderEpoch> {
        self.epochs.latest()
    }

    /// The leader epochs, oldest first.
    #[must_use]
    pub fn epochs(&self) -> &[EpochEntry] {
        self.epochs.entries()
    }

    /// The leader epoch of the record at `offset`.
    #[must_use]
    pub fn epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.epochs.epoch_at(offset)
    }

    /// Returns the largest known leader epoch that is at most `epoch`, and its end offset. Returns
    /// (-1, -1) if `epoch` is undefined or newer than all known epochs.
    #[must_use]
    pub fn end_offset_for_epoch(&self, epoch: LeaderEpoch) -> (LeaderEpoch, Offset) {
        self.epochs.end_offset_for(epoch, self.next_offset)
    }

    /// Like [`Log::end_offset_for_epoch`], for a broker that leads the partition in `leader_epoch`.
    /// Also accepts an epoch up to `leader_epoch` that is newer than all recorded epochs. Such an
    /// epoch has no records, so it ends at the log end offset.
    ///
    /// This is needed because an empty log does not record its leader epochs. A former leader, or a
    /// replica whose log Kafka wrote, may still request one of them.
    #[must_use]
    pub fn end_offset_as_leader(
        &self,
        epoch: LeaderEpoch,
        leader_epoch: LeaderEpoch,
    ) -> (LeaderEpoch, Offset) {
        let was_led = (LeaderEpoch(0)..=leader_epoch).contains(&epoch);
        if was_led && self.latest_epoch().is_none_or(|latest| latest < epoch) {
            return (epoch, self.next_offset);
        }
        self.end_offset_for_epoch(epoch)
    }

    /// Takes over the leader epochs of `source`, of which this log is a complete copy. The batches alone do not
    /// show where an epoch starts, because compaction may have removed its first ones.
    pub fn copy_epochs_from(&mut self, source: &Self) {
        if self.epochs != source.epochs {
            self.epochs.clone_from(&source.epochs);
            self.unsynced.epochs.change();
        }
    }

    /// Takes over the producer state of `source`, of which this log is a complete copy. The batches alone do not
    /// show the producers whose records are deleted.
    pub fn copy_producers_from(&mut self, source: &Self) {
        self.producers.copy_from(&source.producers);
    }

    /// Counts the truncations that have reached below the active segment since the log was opened.
    #[must_use]
    pub fn sealed_truncation_count(&self) -> u32 {
        self.sealed_truncations.load(Ordering::Acquire)
    }

    /// Records that `epoch` starts at the log end offset, when this broker becomes the leader.
    pub fn assign_epoch_start(&mut self, epoch: LeaderEpoch) {
        if self.epochs.assign(epoch, self.next_offset) {
            self.unsynced.epochs.change();
        }
    }

    /// Returns the log's current settings.
    #[must_use]
    pub fn settings(&self) -> &LogSettings {
        &self.settings
    }

    /// Replaces the log's settings, with effect from the next operation. Disabling tiered storage
    /// raises the log start offset to the local log start offset.
    pub fn set_settings(&mut self, settings: LogSettings) {
        let (was_tiered, local_start) = (self.is_tiered(), self.local_log_start_offset());
        self.settings = settings;
        if self.is_tiered() != was_tiered {
            self.tier.highest_remote = None;
            self.increase_log_start_offset(local_start);
        }
    }

    /// Whether an I/O error took the log offline. An offline log rejects all modifications.
    #[must_use]
    pub const fn is_offline(&self) -> bool {
        self.offline
    }

    /// Updates the log's path after its directory was renamed to `dir`. The rename is durable only
    /// after the next flush, so the recovery point drops to at most `confirmed` until then.
    pub fn moved_to(&mut self, dir: &Path, confirmed: Offset) {
        self.loc.dir = dir.into();
        self.cached.dir = Arc::clone(&self.loc.dir);
        self.unsynced.cap(confirmed);
        self.unsynced.new_dir = true;
    }

    /// Takes the log offline after a failed flush or a log directory failure.
    pub const fn go_offline(&mut self) {
        self.offline = true;
    }

    /// Whether segments that retention removed still await their rename to `.deleted`.
    #[must_use]
    pub fn is_retiring(&self) -> bool {
        self.retention_renames.as_ref().is_some_and(|names| !names.is_done())
    }

    /// Closes all segment files to free their descriptors. They are reopened on demand.
    pub fn release_files(&mut self) {
        self.segments.iter_mut().for_each(Segment::release);
    }

    /// Stops background flushes and renames from writing to the log's path, and waits for a write
    /// that is in progress. Call this before renaming the directory, since another log may reuse
    /// the path.
    pub fn leave_directory(&self) {
        self.leave_directory_later()();
    }

    /// Returns a closure that does the work of [`Log::leave_directory`]. That work may wait for a
    /// running fsync, so the caller can release the partition lock before it calls the closure.
    pub fn leave_directory_later(&self) -> impl FnOnce() + use<> {
        let directory = Arc::clone(&self.loc.directory);
        move || directory.lock().is_owned = false
    }

    /// Fails if the log is offline.
    pub(crate) fn check_online(&self) -> Result<(), StorageError> {
        if self.offline {
            return Err(StorageError::AlreadyOffline { path: self.loc.dir.to_path_buf() });
        }
        Ok(())
    }

    /// Prepares for a modification: fails if the log is offline, and completes any interrupted
    /// truncation.
    pub(crate) fn begin_change(&mut self) -> Result<(), StorageError> {
        self.check_online()?;
        match &self.pending_truncation {
            None => Ok(()),
            Some(pending) => self.run_truncation(pending.truncation),
        }
    }

    /// Returns `result`, and takes the log offline if it is a fatal error.
    pub(crate) fn offline_if_fatal<T>(
        &mut self,
        result: Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        if result.as_ref().is_err_and(StorageError::is_fatal) {
            self.offline = true;
        }
        result
    }

    /// The active segment.
    pub(crate) fn active_segment(&self) -> Result<&Segment, StorageError> {
        self.segments.last().ok_or_else(|| self.no_segment())
    }

    /// Returns the index of the last segment whose base offset is at most `offset`, or 0 if there
    /// is none.
    pub(crate) fn segment_at(&self, offset: Offset) -> usize {
        self.segments.partition_point(|segment| segment.base <= offset).saturating_sub(1)
    }

    pub(crate) fn no_segment(&self) -> StorageError {
        debug_assert!(false, "a log always has a segment");
        StorageError::Corrupt {
            path: self.loc.dir.to_path_buf(),
            what: "the log has no segments".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_log_is_small() {
        // 20,000 single-segment partitions must fit into a few tens of megabytes.
        let bytes = size_of::<Log>() + size_of::<Trusted>() + size_of::<Segment>();
        assert!(bytes <= 1280, "{bytes} bytes");
    }
}
