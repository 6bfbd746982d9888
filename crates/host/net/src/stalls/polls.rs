//! Tracks the task that each network thread is running, and keeps an alarm set for the oldest one.
//!
//! Moving the alarm costs a system call. Under steady load, threads therefore move it at most once a millisecond, and it
//! expires once when the load ends. Otherwise each task cancels it, so that an idle node's rare requests wake no thread.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use ottla_platform::{Alarm, ThreadState};
use parking_lot::Mutex;

use super::BLOCKED_AFTER;

/// The shortest interval between two moves of an alarm that is set.
const MOVE_INTERVAL: Duration = Duration::from_millis(1);
/// The load is steady once it has had no gap of [`BLOCKED_AFTER`] for this long.
const STEADY_AFTER: Duration = Duration::from_millis(20);

/// The values of [`Slot::since`] that are not times.
const IDLE: u64 = 0;
const BLOCKED: u64 = u64::MAX;

/// The tasks in progress on the threads of one runtime. Its times are microseconds since `origin`, from 1 on.
pub(super) struct Polls {
    origin: Instant,
    alarm: Alarm,
    /// A task that begins before this time relies on the alarm as it is. It is 0 while the alarm is not set or is being
    /// moved, so that either the mover sees the task's slot, or the task moves the alarm itself.
    covered_until: AtomicU64,
    is_steady: AtomicBool,
    /// Changes only under the lock of `state`.
    blocked_threads: AtomicUsize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    slots: Vec<Arc<Slot>>,
    alarm_at: Option<u64>,
    /// Whether the alarm must stay expired until the next check.
    is_check_requested: bool,
    is_rescue_requested: bool,
    /// When a task last moved the alarm, and when the load last had a gap.
    last_begin: u64,
    loaded_since: u64,
}

/// One thread's state, in its own cache line.
#[repr(align(64))]
struct Slot {
    /// When the thread's task began, or [`IDLE`] or [`BLOCKED`].
    since: AtomicU64,
    thread: ThreadState,
}

/// The result of a check of the tasks that are older than [`BLOCKED_AFTER`].
#[derive(Default)]
pub(super) struct Overdue {
    /// Whether connections may be stuck behind a thread.
    pub(super) needs_rescue: bool,
    /// Whether a thread computes or waits for a core, so that another thread would not help.
    pub(super) is_any_runnable: bool,
}

impl Polls {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self {
            origin: Instant::now(),
            alarm: Alarm::new()?,
            covered_until: AtomicU64::new(0),
            is_steady: AtomicBool::new(false),
            blocked_threads: AtomicUsize::new(0),
            state: Mutex::default(),
        })
    }

    pub(super) fn blocked_threads(&self) -> usize {
        self.blocked_threads.load(Ordering::Relaxed)
    }

    /// Blocks until the next check is due.
    pub(super) fn wait(&self) {
        self.alarm.wait();
    }

    /// Makes [`Self::wait`] return.
    pub(super) fn request_check(&self) {
        let mut state = self.state.lock();
        state.is_check_requested = true;
        self.alarm.set(Some(Duration::ZERO));
    }

    /// Makes the next check report that connections may be stuck.
    pub(super) fn request_rescue(&self) {
        self.state.lock().is_rescue_requested = true;
        self.request_check();
    }

    /// Marks the overdue threads as blocked, and sets the alarm for the others.
    pub(super) fn check(&self, now: Instant) -> Overdue {
        let (now, mut overdue) = (self.time(now), Overdue::default());
        // Reading a thread's state takes long, and the network threads need this lock.
        let slots = self.state.lock().slots.clone();
        for slot in slots {
            let Some(since) = slot.running_since() else { continue };
            if now < since + micros(BLOCKED_AFTER) {
                continue;
            }
            if slot.thread.is_runnable() == Some(true) {
                // Check it again later: it may still block.
                overdue.is_any_runnable |= slot.replace(since, now);
                continue;
            }
            let _state = self.state.lock();
            if slot.replace(since, BLOCKED) {
                self.blocked_threads.fetch_add(1, Ordering::Relaxed);
                overdue.needs_rescue = true;
            }
        }
        let mut state = self.state.lock();
        overdue.needs_rescue |= std::mem::take(&mut state.is_rescue_requested);
        state.alarm_at = None;
        state.is_check_requested = false;
        self.move_alarm(&mut state, now);
        overdue
    }

    fn on_begin(&self, now: u64) {
        let mut state = self.state.lock();
        if now >= state.last_begin + micros(BLOCKED_AFTER) {
            state.loaded_since = now;
        }
        state.last_begin = state.last_begin.max(now);
        let is_steady = now >= state.loaded_since + micros(STEADY_AFTER);
        self.is_steady.store(is_steady, Ordering::Relaxed);
        self.move_alarm(&mut state, now);
    }

    /// Sets the alarm for the oldest task, or cancels it if there is none.
    fn move_alarm(&self, state: &mut State, now: u64) {
        if state.is_check_requested {
            return;
        }
        self.covered_until.store(0, Ordering::SeqCst);
        let oldest = state.slots.iter().filter_map(|slot| slot.running_since()).min();
        let alarm_at = oldest.map(|since| since + micros(BLOCKED_AFTER));
        if alarm_at != state.alarm_at {
            self.alarm.set(alarm_at.map(|at| Duration::from_micros(at.saturating_sub(now))));
            state.alarm_at = alarm_at;
        }
        if alarm_at.is_some() {
            self.covered_until.store(now + micros(MOVE_INTERVAL), Ordering::SeqCst);
        }
    }

    fn time(&self, instant: Instant) -> u64 {
        micros(instant.saturating_duration_since(self.origin)) + 1
    }
}

impl Slot {
    fn running_since(&self) -> Option<u64> {
        let since = self.since.load(Ordering::SeqCst);
        (since != IDLE && since != BLOCKED).then_some(since)
    }

    /// Changes the state unless the task that began at `since` has ended. Returns whether it did.
    fn replace(&self, since: u64, new: u64) -> bool {
        self.since.compare_exchange(since, new, Ordering::SeqCst, Ordering::SeqCst).is_ok()
    }
}

/// A thread's handle of its slot.
pub(super) struct WatchedThread {
    polls: Arc<Polls>,
    slot: Arc<Slot>,
}

impl WatchedThread {
    pub(super) fn register(polls: &Arc<Polls>) -> Self {
        let slot = Arc::new(Slot {
            since: AtomicU64::new(IDLE),
            thread: ThreadState::of_current_thread(),
        });
        polls.state.lock().slots.push(Arc::clone(&slot));
        Self { polls: Arc::clone(polls), slot }
    }

    pub(super) fn begin(&self, now: Instant) {
        let now = self.polls.time(now);
        self.slot.since.store(now, Ordering::SeqCst);
        if now >= self.polls.covered_until.load(Ordering::SeqCst) {
            self.polls.on_begin(now);
        }
    }

    /// Has the connections rescued again if this thread counts as blocked. It has resumed, but may block once more.
    pub(super) fn after_wakeup(&self) {
        if self.slot.since.load(Ordering::SeqCst) == BLOCKED {
            self.polls.request_rescue();
        }
    }

    /// Ends the current task. Returns false if there is none.
    pub(super) fn end(&self) -> bool {
        let (polls, since) = (&self.polls, self.slot.since.swap(IDLE, Ordering::SeqCst));
        if since == BLOCKED {
            // The lock orders this after the check that has counted the thread.
            let state = polls.state.lock();
            polls.blocked_threads.fetch_sub(1, Ordering::Relaxed);
            drop(state);
            polls.request_check();
        } else if since != IDLE && !polls.is_steady.load(Ordering::Relaxed) {
            polls.move_alarm(&mut polls.state.lock(), polls.time(Instant::now()));
        }
        since != IDLE
    }
}

impl Drop for WatchedThread {
    fn drop(&mut self) {
        self.polls.state.lock().slots.retain(|slot| !Arc::ptr_eq(slot, &self.slot));
    }
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX / 2)
}
