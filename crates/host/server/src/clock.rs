//! The system's monotonic and wall clocks.

use std::time::{Duration, Instant, SystemTime};

use ottla_protocol::ids::{Monotonic, Now, Timestamp};

/// Reads the monotonic and wall clocks. Monotonic time counts from [`Clock::start`].
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    zero: Instant,
}

impl Clock {
    /// Creates a clock whose monotonic time is zero now.
    #[must_use]
    pub fn start() -> Self {
        Self { zero: Instant::now() }
    }

    /// The current monotonic and wall time.
    #[must_use]
    pub(crate) fn now(&self) -> Now {
        self.at(Instant::now())
    }

    /// The current wall time, paired with the monotonic time of an `instant` that the caller has already
    /// read.
    #[must_use]
    pub fn at(&self, instant: Instant) -> Now {
        Now { monotonic: self.monotonic(instant), wall: wall_time() }
    }

    /// Converts an instant to the broker's monotonic time.
    #[must_use]
    pub(crate) fn monotonic(&self, instant: Instant) -> Monotonic {
        Monotonic::default().plus(instant.saturating_duration_since(self.zero))
    }

    /// Converts a monotonic time to an instant; `None` for [`Monotonic::NEVER`] and on overflow. A thread
    /// that sleeps until the instant never wakes before `at`.
    #[must_use]
    pub(crate) fn instant(&self, at: Monotonic) -> Option<Instant> {
        match at {
            Monotonic::NEVER => None,
            Monotonic(micros) => self.zero.checked_add(Duration::from_micros(micros)),
        }
    }
}

pub(crate) fn wall_time() -> Timestamp {
    let wall = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    Timestamp(i64::try_from(wall.as_millis()).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_instant_made_from_a_deadline_has_reached_it() {
        let clock = Clock::start();
        for micros in [0, 1, 999, 1_000_001] {
            let instant = clock.instant(Monotonic(micros)).unwrap();
            assert_eq!(clock.monotonic(instant), Monotonic(micros));
        }
        assert_eq!(clock.instant(Monotonic::NEVER), None);
    }
}
