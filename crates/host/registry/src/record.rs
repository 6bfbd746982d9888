//! The keys and values of the `_schemas` topic. Confluent's registry stops reading at an unknown key type, so Ottla's
//! own records are `NOOP`s with a subject.

use md5::{Digest, Md5};
use ottla_schema::subject::{self, DEFAULT_CONTEXT};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::model::{Entry, Object, Slot, Version};

const DELETED_ID: &str = "__ottla_deleted_id_";
const HIGHEST_ID: &str = "__ottla_highest_id";
const REJECTED: &str = "__ottla_rejected";
const TURN: &str = "__ottla_turn";
const TENANT: &str = "default";

/// The key of a record in the topic. An empty subject stands for the default context.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key {
    Schema(Slot),
    Config(String),
    Mode(String),
    Context(String),
    DeleteSubject(String),
    ClearSubject(String),
    /// Keeps the highest id of a context after compaction has removed its schema.
    HighestId(String),
    /// Keeps a hash of the schema that an id of a context named before its permanent deletion.
    DeletedId(String, i32),
    /// Asks the other nodes to let the record's writer append next.
    Turn,
    Noop,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) key: Vec<u8>,
    /// `None` for a tombstone.
    pub(crate) value: Option<Vec<u8>>,
}

/// Compaction compares bytes, so the fields have Confluent's order.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct KeyFields {
    keytype: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    tenant: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    context: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    subject: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<i32>,
    magic: i32,
    #[serde(skip_serializing)]
    seq: Option<i64>,
}

impl Key {
    /// Also returns the offset at which a Redpanda node expected to append the record.
    pub(crate) fn decode(bytes: &[u8]) -> Result<(Self, Option<i64>), String> {
        let fields: KeyFields =
            serde_json::from_slice(bytes).map_err(|error| format!("invalid key: {error}"))?;
        let subject = subject::qualify(DEFAULT_CONTEXT, &fields.subject.unwrap_or_default());
        let key = match (&*fields.keytype, subject::split(&subject)) {
            ("SCHEMA", _) => Self::Schema(Slot::new(
                &subject,
                fields.version.filter(|it| *it >= 0).ok_or("invalid version")?,
            )),
            ("CONFIG", _) => Self::Config(subject),
            ("MODE", _) => Self::Mode(subject),
            ("CONTEXT", _) => Self::Context(fields.context.ok_or("the key has no context")?),
            ("DELETE_SUBJECT", _) => Self::DeleteSubject(subject),
            ("CLEAR_SUBJECT", _) => Self::ClearSubject(subject),
            ("NOOP", (context, HIGHEST_ID)) => Self::HighestId(context.to_owned()),
            ("NOOP", (_, TURN)) => Self::Turn,
            ("NOOP", (context, name)) => name
                .strip_prefix(DELETED_ID)
                .and_then(|id| id.parse().ok())
                .map_or(Self::Noop, |id| Self::DeletedId(context.to_owned(), id)),
            (other, _) => return Err(format!("the key type {other:.100} is not supported")),
        };
        Ok((key, fields.seq))
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let of = |keytype: &str, subject: &str| KeyFields {
            keytype: keytype.to_owned(),
            subject: (!subject.is_empty()).then(|| subject.to_owned()),
            ..KeyFields::default()
        };
        to_json(&match self {
            Self::Schema(slot) => {
                KeyFields { version: Some(slot.version), magic: 1, ..of("SCHEMA", &slot.subject) }
            }
            Self::Config(subject) => of("CONFIG", subject),
            Self::Mode(subject) => of("MODE", subject),
            Self::Context(name) => KeyFields {
                tenant: Some(TENANT.to_owned()),
                context: Some(name.clone()),
                ..of("CONTEXT", "")
            },
            Self::DeleteSubject(subject) => of("DELETE_SUBJECT", subject),
            Self::ClearSubject(subject) => of("CLEAR_SUBJECT", subject),
            Self::HighestId(context) => of("NOOP", &subject::qualify(context, HIGHEST_ID)),
            Self::DeletedId(context, id) => {
                of("NOOP", &subject::qualify(context, &format!("{DELETED_ID}{id}")))
            }
            Self::Turn => of("NOOP", TURN),
            Self::Noop => of("NOOP", ""),
        })
    }
}

impl Record {
    pub(crate) fn new(key: &Key, value: &impl Serialize) -> Self {
        Self { key: key.encode(), value: Some(to_json(value)) }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, Vec::len)
    }

    /// Keeps the value of an overruled record where no registry applies it.
    pub(crate) fn rejected(key: &[u8], value: &[u8]) -> Self {
        let hash = Md5::new_with_prefix(key).chain_update(value).finalize();
        let subject = Some(format!("{REJECTED}:{}", ottla_schema::records::uuid(&hash)));
        Self {
            key: to_json(&KeyFields {
                keytype: "NOOP".to_owned(),
                subject,
                ..KeyFields::default()
            }),
            value: Some(value.into()),
        }
    }

    pub(crate) fn tombstone(key: &Key) -> Self {
        Self { key: key.encode(), value: None }
    }

    pub(crate) fn schema(version: &Version) -> Self {
        Self::new(
            &Key::Schema(version.slot.clone()),
            &Entry { guid: None, ts: None, ..version.entry() },
        )
    }

    /// A config or a mode.
    pub(crate) fn setting(key: fn(String) -> Key, subject: &str, fields: Object) -> Self {
        let name = (!subject.is_empty()).then(|| ("subject".to_owned(), subject.into()));
        Self::new(&key(subject.to_owned()), &name.into_iter().chain(fields).collect::<Object>())
    }

    pub(crate) fn context(name: &str) -> Self {
        Self::new(&Key::Context(name.to_owned()), &json!({"tenant": TENANT, "context": name}))
    }

    /// Soft-deletes the versions up to `last`.
    pub(crate) fn delete_subject(last: &Slot) -> Self {
        Self::new(
            &Key::DeleteSubject(last.subject.to_string()),
            &json!({"subject": *last.subject, "version": last.version}),
        )
    }

    pub(crate) fn highest_id(context: &str, id: i32) -> Self {
        Self::new(&Key::HighestId(context.to_owned()), &json!({"id": id}))
    }
}

/// Serializes a type that has only string keys, which cannot fail.
pub(crate) fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).unwrap_or_default()
}
