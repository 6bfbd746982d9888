//! A thread that calls one part of [`Broker::tick`] when its next deadline is due.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::{Duration, Instant};

use ottla_broker::Broker;
use ottla_protocol::ids::Monotonic;
use parking_lot::{Condvar, Mutex};

use crate::clock::Clock;
use crate::fail_stop::FailStop;

thread_local! {
    static IS_TIMER_THREAD: Cell<bool> = const { Cell::new(false) };
}

pub(super) fn is_timer_thread() -> bool {
    IS_TIMER_THREAD.get()
}

/// A timer thread and its next deadline, which other threads can move earlier.
pub(crate) struct Timer {
    name: &'static str,
    tick: fn(&Broker) -> Monotonic,
    clock: Clock,
    fail_stop: FailStop,
    state: Mutex<State>,
    changed: Condvar,
}

struct State {
    next: Monotonic,
    /// When the tick in progress began.
    ticking_since: Option<Instant>,
    is_stopped: bool,
    thread: Option<thread::JoinHandle<()>>,
}

impl Timer {
    pub(crate) fn new(
        name: &'static str,
        tick: fn(&Broker) -> Monotonic,
        clock: Clock,
        fail_stop: FailStop,
    ) -> Self {
        let state =
            State { next: Monotonic::NEVER, ticking_since: None, is_stopped: false, thread: None };
        Self { name, tick, clock, fail_stop, state: Mutex::new(state), changed: Condvar::new() }
    }

    /// Requests a tick no later than `at`.
    pub(crate) fn schedule(&self, at: Monotonic) {
        let mut state = self.state.lock();
        if at < state.next {
            state.next = at;
            self.changed.notify_one();
        }
    }

    /// How long the tick in progress has been running.
    pub(crate) fn stall(&self) -> Duration {
        self.state.lock().ticking_since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    pub(crate) fn start(self: &Arc<Self>, broker: &Arc<Broker>) -> std::io::Result<()> {
        let (timer, broker) = (Arc::clone(self), Arc::downgrade(broker));
        let builder = thread::Builder::new().name(self.name.to_owned()).stack_size(1 << 20);
        let thread = builder.spawn(move || {
            ottla_platform::register_thread_heap();
            IS_TIMER_THREAD.set(true);
            timer.run(&broker);
        })?;
        self.state.lock().thread = Some(thread);
        Ok(())
    }

    /// Stops the thread after the tick in progress.
    pub(crate) fn stop(&self) {
        let thread = {
            let mut state = self.state.lock();
            state.is_stopped = true;
            state.thread.take()
        };
        self.changed.notify_all();
        if let Some(thread) = thread {
            // The thread cannot have panicked, because it catches the panics of a tick.
            let _ = thread.join();
        }
    }

    fn run(&self, broker: &Weak<Broker>) {
        while self.wait() && !self.fail_stop.has_ended() {
            let Some(broker) = broker.upgrade() else { return };
            match catch_unwind(AssertUnwindSafe(|| (self.tick)(&broker))) {
                Ok(next) => self.schedule(next),
                Err(_) => self.fail_stop.internal_error("internal error in the timer thread"),
            }
        }
    }

    /// Blocks until a tick is due. Returns false once the timer is stopped.
    fn wait(&self) -> bool {
        let mut state = self.state.lock();
        state.ticking_since = None;
        while !state.is_stopped {
            if state.next <= self.clock.now().monotonic {
                state.next = Monotonic::NEVER;
                state.ticking_since = Some(Instant::now());
                return true;
            }
            match self.clock.instant(state.next) {
                Some(instant) => {
                    self.changed.wait_until(&mut state, instant);
                }
                None => self.changed.wait(&mut state),
            }
        }
        false
    }
}
