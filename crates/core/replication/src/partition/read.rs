//! Reads from a replica's log.
//!
//! Kafka's counterpart is `Partition.fetchRecords`.

use std::sync::atomic::Ordering;

use ottla_metadata::Demand;
use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_runtime::wait::lock_and_wake;
use ottla_storage::{
    AbortedTxn, Audience, ColdRead, Damage, DamageKind, Log, LogReader, LogSlice, ReadError,
    StorageError,
};

use super::{LockedPartition, Offsets, Partition, PartitionError, State};

/// The isolation level, which sets the upper bound of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Isolation {
    /// Up to the high watermark (READ_UNCOMMITTED).
    Uncommitted,
    /// Up to the last stable offset (READ_COMMITTED).
    Committed,
    /// Up to the log end offset, for followers.
    Replica,
    /// Up to the high watermark, with the batches as they are stored, for the repair of another replica.
    Stored,
}

impl Isolation {
    /// Returns the first offset that a reader must not see.
    #[must_use]
    pub const fn upper_bound(self, offsets: &Offsets) -> Offset {
        match self {
            Self::Uncommitted | Self::Stored => offsets.high_watermark,
            Self::Committed => offsets.last_stable,
            Self::Replica => offsets.log_end,
        }
    }

    /// Whether the reader is another broker, which gets all batches as they are stored.
    #[must_use]
    pub const fn is_for_broker(self) -> bool {
        matches!(self, Self::Replica | Self::Stored)
    }

    const fn audience(self) -> Audience {
        match self {
            Self::Uncommitted | Self::Replica => Audience::Uncommitted,
            Self::Committed => Audience::Committed,
            Self::Stored => Audience::Repair,
        }
    }
}

/// The parameters of a read from one partition.
#[derive(Debug, Clone, Copy)]
pub struct Read {
    /// The first offset to read.
    pub offset: Offset,
    /// The client's current leader epoch, if it sent one (KIP-320).
    pub leader_epoch: Option<LeaderEpoch>,
    /// The isolation level.
    pub isolation: Isolation,
    /// The maximum number of bytes to return.
    pub bytes_max: u32,
    /// Whether to return the first batch even if it exceeds `bytes_max`.
    pub at_least_one_batch: bool,
    /// Whether to block on disk I/O. If false, data outside the page cache yields [`ReadOutcome::cold`].
    pub waits: bool,
    /// Whether the read fails on a follower.
    pub leader_only: bool,
}

impl Read {
    /// Creates a blocking read of at least one batch from the leader, in any leader epoch.
    #[must_use]
    pub const fn blocking(offset: Offset, isolation: Isolation, bytes_max: u32) -> Self {
        Self {
            offset,
            leader_epoch: None,
            isolation,
            bytes_max,
            at_least_one_batch: true,
            waits: true,
            leader_only: true,
        }
    }
}

/// The result of a read from one partition.
#[derive(Debug)]
pub struct ReadOutcome {
    /// The offsets at the time of the read.
    pub offsets: Offsets,
    /// The batches; `None` if there are none at the offset yet, or if the first exceeds the limit.
    pub slice: Option<LogSlice>,
    /// The aborted transactions that overlap the slice, for READ_COMMITTED.
    pub aborted: Vec<AbortedTxn>,
    /// Set if the data must first be loaded into the page cache, or verified. The caller must run this, and repeat the read.
    pub cold: Option<ColdRead>,
}

impl ReadOutcome {
    /// Creates a result without records.
    pub const fn nothing(offsets: Offsets) -> Self {
        Self { offsets, slice: None, aborted: Vec::new(), cold: None }
    }
}

impl LockedPartition<'_> {
    /// Reads from the log.
    ///
    /// # Errors
    /// Wrong leader epoch, not leader, offset out of range or only in remote storage.
    pub fn read(&self, read: &Read) -> Result<ReadOutcome, PartitionError> {
        let state = &*self.state;
        self.partition.check_readable(state, read.leader_epoch, read.leader_only)?;
        let mut offsets = state.offsets();
        if !read.isolation.is_for_broker() {
            // OFFSET_OUT_OF_RANGE from an incomplete new copy would reset the position of a former leader's consumers.
            if state.log.has_replaced_segments() && !state.is_in_sync && !state.is_leader {
                return Err(PartitionError::NotLeader);
            }
            let start = state.log.consumer_start();
            if start < offsets.log_start {
                tracing::debug!("consumers see log start offset {start} until a repair ends");
            }
            offsets.log_start = start;
        }
        if read.offset < offsets.log_start || read.offset > offsets.log_end {
            return Err(PartitionError::OffsetOutOfRange {
                got: read.offset,
                start: offsets.log_start,
                end: offsets.log_end,
            });
        }
        if read.isolation == Isolation::Replica {
            // A follower that adopted an unexplained log start offset would delete the remote segments below it.
            offsets.log_start = state.log.released_end();
        }
        if read.offset < state.log.local_log_start_offset() {
            return Err(PartitionError::MovedToTieredStorage(offsets));
        }
        let upper_bound = read.isolation.upper_bound(&offsets);
        let is_empty_read = read.bytes_max == 0 && !read.at_least_one_batch;
        if read.offset >= upper_bound || is_empty_read {
            return Ok(ReadOutcome::nothing(offsets));
        }
        let reader = if read.waits { state.log.reader() } else { state.log.cached_reader() };
        let reader = reader.verifying(read.isolation.audience());
        let read_log = if read.isolation.is_for_broker() {
            LogReader::read_trimmed
        } else {
            LogReader::read_for_consumer
        };
        let result =
            read_log(&reader, read.offset, read.bytes_max, upper_bound, read.at_least_one_batch)
                .and_then(|slice| {
                    // The Java consumer fails on records that lack a whole first batch (KIP-74).
                    if slice.len == 0 || slice.first_batch_incomplete {
                        return Ok((None, Vec::new()));
                    }
                    let aborted = match read.isolation {
                        Isolation::Committed => reader.aborted_in(&slice, upper_bound)?,
                        _ => Vec::new(),
                    };
                    Ok((Some(slice), aborted))
                });
        match result.map_err(|error| as_damage_at(read.offset, error)) {
            Ok((slice, aborted)) => Ok(ReadOutcome { offsets, slice, aborted, cold: None }),
            Err(ReadError::Storage(StorageError::Cold(cold))) => {
                Ok(ReadOutcome { cold: Some(cold), ..ReadOutcome::nothing(offsets) })
            }
            // A repair takes the remote copy of what the local log cannot serve.
            Err(ReadError::Storage(StorageError::Damaged(_) | StorageError::Unreadable(_)))
                if read.isolation == Isolation::Stored
                    && state.log.has_remote_copy(read.offset) =>
            {
                Err(PartitionError::MovedToTieredStorage(offsets))
            }
            Err(error) => {
                if let ReadError::Storage(StorageError::Unreadable(_)) = error {
                    self.partition.report_damage(read.offset);
                }
                Err(self.partition.read_failed(state, error))
            }
        }
    }
}

impl Partition {
    /// Whether the readable records end in a later segment than `from`.
    pub fn is_in_older_segment(&self, from: Offset, isolation: Isolation) -> bool {
        let state = self.state.lock();
        state.log.spans_segments(from, isolation.upper_bound(&state.offsets()))
    }

    /// Reads from the log.
    ///
    /// # Errors
    /// Wrong leader epoch, not leader, offset out of range or only in remote storage, directory offline.
    pub fn read(&self, read: &Read) -> Result<ReadOutcome, PartitionError> {
        loop {
            let outcome = self.locked(|locked| locked.read(read))?;
            match &outcome.cold {
                Some(cold) if read.waits => self.run_cold(cold),
                _ => return Ok(outcome),
            }
        }
    }

    /// Returns true if no load into the page cache is running; the caller must then run
    /// [`Partition::load_cold`]. Every load wakes the waiters of [`super::LockedPartition::on_append`] and
    /// [`Partition::on_commit`] when it ends.
    pub fn begin_cold_read(&self) -> bool {
        !self.is_loading_cold.swap(true, Ordering::AcqRel)
    }

    /// Loads or verifies a range of the log, and wakes the readers. Blocks on the disk.
    pub fn load_cold(&self, cold: &ColdRead) {
        self.run_cold(cold);
        self.is_loading_cold.store(false, Ordering::Release);
        lock_and_wake(&self.state, State::take_waiters);
    }

    fn run_cold(&self, cold: &ColdRead) {
        match cold.fetch() {
            Ok(None) => {}
            Ok(Some(checked)) => self.apply_check(checked),
            Err(error) => {
                self.storage_failed(&StorageError::io("read", &self.directory.load().path, error));
            }
        }
    }

    /// Returns the leader's offsets, after validating the client's `leader_epoch`.
    ///
    /// # Errors
    /// Wrong leader epoch, not leader, directory offline.
    pub fn offsets(&self, leader_epoch: Option<LeaderEpoch>) -> Result<Offsets, PartitionError> {
        self.with_log(leader_epoch, |_, offsets| offsets)
    }

    /// Returns the leader's offsets, with [`Log::consumer_start`] as the log start offset.
    ///
    /// # Errors
    /// Not leader, directory offline.
    pub fn consumer_offsets(&self) -> Result<Offsets, PartitionError> {
        self.with_log(None, |log, offsets| Offsets { log_start: log.consumer_start(), ..offsets })
    }

    /// Returns the leader's offsets, if this broker has led in every epoch since `epoch`. A reassignment raises the
    /// leader epoch under the same leader, which invalidates neither appends nor acquired records.
    ///
    /// # Errors
    /// Not the leader throughout, directory offline.
    pub fn offsets_if_led_since(&self, epoch: LeaderEpoch) -> Result<Offsets, PartitionError> {
        self.locked(|locked| locked.offsets_if_led_since(epoch))
    }

    /// Runs `inspect` on the leader's log under the partition lock, after validating `leader_epoch`.
    ///
    /// # Errors
    /// Wrong leader epoch, not leader, directory offline.
    pub fn with_log<T>(
        &self,
        leader_epoch: Option<LeaderEpoch>,
        inspect: impl FnOnce(&Log, Offsets) -> T,
    ) -> Result<T, PartitionError> {
        self.with_log_of((leader_epoch, true), inspect)
    }

    /// Like [`Partition::with_log`], but also works on a follower unless `leader_only` is set.
    ///
    /// # Errors
    /// As [`Partition::with_log`].
    pub fn with_log_of<T>(
        &self,
        (leader_epoch, leader_only): (Option<LeaderEpoch>, bool),
        inspect: impl FnOnce(&Log, Offsets) -> T,
    ) -> Result<T, PartitionError> {
        self.check_online()?;
        let state = self.state.lock();
        self.check_readable(&state, leader_epoch, leader_only)?;
        Ok(inspect(&state.log, state.offsets()))
    }

    /// For OffsetForLeaderEpoch, returns the largest epoch up to `epoch` with its end offset, or (-1, -1) if
    /// unknown. Also returns the partition's current offsets.
    ///
    /// # Errors
    /// As [`Partition::with_log`].
    pub fn end_of_epoch(
        &self,
        leader_epoch: Option<LeaderEpoch>,
        epoch: LeaderEpoch,
    ) -> Result<((LeaderEpoch, Offset), Offsets), PartitionError> {
        self.locked(|locked| locked.end_of_epoch((leader_epoch, true), epoch))
    }

    /// Runs `inspect` on the log under the partition lock, whatever the replica's role.
    ///
    /// # Errors
    /// The replica was removed, or the directory is offline.
    pub fn with_replica<T>(
        &self,
        inspect: impl FnOnce(&Log, Offsets) -> T,
    ) -> Result<T, PartitionError> {
        self.check_online()?;
        let state = self.state.lock();
        if state.removed.is_some() {
            return Err(PartitionError::NotLeader);
        }
        Ok(inspect(&state.log, state.offsets()))
    }

    /// Reads batches for a move between log directories, on a leader or follower and up to the log end.
    /// Returns the log start offset, the log end offset and the batches, if they are local.
    ///
    /// # Errors
    /// The replica was removed, the directory is offline, or an I/O error.
    pub fn read_to_copy(
        &self,
        offset: Offset,
        bytes_max: u32,
    ) -> Result<(Offset, Offset, Option<LogSlice>), PartitionError> {
        loop {
            self.check_online()?;
            let state = self.state.lock();
            if let Some(reason) = state.removed {
                // The files were renamed, so a failure to open one would take a healthy directory offline.
                return Err(reason.into());
            }
            let (start, end) = (state.log.log_start_offset(), state.log.log_end_offset());
            if offset < state.log.local_log_start_offset() || offset >= end || bytes_max == 0 {
                return Ok((start, end, None));
            }
            let cold = match state
                .log
                .reader()
                .verifying(Audience::Uncommitted)
                .read(offset, bytes_max, end, true)
            {
                Ok(slice) => return Ok((start, end, Some(slice))),
                Err(ReadError::Storage(StorageError::Cold(cold))) => cold,
                // Only the move fails, so that the other replicas of a failing disk can still be moved.
                Err(ReadError::Storage(StorageError::Unreadable(page))) => {
                    return Err(PartitionError::Unreadable(page));
                }
                Err(error) => return Err(self.read_failed(&state, error)),
            };
            drop(state);
            self.run_cold(&cold);
        }
    }

    /// Checks that this replica may serve its records and offsets to a request with `leader_epoch`.
    pub(super) fn check_readable(
        &self,
        state: &State,
        leader_epoch: Option<LeaderEpoch>,
        leader_only: bool,
    ) -> Result<(), PartitionError> {
        state.check_replica(leader_epoch, leader_only)?;
        state.log.check_producer_state().map_err(|error| {
            if matches!(error, StorageError::Unreadable(_)) {
                let id = (self.name.topic_id, self.name.index);
                self.directory.load().on_failed_read(id, Demand::Unusable);
            }
            self.storage_failed(&error)
        })
    }

    fn read_failed(&self, state: &State, error: ReadError) -> PartitionError {
        match error {
            ReadError::Storage(StorageError::Damaged(damage)) => self.read_damaged(state, &damage),
            ReadError::Storage(error) => self.storage_failed(&error),
            rejected => PartitionError::Read(rejected),
        }
    }
}

/// The search for a verified batch can come to a corrupt header before it. That needs a repair too.
fn as_damage_at(offset: Offset, error: ReadError) -> ReadError {
    let ReadError::Storage(StorageError::Corrupt { path, what }) = error else { return error };
    let damage = Damage { path, position: 0, offset, kind: DamageKind::Batch, what };
    StorageError::Damaged(Box::new(damage)).into()
}
