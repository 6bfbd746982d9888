//! Measures how long a connection keeps a network thread from serving the others.
//!
//! A timer that probes the event loop would wake an idle node, and could not name the listener. So each
//! connection times its own polls, without the time in [`run_blocking`].

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::sync::Semaphore;

/// Shorter polls are not counted, so that they write to no shared counter.
const DELAY_MIN: Duration = Duration::from_millis(1);
/// The upper bounds of the histogram's buckets, in seconds.
const BOUNDS: [f64; 6] = [0.005, 0.025, 0.1, 0.5, 2.5, f64::INFINITY];

/// The slots of [`run_blocking`].
static COMPUTATIONS: Semaphore = Semaphore::const_new(48);

thread_local! {
    /// The time that this thread has spent in [`run_blocking`].
    static HANDED_OVER: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// A histogram of the polls in which a connection occupied a network thread for at least a millisecond.
#[derive(Debug, Default)]
pub struct EventLoopDelays {
    buckets: [AtomicU64; BOUNDS.len()],
    sum_us: AtomicU64,
}

/// Measures one poll of a connection on a network thread.
pub(crate) struct PollTimer {
    started: Instant,
    handed_over: Duration,
}

/// Runs a long computation of a connection. Another thread takes over this thread's other connections meanwhile.
///
/// Beyond 48 computations at a time, no other thread takes over, which limits their memory.
pub fn run_blocking(work: impl FnOnce()) {
    let Ok(_slot) = COMPUTATIONS.try_acquire() else { return work() };
    let PollTimer { started, handed_over } = PollTimer::start(Instant::now());
    crate::task::run_blocking(work);
    HANDED_OVER.set(handed_over + started.elapsed());
}

impl PollTimer {
    pub(crate) fn start(now: Instant) -> Self {
        Self { started: now, handed_over: HANDED_OVER.get() }
    }

    /// Stops the timer. Returns the delay if it is long enough to count.
    pub(crate) fn end(self, now: Instant, delays: &EventLoopDelays) -> Option<Duration> {
        let delay =
            (now - self.started).saturating_sub(HANDED_OVER.get().saturating_sub(self.handed_over));
        if delay < DELAY_MIN {
            return None;
        }
        let bucket = BOUNDS.partition_point(|bound| *bound < delay.as_secs_f64());
        delays.buckets.get(bucket)?.fetch_add(1, Ordering::Relaxed);
        delays.sum_us.fetch_add(u64::try_from(delay.as_micros()).ok()?, Ordering::Relaxed);
        Some(delay)
    }
}

impl EventLoopDelays {
    /// Returns each upper bound in seconds with the number of delays up to it. The last bound is infinite.
    pub fn cumulative(&self) -> impl Iterator<Item = (f64, u64)> {
        BOUNDS.into_iter().zip(&self.buckets).scan(0, |count, (bound, bucket)| {
            *count += bucket.load(Ordering::Relaxed);
            Some((bound, *count))
        })
    }

    /// Returns the total of the counted delays.
    #[must_use]
    pub fn sum(&self) -> Duration {
        Duration::from_micros(self.sum_us.load(Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_long_turns_on_the_event_loop_count() {
        let (delays, now) = (EventLoopDelays::default(), Instant::now());
        let timer = PollTimer::start(now);
        run_blocking(|| std::thread::sleep(Duration::from_millis(5)));
        assert_eq!(timer.end(now + Duration::from_millis(5), &delays), None);
        for micros in [999, 1_000, 30_000, 9_000_000] {
            PollTimer::start(now).end(now + Duration::from_micros(micros), &delays);
        }
        let counts: Vec<_> = delays.cumulative().map(|(_, count)| count).collect();
        assert_eq!((counts, delays.sum().as_millis()), (vec![1, 1, 2, 2, 2, 3], 9_031));
    }
}
