//! A registered schema and its versions.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, OnceLock};

use md5::{Digest, Md5};
use ottla_schema::subject;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};

pub(crate) type Guid = [u8; 16];
pub(crate) type Object = Map<String, Value>;
/// The SHA-256 hash of a schema in some printed form; `None` if the schema cannot be parsed.
pub(crate) type Fingerprint = Option<[u8; 32]>;

/// The schema that has an id. The text is never reprinted, because that would change the GUID.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Content {
    /// The `schemaType`, which another registry's plugin may have defined.
    pub(crate) format: String,
    pub(crate) text: String,
    pub(crate) references: Vec<Reference>,
    pub(crate) contract: Contract,
}

/// The metadata and the rules of a schema. Clients execute the rules.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Contract {
    pub(crate) metadata: Option<Box<Metadata>>,
    pub(crate) rule_set: Option<Box<Object>>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Reference {
    #[serde(default, deserialize_with = "or_default")]
    pub(crate) name: String,
    #[serde(default, deserialize_with = "or_default")]
    pub(crate) subject: String,
    #[serde(default, deserialize_with = "integer")]
    pub(crate) version: i32,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Metadata {
    #[serde(deserialize_with = "or_default", skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) tags: BTreeMap<String, BTreeSet<String>>,
    #[serde(deserialize_with = "texts", skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) properties: BTreeMap<String, String>,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) sensitive: BTreeSet<String>,
}

/// A subject and a version number.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Slot {
    pub(crate) subject: Arc<str>,
    pub(crate) version: i32,
}

#[derive(Debug, Clone)]
pub(crate) struct Version {
    pub(crate) slot: Slot,
    pub(crate) id: i32,
    pub(crate) guid: Guid,
    pub(crate) content: Arc<Content>,
    pub(crate) is_deleted: bool,
    /// Whether another registry wrote the record. Its text may be printed differently.
    pub(crate) is_foreign: bool,
    pub(crate) timestamp_ms: i64,
    /// The estimated memory.
    pub(crate) bytes: usize,
    /// Computed by the first lookup that needs it.
    pub(crate) fingerprint: OnceLock<Fingerprint>,
}

/// A schema in JSON: in a request, or in a record of the topic. A missing number is 0.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Document {
    #[serde(deserialize_with = "integer")]
    pub(crate) id: i32,
    #[serde(deserialize_with = "integer")]
    pub(crate) version: i32,
    pub(crate) deleted: Option<bool>,
    /// The requests that edit tags inside a schema's text.
    pub(crate) schema_tags_to_add: Option<Vec<Value>>,
    pub(crate) schema_tags_to_remove: Option<Vec<Value>>,
    schema_type: Option<String>,
    schema: Option<String>,
    references: Option<Vec<Reference>>,
    metadata: Option<Box<Metadata>>,
    rule_set: Option<Box<Object>>,
}

/// A version in JSON: in a response, or in a record of the topic. Each use omits other fields.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Entry<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) subject: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) version: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) id: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) guid: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) schema_type: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) references: Option<&'a [Reference]>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) metadata: Option<&'a Metadata>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) rule_set: Option<&'a Object>,
    pub(crate) schema: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) max_id: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ts: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) deleted: Option<bool>,
}

impl Content {
    pub(crate) fn guid(&self) -> Guid {
        let mut hash = Md5::new_with_prefix(&self.text);
        for Reference { name, subject, version } in &self.references {
            hash =
                hash.chain_update(name).chain_update(subject).chain_update(version.to_be_bytes());
        }
        if let Some(metadata) = &self.contract.metadata {
            hash.update([1]);
            let tags = metadata.tags.iter().flat_map(|(path, tags)| [path].into_iter().chain(tags));
            let properties = metadata.properties.iter().flat_map(|(key, value)| [key, value]);
            tags.chain(properties).chain(&metadata.sensitive).for_each(|text| hash.update(text));
        }
        if let Some(rule_set) = &self.contract.rule_set {
            let mut rule_set = Value::Object((**rule_set).clone());
            rule_set.sort_all_objects();
            hash.update(rule_set.to_string());
        }
        hash.finalize().into()
    }
}

impl Contract {
    pub(crate) fn property(&self, key: &str) -> Option<&str> {
        self.metadata.as_ref()?.properties.get(key).map(String::as_str)
    }
}

impl Reference {
    /// The referenced version, for a referrer in `context`.
    pub(crate) fn slot(&self, context: &str) -> Slot {
        Slot::new(&subject::qualify(context, &self.subject), self.version)
    }
}

impl Slot {
    pub(crate) fn new(subject: &str, version: i32) -> Self {
        Self { subject: subject.into(), version }
    }

    pub(crate) fn context(&self) -> &str {
        subject::split(&self.subject).0
    }
}

impl fmt::Display for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "version {} of subject '{:.300}'", self.version, self.subject)
    }
}

impl Version {
    pub(crate) fn new(slot: Slot, id: i32, content: Content) -> Self {
        let (guid, content, fingerprint) = (content.guid(), Arc::new(content), OnceLock::new());
        Self {
            slot,
            id,
            guid,
            content,
            is_deleted: false,
            is_foreign: false,
            timestamp_ms: 0,
            bytes: 0,
            fingerprint,
        }
    }

    pub(crate) fn entry(&self) -> Entry<'_> {
        let Content { format, text, references, contract } = &*self.content;
        Entry {
            subject: Some(&self.slot.subject),
            version: Some(self.slot.version),
            id: Some(self.id),
            guid: Some(ottla_schema::records::uuid(&self.guid)),
            schema_type: Some(format),
            references: Some(&references[..]).filter(|all| !all.is_empty()),
            metadata: contract.metadata.as_deref(),
            rule_set: contract.rule_set.as_deref(),
            schema: text,
            max_id: None,
            ts: Some(self.timestamp_ms),
            deleted: Some(self.is_deleted),
        }
    }
}

impl Entry<'_> {
    /// Keeps the fields of Confluent 7, where a response without an id has no subject or version either.
    pub(crate) fn into_legacy(self) -> Self {
        Self {
            subject: self.id.and(self.subject),
            version: self.id.and(self.version),
            guid: None,
            schema_type: self.schema_type.filter(|name| *name != "AVRO"),
            ts: None,
            deleted: None,
            ..self
        }
    }
}

impl Document {
    pub(crate) fn into_content(self) -> Content {
        Content {
            format: self.schema_type.unwrap_or_else(|| "AVRO".to_owned()),
            text: self.schema.unwrap_or_default(),
            references: self.references.unwrap_or_default(),
            contract: Contract { metadata: self.metadata, rule_set: self.rule_set },
        }
    }
}

fn or_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    input: D,
) -> Result<T, D::Error> {
    Option::deserialize(input).map(Option::unwrap_or_default)
}

/// Like Jackson, accepts a number in a string.
fn integer<'de, D: Deserializer<'de>>(input: D) -> Result<i32, D::Error> {
    let value = Option::deserialize(input)?;
    value.map_or(Ok(0), |value| text(value).parse().map_err(serde::de::Error::custom))
}

/// Like Jackson, accepts numbers and booleans as strings.
fn texts<'de, D: Deserializer<'de>>(input: D) -> Result<BTreeMap<String, String>, D::Error> {
    Ok(or_default::<D, Object>(input)?.into_iter().map(|(key, value)| (key, text(value))).collect())
}

fn text(value: Value) -> String {
    if let Value::String(text) = value { text } else { value.to_string() }
}
