//! One share partition on its leader: loading its state, and acquiring and acknowledging its records.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};

use bytestring::ByteString;
use ottla_config::{GroupConfig, OffsetReset};
use ottla_coordinator::{
    Acknowledge, Acquire, Acquired, DeadLetters, DeliveryFailures, RetryBackoff, ShareChange,
    ShareKey, ShareLimits, SharePartition, ShareState, UnfinishedRecords, WaitingRecords,
};
use ottla_locks::Mutex;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{LeaderEpoch, Monotonic, Now, Offset, Timestamp};
use ottla_replication::partition::{Isolation, Partition, PartitionError, Read};
use ottla_runtime::wait::{WaitList, Waiter, lock_and_wake};
use ottla_storage::AbortedTxn;
use ottla_tiered::reader::Poll;

use super::batch_indexes::Indexer;
use super::batches::{Batches, Entry};
use super::dead_letters::NewDeadLetters;
use super::scan::Scan;
use super::trimming::trim;
use super::{SharePartitionManager, limits, retry_backoff, to_client_error};
use crate::log::time_search::{Searched, TimeQuery, TimeSearch};

/// The idle time after which a share partition is evicted; the share coordinator still has its state.
const IDLE_MS: i64 = 600_000;

/// The maximum bytes that one fetch reads from a partition in remote storage. The remote fetch quota is charged
/// for all of them, even if other members hold some of the records.
const REMOTE_BYTES_MAX: u32 = 1 << 20;

/// The delivery state of one partition for one share group, valid while this broker stays its leader.
pub(crate) struct SharedPartition {
    pub(super) key: ShareKey,
    pub(super) partition: Arc<Partition>,
    /// The leader epoch in which the state was read. The share coordinator fences it once another leader reads.
    pub(super) epoch: LeaderEpoch,
    /// The highest result of [`SharedPartition::current_epoch`]. The coordinator would fence a lower one.
    written_epoch: AtomicI32,
    pub(super) new_dead_letters: NewDeadLetters,
    /// Whether pending dead letters kept this in memory after the group's last session had ended.
    pub(super) has_outlived_sessions: AtomicBool,
    state: Mutex<State>,
}

struct State {
    load_state: LoadState,
    state_epoch: i32,
    waiting: WaitList,
    last_fetch: Monotonic,
    /// The reference time for `by_duration`. It is fixed, so that a slow remote lookup has a stable
    /// target.
    reset_at: Option<Timestamp>,
    unstored_start: Option<UnstoredStart>,
    /// While no state is loaded, the last one if it has delays of the retry backoff.
    delayed: Option<Box<SharePartition>>,
}

impl State {
    fn unload(&mut self, error: ErrorCode) {
        if let LoadState::Ready(records) =
            std::mem::replace(&mut self.load_state, LoadState::Failed(error))
        {
            self.delayed = records.next_due().is_some().then_some(records);
        }
    }

    fn waiting_records(&self, now: Monotonic) -> Option<WaitingRecords> {
        self.load_state.records().or(self.delayed.as_deref())?.waiting(now)
    }
}

/// The state that a share partition inherits from the one that it replaces, because the share coordinator does not store it.
#[derive(Default)]
pub(super) struct Unstored {
    start: Option<UnstoredStart>,
    delayed: Option<Box<SharePartition>>,
}

/// A start offset that `share.auto.offset.reset` chose and no write has stored yet. It must survive
/// a reload of the share partition: choosing `latest` again would skip records.
#[derive(Clone, Copy)]
pub(super) struct UnstoredStart {
    state_epoch: i32,
    offset: Offset,
}

enum LoadState {
    /// The state is being read from the share coordinator.
    Loading,
    /// No start offset is stored; the group's `share.auto.offset.reset` chooses one.
    New,
    /// The stored start offset is below -1, and so precedes every log. As in Kafka, the first fetch moves it to
    /// the log start offset and returns no records.
    OutOfRange,
    Ready(Box<SharePartition>),
    /// Reading or writing the stored state failed, or leadership was lost. The state must be read again.
    Failed(ErrorCode),
}

impl LoadState {
    fn records(&self) -> Option<&SharePartition> {
        match self {
            Self::Ready(records) => Some(records),
            Self::Loading | Self::New | Self::OutOfRange | Self::Failed(_) => None,
        }
    }

    fn next_offset(&self) -> Option<i64> {
        self.records()?.next_offset()
    }

    fn next_due(&self) -> Monotonic {
        self.records().and_then(SharePartition::next_due).unwrap_or(Monotonic::NEVER)
    }
}

/// The records that a member acquired from one partition.
pub(crate) struct AcquiredBatches {
    /// Batches that contain the acquired records, and perhaps others.
    pub(crate) batches: Batches,
    pub(crate) acquired: Vec<Acquired>,
}

/// The result of one read of the log.
struct Scanned {
    batches: Batches,
    /// The batches that contain the acquired records.
    used: Result<Vec<Entry>, ErrorCode>,
    acquired: Vec<Acquired>,
    /// Archives the offsets that have no record to deliver.
    change: Option<ShareChange>,
}

impl Scanned {
    fn into_response(self, indexer: &Indexer<'_>) -> Result<Option<AcquiredBatches>, ErrorCode> {
        let Self { batches, used, acquired, .. } = self;
        let used = used?;
        if acquired.is_empty() {
            return Ok(None);
        }
        Ok(Some(AcquiredBatches { batches: trim(batches, &used, &acquired, indexer), acquired }))
    }
}

/// A member's request to acquire records from one partition.
pub(crate) struct AcquireRequest<'a> {
    pub(crate) member: &'a ByteString,
    pub(crate) acquire: Acquire,
    pub(crate) bytes_max: u32,
    /// Whether to acquire the first batch even if it exceeds `bytes_max`.
    pub(crate) at_least_one_batch: bool,
    /// How many more bytes the fetch waits for. While this is set, available bytes reduce it and nothing is acquired.
    pub(crate) missing_bytes: Option<&'a Cell<u32>>,
    /// The configuration of the member's group.
    pub(crate) settings: &'a GroupConfig,
    pub(crate) backoff: RetryBackoff,
    /// The earliest time at which a waiting record is due, or remote storage allows a read. No waiter fires then.
    pub(crate) retry_at: &'a Cell<Monotonic>,
    /// The work that the fetch has spent on indexing batches.
    pub(crate) indexed_bytes: &'a Cell<usize>,
    /// Set if the fetch must respond at once, even without records.
    pub(crate) is_urgent: &'a Cell<bool>,
}

impl AcquireRequest<'_> {
    fn retry(&self, at: Monotonic) {
        self.retry_at.set(self.retry_at.get().min(at));
    }
}

impl SharedPartition {
    /// Creates a share partition in the loading state.
    pub(super) fn new(
        key: &ShareKey,
        partition: &Arc<Partition>,
        epoch: LeaderEpoch,
        unstored: Unstored,
        now: Monotonic,
    ) -> Self {
        let state = State {
            load_state: LoadState::Loading,
            state_epoch: 0,
            waiting: WaitList::default(),
            last_fetch: now,
            reset_at: None,
            unstored_start: unstored.start,
            delayed: unstored.delayed,
        };
        Self {
            key: key.clone(),
            partition: Arc::clone(partition),
            epoch,
            written_epoch: AtomicI32::new(epoch.0),
            new_dead_letters: NewDeadLetters::default(),
            has_outlived_sessions: AtomicBool::new(false),
            state: Mutex::new(state),
        }
    }

    pub(super) fn state_epoch(&self) -> i32 {
        self.state.lock().state_epoch
    }

    pub(super) fn unstored_start(&self) -> Option<UnstoredStart> {
        self.state.lock().unstored_start
    }

    pub(super) fn unstored(&self) -> Unstored {
        let state = self.state.lock();
        Unstored { start: state.unstored_start, delayed: state.delayed.clone() }
    }

    /// Summarizes the records that wait for the retry backoff, even while the group has no session.
    pub(crate) fn waiting_records(&self, now: Monotonic) -> Option<WaitingRecords> {
        self.state.lock().waiting_records(now)
    }

    pub(super) fn unfinished_records(&self) -> Option<UnfinishedRecords> {
        Some(self.state.lock().load_state.records()?.unfinished())
    }

    /// Returns the deliveries that have failed since the last call, if there are any.
    pub(super) fn take_failures(&self) -> Option<DeliveryFailures> {
        let LoadState::Ready(records) = &mut self.state.lock().load_state else { return None };
        records.has_failures().then(|| records.take_failures())
    }

    /// Records that a write succeeded; every write includes the start offset.
    pub(super) fn on_stored(&self) {
        self.state.lock().unstored_start = None;
    }

    pub(super) fn has_failed(&self) -> bool {
        matches!(self.state.lock().load_state, LoadState::Failed(_))
    }

    /// Whether another broker may have led the partition since the state was read.
    pub(super) fn is_stale(&self) -> bool {
        self.partition.offsets_if_led_since(self.epoch).is_err()
    }

    /// The leader epoch for a write. The coordinator compares it with the log's [`Partition::elections`], so it must
    /// not be older than the records.
    pub(super) fn current_epoch(&self) -> LeaderEpoch {
        let current = self.partition.leader_epoch_if_led_since(self.epoch).unwrap_or(self.epoch);
        LeaderEpoch(self.written_epoch.fetch_max(current.0, Ordering::Relaxed).max(current.0))
    }

    pub(super) fn is_locked(&self) -> bool {
        self.state.is_locked()
    }

    /// Whether no records are acquired or waiting, and no member has fetched for [`IDLE_MS`].
    pub(super) fn is_idle(&self, now: Monotonic) -> bool {
        let state = self.state.lock();
        let is_in_use = match &state.load_state {
            LoadState::Ready(records) => records.next_deadline().is_some(),
            LoadState::Loading => true,
            LoadState::New | LoadState::OutOfRange | LoadState::Failed(_) => false,
        };
        !is_in_use
            && state.last_fetch.plus_millis(IDLE_MS) <= now
            && state.waiting_records(now).is_none()
    }

    pub(super) fn on_loaded(
        &self,
        response: &ShareState,
        limits: ShareLimits,
        backoff: RetryBackoff,
    ) {
        self.update(|state| {
            state.state_epoch = response.state_epoch;
            if response.error != ErrorCode::None {
                // `state.delayed` remains for the next attempt.
                state.load_state = LoadState::Failed(to_client_error(response.error));
                return;
            }
            let delayed = state.delayed.take();
            state.load_state = if response.start_offset == Offset::NONE.0 {
                LoadState::New
            } else if response.start_offset < 0 {
                LoadState::OutOfRange
            } else {
                state.unstored_start = None;
                let start = response.start_offset;
                let mut records = SharePartition::new(limits, start, &response.batches);
                records.set_backoff(backoff);
                if let Some(earlier) = delayed {
                    records.restore_delays(&earlier);
                }
                LoadState::Ready(Box::new(records))
            };
        });
    }

    /// Makes the next fetch read the stored state again, without waking the waiting fetches.
    pub(super) fn invalidate(&self) {
        self.state.lock().unload(ErrorCode::CoordinatorNotAvailable);
    }

    pub(super) fn fail(&self, error: ErrorCode) {
        self.update(|state| state.unload(error));
    }

    /// Changes the state under its lock, then wakes the waiting fetches.
    fn update<R>(&self, change: impl FnOnce(&mut State) -> R) -> R {
        lock_and_wake(&self.state, |state, wakes| {
            let result = change(state);
            state.waiting.take_into(wakes);
            result
        })
    }

    /// Like [`SharedPartition::update`], but wakes only if a fetch would start at another offset or time. Most
    /// acknowledgements make no record available, and each woken fetch visits all its partitions.
    fn update_delivery<R>(&self, change: impl FnOnce(&mut LoadState) -> R) -> R {
        lock_and_wake(&self.state, |state, wakes| {
            let offset = state.load_state.next_offset();
            let due = state.load_state.next_due();
            let result = change(&mut state.load_state);
            if state.load_state.next_offset() != offset || state.load_state.next_due() < due {
                state.waiting.take_into(wakes);
            }
            result
        })
    }

    /// Changes the delivery state if it is loaded, and wakes the waiting fetches if records have become available.
    pub(super) fn update_records(
        &self,
        change: impl FnOnce(&mut SharePartition) -> Option<ShareChange>,
    ) -> Option<ShareChange> {
        self.update_delivery(|load_state| match load_state {
            LoadState::Ready(records) => change(records),
            _ => None,
        })
    }

    /// Returns the offset ranges that have yet to be written to the dead-letter topic.
    pub(super) fn dead_letters(&self) -> Vec<DeadLetters> {
        match &self.state.lock().load_state {
            LoadState::Ready(records) => records.dead_letters(),
            _ => Vec::new(),
        }
    }

    /// Expires the acquisition locks that are due. Returns the change to persist, and when to call this again.
    pub(super) fn expire(&self, now: Now) -> (Option<ShareChange>, Monotonic) {
        let deadline = match &self.state.lock().load_state {
            LoadState::Ready(records) => records.next_deadline().unwrap_or(Monotonic::NEVER),
            _ => Monotonic::NEVER,
        };
        if deadline > now.monotonic {
            return (None, deadline);
        }
        let change = self.update_records(|records| records.expire(now.monotonic));
        (change, now.monotonic)
    }

    /// Applies the group's current settings, as each fetch does.
    pub(crate) fn configure(&self, config: &GroupConfig, backoff: RetryBackoff) {
        self.update_delivery(|load_state| {
            if let LoadState::Ready(records) = load_state {
                records.set_limits(limits(config));
                records.set_backoff(backoff);
            }
        });
    }

    /// Applies a member's acknowledgements.
    ///
    /// # Errors
    /// As [`SharePartition::acknowledge`]; NOT_LEADER_OR_FOLLOWER or INVALID_RECORD_STATE if no state is
    /// loaded.
    pub(crate) fn acknowledge(
        &self,
        member: &ByteString,
        acknowledgements: &[Acknowledge],
        now: Now,
    ) -> Result<Option<ShareChange>, ErrorCode> {
        self.update_delivery(|load_state| match load_state {
            LoadState::Ready(records) => {
                records.acknowledge(member, acknowledgements, now.monotonic)
            }
            LoadState::Failed(_) if self.is_stale() => Err(ErrorCode::NotLeaderOrFollower),
            // The acquisition locks are lost. Return a non-retriable error: only a fetch reloads the state.
            LoadState::Failed(_) | LoadState::Loading | LoadState::New | LoadState::OutOfRange => {
                Err(ErrorCode::InvalidRecordState)
            }
        })
    }

    /// Acquires records for a member. Returns `None` if none are available; `waiter` is woken on a change.
    pub(crate) fn acquire(
        self: &Arc<Self>,
        shares: &SharePartitionManager,
        request: &AcquireRequest<'_>,
        now: Now,
        waiter: &Arc<Waiter>,
    ) -> Result<Option<AcquiredBatches>, ErrorCode> {
        let config = request.settings;
        let indexer =
            shares.indexes.indexer(&*shares.deps.runtime, &self.key, request.indexed_bytes);
        let (scanned, has_failures) = {
            let mut state = self.state.lock();
            let state = &mut *state;
            state.last_fetch = now.monotonic;
            state.waiting.register(waiter);
            self.partition.on_commit(waiter);
            if matches!(state.load_state, LoadState::New) {
                let reset_at = *state.reset_at.get_or_insert(now.wall);
                let state_epoch = state.state_epoch;
                let start = match state.unstored_start {
                    Some(start) if start.state_epoch == state_epoch => Some(start.offset),
                    _ => self.first_offset(shares, request, reset_at, waiter)?,
                };
                if let Some(start) = start {
                    state.unstored_start = Some(UnstoredStart { state_epoch, offset: start });
                    let records = SharePartition::new(limits(config), start.0, &[]);
                    state.load_state = LoadState::Ready(Box::new(records));
                }
            }
            let records = match &mut state.load_state {
                LoadState::Failed(error) => return Err(*error),
                LoadState::Loading | LoadState::New => return Ok(None),
                LoadState::OutOfRange => {
                    request.is_urgent.set(true);
                    if request.missing_bytes.is_none() {
                        state.load_state =
                            LoadState::Ready(Box::new(SharePartition::new(limits(config), 0, &[])));
                    }
                    return Ok(None);
                }
                LoadState::Ready(records) => records,
            };
            let scanned = self.acquire_from(shares, records, request, &indexer, now, waiter)?;
            (scanned, records.has_failures())
        };
        if has_failures {
            shares.report_failures(self);
        }
        let Some(mut scanned) = scanned else { return Ok(None) };
        if let Some(change) = scanned.change.take() {
            drop(shares.persist(self, change));
            if scanned.acquired.is_empty() {
                // The next read starts after the archived offsets.
                waiter.fire();
            }
        }
        if !scanned.acquired.is_empty() {
            shares.deps.runtime.schedule(now.monotonic.plus_millis(limits(config).lock_ms));
        }
        scanned.into_response(&indexer)
    }

    fn acquire_from(
        &self,
        shares: &SharePartitionManager,
        records: &mut SharePartition,
        request: &AcquireRequest<'_>,
        indexer: &Indexer<'_>,
        now: Now,
        waiter: &Arc<Waiter>,
    ) -> Result<Option<Scanned>, ErrorCode> {
        let offsets = self.partition.consumer_offsets().map_err(|error| ErrorCode::from(&error))?;
        let limits = limits(request.settings);
        records.set_limits(limits);
        records.log_starts_at(offsets.log_start.0);
        if records.next_due().is_some() {
            // Read the backoff again: it may have changed while this request was parked.
            records.set_backoff(retry_backoff(&shares.deps.cache, &self.key.group));
            records.end_delays(now.monotonic);
            request.retry(records.next_due().unwrap_or(Monotonic::NEVER));
        } else {
            records.set_backoff(request.backoff);
        }
        let Some(from) = records.next_offset() else { return Ok(None) };
        let outcome = match self.read(shares, Offset(from), request, waiter) {
            // The group's start offset is beyond the log end offset, so there is nothing to deliver yet.
            Err(ErrorCode::OffsetOutOfRange) => return Ok(None),
            outcome => outcome?,
        };
        let Some((batches, aborted)) = outcome else { return Ok(None) };
        if let Some(missing) = request.missing_bytes {
            missing.set(match &batches {
                Batches::Local(slice) if !slice.continues() => {
                    missing.get().saturating_sub(slice.len + slice.trimmed_bytes())
                }
                // Waiting cannot make this read longer.
                Batches::Local(_) | Batches::Memory(_) => 0,
            });
            return Ok(None);
        }
        let scan = Scan {
            batches: &batches,
            aborted: &aborted,
            first_offset: from,
            distance_max: limits.window,
        };
        let mut acquisition =
            records.begin_acquisition(request.member, &request.acquire, now.monotonic);
        let used = scan.run(&mut acquisition, indexer).map_err(|error| {
            tracing::warn!("failed to read {} for share groups: {error}", self.partition.name);
            ErrorCode::KafkaStorageError
        });
        let (acquired, change) = acquisition.finish();
        Ok(Some(Scanned { batches, used, acquired, change }))
    }

    /// Reads batches and the aborted transactions that overlap them; `None` if there are none, or if they must
    /// first be loaded from disk or from remote storage.
    fn read(
        &self,
        shares: &SharePartitionManager,
        offset: Offset,
        request: &AcquireRequest<'_>,
        waiter: &Arc<Waiter>,
    ) -> Result<Option<(Batches, Vec<AbortedTxn>)>, ErrorCode> {
        let is_committed = request.settings.share_read_committed;
        let isolation = if is_committed { Isolation::Committed } else { Isolation::Uncommitted };
        let &AcquireRequest { bytes_max, at_least_one_batch, .. } = request;
        let read = Read {
            waits: false,
            at_least_one_batch,
            ..Read::blocking(offset, isolation, bytes_max)
        };
        match self.partition.read(&read) {
            Ok(outcome) => {
                if let Some(cold) = outcome.cold {
                    shares.deps.logs.load_cold(&self.partition, cold);
                }
                Ok(outcome.slice.map(|slice| (Batches::Local(slice), outcome.aborted)))
            }
            Err(PartitionError::MovedToTieredStorage(_)) => {
                let reader = shares.deps.remote.as_ref().ok_or(ErrorCode::ReplicaNotAvailable)?;
                let read = Read { bytes_max: bytes_max.min(REMOTE_BYTES_MAX), ..read };
                let wanted_end = offset.plus(request.acquire.records_max);
                let polled = reader.read_until(&self.partition, &read, wanted_end, waiter);
                match polled.map_err(|error| ErrorCode::from(&error))? {
                    Poll::Ready(found) if !found.records.is_empty() => {
                        Ok(Some((Batches::Memory(found.records), found.aborted)))
                    }
                    Poll::Ready(_) | Poll::Pending => Ok(None),
                    Poll::Throttled(until) => {
                        request.retry(until);
                        Ok(None)
                    }
                }
            }
            Err(error) => Err(ErrorCode::from(&error)),
        }
    }

    /// Returns the start offset for a group without stored state; `None` while the lookup awaits the disk or
    /// remote storage.
    fn first_offset(
        &self,
        shares: &SharePartitionManager,
        request: &AcquireRequest<'_>,
        reset_at: Timestamp,
        waiter: &Arc<Waiter>,
    ) -> Result<Option<Offset>, ErrorCode> {
        let reset = request.settings.share_offset_reset;
        let OffsetReset::ByDuration(millis) = reset else {
            let offsets =
                self.partition.consumer_offsets().map_err(|error| ErrorCode::from(&error))?;
            let is_earliest = reset == OffsetReset::Earliest;
            return Ok(Some(if is_earliest { offsets.log_start } else { offsets.high_watermark }));
        };
        let search = TimeSearch {
            query: TimeQuery::AtOrAfter(Timestamp(reset_at.0.saturating_sub(millis))),
            leader_epoch: None,
            leader_only: true,
            may_block: false,
            remote: shares.deps.remote.as_deref(),
            waiter,
        };
        Ok(match shares.deps.logs.search_time(&self.partition, &search)? {
            Searched::Done(found, offsets) => {
                Some(found.map_or(offsets.high_watermark, |found| found.offset))
            }
            Searched::Cold => None,
            Searched::Remote(retry_at) => {
                request.retry(retry_at);
                None
            }
        })
    }
}
