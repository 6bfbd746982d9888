//! A bounded map for the progress that a read keeps between polls.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::ids::Monotonic;

const ENTRIES_MAX: usize = 1 << 15;

/// A map that drops its least recently written entries when it is full.
pub(super) struct Recent<K, V> {
    entries: BTreeMap<K, (Monotonic, V)>,
}

impl<K, V> Default for Recent<K, V> {
    fn default() -> Self {
        Self { entries: BTreeMap::new() }
    }
}

impl<K: Ord + Copy, V> Recent<K, V> {
    pub(super) fn get(&self, key: &K) -> Option<&V> {
        self.entries.get(key).map(|(_, value)| value)
    }

    pub(super) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.entries.get_mut(key).map(|(_, value)| value)
    }

    /// Returns the entries below `key`, the nearest first.
    pub(super) fn before(&self, key: K) -> impl Iterator<Item = (K, &V)> {
        self.entries.range(..key).rev().map(|(key, (_, value))| (*key, value))
    }

    pub(super) fn insert(&mut self, key: K, value: V, now: Monotonic) {
        if self.entries.len() >= ENTRIES_MAX {
            let mut ages: Vec<_> = self.entries.iter().map(|(key, (at, _))| (*at, *key)).collect();
            ages.sort_unstable();
            for (_, oldest) in ages.iter().take(ENTRIES_MAX / 4) {
                self.entries.remove(oldest);
            }
        }
        self.entries.insert(key, (now, value));
    }

    pub(super) fn remove(&mut self, key: &K) {
        self.entries.remove(key);
    }

    /// Returns the values that were written within `period`.
    pub(super) fn within(&self, period: Duration, now: Monotonic) -> impl Iterator<Item = &V> {
        self.entries.values().filter(move |(at, _)| now.since(*at) < period).map(|(_, value)| value)
    }

    /// Drops the entries that were not written within `period`.
    pub(super) fn expire(&mut self, period: Duration, now: Monotonic) {
        self.entries.retain(|_, (at, _)| now.since(*at) < period);
    }
}
