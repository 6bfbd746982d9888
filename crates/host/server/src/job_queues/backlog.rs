//! Decides which queued job may run next. It has no threads, so tests can script it.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};

/// The constraints on one job.
#[derive(Debug, Clone, Copy)]
pub(super) struct Placement<S, G> {
    /// The jobs of a sequence run one at a time, in order.
    pub(super) sequence: S,
    /// The jobs of a group share `limit`.
    pub(super) group: G,
    /// How many jobs of the group may run at once. The latest value applies.
    pub(super) limit: usize,
}

type Queue<S, G, J> = VecDeque<(Placement<S, G>, J)>;

/// The jobs that have not finished. Within a group, sequences take turns.
pub(super) struct Backlog<S, G, J> {
    /// For each sequence with an unfinished job, the jobs behind that one.
    sequences: BTreeMap<S, Queue<S, G, J>>,
    /// The groups are few, so they are never removed.
    groups: BTreeMap<G, Group<S, G, J>>,
    /// The jobs that may start now.
    ready: Queue<S, G, J>,
}

struct Group<S, G, J> {
    limit: usize,
    /// The jobs that are ready or running.
    admitted: usize,
    /// The jobs that are first in their sequence and wait only for the limit.
    waiting: Queue<S, G, J>,
}

impl<S: Ord + Copy, G: Ord + Copy, J> Backlog<S, G, J> {
    pub(super) const fn new() -> Self {
        Self { sequences: BTreeMap::new(), groups: BTreeMap::new(), ready: VecDeque::new() }
    }

    pub(super) fn push(&mut self, placement: Placement<S, G>, job: J) {
        let group = Group { limit: 0, admitted: 0, waiting: VecDeque::new() };
        let group = self.groups.entry(placement.group).or_insert(group);
        group.limit = placement.limit.max(1);
        match self.sequences.entry(placement.sequence) {
            Entry::Occupied(mut behind) => behind.get_mut().push_back((placement, job)),
            Entry::Vacant(idle) => {
                idle.insert(VecDeque::new());
                group.waiting.push_back((placement, job));
            }
        }
        self.admit(placement.group);
    }

    /// Returns how many jobs may start now.
    pub(super) fn ready(&self) -> usize {
        self.ready.len()
    }

    /// Takes a job that may start now. The caller must call [`Self::finish`] after running it.
    pub(super) fn pop(&mut self) -> Option<(Placement<S, G>, J)> {
        self.ready.pop_front()
    }

    pub(super) fn finish(&mut self, done: Placement<S, G>) {
        if let Some(group) = self.groups.get_mut(&done.group) {
            group.admitted -= 1;
        }
        match self.sequences.get_mut(&done.sequence).and_then(VecDeque::pop_front) {
            Some((next, job)) => {
                if let Some(group) = self.groups.get_mut(&next.group) {
                    group.waiting.push_back((next, job));
                }
                self.admit(next.group);
            }
            None => drop(self.sequences.remove(&done.sequence)),
        }
        self.admit(done.group);
    }

    fn admit(&mut self, group: G) {
        let Some(group) = self.groups.get_mut(&group) else { return };
        let count = group.limit.saturating_sub(group.admitted).min(group.waiting.len());
        group.admitted += count;
        self.ready.extend(group.waiting.drain(..count));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Scripted = Backlog<char, &'static str, u32>;

    const fn on(
        sequence: char,
        group: &'static str,
        limit: usize,
    ) -> Placement<char, &'static str> {
        Placement { sequence, group, limit }
    }

    fn start_all(backlog: &mut Scripted) -> Vec<u32> {
        std::iter::from_fn(|| backlog.pop()).map(|(_, job)| job).collect()
    }

    #[test]
    fn a_sequence_runs_in_order_even_if_its_group_changes() {
        let mut backlog = Scripted::new();
        backlog.push(on('a', "old disk", 4), 1);
        backlog.push(on('a', "new disk", 4), 2);
        assert_eq!(start_all(&mut backlog), [1]);
        backlog.finish(on('a', "old disk", 4));
        assert_eq!(start_all(&mut backlog), [2]);
        backlog.finish(on('a', "new disk", 4));
        assert!(backlog.sequences.is_empty());
    }

    #[test]
    fn a_group_at_its_limit_delays_no_other_group() {
        let mut backlog = Scripted::new();
        (1..).zip("abcd".chars()).for_each(|(job, name)| backlog.push(on(name, "hung", 2), job));
        backlog.push(on('e', "healthy", 2), 5);
        assert_eq!(start_all(&mut backlog), [1, 2, 5]);
    }

    #[test]
    fn a_busy_sequence_takes_turns_with_the_others() {
        let mut backlog = Scripted::new();
        (1..).zip("aab".chars()).for_each(|(job, name)| backlog.push(on(name, "disk", 1), job));
        let mut order = Vec::new();
        while let Some((placement, job)) = backlog.pop() {
            order.push(job);
            backlog.finish(placement);
        }
        assert_eq!(order, [1, 3, 2]);
    }

    #[test]
    fn a_changed_limit_applies_to_the_waiting_jobs() {
        let mut backlog = Scripted::new();
        (1..).zip("ab".chars()).for_each(|(job, name)| backlog.push(on(name, "all", 1), job));
        assert_eq!(start_all(&mut backlog), [1]);
        backlog.push(on('c', "all", 3), 3);
        assert_eq!(start_all(&mut backlog), [2, 3]);
        backlog.push(on('d', "all", 2), 4);
        backlog.finish(on('a', "all", 1));
        assert_eq!(start_all(&mut backlog), [0; 0]);
        backlog.finish(on('b', "all", 1));
        assert_eq!(start_all(&mut backlog), [4]);
    }
}
