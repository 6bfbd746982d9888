//! The records that keep compaction from changing the state.

use std::sync::Arc;

use super::{Logged, State};
use crate::record::{Key, Record};

/// A repair takes no further records once it has this size.
const REPAIR_BYTES: usize = 64 << 10;

impl State {
    /// The next records to append so that a compacted topic gives this state too. They do not change it.
    pub(crate) fn repairs(&self) -> Vec<Record> {
        let ids = self.contexts.iter().filter_map(|(name, context)| {
            let stored =
                context.by_id.get_max().map_or(0, |((id, _), _)| *id).max(context.saved_id);
            (stored < context.highest_id)
                .then(|| vec![Record::highest_id(name, context.highest_id)])
        });
        let deleted = self
            .contexts
            .iter()
            .flat_map(|(name, context)| context.deleted_ids.repairs(name))
            .map(|record| vec![record]);
        let copies = self.unsaved.values().map(|copy| vec![Record::clone(copy)]);
        let items = self
            .overruled
            .iter()
            .map(|key| self.tombstones(key).into_iter().chain(self.record(key)).collect());
        let mut bytes = 0;
        let fits = |records: &Vec<Record>| {
            let is_first = bytes == 0;
            bytes += records.iter().map(Record::bytes).sum::<usize>();
            is_first || bytes < REPAIR_BYTES
        };
        ids.chain(deleted).chain(copies).chain(items).take_while(fits).flatten().collect()
    }

    /// The record that gives an item its current value.
    fn record(&self, key: &Key) -> Option<Record> {
        match key {
            Key::Schema(slot) => self.get(slot).map(Record::schema),
            Key::Config(subject) => {
                Some(Record::setting(Key::Config, subject, self.setting(key)?.clone()))
            }
            Key::Mode(subject) => {
                Some(Record::setting(Key::Mode, subject, self.setting(key)?.clone()))
            }
            _ => None,
        }
    }

    /// Schedules the removal of a record that has no effect, after a copy of it.
    pub(super) fn overrule(&mut self, key: Key, record: Logged<'_>) {
        let copy = Record::rejected(record.key, record.value);
        self.bytes += copy.bytes();
        self.bytes -=
            self.unsaved.insert(copy.key.clone(), Arc::new(copy)).map_or(0, |old| old.bytes());
        self.overruled.insert(key);
    }
}
