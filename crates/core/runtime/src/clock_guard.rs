//! Decides whether this node's wall clock may delete data. Kafka has no counterpart.
//!
//! Followers adopt their leader's log start offset, so one clock that is ahead would empty every replica. Expiry by
//! time is therefore suspended for an hour after the wall clock has jumped ahead, and while most nodes find it ahead.
//! A real correction, or a machine that has slept, thus deletes an hour late.

use std::time::Duration;

use ottla_locks::Mutex;
use ottla_protocol::ids::{Monotonic, Now, Timestamp};

/// The smallest lead that suspends expiry.
const LEAD_MIN_MS: i64 = 10 * 60_000;

/// The running time for which a jump suspends expiry.
const HOLD: Duration = Duration::from_hours(1);

/// How long the majority's time counts after the controller has last sent it. That bridges a change of controller.
const MAJORITY_AGE_MAX: Duration = Duration::from_mins(5);

/// Why expiry by time is suspended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClockDoubt {
    /// The wall clock has gained on the monotonic clock within the last hour of running time.
    Jumped,
    /// The wall clock is this far ahead of the clocks of most nodes.
    AheadOfMajority(Duration),
}

/// Watches the wall clock. Each question also examines the reading that it is asked about.
#[derive(Debug, Default)]
pub struct ClockGuard(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The smallest [`origin_ms`] since the last jump.
    origin_ms: Option<i64>,
    held_until: Monotonic,
    /// The majority's time, and when it arrived.
    majority: Option<Now>,
}

impl ClockGuard {
    /// Returns the reason to distrust `now.wall`, if there is one.
    pub fn doubt(&self, now: Now) -> Option<ClockDoubt> {
        let mut state = self.0.lock();
        state.observe(now);
        if let Some(lead) = state.lead_on_majority(now) {
            return Some(ClockDoubt::AheadOfMajority(lead));
        }
        (now.monotonic < state.held_until).then_some(ClockDoubt::Jumped)
    }

    /// Whether nothing may be deleted because of its age at `now`.
    pub fn suspends_expiry(&self, now: Now) -> bool {
        self.doubt(now).is_some()
    }

    /// Returns the time to compare with expiry times: `now.wall`, or one at which nothing has expired.
    pub fn expiry_time(&self, now: Now) -> Timestamp {
        if self.suspends_expiry(now) { Timestamp(0) } else { now.wall }
    }

    /// Returns the rest of the hold after a jump. The node stores it, for [`Self::resume_hold`] after a restart.
    pub fn remaining_hold(&self, now: Now) -> Duration {
        let mut state = self.0.lock();
        state.observe(now);
        state.held_until.since(now.monotonic)
    }

    /// Continues the hold of the previous process, and takes the first reading of the clock.
    pub fn resume_hold(&self, remaining: Duration, now: Now) {
        let mut state = self.0.lock();
        state.observe(now);
        state.held_until = state.held_until.max(now.monotonic.plus(remaining.min(HOLD)));
    }

    /// Records the time that no clock of a majority of the nodes has passed.
    pub fn set_majority(&self, wall: Timestamp, now: Monotonic) {
        self.0.lock().majority = Some(Now { monotonic: now, wall });
    }
}

impl State {
    fn observe(&mut self, now: Now) {
        let current = origin_ms(now);
        let smallest = self.origin_ms.map_or(current, |known| known.min(current));
        let has_jumped = current.saturating_sub(smallest) >= LEAD_MIN_MS;
        if has_jumped {
            self.held_until = now.monotonic.plus(HOLD);
        }
        self.origin_ms = Some(if has_jumped { current } else { smallest });
    }

    fn lead_on_majority(&self, now: Now) -> Option<Duration> {
        let majority = self.majority?;
        let is_current = now.monotonic.since(majority.monotonic) <= MAJORITY_AGE_MAX;
        let lead_ms = origin_ms(now).saturating_sub(origin_ms(majority));
        (is_current && lead_ms >= LEAD_MIN_MS)
            .then(|| Duration::from_millis(lead_ms.unsigned_abs()))
    }
}

/// Returns the wall time of the monotonic clock's zero. Only a step of the wall clock changes it.
fn origin_ms(now: Now) -> i64 {
    let running_ms = i64::try_from(now.monotonic.since(Monotonic(0)).as_millis());
    now.wall.0.saturating_sub(running_ms.unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: i64 = 60_000;
    const START: i64 = 1_800_000_000_000;

    /// The clocks after `minutes` of running time, with a wall clock that is `lead` minutes ahead.
    fn at(minutes: i64, lead: i64) -> Now {
        let monotonic = Monotonic(0).plus_millis(minutes * MINUTE);
        Now { monotonic, wall: Timestamp(START + (minutes + lead) * MINUTE) }
    }

    #[test]
    fn a_gain_of_ten_minutes_suspends_expiry_for_an_hour() {
        let guard = ClockGuard::default();
        assert_eq!([at(0, 0), at(500, 0), at(501, 9)].map(|now| guard.doubt(now)), [None; 3]);
        assert_eq!(guard.doubt(at(502, 10)), Some(ClockDoubt::Jumped));
        assert_eq!(guard.expiry_time(at(561, 10)), Timestamp(0));
        assert_eq!(guard.expiry_time(at(562, 10)), at(562, 10).wall);
        assert_eq!(
            guard.doubt(at(563, -500)),
            None,
            "a clock that is behind deletes nothing early"
        );
    }

    #[test]
    fn a_restart_neither_starts_nor_clears_the_hold() {
        let guard = ClockGuard::default();
        guard.resume_hold(Duration::ZERO, at(0, 9000));
        assert_eq!(guard.remaining_hold(at(1, 9000)), Duration::ZERO);
        assert_eq!(guard.remaining_hold(at(2, 9010)), HOLD);
        let restarted = ClockGuard::default();
        restarted.resume_hold(guard.remaining_hold(at(22, 9010)), at(0, 0));
        assert!(restarted.suspends_expiry(at(39, 0)));
        assert!(!restarted.suspends_expiry(at(40, 0)));
    }

    #[test]
    fn a_majority_suspends_expiry_only_while_it_finds_the_clock_ahead() {
        let guard = ClockGuard::default();
        guard.set_majority(at(0, 0).wall, at(0, 0).monotonic);
        let ahead = ClockDoubt::AheadOfMajority(Duration::from_mins(30));
        assert_eq!(guard.doubt(at(5, 30)), Some(ahead));
        assert_eq!(guard.doubt(at(6, 30)), None, "the majority is gone");
        guard.set_majority(at(7, 0).wall, at(7, 0).monotonic);
        assert_eq!(guard.doubt(at(7, 30)), Some(ahead));
        assert_eq!(guard.doubt(at(7, 0)), None, "the clock is corrected");
    }
}
