//! A shard's timers, stored as deadlines that `Machine::tick` polls. Kafka's counterpart is
//! `CoordinatorTimer`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytestring::ByteString;
use ottla_protocol::ids::{Monotonic, Now};

use crate::machine::detach;

/// Identifies a timer of a group coordinator shard. Setting the same timer again replaces its
/// deadline.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    /// The session timeout of a member, or of a pending member that has not joined yet.
    Session { group: ByteString, member: ByteString },
    /// The deadline for a consumer or streams group member to revoke partitions or tasks (its
    /// rebalance timeout). For a classic-protocol member of a consumer group, this is the deadline
    /// to send JoinGroup or SyncGroup.
    Revocation { group: ByteString, member: ByteString },
    /// The end of a streams group's initial rebalance delay.
    InitialRebalanceDelay(ByteString),
    /// The next attempt to initialize the state of a share group's partitions.
    InitializeShareState(ByteString),
    /// Downgrades a consumer group that was loaded with only classic members.
    Downgrade(ByteString),
    /// The deadline of a classic group's join phase. During the initial rebalance delay, this is
    /// the time at which the delay either ends or is extended.
    Join(ByteString),
    /// The deadline for a classic group's members to send SyncGroup, after which they are removed.
    Sync(ByteString),
    /// The periodic check for expired offsets.
    Cleanup,
    /// Writes the next batch of tombstones for the offsets of deleted topics.
    DeletedTopics,
}

/// The timers of one shard, indexed by key and ordered by deadline.
#[derive(Debug)]
pub(crate) struct Timers<T> {
    queue: BTreeSet<(Monotonic, T)>,
    deadlines: BTreeMap<T, Deadline>,
}

#[derive(Debug, Clone, Copy)]
struct Deadline {
    at: Monotonic,
    /// The time by which the timer is sorted in the queue. Postponing a timer changes only `at`,
    /// and the timer is requeued when this earlier time is reached. Renewing a session on each
    /// heartbeat is therefore cheap.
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

    /// Moves the deadline of `timer` to `at`, but leaves its queue entry in place. Returns false
    /// and changes nothing if the timer is not scheduled, or if its queue entry is later than `at`.
    pub(crate) fn postpone(&mut self, timer: &T, at: Monotonic) -> bool {
        let known = self.deadlines.get_mut(timer).filter(|deadline| deadline.queued <= at);
        let Some(deadline) = known else { return false };
        deadline.at = at;
        true
    }

    /// Moves every deadline by `delay`.
    pub(crate) fn postpone_all(&mut self, delay: Duration) {
        for deadline in self.deadlines.values_mut() {
            deadline.at = deadline.at.plus(delay);
        }
    }

    /// Cancels `timer` if it is scheduled.
    pub(crate) fn cancel(&mut self, timer: T) {
        if let Some(old) = self.deadlines.remove(&timer) {
            self.queue.remove(&(old.queued, timer));
        }
    }

    /// Whether `timer` has a deadline.
    pub(crate) fn is_set(&self, timer: &T) -> bool {
        self.deadlines.contains_key(timer)
    }

    /// Returns the time at which the caller should next check for expired timers. The check may
    /// find none, because a postponed timer stays in the queue under its old deadline.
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

/// The delay after which the coordinator retries a write of its own, such as the removal of an
/// expired member, in case the first append failed.
pub(crate) const RETRY_MS: i64 = 5_000;

impl Timers<Timer> {
    /// Makes a member's session expire in `millis` milliseconds.
    pub(crate) fn renew_session(
        &mut self,
        group: &ByteString,
        member: &ByteString,
        millis: i64,
        now: Now,
    ) {
        let at = now.monotonic.plus_millis(millis);
        if !self.postpone(&Timer::Session { group: group.clone(), member: member.clone() }, at) {
            self.set(Timer::Session { group: detach(group), member: detach(member) }, at);
        }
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
