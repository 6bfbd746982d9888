//! Fetches schemas with their references, parses them and caches them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_protocol::ids::Monotonic;
use parking_lot::Mutex;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use super::client::{Client, LookupError, Reference};
use super::{Clock, Schema, SchemaId, avro, protobuf};

/// The maximum number of cached lookups. A full cache drops its failures or, if that is not enough, everything.
const SCHEMAS_MAX: usize = 1000;
/// The maximum number of schemas that one schema may reference, directly or indirectly.
const REFERENCES_MAX: usize = 100;
/// The time after which the lookup of one schema and its references starts no further request.
const LOOKUP_TIME_MAX_MS: i64 = 5000;
/// How long a failure to fetch a schema is cached.
const RETRY_BACKOFF_MS: i64 = 10_000;

/// A Confluent-compatible schema registry, with a cache of its schemas.
pub(crate) struct Registry {
    client: Client,
    cache: Mutex<Cache>,
}

#[derive(Default)]
struct Cache {
    schemas: BTreeMap<SchemaId, Result<Arc<Schema>, Failed>>,
    /// The last failure of all servers. Until it expires, it is the result of every uncached lookup.
    outage: Option<Failed>,
}

struct Failed {
    error: LookupError,
    until: Monotonic,
}

/// Collects the schemas that one schema references.
struct References<'a> {
    client: &'a Client,
    is_late: &'a dyn Fn() -> bool,
    seen: BTreeSet<String>,
    /// The name and text of each schema, after those that it references.
    parts: Vec<(String, String)>,
}

impl Registry {
    /// Takes the values of `ottla.schema.registry.url` and `ottla.schema.registry.login`.
    pub(crate) fn new(urls: &str, login: Option<&str>) -> Self {
        Self { client: Client::new(urls, login), cache: Mutex::default() }
    }

    /// The result of a lookup, if it needs no request.
    pub(super) fn cached(
        &self,
        id: SchemaId,
        now: Monotonic,
    ) -> Option<Result<Arc<Schema>, LookupError>> {
        let cache = self.cache.lock();
        let failed = match cache.schemas.get(&id) {
            Some(Ok(schema)) => return Some(Ok(Arc::clone(schema))),
            Some(Err(failed)) => Some(failed),
            None => None,
        };
        let failed = failed.into_iter().chain(&cache.outage).find(|failed| now < failed.until)?;
        Some(Err(failed.error.clone()))
    }

    /// Requests a schema, and caches the result.
    pub(super) fn fetch(&self, id: SchemaId, clock: Clock<'_>) -> Result<Arc<Schema>, LookupError> {
        let deadline = clock().plus_millis(LOOKUP_TIME_MAX_MS);
        let found = self.load(id, &|| clock() >= deadline).map(Arc::new);
        let until = clock().plus_millis(RETRY_BACKOFF_MS);
        let mut cache = self.cache.lock();
        if cache.schemas.len() >= SCHEMAS_MAX {
            cache.schemas.retain(|_, entry| entry.is_ok());
        }
        if cache.schemas.len() >= SCHEMAS_MAX {
            cache.schemas.clear();
        }
        match found.clone().map_err(|error| Failed { error, until }) {
            Err(failed @ Failed { error: LookupError::Unavailable(_), .. }) => {
                cache.outage = Some(failed);
            }
            entry => _ = cache.schemas.insert(id, entry),
        }
        found
    }

    fn load(&self, id: SchemaId, is_late: &dyn Fn() -> bool) -> Result<Schema, LookupError> {
        let path = match id {
            SchemaId::Id(_) => format!("schemas/ids/{id}"),
            SchemaId::Guid(_) => format!("schemas/guids/{id}"),
        };
        let response = self.client.get(&path, is_late)?;
        let kind = response.schema_type.as_deref().unwrap_or("AVRO");
        if kind == "JSON" {
            return Ok(Schema::Json);
        }
        let mut references =
            References { client: &self.client, is_late, seen: BTreeSet::new(), parts: Vec::new() };
        let parsed = references.add(response.references).and_then(|()| match kind {
            "AVRO" => avro::Schema::new(&response.schema, &references.parts).map(Schema::Avro),
            "PROTOBUF" => {
                protobuf::Schema::new(response.schema, references.parts).map(Schema::Protobuf)
            }
            other => Err(format!("the schema type {other:.100} is not supported")),
        });
        parsed.map_err(|error| {
            LookupError::Invalid(format!("failed to load the schema: {error:.1000}"))
        })
    }
}

impl References<'_> {
    fn add(&mut self, references: Option<Vec<Reference>>) -> Result<(), String> {
        for Reference { name, subject, version } in references.unwrap_or_default() {
            if !self.seen.insert(name.clone()) {
                continue;
            }
            if self.seen.len() > REFERENCES_MAX {
                return Err(format!("it references more than {REFERENCES_MAX} other schemas"));
            }
            let subject = utf8_percent_encode(&subject, NON_ALPHANUMERIC);
            // A soft-deleted version still describes the records that were written with it.
            let path = format!("subjects/{subject}/versions/{version}");
            let part = match self.client.get(&path, self.is_late) {
                Err(LookupError::Unknown(_)) => {
                    self.client.get(&format!("{path}?deleted=true"), self.is_late)
                }
                result => result,
            };
            let part = part.map_err(LookupError::into_message)?;
            self.add(part.references)?;
            self.parts.push((name, part.schema));
        }
        Ok(())
    }
}
