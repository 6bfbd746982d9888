//! Deadlines as data: what has to happen in a shard when time passes.

use std::collections::{BTreeMap, BTreeSet};

use bytestring::ByteString;
use ottla_protocol::ids::Monotonic;

/// What happens at a deadline. There is at most one deadline per value.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    /// A member of a group (or an id handed out that nobody joined with) has been silent too long.
    Session { group: ByteString, member: ByteString },
    /// A member of a consumer group had to give partitions back by now.
    Revocation { group: ByteString, member: ByteString },
    /// The first members of a streams group get their tasks.
    FirstTasks(ByteString),
    /// A share group waits for the states of partitions.
    ShareStates(ByteString),
    /// A consumer group has become a classic one, whose members have yet to agree.
    Rebalance(ByteString),
    /// A consumer group was loaded with only classic members.
    Downgrade(ByteString),
    /// The join phase of a group ends, or its initial delay may end.
    Join(ByteString),
    /// Members that joined and did not sync are put out of the group.
    Sync(ByteString),
    /// Look for expired offsets.
    Cleanup,
    /// Go on deleting the offsets of topics that are gone.
    DeletedTopics,
}

/// The deadlines of one shard, by what happens at them.
#[derive(Debug)]
pub(crate) struct Timers<T> {
    queue: BTreeSet<(Monotonic, T)>,
    deadlines: BTreeMap<T, Deadline>,
}

#[derive(Debug, Clone, Copy)]
struct Deadline {
    at: Monotonic,
    /// Its place in the queue. One that was postponed moves when that time has come: most members are heard of
    /// many times before.
    queued: Monotonic,
}

impl<T> Default for Timers<T> {
    fn default() -> Self {
        Self { queue: BTreeSet::new(), deadlines: BTreeMap::new() }
    }
}

impl<T: Clone + Ord> Timers<T> {
    /// Sets or moves the deadline of `timer`.
    pub(crate) fn set(&mut self, timer: T, at: Monotonic) {
        if self.postpone(&timer, at) {
            return;
        }
        if let Some(old) = self.deadlines.insert(timer.clone(), Deadline { at, queued: at }) {
            self.queue.remove(&(old.queued, timer.clone()));
        }
        self.queue.insert((at, timer));
    }

    /// Sets the deadline of `timer` unless it has one.
    pub(crate) fn set_if_absent(&mut self, timer: T, at: Monotonic) {
        if !self.is_set(&timer) {
            self.set(timer, at);
        }
    }

    /// Moves the deadline of `timer` to a later time. Returns whether it had one before that.
    pub(crate) fn postpone(&mut self, timer: &T, at: Monotonic) -> bool {
        let known = self.deadlines.get_mut(timer).filter(|deadline| deadline.queued <= at);
        let Some(deadline) = known else { return false };
        deadline.at = at;
        true
    }

    /// Forgets `timer`.
    pub(crate) fn cancel(&mut self, timer: T) {
        if let Some(old) = self.deadlines.remove(&timer) {
            self.queue.remove(&(old.queued, timer));
        }
    }

    /// Whether `timer` has a deadline.
    pub(crate) fn is_set(&self, timer: &T) -> bool {
        self.deadlines.contains_key(timer)
    }

    /// The earliest deadline, or an earlier time at which one was.
    pub(crate) fn next(&self) -> Option<Monotonic> {
        self.queue.first().map(|(at, _)| *at)
    }

    /// Takes the earliest timer if its deadline is at or before `now`.
    pub(crate) fn pop_due(&mut self, now: Monotonic) -> Option<T> {
        while self.next()? <= now {
            let (_, timer) = self.queue.pop_first()?;
            match self.deadlines.get_mut(&timer) {
                Some(deadline) if deadline.at > now => {
                    deadline.queued = deadline.at;
                    self.queue.insert((deadline.at, timer));
                }
                _ => {
                    self.deadlines.remove(&timer);
                    return Some(timer);
                }
            }
        }
        None
    }
}

/// The backoff before a group retries a write that the log may have rejected.
pub(crate) const RETRY_MS: i64 = 5_000;

impl Timers<Timer> {
    /// Restarts a member's rebalance timeout, or stops it for `None`.
    pub(crate) fn reset_revocation(
        &mut self,
        group: &ByteString,
        id: &ByteString,
        timeout_ms: Option<i32>,
        now: Monotonic,
    ) {
        let timer = Timer::Revocation { group: group.clone(), member: id.clone() };
        match timeout_ms {
            Some(millis) => self.set(timer, now.plus_millis(millis.into())),
            None => self.cancel(timer),
        }
    }

    /// Expires a member's session again later, in case the log rejects its removal. If the removal is
    /// stored, the timer finds no member.
    pub(crate) fn retry_removal(&mut self, group: &ByteString, id: &ByteString, now: Monotonic) {
        let timer = Timer::Session { group: group.clone(), member: id.clone() };
        self.set(timer, now.plus_millis(RETRY_MS));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timer_fires_once_at_its_latest_deadline() {
        let mut timers = Timers::default();
        timers.set(Timer::Cleanup, Monotonic(5));
        timers.set(Timer::Join("g".into()), Monotonic(7));
        timers.set(Timer::Cleanup, Monotonic(9));
        timers.set(Timer::Sync("g".into()), Monotonic(1));
        timers.cancel(Timer::Sync("g".into()));
        assert_eq!(timers.pop_due(Monotonic(6)), None);
        assert_eq!(timers.next(), Some(Monotonic(7)));
        timers.set(Timer::Cleanup, Monotonic(30));
        timers.set(Timer::Cleanup, Monotonic(8));
        assert_eq!(timers.pop_due(Monotonic(7)), Some(Timer::Join("g".into())));
        assert_eq!(timers.pop_due(Monotonic(20)), Some(Timer::Cleanup));
        assert_eq!(timers.pop_due(Monotonic(20)), None);
    }
}
