//! A replica of a partition: its log behind one lock, its high watermark, and who waits.
//!
//! Role, leader epoch and configuration are checked here, under the lock; the metadata image only
//! routes. The lock is never held across a wait, and wakes are delivered after its release.

mod append;
mod directory;
mod error;
mod flush;
mod role;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

pub use append::AppendOutcome;
use arc_swap::ArcSwap;
use bytestring::ByteString;
pub use directory::{Changed, Directory, NodeDirs, PartitionId, Purpose, is_directory_id};
pub use error::{PartitionError, RemovalReason};
use flush::Flush;
pub use flush::Unsynced;
use ottla_config::{CompressionType, TimestampType as TopicTimestampType, TopicConfig};
use ottla_protocol::Uuid;
use ottla_protocol::ids::{LeaderEpoch, Monotonic, Now, Offset, PartitionIndex};
use ottla_protocol::records::{Compression, TimestampType};
use ottla_runtime::Counter;
use ottla_runtime::wait::{WaitList, Waiter, Wakes};
use ottla_storage::{
    AbortedTxn, AppendError, ColdRead, Log, LogConfig, LogSlice, ProduceRules, ReadError,
    StorageError,
};
use parking_lot::Mutex;
use role::Replicas;
pub(crate) use role::{FollowerLog, Told};

use crate::Leader;

/// Names a partition for people and for the wire.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionName {
    /// Topic name.
    pub topic: ByteString,
    /// Topic id.
    pub topic_id: Uuid,
    /// Index within the topic.
    pub index: PartitionIndex,
}

impl std::fmt::Display for PartitionName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{}", self.topic, self.index)
    }
}

/// What went in and out of one partition since its log was opened.
#[derive(Debug, Default)]
pub struct Traffic {
    /// Records appended for producers.
    pub messages_in: Counter,
    /// Bytes of batches appended for producers.
    pub bytes_in: Counter,
    /// Bytes of batches in fetch responses to clients.
    pub bytes_out: Counter,
}

/// What a fetch may see.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Isolation {
    /// Up to the high watermark (READ_UNCOMMITTED).
    Uncommitted,
    /// Up to the last stable offset (READ_COMMITTED).
    Committed,
    /// All of it: a follower reads.
    Replica,
}

/// A read of one partition.
#[derive(Debug, Clone, Copy)]
pub struct Read {
    /// The first offset wanted.
    pub offset: Offset,
    /// The epoch the client believes in, if it says one.
    pub leader_epoch: Option<LeaderEpoch>,
    /// What may be seen.
    pub isolation: Isolation,
    /// Most bytes wanted.
    pub bytes_max: u32,
    /// Give the first batch whole even if it is larger.
    pub at_least_one_batch: bool,
    /// Wait for the disk, in place of [`ReadOutcome::cold`].
    pub waits: bool,
    /// A follower refuses it.
    pub leader_only: bool,
}

/// Where a partition's log stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Offsets {
    /// First offset that can be read.
    pub log_start: Offset,
    /// Everything below is committed.
    pub high_watermark: Offset,
    /// Everything below is decided (no open transaction).
    pub last_stable: Offset,
    /// One past the last record.
    pub log_end: Offset,
    /// This broker leads since a moment ago: the leader before may have told a larger high watermark.
    pub is_young: bool,
}

/// After so many appends those are woken who want several at once.
pub const GATHERED: i64 = 3;

/// What a read found.
#[derive(Debug)]
pub struct ReadOutcome {
    /// The offsets at the time of the read.
    pub offsets: Offsets,
    /// The bytes; `None` when there is nothing yet at the offset.
    pub slice: Option<LogSlice>,
    /// Aborted transactions that overlap the slice, for a read of committed records.
    pub aborted: Vec<AbortedTxn>,
    /// There may be something: this is to be fetched from the disk first.
    pub cold: Option<ColdRead>,
}

impl ReadOutcome {
    /// Nothing at the offset.
    pub const fn nothing(offsets: Offsets) -> Self {
        Self { offsets, slice: None, aborted: Vec::new(), cold: None }
    }
}

/// A partition of this broker.
pub struct Partition {
    /// Which one.
    pub name: PartitionName,
    /// What went in and out.
    pub traffic: Traffic,
    directory: ArcSwap<Directory>,
    config: ArcSwap<TopicConfig>,
    /// A job fetches what readers found cold.
    is_fetching: AtomicBool,
    state: Mutex<State>,
}

struct State {
    log: Log,
    /// In the directory's list of partitions with unsynced records, since then.
    unsynced_since: Option<Monotonic>,
    leader_epoch: LeaderEpoch,
    leads: bool,
    replicas: Replicas,
    /// What is known of the followers, if this broker leads and has some.
    leader: Option<Leader>,
    /// The latest time that was told, by which followers lag.
    seen: Monotonic,
    /// `replica.lag.time.max.ms`.
    lag_max: Duration,
    /// `min.insync.replicas`.
    min_isr: usize,
    /// This broker has no replica any more: the files are about to be renamed.
    given_up: Option<RemovalReason>,
    /// Acknowledgements and the high watermark wait for fsync (`flush.messages=1`).
    synced_acks: bool,
    high_watermark: Offset,
    flush: Flush,
    appended: WaitList,
    /// Those who want several appends at once, and how many there were since they were woken.
    gathering: WaitList,
    gathered: i64,
    committed: WaitList,
}

impl Partition {
    /// A partition that nobody leads yet. Without other replicas everything that survived in its log
    /// is committed.
    #[must_use]
    pub fn new(
        name: PartitionName,
        directory: Arc<Directory>,
        log: Log,
        config: Arc<TopicConfig>,
    ) -> Self {
        let synced_acks = log.config().flush_messages == 1;
        let min_isr = min_isr(&config);
        let high_watermark = log.log_end_offset();
        let state = State {
            log,
            unsynced_since: None,
            leader_epoch: LeaderEpoch::NONE,
            leads: false,
            replicas: Replicas::ALONE,
            leader: None,
            seen: Monotonic(0),
            lag_max: Duration::ZERO,
            min_isr,
            given_up: None,
            synced_acks,
            high_watermark,
            flush: Flush::Idle,
            appended: WaitList::default(),
            gathering: WaitList::default(),
            gathered: 0,
            committed: WaitList::default(),
        };
        Self {
            name,
            traffic: Traffic::default(),
            directory: ArcSwap::new(directory),
            config: ArcSwap::new(config),
            is_fetching: AtomicBool::new(false),
            state: Mutex::new(state),
        }
    }

    /// The log directory it lives in.
    #[must_use]
    pub fn directory(&self) -> Arc<Directory> {
        self.directory.load_full()
    }

    /// Reads from the log.
    ///
    /// # Errors
    /// Wrong leader epoch, not leader, offset out of range, directory offline.
    pub fn read(&self, read: &Read) -> Result<ReadOutcome, PartitionError> {
        self.check_online()?;
        let state = self.state.lock();
        state.check_replica(read.leader_epoch, read.leader_only)?;
        let offsets = state.offsets();
        if read.offset < offsets.log_start || read.offset > offsets.log_end {
            return Err(PartitionError::OffsetOutOfRange {
                got: read.offset,
                start: offsets.log_start,
                end: offsets.log_end,
            });
        }
        let upper_bound = match read.isolation {
            Isolation::Uncommitted => offsets.high_watermark,
            Isolation::Committed => offsets.last_stable,
            Isolation::Replica => offsets.log_end,
        };
        let wants_nothing = read.bytes_max == 0 && !read.at_least_one_batch;
        if read.offset >= upper_bound || wants_nothing {
            return Ok(ReadOutcome::nothing(offsets));
        }
        let reader = if read.waits { state.log.reader() } else { state.log.cached_reader() };
        let found = reader
            .read(read.offset, read.bytes_max, upper_bound, read.at_least_one_batch)
            .and_then(|slice| {
                let aborted = match read.isolation {
                    Isolation::Committed if slice.len > 0 => {
                        reader.aborted_in(&slice, upper_bound)?
                    }
                    _ => Vec::new(),
                };
                Ok((Some(slice).filter(|slice| slice.len > 0), aborted))
            });
        match found {
            Ok((slice, aborted)) => Ok(ReadOutcome { offsets, slice, aborted, cold: None }),
            Err(ReadError::Storage(StorageError::Cold(cold))) => {
                Ok(ReadOutcome { cold: Some(cold), ..ReadOutcome::nothing(offsets) })
            }
            Err(error) => Err(self.read_failed(error)),
        }
    }

    /// Whether the caller is to fetch what a read found cold: one does at a time. Who registered with
    /// [`Partition::on_append`] or [`Partition::on_commit`] is woken when it is done.
    pub fn begin_fetch(&self) -> bool {
        !self.is_fetching.swap(true, Ordering::AcqRel)
    }

    /// Fetches a range from the disk, which may take long, and has the readers look again.
    pub fn fetch(&self, cold: &ColdRead) {
        let fetched = cold.fetch();
        self.is_fetching.store(false, Ordering::Release);
        if let Err(error) = fetched {
            let directory = self.directory.load();
            self.storage_failed(&StorageError::io("read", &directory.path, error));
        }
        let mut wakes = Wakes::default();
        self.state.lock().take_readers(&mut wakes);
        wakes.deliver();
    }

    /// Where the log stands, for a client that believes in `leader_epoch`.
    ///
    /// # Errors
    /// Wrong leader epoch, not leader, directory offline.
    pub fn offsets(&self, leader_epoch: Option<LeaderEpoch>) -> Result<Offsets, PartitionError> {
        self.with_log(leader_epoch, |_, offsets| offsets)
    }

    /// Looks something up in the log under the lock.
    ///
    /// # Errors
    /// Wrong leader epoch, not leader, directory offline.
    pub fn with_log<T>(
        &self,
        leader_epoch: Option<LeaderEpoch>,
        look: impl FnOnce(&Log, Offsets) -> T,
    ) -> Result<T, PartitionError> {
        self.with_log_of((leader_epoch, true), look)
    }

    /// The same, also of a follower unless it is `leader_only`.
    ///
    /// # Errors
    /// As [`Partition::with_log`].
    pub fn with_log_of<T>(
        &self,
        (leader_epoch, leader_only): (Option<LeaderEpoch>, bool),
        look: impl FnOnce(&Log, Offsets) -> T,
    ) -> Result<T, PartitionError> {
        self.check_online()?;
        let state = self.state.lock();
        state.check_replica(leader_epoch, leader_only)?;
        Ok(look(&state.log, state.offsets()))
    }

    /// Where an epoch ends in the log of this leader; (-1, -1) if unknown.
    ///
    /// # Errors
    /// As [`Partition::with_log`].
    pub fn end_of_epoch(
        &self,
        leader_epoch: Option<LeaderEpoch>,
        epoch: LeaderEpoch,
    ) -> Result<((LeaderEpoch, Offset), Offsets), PartitionError> {
        self.check_online()?;
        let state = self.state.lock();
        state.check_leader(leader_epoch)?;
        let end = state.log.end_offset_as_leader(epoch, state.leader_epoch);
        Ok((end, state.offsets()))
    }

    /// Looks something up in the log under the lock, whoever leads.
    ///
    /// # Errors
    /// The replica was given up, or the directory is offline.
    pub fn with_replica<T>(
        &self,
        look: impl FnOnce(&Log, Offsets) -> T,
    ) -> Result<T, PartitionError> {
        self.check_online()?;
        let state = self.state.lock();
        if state.given_up.is_some() {
            return Err(PartitionError::NotLeader);
        }
        Ok(look(&state.log, state.offsets()))
    }

    /// Changes the log under the lock, in ways that do not append (retention, DeleteRecords,
    /// configuration).
    ///
    /// # Errors
    /// The replica was given up, the directory is offline, or an I/O error takes it offline now.
    pub fn update_log<T>(
        &self,
        update: impl FnOnce(&mut Log, Offsets) -> Result<T, StorageError>,
    ) -> Result<T, PartitionError> {
        self.check_online()?;
        let mut wakes = Wakes::default();
        let result = {
            let mut state = self.state.lock();
            if let Some(why) = state.given_up {
                // Its directory may be another one's by now.
                return Err(why.into());
            }
            let offsets = state.offsets();
            let result = update(&mut state.log, offsets);
            let log_start = state.log.log_start_offset();
            state.high_watermark = state.high_watermark.max(log_start);
            if log_start != offsets.log_start {
                self.directory.load().changed.everything();
            }
            state.take_readers(&mut wakes);
            result
        };
        wakes.deliver();
        result.map_err(|error| self.storage_failed(&error))
    }

    /// Forgets the producers of the log that have been idle for too long.
    pub fn expire_producers(&self, now: Now) {
        self.state.lock().log.expire_producers(now.wall);
    }

    /// Replaces segments of the log by compacted ones, under the lock. Nothing changes for readers.
    ///
    /// # Errors
    /// The partition was given up meanwhile, its directory is offline, or an I/O error takes it
    /// offline now.
    pub fn replace_segments<T>(
        &self,
        replace: impl FnOnce(&mut Log) -> Result<T, StorageError>,
    ) -> Result<T, PartitionError> {
        self.check_online()?;
        let mut state = self.state.lock();
        if let Some(why) = state.given_up {
            // Names are not changed any more.
            return Err(why.into());
        }
        replace(&mut state.log).map_err(|error| self.storage_failed(&error))
    }

    /// The topic's configuration.
    #[must_use]
    pub fn topic_config(&self) -> Arc<TopicConfig> {
        self.config.load_full()
    }

    /// The leader epoch of this leadership.
    #[must_use]
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.state.lock().leader_epoch
    }

    /// Applies a new configuration. A change to acknowledged-after-fsync holds for what is appended
    /// from now on.
    pub fn configure(&self, log_config: LogConfig, config: Arc<TopicConfig>) {
        let mut wakes = Wakes::default();
        {
            let mut state = self.state.lock();
            state.synced_acks = log_config.flush_messages == 1;
            state.log.update_config(log_config);
            state.min_isr = min_isr(&config);
            state.advance_high_watermark(&mut wakes);
        }
        self.config.store(config);
        wakes.deliver();
    }

    /// What a client's batch must be, in a Produce request of this version.
    #[must_use]
    pub fn produce_rules(&self, version: i16) -> ProduceRules {
        let config = self.config.load();
        let (compression, level) = match config.compression {
            CompressionType::Producer => (None, None),
            CompressionType::Uncompressed => (Some(Compression::None), None),
            CompressionType::Gzip => (Some(Compression::Gzip), Some(config.gzip_level)),
            CompressionType::Snappy => (Some(Compression::Snappy), None),
            CompressionType::Lz4 => (Some(Compression::Lz4), None),
            CompressionType::Zstd => (Some(Compression::Zstd), Some(config.zstd_level)),
        };
        ProduceRules {
            version,
            max_message_bytes: u32::try_from(config.max_message_bytes).unwrap_or(u32::MAX),
            compact: config.compact,
            timestamp_type: match config.timestamp_type {
                TopicTimestampType::CreateTime => TimestampType::CreateTime,
                TopicTimestampType::LogAppendTime => TimestampType::LogAppendTime,
            },
            timestamp_before_max_ms: config.timestamp_before_max_ms,
            timestamp_after_max_ms: config.timestamp_after_max_ms,
            compression,
            compression_level: level,
            inflated_bytes_max: u64::try_from(config.max_decompressed_message_bytes)
                .unwrap_or(u64::MAX),
        }
    }

    /// The high watermark.
    #[must_use]
    pub fn high_watermark(&self) -> Offset {
        self.state.lock().high_watermark
    }

    /// The log end offset.
    #[must_use]
    pub fn log_end_offset(&self) -> Offset {
        self.state.lock().log.log_end_offset()
    }

    /// Everything below is on the disk.
    #[must_use]
    pub fn recovery_point(&self) -> Offset {
        self.state.lock().log.flushed_offset()
    }

    /// The log start offset, if the files alone do not tell it, also because retention's have their
    /// names still.
    #[must_use]
    pub fn log_start_to_checkpoint(&self) -> Option<Offset> {
        let state = self.state.lock();
        let start = state.log.log_start_offset();
        let first = state.log.segment_bases().next().unwrap_or(Offset::ZERO);
        (start > first || state.log.is_retiring()).then_some(start)
    }

    /// Registers for the next append, or anything else that changes what a follower's fetch would answer. The
    /// high watermark does not: followers hear of it with their next records.
    pub fn on_append(&self, waiter: &Arc<Waiter>) {
        self.state.lock().appended.register(waiter);
    }

    /// Registers for one of the next [`GATHERED`] appends, after which there are as many as that.
    pub fn on_gathered(&self, waiter: &Arc<Waiter>) {
        self.state.lock().gathering.register(waiter);
    }

    /// Registers for the next advance of the high watermark, or anything else that changes what a consumer's fetch
    /// would answer.
    pub fn on_commit(&self, waiter: &Arc<Waiter>) {
        self.state.lock().committed.register(waiter);
    }

    /// The same, unless there was one since these offsets were told.
    pub fn on_commit_after(&self, seen: Offsets, waiter: &Arc<Waiter>) -> bool {
        let mut state = self.state.lock();
        let is_news = state.high_watermark != seen.high_watermark;
        if !is_news {
            state.committed.register(waiter);
        }
        !is_news
    }

    /// Whether this broker leads it.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.state.lock().leads
    }

    /// Whether this broker has no replica any more.
    #[must_use]
    pub fn is_removed(&self) -> bool {
        self.state.lock().given_up.is_some()
    }

    /// Whether this replica has everything below `end` as safe as it makes it.
    ///
    /// # Errors
    /// Not leader, directory offline.
    pub fn has_taken(&self, end: Offset) -> Result<bool, PartitionError> {
        self.check_online()?;
        let state = self.state.lock();
        state.check_leader(None)?;
        Ok(!state.synced_acks || state.log.flushed_offset() >= end || state.high_watermark >= end)
    }

    /// Whether replicas enough are in sync for a batch whose producer waits for all of them.
    ///
    /// # Errors
    /// They are fewer than `min.insync.replicas`, and than there are replicas.
    pub fn check_in_sync(&self) -> Result<(), PartitionError> {
        if self.config.load().min_insync_replicas <= 1 {
            return Ok(()); // The leader is in sync.
        }
        let state = self.state.lock();
        if state.replicas.suffice(state.min_isr) {
            return Ok(());
        }
        Err(PartitionError::NotEnoughReplicas {
            in_sync: state.replicas.in_sync,
            wanted: state.min_isr,
        })
    }

    /// Ends leadership and replica for good: every request from now on, and every one that waits, is
    /// refused.
    pub fn mark_removed(&self, why: RemovalReason) {
        let mut wakes = Wakes::default();
        {
            let mut state = self.state.lock();
            state.given_up = Some(why);
            state.log.leave_directory();
            (state.leads, state.leader_epoch, state.leader) = (false, LeaderEpoch::NONE, None);
            state.take_readers(&mut wakes);
        }
        wakes.deliver();
    }

    /// Reads batches from `offset` on, committed or not and whoever leads, with the log's start and
    /// end.
    ///
    /// # Errors
    /// The directory is offline, or an I/O error takes it offline now.
    pub fn read_to_copy(
        &self,
        offset: Offset,
        bytes_max: u32,
    ) -> Result<(Offset, Offset, Option<LogSlice>), PartitionError> {
        self.check_online()?;
        let state = self.state.lock();
        let (start, end) = (state.log.log_start_offset(), state.log.log_end_offset());
        if offset < start || offset >= end {
            return Ok((start, end, None));
        }
        let slice = state.log.read(offset, bytes_max, end, true);
        let slice = slice.map_err(|error| self.read_failed(error))?;
        Ok((start, end, Some(slice)))
    }

    /// The settings of the log.
    pub fn log_config(&self) -> LogConfig {
        self.state.lock().log.config().clone()
    }

    /// Puts `copy` in the place of the log, which it then holds, if `take_over` says that it has all
    /// of it and its name. Flushes are held. True if it is done: the caller must submit a flush.
    ///
    /// # Errors
    /// Those of `take_over`; nothing changes then.
    pub fn switch_log<E>(
        &self,
        copy: &mut Log,
        directory: &Arc<Directory>,
        take_over: impl FnOnce(&mut Log, &Log) -> Result<bool, E>,
    ) -> Result<bool, E> {
        let mut wakes = Wakes::default();
        {
            let mut state = self.state.lock();
            if state.given_up.is_some() || !take_over(copy, &state.log)? {
                return Ok(false);
            }
            std::mem::swap(&mut state.log, copy);
            let (epoch, high_watermark) = (state.leader_epoch, state.high_watermark);
            if state.leads && state.log.log_end_offset() > Offset::ZERO {
                state.log.assign_epoch_start(epoch);
            }
            state.log.on_high_watermark(high_watermark);
            self.directory.store(Arc::clone(directory));
            state.flush = Flush::Running;
            state.take_readers(&mut wakes);
        }
        wakes.deliver();
        Ok(true)
    }

    fn check_online(&self) -> Result<(), PartitionError> {
        match self.directory.load().offline() {
            None => Ok(()),
            Some(reason) => Err(PartitionError::Offline(reason.to_owned())),
        }
    }

    fn append_failed(&self, error: AppendError) -> PartitionError {
        match error {
            AppendError::Storage(error) => self.storage_failed(&error),
            refused => PartitionError::Append(refused),
        }
    }

    fn read_failed(&self, error: ReadError) -> PartitionError {
        match error {
            ReadError::Storage(error) => self.storage_failed(&error),
            refused => PartitionError::Read(refused),
        }
    }

    /// Converts a storage error, and takes the directory offline if the error means that the disk has failed.
    pub fn storage_failed(&self, error: &StorageError) -> PartitionError {
        if matches!(error, StorageError::Full { .. }) {
            self.directory.load().set_full(true);
        }
        match error {
            StorageError::TooManyFiles { .. } => {
                return PartitionError::TooManyFiles(error.to_string());
            }
            error if !error.is_fatal() => return PartitionError::DiskFull(error.to_string()),
            _ => {}
        }
        if let StorageError::Corrupt { .. } = error {
            // Only who wants these records is refused: nothing is known to be wrong with the disk.
            tracing::error!(partition = %self.name, "{error}");
            return PartitionError::Damaged(error.to_string());
        }
        let reason = format!("{}: {error}", self.name);
        self.directory.load().take_offline(&reason);
        PartitionError::Offline(reason)
    }
}

impl State {
    fn check_leader(&self, got: Option<LeaderEpoch>) -> Result<(), PartitionError> {
        self.check_replica(got, true)
    }

    /// Whether this replica answers who believes in the leader epoch `got`.
    fn check_replica(
        &self,
        got: Option<LeaderEpoch>,
        leader_only: bool,
    ) -> Result<(), PartitionError> {
        if let Some(why) = self.given_up {
            return Err(why.into());
        }
        let ours = self.leader_epoch;
        match got {
            Some(got) if got < ours => Err(PartitionError::FencedLeaderEpoch { got, ours }),
            Some(got) if got > ours => Err(PartitionError::UnknownLeaderEpoch { got, ours }),
            _ if leader_only && !self.leads => Err(PartitionError::NotLeader),
            _ => Ok(()),
        }
    }

    fn offsets(&self) -> Offsets {
        Offsets {
            log_start: self.log.log_start_offset(),
            high_watermark: self.high_watermark,
            last_stable: self.log.last_stable_offset(self.high_watermark),
            log_end: self.log.log_end_offset(),
            is_young: (self.leader.as_ref())
                .is_some_and(|leader| leader.epoch_start() > self.high_watermark),
        }
    }

    /// What the leader itself counts is its log end, or only what is synced where acknowledgements wait
    /// for fsync. A follower's high watermark comes from its leader.
    fn advance_high_watermark(&mut self, wakes: &mut Wakes) {
        if !self.leads && self.replicas.assigned > 1 {
            return;
        }
        let end = self.log.log_end_offset();
        let counted = if self.synced_acks { self.log.flushed_offset().min(end) } else { end };
        let committed = match &self.leader {
            Some(leader) => {
                let known = (self.high_watermark, counted);
                leader.high_watermark(known, self.min_isr, (self.lag_max, self.seen))
            }
            None if self.replicas.suffice(self.min_isr) => counted,
            None => return,
        };
        if committed > self.high_watermark {
            self.high_watermark = committed;
            self.log.on_high_watermark(committed);
            self.committed.take_into(wakes);
        }
    }

    /// Has all look again who wait for records or for their commit.
    fn take_readers(&mut self, wakes: &mut Wakes) {
        self.committed.take_into(wakes);
        self.appended.take_into(wakes);
    }

    /// Whether what this replica has synced need not be committed by that.
    fn is_held(&self) -> bool {
        self.leader.is_some() || !self.replicas.suffice(self.min_isr)
    }
}

fn min_isr(config: &TopicConfig) -> usize {
    usize::try_from(config.min_insync_replicas).unwrap_or(1)
}
