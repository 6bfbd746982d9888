//! The I/O limit that the cleaner threads share, and likewise the threads that move replicas.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_locks::Mutex;
use ottla_protocol::ids::Monotonic;

/// The longest delay, which only keeps the arithmetic finite.
const DELAY_SECONDS_MAX: f64 = 1e9;
/// A worker wakes at least this often, to notice a changed limit or canceled work.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Spreads the steps of any number of workers over time. Idle time earns no credit.
#[derive(Default)]
pub(super) struct Throttle {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    bytes_per_second: f64,
    /// The time by which the limit allows all charged bytes.
    paid_until: Monotonic,
    /// When each worker may run its next step.
    due: BTreeMap<usize, Monotonic>,
}

impl Throttle {
    /// Charges a worker's step that began at `began`. Returns when the worker should call [`Self::pause`].
    pub(super) fn charge(&self, worker: usize, bytes: u64, began: Monotonic) -> Monotonic {
        let mut state = self.state.lock();
        let seconds = (bytes as f64 / state.bytes_per_second.max(1.0)).min(DELAY_SECONDS_MAX);
        let due = state.paid_until.max(began).plus(Duration::from_secs_f64(seconds));
        state.paid_until = due;
        state.due.insert(worker, due);
        due.min(began.plus(PAUSE_MAX))
    }

    /// Returns when the worker should call again, or `None` if it may run a step now. A changed limit cancels
    /// the debt of earlier steps.
    pub(super) fn pause(
        &self,
        worker: usize,
        bytes_per_second: f64,
        now: Monotonic,
    ) -> Option<Monotonic> {
        let mut state = self.state.lock();
        if state.bytes_per_second != bytes_per_second {
            *state = State { bytes_per_second, ..State::default() };
        }
        // Timers count whole milliseconds.
        let due = state.due.get(&worker).copied().filter(|due| *due > now.plus_millis(1))?;
        Some(due.min(now.plus(PAUSE_MAX)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_steps_add_up_and_idle_time_earns_no_credit() {
        let (throttle, at) = (Throttle::default(), |ms| Monotonic(0).plus_millis(ms));
        assert_eq!(throttle.pause(0, 1000.0, at(0)), None);
        assert_eq!(throttle.charge(0, 500, at(0)), at(500));
        assert_eq!(throttle.charge(1, 500, at(0)), at(1000));
        assert_eq!(throttle.charge(0, 250, at(9000)), at(9250));
        assert_eq!(throttle.pause(0, f64::INFINITY, at(9000)), None);
        assert_eq!(throttle.charge(0, 250, at(9000)), at(9000));
    }
}
