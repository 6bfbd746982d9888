//! The registry's state after some prefix of its topic. The maps are persistent, so a clone is a cheap snapshot.

mod deleted_ids;
mod repair;
mod replay;

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use ottla_schema::subject::{self, DEFAULT_CONTEXT};

use self::deleted_ids::DeletedIds;
pub(crate) use self::replay::Logged;
use crate::model::{Guid, Object, Slot, Version};
use crate::record::{Key, Record};

type Index<K> = OrdMap<(K, Slot), Arc<Version>>;

#[derive(Clone, Default)]
pub(crate) struct State {
    versions: OrdMap<Slot, Arc<Version>>,
    by_guid: Index<Guid>,
    /// The versions that reference each slot.
    referrers: Index<Slot>,
    contexts: OrdMap<String, Context>,
    /// The configs and modes, each with its estimated memory.
    settings: OrdMap<Key, Arc<(Object, usize)>>,
    /// Other registries' encodings of keys. Compaction keeps each of them until it has its own tombstone.
    spellings: OrdMap<Key, Vec<Vec<u8>>>,
    /// The items whose last record an earlier or a later one overrules. Compaction could bring it into effect.
    overruled: OrdSet<Key>,
    /// The copies of overruled records that the topic lacks, by key.
    unsaved: OrdMap<Vec<u8>, Arc<Record>>,
    /// The `seq` in the key of Redpanda's last effective record.
    sequence: Option<i64>,
    bytes: usize,
}

#[derive(Clone, Default)]
struct Context {
    by_id: Index<i32>,
    /// Never decreases, not even when the context is deleted.
    highest_id: i32,
    /// The value of the record that keeps `highest_id`.
    saved_id: i32,
    deleted_ids: DeletedIds,
    is_declared: bool,
}

impl State {
    /// An empty state that assigns none of the ids that this one has seen.
    pub(crate) fn emptied(&self) -> Self {
        let mut state = Self::default();
        for (name, context) in &self.contexts {
            let deleted_ids = context.deleted_ids.all_unsaved();
            state.bytes += deleted_ids.bytes();
            let empty =
                Context { highest_id: context.highest_id, deleted_ids, ..Context::default() };
            state.contexts.insert(name.clone(), empty);
        }
        state
    }

    /// The estimated memory.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn version_count(&self) -> usize {
        self.versions.len()
    }

    pub(crate) fn get(&self, slot: &Slot) -> Option<&Version> {
        self.versions.get(slot).map(Arc::as_ref)
    }

    /// A subject's versions in order, including the soft-deleted ones.
    pub(crate) fn versions(
        &self,
        subject: &str,
    ) -> impl DoubleEndedIterator<Item = &Version> + use<'_> {
        self.versions
            .range(Slot::new(subject, 0)..=Slot::new(subject, i32::MAX))
            .map(|(_, version)| &**version)
    }

    pub(crate) fn live_versions(
        &self,
        subject: &str,
    ) -> impl DoubleEndedIterator<Item = &Version> + use<'_> {
        self.versions(subject).filter(|version| !version.is_deleted)
    }

    /// The versions of the subjects that begin with `prefix`, in its context. `:*:` stands for all contexts.
    pub(crate) fn with_prefix(&self, prefix: &str) -> Vec<&Version> {
        if let Some(prefix) = prefix.strip_prefix(":*:") {
            let all = self.versions.values().map(Arc::as_ref);
            return all
                .filter(|version| subject::split(&version.slot.subject).1.starts_with(prefix))
                .collect();
        }
        let found = self
            .versions
            .range(Slot::new(prefix, 0)..)
            .take_while(|(slot, _)| slot.subject.starts_with(prefix));
        found
            .filter(|(slot, _)| slot.context() == subject::split(prefix).0)
            .map(|(_, version)| &**version)
            .collect()
    }

    /// The versions of a subject, or of a whole context.
    pub(crate) fn in_scope(&self, scope: &str) -> Vec<&Version> {
        if subject::split(scope).1.is_empty() {
            self.with_prefix(scope)
        } else {
            self.versions(scope).collect()
        }
    }

    pub(crate) fn with_id(
        &self,
        context: &str,
        id: i32,
    ) -> impl Iterator<Item = &Version> + use<'_> {
        self.contexts.get(context).into_iter().flat_map(move |context| matching(&context.by_id, id))
    }

    /// The latest version of a subject that has an id.
    pub(crate) fn with_id_in(&self, subject: &str, id: i32) -> Option<&Version> {
        let index = &self.contexts.get(subject::split(subject).0)?.by_id;
        let (_, version) = index.get_prev(&(id, Slot::new(subject, i32::MAX)))?;
        (version.id == id && *version.slot.subject == *subject).then_some(version)
    }

    pub(crate) fn with_guid(&self, guid: Guid) -> impl Iterator<Item = &Version> {
        matching(&self.by_guid, guid)
    }

    pub(crate) fn referrers(&self, slot: &Slot) -> impl Iterator<Item = &Version> + use<'_> {
        matching(&self.referrers, slot.clone())
    }

    pub(crate) fn contexts(&self) -> impl Iterator<Item = &str> {
        let used = self
            .contexts
            .iter()
            .filter(|(_, context)| context.is_declared || !context.by_id.is_empty());
        [DEFAULT_CONTEXT]
            .into_iter()
            .chain(used.map(|(name, _)| &**name).filter(|name| *name != DEFAULT_CONTEXT))
    }

    pub(crate) fn is_declared(&self, context: &str) -> bool {
        self.contexts.get(context).is_some_and(|context| context.is_declared)
    }

    pub(crate) fn highest_id(&self, context: &str) -> i32 {
        self.contexts.get(context).map_or(0, |context| context.highest_id)
    }

    /// The highest id of the default context, and of each other one that has ever been used.
    pub(crate) fn highest_ids(&self) -> impl Iterator<Item = (&str, i32)> {
        let others =
            self.contexts.keys().map(String::as_str).filter(|name| *name != DEFAULT_CONTEXT);
        [DEFAULT_CONTEXT].into_iter().chain(others).map(|name| (name, self.highest_id(name)))
    }

    /// The records that raise the highest id of each context to `id`.
    pub(crate) fn reservations(&self, id: i32) -> impl Iterator<Item = Record> {
        let lower = self.highest_ids().filter(move |(_, highest)| *highest < id);
        lower.map(move |(context, _)| Record::highest_id(context, id))
    }

    pub(crate) fn setting(&self, key: &Key) -> Option<&Object> {
        self.settings.get(key).map(|setting| &setting.0)
    }

    pub(crate) fn setting_keys(&self) -> impl Iterator<Item = &Key> {
        self.settings.keys()
    }

    /// The records that remove an item from the topic.
    pub(crate) fn tombstones(&self, key: &Key) -> Vec<Record> {
        let others = self
            .spellings
            .get(key)
            .into_iter()
            .flatten()
            .map(|key| Record { key: key.clone(), value: None });
        others.chain([Record::tombstone(key)]).collect()
    }
}

fn matching<K: Ord + Clone>(index: &Index<K>, key: K) -> impl Iterator<Item = &Version> {
    index
        .range((key.clone(), Slot::default())..)
        .take_while(move |((other, _), _)| *other == key)
        .map(|(_, version)| &**version)
}
