//! Remembers what each permanently deleted id meant, because records may still have it.

use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::State;
use crate::model::{Content, Guid, Version};
use crate::record::{Key, Record, to_json};

/// A context remembers this many of its highest deleted ids. All unused ids below them then count as deleted.
const IDS_MAX: usize = if cfg!(test) { 50 } else { 100_000 };
/// A deletion must fit into one batch, so it saves this many ids, and leaves the others to [`State::repairs`].
const IDS_PER_CHANGE_MAX: usize = 1000;
/// The estimated memory of an id.
const ID_BYTES: usize = 64;

#[derive(Clone, Default)]
pub(super) struct DeletedIds {
    /// As the topic's records have them. An import may have restored the id since.
    saved: OrdMap<i32, Hashes>,
    /// The deletions that only a tombstone shows.
    unsaved: OrdMap<i32, Hashes>,
}

/// The value of a [`Key::DeletedId`].
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Hashes {
    /// The hash of the format and the GUID.
    schema: i64,
    /// The hash of the references' ids, because version numbers can be reused; `None` if one was already deleted.
    references: Option<i64>,
}

impl Hashes {
    fn matches(self, other: Self) -> bool {
        self.schema == other.schema
            && self.references.zip(other.references).is_none_or(|(a, b)| a == b)
    }
}

impl DeletedIds {
    pub(super) fn bytes(&self) -> usize {
        ID_BYTES * (self.saved.len() + self.unsaved.len())
    }

    /// The same ids, for a topic that may lack their records.
    pub(super) fn all_unsaved(&self) -> Self {
        let mut unsaved = self.saved.clone();
        for (id, hashes) in &self.unsaved {
            insert(&mut unsaved, *id, *hashes);
        }
        Self { unsaved, ..Self::default() }
    }

    /// Applies a record, and returns the id whose record is no longer needed.
    pub(super) fn save(&mut self, id: i32, hashes: Hashes) -> Option<i32> {
        self.unsaved.remove(&id);
        insert(&mut self.saved, id, hashes)
    }

    /// Applies the tombstone of such a record.
    pub(super) fn forget(&mut self, id: i32) {
        self.saved.remove(&id);
    }

    /// Notes that a version has the id.
    pub(super) fn restore(&mut self, id: i32) {
        self.unsaved.remove(&id);
    }

    pub(super) fn repairs(&self, context: &str) -> impl Iterator<Item = Record> {
        self.unsaved.iter().map(move |(id, hashes)| record(context, *id, *hashes))
    }
}

impl State {
    /// False if the id is unused, and may have named another schema.
    pub(crate) fn may_restore(&self, context: &str, id: i32, content: &Content) -> bool {
        let Some(known) = self.contexts.get(context) else { return true };
        let is_in_use = self.with_id(context, id).next().is_some();
        if is_in_use {
            return true;
        }
        let maps = [&known.deleted_ids.unsaved, &known.deleted_ids.saved];
        if let Some(deleted) = maps.iter().find_map(|ids| ids.get(&id)) {
            return deleted.matches(self.hashes(context, content, content.guid()));
        }
        // A full map evicts its lowest ids.
        let may_be_evicted =
            maps.iter().any(|ids| ids.len() >= IDS_MAX && ids.get_prev(&id).is_none());
        !may_be_evicted
    }

    /// The records that precede the tombstones of some sorted versions.
    pub(crate) fn deleted_id_records(&self, versions: &[&Version]) -> Vec<Record> {
        let is_deleted = |other: &Version| {
            versions.binary_search_by_key(&&other.slot, |version| &version.slot).is_ok()
        };
        let records = versions.iter().filter_map(|Version { slot, id, guid, content, .. }| {
            let mut users = self.with_id(slot.context(), *id);
            (users.next()?.slot == *slot && users.all(is_deleted))
                .then(|| record(slot.context(), *id, self.hashes(slot.context(), content, *guid)))
        });
        records.take(IDS_PER_CHANGE_MAX).collect()
    }

    /// Remembers the id of a removed version, unless another version or a record has it.
    pub(super) fn note_removal(&mut self, Version { slot, id, guid, content, .. }: &Version) {
        if self.with_id(slot.context(), *id).next().is_some() {
            return;
        }
        let hashes = self.hashes(slot.context(), content, *guid);
        self.edit_deleted_ids(slot.context(), |ids| {
            if !ids.saved.get(id).is_some_and(|saved| saved.matches(hashes)) {
                insert(&mut ids.unsaved, *id, hashes);
            }
        });
    }

    pub(super) fn edit_deleted_ids<T>(
        &mut self,
        context: &str,
        edit: impl FnOnce(&mut DeletedIds) -> T,
    ) -> T {
        let ids = &mut self.context(context).deleted_ids;
        let before = ids.bytes();
        let result = edit(ids);
        let after = ids.bytes();
        self.bytes = self.bytes + after - before;
        result
    }

    fn hashes(&self, context: &str, content: &Content, guid: Guid) -> Hashes {
        let ids =
            content.references.iter().map(|reference| Some(self.get(&reference.slot(context))?.id));
        Hashes {
            schema: hash(&(&content.format, guid)),
            references: ids.collect::<Option<Vec<_>>>().map(|ids| hash(&ids)),
        }
    }
}

/// Returns the evicted id.
fn insert(ids: &mut OrdMap<i32, Hashes>, id: i32, hashes: Hashes) -> Option<i32> {
    ids.insert(id, hashes);
    if ids.len() <= IDS_MAX {
        return None;
    }
    let lowest = ids.get_min()?.0;
    ids.remove(&lowest).map(|_| lowest)
}

fn record(context: &str, id: i32, hashes: Hashes) -> Record {
    Record::new(&Key::DeletedId(context.to_owned(), id), &hashes)
}

fn hash(value: &impl Serialize) -> i64 {
    i64::from_be_bytes(Sha256::digest(to_json(value)).first_chunk().copied().unwrap_or_default())
}
