//! The coordinator runtime: one [`Machine`] per partition of an internal topic that this broker leads.
//!
//! A command is handled under its shard's lock. The resulting records are appended to the partition and
//! replayed at once. The responses and actions wait until the high watermark covers everything appended so
//! far, except that a read of committed state responds at once. Responses are completed and actions run after
//! the lock is released. Loading a shard replays the whole partition in the same way.
//!
//! Commands enter in `submit`. This file loads the shards, appends their records and releases their responses.
//!
//! Kafka's counterpart is `CoordinatorRuntime`.

mod backlog;
mod load_retry;
mod state_lock;
mod submit;

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};

use super::transaction::TRANSACTIONS_TOPIC;
use super::transaction_sync::TransactionSync;
use ottla_config::BrokerConfig;
use ottla_coordinator::{LogPosition, Machine, Output, Ticket};
use ottla_locks::{Mutex, MutexGuard, RwLock};
use ottla_metadata::Image;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{LeaderEpoch, Monotonic, Now, Offset, ProducerId};
use ottla_protocol::records::BatchOptions;
use ottla_replication::partition::{AppendOutcome, Partition, PartitionError};
use ottla_runtime::wait::{Promise, Waiter, Wake};
use ottla_runtime::{LogLimit, Runtime, Scheduler};
use ottla_storage::{TxnEnd, TxnMarker, VerificationGuard};

use self::backlog::Backlog;
use self::load_retry::LoadRetry;
pub(super) use self::state_lock::MetadataUpdate;
use self::state_lock::StateLock;
pub(crate) use self::submit::Submission;
#[cfg(test)]
pub(super) use self::submit::internal_context;
use crate::coordinator::shard_count::ShardCount;
use crate::coordinator::shard_log::{LoadError, LogSettings};
use crate::coordinator::{CoordinatorJob, Coordinators, shard_log};

/// The maximum timers that one shard runs per tick. If more are due, the next tick follows at once.
const TIMERS_PER_TICK_MAX: usize = 100;

/// The maximum appends for one command or timer. After a failed append, the machine may emit more records.
const APPENDS_PER_STEP_MAX: usize = 3;

/// Connects a coordinator's state machine to the broker's configuration, logs and other coordinators.
pub trait Coordinator: Machine + 'static {
    /// The internal topic that stores the coordinator's state.
    const TOPIC: &'static str;

    /// Builds the state machine's configuration.
    fn config(config: &BrokerConfig, image: &Image) -> Self::Config;

    /// Returns the settings for writing and loading the coordinator's log.
    fn log_settings(config: &BrokerConfig) -> LogSettings;

    /// Whether the response can be far larger than the command. Such a read never joins the backlog: its request
    /// must keep its admission slot, which bounds the memory of these responses.
    fn is_large_read(_command: &Self::Command) -> bool {
        false
    }

    /// Whether the command usually writes no record, so that it need not wait for a slow disk.
    fn rarely_writes(_command: &Self::Command) -> bool {
        false
    }

    /// Returns a copy of `command` to prepare ahead of the `slow` ones; `None` if it needs no preparation, or must
    /// not overtake one of them.
    fn copy_to_overtake<'a>(
        _command: &Self::Command,
        _slow: impl Iterator<Item = &'a Self::Command>,
    ) -> Option<Self::Command> {
        None
    }

    /// Runs an action of the shard with this partition index. Called with no lock held.
    fn run_action(coordinators: &Coordinators, index: i32, action: Self::Action);

    /// Logs what the last [`Machine::tick`] did. Called under the shard's lock.
    fn log_tick(&self, _coordinators: &Coordinators) {}

    /// Logs the events of the last load, command or tick, whose records are replayed. Called under the shard's lock,
    /// which keeps a group's lines in order.
    fn log_events(&mut self, _coordinators: &Coordinators) {}
}

/// All shards of one coordinator on this broker, by partition index.
pub struct CoordinatorRuntime<M: Machine> {
    shards: RwLock<BTreeMap<i32, Arc<Shard<M>>>>,
    count: ShardCount,
    loads: Mutex<Loads>,
    /// Rate-limits the log lines about the shards' backlogs.
    pub(super) log_limit: LogLimit,
    /// The metadata image that each state machine receives when it is loaded and when the image changes.
    image: RwLock<Arc<Image>>,
}

/// Totals of the shard loads in progress, so that one log line reports them all.
#[derive(Default)]
struct Loads {
    remaining: usize,
    partitions: usize,
    records: u64,
}

struct Shard<M: Machine> {
    partition: Arc<Partition>,
    state: StateLock<M>,
    backlog: Backlog<M>,
    load_retry: Mutex<LoadRetry>,
    /// Fires when the high watermark next advances. Used only if the partition has followers.
    commit_waiter: Mutex<Option<Arc<Waiter>>>,
}

enum State<M: Machine> {
    /// The partition's records are being replayed, or will be again after a failure.
    Loading,
    Active(Box<Active<M>>),
    /// This broker no longer leads the partition.
    Unloaded(ErrorCode),
}

struct Active<M: Machine> {
    machine: M,
    settings: LogSettings,
    transaction_sync: Arc<TransactionSync>,
    promises: BTreeMap<Ticket, Arc<Promise<M::Response>>>,
    /// The responses and actions that wait for the high watermark, in offset order.
    uncommitted: VecDeque<Uncommitted<M>>,
    next_ticket: u64,
    /// The log end offset at load time. The previous leader may have acknowledged anything below it, so reads
    /// wait until the high watermark reaches it.
    loaded_end: Offset,
}

struct Uncommitted<M: Machine> {
    end: Offset,
    /// When the `completions` fail with REQUEST_TIMED_OUT.
    deadline: Monotonic,
    completions: Vec<(Ticket, M::Response)>,
    actions: Vec<M::Action>,
}

type Completion<M> = (Arc<Promise<<M as Machine>::Response>>, <M as Machine>::Response);

/// The work that a command or timer leaves to do after the shard's lock is released.
struct Effects<M: Machine> {
    responses: Vec<Completion<M>>,
    actions: Vec<M::Action>,
    flush: bool,
    append_error: Option<PartitionError>,
}

impl<M: Machine> Default for Effects<M> {
    fn default() -> Self {
        Self { responses: Vec::new(), actions: Vec::new(), flush: false, append_error: None }
    }
}

/// [`CoordinatorRuntime`] with the coordinator's type erased.
pub(super) trait AnyCoordinator {
    fn count(&self) -> &ShardCount;
    /// Adds a partition's shard in the loading state. Commands fail with COORDINATOR_LOAD_IN_PROGRESS until
    /// [`Self::load`] has run, which the caller must arrange.
    fn begin_load(&self, partition: &Arc<Partition>);
    /// Whether the partition's shard is active, or loading without a failure so far.
    fn is_usable(&self, index: i32) -> bool;
    /// Returns the names of the partitions whose last load failed.
    fn failed_loads(&self) -> Vec<String>;

    /// Removes a shard and fails its waiting requests with NOT_COORDINATOR.
    fn unload(&self, index: i32, now: Now);
    /// Unloads every shard, at shutdown.
    fn unload_all(&self, now: Now);
    /// Replays a partition and makes its shard active.
    fn load(&self, index: i32, coordinators: &Coordinators);
    /// Sends the responses and runs the actions whose records are now below the high watermark.
    fn committed(&self, index: i32, coordinators: &Coordinators);
    /// Handles the commands in a shard's backlog.
    fn run_backlog(&self, index: i32, coordinators: &Coordinators);
    /// Runs the shards' timers that are due. Returns the earliest remaining deadline.
    fn tick(&self, coordinators: &Coordinators, now: Now) -> Monotonic;
    /// Passes new metadata to the state machines, without waiting for busy shards.
    fn publish(&self, update: &MetadataUpdate, coordinators: &Coordinators);
}

impl<M: Coordinator> AnyCoordinator for CoordinatorRuntime<M> {
    fn count(&self) -> &ShardCount {
        &self.count
    }

    fn begin_load(&self, partition: &Arc<Partition>) {
        let shard = Shard {
            partition: Arc::clone(partition),
            state: StateLock::loading(),
            backlog: Backlog::new(),
            load_retry: Mutex::default(),
            commit_waiter: Mutex::default(),
        };
        let replaced = self.shards.write().insert(partition.name.index.0, Arc::new(shard));
        if let Some(replaced) = replaced {
            replaced.backlog.close();
        }
        self.loads.lock().remaining += 1;
    }

    fn is_usable(&self, index: i32) -> bool {
        self.shard(index).is_some_and(|shard| !shard.backlog.is_closed() && !shard.has_failed())
    }

    fn failed_loads(&self) -> Vec<String> {
        let shards = self.shards.read();
        let failed = shards.values().filter(|shard| shard.has_failed());
        failed.map(|shard| shard.partition.name.to_string()).collect()
    }

    fn unload(&self, index: i32, now: Now) {
        let shard = self.shards.write().remove(&index);
        if let Some(shard) = shard {
            shard.unload(ErrorCode::NotCoordinator, now);
        }
    }

    fn unload_all(&self, now: Now) {
        let shards = std::mem::take(&mut *self.shards.write());
        for shard in shards.into_values() {
            shard.unload(ErrorCode::NotCoordinator, now);
        }
    }

    fn load(&self, index: i32, coordinators: &Coordinators) {
        let records = self.load_one(index, coordinators);
        let mut loads = self.loads.lock();
        loads.remaining = loads.remaining.saturating_sub(1);
        loads.partitions += usize::from(records > 0);
        loads.records += records;
        if loads.remaining > 0 {
            return;
        }
        let Loads { partitions, records, .. } = std::mem::take(&mut *loads);
        drop(loads);
        if records > 0 {
            tracing::info!("{}: loaded {records} records from {partitions} partitions", M::TOPIC);
        }
    }

    fn committed(&self, index: i32, coordinators: &Coordinators) {
        if let Some(shard) = self.shard(index) {
            shard.committed(coordinators);
        }
    }

    fn run_backlog(&self, index: i32, coordinators: &Coordinators) {
        if let Some(shard) = self.online_shard(index, coordinators.runtime.now()) {
            shard.run_backlog(coordinators);
        }
    }

    fn tick(&self, coordinators: &Coordinators, now: Now) -> Monotonic {
        let shards = self.indexes().into_iter().filter_map(|index| self.online_shard(index, now));
        let deadlines = shards.map(|shard| {
            self.retry_load(&shard, coordinators, now).min(shard.tick_or_defer(coordinators, now))
        });
        deadlines.min().unwrap_or(Monotonic::NEVER)
    }

    fn publish(&self, update: &MetadataUpdate, coordinators: &Coordinators) {
        self.count.update(&update.image);
        *self.image.write() = Arc::clone(&update.image);
        let shards: Vec<_> = self.shards.read().values().cloned().collect();
        for shard in &shards {
            shard.state.publish(update.clone());
        }
        if let Some(now) = update.topics_deleted
            && !shards.is_empty()
        {
            coordinators.runtime.schedule(now.monotonic);
        }
    }
}

impl<M: Coordinator> CoordinatorRuntime<M> {
    pub(super) fn new(image: &Arc<Image>) -> Self {
        Self {
            shards: RwLock::default(),
            count: ShardCount::new(M::TOPIC),
            loads: Mutex::default(),
            log_limit: LogLimit::default(),
            image: RwLock::new(Arc::clone(image)),
        }
    }

    /// Repeats a failed load after its backoff. Returns when a remaining backoff ends.
    fn retry_load(&self, shard: &Shard<M>, coordinators: &Coordinators, now: Now) -> Monotonic {
        if shard.load_retry.lock().take_due(now.monotonic) {
            self.loads.lock().remaining += 1;
            coordinators.runtime.submit(CoordinatorJob::LoadShard(Arc::clone(&shard.partition)));
        }
        shard.load_retry.lock().deadline()
    }

    /// Replays a partition and makes its shard active. Returns the number of records.
    fn load_one(&self, index: i32, coordinators: &Coordinators) -> u64 {
        let Some(shard) = self.shard(index) else { return 0 };
        let partition = &shard.partition;
        let config = coordinators.cache.config();
        let settings = M::log_settings(&config);
        let mut machine = M::new(M::config(&config, &coordinators.cache.image()));
        machine.set_image(&self.image.read());
        let replayed = shard_log::replay(partition, settings.load_bytes, &mut machine);
        let mut state = shard.state.lock();
        if !matches!(*state, State::Loading) {
            return 0; // Unloaded, or loaded by another job.
        }
        // Start session timeouts and other timers only now: clients could not reach the loading shard.
        let now = coordinators.runtime.now();
        let (records, position) = match (replayed, shard_log::position(partition)) {
            (Ok(records), Some(position)) => (records, position),
            (
                Err(LoadError::Partition(
                    PartitionError::TooManyFiles(_) | PartitionError::AwaitsRepair(_),
                )),
                _,
            ) => {
                coordinators.runtime.retry(CoordinatorJob::LoadShard(Arc::clone(partition)));
                return 0;
            }
            (replayed, position) => {
                let retry_at = shard.load_retry.lock().on_failure(now.monotonic);
                drop(state);
                coordinators.runtime.schedule(retry_at);
                // The loss of leadership during a load is not a health issue.
                if let (Err(error), Some(_)) = (replayed, position) {
                    let reason = error.to_string();
                    coordinators.health.on_coordinator_load_failure(partition, &reason, now);
                }
                return 0;
            }
        };
        // Reread the image and config: changes are passed only to active shards, not to loading ones.
        let image = self.image();
        machine.set_image(&image);
        machine.set_config(M::config(&coordinators.cache.config(), &image));
        machine.set_position(position);
        let output = machine.loaded(position.leader_epoch, now);
        let mut active = Box::new(Active {
            machine,
            settings,
            transaction_sync: Arc::clone(&coordinators.transaction_sync),
            promises: BTreeMap::new(),
            uncommitted: VecDeque::new(),
            next_ticket: 0,
            loaded_end: position.log_end,
        });
        let effects = active.apply_output(partition, output, None, now);
        active.machine.log_events(coordinators);
        let deadline = active.deadline();
        *state = State::Active(active);
        drop(state);
        if std::mem::take(&mut *shard.load_retry.lock()).has_failed() {
            coordinators.check_health(now);
        }
        shard.apply_effects(coordinators, effects, deadline);
        tracing::debug!(partition = %partition.name, records, "coordinator loaded");
        records
    }

    /// Returns the shards' metadata image. A new image arrives here before it reaches the metadata cache.
    pub(super) fn image(&self) -> Arc<Image> {
        Arc::clone(&self.image.read())
    }

    /// Returns the partition indexes of this broker's shards.
    #[must_use]
    pub fn indexes(&self) -> Vec<i32> {
        self.shards.read().keys().copied().collect()
    }

    /// Returns the partition indexes of the shards that are loaded.
    #[must_use]
    pub fn loaded_indexes(&self) -> Vec<i32> {
        let shards = self.shards.read().clone().into_iter();
        let loaded = shards.filter(|(_, shard)| shard.is_loaded());
        loaded.map(|(index, _)| index).collect()
    }

    /// Calls `inspect` on each loaded state machine in turn and collects the results, for metrics.
    pub fn inspect<T>(&self, inspect: impl FnMut(&M) -> T) -> Vec<T> {
        self.inspect_unless(|_| false, inspect)
    }

    /// Like [`Self::inspect`], but omits the shards whose partition `is_skipped` selects.
    pub fn inspect_unless<T>(
        &self,
        is_skipped: impl Fn(&Partition) -> bool,
        mut inspect: impl FnMut(&M) -> T,
    ) -> Vec<T> {
        let shards: Vec<_> = self.shards.read().values().cloned().collect();
        let shards = shards.iter().filter(|shard| !is_skipped(&shard.partition));
        let results = shards.filter_map(|shard| match &*shard.state.lock() {
            State::Active(active) => Some(inspect(&active.machine)),
            State::Loading | State::Unloaded(_) => None,
        });
        results.collect()
    }

    /// Calls `inspect` on a shard whose loaded records are all committed. Also returns its leader epoch.
    pub(super) fn read_committed<T>(
        &self,
        index: i32,
        inspect: impl FnOnce(&M) -> T,
    ) -> Option<(LeaderEpoch, T)> {
        let shard = self.shard(index)?;
        let mut state = shard.state.lock();
        let State::Active(active) = &mut *state else { return None };
        let position = active.update_position(&shard.partition)?;
        (position.high_watermark >= active.loaded_end)
            .then(|| (position.leader_epoch, inspect(&active.machine)))
    }

    /// If the shard is active, calls `step` on its state machine and applies the output. No response is sent.
    pub(super) fn step(
        &self,
        coordinators: &Coordinators,
        index: i32,
        step: impl FnOnce(&M) -> Output<M>,
    ) {
        let Some(shard) = self.shard(index) else { return };
        let mut state = shard.state.lock();
        let State::Active(active) = &mut *state else { return };
        active.update_position(&shard.partition);
        let output = step(&active.machine);
        let effects =
            active.apply_output(&shard.partition, output, None, coordinators.runtime.now());
        active.machine.log_events(coordinators);
        let deadline = active.deadline();
        drop(state);
        shard.apply_effects(coordinators, effects, deadline);
    }

    /// Appends a transaction marker to a partition of the coordinator's topic, and applies it to the shard.
    ///
    /// # Errors
    /// As [`Partition::append_marker`]; also `NotLeader` while the shard is loading.
    pub(super) fn append_marker(
        &self,
        runtime: &dyn Runtime,
        index: i32,
        marker: &TxnMarker,
        bumped: bool,
        now: Now,
    ) -> Result<AppendOutcome, PartitionError> {
        let shard = self.shard(index).ok_or(PartitionError::NotLeader)?;
        let mut state = shard.lock_off_network_thread(runtime);
        let State::Active(active) = &mut *state else {
            return Err(PartitionError::NotLeader);
        };
        active.update_position(&shard.partition);
        active.transaction_sync.before_append(&shard.partition);
        let outcome = shard.partition.append_marker(marker, bumped, now)?;
        active.machine.replay_end_marker(marker.producer_id, marker.end == TxnEnd::Commit);
        Ok(outcome)
    }

    /// Returns the id of the log directory that stores a shard.
    pub(super) fn directory_id(&self, index: i32) -> Option<ottla_protocol::Uuid> {
        Some(self.shard(index)?.partition.directory().id)
    }

    fn shard(&self, index: i32) -> Option<Arc<Shard<M>>> {
        self.shards.read().get(&index).cloned()
    }

    /// Returns the shard, or unloads it if its log directory is offline: the state in memory may then be
    /// ahead of the disk.
    fn online_shard(&self, index: i32, now: Now) -> Option<Arc<Shard<M>>> {
        let shard = self.shard(index)?;
        if shard.partition.directory().offline().is_some() {
            self.unload(index, now);
            return None;
        }
        Some(shard)
    }
}

impl<M: Coordinator> Shard<M> {
    fn has_failed(&self) -> bool {
        self.load_retry.lock().has_failed()
    }

    /// Runs the timers that were due at `now`. Returns the next deadline.
    fn tick(
        &self,
        coordinators: &Coordinators,
        mut state: MutexGuard<'_, State<M>>,
        now: Now,
    ) -> Monotonic {
        let State::Active(active) = &mut *state else { return Monotonic::NEVER };
        let mut effects = Effects { responses: active.time_out(now), ..Effects::default() };
        // Run the due timers one by one, because each call of `tick` writes at most one batch.
        for _ in 0..TIMERS_PER_TICK_MAX {
            if active.deadline() > now.monotonic {
                break;
            }
            active.update_position(&self.partition);
            active.machine.set_expiry_suspended(coordinators.cache.clock().suspends_expiry(now));
            let output = active.machine.tick(now);
            effects.add(active.apply_output(&self.partition, output, None, now));
            active.machine.log_tick(coordinators);
            active.machine.log_events(coordinators);
        }
        let deadline = active.deadline();
        drop(state);
        self.apply_effects(coordinators, effects, deadline);
        deadline
    }

    /// Performs `effects` and schedules a tick at `deadline`. The caller must not hold the `state` lock.
    fn apply_effects(&self, coordinators: &Coordinators, effects: Effects<M>, deadline: Monotonic) {
        if effects.flush {
            coordinators.runtime.submit(CoordinatorJob::Flush(Arc::clone(&self.partition)));
        }
        if let Some(error) = &effects.append_error {
            let now = coordinators.runtime.now();
            coordinators.health.on_partition_error(&self.partition, error, now);
        }
        if deadline != Monotonic::NEVER {
            coordinators.runtime.schedule(deadline);
        }
        for (promise, response) in effects.responses {
            promise.complete(response);
        }
        for action in effects.actions {
            M::run_action(coordinators, self.partition.name.index.0, action);
        }
        self.await_followers(coordinators);
    }

    fn committed(&self, coordinators: &Coordinators) {
        if let Some(state) = self.lock_or_defer_release(coordinators) {
            self.release(coordinators, state);
        }
    }

    /// Sends the responses and runs the actions whose records are below the high watermark.
    fn release(&self, coordinators: &Coordinators, mut state: MutexGuard<'_, State<M>>) {
        let State::Active(active) = &mut *state else { return };
        let effects = active.release(self.partition.high_watermark());
        drop(state);
        self.apply_effects(coordinators, effects, Monotonic::NEVER);
    }

    /// Arranges for [`CoordinatorJob::Committed`] to run when the high watermark advances. Does nothing for a
    /// partition without followers, whose flush job notifies the shard directly.
    fn await_followers(&self, coordinators: &Coordinators) {
        if !self.partition.has_followers() {
            return;
        }
        let is_waiting = self.lock_or_defer_release(coordinators).is_some_and(
            |state| matches!(&*state, State::Active(active) if !active.uncommitted.is_empty()),
        );
        let mut commit_waiter = self.commit_waiter.lock();
        if !is_waiting || commit_waiter.as_ref().is_some_and(|waiter| !waiter.has_fired()) {
            return;
        }
        let wake = CommitWake {
            runtime: Arc::clone(&coordinators.runtime),
            partition: Arc::downgrade(&self.partition),
        };
        let waiter = Waiter::new(Arc::new(wake));
        self.partition.on_commit(&waiter);
        *commit_waiter = Some(waiter);
        drop(commit_waiter);
        // Check now too: the high watermark may have advanced before the waiter was registered.
        self.committed(coordinators);
    }

    fn unload(&self, error: ErrorCode, now: Now) {
        self.backlog.close();
        let state = std::mem::replace(&mut *self.state.lock(), State::Unloaded(error));
        let State::Active(mut active) = state else { return };
        let waiting: Vec<_> = active.uncommitted.drain(..).flat_map(|u| u.completions).collect();
        let completions = active.machine.unload(now).completions;
        for (ticket, mut response) in waiting.into_iter().chain(completions) {
            M::fail_uncommitted(&mut response, error);
            if let Some(promise) = active.promises.remove(&ticket) {
                promise.complete(response);
            }
        }
    }
}

/// Submits [`CoordinatorJob::Committed`] when a partition's high watermark advances.
struct CommitWake {
    runtime: Arc<dyn Scheduler<CoordinatorJob>>,
    /// Weak, because the partition's wait list owns this value.
    partition: Weak<Partition>,
}

impl Wake for CommitWake {
    fn wake(&self) {
        if let Some(partition) = self.partition.upgrade() {
            self.runtime.submit(CoordinatorJob::Committed(partition));
        }
    }
}

impl<M: Machine> Active<M> {
    /// Passes the partition's epoch and offsets to the machine and returns them; `None` if not the leader.
    fn update_position(&mut self, partition: &Partition) -> Option<LogPosition> {
        shard_log::position(partition).inspect(|position| self.machine.set_position(*position))
    }

    fn deadline(&self) -> Monotonic {
        let timer = self.machine.next_deadline().unwrap_or(Monotonic::NEVER);
        // The queue is in deadline order, so the first entry with responses times out first.
        let is_waiting = |u: &&Uncommitted<M>| !u.completions.is_empty();
        let oldest =
            self.uncommitted.iter().find(is_waiting).map_or(Monotonic::NEVER, |u| u.deadline);
        timer.min(oldest)
    }

    /// Removes the responses whose commit timed out, and sets their error to REQUEST_TIMED_OUT. Their records
    /// stay in the log, and their actions still run if the records are committed.
    fn time_out(&mut self, now: Now) -> Vec<Completion<M>> {
        let expired = self.uncommitted.iter_mut().take_while(|u| u.deadline <= now.monotonic);
        let expired: Vec<_> = expired.flat_map(|u| std::mem::take(&mut u.completions)).collect();
        if expired.is_empty() {
            return Vec::new();
        }
        self.uncommitted.retain(|u| !u.completions.is_empty() || !u.actions.is_empty());
        let completions = expired.into_iter().filter_map(|(ticket, mut response)| {
            M::fail_uncommitted(&mut response, ErrorCode::RequestTimedOut);
            Some((self.promises.remove(&ticket)?, response))
        });
        completions.collect()
    }

    /// Appends and replays the output's records, and queues its responses and actions until they commit.
    /// Returns the effects that need no further wait.
    fn apply_output(
        &mut self,
        partition: &Partition,
        mut output: Output<M>,
        guard: Option<VerificationGuard>,
        now: Now,
    ) -> Effects<M> {
        let mut flush = false;
        let mut append_error = None;
        let mut must_append = !output.records.is_empty();
        for _ in 0..APPENDS_PER_STEP_MAX {
            if !must_append {
                break;
            }
            let options =
                BatchOptions { compression: self.settings.compression, ..BatchOptions::default() };
            if output.producer.is_some() || partition.name.topic == TRANSACTIONS_TOPIC {
                self.transaction_sync.before_append(partition);
            }
            match shard_log::append(partition, &output, options, guard, now) {
                Ok(outcome) => {
                    flush = outcome.flush;
                    must_append = false;
                    self.machine.set_batch_time(now.wall);
                    self.replay(partition, &output, outcome.appended.base_offset);
                }
                Err(error) => {
                    // Log node and cluster faults only at debug level: a health issue reports them once.
                    if error.is_ours() {
                        tracing::debug!(partition = %partition.name, "failed to append coordinator records: {error}");
                    } else {
                        tracing::warn!(partition = %partition.name, "failed to append coordinator records: {error}");
                    }
                    output = self.machine.append_failed(output, ErrorCode::from(&error), now);
                    must_append = !output.records.is_empty();
                    append_error = Some(error);
                }
            }
        }
        let Output { completions, actions, .. } = output;
        if !completions.is_empty() || !actions.is_empty() {
            let end = partition.log_end_offset();
            let timeout = self.settings.commit_timeout_ms;
            let deadline = timeout.map_or(Monotonic::NEVER, |ms| now.monotonic.plus_millis(ms));
            self.uncommitted.push_back(Uncommitted { end, deadline, completions, actions });
        }
        Effects { flush, append_error, ..self.release(partition.high_watermark()) }
    }

    fn replay(&mut self, partition: &Partition, output: &Output<M>, base: Offset) {
        let producer = output.producer.map_or(ProducerId::NONE, |(id, _)| id);
        for (i, record) in (0..).zip(&output.records) {
            if let Err(error) = self.machine.replay(record, base.plus(i), producer) {
                tracing::error!(partition = %partition.name, "failed to replay a record that the coordinator wrote: {error}");
            }
        }
    }

    fn release(&mut self, high_watermark: Offset) -> Effects<M> {
        let mut effects = Effects::default();
        while let Some(ready) = self.uncommitted.pop_front_if(|u| u.end <= high_watermark) {
            for (ticket, response) in ready.completions {
                let promise = self.promises.remove(&ticket);
                effects.responses.extend(promise.map(|promise| (promise, response)));
            }
            effects.actions.extend(ready.actions);
        }
        effects
    }
}

impl<M: Machine> Effects<M> {
    fn add(&mut self, more: Self) {
        self.responses.extend(more.responses);
        self.actions.extend(more.actions);
        self.flush |= more.flush;
        self.append_error = self.append_error.take().or(more.append_error);
    }
}
