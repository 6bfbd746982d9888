//! Decodes and encodes keys and values as Confluent's serializers do, with the schemas of a registry.
//!
//! The serializers name the schema either before the data or in a record header: a zero byte and a four-byte
//! id, or a one and a 16-byte GUID. For Protobuf, the message indexes follow.

mod access;
mod avro;
mod client;
mod encoder;
mod json;
mod load;
mod locate;
mod numbers;
mod protobuf;
mod protobuf_input;
mod protobuf_json;
pub(crate) mod protobuf_limits;
mod registry;
pub mod samples;
mod unframed;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use ottla_protocol::ids::Monotonic;

use access::Authorizer;
pub use access::Permissions;
pub use avro::uuid;
pub use client::{Client, LookupError, Source, encode_subject};
pub use encoder::{Encoded, Encoder, SchemaVersion};
use load::Loaded;
pub use load::{REFERENCE_DEPTH_MAX, REFERENCES_MAX};
pub use registry::Registry;
pub use unframed::UnframedDecoder;

use crate::IsLate;
pub use crate::json_schema::PatternEngine;

/// The number of unknown ids after which a [`Reader`] that guesses stops sending requests.
const UNKNOWN_IDS_MAX: usize = 10;
/// The same for data that has the size of a long, a double or a UUID.
const UNKNOWN_NUMBERS_MAX: usize = 3;
/// The size limit of Avro and Protobuf data. The decoders copy a value before the limit on their output applies.
const DATA_BYTES_MAX: usize = json::TEXT_BYTES_MAX;

/// Reads the monotonic clock.
pub type Clock<'a> = &'a dyn Fn() -> Monotonic;

/// The way in which a record names its schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SchemaId {
    /// The registry's numeric id.
    Id(u32),
    /// The schema's GUID.
    Guid([u8; 16]),
}

/// A key or value that names a schema.
pub struct Described {
    /// `None` if the header that names the schema is malformed.
    pub schema: Option<SchemaId>,
    /// The name of the format and the data as JSON text, or the reason why decoding failed.
    pub value: Result<(&'static str, String), String>,
}

/// Decodes either the keys or the values of one request.
pub struct Reader<'a> {
    registry: &'a Registry,
    clock: Clock<'a>,
    /// Selects the context of an id.
    subject: Arc<str>,
    /// Whether the data may be in any other format. A leading zero byte is then only a hint.
    is_guessing: bool,
    names_branches: bool,
    unknown_ids: BTreeSet<SchemaId>,
    /// `None` if the registry's own login decides.
    authorizer: Option<Authorizer<'a>>,
}

/// The schemas that an id may stand for: one, unless several contexts fit the record equally well.
struct Candidates {
    schemas: Vec<Schema>,
    /// The subjects that `schemas` reference, directly or not.
    referenced: BTreeSet<String>,
    /// The estimated memory of `schemas`.
    bytes: usize,
}

/// A successful lookup that the user may use.
struct Usable {
    candidates: Arc<Candidates>,
    contexts: Arc<[String]>,
}

type Decoded = Result<(&'static str, String), String>;

enum Schema {
    Avro(avro::Schema),
    Protobuf(protobuf::Schema),
    /// JSON Schema: the data is JSON already, and decoding does not need the schema.
    Json,
}

impl SchemaId {
    /// Splits an id or GUID from the start of `bytes`. A registry assigns only positive ids.
    fn split(bytes: &[u8]) -> Option<(Self, &[u8])> {
        match bytes.split_first()? {
            (0, rest) => {
                let (id, rest) = rest.split_first_chunk()?;
                (i32::from_be_bytes(*id) > 0).then_some((Self::Id(u32::from_be_bytes(*id)), rest))
            }
            (1, rest) => rest.split_first_chunk().map(|(guid, rest)| (Self::Guid(*guid), rest)),
            _ => None,
        }
    }
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id(id) => id.fmt(f),
            Self::Guid(guid) => f.write_str(&uuid(guid)),
        }
    }
}

impl<'a> Reader<'a> {
    /// Creates a decoder for the schemas of `registry`.
    pub fn new(registry: &'a Registry, clock: Clock<'a>, is_guessing: bool) -> Self {
        Self {
            registry,
            clock,
            subject: "".into(),
            is_guessing,
            names_branches: false,
            unknown_ids: BTreeSet::new(),
            authorizer: None,
        }
    }

    /// Prints `{"branch": value}` for an Avro union with several branches besides null, so that an [`Encoder`] takes the same one.
    #[must_use]
    pub fn naming_branches(self) -> Self {
        Self { names_branches: true, ..self }
    }

    /// Applies one user's permissions to a registry whose cache all users share.
    pub fn set_permissions(&mut self, permissions: Permissions<'a>) {
        self.authorizer = Some(Authorizer::new(permissions));
    }

    /// Sets the origin of the data that follows. `part` is `key` or `value`.
    pub fn set_topic(&mut self, topic: &str, part: &str) {
        if self.subject.rsplit_once('-') != Some((topic, part)) {
            self.subject = format!("{topic}-{part}").into();
        }
    }

    /// Decodes a key or value; `None` if it names no schema. `header` is the value of the record's
    /// `__key_schema_id` or `__value_schema_id` header.
    pub fn describe(&mut self, data: &[u8], header: Option<&[u8]>) -> Option<Described> {
        if let Some(header) = header {
            return Some(self.describe_by_header(data, header));
        }
        let (id, rest) = SchemaId::split(data)?;
        if self.is_guessing && matches!(id, SchemaId::Guid(_)) {
            return None;
        }
        let may_be_number = self.is_guessing && matches!(data.len(), 8 | 16);
        let unknown_max = match (self.is_guessing, may_be_number) {
            (false, _) => usize::MAX,
            (true, false) => UNKNOWN_IDS_MAX,
            (true, true) => UNKNOWN_NUMBERS_MAX,
        };
        let value = match self.schema(id, unknown_max) {
            Ok(found) => self
                .read(&found, &|schema, is_late| schema.read(rest, self.names_branches, is_late)),
            Err(LookupError::Unknown(_)) if may_be_number => return None,
            Err(error) => Err(error.into_message()),
        };
        Some(Described { schema: Some(id), value })
    }

    fn describe_by_header(&mut self, data: &[u8], header: &[u8]) -> Described {
        let Some((id, indexes)) = SchemaId::split(header) else {
            let error = "the record's schema id header has neither an id nor a GUID";
            return Described { schema: None, value: Err(error.to_owned()) };
        };
        let names_branches = self.names_branches;
        let read = |schema: &Schema, is_late: IsLate<'_>| match (schema, indexes) {
            (Schema::Protobuf(_), _) if data.len() + indexes.len() > DATA_BYTES_MAX => {
                Err(too_large())
            }
            (Schema::Protobuf(_), _) => {
                let indexes = if indexes.is_empty() { &[0] } else { indexes };
                schema.read(&[indexes, data].concat(), names_branches, is_late)
            }
            _ => schema.read(data, names_branches, is_late),
        };
        let schema = self.schema(id, usize::MAX).map_err(LookupError::into_message);
        Described { schema: Some(id), value: schema.and_then(|found| self.read(&found, &read)) }
    }

    /// Succeeds only if all schemas that can decode the record agree on its value.
    fn read(&self, found: &Usable, read: &dyn Fn(&Schema, IsLate<'_>) -> Decoded) -> Decoded {
        let deadline = (self.clock)().plus_millis(self.registry.decoding_time_max_ms());
        let is_late = || (self.clock)() >= deadline;
        if let [only] = &found.candidates.schemas[..] {
            return read(only, &is_late);
        }
        let mut agreed = None;
        for schema in &found.candidates.schemas {
            let value = read(schema, &is_late);
            if is_late() {
                return Err(json::too_slow());
            }
            if let Ok(value) = value
                && *agreed.get_or_insert_with(|| value.clone()) != value
            {
                return Err(ambiguity(&found.contexts));
            }
        }
        agreed
            .ok_or_else(|| "the record does not match the schema with its id in any context".into())
    }

    /// Looks up a schema. After `unknown_max` unknown ids, uses only the cache.
    fn schema(&mut self, id: SchemaId, unknown_max: usize) -> Result<Usable, LookupError> {
        let key = (id, Arc::clone(&self.subject));
        let lookup = match self.registry.cached(&key, (self.clock)()) {
            Some(lookup) => lookup,
            None if self.unknown_ids.len() < unknown_max || self.registry.knows(&key) => {
                self.registry.fetch(key.clone(), self.clock)
            }
            None => {
                return Err(LookupError::Unknown(format!(
                    "the schema was not requested, because the registry does not have the ids of \
                     {unknown_max} other records; select the schema registry decoder to request it"
                )));
            }
        };
        if matches!(lookup.found, Err(LookupError::Unknown(_)))
            && self.unknown_ids.len() < UNKNOWN_IDS_MAX
        {
            self.unknown_ids.insert(id);
        }
        if let Some(authorizer) = &mut self.authorizer {
            authorizer.authorize(key, &lookup).map_err(LookupError::Invalid)?;
        }
        Ok(Usable { candidates: lookup.found?, contexts: lookup.contexts })
    }
}

fn ambiguity(contexts: &[String]) -> String {
    format!(
        "the schema id is ambiguous between the contexts '{:.300}'; select one by appending /contexts/NAME to the registry's URL",
        contexts.join("', '")
    )
}

impl From<Loaded> for Schema {
    fn from(loaded: Loaded) -> Self {
        match loaded {
            Loaded::Avro(schema) => Self::Avro(avro::Schema::new(&schema)),
            Loaded::Protobuf(schema) => Self::Protobuf(schema),
            Loaded::Json(_) => Self::Json,
        }
    }
}

impl Schema {
    fn read(&self, data: &[u8], names_branches: bool, is_late: IsLate<'_>) -> Decoded {
        Ok(match self {
            Self::Avro(_) | Self::Protobuf(_) if data.len() > DATA_BYTES_MAX => {
                return Err(too_large());
            }
            Self::Avro(schema) => ("avro", schema.read(data, names_branches, is_late)?),
            Self::Protobuf(schema) => ("protobuf", schema.read(data, is_late)?),
            Self::Json => ("json-schema", json::read(data)?),
        })
    }
}

fn too_large() -> String {
    format!("the record is larger than {} MiB", DATA_BYTES_MAX >> 20)
}
