//! The throttles and moves that a run must undo, and their JSON form in the journal.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::client::admin::reassignments::Assignment;
use crate::client::{TopicPartition, by_topic};

/// The changes of a run that must not outlive it. Pairs are in the order leader side, follower side.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Undo {
    pub(super) rates: BTreeMap<i32, SavedRates>,
    pub(super) lists: BTreeMap<String, [AddedEntries; 2]>,
    /// The targets of the reassignments that the run may have started.
    pub(super) moves: Assignment,
}

/// The throttle rates of one broker.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct SavedRates {
    /// The broker's own rates before the run; `None` if it had none and used the cluster default.
    pub(super) before: [Option<String>; 2],
    /// The rates that the run wrote and that may still be in effect. Any other rate is the operator's.
    pub(super) written: BTreeSet<String>,
}

/// The entries that a run added to one list of throttled replicas.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct AddedEntries {
    pub(super) entries: BTreeSet<String>,
    /// Whether the list was set, but empty. Otherwise an empty list is deleted.
    pub(super) was_empty: bool,
}

impl SavedRates {
    /// Takes note of the broker's current rates: one that the run did not write is the one to restore.
    pub(super) fn observe(&mut self, current: &[Option<String>; 2]) {
        for (before, current) in self.before.iter_mut().zip(current) {
            if current.as_ref().is_none_or(|rate| !self.written.contains(rate)) {
                before.clone_from(current);
            }
        }
    }
}

impl Undo {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Takes over what another run left behind.
    pub(super) fn merge(&mut self, other: Self) {
        for (broker, saved) in other.rates {
            let written = saved.written.clone();
            self.rates.entry(broker).or_insert(saved).written.extend(written);
        }
        for (topic, lists) in other.lists {
            for (own, added) in self.lists.entry(topic).or_default().iter_mut().zip(lists) {
                own.entries.extend(added.entries);
                own.was_empty |= added.was_empty;
            }
        }
        self.moves.extend(other.moves);
    }

    pub(super) fn to_json(&self) -> Value {
        let rates = self.rates.iter().map(|(id, saved)| (id, &saved.before, &saved.written));
        let lists = self.lists.iter().map(|(topic, lists)| {
            (topic, lists.each_ref().map(|added| (&added.entries, added.was_empty)))
        });
        let (rates, lists) = (Vec::from_iter(rates), Vec::from_iter(lists));
        json!({"rates": rates, "lists": lists, "moves": by_topic(self.moves.iter())})
    }

    pub(super) fn from_json(value: &Value) -> Option<Self> {
        type Rates = Vec<(i32, [Option<String>; 2], BTreeSet<String>)>;
        type Lists = Vec<(String, [(BTreeSet<String>, bool); 2])>;
        type Moves = BTreeMap<String, Vec<(i32, Vec<i32>)>>;
        let rates: Rates = serde_json::from_value(value.get("rates")?.clone()).ok()?;
        let lists: Lists = serde_json::from_value(value.get("lists")?.clone()).ok()?;
        let moves: Moves = serde_json::from_value(value.get("moves")?.clone()).ok()?;
        let rates =
            rates.into_iter().map(|(id, before, written)| (id, SavedRates { before, written }));
        let added = |(entries, was_empty)| AddedEntries { entries, was_empty };
        let lists = lists.into_iter().map(|(topic, lists)| (topic, lists.map(added)));
        let moves = moves.into_iter().flat_map(|(topic, parts)| {
            parts.into_iter().map(move |(index, to)| (TopicPartition::new(&*topic, index), to))
        });
        Some(Self { rates: rates.collect(), lists: lists.collect(), moves: moves.collect() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rates(leader: &str, follower: &str) -> [Option<String>; 2] {
        [leader, follower].map(|rate| (!rate.is_empty()).then(|| rate.to_owned()))
    }

    #[test]
    fn a_rate_that_the_operator_sets_later_replaces_the_saved_one() {
        let mut saved = SavedRates::default();
        saved.observe(&rates("70", ""));
        saved.written.insert("5".to_owned());
        saved.observe(&rates("5", "5"));
        assert_eq!(saved.before, rates("70", ""));
        saved.observe(&rates("5", "90"));
        assert_eq!(saved.before, rates("70", "90"));
    }

    #[test]
    fn the_state_survives_the_journal_and_a_second_adoption() {
        let added = AddedEntries { entries: ["0:1".to_owned()].into(), was_empty: true };
        let saved = SavedRates { before: rates("70", ""), written: ["5".to_owned()].into() };
        let undo = Undo {
            rates: [(1, saved)].into(),
            lists: [("t".to_owned(), [added, AddedEntries::default()])].into(),
            moves: [(TopicPartition::new("t", 0), vec![2, 3])].into(),
        };
        let mut adopted = Undo::from_json(&undo.to_json()).unwrap();
        adopted.merge(undo.clone());
        assert_eq!(adopted, undo);
        assert_eq!(Undo::from_json(&json!({"rates": 1, "lists": [], "moves": {}})), None);
    }
}
