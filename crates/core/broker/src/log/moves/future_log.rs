//! The copy of a replica in its destination directory, `<topic>-<partition>.<id>-future`.
//!
//! The copy of a tiered log begins at the replica's local log start offset, with its leader epochs and producer
//! state. It begins again there if local retention overtakes it.

use std::sync::Arc;

use ottla_protocol::ids::{Now, Offset};
use ottla_replication::partition::{Directory, Partition, PartitionError};
use ottla_storage::dirs::PartitionMetadata;
use ottla_storage::{Log, OpenLog, ReadError, StorageError};

use super::error::{MoveError, MoveResult};
use crate::log::context::LogContext;

/// The maximum number of bytes in one read, unless a single batch is larger.
pub(super) const CHUNK_BYTES: u32 = 1 << 20;

pub(super) struct FutureLog {
    pub(super) target: Arc<Directory>,
    pub(super) dir_name: String,
    /// `None` until a step opens or creates the log.
    pub(super) log: Option<Log>,
    /// For a resumed move, the offset to truncate to: later records may differ from the replica's.
    end_max: Option<Offset>,
    /// Whether the broker has reported `target` to the controller.
    pub(super) is_reported: bool,
    /// The replica's [`Log::sealed_truncation_count`] when the copy began.
    pub(super) source_truncations: u32,
}

impl FutureLog {
    pub(super) fn new(target: &Arc<Directory>, dir_name: String, end_max: Option<Offset>) -> Self {
        Self {
            target: Arc::clone(target),
            dir_name,
            log: None,
            end_max,
            is_reported: false,
            source_truncations: 0,
        }
    }

    pub(super) fn open(&mut self, ctx: &LogContext, partition: &Partition) -> MoveResult<()> {
        let path = self.target.path.join(&self.dir_name);
        let is_new = self.end_max.is_none();
        let (start, _, _) = partition.read_to_copy(Offset::ZERO, 0)?;
        let options = OpenLog {
            has_own_rolls: false,
            keeps_lost_end: false,
            known_start: None,
            leader_epoch: None,
            suspends_expiry: false,
            recovery_point: Offset::ZERO,
            log_start_offset: if is_new { start } else { Offset::ZERO },
            // A clean shutdown does not vouch for a future log that it never opened.
            clean: false,
            now: ctx.runtime.now(),
        };
        let config = partition.log_settings();
        // Recovered records need no sync here: the whole future log is synced before the switch.
        let opened = Log::open(ctx.log_disk.clone(), path.clone(), config, options);
        let (mut log, _) = opened.inspect_err(|error| {
            if error.is_fatal() {
                self.target.take_offline(&error.to_string());
            }
        })?;
        if let Some(end) = self.end_max {
            log.truncate_to(end)?;
        }
        // An earlier release may have begun the copy.
        log.require_repair();
        PartitionMetadata { topic_id: partition.name.topic_id }
            .write_unsynced(ctx.disk(), &path)?;
        self.source_truncations =
            partition.with_replica(|source, _| source.sealed_truncation_count())?;
        self.log = Some(log);
        Ok(())
    }

    /// Returns the log end offset.
    pub(super) fn end(&self) -> Offset {
        self.log.as_ref().map_or(Offset::ZERO, Log::log_end_offset)
    }

    /// Copies the next chunk, or truncates the future log to match the replica. Returns the bytes copied;
    /// `None` if nothing was left to do.
    pub(super) fn copy_chunk(
        &mut self,
        partition: &Partition,
        bytes_max: u32,
        now: Now,
    ) -> MoveResult<Option<u64>> {
        let Some(log) = self.log.as_mut() else { return Ok(None) };
        let end = log.log_end_offset();
        let (mut start, _, mut slice) = partition.read_to_copy(end, bytes_max)?;
        // Retention or DeleteRecords may have overtaken the copy. It may do so again during the fsyncs of the restart, so
        // the first chunk is read before them.
        let is_overtaken = start > end;
        if is_overtaken {
            (start, _, slice) = partition.read_to_copy(start, bytes_max)?;
        }
        let replaced = |source: &Log, _| {
            was_copied_again(source, self.source_truncations)
                .then(|| source.sealed_truncation_count())
        };
        if let Some(truncations) = partition.with_replica(replaced)? {
            log.truncate_fully_and_start_at(start, now.wall)?;
            self.source_truncations = truncations;
            return Ok(Some(0));
        }
        // A crash may have undone a deletion in the replica only.
        let is_deletion_undone = start < log.log_start_offset() && !log.is_tiered();
        if is_overtaken || is_deletion_undone {
            log.truncate_fully_and_start_at(start, now.wall)?;
            if is_deletion_undone || slice.is_none() {
                return Ok(Some(0));
            }
        }
        log.increase_log_start_offset(start);
        if follow_tiering(partition, log, now)? {
            return Ok(Some(0));
        }
        if let Some(common) = partition.with_replica(|source, _| divergence(log, source))? {
            log.truncate_to(common)?;
            return Ok(Some(0));
        }
        let Some(slice) = slice else { return Ok(None) };
        let read = slice.read();
        if !slice.is_intact() {
            // The replica was truncated meanwhile, which may also have failed the read.
            return Ok(Some(0));
        }
        let bytes = read.map_err(MoveError::SourceIo)?;
        let appended = log.append_as_follower(&bytes, now)?;
        // Without this, the future log would track every completed transaction until the switch.
        log.on_high_watermark(partition.high_watermark());
        Ok(appended.map(|_| bytes.len() as u64))
    }

    /// Copies the records that the replica has now, without the rate limit. Returns their bytes.
    pub(super) fn catch_up(&mut self, partition: &Partition, now: Now) -> MoveResult<u64> {
        let end = partition.log_end_offset();
        let mut total = 0;
        while let Some(bytes) = self.copy_chunk(partition, CHUNK_BYTES, now)? {
            total += bytes;
            if self.end() >= end {
                break;
            }
        }
        Ok(total)
    }

    /// Deletes the segments that the replica no longer has on disk. They have no readers, so nothing is delayed.
    pub(super) fn follow_retention(&mut self, partition: &Partition, now: Now) -> MoveResult<()> {
        let start = partition.with_replica(|source, _| source.local_log_start_offset())?;
        let has_expired =
            |log: &Log| log.segment_bases().nth(1).is_some_and(|second| second <= start);
        if self.log.as_ref().is_some_and(|log| log.is_tiered() && has_expired(log)) {
            self.sync(now)?;
        }
        let Some(log) = self.log.as_mut() else { return Ok(()) };
        if let Some(retired) = log.retire_segments_below(start, now)? {
            retired.files.run()?;
        }
        Ok(())
    }

    pub(super) fn sync(&mut self, now: Now) -> MoveResult<()> {
        let Some(log) = self.log.as_mut() else { return Ok(()) };
        let work = log.flush_work()?;
        work.run()?;
        log.flushed(work.covers, now);
        Ok(())
    }
}

/// Whether a compacted replica may have replaced its records with those of another leader, since it had `truncations`.
/// They have the same offsets and leader epochs, but may lack the tombstones of the values in the future log.
pub(super) fn was_copied_again(source: &Log, truncations: u32) -> bool {
    source.settings().topic.cleanup_policy.compact
        && source.sealed_truncation_count() != truncations
}

/// Copies all remaining records under the partition's lock. Returns false if the future log must be truncated
/// first, which needs an fsync.
pub(super) fn copy_tail(future: &mut Log, current: &Log, now: Now) -> MoveResult<bool> {
    if future.log_end_offset() < current.local_log_start_offset()
        || future.log_start_offset() > current.log_start_offset()
        || future.is_tiered() != current.is_tiered()
        || divergence(future, current).is_some()
    {
        return Ok(false);
    }
    let end = current.log_end_offset();
    while future.log_end_offset() < end {
        let from = future.log_end_offset();
        let slice = match current.read(from, CHUNK_BYTES, end, true) {
            Err(ReadError::Storage(StorageError::Unreadable(page))) => {
                return Err(PartitionError::Unreadable(page).into());
            }
            Err(ReadError::Storage(error)) if !error.is_fatal() => return Err(error.into()),
            slice => slice.map_err(PartitionError::Read)?,
        };
        future.append_to_active_segment(&slice.read().map_err(MoveError::SourceIo)?, now)?;
        if future.log_end_offset() == from {
            return Ok(false);
        }
    }
    future.increase_log_start_offset(current.log_start_offset());
    Ok(true)
}

/// Enables or disables tiering for the future log as for the replica. Restarts the copy of a tiered replica if it
/// ends below the replica's local segments, or lacks the start of its lineage. Returns whether it did.
fn follow_tiering(partition: &Partition, future: &mut Log, now: Now) -> MoveResult<bool> {
    let restart = partition.with_replica(|source, offsets| {
        if future.is_tiered() != source.is_tiered() {
            future.set_settings(source.settings().clone());
        }
        let has_gap = future.log_end_offset() < source.local_log_start_offset()
            || future.log_start_offset() > offsets.log_start;
        (source.is_tiered() && has_gap).then(|| (offsets.log_start, source.state_at_local_start()))
    })?;
    let Some((log_start, state)) = restart else { return Ok(false) };
    match state.map_err(|error| partition.storage_failed(&error))? {
        Some(state) => future.install_remote_state(&state, now.wall)?,
        None => future.truncate_fully_and_start_at(log_start, now.wall)?,
    }
    Ok(true)
}

/// Returns the offset to truncate the future log to, if it holds records that the replica has truncated. The
/// replica may have fetched new records at those offsets since, so leader epochs are compared too (KIP-101).
fn divergence(future: &Log, source: &Log) -> Option<Offset> {
    let end = future.log_end_offset();
    if end > source.log_end_offset() {
        return Some(source.log_end_offset());
    }
    let last = end.plus(-1);
    let (copied, current) = (future.epoch_at(last)?, source.epoch_at(last)?);
    let newer = if copied > current { future } else { source };
    if copied == current {
        return None;
    }
    let (_, common_end) = newer.end_offset_for_epoch(copied.min(current));
    Some(common_end)
}
