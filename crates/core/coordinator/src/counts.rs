//! Counts how many members of a group use each topic name, regex or assignor, so that a join or a
//! leave need not visit the other members.

use std::collections::BTreeMap;

use bytestring::ByteString;

use crate::machine::{detach, remove_and_shrink};

/// The number of members that use each name. No count is 0.
#[derive(Debug, Default)]
pub(crate) struct Counts(BTreeMap<ByteString, usize>);

/// The counts as they will be once a heartbeat's records are replayed.
pub(crate) struct Preview<'a> {
    before: &'a Counts,
    /// The new counts of the names that the change touches.
    changed: BTreeMap<&'a ByteString, usize>,
}

impl Counts {
    pub(crate) fn add<'a>(&mut self, names: impl IntoIterator<Item = &'a ByteString>) {
        for name in names {
            match self.0.get_mut(name) {
                Some(count) => *count += 1,
                None => drop(self.0.insert(detach(name), 1)),
            }
        }
    }

    pub(crate) fn remove<'a>(&mut self, names: impl IntoIterator<Item = &'a ByteString>) {
        for name in names {
            match self.0.get_mut(name) {
                Some(count @ 2..) => *count -= 1,
                _ => drop(remove_and_shrink(&mut self.0, name)),
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn get(&self, name: &str) -> usize {
        self.0.get(name).copied().unwrap_or(0)
    }

    /// Returns the counts without `removed` and with `added`, in time proportional to those.
    pub(crate) fn preview<'a>(
        &'a self,
        removed: impl IntoIterator<Item = &'a ByteString>,
        added: impl IntoIterator<Item = &'a ByteString>,
    ) -> Preview<'a> {
        let mut changed = BTreeMap::new();
        let removed = removed.into_iter().map(|name| (name, -1));
        for (name, change) in removed.chain(added.into_iter().map(|name| (name, 1))) {
            let count = changed.entry(name).or_insert_with(|| self.get(name));
            *count = count.saturating_add_signed(change);
        }
        Preview { before: self, changed }
    }

    /// Returns the preview of no change.
    pub(crate) fn current(&self) -> Preview<'_> {
        self.preview([], [])
    }
}

impl<'a> Preview<'a> {
    /// Whether no name gains its first member or loses its last.
    pub(crate) fn has_same_names(&self) -> bool {
        self.changed.iter().all(|(name, count)| (*count > 0) == (self.before.get(name) > 0))
    }

    pub(crate) fn contains(&self, name: &ByteString) -> bool {
        self.changed.get(name).copied().unwrap_or_else(|| self.before.get(name)) > 0
    }

    /// Returns the names in use, in no particular order.
    pub(crate) fn names(&self) -> impl Iterator<Item = &'a ByteString> {
        self.counts().map(|(_, name)| name)
    }

    /// Returns the name that the most members use. In a tie, that is the last in alphabetical order.
    pub(crate) fn most_used(&self) -> Option<&'a ByteString> {
        self.counts().max().map(|(_, name)| name)
    }

    fn counts(&self) -> impl Iterator<Item = (usize, &'a ByteString)> {
        let kept = self.before.0.iter().filter(|(name, _)| !self.changed.contains_key(*name));
        let changed = self.changed.iter().map(|(name, count)| (*count, *name));
        kept.map(|(name, count)| (*count, name)).chain(changed).filter(|(count, _)| *count > 0)
    }
}
