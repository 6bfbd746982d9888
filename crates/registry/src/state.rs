//! The registry's state after some prefix of its topic. The maps are persistent, so a clone is a cheap snapshot.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use ottla_schema::json_size;
use ottla_schema::subject::{self, DEFAULT_CONTEXT};

use crate::model::{Document, Guid, Object, Slot, Version};
use crate::record::{Key, Record};

/// The estimated memory of a record besides its text, and of each of its JSON values.
const RECORD_BYTES: usize = 100;
const VALUE_BYTES: usize = 80;
/// The same for each nested object and array.
const CONTAINER_BYTES: usize = 400;
/// A repair takes no further records once it has this size.
const REPAIR_BYTES: usize = 64 << 10;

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
    is_declared: bool,
}

/// A record as it was read from the topic.
#[derive(Clone, Copy)]
pub(crate) struct Logged<'a> {
    pub(crate) key: &'a [u8],
    /// Empty for a tombstone, as Karapace writes it.
    pub(crate) value: &'a [u8],
    pub(crate) offset: i64,
    pub(crate) timestamp_ms: i64,
    pub(crate) is_foreign: bool,
}

impl State {
    /// An empty state that assigns none of the ids that this one has seen.
    pub(crate) fn emptied(&self) -> Self {
        let empty =
            |context: &Context| Context { highest_id: context.highest_id, ..Context::default() };
        Self {
            contexts: self
                .contexts
                .iter()
                .map(|(name, context)| (name.clone(), empty(context)))
                .collect(),
            ..Self::default()
        }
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

    /// The next records to append so that a compacted topic gives this state too. They do not change it.
    pub(crate) fn repairs(&self) -> Vec<Record> {
        let ids = self.contexts.iter().filter_map(|(name, context)| {
            let stored =
                context.by_id.get_max().map_or(0, |((id, _), _)| *id).max(context.saved_id);
            (stored < context.highest_id)
                .then(|| vec![Record::highest_id(name, context.highest_id)])
        });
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
        ids.chain(copies).chain(items).take_while(fits).flatten().collect()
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
    fn overrule(&mut self, key: Key, record: Logged<'_>) {
        let copy = Record::rejected(record.key, record.value);
        self.bytes += copy.bytes();
        self.bytes -=
            self.unsaved.insert(copy.key.clone(), Arc::new(copy)).map_or(0, |old| old.bytes());
        self.overruled.insert(key);
    }

    /// Replays a record, and returns its key. An error says why the record was skipped.
    pub(crate) fn apply(&mut self, record: Logged<'_>) -> Result<Key, String> {
        let (key, sequence) = Key::decode(record.key)?;
        if record.value.is_empty() {
            self.delete(&key, record.key);
            return Ok(key);
        }
        if record.is_foreign && key != Key::Noop && key.encode() != record.key {
            self.add_spelling(&key, record.key);
        }

        let invalid = |error| format!("invalid value: {error}");
        let document = || serde_json::from_slice::<Document>(record.value).map_err(invalid);
        // The record lost a race in Redpanda. The offset alone would not tell in a copied topic.
        if sequence.is_some_and(|expected| expected != record.offset) && sequence <= self.sequence {
            if let Key::Schema(slot) = &key {
                self.raise_highest_id(slot.context(), document()?.id);
            }
            if matches!(key, Key::Schema(_) | Key::Config(_) | Key::Mode(_)) {
                self.overrule(key.clone(), record);
            }
            return Ok(key);
        }
        self.sequence = sequence.or(self.sequence);
        match &key {
            Key::Schema(slot) => self.put(slot, document()?, record)?,
            Key::Config(_) | Key::Mode(_) => {
                let mut fields: Object = serde_json::from_slice(record.value).map_err(invalid)?;
                fields.retain(|name, value| {
                    !value.is_null() && !["subject", "offset", "ts"].contains(&&**name)
                });
                let bytes = estimate(record.value);
                self.bytes += bytes;
                self.bytes -= self
                    .settings
                    .insert(key.clone(), Arc::new((fields, bytes)))
                    .map_or(0, |old| old.1);
            }
            Key::Context(name) => self.context(name).is_declared = true,
            Key::HighestId(context) => {
                let id = document()?.id;
                self.raise_highest_id(context, id);
                self.context(context).saved_id = id;
            }
            Key::DeleteSubject(subject) => {
                // Redpanda omits the version.
                let last = document()?.version;
                let deleted = self
                    .live_versions(subject)
                    .filter(|version| last == 0 || version.slot.version <= last);
                for version in deleted.cloned().collect::<Vec<_>>() {
                    self.insert(Version { is_deleted: true, ..version });
                }
            }
            Key::ClearSubject(scope) => {
                let cleared = self.in_scope(scope).into_iter().filter(|version| version.is_deleted);
                for slot in cleared.map(|version| version.slot.clone()).collect::<Vec<_>>() {
                    self.remove(&slot);
                    self.overruled.insert(Key::Schema(slot));
                }
            }
            Key::Turn => {}
            Key::Noop => {
                self.bytes -= self.unsaved.remove(record.key).map_or(0, |copy| copy.bytes())
            }
        }
        Ok(key)
    }

    fn add_spelling(&mut self, key: &Key, spelling: &[u8]) {
        let spellings = self.spellings.entry(key.clone()).or_default();
        if !spellings.iter().any(|known| known == spelling) {
            spellings.push(spelling.to_vec());
            self.bytes += RECORD_BYTES + spelling.len();
        }
    }

    fn delete(&mut self, key: &Key, spelling: &[u8]) {
        match key {
            Key::Schema(slot) => self.remove(slot),
            Key::Context(name) => self.context(name).is_declared = false,
            _ => self.bytes -= self.settings.remove(key).map_or(0, |old| old.1),
        }
        if let Some(mut spellings) = self.spellings.remove(key) {
            self.bytes -= spellings.extract_if(.., |known| known == spelling).count()
                * (RECORD_BYTES + spelling.len());
            self.spellings.extend((!spellings.is_empty()).then(|| (key.clone(), spellings)));
        }
        if !self.spellings.contains_key(key) {
            self.overruled.remove(key);
        }
    }

    fn put(&mut self, slot: &Slot, document: Document, record: Logged<'_>) -> Result<(), String> {
        let (id, is_deleted) = (document.id, document.deleted == Some(true));
        let Logged { timestamp_ms, is_foreign, value, .. } = record;
        let version = Version::new(slot.clone(), id, document.into_content());
        let mut version =
            Version { is_deleted, is_foreign, timestamp_ms, bytes: estimate(value), ..version };
        self.raise_highest_id(slot.context(), id);
        let first = self.with_id(slot.context(), id).next().cloned();
        match first {
            _ if version.content.text.is_empty() => return Err(format!("{slot} has no schema")),
            Some(first) if first.content == version.content => {
                version.content = Arc::clone(&first.content)
            }
            Some(first) if !is_same_text(&first.content.text, &version.content.text) => {
                self.overrule(Key::Schema(slot.clone()), record);
                return Err(format!(
                    "{slot} has id {id}, which names another schema in {}",
                    first.slot
                ));
            }
            _ => {}
        }
        if !self.spellings.contains_key(&Key::Schema(slot.clone())) {
            self.overruled.remove(&Key::Schema(slot.clone()));
        }
        self.insert(version);
        Ok(())
    }

    fn insert(&mut self, version: Version) {
        self.remove(&version.slot);
        let (slot, version) = (version.slot.clone(), Arc::new(version));
        self.bytes += version.bytes;
        self.context(slot.context()).by_id.insert((version.id, slot.clone()), Arc::clone(&version));
        self.by_guid.insert((version.guid, slot.clone()), Arc::clone(&version));
        for reference in &version.content.references {
            self.referrers
                .insert((reference.slot(slot.context()), slot.clone()), Arc::clone(&version));
        }
        self.versions.insert(slot, version);
    }

    fn remove(&mut self, slot: &Slot) {
        let Some(version) = self.versions.remove(slot) else { return };
        self.bytes -= version.bytes;
        self.context(slot.context()).by_id.remove(&(version.id, slot.clone()));
        self.by_guid.remove(&(version.guid, slot.clone()));
        for reference in &version.content.references {
            self.referrers.remove(&(reference.slot(slot.context()), slot.clone()));
        }
    }

    fn raise_highest_id(&mut self, context: &str, id: i32) {
        let context = self.context(context);
        context.highest_id = context.highest_id.max(id);
    }

    fn context(&mut self, name: &str) -> &mut Context {
        self.contexts.entry(name.to_owned()).or_insert_with(|| {
            self.bytes += 10 * RECORD_BYTES + name.len();
            Context::default()
        })
    }
}

fn matching<K: Ord + Clone>(index: &Index<K>, key: K) -> impl Iterator<Item = &Version> {
    index
        .range((key.clone(), Slot::default())..)
        .take_while(move |((other, _), _)| *other == key)
        .map(|(_, version)| &**version)
}

/// Ignores the layout, in which registries and their versions differ.
fn is_same_text(a: &str, b: &str) -> bool {
    match [a, b].map(serde_json::from_str::<serde_json::Value>) {
        [Ok(a), Ok(b)] => a == b,
        _ => a.split_whitespace().eq(b.split_whitespace()),
    }
}

fn estimate(value: &[u8]) -> usize {
    let costs = json_size::structure(value).skip(1).map(|byte| match byte {
        b'{' | b'[' => CONTAINER_BYTES,
        b',' => VALUE_BYTES,
        _ => 1,
    });
    RECORD_BYTES + VALUE_BYTES + costs.sum::<usize>()
}
