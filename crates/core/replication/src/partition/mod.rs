//! A local replica: its log, high watermark and waiting requests behind one lock.
//!
//! The role, leader epoch and configuration are checked under that lock; the metadata image only routes
//! requests. The lock is never held while a request is parked, and waiters are woken after it is released.
//!
//! Kafka's counterpart is `Partition`.

mod append;
mod compaction;
mod damage;
mod deferred;
mod directory;
mod error;
mod flush;
mod follower;
mod last_copy;
mod leader;
mod locked;
mod log_start;
mod mirror;
mod pause;
mod read;
mod resume;
mod role;
mod takeover;

pub use append::AppendOutcome;
pub use directory::{Directory, NodeDirs, PartitionId, Purpose, is_directory_id};
pub use error::{PartitionError, RemovalReason};
pub use flush::Unsynced;
pub(crate) use follower::{FetchPrerequisite, FollowerLog, LeaderOffsets};
pub use last_copy::Endangered;
pub(crate) use last_copy::LeaderLog;
pub use locked::LockedPartition;
pub use mirror::MirrorAppendError;
pub use pause::{PAUSE_PATIENCE, RETRY_DELAY_MAX};
pub use read::{Isolation, Read, ReadOutcome};

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64};
use std::time::Duration;

use arc_swap::{ArcSwap, Guard};
use bytestring::ByteString;
use ottla_config::{RestoreState, TopicSettings};
use ottla_locks::Mutex;
use ottla_metadata::Demand;
use ottla_protocol::Uuid;
use ottla_protocol::ids::{LeaderEpoch, Monotonic, Now, Offset, PartitionIndex};
use ottla_runtime::Counter;
use ottla_runtime::wait::{WaitList, Waiter, Wakes, lock_and_wake};
use ottla_storage::{AppendError, CleanProgress, Log, LogSettings, StorageError};

use self::flush::Flush;
use self::role::Replicas;
use crate::Leader;
use crate::isr::ProgressCheck;

/// The number of appends between wake-ups of the waiters of [`Partition::on_append_batch`].
pub const APPENDS_PER_WAKE: i64 = 3;

/// A partition's topic name, topic id and index. Displays as `topic-index`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionName {
    /// The topic's name.
    pub topic: ByteString,
    /// The topic's id.
    pub topic_id: Uuid,
    /// The partition's index.
    pub index: PartitionIndex,
}

impl std::fmt::Display for PartitionName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{}", self.topic, self.index)
    }
}

/// A partition's traffic counters since its log was opened.
#[derive(Debug, Default)]
pub struct Traffic {
    /// Records appended for producers.
    pub messages_in: Counter,
    /// Bytes of batches appended for producers.
    pub bytes_in: Counter,
    /// Bytes of batches in fetch responses to clients.
    pub bytes_out: Counter,
}

/// A partition's request counters since its log was opened.
#[derive(Debug, Default)]
pub struct RequestCounts {
    /// Produce requests.
    pub produce: Counter,
    /// Produce requests whose batch was rejected.
    pub failed_produce: Counter,
    /// Fetch requests of consumers and followers.
    pub fetch: Counter,
    /// Fetch requests that got an error.
    pub failed_fetch: Counter,
}

/// A snapshot of a replica's offsets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Offsets {
    /// The log start offset.
    pub log_start: Offset,
    /// The high watermark.
    pub high_watermark: Offset,
    /// The last stable offset: no transaction below it is open.
    pub last_stable: Offset,
    /// The log end offset.
    pub log_end: Offset,
    /// Whether the high watermark is still below the start of this leader's epoch. The previous leader may
    /// then have reported a higher one (KIP-207).
    pub is_young: bool,
}

/// Every offset that a read compares its fetch offset with, or reports.
#[derive(PartialEq, Eq)]
struct Bounds {
    offsets: Offsets,
    released_end: Offset,
    consumer_start: Offset,
    local_log_start: Offset,
}

/// The local replica of a partition, as leader or follower.
pub struct Partition {
    /// The partition's topic and index.
    pub name: PartitionName,
    /// The partition's traffic counters.
    pub traffic: Traffic,
    /// The partition's request counters.
    pub requests: RequestCounts,
    directory: ArcSwap<Directory>,
    config: ArcSwap<TopicSettings>,
    /// Whether a job is loading a range of the log from disk into the page cache.
    is_loading_cold: AtomicBool,
    /// When a reader gave up waiting for the lock, until another one finds it free. Otherwise [`Monotonic::NEVER`].
    paused_since: AtomicU64,
    /// The number of operations during which readers gave up, since one found the lock free.
    failed_waits: AtomicU32,
    /// How long the next append must leave the lock to those readers.
    gap_ms: AtomicU32,
    /// See [`Partition::has_deferred_changes`].
    has_deferred_changes: AtomicBool,
    /// See [`Partition::offsets_during_append`]. No other lock is taken while this one is held.
    offsets_during_append: parking_lot::Mutex<Option<Offsets>>,
    /// The log end offset, if the log had lost its end when it was opened; otherwise -1.
    pub(crate) shortened_to: AtomicI64,
    /// Whether this replica has had to sync a transaction's records, which a hung fsync would keep it from doing.
    syncs_transactions: AtomicBool,
    /// Whether the log's leader epoch was above the metadata's at the last change of role or epoch.
    is_ahead_of_metadata: AtomicBool,
    /// The [`Monotonic`] time from which [`Partition::mirror_idle`] counts; `NEVER` unless this broker leads.
    mirror_idle_since: AtomicU64,
    /// The [`Monotonic`] time at which this broker last took the leadership from another; `NEVER` if it has not.
    took_over_at: AtomicU64,
    state: Mutex<State>,
}

struct State {
    log: Log,
    /// Since when the log has had unsynced records, while it is queued for a background flush.
    unsynced_since: Option<Monotonic>,
    leader_epoch: LeaderEpoch,
    is_leader: bool,
    /// On a leader, the first of the consecutive leader epochs in which this broker has led.
    first_led_epoch: LeaderEpoch,
    replicas: Replicas,
    /// The followers' progress, if this broker leads and the partition has other replicas.
    leader: Option<Leader>,
    /// The latest time passed in by a caller, against which follower lag is measured.
    latest_time: Monotonic,
    lag_max: Duration,
    min_isr: usize,
    /// Set once the replica is removed from this broker; its files are about to be renamed.
    removed: Option<RemovalReason>,
    /// Whether the topic has `flush.messages=1`. [`State::waits_for_sync`] has the other reasons to sync.
    synced_acks: bool,
    /// Records below this offset may have been acknowledged without an fsync.
    synced_acks_from: Offset,
    /// See [`Partition::sync_next_append`].
    must_sync_to: Offset,
    high_watermark: Offset,
    /// The high watermark in the latest fetch response, at most the log end offset. A truncation or a new leader epoch
    /// resets it.
    leader_high_watermark: Offset,
    /// The log start offset in the latest fetch response, with the leader epoch of that fetch.
    leader_log_start: Option<(LeaderEpoch, Offset)>,
    /// See [`log_start`].
    checkpointed_start: Offset,
    /// Whether this replica is in the ISR.
    is_in_sync: bool,
    /// The log end offset after a pending truncation. It limits the offsets that checkpoints record.
    truncating_to: Option<Offset>,
    /// Whether the log had uncommitted records but no leader epochs when its leader changed. No fetch can then
    /// show where the log diverges.
    has_unverifiable_tail: bool,
    /// Whether a reassignment is adding this replica.
    is_being_added: bool,
    /// Whether the log must be emptied before the next fetch; see [`compaction`].
    restarts_copy: bool,
    /// See [`Partition::mark_recovery_candidate`].
    is_recovery_candidate: bool,
    /// See [`Partition::hold_first_append`].
    holds_first_append: bool,
    flush: Flush,
    /// See [`Partition::suspend_flushes`].
    are_flushes_suspended: bool,
    append_waiters: WaitList,
    /// Waiters that are woken only on every [`APPENDS_PER_WAKE`]th append.
    batch_waiters: WaitList,
    appends_since_wake: i64,
    commit_waiters: WaitList,
}

impl Partition {
    /// Creates a replica without a leader. The high watermark starts at the log end offset, which is correct
    /// if there are no other replicas; otherwise call [`Partition::restore_high_watermark`].
    #[must_use]
    pub fn new(
        name: PartitionName,
        directory: Arc<Directory>,
        log: Log,
        config: Arc<TopicSettings>,
    ) -> Self {
        let synced_acks = log.settings().topic.flush_messages == 1;
        let min_isr = min_isr(&config);
        let high_watermark = log.log_end_offset();
        let state = State {
            checkpointed_start: log.log_start_offset(),
            is_in_sync: true,
            log,
            unsynced_since: None,
            leader_epoch: LeaderEpoch::NONE,
            is_leader: false,
            first_led_epoch: LeaderEpoch::NONE,
            replicas: Replicas::SINGLE,
            leader: None,
            latest_time: Monotonic(0),
            lag_max: Duration::ZERO,
            min_isr,
            removed: None,
            synced_acks,
            synced_acks_from: high_watermark,
            must_sync_to: Offset::ZERO,
            high_watermark,
            leader_high_watermark: Offset::ZERO,
            leader_log_start: None,
            truncating_to: None,
            has_unverifiable_tail: false,
            is_being_added: false,
            restarts_copy: false,
            is_recovery_candidate: false,
            holds_first_append: false,
            flush: Flush::Idle,
            are_flushes_suspended: false,
            append_waiters: WaitList::default(),
            batch_waiters: WaitList::default(),
            appends_since_wake: 0,
            commit_waiters: WaitList::default(),
        };
        Self {
            name,
            traffic: Traffic::default(),
            requests: RequestCounts::default(),
            directory: ArcSwap::new(directory),
            config: ArcSwap::new(config),
            is_loading_cold: AtomicBool::new(false),
            paused_since: AtomicU64::new(Monotonic::NEVER.0),
            failed_waits: AtomicU32::new(0),
            gap_ms: AtomicU32::new(0),
            has_deferred_changes: AtomicBool::new(false),
            offsets_during_append: parking_lot::Mutex::new(None),
            shortened_to: AtomicI64::new(Offset::NONE.0),
            syncs_transactions: AtomicBool::new(false),
            is_ahead_of_metadata: AtomicBool::new(false),
            mirror_idle_since: AtomicU64::new(Monotonic::NEVER.0),
            took_over_at: AtomicU64::new(Monotonic::NEVER.0),
            state: Mutex::new(state),
        }
    }

    /// Returns the replica's log directory.
    #[must_use]
    pub fn directory(&self) -> Arc<Directory> {
        self.directory.load_full()
    }

    /// Runs `update` on the log under the partition lock, for retention, DeleteRecords or a config change. Wakes the
    /// waiting requests only if an offset has changed, because each woken fetch session reads the partition again.
    ///
    /// # Errors
    /// The replica was removed, the directory is offline, or an I/O error takes it offline now.
    pub fn update_log<T>(
        &self,
        update: impl FnOnce(&mut Log, Offsets) -> Result<T, StorageError>,
    ) -> Result<T, PartitionError> {
        self.check_online()?;
        let result = lock_and_wake(&self.state, |state, wakes| {
            if let Some(reason) = state.removed {
                // Do not touch the files: the log's path may belong to another replica by now.
                return Err(PartitionError::from(reason));
            }
            let before = state.bounds();
            state.log.set_low_on_space(self.directory.load().is_low_on_space());
            let result = update(&mut state.log, before.offsets);
            state.high_watermark = state.high_watermark.max(state.log.log_start_offset());
            let after = state.bounds();
            if after.offsets.log_start != before.offsets.log_start
                || after.released_end != before.released_end
            {
                self.log_start_changed(state);
            }
            if after != before {
                state.take_waiters(wakes);
            }
            Ok(result)
        })?;
        result.map_err(|error| self.storage_failed(&error))
    }

    /// Removes the state of producers that have been idle for too long.
    pub fn expire_producers(&self, now: Now) {
        self.state.lock().log.expire_producers(now.wall);
    }

    /// Swaps in compacted segments under the partition lock. Readers are not woken.
    ///
    /// # Errors
    /// As [`Partition::update_log`].
    pub fn replace_segments<T>(
        &self,
        replace: impl FnOnce(&mut Log) -> Result<T, StorageError>,
    ) -> Result<T, PartitionError> {
        self.change_segments(|state| replace(&mut state.log))
    }

    fn change_segments<T>(
        &self,
        change: impl FnOnce(&mut State) -> Result<T, StorageError>,
    ) -> Result<T, PartitionError> {
        self.check_online()?;
        let mut state = self.state.lock();
        if let Some(reason) = state.removed {
            // The files of a removed replica must not be renamed.
            return Err(reason.into());
        }
        change(&mut state).map_err(|error| self.storage_failed(&error))
    }

    /// Returns the topic's current settings, without a lock. Clone the `Arc` to store them.
    #[must_use]
    pub fn topic_settings(&self) -> Guard<Arc<TopicSettings>> {
        self.config.load()
    }

    /// Returns the topic's `ottla.remote.restore`.
    #[must_use]
    pub fn restore_state(&self) -> Option<RestoreState> {
        self.config.load().ottla_remote_restore
    }

    /// Returns the current leader epoch.
    #[must_use]
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.state.lock().leader_epoch
    }

    /// Applies a new configuration. Acknowledgements may then wait for fsync, so call
    /// [`Partition::begin_awaited_flush`] afterwards.
    pub fn set_settings(&self, log: LogSettings, config: Arc<TopicSettings>) {
        let mut wakes = Wakes::default();
        {
            let mut state = self.state.lock();
            let waited_for_sync = state.waits_for_sync();
            let had_min_isr = state.has_min_isr();
            if !state.synced_acks {
                state.synced_acks_from = state.log.log_end_offset();
            }
            state.synced_acks = log.topic.flush_messages == 1;
            let was_tiered = state.log.is_tiered();
            state.log.set_settings(log);
            if state.log.is_tiered() != was_tiered {
                // Disabling raises the log start offset to the local one.
                state.high_watermark = state.high_watermark.max(state.log.log_start_offset());
                state.take_waiters(&mut wakes);
                self.log_start_changed(&state);
            }
            state.min_isr = min_isr(&config);
            if (waited_for_sync && !state.waits_for_sync()) || (had_min_isr && !state.has_min_isr())
            {
                // `acks=1` no longer waits for an fsync, or a transaction marker can no longer commit.
                state.commit_waiters.take_into(&mut wakes);
            }
            self.advance_high_watermark(&mut state, &mut wakes);
            self.config.store(config);
        }
        wakes.deliver();
    }

    /// Returns the high watermark.
    #[must_use]
    pub fn high_watermark(&self) -> Offset {
        self.state.lock().high_watermark
    }

    /// Returns the log end offset.
    #[must_use]
    pub fn log_end_offset(&self) -> Offset {
        self.state.lock().log.log_end_offset()
    }

    /// Returns the recovery point: all offsets below it are synced to disk, and no pending truncation removes them.
    #[must_use]
    pub fn recovery_point(&self) -> Offset {
        let state = self.state.lock();
        state.after_truncation(state.log.flushed_offset())
    }

    /// See [`Log::gapless_from`].
    #[must_use]
    pub fn gapless_from(&self) -> Option<Offset> {
        self.state.lock().log.gapless_from()
    }

    /// Whether `progress` describes the log, and no pending truncation removes compacted records.
    #[must_use]
    pub fn is_compacted_to(&self, progress: CleanProgress) -> bool {
        let state = self.state.lock();
        state.log.is_compacted_to(progress)
            && state.truncating_to.is_none_or(|end| end >= progress.first_dirty)
    }

    /// Returns the log start offset if a restart could not derive it from the segment files. That is so if it
    /// lies inside the first segment, or if segments that retention removed have not been renamed yet. As in
    /// Kafka, a tiered log always has an entry.
    #[must_use]
    pub fn log_start_to_checkpoint(&self) -> Option<Offset> {
        let state = self.state.lock();
        // Recovery trusts the checkpoint, so it must never hold an offset that a repair may lower.
        let start = state.after_truncation(state.log.released_end());
        let first = state.log.segment_bases().next().unwrap_or(Offset::ZERO);
        (start > first || state.log.is_retiring() || state.log.is_tiered()).then_some(start)
    }

    /// Wakes `waiter` within the next [`APPENDS_PER_WAKE`] appends, to fetch several batches at once.
    pub fn on_append_batch(&self, waiter: &Arc<Waiter>) {
        self.state.lock().batch_waiters.register(waiter);
    }

    /// Wakes `waiter` when the high watermark advances, or on another change that affects a consumer's fetch.
    pub fn on_commit(&self, waiter: &Arc<Waiter>) {
        self.state.lock().commit_waiters.register(waiter);
    }

    /// Like [`Partition::on_commit`], but if the high watermark has moved since `seen`, returns false and
    /// does not register `waiter`.
    pub fn on_commit_after(&self, seen: Offsets, waiter: &Arc<Waiter>) -> bool {
        let mut state = self.state.lock();
        let has_moved = state.high_watermark != seen.high_watermark;
        if !has_moved {
            state.commit_waiters.register(waiter);
        }
        !has_moved
    }

    /// Whether this broker is the partition's leader.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.state.lock().is_leader
    }

    /// Whether the log is tiered.
    pub(crate) fn is_tiered(&self) -> bool {
        self.state.lock().log.is_tiered()
    }

    /// Whether the replica was removed from this broker.
    #[must_use]
    pub fn is_removed(&self) -> bool {
        self.state.lock().removed.is_some()
    }

    /// Wakes all waiting requests. Returns false instead if the lock is taken, as a hung write may hold it.
    pub(crate) fn try_wake(&self) -> bool {
        let mut wakes = Wakes::default();
        let has_woken =
            self.state.try_lock().map(|mut state| state.take_waiters(&mut wakes)).is_some();
        wakes.deliver();
        has_woken
    }

    /// Checks that the ISR is large enough for a produce with `acks=all`.
    ///
    /// # Errors
    /// The ISR is smaller than both `min.insync.replicas` and the replica count. A follower then
    /// reports that it is not the leader, so that the client refreshes its metadata.
    pub fn check_in_sync(&self) -> Result<(), PartitionError> {
        if self.config.load().min_insync_replicas <= 1 {
            return Ok(()); // The leader is in sync.
        }
        let state = self.state.lock();
        if state.has_min_isr() {
            return Ok(());
        }
        state.check_leader(None)?;
        Err(PartitionError::NotEnoughReplicas {
            in_sync: state.replicas.in_sync,
            wanted: state.min_isr,
        })
    }

    /// Marks the replica as permanently removed. All waiting and future requests fail.
    pub fn mark_removed(&self, reason: RemovalReason) {
        let leave_directory = lock_and_wake(&self.state, |state, wakes| {
            state.removed = Some(reason);
            self.set_mirror_idle_since(None);
            state.is_leader = false;
            state.leader_epoch = LeaderEpoch::NONE;
            state.leader = None;
            state.take_waiters(wakes);
            state.log.leave_directory_later()
        });
        // Leaving the directory waits for a running flush or rename, so it runs outside the
        // partition lock.
        leave_directory();
    }

    /// Returns the log's configuration.
    pub fn log_settings(&self) -> LogSettings {
        self.state.lock().log.settings().clone()
    }

    /// Swaps the log with its `copy` in `directory`, if `take_over` confirms that the copy is complete and
    /// renamed. Call `suspend_flushes` first. Returns true after a swap: `copy` is then the old log, and the
    /// caller must request a flush.
    ///
    /// # Errors
    /// The error of `take_over`; the log is then unchanged.
    pub fn switch_log<E>(
        &self,
        copy: &mut Log,
        directory: &Arc<Directory>,
        take_over: impl FnOnce(&mut Log, &Log) -> Result<bool, E>,
    ) -> Result<bool, E> {
        lock_and_wake(&self.state, |state, wakes| {
            if state.removed.is_some() || !take_over(copy, &state.log)? {
                return Ok(false);
            }
            std::mem::swap(&mut state.log, copy);
            let epoch = state.leader_epoch;
            let high_watermark = state.high_watermark;
            if state.is_leader && state.log.log_end_offset() > Offset::ZERO {
                state.log.assign_epoch_start(epoch);
            }
            state.log.on_high_watermark(high_watermark);
            self.directory.store(Arc::clone(directory));
            state.are_flushes_suspended = false;
            state.flush = match state.flush {
                Flush::Idle => Flush::Idle,
                Flush::Running | Flush::Obsolete => Flush::Obsolete,
            };
            state.take_waiters(wakes);
            Ok(true)
        })
    }

    /// Advances a leader's high watermark, at most to its log end offset or, if acknowledgements wait for
    /// fsync, to its synced records. Does nothing on a follower, which gets the value from the leader.
    fn advance_high_watermark(&self, state: &mut State, wakes: &mut Wakes) {
        if state.is_follower() || self.has_deferred_changes() {
            return;
        }
        let local_end = state.acknowledgeable_end();
        let committed = match &state.leader {
            Some(leader) => {
                let check = ProgressCheck {
                    high_watermark: state.high_watermark,
                    leader_end: local_end,
                    lag_max: state.lag_max,
                    now: state.latest_time,
                };
                leader.next_high_watermark(check, state.min_isr)
            }
            None if state.has_min_isr() => local_end,
            None => return,
        };
        if committed > state.high_watermark {
            state.high_watermark = committed;
            state.log.on_high_watermark(committed);
            state.commit_waiters.take_into(wakes);
            self.directory.load().changed.high_watermark();
        }
    }

    /// Queues a new log start offset for the checkpoints and, on a follower, for its next fetch.
    fn log_start_changed(&self, state: &State) {
        let directory = self.directory.load();
        directory.changed.everything();
        if !state.is_leader {
            directory.unreported_log_starts.lock().insert((self.name.topic_id, self.name.index));
        }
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
            rejected => PartitionError::Append(rejected),
        }
    }

    /// Converts a storage error, and takes the directory offline if the error means that the disk has failed.
    pub fn storage_failed(&self, error: &StorageError) -> PartitionError {
        if matches!(error, StorageError::Full { .. }) {
            self.directory.load().set_full(true);
        }
        if matches!(error, StorageError::TooManyFiles { .. }) {
            return PartitionError::TooManyFiles(error.to_string());
        }
        if let StorageError::Unreadable(page) = error {
            let id = (self.name.topic_id, self.name.index);
            self.directory.load().on_failed_read(id, Demand::Current);
            return PartitionError::Unreadable(page.clone());
        }
        if let StorageError::Damaged(damage) = error {
            self.report_damage(damage.offset);
            return PartitionError::AwaitsRepair(damage.to_string());
        }
        if !error.is_fatal() {
            return PartitionError::DiskFull(error.to_string());
        }
        if matches!(error, StorageError::Corrupt { .. }) {
            // Fail only the requests for these records: the disk itself may be healthy.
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

    /// Checks that this replica leads, and that its log may grow.
    fn check_appendable(&self) -> Result<(), PartitionError> {
        self.check_leader(None)?;
        if self.epoch_ahead().is_some()
            || (self.holds_first_append && self.log.is_tiered_and_blank())
        {
            return Err(PartitionError::NotLeader);
        }
        Ok(())
    }

    /// The log's latest epoch, if it is above the metadata's. The metadata has then gone back in time, and the
    /// log must not change: its epochs could no longer tell which records the replicas share.
    fn epoch_ahead(&self) -> Option<LeaderEpoch> {
        self.log.latest_epoch().filter(|latest| *latest > self.leader_epoch)
    }

    /// Checks that this replica may serve a request with the leader epoch `got`.
    fn check_replica(
        &self,
        got: Option<LeaderEpoch>,
        leader_only: bool,
    ) -> Result<(), PartitionError> {
        if let Some(reason) = self.removed {
            return Err(reason.into());
        }
        let ours = self.leader_epoch;
        if let Some(got) = got {
            if got < ours {
                return Err(PartitionError::FencedLeaderEpoch { got, ours });
            }
            if got > ours {
                return Err(PartitionError::UnknownLeaderEpoch { got, ours });
            }
        }
        if leader_only && !self.is_leader {
            return Err(PartitionError::NotLeader);
        }
        Ok(())
    }

    /// Limits `offset` to the log end offset after a pending truncation.
    fn after_truncation(&self, offset: Offset) -> Offset {
        self.truncating_to.map_or(offset, |end| end.min(offset))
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

    fn bounds(&self) -> Bounds {
        Bounds {
            offsets: self.offsets(),
            released_end: self.log.released_end(),
            consumer_start: self.log.consumer_start(),
            local_log_start: self.log.local_log_start_offset(),
        }
    }

    fn take_waiters(&mut self, wakes: &mut Wakes) {
        self.commit_waiters.take_into(wakes);
        self.append_waiters.take_into(wakes);
    }

    /// Whether a commit needs more than a local sync: there are followers, or the ISR is below min ISR.
    fn commit_needs_others(&self) -> bool {
        self.leader.is_some() || !self.has_min_isr()
    }

    /// Whether another replica leads the partition, or may.
    fn is_follower(&self) -> bool {
        !self.is_leader && self.replicas.assigned > 1
    }

    fn has_min_isr(&self) -> bool {
        self.replicas.has_min_isr(self.min_isr)
    }
}

fn min_isr(config: &TopicSettings) -> usize {
    usize::try_from(config.min_insync_replicas).unwrap_or(1)
}
