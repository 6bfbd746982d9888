//! Runs coordinators: one [`Machine`] per partition of an internal topic that this broker leads.
//!
//! A command is handled under its shard's lock; its records are appended to the partition and replayed
//! at once; its answers and actions wait until everything appended so far is below the high watermark.
//! A read that does not depend on uncommitted records gets its response at once.
//! Answers are given and actions carried out after the lock is released. Loading a shard after a start
//! is the same replay, over the whole partition.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytestring::ByteString;
use ottla_config::BrokerConfig;
use ottla_coordinator::{CommandContext, LogPosition, Machine, Output, Ticket};
use ottla_metadata::Image;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{Monotonic, Now, Offset, ProducerId};
use ottla_protocol::records::BatchOptions;
use ottla_replication::partition::{AppendOutcome, Partition, PartitionError};
use ottla_runtime::wait::{Promise, Waiter, Wake};
use ottla_runtime::{LogLimit, Runtime, Scheduler};
use ottla_storage::{TxnEnd, TxnMarker, VerificationGuard};
use parking_lot::{Mutex, RwLock};

use crate::coordinator::shard_log::{LoadError, LogSettings};
use crate::coordinator::{CoordinatorJob, Coordinators, shard_log};

/// Most timers of one shard that run in one tick; the next tick follows at once.
const TIMERS_PER_TICK_MAX: usize = 1000;

/// How often a step may try to append: what puts right a failed append may have records of its own.
const APPENDS_PER_STEP_MAX: usize = 3;

/// What this broker does for a coordinator's machines.
pub trait Coordinator: Machine + 'static {
    /// The topic that its state is stored in.
    const TOPIC: &'static str;

    /// Its settings.
    fn config(config: &BrokerConfig, image: &Image) -> Self::Config;

    /// How it keeps its records.
    fn log_settings(config: &BrokerConfig) -> LogSettings;

    /// Carries out what the shard with this index wants done. Called without any lock.
    fn act(coordinators: &Coordinators, index: i32, action: Self::Action);

    /// Logs what the last [`Machine::tick`] did. Called under the shard's lock.
    fn log_tick(&self, _coordinators: &Coordinators) {}
}

/// All shards of one coordinator on this broker, by partition index.
pub struct Shards<M: Machine> {
    shards: RwLock<BTreeMap<i32, Arc<Shard<M>>>>,
    loads: Mutex<Loads>,
    /// Limits the lines of [`Coordinator::log_tick`].
    pub(crate) log_limit: LogLimit,
    /// The metadata that the machines know. Each is given it when it is loaded, and when it changes.
    image: RwLock<Arc<Image>>,
}

/// What is being loaded, for one line of the log rather than one for each partition.
#[derive(Default)]
struct Loads {
    left: usize,
    partitions: usize,
    records: u64,
}

struct Shard<M: Machine> {
    partition: Arc<Partition>,
    state: Mutex<State<M>>,
    /// Registered for the next advance of the high watermark, where that takes other replicas.
    advance: Mutex<Option<Arc<Waiter>>>,
}

enum State<M: Machine> {
    /// The partition's records are being replayed.
    Loading,
    Active(Box<Active<M>>),
    /// The partition is led elsewhere now, or its records could not be read.
    Unloaded(ErrorCode),
}

struct Active<M: Machine> {
    machine: M,
    settings: LogSettings,
    promises: BTreeMap<Ticket, Arc<Promise<M::Response>>>,
    /// What waits for the high watermark to reach an offset.
    uncommitted: VecDeque<Uncommitted<M>>,
    next_ticket: u64,
    /// The log end at the load. The previous leader may have acknowledged anything below it, so reads wait until
    /// the high watermark is here.
    loaded_end: Offset,
}

struct Uncommitted<M: Machine> {
    end: Offset,
    /// When those who wait for the completions are told that it took too long.
    deadline: Monotonic,
    completions: Vec<(Ticket, M::Response)>,
    actions: Vec<M::Action>,
}

/// An answer, and where it goes.
type Answer<M> = (Arc<Promise<<M as Machine>::Response>>, <M as Machine>::Response);

/// What follows a step once the shard's lock is released.
struct Effects<M: Machine> {
    answers: Vec<Answer<M>>,
    actions: Vec<M::Action>,
    flush: bool,
    /// Why records were not appended.
    refused: Option<PartitionError>,
}

impl<M: Machine> Default for Effects<M> {
    fn default() -> Self {
        Self { answers: Vec::new(), actions: Vec::new(), flush: false, refused: None }
    }
}

/// What a command comes with.
pub(crate) struct Submission<M: Machine> {
    /// The command.
    pub command: M::Command,
    /// Who asks, and when.
    pub context: CommandContext,
    /// If it makes records in a client's transaction: that this was verified.
    pub guard: Option<VerificationGuard>,
}

/// The shards of a coordinator, whichever it is.
pub(crate) trait AnyShards {
    /// Takes over a partition: its records are replayed by [`CoordinatorJob::LoadShard`], which the caller
    /// submits. Until then commands are answered COORDINATOR_LOAD_IN_PROGRESS.
    fn take_over(&self, partition: &Arc<Partition>);
    /// Gives up one shard, failing what waits: its partition was deleted, or cannot be written.
    fn give_up(&self, index: i32, now: Now);
    /// Gives up every shard, at shutdown.
    fn unload_all(&self, now: Now);
    /// Replays a partition and makes its shard active.
    fn load(&self, index: i32, coordinators: &Coordinators);
    /// The high watermark of a partition advanced: gives the answers that waited for it, and does
    /// the actions.
    fn committed(&self, index: i32, coordinators: &Coordinators);
    /// Runs the shards whose deadline passed. Returns the earliest deadline that is left.
    fn tick(&self, coordinators: &Coordinators, now: Now) -> Monotonic;
    /// Tells the machines the configuration that holds from now on.
    fn reconfigure(&self, config: &BrokerConfig, image: &Image);
    /// Tells the machines the metadata that handlers see from now on, and whether topics are gone.
    fn publish(&self, image: &Arc<Image>, topics_deleted: bool, coordinators: &Coordinators);
}

impl<M: Coordinator> AnyShards for Shards<M> {
    fn take_over(&self, partition: &Arc<Partition>) {
        let shard = Shard {
            partition: Arc::clone(partition),
            state: Mutex::new(State::Loading),
            advance: Mutex::default(),
        };
        self.shards.write().insert(partition.name.index.0, Arc::new(shard));
        self.loads.lock().left += 1;
    }

    fn give_up(&self, index: i32, now: Now) {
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
        loads.left = loads.left.saturating_sub(1);
        loads.partitions += usize::from(records > 0);
        loads.records += records;
        if loads.left > 0 {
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

    fn tick(&self, coordinators: &Coordinators, now: Now) -> Monotonic {
        let shards = self.indexes().into_iter().filter_map(|index| self.online_shard(index, now));
        let deadlines = shards.map(|shard| {
            let mut state = shard.state.lock();
            let State::Active(active) = &mut *state else { return Monotonic::NEVER };
            let mut effects = Effects { answers: active.time_out(now), ..Effects::default() };
            // One step writes one batch at most; several timers may be due.
            for _ in 0..TIMERS_PER_TICK_MAX {
                if active.deadline() > now.monotonic {
                    break;
                }
                active.update_position(&shard.partition);
                let output = active.machine.tick(now);
                effects.add(active.carry_out(&shard.partition, output, None, now));
                active.machine.log_tick(coordinators);
            }
            let deadline = active.deadline();
            drop(state);
            shard.after(coordinators, effects, deadline);
            deadline
        });
        deadlines.min().unwrap_or(Monotonic::NEVER)
    }

    fn reconfigure(&self, config: &BrokerConfig, image: &Image) {
        let config = M::config(config, image);
        let shards: Vec<_> = self.shards.read().values().cloned().collect();
        for shard in shards {
            if let State::Active(active) = &mut *shard.state.lock() {
                active.machine.set_config(config.clone());
            }
        }
    }

    fn publish(&self, image: &Arc<Image>, topics_deleted: bool, coordinators: &Coordinators) {
        *self.image.write() = Arc::clone(image);
        let now = coordinators.runtime.now();
        let shards: Vec<_> = self.shards.read().values().cloned().collect();
        let mut has_work = false;
        for shard in shards {
            if let State::Active(active) = &mut *shard.state.lock() {
                active.machine.set_image(image);
                if topics_deleted {
                    active.machine.topics_deleted(now);
                    has_work |=
                        active.machine.next_deadline().is_some_and(|at| at <= now.monotonic);
                }
            }
        }
        if has_work {
            coordinators.runtime.schedule(now.monotonic);
        }
    }
}

impl<M: Coordinator> Shards<M> {
    /// None yet.
    pub(crate) fn new(image: &Arc<Image>) -> Self {
        let image = RwLock::new(Arc::clone(image));
        Self {
            shards: RwLock::default(),
            loads: Mutex::default(),
            log_limit: LogLimit::default(),
            image,
        }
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
            return 0; // Given up, or loaded by another job.
        }
        // Sessions and timeouts start now: clients could not reach the shard during the load.
        let now = coordinators.runtime.now();
        let (records, position) = match (replayed, shard_log::position(partition)) {
            (Ok(records), Some(position)) => (records, position),
            (Err(LoadError::Partition(PartitionError::TooManyFiles(_))), _) => {
                coordinators.runtime.retry(CoordinatorJob::LoadShard(Arc::clone(partition)));
                return 0;
            }
            (replayed, _) => {
                *state = State::Unloaded(ErrorCode::NotCoordinator);
                drop(state);
                if let Err(error) = replayed {
                    coordinators.health.on_coordinator_load_failure(
                        partition,
                        &error.to_string(),
                        now,
                    );
                }
                return 0;
            }
        };
        // Metadata and settings may have changed during the load; later changes find the shard active.
        let image = self.image();
        machine.set_image(&image);
        machine.set_config(M::config(&coordinators.cache.config(), &image));
        machine.set_position(position);
        let output = machine.loaded(position.leader_epoch, now);
        let mut active = Box::new(Active {
            machine,
            settings,
            promises: BTreeMap::new(),
            uncommitted: VecDeque::new(),
            next_ticket: 0,
            loaded_end: position.log_end,
        });
        let effects = active.carry_out(partition, output, None, now);
        let deadline = active.deadline();
        *state = State::Active(active);
        drop(state);
        shard.after(coordinators, effects, deadline);
        tracing::debug!(partition = %partition.name, records, "coordinator loaded");
        records
    }

    /// The metadata that the machines know. While an image is being published it is newer than [`Coordinators::image`].
    pub(crate) fn image(&self) -> Arc<Image> {
        Arc::clone(&self.image.read())
    }

    /// The indexes of all shards of this broker.
    #[must_use]
    pub fn indexes(&self) -> Vec<i32> {
        self.shards.read().keys().copied().collect()
    }

    /// Looks at the machines that are loaded, one after the other, for metrics.
    pub fn look<T>(&self, mut look: impl FnMut(&M) -> T) -> Vec<T> {
        let shards: Vec<_> = self.shards.read().values().cloned().collect();
        let looks = shards.iter().filter_map(|shard| match &*shard.state.lock() {
            State::Active(active) => Some(look(&active.machine)),
            State::Loading | State::Unloaded(_) => None,
        });
        looks.collect()
    }

    /// Hands a command to the shard with this index.
    pub(crate) fn submit_as(
        &self,
        coordinators: &Coordinators,
        index: i32,
        submission: Submission<M>,
    ) -> Arc<Promise<M::Response>> {
        let Submission { command, context, guard } = submission;
        let refuse = |error| Promise::completed(M::refuse(&command, error));
        let Some(shard) = self.online_shard(index, context.now) else {
            return refuse(ErrorCode::NotCoordinator);
        };
        let mut state = shard.state.lock();
        let active = match &mut *state {
            State::Active(active) => active,
            State::Loading => return refuse(ErrorCode::CoordinatorLoadInProgress),
            State::Unloaded(error) => return refuse(*error),
        };
        let Some(position) = active.update_position(&shard.partition) else {
            return refuse(ErrorCode::NotCoordinator);
        };
        let is_early = (active.loaded_end..position.log_end).contains(&position.high_watermark)
            && active.machine.can_respond_early(&command);
        let ticket = Ticket(active.next_ticket);
        active.next_ticket += 1;
        let promise = Promise::new();
        active.promises.insert(ticket, Arc::clone(&promise));
        let before = active.deadline();
        let mut output = active.machine.handle(ticket, command, &context);
        let is_early = is_early && output.records.is_empty();
        let early = output.completions.pop_if(|(of, _)| is_early && *of == ticket);
        let mut effects = active.carry_out(&shard.partition, output, guard, context.now);
        if let Some((_, response)) = early {
            effects.answers.extend(active.promises.remove(&ticket).map(|own| (own, response)));
        }
        let deadline = active.deadline();
        drop(state);
        // The timer knows about deadlines up to the one before.
        let news = if deadline < before { deadline } else { Monotonic::NEVER };
        shard.after(coordinators, effects, news);
        promise
    }

    /// Runs a step that has no response, if the shard is active.
    pub(crate) fn step(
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
        let effects = active.carry_out(&shard.partition, output, None, coordinators.runtime.now());
        let deadline = active.deadline();
        drop(state);
        shard.after(coordinators, effects, deadline);
    }

    /// Appends the marker that ends a transaction to a partition of the coordinator's topic, and
    /// applies it to the shard at once.
    ///
    /// # Errors
    /// As [`Partition::append_marker`]; not leader also while the shard is being loaded.
    pub(crate) fn append_marker(
        &self,
        index: i32,
        marker: &TxnMarker,
        bumped: bool,
        now: Now,
    ) -> Result<AppendOutcome, PartitionError> {
        let shard = self.shard(index).ok_or(PartitionError::NotLeader)?;
        let mut state = shard.state.lock();
        let State::Active(active) = &mut *state else { return Err(PartitionError::NotLeader) };
        active.update_position(&shard.partition);
        let outcome = shard.partition.append_marker(marker, bumped, now)?;
        active.machine.replay_end_marker(marker.producer_id, marker.end == TxnEnd::Commit);
        Ok(outcome)
    }

    fn shard(&self, index: i32) -> Option<Arc<Shard<M>>> {
        self.shards.read().get(&index).cloned()
    }

    /// The shard, unless its log directory is offline: what is in memory may then be more than what
    /// the disk will give back, so the shard is given up, and who waits is told.
    fn online_shard(&self, index: i32, now: Now) -> Option<Arc<Shard<M>>> {
        let shard = self.shard(index)?;
        if shard.partition.directory().offline().is_some() {
            self.give_up(index, now);
            return None;
        }
        Some(shard)
    }
}

impl<M: Coordinator> Shard<M> {
    /// What follows a step once the lock is released.
    fn after(&self, coordinators: &Coordinators, effects: Effects<M>, deadline: Monotonic) {
        if effects.flush {
            coordinators.runtime.submit(CoordinatorJob::Flush(Arc::clone(&self.partition)));
        }
        if let Some(error) = &effects.refused {
            coordinators.health.on_partition_error(
                &self.partition,
                error,
                coordinators.runtime.now(),
            );
        }
        if deadline != Monotonic::NEVER {
            coordinators.runtime.schedule(deadline);
        }
        for (promise, response) in effects.answers {
            promise.complete(response);
        }
        for action in effects.actions {
            M::act(coordinators, self.partition.name.index.0, action);
        }
        self.await_followers(coordinators);
    }

    fn committed(&self, coordinators: &Coordinators) {
        let effects = match &mut *self.state.lock() {
            State::Active(active) => active.release(self.partition.high_watermark()),
            State::Loading | State::Unloaded(_) => return,
        };
        self.after(coordinators, effects, Monotonic::NEVER);
    }

    /// Has [`CoordinatorJob::Committed`] run once more is committed. Without followers, the flush that commits
    /// does so itself.
    fn await_followers(&self, coordinators: &Coordinators) {
        if !self.partition.has_followers() {
            return;
        }
        let waits =
            matches!(&*self.state.lock(), State::Active(active) if !active.uncommitted.is_empty());
        let mut advance = self.advance.lock();
        if !waits || advance.as_ref().is_some_and(|waiter| !waiter.has_fired()) {
            return;
        }
        let wake = Advance {
            env: Arc::clone(&coordinators.runtime),
            partition: Arc::clone(&self.partition),
        };
        let waiter = Waiter::new(Arc::new(wake));
        self.partition.on_commit(&waiter);
        *advance = Some(waiter);
        drop(advance);
        // What was committed just before.
        self.committed(coordinators);
    }

    fn unload(&self, error: ErrorCode, now: Now) {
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

/// Has the coordinator of a partition look at what is committed.
struct Advance {
    env: Arc<dyn Scheduler<CoordinatorJob>>,
    partition: Arc<Partition>,
}

impl Wake for Advance {
    fn wake(&self) {
        self.env.submit(CoordinatorJob::Committed(Arc::clone(&self.partition)));
    }
}

impl<M: Machine> Active<M> {
    /// Passes the partition's position to the machine; `None` if this broker no longer leads it.
    fn update_position(&mut self, partition: &Partition) -> Option<LogPosition> {
        shard_log::position(partition).inspect(|position| self.machine.set_position(*position))
    }

    fn deadline(&self) -> Monotonic {
        let timer = self.machine.next_deadline().unwrap_or(Monotonic::NEVER);
        // They were queued in the order of their deadlines.
        let waits = |u: &&Uncommitted<M>| !u.completions.is_empty();
        let oldest = self.uncommitted.iter().find(waits).map_or(Monotonic::NEVER, |u| u.deadline);
        timer.min(oldest)
    }

    /// Takes the answers that have waited too long for the high watermark, and makes them say so.
    /// What they answer stays in the log, and is done all the same if it gets committed.
    fn time_out(&mut self, now: Now) -> Vec<Answer<M>> {
        let late = self.uncommitted.iter_mut().take_while(|u| u.deadline <= now.monotonic);
        let late: Vec<_> = late.flat_map(|u| std::mem::take(&mut u.completions)).collect();
        if late.is_empty() {
            return Vec::new();
        }
        self.uncommitted.retain(|u| !u.completions.is_empty() || !u.actions.is_empty());
        late.into_iter()
            .filter_map(|(ticket, mut response)| {
                M::fail_uncommitted(&mut response, ErrorCode::RequestTimedOut);
                Some((self.promises.remove(&ticket)?, response))
            })
            .collect()
    }

    /// Appends the output's records and replays them; returns what is committed already.
    fn carry_out(
        &mut self,
        partition: &Partition,
        output: Output<M>,
        guard: Option<VerificationGuard>,
        now: Now,
    ) -> Effects<M> {
        let mut output = output;
        let mut flush = false;
        let mut refused = None;
        let mut appended = output.records.is_empty();
        for _ in 0..APPENDS_PER_STEP_MAX {
            if appended {
                break;
            }
            let options =
                BatchOptions { compression: self.settings.compression, ..BatchOptions::default() };
            match shard_log::append(partition, &output, options, guard, now) {
                Ok(outcome) => {
                    flush = outcome.flush;
                    appended = true;
                    self.replay(partition, &output, outcome.appended.base_offset);
                }
                Err(error) => {
                    // What is the node's fault is told once, with the partition's other refusals.
                    match error.is_ours() {
                        true => {
                            tracing::debug!(partition = %partition.name, "failed to append coordinator records: {error}")
                        }
                        false => {
                            tracing::warn!(partition = %partition.name, "failed to append coordinator records: {error}")
                        }
                    }
                    output = self.machine.append_failed(output, ErrorCode::from(&error), now);
                    appended = output.records.is_empty();
                    refused = Some(error);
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
        let mut effects = self.release(partition.high_watermark());
        effects.flush = flush;
        effects.refused = refused;
        effects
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
                effects.answers.extend(promise.map(|promise| (promise, response)));
            }
            effects.actions.extend(ready.actions);
        }
        effects
    }
}

impl<M: Machine> Effects<M> {
    fn add(&mut self, more: Self) {
        self.answers.extend(more.answers);
        self.actions.extend(more.actions);
        self.flush |= more.flush;
        self.refused = self.refused.take().or(more.refused);
    }
}

/// The context of a command that this broker gives itself.
pub(crate) fn own_context(env: &dyn Runtime) -> CommandContext {
    CommandContext {
        now: env.now(),
        client_id: ByteString::new(),
        client_host: ByteString::new(),
        principal: ByteString::new(),
        api_version: 0,
        random: env.random_u128(),
    }
}
