//! The I/O limit that the cleaner threads share, and likewise the threads that move replicas.

use std::time::Duration;

use ottla_protocol::ids::Monotonic;
use parking_lot::Mutex;

/// The longest delay, which only keeps the arithmetic finite.
const DELAY_SECONDS_MAX: f64 = 1e9;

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
}

impl Throttle {
    /// Charges a step that began at `began`. Returns the time at which its worker may run the next one. A
    /// changed limit cancels the debt of earlier steps.
    pub(super) fn charge(&self, bytes: u64, bytes_per_second: f64, began: Monotonic) -> Monotonic {
        let mut state = self.state.lock();
        if state.bytes_per_second != bytes_per_second {
            *state = State { bytes_per_second, paid_until: began };
        }
        let seconds = (bytes as f64 / bytes_per_second.max(1.0)).min(DELAY_SECONDS_MAX);
        state.paid_until = state.paid_until.max(began).plus(Duration::from_secs_f64(seconds));
        state.paid_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_steps_add_up_and_idle_time_earns_no_credit() {
        let (throttle, at) = (Throttle::default(), |ms| Monotonic(0).plus_millis(ms));
        assert_eq!(throttle.charge(500, 1000.0, at(0)), at(500));
        assert_eq!(throttle.charge(500, 1000.0, at(0)), at(1000));
        assert_eq!(throttle.charge(250, 1000.0, at(9000)), at(9250));
        assert_eq!(throttle.charge(250, f64::INFINITY, at(9000)), at(9000));
    }
}
