//! A timer queue, which [`crate::Broker::tick_data`] polls.

use std::collections::BTreeMap;

use ottla_locks::Mutex;
use ottla_protocol::ids::Monotonic;

/// Timers ordered by deadline. The size is bounded: one entry per periodic task and per delayed job.
pub(super) struct Timers<T> {
    entries: Mutex<Entries<T>>,
}

struct Entries<T> {
    by_deadline: BTreeMap<(Monotonic, u64), T>,
    next_id: u64,
}

impl<T> Default for Timers<T> {
    fn default() -> Self {
        Self { entries: Mutex::new(Entries { by_deadline: BTreeMap::new(), next_id: 0 }) }
    }
}

impl<T> Timers<T> {
    /// Adds an entry. Entries with the same deadline expire in insertion order.
    pub(super) fn add(&self, at: Monotonic, value: T) {
        let mut entries = self.entries.lock();
        let id = entries.next_id;
        entries.next_id += 1;
        entries.by_deadline.insert((at, id), value);
    }

    /// Removes and returns the entries that are due at `now`, earliest first.
    pub(super) fn due(&self, now: Monotonic) -> Vec<T> {
        let mut entries = self.entries.lock();
        let later = match now.0.checked_add(1) {
            Some(next) => entries.by_deadline.split_off(&(Monotonic(next), 0)),
            None => BTreeMap::new(),
        };
        std::mem::replace(&mut entries.by_deadline, later).into_values().collect()
    }

    /// Returns the earliest deadline, or [`Monotonic::NEVER`] if the queue is empty.
    pub(super) fn next(&self) -> Monotonic {
        self.entries.lock().by_deadline.keys().next().map_or(Monotonic::NEVER, |&(at, _)| at)
    }

    /// Removes and returns all entries, due or not, for shutdown.
    pub(super) fn drain(&self) -> Vec<T> {
        std::mem::take(&mut self.entries.lock().by_deadline).into_values().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expired_timers_fire_in_order_and_later_ones_remain() {
        let timers = Timers::default();
        for (at, name) in [(5, "b"), (9, "d"), (5, "c"), (1, "a")] {
            timers.add(Monotonic(at), name);
        }
        assert_eq!(timers.next(), Monotonic(1));
        assert_eq!(timers.due(Monotonic(5)), ["a", "b", "c"]);
        assert_eq!(timers.due(Monotonic(8)), [""; 0]);
        assert_eq!(timers.next(), Monotonic(9));
        assert_eq!(timers.due(Monotonic::NEVER), ["d"]);
        assert_eq!(timers.next(), Monotonic::NEVER);
    }
}
