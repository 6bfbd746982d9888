//! The fetch times of a follower for the partitions that its fetch session skips.
//!
//! Kafka reads every partition of a session for every request, and so renews the time at which the follower was
//! caught up. Here a request skips the partitions that have not changed since the follower caught up, and only
//! stores its time, once for all of them. The ISR check reads that time.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use ottla_protocol::ids::Monotonic;

/// The time of a fetch session's latest request.
#[derive(Debug, Default)]
pub struct SessionTime {
    latest: AtomicU64,
    is_overwritten: AtomicBool,
}

impl SessionTime {
    /// Records a request. First [stop](IdleFetches::stop) the partitions that it does not skip.
    pub fn advance(&self, now: Monotonic) {
        self.latest.store(now.0, Ordering::Release);
    }

    /// Whether, since the last call, a fetch outside the session has replaced a position that the session reported.
    /// That fetch may be an older one that the network delayed, so the next request must skip nothing.
    pub fn take_overwritten(&self) -> bool {
        self.is_overwritten.swap(false, Ordering::AcqRel)
    }
}

/// The requests of a session that count as fetches at the log end of one partition.
#[derive(Debug)]
pub struct IdleFetches {
    session: Arc<SessionTime>,
    /// No later request counts.
    until: AtomicU64,
}

impl IdleFetches {
    /// Creates the state of a partition for which no request counts yet.
    #[must_use]
    pub fn new(session: &Arc<SessionTime>) -> Arc<Self> {
        Arc::new(Self { session: Arc::clone(session), until: AtomicU64::new(0) })
    }

    /// Counts the current request, which found the follower at the log end, and the following ones.
    pub fn start(&self) {
        self.until.store(u64::MAX, Ordering::Release);
    }

    /// Counts no further request: the partition has changed, or has left the session.
    pub fn stop(&self) {
        self.until.store(self.latest().0, Ordering::Release);
    }

    /// See [`SessionTime::take_overwritten`]. A partition that rejoins its session, as after an fsync, does not count.
    pub(super) fn on_replaced(&self, successor: Option<&Arc<Self>>) {
        if successor.is_none_or(|next| !Arc::ptr_eq(&next.session, &self.session)) {
            self.session.is_overwritten.store(true, Ordering::Release);
        }
    }

    /// Returns the time of the latest request that counts, or 0.
    #[must_use]
    pub fn latest(&self) -> Monotonic {
        // In this order, a reader that sees a request also sees what the request stopped.
        let requested = self.session.latest.load(Ordering::Acquire);
        Monotonic(requested.min(self.until.load(Ordering::Acquire)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_fetch_outside_the_session_overwrites_its_position() {
        let (session, other) = (Arc::new(SessionTime::default()), Arc::new(SessionTime::default()));
        for (successor, want) in [(Some(&other), true), (Some(&session), false), (None, true)] {
            IdleFetches::new(&session).on_replaced(successor.map(IdleFetches::new).as_ref());
            assert_eq!(session.take_overwritten(), want);
        }
    }
}
