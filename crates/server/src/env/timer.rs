//! A thread that calls one part of [`Broker::tick`] when something is due.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::{Duration, Instant};

use ottla_broker::Broker;
use ottla_protocol::ids::Monotonic;
use parking_lot::{Condvar, Mutex};

use crate::env::clock::Clock;
use crate::env::job_queues::fatal_exit;

/// When to call next, shared with those who ask for an earlier call.
pub(crate) struct Timer {
    name: &'static str,
    tick: fn(&Broker) -> Monotonic,
    clock: Clock,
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
    pub(crate) fn new(name: &'static str, tick: fn(&Broker) -> Monotonic, clock: Clock) -> Self {
        let state =
            State { next: Monotonic::NEVER, ticking_since: None, is_stopped: false, thread: None };
        Self { name, tick, clock, state: Mutex::new(state), changed: Condvar::new() }
    }

    /// Asks for a call at `at` or earlier.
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

    /// Starts the thread.
    pub(crate) fn start(self: &Arc<Self>, broker: &Arc<Broker>) -> std::io::Result<()> {
        let (timer, broker) = (Arc::clone(self), Arc::downgrade(broker));
        let builder = thread::Builder::new().name(self.name.to_owned()).stack_size(1 << 20);
        let thread = builder.spawn(move || timer.run(&broker))?;
        self.state.lock().thread = Some(thread);
        Ok(())
    }

    /// Ends the thread.
    pub(crate) fn stop(&self) {
        let thread = {
            let mut state = self.state.lock();
            state.is_stopped = true;
            state.thread.take()
        };
        self.changed.notify_all();
        if let Some(thread) = thread {
            // It cannot have panicked: that ends the process.
            let _ = thread.join();
        }
    }

    fn run(&self, broker: &Weak<Broker>) {
        while self.wait() {
            let Some(broker) = broker.upgrade() else { return };
            match catch_unwind(AssertUnwindSafe(|| (self.tick)(&broker))) {
                Ok(next) => self.schedule(next),
                Err(_) => fatal_exit("internal error in the timer thread"),
            }
        }
    }

    /// Waits until a call is due; false when stopped.
    fn wait(&self) -> bool {
        let mut state = self.state.lock();
        state.ticking_since = None;
        loop {
            if state.is_stopped {
                return false;
            }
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
    }
}
