//! Keeps one worker of the runtime out of service until others are blocked.
//!
//! Tokio cannot add a worker, or take one from a thread that has blocked without notice. So the runtime has one more
//! than it needs, and a task occupies that one by sleeping on its thread.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

#[derive(Default)]
pub(super) struct Spare {
    state: Mutex<State>,
    changed: Condvar,
    is_held: AtomicBool,
}

#[derive(Default)]
struct State {
    /// Whether the worker must run.
    is_released: bool,
    is_closed: bool,
    /// Whether a task is in [`Spare::hold`], or is about to be.
    has_holder: bool,
    held_time: Duration,
}

impl Spare {
    /// Asks for the worker to be held. Returns true if the caller must spawn a task that calls [`Self::hold`].
    pub(super) fn request_hold(&self) -> bool {
        let mut state = self.state.lock();
        state.is_released = false;
        !std::mem::replace(&mut state.has_holder, true)
    }

    pub(super) fn is_held(&self) -> bool {
        self.is_held.load(Ordering::Relaxed)
    }

    pub(super) fn release(&self) {
        self.state.lock().is_released = true;
        self.changed.notify_one();
    }

    /// Releases the worker for good.
    pub(super) fn close(&self) {
        self.state.lock().is_closed = true;
        self.changed.notify_one();
    }

    /// Occupies the calling worker until it is released.
    pub(super) fn hold(&self) {
        // No other worker can steal the task that was scheduled last on this one. The first empty task takes that place,
        // and the second one wakes another worker, which steals the rest and polls the sockets.
        for _ in 0..2 {
            tokio::spawn(async {});
        }
        let (started, mut state) = (Instant::now(), self.state.lock());
        while !state.is_released && !state.is_closed {
            self.is_held.store(true, Ordering::Relaxed);
            self.changed.wait(&mut state);
        }
        self.is_held.store(false, Ordering::Relaxed);
        state.has_holder = false;
        state.held_time += started.elapsed();
    }

    /// Returns the total time of the holds that have ended.
    pub(super) fn held_time(&self) -> Duration {
        self.state.lock().held_time
    }
}
