//! The simulated threads of a busy run. Each job runs on a stack of its own, and is suspended while it waits for the
//! disk or a lock, and at random between two locked sections. Requests and other jobs run meanwhile.
//!
//! Requests, timers and checkers run on the driver's stack and cannot be suspended. If one needs a lock that a
//! suspended job holds, that job continues at once, as if its disk had been faster.
//!
//! The state is thread-local, because the broker's locks and files cannot refer to the driver.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ptr::NonNull;
use std::time::Duration;

use corosensei::stack::DefaultStack;
use corosensei::{Coroutine, Yielder};
use ottla_locks::scheduled::{LockId, Scheduler, set_scheduler};
use ottla_testkit::Rng;

use super::machine::JobQueueKey;
use crate::topology::NodeId;

/// The longest time for which a job is preempted, in microseconds.
const PREEMPTION_MAX: u64 = 3_000;
/// A job sleeps for its reads and writes once they add up to this many microseconds.
const DEBT_MAX: u64 = 1_000;
const NEVER: u64 = u64::MAX;

/// A node runs one job of each queue at a time.
pub(crate) type ThreadId = (NodeId, JobQueueKey);

/// Enables simulated threads on the current thread until it is dropped.
pub(crate) struct Threads(());

struct State {
    now: u64,
    rng: Rng,
    /// One in this many lock acquisitions is preempted.
    preemption_period: u64,
    running: Option<Thread>,
    suspended: BTreeMap<ThreadId, (Thread, Coroutine<(), (), ()>)>,
    /// The suspended threads that await a lock, in the order of their arrival.
    waiters: Vec<(LockId, ThreadId)>,
    /// The polls that the driver has yet to schedule.
    wakeups: Vec<(u64, ThreadId)>,
    spare_stacks: Vec<DefaultStack>,
}

#[derive(Default)]
struct Thread {
    yielder: Option<NonNull<Yielder<(), ()>>>,
    held: Vec<LockId>,
    /// Cleared by the lock's release. If it is still set when the thread resumes, the wait has timed out.
    awaited: Option<LockId>,
    wake_at: u64,
    /// The duration of the reads and writes since the last sleep for them.
    debt: u64,
}

struct LockScheduler;

thread_local! {
    static STATE: RefCell<Option<State>> = const { RefCell::new(None) };
}

impl Threads {
    pub(crate) fn new(mut rng: Rng) -> Self {
        let preemption_period = *rng.pick(&[8, 40, 400]);
        let (now, running, suspended, waiters, wakeups, spare_stacks) = Default::default();
        STATE.set(Some(State {
            now,
            rng,
            preemption_period,
            running,
            suspended,
            waiters,
            wakeups,
            spare_stacks,
        }));
        set_scheduler(Some(&LockScheduler));
        Self(())
    }

    pub(crate) fn set_now(&self, now: u64) {
        with_state(|state| state.now = now);
    }

    /// Creates a thread, which the next [`Threads::poll`] starts.
    pub(crate) fn spawn(&self, id: ThreadId, job: impl FnOnce() + 'static) {
        let stack = with_state(|state| state.spare_stacks.pop()).unwrap_or_default();
        let coroutine = Coroutine::with_stack(stack, move |yielder: &Yielder<(), ()>, ()| {
            with_state(|state| state.thread().yielder = Some(NonNull::from(yielder)));
            job();
        });
        let previous =
            with_state(|state| state.suspended.insert(id, (Thread::default(), coroutine)));
        assert!(previous.is_none(), "{id:?} runs two jobs");
    }

    /// Resumes a thread if it is due. Returns whether its job has ended.
    pub(crate) fn poll(&self, id: ThreadId) -> bool {
        let is_due = |state: &mut State| Some(state.suspended.get(&id)?.0.wake_at <= state.now);
        with_state(is_due).is_none_or(|is_due| is_due && resume(id))
    }

    /// Returns when each thread must be polled next.
    pub(crate) fn take_wakeups(&self) -> Vec<(u64, ThreadId)> {
        with_state(|state| std::mem::take(&mut state.wakeups))
    }

    /// Runs all jobs of a node to their end, without the passing of time.
    pub(crate) fn finish(&self, node: NodeId) {
        while with_state(|state| state.suspended.keys().any(|id| id.0 == node)) {
            hurry(with_state(|state| state.earliest(Some(node))));
        }
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        set_scheduler(None);
        // Jobs remain only after a panic. Unwinding one could wait for another's lock forever.
        std::mem::forget(STATE.take().map(|state| state.suspended).filter(|jobs| !jobs.is_empty()));
    }
}

/// Runs a blocking operation that takes between half of `micros` and all of it, if a job calls it.
pub(super) fn block_on<T>(micros: u64, operation: impl FnOnce() -> T) -> T {
    let (micros, is_early) =
        with_state(|state| (state.rng.between(micros / 2, micros), state.rng.chance(1, 2)));
    // An fsync need not cover the writes that arrive during it, and a crash during it may precede its effect.
    sleep(if is_early { 0 } else { micros });
    let result = operation();
    sleep(if is_early { micros } else { 0 });
    result
}

/// Makes the running job, if any, take `micros` longer.
pub(super) fn charge(micros: u64) {
    with_state(|state| state.running.iter_mut().for_each(|thread| thread.debt += micros));
}

impl Scheduler for LockScheduler {
    fn acquire(&self, lock: LockId, timeout: Option<Duration>, attempt: &dyn Fn() -> bool) -> bool {
        let Some(pause) = with_state(State::draw_pause) else {
            return self.wait(lock, timeout, attempt);
        };
        sleep(pause);
        let is_taken = self.wait(lock, timeout, attempt);
        with_state(|state| state.thread().held.extend(is_taken.then_some(lock)));
        is_taken
    }

    fn wait(&self, lock: LockId, timeout: Option<Duration>, condition: &dyn Fn() -> bool) -> bool {
        let mut deadline = None;
        while !condition() {
            let (now, is_job) = with_state(|state| (state.now, state.running.is_some()));
            match timeout {
                Some(timeout) if timeout.is_zero() || !is_job => return false,
                None if !is_job => hurry(with_state(|state| state.blocker_of(lock))),
                _ => {
                    let end = timeout.map_or(NEVER, |timeout| now + timeout.as_micros() as u64);
                    suspend(*deadline.get_or_insert(end), Some(lock));
                    if with_state(|state| state.thread().awaited.take()).is_some() {
                        return false;
                    }
                }
            }
        }
        true
    }

    fn release(&self, lock: LockId) {
        with_state(|state| {
            if let Some(thread) = &mut state.running
                && let Some(position) = thread.held.iter().rposition(|held| *held == lock)
            {
                thread.held.remove(position);
            }
            for (_, id) in state.waiters.extract_if(.., |(awaited, _)| *awaited == lock) {
                let (thread, _) = state.suspended.get_mut(&id).expect("a suspended waiter");
                (thread.awaited, thread.wake_at) = (None, state.now);
                state.wakeups.push((state.now, id));
            }
        });
    }
}

impl State {
    fn thread(&mut self) -> &mut Thread {
        self.running.as_mut().expect("a running job")
    }

    /// Draws how long the running job sleeps before it takes a lock; `None` on the driver's stack.
    fn draw_pause(&mut self) -> Option<u64> {
        let thread = self.running.as_mut()?;
        Some(if thread.held.is_empty() && thread.debt >= DEBT_MAX {
            std::mem::take(&mut thread.debt)
        } else if thread.held.len() <= 1 && self.rng.chance(1, self.preemption_period) {
            // Allow one held lock, because some jobs hold an outer one from their start to their end.
            self.rng.below(PREEMPTION_MAX)
        } else {
            0
        })
    }

    /// The thread that must continue for `lock` to become free.
    fn blocker_of(&self, mut lock: LockId) -> Option<ThreadId> {
        let mut node = None;
        for _ in 0..self.suspended.len() {
            let holder = self.suspended.iter().find(|(_, (thread, _))| thread.held.contains(&lock));
            let Some((id, (thread, _))) = holder else { break };
            let Some(next) = thread.awaited else { return Some(*id) };
            (node, lock) = (Some(id.0), next);
        }
        // The chain ends at a condition, or is a cycle that only a timeout can break.
        self.earliest(node)
    }

    /// The thread, of one node or of any, that is the first to continue by itself.
    fn earliest(&self, node: Option<NodeId>) -> Option<ThreadId> {
        let all = self.suspended.iter().map(|(id, (thread, _))| (thread.wake_at, *id));
        Some(all.filter(|(at, id)| *at != NEVER && node.is_none_or(|node| id.0 == node)).min()?.1)
    }
}

fn with_state<T>(access: impl FnOnce(&mut State) -> T) -> T {
    STATE.with_borrow_mut(|state| access(state.as_mut().expect("a run with simulated threads")))
}

/// Resumes a thread ahead of its time.
fn hurry(id: Option<ThreadId>) {
    let id = id.expect("deadlock: every job waits for a lock");
    if resume(id) {
        with_state(|state| state.wakeups.push((state.now, id)));
    }
}

/// Runs a thread until it is suspended. Returns whether its job has ended instead.
fn resume(id: ThreadId) -> bool {
    let mut coroutine = with_state(|state| {
        let (thread, coroutine) = state.suspended.remove(&id).expect("a suspended thread");
        state.waiters.retain(|(_, waiter)| *waiter != id);
        state.running = Some(thread);
        coroutine
    });
    let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| coroutine.resume(())));
    let thread = with_state(|state| state.running.take()).expect("a running job");
    let has_ended =
        result.unwrap_or_else(|panic| std::panic::resume_unwind(panic)).as_return().is_some();
    with_state(|state| {
        if has_ended {
            return state.spare_stacks.push(coroutine.into_stack());
        }
        state.wakeups.extend((thread.wake_at != NEVER).then_some((thread.wake_at, id)));
        state.waiters.extend(thread.awaited.map(|lock| (lock, id)));
        state.suspended.insert(id, (thread, coroutine));
    });
    has_ended
}

fn sleep(micros: u64) {
    if micros > 0
        && !std::thread::panicking()
        && let Some(now) = with_state(|state| state.running.is_some().then_some(state.now))
    {
        suspend(now + micros, None);
    }
}

fn suspend(wake_at: u64, awaited: Option<LockId>) {
    let yielder = with_state(|state| {
        let thread = state.thread();
        (thread.wake_at, thread.awaited) = (wake_at, awaited);
        thread.yielder.expect("a started job")
    });
    // SAFETY: `State::running` is set only while `resume` runs that thread's coroutine, so this code runs on the
    // coroutine's stack, inside the closure that borrows the yielder.
    unsafe { yielder.as_ref() }.suspend(());
}

#[cfg(test)]
mod tests;
