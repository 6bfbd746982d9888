//! Decides how urgently a queued block is needed, so that memory is shared between requests, not partitions.
//!
//! A request that returns remote records of one partition can wait for the others. Its downloads evict nothing
//! that is unread, which would often be its own blocks. Only a request that gets nothing may do that.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ottla_protocol::ids::Monotonic;
use ottla_runtime::wait::Waiter;

/// How long a request has to find records in its other partitions before it counts as blocked.
const DECISION_DELAY: Duration = Duration::from_millis(10);
/// How long a request is blocked before it may take the blocks of other blocked requests.
const STARVATION: Duration = Duration::from_secs(5);
/// How long after its last poll a reader that got other records counts as absent.
const ABSENCE: Duration = Duration::from_secs(1);
/// More than the polls that run at the same time.
const SERVED_MAX: usize = 64;

/// The classes of queued downloads, in the order in which they start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Urgency {
    Starving,
    Blocked,
    /// The request counts as blocked from this time on, unless it gets other records.
    Undecided(Monotonic),
    /// The request got other records.
    Deferred,
    ReadAhead,
    /// Deferred, and the reader has not returned. The download only keeps its place.
    Dormant,
}

/// The poll that waits for a download and has got no records. A waiter identifies one poll of a request.
#[derive(Default)]
pub(super) struct Unserved(Option<(Monotonic, Weak<Waiter>)>);

/// The latest polls that got records.
#[derive(Default)]
pub(super) struct Served(VecDeque<Weak<Waiter>>);

impl Unserved {
    /// Replaces the poll, but keeps the time at which the wait began.
    pub(super) fn set(&mut self, waiter: &Arc<Waiter>, now: Monotonic) {
        let since = self.0.as_ref().map_or(now, |(since, _)| *since);
        self.0 = Some((since, Arc::downgrade(waiter)));
    }

    /// Ends the wait if it is that of `waiter`, and returns whether it was.
    pub(super) fn clear(&mut self, waiter: &Arc<Waiter>) -> bool {
        self.0.take_if(|(_, own)| is_same(own, waiter)).is_some()
    }

    /// Returns the urgency of a download that a reader last requested at `polled_at`.
    pub(super) fn urgency(&self, polled_at: Monotonic, now: Monotonic) -> Urgency {
        match self.0 {
            Some((since, _)) if now.since(since) >= STARVATION => Urgency::Starving,
            Some((since, _)) if now.since(since) >= DECISION_DELAY => Urgency::Blocked,
            Some((since, _)) => Urgency::Undecided(since.plus(DECISION_DELAY)),
            None if now.since(polled_at) < ABSENCE => Urgency::Deferred,
            None => Urgency::Dormant,
        }
    }
}

impl Served {
    pub(super) fn contains(&self, waiter: &Arc<Waiter>) -> bool {
        self.0.iter().any(|served| is_same(served, waiter))
    }

    /// Adds a poll, and returns whether it is new.
    pub(super) fn insert(&mut self, waiter: &Arc<Waiter>) -> bool {
        let is_new = !self.contains(waiter);
        if is_new {
            self.0.push_front(Arc::downgrade(waiter));
            self.0.truncate(SERVED_MAX);
        }
        is_new
    }
}

fn is_same(known: &Weak<Waiter>, waiter: &Arc<Waiter>) -> bool {
    std::ptr::eq(known.as_ptr(), Arc::as_ptr(waiter))
}
