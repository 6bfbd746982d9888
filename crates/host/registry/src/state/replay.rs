//! Applies the topic's records to the state, and accounts for their memory.

use std::sync::Arc;

use ottla_schema::json_size;

use super::{Context, State};
use crate::model::{Document, Object, Slot, Version};
use crate::record::Key;

/// The estimated memory of a record besides its text, and of each of its JSON values.
const RECORD_BYTES: usize = 100;
const VALUE_BYTES: usize = 80;
/// The same for each nested object and array.
const CONTAINER_BYTES: usize = 400;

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
        // Redpanda's writers put the expected offset into the key. A copied topic has other offsets, so a record has
        // lost a race only if its sequence also fails to advance.
        let is_at_other_offset = sequence.is_some_and(|expected| expected != record.offset);
        let has_lost_race = is_at_other_offset && sequence <= self.sequence;
        if has_lost_race {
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
            Key::DeletedId(context, id) => {
                let hashes = serde_json::from_slice(record.value).map_err(invalid)?;
                self.overruled.remove(&key);
                let evicted = self.edit_deleted_ids(context, |ids| ids.save(*id, hashes));
                self.overruled.extend(evicted.map(|id| Key::DeletedId(context.clone(), id)));
            }
            Key::DeleteSubject(subject) => {
                self.delete_subject(subject, document()?.version);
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

    /// Soft-deletes the versions up to `last`. Redpanda omits it.
    fn delete_subject(&mut self, subject: &str, last: i32) {
        let deleted =
            self.live_versions(subject).filter(|version| last == 0 || version.slot.version <= last);
        for version in deleted.cloned().collect::<Vec<_>>() {
            self.insert(Version { is_deleted: true, ..version });
        }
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
            Key::DeletedId(context, id) => self.edit_deleted_ids(context, |ids| ids.forget(*id)),
            _ => self.bytes -= self.settings.remove(key).map_or(0, |old| old.1),
        }
        if let Some(mut spellings) = self.spellings.remove(key) {
            self.bytes -= spellings.extract_if(.., |known| known == spelling).count()
                * (RECORD_BYTES + spelling.len());
            if !spellings.is_empty() {
                self.spellings.insert(key.clone(), spellings);
            }
        }
        if !self.spellings.contains_key(key) {
            self.overruled.remove(key);
        }
    }

    fn put(&mut self, slot: &Slot, document: Document, record: Logged<'_>) -> Result<(), String> {
        let id = document.id;
        let is_deleted = document.deleted == Some(true);
        let Logged { timestamp_ms, is_foreign, value, .. } = record;
        let version = Version::new(slot.clone(), id, document.into_content());
        let mut version =
            Version { is_deleted, is_foreign, timestamp_ms, bytes: estimate(value), ..version };
        self.raise_highest_id(slot.context(), id);
        if version.content.text.is_empty() {
            return Err(format!("{slot} has no schema"));
        }
        let first_with_id = self.with_id(slot.context(), id).next().cloned();
        if let Some(first) = first_with_id {
            if first.content == version.content {
                version.content = Arc::clone(&first.content);
            } else if !is_same_text(&first.content.text, &version.content.text) {
                self.overrule(Key::Schema(slot.clone()), record);
                return Err(format!(
                    "{slot} has id {id}, which names another schema in {}",
                    first.slot
                ));
            }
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
        self.edit_deleted_ids(slot.context(), |ids| ids.restore(version.id));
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
        self.note_removal(&version);
        self.by_guid.remove(&(version.guid, slot.clone()));
        for reference in &version.content.references {
            self.referrers.remove(&(reference.slot(slot.context()), slot.clone()));
        }
    }

    fn raise_highest_id(&mut self, context: &str, id: i32) {
        let context = self.context(context);
        context.highest_id = context.highest_id.max(id);
    }

    pub(super) fn context(&mut self, name: &str) -> &mut Context {
        self.contexts.entry(name.to_owned()).or_insert_with(|| {
            self.bytes += 10 * RECORD_BYTES + name.len();
            Context::default()
        })
    }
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
