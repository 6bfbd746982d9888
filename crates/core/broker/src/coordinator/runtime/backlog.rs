//! Keeps a shard's long work, and the waits for it, off the network threads.
//!
//! A command joins the shard's backlog if it is expensive, if the shard's lock stays taken, or if the backlog has
//! earlier commands. One job at a time handles the backlog in order, so one thread's commands never overtake
//! each other. Timers queue too, so that no session expires while its heartbeat waits.
//!
//! The exception is a command whose preparation, such as matching a regex, outlasts [`SLICE_MS`]. It continues
//! in slices between the other commands. Only one is prepared at a time, which bounds their memory. Meanwhile a
//! new command gets one slice, and waits for its turn only if that is not enough.
//!
//! Transaction markers, descriptions and listings do not queue. They wait for the lock, after another thread has
//! taken over their thread's connections. Descriptions and listings keep their admission slot meanwhile, so other
//! expensive requests can wait for the current command too. The metadata publisher waits only to unload a shard.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::Machine;
use ottla_locks::{Mutex, MutexGuard};
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{Monotonic, Now};
use ottla_runtime::Runtime;
use ottla_runtime::wait::Promise;

use super::{Coordinator, Shard, State, Submission};
use crate::coordinator::{CoordinatorJob, Coordinators};

/// How long a network thread waits for a shard's lock. An offset commit holds it for tens of microseconds.
const LOCK_WAIT_MAX: Duration = Duration::from_micros(500);
/// The maximum commands in a backlog; further ones fail with COORDINATOR_LOAD_IN_PROGRESS, which clients retry.
const COMMANDS_MAX: usize = 100_000;
/// After this many commands, the job lets the backlogs of other shards have its thread.
const COMMANDS_PER_JOB: usize = 64;
/// How long [`Machine::prepare`] may hold the shard's lock at a time.
const SLICE_MS: i64 = 5;
/// The limit on failed trials between two slices of the command that has the turn. Each wastes a slice.
const FAILED_TRIALS_MAX: usize = 4;
/// A command that is still unprepared after this time fails. Its client would time out at 30 s and send newer
/// commands, which this one must not undo.
const PREPARATION_MS_MAX: i64 = 20_000;

/// A command's share of the time for preparations.
enum Turn<C> {
    /// The command gets a slice, and keeps its progress.
    Own,
    /// Another command has the turn. This copy gets a slice, and is dropped unless that completes it.
    Trial(C),
    FailedTrial,
    None,
}

impl<C> Turn<C> {
    /// Returns whether `command` is ready to be handled.
    fn prepare(
        &mut self,
        machine: &impl Machine<Command = C>,
        command: &mut C,
        now: Now,
        has_time: &dyn Fn() -> bool,
    ) -> bool {
        match self {
            Self::Own => return machine.prepare(command, now, has_time),
            Self::Trial(copy) => {
                if machine.prepare(copy, now, has_time) {
                    std::mem::swap(command, copy);
                    return true;
                }
                *self = Self::FailedTrial;
            }
            Self::FailedTrial | Self::None => {}
        }
        machine.prepare(command, now, &|| false)
    }
}

/// The work that waits for a shard's job.
pub(super) struct Backlog<M: Machine>(Mutex<Queue<M>>);

type Waiting<M> = (Submission<M>, Arc<Promise<<M as Machine>::Response>>);

enum Queued<M: Machine> {
    Command(Waiting<M>),
    /// Gives the first command in `unprepared` its next slice.
    Resume,
    /// Runs the timers that were due at this time.
    Tick(Now),
}

struct Queue<M: Machine> {
    commands: VecDeque<Queued<M>>,
    /// The commands that wait for their preparation. Unless this is empty, `commands` has one `Resume`.
    unprepared: VecDeque<Waiting<M>>,
    failed_trials: usize,
    /// Whether a thread has left it to the job to check the high watermark.
    needs_release: bool,
    /// Whether the job is queued or running.
    has_job: bool,
    /// Whether `commands` has a tick. That tick schedules the next.
    has_tick: bool,
    is_closed: bool,
}

impl<M: Coordinator> Queue<M> {
    fn turn_of(&self, new: &M::Command) -> Turn<M::Command> {
        if self.unprepared.is_empty() {
            return Turn::Own;
        }
        if self.failed_trials >= FAILED_TRIALS_MAX {
            return Turn::None;
        }
        let slow = self.unprepared.iter().rev().map(|(submission, _)| &submission.command);
        M::copy_to_overtake(new, slow).map_or(Turn::None, Turn::Trial)
    }
}

impl<M: Machine> Backlog<M> {
    pub(super) const fn new() -> Self {
        let commands = VecDeque::new();
        Self(Mutex::new(Queue {
            commands,
            unprepared: VecDeque::new(),
            failed_trials: 0,
            needs_release: false,
            has_job: false,
            has_tick: false,
            is_closed: false,
        }))
    }

    /// Takes back a command that needs more preparation, if any. Returns whether that has scheduled another slice.
    fn requeue(&self, unprepared: Option<Waiting<M>>, turn: &Turn<M::Command>) -> bool {
        let mut queue = self.0.lock();
        match turn {
            Turn::Own => queue.failed_trials = 0,
            Turn::FailedTrial => queue.failed_trials += 1,
            Turn::Trial(_) | Turn::None => {}
        }
        let had_turn = matches!(turn, Turn::Own);
        match unprepared {
            Some(waiting) if had_turn => queue.unprepared.push_front(waiting),
            unprepared => queue.unprepared.extend(unprepared),
        }
        if queue.is_closed {
            drop(queue);
            self.close();
            return false;
        }
        let resumes = had_turn && !queue.unprepared.is_empty();
        queue.commands.extend(resumes.then_some(Queued::Resume));
        resumes
    }

    pub(super) fn is_closed(&self) -> bool {
        self.0.lock().is_closed
    }

    /// Fails the queued commands and all later ones with NOT_COORDINATOR.
    pub(super) fn close(&self) {
        let mut queue = self.0.lock();
        queue.is_closed = true;
        let commands = std::mem::take(&mut queue.commands);
        let unprepared = std::mem::take(&mut queue.unprepared);
        drop(queue);
        for queued in unprepared.into_iter().map(Queued::Command).chain(commands) {
            if let Queued::Command((submission, promise)) = queued {
                promise.complete(M::refuse(&submission.command, ErrorCode::NotCoordinator));
            }
        }
    }
}

impl<M: Coordinator> Shard<M> {
    /// Leaves a command to the job, or rejects it if the backlog is closed or full.
    pub(super) fn enqueue(
        &self,
        coordinators: &Coordinators,
        submission: Submission<M>,
        promise: Arc<Promise<M::Response>>,
    ) {
        let mut queue = self.backlog.0.lock();
        let error = if queue.is_closed {
            ErrorCode::NotCoordinator
        } else if queue.commands.len() + queue.unprepared.len() >= COMMANDS_MAX {
            ErrorCode::CoordinatorLoadInProgress
        } else {
            queue.commands.push_back(Queued::Command((submission, promise)));
            return self.ensure_job(coordinators, queue);
        };
        drop(queue);
        promise.complete(M::refuse(&submission.command, error));
    }

    /// Runs the timers that are due and returns the next deadline, or leaves both to the job.
    pub(super) fn tick_or_defer(&self, coordinators: &Coordinators, now: Now) -> Monotonic {
        if let Some(state) = self.lock_if_idle() {
            if self.may_write_inline(coordinators) {
                return self.tick(coordinators, state, now);
            }
            let State::Active(active) = &*state else { return Monotonic::NEVER };
            if active.deadline() > now.monotonic {
                return active.deadline();
            }
        }
        let mut queue = self.backlog.0.lock();
        if !std::mem::replace(&mut queue.has_tick, true) {
            queue.commands.push_back(Queued::Tick(now));
        }
        self.ensure_job(coordinators, queue);
        Monotonic::NEVER
    }

    /// Whether the calling thread may append to the shard's partition, or must leave that to the job.
    pub(super) fn may_write_inline(&self, coordinators: &Coordinators) -> bool {
        coordinators.runtime.may_write_inline(&self.partition.directory().path)
    }

    /// Takes the shard's lock. If that takes long, another thread takes over this thread's connections.
    pub(super) fn lock_off_network_thread(
        &self,
        runtime: &dyn Runtime,
    ) -> MutexGuard<'_, State<M>> {
        let mut state = self.state.try_lock_for(LOCK_WAIT_MAX);
        if state.is_none() {
            runtime.run_blocking(&mut || state = Some(self.state.lock()));
        }
        state.unwrap_or_else(|| self.state.lock())
    }

    /// Takes the shard's lock. If that takes too long, the job checks the high watermark instead of the caller.
    pub(super) fn lock_or_defer_release(
        &self,
        coordinators: &Coordinators,
    ) -> Option<MutexGuard<'_, State<M>>> {
        let state = self.state.try_lock_for(LOCK_WAIT_MAX);
        if state.is_none() {
            let mut queue = self.backlog.0.lock();
            queue.needs_release = true;
            self.ensure_job(coordinators, queue);
        }
        state
    }

    /// Runs the job.
    pub(super) fn run_backlog(&self, coordinators: &Coordinators) {
        for _ in 0..COMMANDS_PER_JOB {
            let mut queue = self.backlog.0.lock();
            if std::mem::take(&mut queue.needs_release) {
                drop(queue);
                self.release(coordinators, self.state.lock());
                continue;
            }
            let Some(next) = queue.commands.pop_front() else {
                queue.has_job = false;
                queue.unprepared.shrink_to_fit();
                return queue.commands.shrink_to_fit();
            };
            let (mut turn, waiting) = match next {
                Queued::Command(waiting) => (queue.turn_of(&waiting.0.command), Some(waiting)),
                Queued::Resume => (Turn::Own, queue.unprepared.pop_front()),
                Queued::Tick(now) => {
                    queue.has_tick = false;
                    drop(queue);
                    self.tick(coordinators, self.state.lock(), now);
                    continue;
                }
            };
            drop(queue);
            let unprepared = waiting
                .and_then(|waiting| self.prepare_and_handle(coordinators, waiting, &mut turn));
            let has_scheduled_slice = self.backlog.requeue(unprepared, &turn);
            if has_scheduled_slice {
                // Other jobs get the thread between two slices.
                break;
            }
        }
        coordinators.runtime.submit(CoordinatorJob::backlog(&self.partition));
    }

    /// Handles a command, or returns it if it needs more preparation.
    fn prepare_and_handle(
        &self,
        coordinators: &Coordinators,
        (mut submission, promise): Waiting<M>,
        turn: &mut Turn<M::Command>,
    ) -> Option<Waiting<M>> {
        let state = self.state.lock();
        let now = coordinators.runtime.now();
        let has_time = || coordinators.runtime.monotonic() < now.monotonic.plus_millis(SLICE_MS);
        if let State::Active(active) = &*state
            && !turn.prepare(&active.machine, &mut submission.command, now, &has_time)
        {
            if now.monotonic < submission.context.now.monotonic.plus_millis(PREPARATION_MS_MAX) {
                return Some((submission, promise));
            }
            drop(state);
            if coordinators.groups().log_limit.allows("regex subscriptions", now.monotonic) {
                let (partition, client_id) = (&self.partition.name, &submission.context.client_id);
                tracing::warn!(
                    %partition, ?client_id,
                    "failed to resolve a regex subscription within {PREPARATION_MS_MAX} ms; simplify the pattern"
                );
            }
            promise.complete(M::refuse(&submission.command, ErrorCode::CoordinatorLoadInProgress));
            return None;
        }
        // Sessions and timeouts count from now, however long the command has waited.
        submission.context.now = now;
        self.handle(coordinators, state, submission, promise);
        None
    }

    /// Only a loaded shard holds its lock for long, as in an assignment or a write to a paused disk.
    pub(super) fn is_loaded(&self) -> bool {
        let state = self.state.try_lock_for(LOCK_WAIT_MAX);
        state.is_none_or(|state| matches!(*state, State::Active(_)))
    }

    /// Takes the shard's lock, unless the job has work or the lock stays taken.
    pub(super) fn lock_if_idle(&self) -> Option<MutexGuard<'_, State<M>>> {
        let has_job = self.backlog.0.lock().has_job;
        if has_job { None } else { self.state.try_lock_for(LOCK_WAIT_MAX) }
    }

    fn ensure_job(&self, coordinators: &Coordinators, mut queue: MutexGuard<'_, Queue<M>>) {
        let had_job = std::mem::replace(&mut queue.has_job, true);
        drop(queue);
        if !had_job {
            coordinators.runtime.submit(CoordinatorJob::backlog(&self.partition));
        }
    }
}
