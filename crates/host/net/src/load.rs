//! Measures a thread's connection load, by which `task.rs` decides whether to wake other threads.

use std::cell::Cell;
use std::time::{Duration, Instant};

/// No connection queues behind one whose last poll took longer. Waking a thread costs tens of microseconds.
const POLL_MAX: Duration = Duration::from_micros(200);
/// After this time the rest of a queue is given to the runtime.
const QUEUE_TIME_MAX: Duration = Duration::from_micros(400);
/// A thread is busy if it polled connections for [`BUSY_PERCENT`] of the last such time.
const WINDOW: Duration = Duration::from_millis(10);
const BUSY_PERCENT: u32 = 75;

thread_local! {
    static LOAD: Cell<Option<Load>> = const { Cell::new(None) };
}

/// Times the polls that one task makes. The end of one poll is the start of the next, so each costs one clock read.
pub(crate) struct Stopwatch {
    started: Instant,
    lap: Instant,
    lap_was_short: bool,
}

#[derive(Clone, Copy)]
struct Load {
    /// When the window began, and the time of the polls in it.
    since: Instant,
    worked: Duration,
    /// Whether the thread was busy in the previous window.
    is_busy: bool,
}

/// Whether this thread had hardly any pause lately.
pub(crate) fn is_busy() -> bool {
    LOAD.get().is_some_and(|load| load.is_busy)
}

impl Stopwatch {
    pub(crate) fn start() -> Self {
        let now = Instant::now();
        Self { started: now, lap: now, lap_was_short: true }
    }

    /// When the current poll began.
    pub(crate) fn lap_start(&self) -> Instant {
        self.lap
    }

    /// Ends the time of one poll, and returns the current time.
    pub(crate) fn end_lap(&mut self) -> Instant {
        let began = std::mem::replace(&mut self.lap, Instant::now());
        let took = self.lap - began;
        LOAD.set(Some(LOAD.get().unwrap_or(Load::new(began)).with_poll(took, self.lap)));
        self.lap_was_short = took <= POLL_MAX;
        self.lap
    }

    /// Whether others may queue behind the connection whose poll has just ended.
    pub(crate) fn lap_was_short(&self) -> bool {
        self.lap_was_short
    }

    /// Whether another connection of the queue may be polled.
    pub(crate) fn has_time(&self) -> bool {
        self.lap - self.started <= QUEUE_TIME_MAX
    }
}

impl Load {
    const fn new(since: Instant) -> Self {
        Self { since, worked: Duration::ZERO, is_busy: false }
    }

    fn with_poll(self, took: Duration, now: Instant) -> Self {
        let (worked, passed) = (self.worked + took, now - self.since);
        if passed < WINDOW {
            return Self { worked, ..self };
        }
        Self { is_busy: worked * 100 >= passed * BUSY_PERCENT, ..Self::new(now) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_is_busy_while_it_has_hardly_any_pause() {
        let mut now = Instant::now();
        let mut load = Load::new(now);
        // Polls of 50 µs.
        for (polls, pause_us, is_busy) in
            [(300, 50, false), (20, 0, false), (500, 5, true), (1, 1_000_000, false)]
        {
            for _ in 0..polls {
                now += Duration::from_micros(50 + pause_us);
                load = load.with_poll(Duration::from_micros(50), now);
            }
            assert_eq!(load.is_busy, is_busy, "{polls} polls, {pause_us} µs apart");
        }
    }
}
