//! Reads all versions, configs and modes of a registry through its REST API.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use ottla_schema::records::encode_subject;
use ottla_schema::subject;
use ottla_server::OfflineRegistry;
use serde_json::{Map, Value, json};

use super::rest::{PAGE_ITEMS_MAX, Response, Rest};
use crate::failure::{Outcome, failed};
use crate::io::output::array;

/// The context whose settings all others inherit.
pub(super) const GLOBAL: &str = ":.__GLOBAL:";
pub(super) const LEVEL: &str = "compatibilityLevel";
const CONTENT_FIELDS: [&str; 5] = ["schemaType", "schema", "references", "metadata", "ruleSet"];

pub(super) type Object = Map<String, Value>;

#[derive(Default)]
pub(super) struct Inventory {
    pub(super) versions: BTreeMap<Slot, Version>,
    /// The subjects and contexts whose settings were read. The default context is the empty string.
    pub(super) scopes: BTreeSet<String>,
    /// A subject's own settings, and a context's effective ones: registries differ in what contexts inherit.
    pub(super) configs: BTreeMap<String, Object>,
    pub(super) modes: BTreeMap<String, String>,
    /// The highest id that each context with versions has assigned, if the registry reports it.
    pub(super) max_ids: BTreeMap<String, i32>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Slot {
    pub(super) subject: String,
    pub(super) number: i32,
}

pub(super) struct Version {
    pub(super) id: i32,
    pub(super) is_deleted: bool,
    /// The fields of a request for this schema.
    pub(super) content: Value,
}

impl Inventory {
    /// `scopes` adds subjects that may have settings but no versions, since no request lists those.
    pub(super) fn read(rest: &mut dyn Rest, scopes: BTreeSet<String>) -> Outcome<Self> {
        // With a wrong URL, the other requests would find an empty registry.
        rest.send("GET", "subjects?limit=1", &Value::Null)?.required()?;
        let mut this = Self { scopes, ..Self::default() };
        let mut contexts: BTreeSet<_> =
            names(&rest.list("contexts")?).map(|name| subject::qualify(&name, "")).collect();
        if !contexts.is_empty() {
            this.scopes.insert(GLOBAL.to_owned());
        }
        contexts.insert(String::new());
        let mut subjects = BTreeSet::new();
        for context in &contexts {
            let prefix = if context.is_empty() {
                String::new()
            } else {
                format!("&subjectPrefix={}", encode_subject(context))
            };
            subjects.extend(names(&rest.list(&format!("subjects?deleted=true{prefix}"))?));
            for entry in rest.list(&format!("schemas?deleted=true&aliases=true{prefix}"))? {
                let slot = Slot::of(&entry)?;
                for alias in names(array(&entry, "aliases")) {
                    // An unqualified name may be in either context.
                    this.scopes.extend([subject::qualify(slot.context(), &alias), alias]);
                }
                subjects.insert(slot.subject.clone());
                this.versions.insert(slot, Version::of(&entry)?);
            }
        }
        this.scopes.extend(subjects.iter().cloned());
        contexts.extend(this.scopes.iter().map(|scope| context_of(scope)));
        this.scopes.extend(contexts);
        for scope in &this.scopes {
            let inherits = is_context(scope) && scope != GLOBAL;
            this.configs.extend(
                setting(rest, "config", scope, inherits)?.map(|config| (scope.clone(), config)),
            );
            this.modes.extend(mode(rest, scope, inherits)?.map(|mode| (scope.clone(), mode)));
        }
        subjects.iter().try_for_each(|subject| this.complete(rest, subject))?;
        for (context, ids) in this.ids() {
            let Some(id) = ids.last() else { continue };
            let path = in_context(&format!("schemas/ids/{id}?fetchMaxId=true"), &context);
            let entry = rest.send("GET", &path, &Value::Null)?.body;
            this.max_ids.extend(integer(entry.get("maxId"), "maxId").map(|id| (context, id)));
        }
        Ok(this)
    }

    /// The ids of the versions, by context.
    pub(super) fn ids(&self) -> BTreeMap<String, BTreeSet<i32>> {
        let mut ids = BTreeMap::<_, BTreeSet<_>>::new();
        for (slot, version) in &self.versions {
            ids.entry(context_of(&slot.subject)).or_default().insert(version.id);
        }
        ids
    }

    pub(super) fn has_versions(&self, subject: &str) -> bool {
        self.versions.range(Slot::all_of(subject)).next().is_some()
    }

    /// Completes what `/schemas` has listed of a subject: Karapace omits versions there, and only Confluent 8 marks the
    /// soft-deleted ones.
    fn complete(&mut self, rest: &mut dyn Rest, subject: &str) -> Outcome {
        let mut live = BTreeSet::new();
        if self.is_alias(subject) {
            // The paths of this subject lead to another one.
            for entry in rest.list(&format!("schemas?subjectPrefix={}", encode_subject(subject)))? {
                let slot = Slot::of(&entry)?;
                live.extend((slot.subject == subject).then_some(slot.number));
            }
        } else {
            for number in numbers(rest, subject, true)? {
                let slot = Slot::new(subject, number);
                let path = format!("{}?deleted=true", slot.path());
                if let std::collections::btree_map::Entry::Vacant(vacant) =
                    self.versions.entry(slot)
                {
                    vacant
                        .insert(Version::of(&rest.send("GET", &path, &Value::Null)?.required()?)?);
                }
            }
            live = numbers(rest, subject, false)?;
        }
        for (slot, version) in self.versions.range_mut(Slot::all_of(subject)) {
            version.is_deleted = !live.contains(&slot.number);
        }
        Ok(())
    }

    pub(super) fn is_alias(&self, subject: &str) -> bool {
        self.configs
            .get(subject)
            .and_then(|config| config.get("alias"))
            .is_some_and(|alias| alias != "")
    }

    pub(super) fn mode(&self, scope: &str) -> Option<&str> {
        self.modes.get(scope).map(String::as_str)
    }

    pub(super) fn latest(&self, subject: &str) -> Option<(&Slot, &Version)> {
        self.versions.range(Slot::all_of(subject)).rfind(|(_, version)| !version.is_deleted)
    }

    /// An in-memory registry with these contents. Like a node, it skips the second schema of an id.
    pub(super) fn to_registry(&self) -> OfflineRegistry {
        let mut registry = OfflineRegistry::default();
        let mut add = |key: Value, value: Value| {
            let _ = registry.replay(key.to_string().as_bytes(), value.to_string().as_bytes(), 0);
        };
        for (Slot { subject, number }, version) in &self.versions {
            let key =
                json!({"keytype": "SCHEMA", "subject": subject, "version": number, "magic": 1});
            add(key, version.with_id_and("deleted", version.is_deleted.into()));
        }
        for (scope, config) in &self.configs {
            add(json!({"keytype": "CONFIG", "subject": scope, "magic": 0}), config.clone().into());
        }
        for (scope, mode) in &self.modes {
            add(json!({"keytype": "MODE", "subject": scope, "magic": 0}), json!({"mode": mode}));
        }
        for (context, id) in &self.max_ids {
            let _ = reserve_ids(&mut registry, context, *id);
        }
        registry
    }
}

impl Slot {
    fn new(subject: &str, number: i32) -> Self {
        Self { subject: subject.to_owned(), number }
    }

    fn all_of(subject: &str) -> std::ops::RangeInclusive<Self> {
        Self::new(subject, i32::MIN)..=Self::new(subject, i32::MAX)
    }

    /// The version that an entry or a reference names.
    pub(super) fn of(entry: &Value) -> Outcome<Self> {
        let subject = entry.get("subject").and_then(Value::as_str);
        let subject =
            subject.ok_or_else(|| failed("the registry listed a schema without its subject"))?;
        Ok(Self::new(subject, integer(entry.get("version"), "version")?))
    }

    pub(super) fn context(&self) -> &str {
        subject::split(&self.subject).0
    }

    pub(super) fn path(&self) -> String {
        format!("{}/versions/{}", super::path(&self.subject), self.number)
    }
}

impl fmt::Display for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "version {} of subject '{}'", self.number, self.subject)
    }
}

impl Version {
    fn of(entry: &Value) -> Outcome<Self> {
        let id = integer(entry.get("id"), "id")?;
        if !entry.get("schema").is_some_and(Value::is_string) {
            return Err(failed(format!("the registry returned schema {id} without its text")));
        }
        let mut content = Object::from_iter([("schemaType".to_owned(), "AVRO".into())]);
        for name in CONTENT_FIELDS {
            content.extend(
                entry
                    .get(name)
                    .filter(|value| !value.is_null())
                    .map(|value| (name.to_owned(), value.clone())),
            );
        }
        Ok(Self { id, is_deleted: false, content: content.into() })
    }

    pub(super) fn text(&self) -> &str {
        self.content.get("schema").and_then(Value::as_str).unwrap_or_default()
    }

    /// The content with the id and one more field.
    pub(super) fn with_id_and(&self, name: &str, value: Value) -> Value {
        let mut fields = self.content.as_object().cloned().unwrap_or_default();
        fields.extend([("id".to_owned(), self.id.into()), (name.to_owned(), value)]);
        fields.into()
    }

    /// The referenced versions, for a referrer in `context`.
    pub(super) fn references(&self, context: &str) -> Vec<Slot> {
        let slots = array(&self.content, "references").iter().flat_map(Slot::of);
        slots
            .map(|slot| Slot::new(&subject::qualify(context, &slot.subject), slot.number))
            .collect()
    }

    /// The names of the fields that differ, apart from `deleted`.
    pub(super) fn differences(&self, other: &Self) -> Vec<&'static str> {
        let fields = CONTENT_FIELDS
            .into_iter()
            .filter(|name| !is_same(self.content.get(name), other.content.get(name)));
        (self.id != other.id).then_some("id").into_iter().chain(fields).collect()
    }
}

/// Equality that treats absent, null and empty values alike, since registries differ in which they write.
pub(super) fn is_same(a: Option<&Value>, b: Option<&Value>) -> bool {
    fn pruned(value: &Value) -> Option<Value> {
        match value {
            Value::Null => None,
            Value::Array(items) => (!items.is_empty()).then(|| items.iter().map(pruned).collect()),
            Value::Object(fields) => {
                let fields: Object = fields
                    .iter()
                    .filter_map(|(name, value)| Some((name.clone(), pruned(value)?)))
                    .collect();
                (!fields.is_empty()).then(|| fields.into())
            }
            other => Some(other.clone()),
        }
    }
    a == b || a.and_then(pruned) == b.and_then(pruned)
}

pub(super) fn is_context(scope: &str) -> bool {
    subject::split(scope).1.is_empty()
}

pub(super) fn context_of(scope: &str) -> String {
    subject::qualify(subject::split(scope).0, "")
}

pub(super) fn describe_scope(scope: &str) -> String {
    if scope.is_empty() {
        "the default context".to_owned()
    } else if is_context(scope) {
        format!("context '{scope}'")
    } else {
        format!("subject '{scope}'")
    }
}

/// Omits the values of rules and metadata, which may hold secrets.
pub(super) fn describe_field(name: &str, value: &Value) -> String {
    match value {
        Value::Object(_) => format!("{name}={{...}}"),
        Value::Null => format!("no {name}"),
        Value::String(text) => format!("{name}={text}"),
        _ => format!("{name}={value}"),
    }
}

/// Adds the parameter that selects the context of an id.
pub(super) fn in_context(path: &str, context: &str) -> String {
    let separator = if path.contains('?') { '&' } else { '?' };
    match context {
        "" => path.to_owned(),
        _ => format!("{path}{separator}subject={}", encode_subject(context)),
    }
}

pub(super) fn reserve_ids(rest: &mut dyn Rest, context: &str, max_id: i32) -> Outcome<Response> {
    rest.send("PUT", &in_context("ottla/max-id", context), &json!({"maxId": max_id}))
}

/// `kind` is `config` or `mode`.
pub(super) fn setting_path(kind: &str, scope: &str) -> String {
    if scope.is_empty() { kind.to_owned() } else { format!("{kind}/{}", encode_subject(scope)) }
}

pub(super) fn setting(
    rest: &mut dyn Rest,
    kind: &str,
    scope: &str,
    inherits: bool,
) -> Outcome<Option<Object>> {
    let path = format!("{}?defaultToGlobal={inherits}", setting_path(kind, scope));
    let response = rest.send("GET", &path, &Value::Null)?;
    let found = match (kind, scope, response.status) {
        // Older registries reserve this name.
        (_, GLOBAL, 400 | 422) => None,
        ("config", "", _) => Some(response.required()?),
        _ => response.optional()?,
    };
    match found {
        None => Ok(None),
        Some(Value::Object(fields)) => {
            Ok(Some(fields.into_iter().filter(|(_, value)| !value.is_null()).collect()))
        }
        Some(_) => Err(failed(format!("the response to GET /{path} is not an object"))),
    }
}

pub(super) fn mode(rest: &mut dyn Rest, scope: &str, inherits: bool) -> Outcome<Option<String>> {
    Ok(setting(rest, "mode", scope, inherits)?
        .and_then(|fields| Some(fields.get("mode")?.as_str()?.to_owned())))
}

/// The body of `PUT /config`, which has another name for the level.
pub(super) fn config_request(mut config: Object) -> Value {
    if let Some(level) = config.remove(LEVEL) {
        config.insert("compatibility".to_owned(), level);
    }
    config.into()
}

fn numbers(rest: &mut dyn Rest, subject: &str, with_deleted: bool) -> Outcome<BTreeSet<i32>> {
    let path = format!("{}/versions?deleted={with_deleted}", super::path(subject));
    let items = match rest.get(&path)? {
        None => Vec::new(),
        Some(Value::Array(items)) if items.len() < PAGE_ITEMS_MAX => items,
        Some(_) => rest.list(&path)?,
    };
    items.iter().map(|number| integer(Some(number), "version")).collect()
}

fn names(items: &[Value]) -> impl Iterator<Item = String> {
    items.iter().filter_map(Value::as_str).map(str::to_owned)
}

fn integer(value: Option<&Value>, name: &str) -> Outcome<i32> {
    let number = value.and_then(|value| i32::try_from(value.as_i64()?).ok());
    number.ok_or_else(|| failed(format!("the registry returned a schema without a valid {name}")))
}
