//! A timer that other threads can move, and the scheduling state of other threads.

use std::io;
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// A timer that one thread waits for. Other threads can move it, which briefly wakes that thread.
#[derive(Debug, Default)]
pub struct Alarm {
    expires: Mutex<Option<Instant>>,
    changed: Condvar,
}

impl Alarm {
    /// Creates an alarm that is not set.
    ///
    /// # Errors
    /// None in this implementation.
    pub fn new() -> io::Result<Self> {
        Ok(Self::default())
    }

    /// Makes the alarm expire after `delay`, or cancels it.
    pub fn set(&self, delay: Option<Duration>) {
        let expires = delay.and_then(|delay| Instant::now().checked_add(delay));
        *self.expires.lock().unwrap_or_else(PoisonError::into_inner) = expires;
        if expires.is_some() {
            self.changed.notify_one();
        }
    }

    /// Blocks until the alarm expires.
    pub fn wait(&self) {
        let mut expires = self.expires.lock().unwrap_or_else(PoisonError::into_inner);
        loop {
            let Some(at) = *expires else {
                expires = self.changed.wait(expires).unwrap_or_else(PoisonError::into_inner);
                continue;
            };
            let left = at.saturating_duration_since(Instant::now());
            if left.is_zero() {
                *expires = None;
                return;
            }
            let woken = self.changed.wait_timeout(expires, left);
            expires = woken.unwrap_or_else(PoisonError::into_inner).0;
        }
    }
}

/// Would let other threads read the scheduling state of one thread.
#[derive(Debug)]
pub struct ThreadState;

impl ThreadState {
    /// Returns the state of the calling thread.
    #[must_use]
    pub const fn of_current_thread() -> Self {
        Self
    }

    /// Whether the thread is running or waits for a core: unknown.
    #[must_use]
    pub const fn is_runnable(&self) -> Option<bool> {
        None
    }
}
