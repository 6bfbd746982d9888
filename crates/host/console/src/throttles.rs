//! The users whom a broker has throttled for producing. A broker throttles by pausing a connection, and each request of the
//! console has a new one.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::ids::Monotonic;
use parking_lot::Mutex;

/// The end of each current throttle, by principal.
#[derive(Default)]
pub(crate) struct Throttles(Mutex<BTreeMap<String, Monotonic>>);

impl Throttles {
    /// Notes the throttle time of a Produce response, and drops the throttles that have ended.
    pub(crate) fn record(&self, principal: &str, throttle_time_ms: i32, now: Monotonic) {
        let mut ends = self.0.lock();
        let end = ends.entry(principal.to_owned()).or_insert(now);
        *end = now.plus_millis(throttle_time_ms.into()).max(*end);
        ends.retain(|_, end| *end > now);
    }

    /// How long the principal is still throttled, if it is.
    pub(crate) fn remaining(&self, principal: &str, now: Monotonic) -> Option<Duration> {
        self.0.lock().get(principal).filter(|end| **end > now).map(|end| end.since(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_throttle_applies_to_its_principal_until_it_ends() {
        let (throttles, at) = (Throttles::default(), |millis| Monotonic(0).plus_millis(millis));
        throttles.record("a", 100, at(0));
        throttles.record("a", 0, at(10));
        assert_eq!(throttles.remaining("a", at(40)), Some(Duration::from_millis(60)));
        assert_eq!(
            [throttles.remaining("b", at(40)), throttles.remaining("a", at(100))],
            [None; 2]
        );
        throttles.record("b", 0, at(100));
        assert!(throttles.0.lock().is_empty());
    }
}
